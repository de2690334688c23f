//! Caches Metadata responses for all topics. They are large, and after a restart every client requests one at
//! once, so each is encoded once and shared by identical requests until the metadata changes.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use protocol::error_code::ErrorCode;

/// The request properties that a cached response depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MetadataCacheKey {
    pub(crate) version: i16,
    pub(crate) listener: Arc<str>,
    pub(crate) includes_topic_operations: bool,
    pub(crate) includes_cluster_operations: bool,
    /// With `core_nodes`, the response names the core of each partition.
    pub(crate) placement_version: u64,
    pub(crate) successors_version: u64,
}

/// An encoded response, with the errors to count each time that it is sent.
#[derive(Clone)]
pub(crate) struct EncodedBody {
    pub(crate) body: Bytes,
    pub(crate) errors: Arc<[(ErrorCode, u64)]>,
}

/// This core's cached responses, valid for one offset of the metadata log.
#[derive(Default)]
pub(crate) struct MetadataResponseCache(RefCell<CachedResponses>);

#[derive(Default)]
struct CachedResponses {
    offset: i64,
    responses: VecDeque<(MetadataCacheKey, EncodedBody)>,
}

/// A small limit suffices, because few kinds of clients request all topics.
const RESPONSES_MAX: usize = 4;

impl MetadataResponseCache {
    /// Returns the response as of `offset`.
    pub(crate) fn get(&self, offset: i64, key: &MetadataCacheKey) -> Option<EncodedBody> {
        let cached = self.0.borrow();
        let (_, response) = cached.responses.iter().find(|(cached_key, _)| cached_key == key)?;
        (cached.offset == offset).then(|| response.clone())
    }

    pub(crate) fn insert(&self, offset: i64, key: MetadataCacheKey, response: EncodedBody) {
        let mut cached = self.0.borrow_mut();
        if cached.offset != offset {
            *cached = CachedResponses { offset, responses: VecDeque::new() };
        }
        cached.responses.truncate(RESPONSES_MAX - 1);
        cached.responses.push_front((key, response));
    }

    /// Drops the cached responses. Called periodically to free their memory.
    pub(crate) fn clear(&self) {
        self.0.borrow_mut().responses.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_response_is_built_once_until_the_metadata_changes() {
        let cache = MetadataResponseCache::default();
        let key = |version| MetadataCacheKey {
            version,
            listener: "A".into(),
            includes_topic_operations: false,
            includes_cluster_operations: false,
            placement_version: 0,
            successors_version: 0,
        };
        let get = |offset, version, text: &'static str| {
            let response = EncodedBody { body: Bytes::from_static(text.as_bytes()), errors: Arc::default() };
            if cache.get(offset, &key(version)).is_none() {
                cache.insert(offset, key(version), response);
            }
            cache.get(offset, &key(version)).unwrap().body
        };
        assert_eq!(get(7, 12, "first"), "first");
        assert_eq!(get(7, 12, "second"), "first");
        assert_eq!(get(7, 9, "older"), "older");
        assert_eq!(get(8, 12, "third"), "third");
        (0..4).for_each(|version| _ = get(8, version, "others"));
        assert_eq!(get(8, 12, "fourth"), "fourth", "only a few responses are cached");
    }
}

//! The owner object, with which one cluster claims a key prefix.
//!
//! Two clusters with the same topic ids, such as a restored one and its original, would each take the other's
//! segments for orphans. So would a cluster that has lost its metadata topic.

use bytes::Bytes;
use protocol::ids::Uuid;
use serde::{Deserialize, Serialize};

use crate::store::{ErrorKind, Store, StoreError};

/// The prefix of all objects that belong to no segment.
pub const RESERVED_PREFIX: &str = "_millstream/";
pub const OWNER_KEY: &str = "_millstream/owner.json";
const VERSION: u32 = 1;
const BYTES_MAX: u64 = 64 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    pub cluster_id: String,
    pub metadata_topic_id: Uuid,
}

#[derive(Serialize, Deserialize)]
struct Document {
    version: u32,
    cluster_id: String,
    metadata_topic_id: String,
}

impl Owner {
    /// `None` if the prefix is unclaimed.
    pub async fn fetch(store: &dyn Store) -> Result<Option<Self>, StoreError> {
        match store.get(OWNER_KEY, BYTES_MAX).await {
            Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
            result => Self::decode(&result?).map(Some),
        }
    }

    /// Claims the prefix if it is unclaimed, and returns its owner.
    pub async fn claim(&self, store: &dyn Store) -> Result<Self, StoreError> {
        if let Some(owner) = Self::fetch(store).await? {
            return Ok(owner);
        }
        match store.create(OWNER_KEY, self.encode()).await {
            Err(error) if error.kind == ErrorKind::AlreadyExists => Self::fetch(store).await?.ok_or(error),
            result => result.map(|()| self.clone()),
        }
    }

    /// Replaces the owner, whose brokers then start no further copy or deletion.
    pub async fn take_over(&self, store: &dyn Store) -> Result<(), StoreError> {
        store.put(OWNER_KEY, vec![self.encode()]).await
    }

    fn encode(&self) -> Bytes {
        let (cluster_id, metadata_topic_id) = (self.cluster_id.clone(), self.metadata_topic_id.to_string());
        let document = Document { version: VERSION, cluster_id, metadata_topic_id };
        serde_json::to_vec(&document).expect("the document has only plain values").into()
    }

    fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        let corrupt = || StoreError::new(ErrorKind::Corrupt, format!("the object {OWNER_KEY} is corrupt"));
        let Document { version, cluster_id, metadata_topic_id } =
            serde_json::from_slice(bytes).map_err(|_| corrupt())?;
        if version != VERSION {
            let message = format!("the object {OWNER_KEY} has the unsupported version {version}");
            return Err(StoreError::new(ErrorKind::Unsupported, message));
        }
        Ok(Self { cluster_id, metadata_topic_id: metadata_topic_id.parse().map_err(|_| corrupt())? })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::store::memory::{Fault, MemoryStore, Operation};

    fn owner(cluster_id: &str) -> Owner {
        Owner { cluster_id: cluster_id.into(), metadata_topic_id: Uuid([7; 16]) }
    }

    fn claim(store: &MemoryStore, cluster_id: &str) -> Result<Owner, ErrorKind> {
        owner(cluster_id).claim(store).now_or_never().unwrap().map_err(|error| error.kind)
    }

    #[test]
    fn first_claim_holds_until_a_takeover() {
        let store = MemoryStore::new();
        assert_eq!(claim(&store, "a"), Ok(owner("a")));
        assert_eq!(claim(&store, "b"), Ok(owner("a")));
        owner("b").take_over(&store).now_or_never().unwrap().unwrap();
        assert_eq!(claim(&store, "a"), Ok(owner("b")));
    }

    #[test]
    fn loser_of_a_race_sees_the_winner() {
        let store = MemoryStore::new();
        claim(&store, "a").unwrap();
        let mut fault = Some(Fault::Refuse(ErrorKind::NotFound));
        store.fail_with(move |_, _| fault.take());
        assert_eq!(claim(&store, "b"), Ok(owner("a")));
        assert_eq!(store.count(Operation::Put), 2);
    }

    #[test]
    fn unreadable_owner_is_not_replaced() {
        let store = MemoryStore::new();
        store.insert(OWNER_KEY, "{");
        assert_eq!(claim(&store, "a"), Err(ErrorKind::Corrupt));
        store.insert(OWNER_KEY, r#"{"version":2,"cluster_id":"a","metadata_topic_id":""}"#);
        assert_eq!(claim(&store, "a"), Err(ErrorKind::Unsupported));
    }
}

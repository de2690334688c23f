//! Caches Metadata responses for all topics. They are large, and after a restart every client requests one at
//! once, so each is encoded once and shared by identical requests until the metadata changes.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

/// The request properties that a cached response depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Asked {
    pub(crate) version: i16,
    pub(crate) listener: Arc<str>,
    pub(crate) tells_topic_operations: bool,
    pub(crate) tells_cluster_operations: bool,
}

/// This core's cached responses, valid for one offset of the metadata log.
#[derive(Default)]
pub(crate) struct WholeMetadata(RefCell<Kept>);

#[derive(Default)]
struct Kept {
    offset: i64,
    answers: VecDeque<(Asked, Bytes)>,
}

/// A small limit suffices, because few kinds of clients request all topics.
const ANSWERS_MAX: usize = 4;

impl WholeMetadata {
    /// Returns the response as of `offset`, building it if it is not cached.
    pub(crate) fn answer<E>(
        &self,
        offset: i64,
        asked: Asked,
        make: impl FnOnce() -> Result<Bytes, E>,
    ) -> Result<Bytes, E> {
        let mut kept = self.0.borrow_mut();
        if kept.offset != offset {
            *kept = Kept { offset, answers: VecDeque::new() };
        }
        if let Some((_, answer)) = kept.answers.iter().find(|(of, _)| *of == asked) {
            return Ok(answer.clone());
        }
        let answer = make()?;
        kept.answers.truncate(ANSWERS_MAX - 1);
        kept.answers.push_front((asked, answer.clone()));
        Ok(answer)
    }

    /// Drops the cached responses. Called periodically to free their memory.
    pub(crate) fn forget(&self) {
        self.0.borrow_mut().answers.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_answer_is_made_once_until_the_metadata_change() {
        let whole = WholeMetadata::default();
        let asked = |version| Asked {
            version,
            listener: "A".into(),
            tells_topic_operations: false,
            tells_cluster_operations: false,
        };
        let made = |offset, version, text: &'static str| {
            whole.answer(offset, asked(version), || Ok::<_, ()>(Bytes::from_static(text.as_bytes()))).unwrap()
        };
        assert_eq!(made(7, 12, "first"), "first");
        assert_eq!(made(7, 12, "second"), "first");
        assert_eq!(made(7, 9, "older"), "older");
        assert_eq!(made(8, 12, "third"), "third");
        (0..4).for_each(|version| _ = made(8, version, "others"));
        assert_eq!(made(8, 12, "fourth"), "fourth", "only a few responses are cached");
    }
}

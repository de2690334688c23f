//! Remote segments as the bucket holds them, read without the broker's code.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use protocol::records::batch::{BatchView, batches};
use tiering::segment::{RemotePartition, RemoteSegment};
use tiering::store::memory::MemoryStore;

const EXTENSIONS: [&str; 3] = ["log", "indexes", "rsm-manifest"];

#[derive(Default)]
pub(crate) struct StoredSegment {
    stem: String,
    /// Empty if that object is missing.
    pub(crate) log: Bytes,
    object_count: usize,
}

impl StoredSegment {
    /// The segments of which any object exists, by [`stem_of`].
    pub(crate) fn all(store: &MemoryStore) -> BTreeMap<String, Self> {
        let mut segments = BTreeMap::<String, Self>::new();
        for key in store.keys() {
            let Some((stem, extension)) = key.rsplit_once('.').filter(|it| EXTENSIONS.contains(&it.1)) else {
                continue;
            };
            let new = || Self { stem: stem.to_owned(), ..Self::default() };
            let segment = segments.entry(stem.to_owned()).or_insert_with(new);
            segment.object_count += 1;
            if extension == "log" {
                segment.log = store.contents(&key).unwrap_or_default();
            }
        }
        segments
    }

    pub(crate) fn is_of(&self, topic: &str, index: i32) -> bool {
        self.stem.starts_with(&format!("{topic}-")) && self.stem.contains(&format!("/{index}/"))
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.object_count == EXTENSIONS.len()
    }

    pub(crate) fn batches(&self) -> impl Iterator<Item = BatchView<'_>> {
        batches(&self.log).map(|batch| batch.unwrap_or_else(|error| panic!("{}.log: {error}", self.stem)))
    }

    pub(crate) fn offsets(&self) -> Range<i64> {
        let of_batches = self.batches().map(|batch| batch.base_offset()..batch.next_offset());
        of_batches.reduce(|first, last| first.start..last.end).unwrap_or_default()
    }
}

/// The keys of a segment's objects without their extensions.
pub(crate) fn stem_of(partition: &RemotePartition, segment: &RemoteSegment) -> String {
    let RemotePartition { topic, topic_id, index } = partition;
    format!("{topic}-{topic_id}/{index}/{:020}-{}", segment.start_offset, segment.id)
}

/// The first offset at or after `from` that is in none of the ranges.
pub(crate) fn contiguous_end(from: i64, ranges: impl Iterator<Item = Range<i64>>) -> i64 {
    let mut ranges: Vec<_> = ranges.collect();
    ranges.sort_by_key(|range| range.start);
    ranges.iter().fold(from, |end, range| if range.contains(&end) { range.end } else { end })
}

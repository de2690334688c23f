//! Finds the timestamp of the first record at or after each of many offsets. Each round fetches from all
//! partitions at once, and an offset that was looked up recently needs no read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use client::admin::Isolation;
use client::admin::lag::first_timestamp;
use protocol::ids::Uuid;
use protocol::records::legacy::entries;

use crate::brokers::{Brokers, Fetched, Log, Read};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextRecord {
    /// Only transaction markers and compacted offsets follow.
    None,
    /// Negative if the record has no timestamp.
    Timestamp(i64),
}

/// The search in one partition.
pub(super) struct Search<'t> {
    log: Log<'t>,
    end: i64,
    pending: BTreeSet<i64>,
    /// No record is stored between the lowest pending offset and this one.
    reached: i64,
    read_bytes: i32,
    found: BTreeMap<i64, NextRecord>,
}

/// Timestamps by topic ID, partition and offset.
type Timestamps = Mutex<BTreeMap<(Uuid, i32, i64), i64>>;

const CACHE_KEY: &str = "record timestamps";
/// Bounds how long a timestamp outlives the truncation or compaction of its record.
const CACHE_LIFETIME: Duration = Duration::from_secs(60);
const CACHE_ENTRIES_MAX: usize = 20_000;
const READ_BYTES_MIN: i32 = 16 << 10;
/// One request's budget. It equals that of a core for one scrape of the lag metric, as does the next limit.
const BYTES_MAX: usize = 32 << 20;
const DECOMPRESSED_BYTES_MAX: usize = 1 << 20;
const TIME_MAX: Duration = Duration::from_secs(1);

/// Completes as many searches as the budget allows.
pub(super) fn find(brokers: &mut Brokers<'_, '_>, searches: &mut [Search<'_>]) {
    let cache = brokers.caller.cache.get::<Timestamps>(CACHE_KEY).unwrap_or_else(|| {
        let empty = Arc::new(Timestamps::default());
        brokers.caller.cache.put(CACHE_KEY, empty.clone(), CACHE_LIFETIME);
        empty
    });
    let lock = || cache.lock().expect("no holder of this lock panics");
    searches.iter_mut().for_each(|search| search.recall(&lock()));
    read(brokers, searches);
    let mut cache = lock();
    if cache.len() >= CACHE_ENTRIES_MAX {
        cache.clear();
    }
    let found = searches.iter().flat_map(|search| search.found.iter().map(move |it| (search, it)));
    for (search, (offset, record)) in found.take(CACHE_ENTRIES_MAX) {
        if let NextRecord::Timestamp(timestamp) = record {
            cache.insert(search.key(*offset), *timestamp);
        }
    }
}

fn read(brokers: &mut Brokers<'_, '_>, searches: &mut [Search<'_>]) {
    let (deadline, mut bytes) = (Instant::now() + TIME_MAX, 0);
    for round in 0.. {
        let open: Vec<&mut Search<'_>> = searches.iter_mut().filter(|it| !it.pending.is_empty()).collect();
        if open.is_empty() {
            return;
        }
        if bytes >= BYTES_MAX || (round > 0 && Instant::now() >= deadline) {
            return brokers.omit(
                client::omissions::OmissionReason::Limit,
                "there are too many offsets to measure each lag in seconds at once".to_owned(),
            );
        }
        let (logs, reads): (Vec<Log<'_>>, Vec<Read>) = open.iter().map(|it| (it.log, it.next_read())).unzip();
        for (search, fetched) in
            open.into_iter().zip(brokers.fetch(&logs, &reads, Isolation::ReadUncommitted))
        {
            match fetched {
                Some(fetched) => {
                    bytes += fetched.records().len();
                    search.accept(&fetched);
                }
                None => search.pending.clear(),
            }
        }
    }
}

impl<'t> Search<'t> {
    pub(super) fn new(log: Log<'t>, offsets: BTreeSet<i64>, end: i64) -> Self {
        Self { log, end, pending: offsets, reached: 0, read_bytes: READ_BYTES_MIN, found: BTreeMap::new() }
    }

    pub(super) fn result(&self, offset: i64) -> Option<NextRecord> {
        self.found.get(&offset).copied()
    }

    fn key(&self, offset: i64) -> (Uuid, i32, i64) {
        (self.log.0.id, self.log.1, offset)
    }

    fn recall(&mut self, cache: &BTreeMap<(Uuid, i32, i64), i64>) {
        for offset in self.pending.clone() {
            if let Some(timestamp) = cache.get(&self.key(offset)) {
                self.pending.remove(&offset);
                self.found.insert(offset, NextRecord::Timestamp(*timestamp));
            }
        }
    }

    fn next_read(&self) -> Read {
        let first = self.pending.first().copied().unwrap_or(self.reached);
        Read { offset: first.max(self.reached), bytes_max: self.read_bytes }
    }

    fn accept(&mut self, fetched: &Fetched) {
        let before = self.reached;
        for entry in entries(fetched.records()) {
            let Ok(entry) = entry else { return self.pending.clear() };
            let batch = entry.batch();
            // As in the lag metric, the newest timestamp stands in for a record that cannot be reached.
            let newest = Some(batch.max_timestamp());
            while let Some(offset) = self.pending.first().copied().filter(|it| *it < batch.next_offset())
                && let Some(timestamp) =
                    first_timestamp(&batch, offset, DECOMPRESSED_BYTES_MAX).unwrap_or(newest)
            {
                self.pending.remove(&offset);
                self.found.insert(offset, NextRecord::Timestamp(timestamp));
            }
            self.reached = batch.next_offset();
        }
        if self.reached >= self.end || fetched.is_exhausted {
            self.found.extend(std::mem::take(&mut self.pending).into_iter().map(|it| (it, NextRecord::None)));
        } else if self.reached == before {
            self.read_bytes = Read::grown(self.read_bytes);
        }
    }
}

//! Measures lags in seconds. Each round fetches from all partitions at once, and an offset that was looked up
//! recently needs no read.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use client::admin::Isolation;
use client::admin::transactions::now_ms;
use client::lag::{AgeSearch, NextRecord, PartitionLag};
use client::omissions::OmissionReason;
use protocol::ids::Uuid;

use crate::brokers::{Brokers, Log, Read};

/// A log, its end offset, and the groups' positions in it.
type Lagging<'t, 'g> = (Log<'t>, i64, Vec<&'g mut PartitionLag>);
/// Timestamps by topic ID, partition and offset.
type Timestamps = Mutex<BTreeMap<(Uuid, i32, i64), i64>>;

struct Search<'t> {
    log: Log<'t>,
    search: AgeSearch,
    read_bytes: i32,
}

const CACHE_KEY: &str = "record timestamps";
/// Bounds how long a timestamp outlives the truncation or compaction of its record.
const CACHE_LIFETIME: Duration = Duration::from_secs(60);
const CACHE_ENTRIES_MAX: usize = 20_000;
const READ_BYTES_MIN: i32 = 16 << 10;
/// One request's budget. It equals that of a core for one scrape of the lag metric.
const BYTES_MAX: usize = 32 << 20;
const TIME_MAX: Duration = Duration::from_secs(1);

/// Measures as many as the budget allows.
pub(super) fn measure(brokers: &mut Brokers<'_, '_>, lagging: Vec<Lagging<'_, '_>>) {
    let cache = brokers.caller.cache.get::<Timestamps>(CACHE_KEY).unwrap_or_else(|| {
        let empty = Arc::new(Timestamps::default());
        brokers.caller.cache.put(CACHE_KEY, empty.clone(), CACHE_LIFETIME);
        empty
    });
    let lock = || cache.lock().expect("no holder of this lock panics");
    let mut searches = Vec::from_iter(lagging.iter().map(|(log, end, partitions)| {
        let offsets = partitions.iter().filter_map(|it| it.first_unread()).collect();
        let search = AgeSearch::new(offsets, *end, &|offset| lock().get(&(log.0.id, log.1, offset)).copied());
        Search { log: *log, search, read_bytes: READ_BYTES_MIN }
    }));
    read(brokers, &mut searches);
    let (mut cache, now_ms) = (lock(), now_ms());
    if cache.len() >= CACHE_ENTRIES_MAX {
        cache.clear();
    }
    for (Search { log, search, .. }, (.., partitions)) in searches.iter().zip(lagging) {
        partitions.into_iter().for_each(|it| it.set_age(search, now_ms));
        for (offset, record) in search.results().take(CACHE_ENTRIES_MAX - cache.len()) {
            if let NextRecord::Timestamp(timestamp) = record {
                cache.insert((log.0.id, log.1, offset), timestamp);
            }
        }
    }
}

fn read(brokers: &mut Brokers<'_, '_>, searches: &mut [Search<'_>]) {
    let (deadline, mut bytes) = (Instant::now() + TIME_MAX, 0);
    for round in 0.. {
        let open = searches
            .iter_mut()
            .filter_map(|it| Some((Read { offset: it.search.next_offset()?, bytes_max: it.read_bytes }, it)));
        let (reads, open): (Vec<Read>, Vec<&mut Search<'_>>) = open.unzip();
        if open.is_empty() {
            return;
        }
        if bytes >= BYTES_MAX || (round > 0 && Instant::now() >= deadline) {
            let why = "there are too many offsets to measure each lag in seconds at once";
            return brokers.omit(OmissionReason::Limit, why.to_owned());
        }
        let logs: Vec<Log<'_>> = open.iter().map(|it| it.log).collect();
        for (it, fetched) in open.into_iter().zip(brokers.fetch(&logs, &reads, Isolation::ReadUncommitted)) {
            let before = it.search.next_offset();
            match &fetched {
                Some(fetched) => it.search.accept(fetched.records(), fetched.is_exhausted),
                None => it.search.abandon(),
            }
            bytes += fetched.map_or(0, |it| it.records().len());
            if it.search.next_offset() == before {
                it.read_bytes = Read::grown(it.read_bytes);
            }
        }
    }
}

//! Derives a group's rates and trend from samples of its offsets. The server has no credentials of its own,
//! so a user's requests take the samples, and they are kept in that user's cache.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use client::lag::PartitionLag;
use sha2::{Digest, Sha256};

use super::model::{LagSample, Trend};
use crate::cache::Cache;

#[derive(Default)]
pub(super) struct LagHistory(Mutex<BTreeMap<SeriesKey, VecDeque<Sample>>>);

/// The digest of a group's ID, which may be long, and the topic to which the samples are restricted.
type SeriesKey = ([u8; 32], Option<String>);

/// Records per second, between two samples.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Rates {
    pub(super) consume: f64,
    pub(super) produce: f64,
    span_ms: i64,
    /// Whether the group has yet to commit records that existed at the earlier sample, or well before its
    /// latest commit.
    has_backlog: bool,
}

/// Sums over the partitions whose lag is known.
#[derive(Clone, Copy)]
struct Sample {
    time_ms: i64,
    committed: i64,
    end: i64,
    lag: i64,
    /// A hash of the set of partitions. Sums over different sets are not comparable.
    partitions: u64,
}

const CACHE_KEY: &str = "lag history";
const CACHE_LIFETIME: Duration = Duration::from_secs(15 * 60);
const SERIES_MAX: usize = 1_000;
const SAMPLES_MAX: usize = 120;
const SAMPLE_INTERVAL_MIN_MS: i64 = 2_000;
/// Consumers commit every five seconds by default, so a shorter span would show them as stalled.
const SPAN_MIN_MS: i64 = 10_000;
const SPAN_MAX_MS: i64 = 60_000;
/// Kafka Streams commits every 30 seconds by default.
const COMMIT_OVERDUE_MS: i64 = 45_000;
/// Rates that differ by less than this fraction count as equal, since commits come in steps.
const STEADY_TOLERANCE: f64 = 0.1;

impl LagHistory {
    pub(super) fn of(cache: &Cache) -> Arc<Self> {
        let history: Arc<Self> = cache.get(CACHE_KEY).unwrap_or_default();
        cache.keep(CACHE_KEY, history.clone(), CACHE_LIFETIME);
        history
    }

    /// Adds a sample, and returns the rates up to it.
    pub(super) fn record(
        &self,
        id: &str,
        topic: Option<&str>,
        partitions: &[PartitionLag],
        now_ms: i64,
    ) -> Option<Rates> {
        let sample = Sample::of(partitions, now_ms)?;
        let (mut all, key) = (self.series(), (digest(id), topic.map(str::to_owned)));
        if all.len() >= SERIES_MAX && !all.contains_key(&key) {
            let stalest = all.iter().min_by_key(|(_, samples)| samples.back().map(|it| it.time_ms));
            let stalest = stalest.map(|(key, _)| key.clone())?;
            all.remove(&stalest);
        }
        let samples = all.entry(key).or_default();
        let rates = rates(samples, sample);
        if samples.back().is_none_or(|last| (now_ms - last.time_ms).abs() >= SAMPLE_INTERVAL_MIN_MS) {
            if samples.len() == SAMPLES_MAX {
                samples.pop_front();
            }
            samples.push_back(sample);
        }
        rates
    }

    pub(super) fn samples(&self, id: &str) -> Vec<LagSample> {
        let all = self.series();
        let samples = all.get(&(digest(id), None)).into_iter().flatten();
        samples.map(|it| LagSample { timestamp_ms: it.time_ms, lag: it.lag }).collect()
    }

    /// Drops a group's samples, so that a reset does not look like consumption.
    pub(super) fn forget(&self, id: &str) {
        let digest = digest(id);
        self.series().retain(|(group, _), _| *group != digest);
    }

    fn series(&self) -> MutexGuard<'_, BTreeMap<SeriesKey, VecDeque<Sample>>> {
        self.0.lock().expect("no holder of this lock panics")
    }
}

/// Returns the trend, and the seconds until the group has caught up if it is catching up. Between two of its
/// commits, a healthy group looks stalled, so that verdict needs more evidence than the rates.
pub(super) fn assess(
    lag: Option<i64>,
    lag_seconds: Option<f64>,
    rates: Option<Rates>,
) -> (Option<Trend>, Option<f64>) {
    let (Some(lag @ 1..), Some(Rates { consume, produce, span_ms, has_backlog })) = (lag, rates) else {
        return ((lag == Some(0)).then_some(Trend::CaughtUp), None);
    };
    let (gain, tolerance) = (consume - produce, STEADY_TOLERANCE * consume.max(produce));
    if gain > tolerance {
        return (Some(Trend::CatchingUp), Some(lag as f64 / gain));
    }
    if !has_backlog || (consume > 0.0 && gain >= -tolerance) {
        return (Some(Trend::Steady), None);
    }
    let is_overdue =
        span_ms >= COMMIT_OVERDUE_MS || lag_seconds.is_none_or(|age| age * 1e3 >= COMMIT_OVERDUE_MS as f64);
    (is_overdue.then_some(if consume == 0.0 { Trend::Stalled } else { Trend::FallingBehind }), None)
}

impl Sample {
    fn of(partitions: &[PartitionLag], time_ms: i64) -> Option<Self> {
        let (mut committed, mut end, mut hasher) = (None, 0_i64, DefaultHasher::new());
        for it in partitions.iter().filter(|it| it.lag.is_some()) {
            committed = Some(committed.unwrap_or(0_i64).saturating_add(it.committed_offset?));
            end = end.saturating_add(it.end_offset?);
            (&it.topic, it.partition).hash(&mut hasher);
        }
        let lag = partitions.iter().filter_map(|it| it.lag).fold(0, i64::saturating_add);
        Some(Self { time_ms, committed: committed?, end, lag, partitions: hasher.finish() })
    }

    /// False after a rewind of the offsets or of the clock.
    fn leads_to(self, later: Self) -> bool {
        self.partitions == later.partitions
            && self.committed <= later.committed
            && self.end <= later.end
            && self.time_ms <= later.time_ms
    }
}

/// Compares with the oldest comparable sample of the last minute, or with an older one if that is too recent.
fn rates(samples: &VecDeque<Sample>, now: Sample) -> Option<Rates> {
    let mut base = now;
    for earlier in samples.iter().rev() {
        let is_enough =
            now.time_ms - base.time_ms >= SPAN_MIN_MS && now.time_ms - earlier.time_ms > SPAN_MAX_MS;
        if is_enough || !earlier.leads_to(base) {
            break;
        }
        base = *earlier;
    }
    let span_ms = now.time_ms - base.time_ms;
    // A group that keeps up commits everything that has arrived, however rarely it commits.
    let before_commit =
        samples.iter().rev().find(|it| it.committed < now.committed && it.time_ms >= base.time_ms);
    let is_commit_behind = before_commit.is_some_and(|before| {
        samples.iter().any(|it| {
            (base.time_ms..=before.time_ms - SPAN_MIN_MS).contains(&it.time_ms) && it.end > now.committed
        })
    });
    let per_second = |records: i64| records as f64 * 1e3 / span_ms as f64;
    (span_ms >= SPAN_MIN_MS).then(|| Rates {
        consume: per_second(now.committed - base.committed),
        produce: per_second(now.end - base.end),
        span_ms,
        has_backlog: now.committed < base.end || is_commit_behind,
    })
}

fn digest(id: &str) -> [u8; 32] {
    Sha256::digest(id).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(history: &LagHistory, id: &str, seconds: i64, offsets: &[(i64, i64)]) -> Option<(f64, f64)> {
        let partition = |(partition, &(committed, end)): (i32, &(i64, i64))| PartitionLag {
            partition,
            committed_offset: Some(committed),
            end_offset: Some(end),
            lag: Some(end - committed),
            ..Default::default()
        };
        let partitions: Vec<PartitionLag> = (0..).zip(offsets).map(partition).collect();
        history.record(id, None, &partitions, seconds * 1_000).map(|it| (it.consume, it.produce))
    }

    #[test]
    fn rates_cover_the_last_minute_of_comparable_samples() {
        let history = LagHistory::default();
        for (seconds, offsets, rates) in [
            (0, &[(0, 1_000)][..], None),
            (5, &[(100, 1_050)], None),
            (10, &[(300, 1_100)], Some((30.0, 10.0))),
            (70, &[(360, 1_700)], Some((1.0, 10.0))),
            // After a pause in the requests.
            (170, &[(560, 1_700)], Some((2.0, 0.0))),
            // A rewind, and then another partition.
            (180, &[(10, 1_700)], None),
            (190, &[(50, 1_700)], Some((4.0, 0.0))),
            (200, &[(60, 1_700), (900, 900)], None),
        ] {
            assert_eq!(record(&history, "g", seconds, offsets), rates, "at {seconds} s");
        }
        assert_eq!(
            history.samples("g")[..2],
            [(0, 1_000), (5_000, 950)].map(|(timestamp_ms, lag)| LagSample { timestamp_ms, lag })
        );
        history.forget("g");
        assert_eq!(history.samples("g"), []);
    }

    #[test]
    fn the_history_is_bounded() {
        let history = LagHistory::default();
        for second in 0..1_000 {
            record(&history, "busy", second, &[(0, 1)]);
        }
        assert_eq!(history.samples("busy").len(), SAMPLES_MAX);
        for group in 0..SERIES_MAX {
            record(&history, &group.to_string(), 2_000, &[(0, 1)]);
        }
        assert_eq!(history.series().len(), SERIES_MAX);
        assert_eq!(history.samples("busy"), []);
    }

    /// The rates over 50 s, after which some of the earlier records are left.
    fn measured(consume: f64, produce: f64) -> Rates {
        Rates { consume, produce, span_ms: 50_000, has_backlog: true }
    }

    #[test]
    fn only_a_group_that_gains_has_a_time_to_catch_up() {
        for (lag, rates, expected) in [
            (Some(0), None, (Some(Trend::CaughtUp), None)),
            (Some(600), None, (None, None)),
            (None, Some(measured(30.0, 10.0)), (None, None)),
            (Some(600), Some(measured(30.0, 10.0)), (Some(Trend::CatchingUp), Some(30.0))),
            (Some(600), Some(measured(105.0, 100.0)), (Some(Trend::Steady), None)),
            (Some(600), Some(measured(10.0, 30.0)), (Some(Trend::FallingBehind), None)),
            (Some(600), Some(measured(0.0, 0.0)), (Some(Trend::Stalled), None)),
        ] {
            assert_eq!(assess(lag, None, rates), expected);
        }
    }

    /// Watches a partition that gets a record every `arrival_s`, and whose group commits every `commit_s`.
    fn trends(arrival_s: i64, commit_s: i64) -> Vec<Option<Trend>> {
        let history = LagHistory::default();
        let trend = |now: i64| {
            let (committed, end) = ((now - now % commit_s) / arrival_s, now / arrival_s);
            let (lag, age) = (Some(end - committed), (now - (committed + 1) * arrival_s) as f64);
            let partition = PartitionLag {
                committed_offset: Some(committed),
                end_offset: Some(end),
                lag,
                ..Default::default()
            };
            assess(lag, Some(age), history.record("g", None, &[partition], now * 1_000)).0
        };
        (3..200).map(trend).collect()
    }

    #[test]
    fn a_group_at_half_speed_falls_behind_from_its_start() {
        let history = LagHistory::default();
        let trend = |now: i64| {
            let (committed_offset, end_offset, lag) = (Some(100 * now), Some(200 * now), Some(100 * now));
            let partition = PartitionLag { committed_offset, end_offset, lag, ..Default::default() };
            assess(lag, Some(now as f64 / 2.0), history.record("g", None, &[partition], now * 1_000)).0
        };
        assert_eq!(Vec::from_iter((1..100).map(trend))[46..], [Some(Trend::FallingBehind); 53]);
    }

    #[test]
    fn a_group_that_waits_for_its_next_commit_is_not_behind() {
        for (arrival_s, commit_s) in [(1, 5), (1, 30), (71, 5), (7, 30)] {
            let trends = trends(arrival_s, commit_s);
            let is_behind = |it: &Option<Trend>| matches!(it, Some(Trend::Stalled | Trend::FallingBehind));
            assert!(!trends.iter().any(is_behind), "{arrival_s} {commit_s}: {trends:?}");
            assert!(trends[45..].iter().all(Option::is_some), "{arrival_s} {commit_s}: {trends:?}");
        }
        assert!(trends(1, 1_000)[45..].iter().all(|it| *it == Some(Trend::Stalled)));
    }
}

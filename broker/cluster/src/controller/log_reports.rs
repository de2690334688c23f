//! Chooses a partition's leader after its eligible replicas have crashed, by comparing their logs.
//!
//! A broker that fsyncs before it acknowledges loses nothing in a crash, but its disk may have been restored
//! from a backup. So it is only a *candidate*, kept in the last known ELR, until it has reported its log.
//! A replica that was not eligible is a *witness* for a lone candidate if both failed together.

use std::collections::BTreeMap;

use protocol::ids::Uuid;
use protocol::messages::report_logs_request::ReportedLog;

use crate::metadata::{Image, Partition};

/// Brokers that fail within this time count as failing together.
const OUTAGE_MS: i64 = 60_000;

/// What a broker knows of a replica's log after a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Integrity {
    /// It has fsynced all that it acknowledged.
    Intact = 0,
    /// It has acknowledged records before their fsync.
    Unsynced = 1,
    /// Its directory is not the one that the broker last ran with, or the end of its log was damaged.
    Restored = 2,
    /// It lacks at most what its write cache held, and so no record of a transaction.
    Cached = 3,
}

/// The active controller's transient state. Brokers repeat their reports for as long as there is no leader.
#[derive(Debug)]
pub struct LogReports {
    /// How long the replicas that are down are waited for.
    wait_ms: i64,
    partitions: BTreeMap<(Uuid, i32), Reports>,
    pruned_ms: i64,
    departures: BTreeMap<i32, Departure>,
}

/// How a broker last went out of service.
#[derive(Debug)]
struct Departure {
    /// When this controller first saw the broker, if it has not seen it depart.
    at_ms: i64,
    was_clean: bool,
    has_returned: bool,
}

/// Those of one partition in one leader epoch.
#[derive(Debug)]
struct Reports {
    leader_epoch: i32,
    first_ms: i64,
    last_ms: i64,
    /// By broker, with the broker epoch.
    logs: BTreeMap<i32, (i64, ReportedLog)>,
}

/// A running broker's replica. It has no log if that is offline, or if the broker does not report logs.
pub(super) type Replica<'a> = (i32, Option<&'a ReportedLog>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Choice {
    pub(super) leader: i32,
    /// Whether it is known to have all committed records.
    pub(super) is_clean: bool,
}

impl LogReports {
    pub fn new(wait_ms: i64) -> Self {
        Self { wait_ms, partitions: BTreeMap::new(), pruned_ms: 0, departures: BTreeMap::new() }
    }

    /// Call whenever the metadata has changed, also on a standby controller.
    pub fn record_departures(&mut self, image: &Image, now_ms: i64) {
        self.departures.retain(|id, _| image.brokers.contains_key(id));
        image.brokers.values().for_each(|it| self.record_state(it.id, it.is_active(), now_ms));
    }

    fn record_state(&mut self, broker: i32, is_active: bool, now_ms: i64) {
        let new = || Departure { at_ms: now_ms, was_clean: false, has_returned: false };
        let departure = self.departures.entry(broker).or_insert_with(new);
        if departure.has_returned && !is_active {
            *departure = new();
        }
        departure.has_returned = is_active;
    }

    /// Call when a broker has registered after a clean shutdown.
    pub fn record_clean_shutdown(&mut self, broker: i32) {
        self.departures.entry(broker).and_modify(|it| it.was_clean = true);
    }

    /// Whether the candidate is known to have carried on without the other broker.
    pub(super) fn has_outlasted(&self, candidate: i32, other: i32) -> bool {
        let departures = self.departures.get(&candidate).zip(self.departures.get(&other));
        departures
            .is_some_and(|(candidate, other)| other.was_clean || candidate.at_ms - other.at_ms > OUTAGE_MS)
    }

    /// Returns whether the wait for the partition's other replicas is over.
    pub(super) fn add(&mut self, (broker, broker_epoch): (i32, i64), log: &ReportedLog, now_ms: i64) -> bool {
        if now_ms - self.pruned_ms > self.wait_ms {
            self.partitions.retain(|_, it| now_ms - it.last_ms <= self.wait_ms);
            self.pruned_ms = now_ms;
        }
        let new = || Reports {
            leader_epoch: log.leader_epoch,
            first_ms: now_ms,
            last_ms: now_ms,
            logs: BTreeMap::new(),
        };
        let reports = self.partitions.entry((log.topic_id, log.partition)).or_insert_with(new);
        if reports.leader_epoch != log.leader_epoch {
            *reports = new();
        }
        reports.last_ms = now_ms;
        reports.logs.insert(broker, (broker_epoch, log.clone()));
        now_ms - reports.first_ms >= self.wait_ms
    }

    pub(super) fn get(&self, key: (Uuid, i32), broker: i32, broker_epoch: i64) -> Option<&ReportedLog> {
        let (epoch, log) = self.partitions.get(&key)?.logs.get(&broker)?;
        (*epoch == broker_epoch).then_some(log)
    }
}

/// `present` are in the order of the assignment, and `registered` counts the replicas whose brokers are. `None`
/// if it is better to have no leader yet.
pub(super) fn choose(
    partition: &Partition,
    present: &[Replica<'_>],
    registered: usize,
    min_isr: usize,
    has_waited: bool,
    has_outlasted: impl Fn(i32, i32) -> bool,
) -> Option<Choice> {
    let logs = || present.iter().filter_map(|(id, log)| Some((*id, (*log)?)));
    let candidates = |integrity: Integrity| {
        logs().filter(move |(id, log)| {
            let is_disproved = logs().any(|(_, other)| has_more_committed(other, log));
            partition.last_known_elr().contains(id) && log.integrity == integrity as i8 && !is_disproved
        })
    };
    let mut eligible = partition.elr().iter().chain(partition.last_known_elr());
    let are_eligible_present = eligible.all(|id| present.iter().any(|(other, _)| other == id));
    let intact = most_recent(candidates(Integrity::Intact));
    // A replica that left the ISR earlier would agree with a snapshot of that time too.
    let witnesses = logs().filter(|(id, log)| {
        let is_outdated = |(candidate, best)| has_outlasted(candidate, *id) || has_more_committed(best, log);
        partition.last_known_elr().contains(id) || !intact.is_some_and(is_outdated)
    });
    let is_restored_candidate = |(id, log): (i32, &ReportedLog)| {
        partition.last_known_elr().contains(&id) && log.integrity == Integrity::Restored as i8
    };
    let may_elect = match candidates(Integrity::Intact).count() {
        2.. => true,
        1 if present.len() == partition.replicas.len() => true,
        // With fewer replicas nothing could be acknowledged, so there is little to gain from the risk.
        1 => has_waited && (are_eligible_present || witnesses.count() >= min_isr),
        0 if logs().count() == partition.replicas.len() => true,
        // A candidate that has lost records asks the operator to unregister the brokers that are gone.
        0 if logs().count() == registered && logs().any(is_restored_candidate) => true,
        0 => {
            let has_last_leader = logs().any(|(id, _)| partition.last_known_elr().first() == Some(&id));
            let has_unsynced =
                candidates(Integrity::Unsynced).chain(candidates(Integrity::Cached)).next().is_some();
            has_waited && are_eligible_present && has_last_leader && has_unsynced
        }
    };
    // An empty log may have lost its only file, so any other is better.
    let cached = most_recent(candidates(Integrity::Cached));
    let trusted = intact.filter(|(_, log)| log.end_offset > 0).or(cached).or(intact);
    let (id, best) = trusted.or_else(|| most_recent(logs())).filter(|_| may_elect)?;
    // A later epoch is not enough: its records may have displaced some that were committed afterwards. A log
    // that starts earlier may have missed a DeleteRecords.
    let extends = |log: &ReportedLog| {
        (log.last_epoch == best.last_epoch || best.end_offset == 0)
            && log.end_offset > best.end_offset
            && log.start_offset >= best.start_offset
    };
    let leader = most_recent(logs().filter(|(_, log)| extends(log))).map_or(id, |(id, _)| id);
    Some(Choice { leader, is_clean: intact.is_some() })
}

/// Whether `one` has committed a record that `other` lacks.
fn has_more_committed(one: &ReportedLog, other: &ReportedLog) -> bool {
    let is_later = one.committed_epoch > other.last_epoch && other.last_epoch >= 0;
    is_later || one.committed_epoch >= other.last_epoch && one.high_watermark > other.end_offset
}

/// The first of equal logs wins.
fn most_recent<'a>(logs: impl Iterator<Item = (i32, &'a ReportedLog)>) -> Option<(i32, &'a ReportedLog)> {
    logs.min_by_key(|(_, log)| std::cmp::Reverse((log.last_epoch, log.end_offset)))
}

#[cfg(test)]
mod tests {
    use protocol::messages::PartitionRecord;

    use super::*;

    /// The epoch and the offset of its end and of its high watermark.
    fn log(end: (i32, i64), committed: (i32, i64), integrity: Integrity) -> ReportedLog {
        let ((last_epoch, end_offset), (committed_epoch, high_watermark)) = (end, committed);
        let integrity = integrity as i8;
        ReportedLog {
            last_epoch,
            end_offset,
            committed_epoch,
            high_watermark,
            integrity,
            ..Default::default()
        }
    }

    /// The choices before and after the wait, as leaders that are negative if unclean. Brokers 2 and 3 were
    /// eligible, and the candidates among them have crashed.
    fn choices(candidates: &[i32], logs: &[(i32, &ReportedLog)]) -> [Option<i32>; 2] {
        choices_with(&LogReports::new(0), candidates, logs)
    }

    fn choices_with(
        reports: &LogReports,
        candidates: &[i32],
        logs: &[(i32, &ReportedLog)],
    ) -> [Option<i32>; 2] {
        let partition = Partition::from_record(&PartitionRecord {
            replicas: vec![1, 2, 3],
            eligible_leader_replicas: Some(
                [2, 3].into_iter().filter(|id| !candidates.contains(id)).collect(),
            ),
            last_known_elr: Some(candidates.to_vec()),
            ..Default::default()
        });
        let present: Vec<_> = logs.iter().map(|(id, log)| (*id, Some(*log))).collect();
        let signed = |it: Choice| if it.is_clean { it.leader } else { -it.leader };
        let has_outlasted = |candidate, other| reports.has_outlasted(candidate, other);
        [false, true]
            .map(|has_waited| choose(&partition, &present, 3, 2, has_waited, has_outlasted).map(signed))
    }

    #[test]
    fn a_replica_that_left_the_isr_earlier_is_no_witness() {
        let candidate = log((1, 9), (1, 5), Integrity::Intact);
        for (was_clean, earlier_ms, end_offset, leader) in
            [(false, 9000, 5, Some(3)), (true, 0, 5, None), (false, 61_000, 5, None), (false, 0, 4, None)]
        {
            let mut reports = LogReports::new(0);
            for (broker, departed_ms) in [(1, 100_000 - earlier_ms), (3, 100_000)] {
                for (is_active, now_ms) in
                    [(true, 0), (false, departed_ms), (false, 200_000), (true, 300_000)]
                {
                    reports.record_state(broker, is_active, now_ms);
                }
            }
            if was_clean {
                reports.record_clean_shutdown(1);
            }
            let witness = log((1, end_offset), (1, 2), Integrity::Intact);
            assert_eq!(choices_with(&reports, &[3], &[(1, &witness), (3, &candidate)]), [None, leader]);
        }
    }

    #[test]
    fn an_intact_candidate_is_elected_once_it_is_compared() {
        let (full, short) = (log((1, 9), (1, 5), Integrity::Intact), log((1, 7), (1, 5), Integrity::Intact));
        assert_eq!(choices(&[3], &[(3, &full)]), [None, None]);
        assert_eq!(choices(&[3], &[(1, &short), (3, &full)]), [None, Some(3)]);
        assert_eq!(choices(&[3, 2], &[(2, &short), (3, &full)]), [Some(3); 2]);
        assert_eq!(choices(&[3], &[(1, &full), (3, &short)]), [None, Some(1)], "the same log, but longer");
        let (empty, unsure) =
            (log((-1, 0), (-1, 0), Integrity::Intact), log((1, 9), (-1, 0), Integrity::Intact));
        assert_eq!(choices(&[3], &[(1, &unsure), (3, &empty)]), [None, Some(1)], "its only file may be lost");
        let deposed = log((2, 6), (1, 5), Integrity::Intact);
        assert_eq!(choices(&[3], &[(1, &deposed), (3, &full)]), [None, Some(3)]);
    }

    #[test]
    fn a_candidate_with_a_write_cache_is_unclean_but_beats_a_deposed_leader() {
        let (short, long) = (log((1, 7), (1, 2), Integrity::Cached), log((1, 9), (1, 2), Integrity::Cached));
        assert_eq!(choices(&[3, 2], &[(2, &long), (3, &short)]), [None, Some(-2)]);
        let deposed = log((2, 4), (1, 2), Integrity::Intact);
        assert_eq!(choices(&[3, 2], &[(1, &deposed), (2, &long), (3, &short)]), [Some(-2); 2]);
        let unsure = |end, integrity| log(end, (-1, 0), integrity);
        let (deposed, empty) = (unsure((2, 4), Integrity::Intact), unsure((-1, 0), Integrity::Intact));
        let logs = [(1, &deposed), (2, &unsure((1, 9), Integrity::Cached)), (3, &empty)];
        assert_eq!(choices(&[3, 2], &logs), [Some(2); 2]);
    }

    #[test]
    fn a_replica_without_a_log_is_not_awaited_and_proves_nothing() {
        let record =
            PartitionRecord { replicas: vec![1, 2], last_known_elr: Some(vec![1, 2]), ..Default::default() };
        let leader = |integrity| {
            let (partition, log) = (Partition::from_record(&record), log((1, 9), (1, 5), integrity));
            choose(&partition, &[(1, Some(&log)), (2, None)], 2, 2, false, |_, _| false).map(|it| it.leader)
        };
        assert_eq!([leader(Integrity::Intact), leader(Integrity::Restored)], [Some(1), None]);
    }

    #[test]
    fn an_unregistered_replica_is_not_awaited() {
        let record =
            PartitionRecord { replicas: vec![1, 2, 3], last_known_elr: Some(vec![2]), ..Default::default() };
        let full = log((2, 9), (1, 3), Integrity::Intact);
        let short = log((1, 3), (1, 3), Integrity::Restored);
        let present = [(1, Some(&full)), (2, Some(&short))];
        let leader = |registered| {
            choose(&Partition::from_record(&record), &present, registered, 2, true, |_, _| false)
                .map(|it| it.leader)
        };
        assert_eq!([leader(3), leader(2)], [None, Some(1)]);
        let outdated = Partition::from_record(&PartitionRecord { last_known_elr: Some(vec![3]), ..record });
        assert_eq!(choose(&outdated, &present, 2, 2, true, |_, _| false), None, "without a candidate");
    }

    #[test]
    fn a_candidate_that_has_lost_records_waits_for_all_replicas() {
        let full = log((2, 9), (2, 8), Integrity::Intact);
        for old in [log((1, 3), (1, 3), Integrity::Intact), log((2, 9), (2, 8), Integrity::Restored)] {
            assert_eq!(choices(&[3], &[(1, &full), (3, &old)]), [None, None]);
            assert_eq!(choices(&[3, 2], &[(1, &full), (2, &full), (3, &old)]), [Some(2); 2]);
        }
        let unsynced = |end| log((1, end), (1, 2), Integrity::Unsynced);
        assert_eq!(choices(&[3, 2], &[(2, &unsynced(6)), (3, &unsynced(4))]), [None, Some(-2)]);
    }
}

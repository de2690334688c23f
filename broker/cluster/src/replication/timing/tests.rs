use std::collections::VecDeque;
use std::ops::Range;

use protocol::error_code::ErrorCode;

use super::*;
use crate::health::thresholds::REPLICA_TICK;
use crate::replication::ProposalOutcome;
use crate::replication::tests::{LIMITS, always_eligible, fetch, partition};

/// How long a broker takes to store an append that was made at a given time, in milliseconds.
type Delay = fn(i32, i64) -> i64;

const STEP_MS: i64 = 5;
const FAULT_MS: i64 = 2000;
const FOREVER_MS: i64 = 1_000_000;

/// Broker 1 leads brokers 2 and 3, and appends a record at each interval. The controller responds at once.
struct Run {
    leadership: Leadership,
    histories: Histories,
    limits: Limits,
    disk_stalls: bool,
    refuses: bool,
    writes_ms: Range<i64>,
    interval_ms: i64,
    /// When the leader does not run.
    is_paused: fn(i64) -> bool,
    /// When broker 3 starts on other partitions.
    starts_ms: Range<i64>,
    end_ms: i64,
}

impl Default for Run {
    fn default() -> Self {
        let mut histories = Histories::new(10_000);
        histories.set_brokers(&[(1, 71), (2, 72), (3, 73)].into());
        Self {
            leadership: Leadership::new(&partition(&[1, 2, 3], 0), 1, 0, 0),
            histories,
            limits: LIMITS,
            disk_stalls: true,
            refuses: false,
            writes_ms: 0..FOREVER_MS,
            interval_ms: 20,
            is_paused: |_| false,
            starts_ms: 0..0,
            end_ms: 12_000,
        }
    }
}

impl Run {
    /// Returns the proposals with their times in seconds, up to a change of leader.
    fn proposals(mut self, delay: Delay) -> String {
        let mut log = LeaderLog { appended: 0, acknowledged: 0, high_watermark: 0, is_cached: false };
        let (mut stopwatch, mut events) = (Stopwatch::default(), Vec::new());
        let mut due_ms: [VecDeque<i64>; 3] = Default::default();
        for now_ms in (0..self.end_ms).step_by(STEP_MS as usize) {
            if (self.is_paused)(now_ms) || !self.leadership.isr.contains(&1) {
                continue;
            }
            if self.starts_ms.contains(&now_ms) {
                self.histories.record_start(3, now_ms * 1000);
            }
            let proposed = self.propose(&mut stopwatch, log.high_watermark, now_ms);
            events.extend(proposed.map(|it| format!("{}.{} {it}", now_ms / 1000, now_ms % 1000 / 100)));
            let appends = now_ms % self.interval_ms == 0 && self.writes_ms.contains(&now_ms);
            log.appended += i64::from(appends);
            for (id, due_ms) in (1..).zip(&mut due_ms) {
                due_ms.extend(appends.then(|| now_ms + STEP_MS + delay(id, now_ms)));
                while due_ms.front().is_some_and(|it| *it <= now_ms) {
                    due_ms.pop_front();
                }
                match log.appended - due_ms.len() as i64 {
                    end if id == 1 => log.acknowledged = end,
                    end => fetch(&mut self.leadership, id, end, log.acknowledged, now_ms),
                }
            }
            let (before, end) = (log.high_watermark, log.acknowledged);
            log.high_watermark =
                self.leadership.high_watermark(before, end, self.limits, now_ms, |_, _| false);
            stopwatch.observe(&self.leadership, log, &mut self.histories, now_ms * 1000);
        }
        events.join(", ")
    }

    fn propose(&mut self, stopwatch: &mut Stopwatch, high_watermark: i64, now_ms: i64) -> Option<String> {
        let now_us = Some(now_ms * 1000).filter(|it| it % micros(REPLICA_TICK) == 0)?;
        let (leadership, histories, limits) = (&mut self.leadership, &mut self.histories, self.limits);
        histories.tick(now_us);
        let (event, proposal) = match stopwatch.judge(leadership, limits, histories, self.disk_stalls, now_us)
        {
            Some(it) if it.cause == Cause::SlowReplica => (format!("slow {}", it.broker_id), it.proposal),
            Some(it) => (format!("stalled {}", it.broker_id), it.proposal),
            None => {
                let id = (2..=3).find(|id| !leadership.isr.contains(id)).filter(|id| {
                    histories.admits(*id, now_us) || stopwatch.needs(*id, leadership, limits, now_us)
                })?;
                (format!("back {id}"), leadership.expand(id, high_watermark, always_eligible)?)
            }
        };
        let isr = proposal.isr.iter().map(|(id, _)| *id).collect();
        let outcome = match self.refuses {
            true => ProposalOutcome::from_error(ErrorCode::INVALID_REQUEST).unwrap(),
            false => ProposalOutcome::Taken { isr, partition_epoch: proposal.partition_epoch + 1 },
        };
        leadership.complete_proposal(&proposal, outcome);
        Some(event)
    }

    fn with(change: impl FnOnce(&mut Histories)) -> Self {
        let mut run = Self::default();
        change(&mut run.histories);
        run
    }
}

/// `delay_ms` from the start of the fault on.
fn fault(applies: bool, now_ms: i64, delay_ms: i64) -> i64 {
    if applies && now_ms >= FAULT_MS { delay_ms.max(0) } else { 0 }
}

const FROZEN: Delay = |id, at| fault(id == 3, at, FOREVER_MS);
const SLOW: Delay = |id, at| fault(id == 3, at, 100);
const DISTANT: Delay = |id, _| if id == 3 { 400 } else { 0 };
const HUNG_LEADER: Delay = |id, at| fault(id == 1, at, FOREVER_MS);

fn check(cases: Vec<(&str, Run, Delay, &str)>) {
    let outcomes =
        cases.into_iter().map(|(case, run, delay, expected)| (case, run.proposals(delay), expected));
    let wrong: Vec<_> = outcomes.filter(|(_, proposals, expected)| proposals != expected).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_replica_that_holds_writes_up_is_removed() {
    let run = Run::default;

    check(vec![
        ("frozen", run(), FROZEN, "2.3 stalled 3"),
        ("frozen at the last write", Run { writes_ms: 0..2001, ..run() }, FROZEN, "2.3 stalled 3"),
        ("frozen at the first write", Run { writes_ms: 2000..9000, ..run() }, FROZEN, "4.0 stalled 3"),
        (
            "frozen while the leader pauses",
            Run { is_paused: |at| (2100..3000).contains(&at), ..run() },
            FROZEN,
            "3.3 stalled 3",
        ),
        ("slow", run(), SLOW, "5.0 slow 3"),
        ("a disk that works in bursts", run(), |id, at| fault(id == 3, at, 300 - at % 300), "5.1 slow 3"),
        ("the leader's disk hangs", run(), HUNG_LEADER, "3.5 stalled 1"),
        ("the leader's disk is slow", run(), |id, at| fault(id == 1, at, 100), "5.0 slow 1"),
        ("a slow former leader", Run::with(|it| it.set_suspect(3, true)), DISTANT, "3.3 slow 3"),
        (
            "the controller refuses",
            Run { refuses: true, ..run() },
            HUNG_LEADER,
            "3.5 stalled 1, 8.5 stalled 1",
        ),
    ]);
}

#[test]
fn only_a_stall_confines_an_isr_to_one_rack() {
    let racks =
        |names: [&str; 3]| Run::with(|it| it.set_racks((1..).zip(names.map(str::to_owned)).collect()));
    assert_eq!(racks(["a", "a", "b"]).proposals(SLOW), "");
    assert_eq!(racks(["a", "a", "b"]).proposals(FROZEN), Run::default().proposals(FROZEN));
    for names in [["a", "b", "b"], ["a", "b", "c"], ["a", "a", "a"]] {
        assert_eq!(racks(names).proposals(SLOW), Run::default().proposals(SLOW), "{names:?}");
    }
}

#[test]
fn no_replica_is_removed_without_enough_healthy_witnesses() {
    let run = Run::default;
    let min_isr = |isr_min| Run { limits: Limits { isr_min, ..LIMITS }, ..run() };
    let only = |id| Run::with(|it| it.set_brokers(&[(1, 71), (id, 70)].into()));
    check(vec![
        ("hiccups", run(), |id, at| fault(id == 3, at, 300 - at % 1800), ""),
        ("always distant", run(), DISTANT, ""),
        ("always distant, with lone writes", Run { interval_ms: 500, ..run() }, DISTANT, ""),
        ("within the tolerance", run(), |id, at| fault(id == 3, at, 20), ""),
        ("overload", run(), |id, at| fault(true, at, 300 * i64::from(id)), ""),
        (
            "overload that scatters",
            run(),
            |id, at| fault(true, at, if id == 3 && at == 8000 { 1500 } else { 150 }),
            "",
        ),
        (
            "a shared stall that ends unevenly",
            run(),
            |id, at| fault(true, at, 3000 + 800 * i64::from(id) - at),
            "",
        ),
        (
            "a shared stall that starts unevenly",
            run(),
            |id, at| fault(id == 3 || at > 2100, at, 6000 - at),
            "",
        ),
        ("the leader's links are slow", run(), |id, at| fault(id > 1, at, 200), ""),
        ("both followers are frozen", min_isr(1), |id, at| fault(id > 1, at, FOREVER_MS), ""),
        ("a frozen replica is required", min_isr(3), FROZEN, ""),
        ("a slow replica is required", min_isr(3), SLOW, ""),
        ("the leader's disk works", Run { disk_stalls: false, ..run() }, HUNG_LEADER, ""),
        ("the replica is Apache Kafka", only(2), FROZEN, ""),
        ("a witness is Apache Kafka", only(3), FROZEN, ""),
    ]);
}

#[test]
fn a_replica_returns_when_it_has_recovered_or_is_needed() {
    let run = Run::default;
    check(vec![
        (
            "the backoff doubles",
            run(),
            |id, at| fault(id == 3, at, 500 - at % 2000),
            "2.3 stalled 3, 3.3 back 3, 4.3 stalled 3, 6.5 back 3, 8.3 stalled 3",
        ),
        (
            "the backoff decays",
            Run { end_ms: 66_000, ..run() },
            |id, at| fault(id == 3, at, 500 - (at - FAULT_MS) % 62_000),
            "2.3 stalled 3, 3.3 back 3, 64.3 stalled 3, 65.3 back 3",
        ),
        ("fast again", run(), |id, at| fault(id == 3 && at < 7000, at, 100), "5.0 slow 3, 10.1 back 3"),
        ("the writes end", Run { writes_ms: 0..6000, ..run() }, SLOW, "5.0 slow 3, 9.0 back 3"),
        (
            "another member stalls",
            run(),
            |id, at| SLOW(id, at) + fault(id == 2 && at >= 8000, at, FOREVER_MS),
            "5.0 slow 3, 8.3 back 3, 8.3 stalled 2",
        ),
    ]);
}

#[test]
fn only_a_new_replica_is_awaited_while_its_broker_starts_on_others() {
    let run = |writes_ms| Run { writes_ms, starts_ms: 0..8000, ..Run::default() };
    check(vec![
        ("an older partition", run(0..9000), FROZEN, "2.3 stalled 3"),
        ("a new partition", run(2000..9000), FROZEN, "10.0 stalled 3"),
    ]);
}

#[test]
fn a_throttled_leader_blames_no_follower() {
    // It appends just before each break, during which the second follower's fetch arrives.
    let throttled = Run { is_paused: |at| (30..95).contains(&(at % 100)), interval_ms: 20, ..Run::default() };
    check(vec![("throttled", throttled, |id, at| fault(id == 3, at, 5), "")]);
}

#[test]
fn a_restart_ends_an_exclusion() {
    let mut histories = Run::default().histories;
    histories.get_mut(3).unwrap().record_stall(0);
    for (broker_epoch, expected) in [(73, Some(Cause::StalledReplica)), (80, None)] {
        histories.set_brokers(&[(3, broker_epoch)].into());
        assert_eq!((histories.exclusion(3, 1), histories.admits(3, 1)), (expected, expected.is_none()));
    }
}

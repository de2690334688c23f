//! A sender thread: runs several producers on one event loop that never blocks on a broker.
//!
//! `flow` puts due records into batches. `connections` sends the batches and handles the responses.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc;

use protocol::primitives::Writer;
use rustix::process::{getpriority_process, setpriority_process};
use rustix::thread::gettid;

use self::producer::Producer;
use super::contact::Contact;
use super::plan::Plan;
use super::signals::Signals;
use super::source::Source;
use super::tally::{Counts, Measured, Side, Tally, Tick};
use super::wire::place;
use crate::accounts::{Numbers, Stream};
use crate::client::batch::{BatchPool, Identity};
use crate::client::poller::{Poller, Readiness};
use crate::clock::{self, NS_PER_MS, NS_PER_S};

mod flow;
mod lines;
pub(crate) mod producer;

/// Records due within this interval share one wakeup, because a wakeup per record would cost more than
/// sending it.
const COALESCE_NS: i64 = 40_000;
/// The longest time that the thread sleeps.
const LOOK_UP_NS: i64 = 100 * NS_PER_MS;
/// The memory limit for a thread's batches. Beyond it, only the due times of records are queued.
const BUFFER_BYTES_MAX: usize = 256 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Writes one record to each partition.
    Priming {
        next_slot: u32,
        backlog: u64,
    },
    /// Connects, then writes `left` backlog records at maximum rate.
    Backlog {
        left: u64,
    },
    /// Waits for the start signal.
    Ready,
    Running,
    /// No more records are due; waits for the outstanding ones.
    Ending,
}

pub(crate) struct Sender {
    plan: Arc<Plan>,
    signals: Arc<Signals>,
    phase: Phase,
    source: Source,
    producers: Vec<Producer>,
    /// The producer that gets the next record.
    turn: usize,
    contact: Contact,
    poller: Poller,
    scratch: Writer,
    pool: BatchPool,
    /// Open batches, as (linger deadline, producer, slot).
    lingering: VecDeque<(i64, u32, u32)>,
    /// Queues that are backing off after an error, as (resume time, producer, slot).
    paused: VecDeque<(i64, u32, u32)>,
    /// Connections that may have something to send, as (producer, connection).
    dirty: Vec<(u32, u32)>,
    /// Connections to open, as (time, producer, connection).
    redials: VecDeque<(i64, u32, u32)>,
    /// When to check for timed-out requests next.
    look_for_silent_at_ns: i64,
    /// Records that were submitted and have neither been acknowledged nor failed.
    outstanding: u64,
    refused: u64,
    /// Records that were retried.
    retried: u64,
    tally: Tally,
    now_ns: i64,
    wall_ms: i64,
}

/// The final counts of a sender thread.
#[derive(Debug)]
pub(crate) struct SenderReport {
    pub(crate) acknowledged: Vec<(Stream, Numbers)>,
    pub(crate) totals: Counts,
    pub(crate) measured: Measured,
    /// Records that failed with a non-retriable error.
    pub(crate) refused: u64,
    /// Records that were due but that the load generator did not submit in time.
    pub(crate) unsent: u64,
    pub(crate) retried: u64,
    /// The thread's nice value.
    pub(crate) nice: i32,
    /// Records that were submitted and got no response.
    pub(crate) unanswered: u64,
}

/// Raises this thread's priority, if permitted. A load generator that waits for the broker to yield the CPU
/// falls behind its schedule and measures that wait.
fn go_first() {
    let _ = setpriority_process(Some(gettid()), NICE_MIN);
}

fn nice() -> i32 {
    getpriority_process(Some(gettid())).unwrap_or(0)
}

const NICE_MIN: i32 = -20;

impl Sender {
    pub(crate) fn new(
        plan: Arc<Plan>,
        signals: Arc<Signals>,
        index: u32,
        ticks: mpsc::Sender<Tick>,
    ) -> std::io::Result<Self> {
        let slots = plan.topics.slots();
        let identity = |id: u32| plan.identities.get(id as usize).copied().unwrap_or(Identity::NONE);
        let producers: Vec<Producer> = (0..plan.workload.produce.producers)
            .filter(|id| id % plan.sender_threads == index)
            .map(|id| Producer::new(id, identity(id), slots))
            .collect();
        let left = plan.backlog_of(index);
        let source = Source::new(&plan, index, producers.len());
        if source.schedule.is_some() {
            go_first();
        }
        Ok(Self {
            phase: match plan.workload.topics.prime && index == 0 {
                true => Phase::Priming { next_slot: 0, backlog: left },
                false => Phase::Backlog { left },
            },
            source,
            producers,
            turn: 0,
            contact: Contact::new(&plan, &signals),
            poller: if plan.spin { Poller::spinning()? } else { Poller::new()? },
            scratch: Writer::new(),
            pool: BatchPool::default(),
            lingering: VecDeque::new(),
            paused: VecDeque::new(),
            dirty: Vec::new(),
            redials: VecDeque::new(),
            look_for_silent_at_ns: 0,
            outstanding: 0,
            refused: 0,
            retried: 0,
            tally: Tally::new(index as usize, Side::Sender, Arc::clone(&signals), Some(ticks)),
            now_ns: clock::now_ns(),
            wall_ms: clock::wall_ms(),
            plan,
            signals,
        })
    }

    pub(crate) fn run(mut self) -> SenderReport {
        let mut ready = Vec::new();
        while !self.is_over() {
            self.tell_time();
            self.take_news();
            self.wake_those_due();
            self.go_on();
            self.send_dirty();
            let until_ns = self.next_wake_ns();
            if let Err(error) = self.poller.wait(until_ns, &mut ready) {
                self.signals.fail(|| format!("the load generator failed to poll its sockets: {error}"));
                break;
            }
            self.tell_time();
            self.attend(&ready);
        }
        self.report()
    }

    fn tell_time(&mut self) {
        self.now_ns = clock::now_ns();
        self.tally.turn(self.now_ns);
    }

    fn attend(&mut self, ready: &[Readiness]) {
        for readiness in ready {
            let (at, line) = place(readiness.token);
            if readiness.can_write {
                self.flush(at, line);
            }
            if readiness.can_read {
                self.receive(at, line);
            }
        }
    }

    /// Does the work of the current phase, and advances to the next phase when it is done.
    fn go_on(&mut self) {
        match self.phase {
            Phase::Priming { next_slot, backlog } => {
                self.phase = match self.prime(next_slot) {
                    Some(next_slot) => Phase::Priming { next_slot, backlog },
                    None => Phase::Backlog { left: backlog },
                };
            }
            Phase::Backlog { left } => {
                self.wall_ms = clock::wall_ms();
                let left = left - self.fill(left);
                self.phase = Phase::Backlog { left };
                if left == 0 && self.outstanding == 0 && self.is_connected() {
                    self.signals.report_ready();
                    self.phase = Phase::Ready;
                }
            }
            Phase::Ready => {
                let Some(times) = self.signals.times() else { return };
                self.source.begin(times.begin_ns);
                self.phase = Phase::Running;
                self.go_on();
            }
            Phase::Running => {
                self.admit();
                if self.now_ns >= self.signals.until_ns() {
                    self.source.give_up_schedule(self.signals.until_ns(), self.now_ns, &mut self.tally);
                    self.phase = Phase::Ending;
                    self.ready_everything();
                }
            }
            Phase::Ending => self.release_held(),
        }
    }

    fn is_over(&self) -> bool {
        if self.phase == Phase::Ending && self.outstanding == 0 && self.source.held.is_empty() {
            return true;
        }
        // The deadline applies in every phase, because a run may be aborted before it starts.
        self.now_ns >= self.signals.deadline_ns()
    }

    fn next_wake_ns(&mut self) -> i64 {
        if !self.dirty.is_empty() {
            return self.now_ns;
        }
        let look_up_ns = (self.now_ns + LOOK_UP_NS).min(self.contact.next_look_ns(self.now_ns));
        let mut wake_ns = look_up_ns.min(self.tally.turns_at_ns());
        match (self.phase, &self.source.schedule) {
            (Phase::Ready, _) => wake_ns = wake_ns.min(self.now_ns + NS_PER_MS),
            (Phase::Running, Some(schedule)) => {
                if schedule.next_ns() <= self.now_ns {
                    return self.now_ns;
                }
                let due_ns = schedule.next_ns().max(self.now_ns + COALESCE_NS);
                wake_ns = wake_ns.min(due_ns).min(self.signals.until_ns());
            }
            (Phase::Running, None) => {
                let begin_ns = self.signals.times().map_or(i64::MAX, |times| times.begin_ns);
                let begin_ns = if begin_ns > self.now_ns { begin_ns } else { i64::MAX };
                wake_ns = wake_ns.min(self.signals.until_ns()).min(begin_ns);
            }
            _ => {}
        }
        let queues = [&self.lingering, &self.paused, &self.redials];
        let firsts = queues.into_iter().filter_map(|queue| queue.front()).map(|first| first.0);
        firsts.fold(wake_ns, i64::min)
    }

    fn take_news(&mut self) {
        self.contact.ask_if_due(self.now_ns);
        while let Some(tidings) = self.contact.tidings(self.now_ns) {
            self.hear(tidings);
        }
        if self.now_ns >= self.look_for_silent_at_ns {
            self.look_for_silent_at_ns = self.now_ns + NS_PER_S;
            self.look_for_silent();
            let is_connected = self.is_connected();
            self.contact.judge_patience(is_connected, self.now_ns);
        }
    }

    fn is_connected(&self) -> bool {
        let lines = || self.producers.iter().flat_map(|producer| &producer.lines);
        self.contact.knows_all_leaders()
            && self.producers.iter().all(|producer| !producer.lines.is_empty())
            && lines().all(|line| line.wire.is_up() || !line.is_needed)
    }

    fn report(mut self) -> SenderReport {
        self.tally.finish();
        let unanswered = self.outstanding + self.source.held.len() as u64;
        let mut acknowledged = Vec::new();
        for producer in self.producers {
            for (slot, queue) in producer.queues.into_iter().enumerate() {
                if let Some(queue) = queue.filter(|queue| !queue.acked.is_empty()) {
                    let stream = Stream { slot: slot as u32, producer: producer.id };
                    acknowledged.push((stream, queue.acked));
                }
            }
        }
        SenderReport {
            acknowledged,
            totals: self.tally.totals,
            measured: self.tally.measured,
            refused: self.refused,
            unsent: self.source.unsent,
            retried: self.retried,
            nice: nice(),
            unanswered,
        }
    }
}

//! A model of the driver: it starts a node's process, executes its effects in order, and can die between any
//! two of them.

use std::collections::BTreeMap;

use bytes::Bytes;
use cluster::metadata::{Endpoint, SecurityProtocol};
use cluster::quorum::{Address, Effect, Input, Now, Quorum, Role, Settings, SnapshotId, Token};
use protocol::records::batch::batches;

use super::disk::{Disk, HOSTS, LISTENER, control_records};
use super::{Event, Reached, World};

pub(super) const CLUSTER_ID: &str = "simulated";
/// A lost disk or a network partition explains these. No leader has another history.
const EXPECTED_WARNINGS: [&str; 6] = [
    "INVALID_VOTER_KEY",
    "gets no vote",
    "does not let it join",
    "does not record",
    "cannot reach itself",
    "belongs to another quorum",
];

pub(super) struct Node {
    pub(super) disk: Disk,
    pub(super) process: Option<Process>,
    pub(super) host: &'static str,
    /// While the node is down: whether its machine is up to refuse connections.
    pub(super) refuses: bool,
}

pub(super) struct Process {
    pub(super) quorum: Quorum,
    pub(super) serial: u64,
    started_ms: u64,
    /// The speed of the node's clock.
    clock_percent: u64,
    /// Until then the process is frozen or waits for its disk.
    pub(super) busy_until_ms: u64,
    /// The process dies after this many more effects.
    pub(super) effects_left: Option<u64>,
    /// The inputs that await their result, each with the call that it came from, if any.
    pub(super) tokens: BTreeMap<Token, Option<u64>>,
    pub(super) is_stopping: bool,
    download: Vec<u8>,
}

impl Node {
    pub(super) fn new(disk: Disk) -> Self {
        Self { disk, process: None, host: HOSTS[0], refuses: true }
    }

    pub(super) fn quorum(&self) -> Option<&Quorum> {
        self.process.as_ref().map(|process| &process.quorum)
    }

    pub(super) fn led_epoch(&self) -> Option<i32> {
        let leadership = self.quorum()?.leadership();
        (leadership.role == Role::Leader).then_some(leadership.epoch)
    }

    pub(super) fn tick_ms(&self) -> Option<u64> {
        let process = self.process.as_ref()?;
        let due_ms =
            process.started_ms + (process.quorum.deadline_ms()? * 100).div_ceil(process.clock_percent);
        Some(due_ms.max(process.busy_until_ms))
    }
}

impl World {
    pub(super) fn start(&mut self, id: usize) {
        if self.nodes[id].process.is_some() {
            return;
        }
        self.trace(format_args!("n{id} starts with {:?}", self.nodes[id].disk.election));
        let (serial, plan, node) = (self.next_serial(), self.plan, &mut self.nodes[id]);
        let address = |id: usize| Address { host: HOSTS[0].into(), port: id as u16 };
        let static_voters = if plan.is_static { plan.initial_voters } else { 0 };
        let (listener, protocol) = (LISTENER.to_owned(), SecurityProtocol::Plaintext);
        let settings = Settings {
            cluster_id: CLUSTER_ID.into(),
            local: node.disk.key,
            listener: LISTENER.into(),
            endpoints: vec![Endpoint { listener, host: node.host.into(), port: id as u16, protocol }],
            static_voters: (0..static_voters).map(|id| (id as i32, address(id))).collect(),
            bootstrap: (0..plan.nodes).map(address).collect(),
            auto_join: plan.auto_join,
            timeouts: plan.timeouts,
            fetch_bytes_max: plan.fetch_bytes_max,
            seed: self.random.any(),
        };
        node.process = Some(Process {
            quorum: Quorum::new(settings, node.disk.recover()),
            serial,
            started_ms: self.now_ms,
            clock_percent: 75 + self.random.below(60),
            busy_until_ms: 0,
            effects_left: None,
            tokens: BTreeMap::new(),
            is_stopping: false,
            download: Vec::new(),
        });
        self.step(id, Input::Tick);
    }

    /// Ends a process. If its machine stays up, its connections are reset and new ones are refused.
    pub(super) fn kill(&mut self, id: usize, refuses: bool) {
        let Some(process) = self.nodes[id].process.take() else { return };
        self.trace(format_args!("n{id} dies"));
        self.nodes[id].refuses = refuses;
        if refuses {
            process.tokens.into_values().flatten().for_each(|call| self.reset(call));
        }
    }

    /// Kills a node and starts it again: often at once, while messages of its last run are in flight.
    pub(super) fn crash(&mut self, id: usize) {
        let refuses = !self.random.one_in(4);
        self.kill(id, refuses);
        let down_max_ms = if self.random.one_in(2) { 5 } else { 2 * self.plan.timeouts.fetch_ms };
        let at_ms = self.now_ms + self.random.below(down_max_ms);
        self.schedule(at_ms, Event::Start(id));
    }

    /// Gives an input that gets a result. `call` is where a response goes.
    pub(super) fn submit(&mut self, id: usize, call: Option<u64>, input: impl FnOnce(Token) -> Input) {
        let token = self.next_serial();
        let Some(process) = &mut self.nodes[id].process else { return };
        process.tokens.insert(token, call);
        self.step(id, input(token));
    }

    pub(super) fn step(&mut self, id: usize, input: Input) {
        let mut next = Some(input);
        while let Some(input) = next.take() {
            self.trace(format_args!("n{id} <- {input:?}"));
            let Some(process) = &mut self.nodes[id].process else { return };
            process.busy_until_ms = process.busy_until_ms.max(self.now_ms);
            let monotonic_ms = (process.busy_until_ms - process.started_ms) * process.clock_percent / 100;
            let effects = process.quorum.step(Now { monotonic_ms, wall_ms: self.now_ms as i64 }, input);
            let is_due = process.quorum.deadline_ms().is_some_and(|at_ms| at_ms <= monotonic_ms);
            self.coverage.count(Reached::Step);
            for effect in effects {
                assert!(next.is_none(), "a write is the last effect of its step");
                self.trace(format_args!("n{id}    {effect:?}"));
                if self.dies_before(id, &effect) {
                    return self.crash(id);
                }
                next = self.execute(id, effect);
            }
            assert!(next.is_some() || !is_due, "a step does all that is due");
        }
        self.check_index(id);
        if self.nodes[id].process.as_ref().is_some_and(|it| it.is_stopping && it.quorum.has_handed_over()) {
            self.kill(id, true);
        }
    }

    fn dies_before(&mut self, id: usize, effect: &Effect) -> bool {
        let Some(left) = &mut self.process(id).effects_left else { return false };
        if *left > 0 {
            *left -= 1;
            return false;
        }
        self.coverage.count(Reached::CrashBetweenEffects);
        if let Effect::Append { batches } = effect {
            // Recovery keeps the batches that were written whole.
            let written = self.random.below(batches.len() as u64) as usize;
            self.coverage.count(Reached::TornAppend);
            self.append(id, &batches.slice(..written));
        }
        true
    }

    /// Returns the result of a write.
    fn execute(&mut self, id: usize, effect: Effect) -> Option<Input> {
        match effect {
            Effect::Append { .. } | Effect::WriteSnapshot { .. } if self.nodes[id].disk.is_full => {
                self.coverage.count(Reached::FailedWrite);
                return Some(Input::WriteFailed);
            }
            Effect::Append { batches } => {
                self.append(id, &batches);
                return Some(Input::Appended);
            }
            Effect::WriteSnapshot { id: snapshot, position, bytes, is_last } => {
                let download = &mut self.process(id).download;
                assert!(position <= download.len() as u64, "a snapshot is written without gaps");
                download.truncate(position as usize);
                download.extend_from_slice(&bytes);
                return Some(if is_last { self.install(id, snapshot) } else { Input::SnapshotWritten });
            }
            Effect::PersistElection { election, .. } => {
                self.check_election(id, election);
                self.nodes[id].disk.election = election;
                self.nodes[id].disk.is_incomplete = self.process(id).quorum.is_incomplete();
                self.sync(id);
            }
            Effect::Truncate { end_offset } => self.truncate(id, end_offset),
            Effect::Send { channel, request, timeout_ms } => self.call(id, channel, request, timeout_ms),
            Effect::Respond { token, response } => self.respond(id, token, response),
            Effect::RespondWithRecords { token, read } => {
                let records = self.nodes[id].disk.read(read.offset, read.bytes_max);
                self.respond(id, token, read.into_response(Some(records)));
            }
            Effect::RespondWithSnapshot { token, read } => {
                let part = self.nodes[id].disk.snapshot_file(read.id).map(|file| {
                    let start = read.position as usize;
                    (file.len() as u64, file.slice(start..file.len().min(start + read.bytes_max)))
                });
                self.respond(id, token, read.into_response(part));
            }
            Effect::Proposed { token, result } => {
                assert_eq!(self.process(id).tokens.remove(&token), Some(None), "a proposal has one result");
                assert!(result.is_err() || result == Ok(self.nodes[id].disk.recency().1));
            }
            Effect::Commit { high_watermark } => {
                self.check_commit(id, high_watermark);
                if self.random.one_in(2) {
                    self.nodes[id].disk.last_committed = self.process(id).quorum.last_committed();
                }
            }
            Effect::LeadershipChanged(leadership) => self.check_leadership(id, leadership),
            Effect::Warn(message) if message.starts_with("resigning") => {
                self.coverage.count(Reached::LostMajority)
            }
            Effect::Warn(message) => {
                assert!(EXPECTED_WARNINGS.iter().any(|it| message.contains(it)), "node {id} warns: {message}")
            }
        }
        None
    }

    fn append(&mut self, id: usize, bytes: &Bytes) {
        for batch in batches(bytes) {
            self.nodes[id].disk.append(&batch.expect("the batch was verified"), bytes);
            self.check_append(id);
        }
        self.sync(id);
    }

    fn truncate(&mut self, id: usize, end_offset: i64) {
        assert_eq!(self.nodes[id].led_epoch(), None, "a leader only appends");
        let disk = &mut self.nodes[id].disk;
        let kept = disk.batches_below(end_offset);
        assert!(kept >= disk.snapshotted, "a snapshot is never truncated");
        self.coverage.count(Reached::Truncation);
        if disk.log.drain(kept..).any(|batch| batch.has_voters_record) {
            self.coverage.count(Reached::TruncatedVoterChange);
        }
        self.check_electable();
    }

    fn install(&mut self, id: usize, snapshot: SnapshotId) -> Input {
        let committed = &self.history.committed;
        let last = committed.iter().position(|batch| batch.snapshot_id() == snapshot);
        let log = committed[..=last.expect("a snapshot holds only committed records")].to_vec();
        let last = log[log.len() - 1].clone();
        assert_eq!(self.process(id).download, last.snapshot_file(), "the snapshot arrived intact");
        let disk = &mut self.nodes[id].disk;
        (disk.trimmed, disk.snapshotted, disk.log) = (log.len(), log.len(), log);
        self.coverage.count(Reached::SnapshotInstalled);
        self.check_electable();
        Input::SnapshotInstalled(control_records(last.voters.as_deref()))
    }

    /// An fsync delays the later effects and inputs.
    fn sync(&mut self, id: usize) {
        let duration_ms = self.random.below(4);
        self.process(id).busy_until_ms += duration_ms;
    }

    pub(super) fn process(&mut self, id: usize) -> &mut Process {
        self.nodes[id].process.as_mut().expect("the node is running")
    }
}

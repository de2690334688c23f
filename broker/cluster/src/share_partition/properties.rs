//! Runs random operations on a share partition and on a model with one entry per offset, and compares them.
//! Writes succeed, get lost, or are stored without confirmation, and the leader crashes.

use std::collections::{BTreeMap, BTreeSet};

use protocol::error_code::ErrorCode;
use storage::disk::memory::Random;

use super::tests::{ACCEPT, GAP, REJECT, RELEASE, RENEW, default_config};
use super::*;
use crate::group_settings::DeadLetterQueue;
use crate::share_state::{StateBatch, StateUpdate, StoredState};

const SEEDS: u64 = 150;
const STEPS: usize = 400;
const LOG_END_MIN: i64 = 150;
const BATCH_LEN_MAX: i64 = 8;
const LOCK_MS: i32 = 100;

#[test]
#[ignore = "slow"]
fn a_share_partition_behaves_like_its_model() {
    let mut reached = Tally::default();
    for seed in 0..SEEDS {
        let tally = std::panic::catch_unwind(|| {
            let mut run = Run::new(seed);
            for _ in 0..STEPS {
                run.step();
                run.compare();
            }
            run.drain();
            run.partition.take_tally()
        });
        reached.add(tally.unwrap_or_else(|_| panic!("seed {seed} failed")));
    }
    let Tally { redeliveries, accepted, discarded, expired_locks, dead_letters, .. } = reached;
    assert!(
        [redeliveries, accepted, discarded, expired_locks, dead_letters].iter().all(|it| *it > 100),
        "{reached:?}"
    );
}

/// The coordinator's state: the start offset, and the count and state code of each offset.
#[derive(Clone, Debug, Default, PartialEq)]
struct Store {
    start: i64,
    offsets: BTreeMap<i64, (i16, i8)>,
}

impl Store {
    fn write(&mut self, update: &StateUpdate) {
        for batch in &update.batches {
            for offset in batch.first_offset..=batch.last_offset {
                let stored = self.offsets.entry(offset).or_default();
                *stored = (*stored).max((batch.delivery_count, batch.delivery_state));
            }
        }
        self.start = self.start.max(update.start_offset);
        self.offsets = self.offsets.split_off(&self.start);
    }

    fn read(&self) -> StoredState {
        let batch = |(&offset, &(delivery_count, delivery_state))| StateBatch {
            first_offset: offset,
            last_offset: offset,
            delivery_state,
            delivery_count,
        };
        StoredState {
            state_epoch: 1,
            start_offset: self.start,
            batches: self.offsets.iter().map(batch).collect(),
        }
    }
}

struct Run {
    random: Random,
    config: ShareGroupConfig,
    now: Uptime,
    log: Vec<LogBatch>,
    log_start: i64,
    partition: SharePartition,
    /// The state and delivery count of every offset of the log.
    model: Vec<(State, i16)>,
    store: Store,
    /// The write in flight, and what the store must hold after it.
    write: Option<(StateUpdate, PendingWrite, Store)>,
    unconfirmed: Vec<(Version, i64)>,
    /// The offsets whose acceptance was confirmed.
    confirmed: BTreeSet<i64>,
    delivered: BTreeSet<i64>,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let queue = DeadLetterQueue { topic: "dlq.group".to_owned(), copies_records: false };
        let config = ShareGroupConfig {
            record_lock_duration_ms: LOCK_MS,
            delivery_count_limit: 2 + random.below(5) as i16,
            max_record_locks: 5 + random.below(40) as i32,
            allows_renewal: !random.one_in(5),
            dead_letter_queue: random.one_in(2).then_some(queue),
            ..default_config()
        };
        let (mut log, mut end) = (Vec::new(), 0);
        while end < LOG_END_MIN {
            let start = end + if random.one_in(6) { random.below(12) as i64 } else { 0 };
            end = start + 1 + random.below(BATCH_LEN_MAX as u64) as i64;
            log.push(LogBatch { offsets: start..end, is_skipped: random.one_in(8) });
        }
        let (store, write, unconfirmed, confirmed, delivered) = Default::default();
        let partition = SharePartition::load(&Store::read(&store), 0, &config);
        let (model, now) = (vec![(State::Available, 0); end as usize], Uptime(0));
        Self {
            random,
            config,
            now,
            log,
            log_start: 0,
            partition,
            model,
            store,
            write,
            unconfirmed,
            confirmed,
            delivered,
        }
    }

    fn step(&mut self) {
        let session = SessionId(self.random.below(3));
        match self.below(100) {
            0..25 => self.fetch(session),
            25..60 => self.acknowledge(session),
            60..82 => self.advance_write(),
            82..90 => {
                let now = Uptime(self.now.0 + self.below(60));
                self.now = now;
                self.partition.expire_locks(now, &self.config);
                self.release_in_model(|_, expiry| expiry <= now);
            }
            90..93 => {
                self.partition.release_session(session, &self.config);
                self.release_in_model(|holder, _| holder == session);
            }
            93..98 => self.write_dead_letters(),
            98 => {
                self.log_start = self.log_start.max(self.start() + self.below(10)).min(self.end());
                self.skip_deleted();
            }
            _ => self.crash(),
        }
        // As the leader does, for deleted records whose locks have ended.
        self.skip_deleted();
    }

    fn fetch(&mut self, session: SessionId) {
        let mode = if self.random.one_in(2) { AcquireMode::RecordLimit } else { AcquireMode::BatchOptimized };
        let limits = AcquireLimits { mode, records_max: 1 + self.below(20), range_len: self.below(20) };
        let window = i64::from(self.config.max_record_locks);
        let Some(first) = (0..self.end()).find(|it| self.entry(*it).0 == State::Available) else { return };
        let is_deliverable = self.entry(first).1 > 0 || first < self.start() + window;
        let read = self.partition.next_read(limits.records_max, &self.config);
        assert_eq!(read.map(|it| it.start), is_deliverable.then_some(first));
        // Another fetch may have overtaken this one while it was reading.
        let from = if self.random.one_in(8) { (first - self.below(10)).max(0) } else { first };
        let count = 1 + self.below(8) as usize;
        let batches: Vec<_> =
            self.log.iter().filter(|it| it.offsets.end > from).take(count).cloned().collect();
        let ranges = self.partition.acquire(session, (from, &batches), limits, self.now, &self.config);
        let offsets: Vec<i64> = ranges.iter().flat_map(|range| range.offsets.clone()).collect();
        let slack = if mode == AcquireMode::RecordLimit { 0 } else { BATCH_LEN_MAX - 1 };
        assert!(offsets.is_sorted() && offsets.len() as i64 <= limits.records_max + slack);
        for range in &ranges {
            let is_last = range.delivery_count == self.config.delivery_count_limit;
            assert!(!is_last || offsets.len() == 1, "a last delivery is alone");
            let limit = self.partition.start_offset() + window + slack;
            assert!(range.delivery_count > 1 || range.offsets.end <= limit);
            range.offsets.clone().for_each(|offset| self.deliver(session, offset, range.delivery_count));
        }
        // The partition chooses when to archive the offsets that have no record, and only those.
        for offset in self.start()..self.end() {
            let is_archived = self.actual(offset).is_none_or(|(state, _)| state == State::Archived);
            if is_archived && self.entry(offset).0 == State::Available && !self.has_record(offset) {
                self.model[offset as usize].0 = State::Archived;
            }
        }
        let reached = offsets.last().copied().or((is_deliverable && from == first).then_some(first));
        assert!((0..=reached.unwrap_or(-1)).all(|it| self.entry(it).0 != State::Available), "lowest first");
    }

    fn deliver(&mut self, session: SessionId, offset: i64, count: i16) {
        assert_eq!(self.entry(offset), (State::Available, count - 1), "offset {offset}");
        assert!(count <= self.config.delivery_count_limit);
        assert!(offset >= self.log_start && !self.confirmed.contains(&offset));
        assert!(!self.log.iter().any(|batch| batch.is_skipped && batch.offsets.contains(&offset)));
        self.model[offset as usize] = (self.lock(session), count);
        self.delivered.insert(offset);
    }

    fn acknowledge(&mut self, session: SessionId) {
        let is_held =
            |run: &Self, at| matches!(run.entry(at).0, State::Acquired { session: it, .. } if it == session);
        let (start, mut types) = (self.start(), Vec::new());
        let stray = self.random.one_in(5).then(|| start - 5 + self.below(30));
        for offset in 0..self.end() {
            if stray == Some(offset) || (is_held(self, offset) && !self.random.one_in(3)) {
                let choices = [ACCEPT, ACCEPT, RELEASE, RELEASE, RELEASE, RELEASE, RENEW, RENEW, REJECT, GAP];
                let previous = types.last().map(|(_, code)| *code).filter(|_| self.random.one_in(2));
                types.push((offset, previous.unwrap_or(choices[self.below(10) as usize])));
            }
        }
        let result = self.partition.acknowledge(session, &acknowledgements(&types), self.now, &self.config);
        let accepted = types.iter().filter(|(_, code)| *code == ACCEPT);
        self.unconfirmed.extend(accepted.filter_map(|(offset, _)| Some((result.ok()?, *offset))));
        types.retain(|(offset, _)| *offset >= start);
        if !types
            .iter()
            .all(|(at, code)| is_held(self, *at) && (*code != RENEW || self.config.allows_renewal))
        {
            return assert!(matches!(
                result,
                Err(ErrorCode::INVALID_RECORD_STATE | ErrorCode::INVALID_REQUEST)
            ));
        }
        result.unwrap();
        for (offset, code) in types {
            self.model[offset as usize].0 = match code {
                GAP => State::Archived,
                ACCEPT => State::Acknowledged,
                RELEASE => self.released(offset),
                REJECT => self.discarded(Cause::Rejected),
                _ => self.lock(session),
            };
        }
    }

    fn advance_write(&mut self) {
        let Some((update, pending, expected)) = self.write.take() else {
            self.write = self.partition.next_write(0).map(|(update, it)| (update, it, self.expected_store()));
            return;
        };
        if self.random.one_in(5) {
            return;
        }
        self.store.write(&update);
        assert_eq!(self.store, expected);
        let settled = expected.offsets.values().filter(|(_, state)| matches!(state, 2 | 4));
        assert_eq!(update.delivery_complete_count as usize, settled.count());
        if !self.random.one_in(5) {
            self.partition.complete_write(pending);
        }
    }

    fn expected_store(&self) -> Store {
        let stored = |offset| match self.entry(offset) {
            (State::Available, count) => (count, 0),
            (State::Acquired { .. }, count) => (count - 1, 0),
            (State::Acknowledged, count) => (count, 2),
            (State::Archiving(_), count) => (count, 3),
            (State::Archived, count) => (count, 4),
        };
        let offsets = (self.start()..self.end()).map(|offset| (offset, stored(offset)));
        Store { start: self.start(), offsets: offsets.filter(|(_, it)| *it != (0, 0)).collect() }
    }

    fn write_dead_letters(&mut self) {
        let (ranges, mut written) = (Vec::from_iter(self.partition.dead_letters()), 0);
        for range in &ranges {
            for offset in range.first_offset..=range.last_offset {
                assert_eq!(self.entry(offset), (State::Archiving(range.cause), range.delivery_count));
                assert_eq!(self.store.offsets[&offset].1, 3, "the state is stored before the letter");
                self.model[offset as usize].0 = State::Archived;
                written += 1;
            }
        }
        self.partition.complete_dead_letters(&ranges, written, 0);
    }

    fn skip_deleted(&mut self) {
        self.partition.skip_deleted(self.log_start);
        for (state, _) in &mut self.model[..self.log_start as usize] {
            if *state == State::Available {
                *state = State::Archived;
            }
        }
    }

    fn crash(&mut self) {
        (self.write, self.unconfirmed) = (None, Vec::new());
        self.partition = SharePartition::load(&self.store.read(), self.store.start, &self.config);
        for offset in self.store.start..self.end() {
            let (count, code) = self.store.offsets.get(&offset).copied().unwrap_or_default();
            let state = match code {
                0 => State::Available,
                2 => State::Acknowledged,
                3 if count < self.config.delivery_count_limit => State::Archiving(Cause::Rejected),
                3 => State::Archiving(Cause::DeliveryLimit),
                _ => State::Archived,
            };
            self.model[offset as usize] = (state, count);
        }
        self.skip_deleted();
    }

    fn compare(&mut self) {
        assert_eq!(self.partition.start_offset(), self.start());
        for offset in self.start()..self.end() {
            assert_eq!(self.actual(offset), Some(self.entry(offset)), "offset {offset}");
        }
        let spans = Vec::from_iter(self.partition.window.spans());
        assert!(spans.windows(2).all(|it| it[0].end == it[1].start && it[0].record != it[1].record));
        assert!(self.partition.continues(&self.store.read()));
        assert!(self.partition.needs_write() || self.store == self.expected_store());
        let confirmed = self.unconfirmed.extract_if(.., |(version, _)| self.partition.is_stored(*version));
        self.confirmed.extend(confirmed.map(|(_, offset)| offset));
    }

    /// With consumers that only fail, every record is still delivered and settled, and no state is left.
    fn drain(&mut self) {
        for _ in 0..self.end() * 20 {
            if self.store.start == self.end() {
                break;
            }
            self.fetch(SessionId(0));
            self.now.0 += i64::from(LOCK_MS);
            self.partition.expire_locks(self.now, &self.config);
            self.release_in_model(|_, _| true);
            self.skip_deleted();
            self.advance_write();
            self.write_dead_letters();
        }
        assert_eq!((self.store.start, self.partition.window.spans().count()), (self.end(), 0));
        assert!((self.log_start..self.end()).all(|it| self.delivered.contains(&it) || !self.has_record(it)));
    }

    fn release_in_model(&mut self, selects: impl Fn(SessionId, Uptime) -> bool) {
        for offset in 0..self.end() {
            if matches!(self.entry(offset).0, State::Acquired { session, expiry } if selects(session, expiry))
            {
                self.model[offset as usize].0 = self.released(offset);
            }
        }
    }

    fn released(&self, offset: i64) -> State {
        let has_deliveries_left = self.entry(offset).1 < self.config.delivery_count_limit;
        if has_deliveries_left { State::Available } else { self.discarded(Cause::DeliveryLimit) }
    }

    fn discarded(&self, cause: Cause) -> State {
        self.config.dead_letter_queue.as_ref().map_or(State::Archived, |_| State::Archiving(cause))
    }

    fn lock(&self, session: SessionId) -> State {
        State::Acquired { session, expiry: Uptime(self.now.0 + i64::from(LOCK_MS)) }
    }

    fn entry(&self, offset: i64) -> (State, i16) {
        self.model[offset as usize]
    }

    /// `None` below the start offset.
    fn actual(&self, offset: i64) -> Option<(State, i16)> {
        let span = self.partition.window.overlapping(offset..offset + 1).next()?;
        Some((span.record.state, span.record.count))
    }

    fn has_record(&self, offset: i64) -> bool {
        self.log.iter().any(|batch| !batch.is_skipped && batch.offsets.contains(&offset))
    }

    fn start(&self) -> i64 {
        self.model.iter().take_while(|(state, _)| state.is_settled()).count() as i64
    }

    fn end(&self) -> i64 {
        self.model.len() as i64
    }

    fn below(&mut self, bound: u64) -> i64 {
        self.random.below(bound) as i64
    }
}

/// Makes a batch of each run of consecutive offsets, with a single type where that suffices.
fn acknowledgements(types: &[(i64, i8)]) -> Acknowledgements {
    let batch = |run: &[(i64, i8)]| {
        let listed = if run.iter().all(|it| it.1 == run[0].1) { &run[..1] } else { run };
        (run[0].0, run[run.len() - 1].0, Vec::from_iter(listed.iter().map(|it| it.1)))
    };
    let batches = Vec::from_iter(types.chunk_by(|a, b| a.0 + 1 == b.0).map(batch));
    Acknowledgements::parse(batches.iter().map(|(first, last, codes)| (*first, *last, &codes[..])), true)
        .unwrap()
}

//! One seeded run of random operations on a log, checked against a model.

mod truncation;

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use protocol::records::batch::{BatchHeader, BatchView};
use storage::Error;
use storage::cache::TailCache;
use storage::catalogue::Entry;
use storage::commit_log::{CommitLog, Limits as CommitLimits, Options, ScanOptions};
use storage::disk::memory::{ENOSPC, Fault, Operation, Random};
use storage::disk::{Disk, LocalFuture};
use storage::log::{
    AppendError, Durability, Log, LogConfig, Offsets, ReadOutcome, ReadRequest, Slices, Stamp,
};
use storage::retention::Limits;

use super::model::{Batch, Model, ProducerBatch};
use crate::support::leftovers::Leftovers;
use crate::support::world::{NOW_MS, World, base_offset, dir, of_producer, split, stamp};

type WaitResult = (i64, Result<(), Error>);

pub(crate) struct Run {
    random: Random,
    world: World,
    log: Rc<Log>,
    model: Model,
    /// Completed waits: the awaited offset and the result.
    ended: Rc<RefCell<Vec<WaitResult>>>,
    /// Catalogue entries, oldest first. A crash may leave any of them.
    checkpoints: Vec<Entry>,
    /// Producer ids in use.
    producers: Vec<i64>,
    next_producer: i64,
    clock: i64,
    has_fault: bool,
    /// Half the size of the commit log file, or zero for no commit log.
    commit_log_bytes: u64,
    commit_log: Option<Rc<CommitLog>>,
    commit_logs: u64,
    /// The leader epoch of new appends.
    epoch: i32,
    /// The highest log end offset at any truncation.
    truncated_end: i64,
    /// The highest log start offset since the log was last created or restarted.
    start_max: i64,
}

const LARGE_CAPACITY: u64 = 1 << 30;

impl Run {
    pub(crate) fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let mut pick = |from: &[u64]| from[usize::try_from(random.below(from.len() as u64)).unwrap()];
        let config = LogConfig {
            segment_bytes: pick(&[1500, 6000, 30_000, 1 << 20]) as u32,
            index_interval_bytes: pick(&[0, 300, 4096]) as u32,
            segment_index_bytes: pick(&[120, 10 << 20]) as u32,
            durability: if pick(&[0, 0, 0, 1]) == 1 { Durability::Written } else { Durability::Synced },
            ..LogConfig::default()
        };
        let mut world = World::with(seed, config);
        world.cache = Rc::new(TailCache::new(pick(&[0, 20_000, 1 << 20]) as usize));
        world.disk.set_capacity(LARGE_CAPACITY);
        let commit_log_bytes = pick(&[0, 16, 64, 512]) << 10;
        let log = world.open(None);
        let mut run = Self {
            random: random.fork(),
            world,
            log,
            model: Model::default(),
            ended: Rc::default(),
            checkpoints: Vec::new(),
            producers: vec![1, 2, 3],
            next_producer: 4,
            clock: 0,
            has_fault: false,
            commit_log_bytes,
            commit_log: None,
            commit_logs: 0,
            epoch: 5,
            truncated_end: -1,
            start_max: 0,
        };
        run.use_commit_log();
        run
    }

    /// Creates the commit log of a new run, without its file.
    fn new_commit_log(&mut self) -> Option<Rc<CommitLog>> {
        if self.commit_log_bytes == 0 {
            return None;
        }
        self.commit_logs += 1;
        let disk: Rc<dyn Disk> = Rc::new(self.world.disk.clone());
        let limits = CommitLimits {
            file_bytes: 2 * self.commit_log_bytes,
            unwritten_bytes: [10_000, 1 << 20][self.random.below(2) as usize],
            segment_write_bytes: [2000, 20_000, 1 << 20][self.random.below(3) as usize],
            ..CommitLimits::default()
        };
        let options = Options { durability: self.world.config.durability, ..Options::default() };
        let salt = self.random.any();
        self.commit_log = Some(CommitLog::new(disk, (0, self.commit_logs), salt, limits, options));
        self.commit_log.clone()
    }

    fn prepare_commit_log(&self) {
        let Some(preparing) = self.commit_log.as_ref().map(CommitLog::prepare) else { return };
        // If this fails, the log writes its segments directly.
        self.world.executor.spawn(async move { drop(preparing.await) });
    }

    /// Gives a new commit log to a log that needs no replay.
    fn use_commit_log(&mut self) {
        self.new_commit_log().into_iter().for_each(|commit_log| self.log.commit_with(commit_log));
        self.prepare_commit_log();
    }

    pub(crate) fn run_to_end(mut self) {
        let steps = 20 + self.random.below(120);
        for _ in 0..steps {
            self.step();
        }
        self.heal();
        self.settle();
        if self.log.fenced().is_some() {
            self.reopen(true);
        }
        self.append_plain();
        self.settle();
        assert_eq!(self.model.acked, self.model.end(), "on a healthy disk every append is acknowledged");
        self.check_everything();
        self.close();
        self.check_everything();
    }

    fn step(&mut self) {
        match self.random.below(100) {
            0..30 => self.append_plain(),
            30..48 => self.append_idempotent(),
            48..52 => self.retry(),
            52..67 => self.run_a_while(),
            67..70 => self.truncate_randomly(),
            70..78 => self.read_somewhere(),
            78..80 => self.look_up_a_time(),
            80 => self.expire(),
            81..83 => self.move_start(),
            83..86 => self.take_checkpoint(),
            86 => self.settle(),
            87 => self.disturb_cache(),
            88 => self.close(),
            89..91 => self.inject_fault(),
            91..93 => self.fill_disk(),
            93 => self.corrupt_below_the_recovery_point(),
            94 => self.heal(),
            95..=97 => self.reopen(true),
            98 => self.world.executor.spawn(sync(Rc::clone(&self.log))),
            _ => self.reopen(false),
        }
        self.collect();
    }

    // Appending

    fn size(&mut self) -> (usize, usize) {
        let count = 1 + self.random.below(4) as usize;
        let bytes = match self.random.below(20) {
            0 => self.random.below(12_000),
            1..4 => self.random.below(2000),
            _ => self.random.below(120),
        } as usize;
        let bytes_max = (self.world.config.segment_bytes as usize - 200) / count - 100;
        (count, bytes.min(bytes_max))
    }

    fn append_plain(&mut self) {
        let (count, bytes) = self.size();
        self.clock += self.random.below(50) as i64;
        let batch = of_producer(BatchHeader::default(), count, bytes, self.clock);
        self.append(&batch, count, None);
    }

    fn append_idempotent(&mut self) {
        let (count, bytes) = self.size();
        let id = self.any_producer();
        let last = self.model.last_of(id).and_then(|batch| batch.producer);
        let (mut epoch, mut base_sequence) =
            last.map_or((0, 0), |last| (last.epoch, last.base_sequence + last.count));
        if last.is_some() && self.random.one_in(10) {
            (epoch, base_sequence) = (epoch + 1, 0);
        }
        if last.is_some() && self.random.one_in(10) {
            let gap = self.sent_batch(id, epoch, base_sequence + 7, count, bytes);
            match self.log.append(&gap, stamp(), NOW_MS) {
                Err(AppendError::OutOfOrderSequence | AppendError::Storage(_)) => {}
                other => panic!("a sequence gap was accepted: {other:?}"),
            }
            return;
        }
        let batch = self.sent_batch(id, epoch, base_sequence, count, bytes);
        let sent = ProducerBatch { id, epoch, base_sequence, count: count as i32 };
        self.append(&batch, count, Some(sent));
    }

    fn any_producer(&mut self) -> i64 {
        let at = self.random.below(self.producers.len() as u64) as usize;
        self.producers[at]
    }

    fn sent_batch(&mut self, id: i64, epoch: i16, base_sequence: i32, count: usize, bytes: usize) -> Vec<u8> {
        self.clock += self.random.below(50) as i64;
        let header =
            BatchHeader { producer_id: id, producer_epoch: epoch, base_sequence, ..BatchHeader::default() };
        of_producer(header, count, bytes, self.clock)
    }

    fn append(&mut self, batch: &[u8], count: usize, producer: Option<ProducerBatch>) {
        self.collect();
        let mut bytes = batch.to_vec();
        protocol::records::batch::stamp(&mut bytes, self.model.end(), self.epoch, None);
        // Append as a follower or as the leader.
        let appended = match self.random.one_in(4) && self.log.end_offset() == self.model.end() {
            true => self.log.append(&bytes, Stamp { offsets: Offsets::Keep, ..stamp() }, NOW_MS),
            false => self.log.append(batch, Stamp { leader_epoch: self.epoch, ..stamp() }, NOW_MS),
        };
        let appended = match appended {
            Ok(appended) => appended,
            Err(AppendError::Storage(Error::Fenced(_))) if self.log.fenced().is_some() => return,
            Err(error) => panic!("{error}"),
        };
        assert!(!appended.duplicate);
        let (base_offset, next_offset) = (appended.base_offset, appended.last_offset + 1);
        assert_eq!((base_offset, next_offset), (self.model.end(), self.model.end() + count as i64));
        let timestamp = self.clock;
        self.model.batches.push(Batch { base_offset, next_offset, bytes, timestamp, producer });
        self.wait_for(next_offset);
        self.spawn_work();
    }

    fn wait_for(&self, next_offset: i64) {
        let (waiting, ended) = (self.log.durable(next_offset), Rc::clone(&self.ended));
        self.world.executor.spawn(async move {
            let result = waiting.await;
            ended.borrow_mut().push((next_offset, result));
        });
    }

    /// Spawns the work that a broker starts after each append and each flush.
    fn spawn_work(&mut self) {
        if self.log.needs_flush() {
            self.world.executor.spawn(self.log.flush());
        }
        if self.log.needs_maintenance() && self.random.one_in(2) {
            self.world.executor.spawn(self.log.maintain());
        }
        if let Some(commit_log) = self.commit_log.as_ref().filter(|it| it.needs_maintenance())
            && self.random.one_in(3)
        {
            let maintenance = commit_log.maintain();
            self.world.executor.spawn(async move { drop(maintenance.await) });
        }
    }

    /// Resends a producer's last batch, as after a lost response.
    fn retry(&mut self) {
        let id = self.any_producer();
        let Some(last) = self.model.last_of(id).cloned() else { return };
        self.collect();
        match self.log.append(&last.bytes, stamp(), NOW_MS) {
            Ok(again) => {
                assert!(again.duplicate, "{last:?} is in the log twice");
                assert_eq!((again.base_offset, again.last_offset + 1), (last.base_offset, last.next_offset));
                self.wait_for(last.next_offset);
            }
            Err(AppendError::Storage(Error::Fenced(_))) => {}
            Err(error) => panic!("a retry was rejected: {error}"),
        }
    }

    // Running

    fn run_a_while(&mut self) {
        for _ in 0..=self.random.below(3) {
            self.spawn_work();
            let steps = self.random.below(40);
            self.world.executor.run_for(steps);
        }
        self.collect();
    }

    fn settle(&mut self) {
        if let Some(commit_log) = self.commit_log.as_ref().filter(|_| self.random.one_in(3)) {
            commit_log.tick();
        }
        loop {
            self.world.executor.run();
            self.collect();
            if self.log.needs_flush() {
                self.world.executor.spawn(self.log.flush());
            } else if self.log.needs_maintenance() {
                self.world.executor.spawn(self.log.maintain());
            } else if let Some(commit_log) = self.commit_log.as_ref().filter(|it| it.needs_maintenance()) {
                let maintenance = commit_log.maintain();
                self.world.executor.spawn(async move { drop(maintenance.await) });
            } else {
                return;
            }
        }
    }

    /// Updates the model with the appends that were acknowledged or rolled back.
    fn collect(&mut self) {
        self.start_max = self.start_max.max(self.log.start_offset());
        let end = self.log.end_offset();
        for (next_offset, result) in self.ended.take() {
            match result {
                Ok(()) => {
                    assert!(self.log.durable_offset() >= next_offset);
                    self.model.acked = self.model.acked.max(next_offset);
                }
                Err(Error::Full) => assert!(self.has_fault, "the disk was not full"),
                Err(Error::Fenced(why)) => {
                    assert!(self.log.fenced().is_some() || why.contains("being truncated"))
                }
                Err(error) => panic!("{error}"),
            }
        }
        if end < self.model.end() {
            assert!(self.has_fault, "an append was rolled back without a fault");
            self.model.shrink_to(end);
        }
        // A reader may have seen any durable data.
        self.model.acked = self.model.acked.max(self.log.durable_offset());
        assert!(self.has_fault || self.log.fenced().is_none(), "{:?}", self.log.fenced());
    }

    // Reading

    fn read(&self, from: i64, bytes_max: usize, before: i64, at_least_one: bool) -> Result<Slices, Error> {
        match self.log.read(ReadRequest::new(from, bytes_max, before, at_least_one)) {
            ReadOutcome::Now(read) => read,
            ReadOutcome::Later(read) => {
                let read = self.world.executor.block_on(read);
                // Read ahead concurrently with the next step.
                if let Some(ahead) = self.log.read_ahead() {
                    self.world.executor.spawn(ahead);
                }
                read
            }
        }
    }

    fn disturb_cache(&mut self) {
        let cache = &self.world.cache;
        cache.clear();
        cache.set_limit(self.random.below(3) as usize * 300_000);
        cache.set_files_max(self.random.below(4) as usize);
        cache.age();
    }

    fn read_somewhere(&mut self) {
        self.collect();
        let (start, durable) = (self.log.start_offset(), self.log.durable_offset());
        assert_eq!(start, self.model.start);
        let from = start + self.random.below((durable - start) as u64 + 1) as i64;
        let before = from + self.random.below((durable - from) as u64 + 3) as i64;
        let bytes_max = self.random.below(20_000) as usize;
        let at_least_one = self.random.one_in(2);
        let slices = match self.read(from, bytes_max, before, at_least_one) {
            Ok(slices) => slices,
            Err(Error::Io { .. } | Error::Short { .. }) if self.has_fault => return,
            Err(error) => panic!("{error}"),
        };
        let found = split(&slices);
        let first = self.model.batches.partition_point(|batch| batch.next_offset <= from);
        for (found, expected) in found.iter().zip(&self.model.batches[first..]) {
            assert_eq!(found, &expected.bytes, "at {}", expected.base_offset);
            assert!(expected.next_offset <= before.min(self.log.durable_offset()));
        }
        let bytes: usize = found.iter().map(Bytes::len).sum();
        assert_eq!(bytes, slices.bytes);
        assert!(bytes <= bytes_max || (at_least_one && found.len() == 1));
        let reachable =
            self.model.batches.get(first).is_some_and(|batch| batch.next_offset <= before.min(durable));
        assert!(!(reachable && at_least_one && found.is_empty()), "nothing found at {from}");
        self.collect();
    }

    fn look_up_a_time(&mut self) {
        self.collect();
        let timestamp = self.random.below(self.clock as u64 + 10) as i64;
        let lookup = self.log.offset_for_timestamp(timestamp);
        let before = self.model.find_by_timestamp(timestamp, self.log.durable_offset());
        match self.world.executor.block_on(lookup) {
            Ok(found) => {
                let found = found.map(|found| (found.timestamp, found.offset));
                // Records that became durable during the lookup may be found too.
                let after = self.model.find_by_timestamp(timestamp, self.log.durable_offset());
                assert!(found == before || found == after, "{found:?} instead of {before:?}");
            }
            Err(Error::Io { .. } | Error::Short { .. }) if self.has_fault => {}
            Err(error) => panic!("{error}"),
        }
    }

    fn check_everything(&mut self) {
        let found = self.all_batches().unwrap();
        let first = self.model.batches.partition_point(|batch| batch.next_offset <= self.model.start);
        let expected: Vec<(i64, Vec<u8>)> = self.model.batches[first..]
            .iter()
            .map(|batch| (batch.base_offset, batch.bytes.clone()))
            .collect();
        assert_eq!(found.len(), expected.len());
        assert!(found == expected);
    }

    fn all_batches(&mut self) -> Result<Vec<(i64, Vec<u8>)>, Error> {
        let bytes_max = 1 + self.random.below(30_000) as usize;
        let all = self.world.read_all(&self.log, bytes_max)?;
        Ok(all.iter().map(|bytes| (base_offset(bytes), bytes.to_vec())).collect())
    }

    // Deletion, closing, crashes and reopening

    fn move_start(&mut self) {
        self.collect();
        if self.log.fenced().is_some() {
            return;
        }
        let (start, durable) = (self.log.start_offset(), self.log.durable_offset());
        let offset = start + self.random.below((durable - start) as u64 + 1) as i64;
        self.model.start = self.log.delete_before(offset, NOW_MS).unwrap();
    }

    /// Applies retention with random limits.
    fn expire(&mut self) {
        self.collect();
        if self.log.fenced().is_some() {
            return;
        }
        let limits = Limits {
            ms: self.random.one_in(2).then(|| self.random.below(200) as i64),
            bytes: self.random.one_in(2).then(|| self.random.below(60_000)),
        };
        let now_ms = self.clock + self.random.below(100) as i64;
        match self.world.executor.block_on(self.log.expire(i64::MAX, limits, now_ms)) {
            Ok(due) => {
                assert_eq!(self.log.start_offset(), due.start_offset);
                assert!(
                    due.start_offset >= self.model.start && due.start_offset <= self.log.durable_offset()
                );
                self.model.start = due.start_offset;
            }
            Err(Error::Io { .. } | Error::Short { .. } | Error::Fenced(_)) if self.has_fault => {}
            Err(error) => panic!("{error}"),
        }
        if let Some(sweep) = self.log.next_sweep_ms() {
            let (log, now_ms) = (Rc::clone(&self.log), sweep - self.random.below(2) as i64);
            self.world.executor.spawn(async move {
                // The next open removes any files that remain.
                let _ = log.sweep(now_ms).await;
            });
        }
        self.collect();
    }

    fn bounds(&self) -> (i64, i64) {
        (self.log.start_offset(), self.log.end_offset())
    }

    fn take_checkpoint(&mut self) {
        self.checkpoints.push(self.log.checkpoint());
    }

    /// Picks the catalogue entry that survives a crash: the newest, an older one, or none.
    fn any_checkpoint(&mut self) -> Option<Entry> {
        match self.random.below(4) {
            0 => None,
            1 if !self.checkpoints.is_empty() => {
                let at = self.random.below(self.checkpoints.len() as u64) as usize;
                Some(self.checkpoints[at].clone())
            }
            _ => self.checkpoints.last().cloned(),
        }
    }

    fn close(&mut self) {
        self.collect();
        let closed = self.world.executor.block_on(self.log.close());
        // Collect the waits that the last flush completed.
        let (end, durable) = (self.log.end_offset(), self.log.durable_offset());
        self.world.executor.run();
        for (next_offset, result) in self.ended.take() {
            assert!(result.is_err() || next_offset <= durable);
        }
        self.model.acked = self.model.acked.max(durable);
        match closed {
            Ok(entry) => {
                assert!(entry.is_clean && (end, durable) == (self.model.end().min(end), end));
                self.model.shrink_to(end);
                let stale = Entry { is_clean: false, ..entry.clone() };
                self.checkpoints.push(stale);
                if let Some(commit_log) = self.commit_log.take() {
                    match self.world.executor.block_on(commit_log.remove()) {
                        Ok(removed) => assert!(removed, "a cleanly closed log must not need its commit log"),
                        Err(error) => assert!(self.has_fault, "{error}"),
                    }
                }
                self.log = self.world.open(Some(entry));
                self.use_commit_log();
                assert_eq!(self.log.start_offset(), self.model.start);
                assert_eq!(self.log.durable_offset(), self.model.end());
            }
            Err(_) => {
                assert!(self.has_fault);
                self.reopen(true);
            }
        }
    }

    /// Simulates a process crash or power loss and reopens the log, possibly crashing again during recovery.
    fn reopen(&mut self, loses_power: bool) {
        self.collect();
        self.model.acked = self.model.acked.max(self.log.durable_offset());
        self.crash(loses_power);
        self.open_again(None);
    }

    fn open_again(&mut self, restart_offset: Option<i64>) {
        while self.random.one_in(4) {
            let known = self.any_checkpoint();
            let opening = self.opening(known);
            self.world.executor.spawn(async move {
                let _ = opening.await;
            });
            let steps = self.random.below(200);
            self.world.executor.run_for(steps);
            let loses_power = self.random.one_in(2);
            self.crash(loses_power);
        }
        if self.random.one_in(8) {
            self.corrupt_derived_files();
        }
        let known = self.any_checkpoint();
        self.open(known.clone()).unwrap_or_else(|error| panic!("{error}; known: {known:?}"));
        if let Some(offset) = restart_offset.filter(|offset| (*offset, *offset) == self.bounds()) {
            self.model.restart_at(offset);
            self.start_max = offset;
        }
        self.adopt_recovered();
    }

    /// Lowers the acknowledged offset to what this kind of crash must preserve.
    fn lower_acked_for_crash(&mut self, loses_power: bool) {
        if loses_power && self.world.config.durability == Durability::Written {
            self.model.acked = self.model.acked.min(self.log.checkpoint().recovery.offset);
        }
    }

    fn crash(&mut self, loses_power: bool) {
        self.lower_acked_for_crash(loses_power);
        self.world.executor.kill();
        self.ended.take();
        let seed = self.random.any();
        self.world.disk = if loses_power { self.world.disk.crash(seed) } else { self.world.disk.kill(seed) };
        self.world.disk.set_capacity(LARGE_CAPACITY);
        self.has_fault = false;
        self.world.cache = Rc::new(TailCache::new(self.random.below(100_000) as usize));
    }

    /// As in the broker, the log has its new commit log before it replays the earlier ones.
    fn opening(&mut self, known: Option<Entry>) -> LocalFuture<'static, Result<(Rc<Log>, Leftovers), Error>> {
        let (disk, commit_log) = (self.world.disk.clone(), self.new_commit_log());
        let (config, cache) = (self.world.config.clone(), Rc::clone(&self.world.cache));
        let [cache_bytes, load_bytes] = [(); 2].map(|()| [0, 40_000, 1 << 20][self.random.below(3) as usize]);
        Box::pin(async move {
            let options = ScanOptions { cache_bytes, ..ScanOptions::default() };
            let leftovers = Leftovers::scan(&disk, options).await?;
            leftovers.loader.set_limit(load_bytes);
            let is_synced = config.durability == Durability::Synced;
            let log = Log::open(Rc::new(disk), dir(), config, known, cache, NOW_MS).await?;
            commit_log.into_iter().for_each(|commit_log| log.commit_with(commit_log));
            let losses = leftovers.replay(&log).await?;
            if !losses.is_empty() {
                assert!(!is_synced, "a crash alone loses nothing: {losses:?}");
                log.release_earlier_lease().await?;
            }
            Ok((log, leftovers))
        })
    }

    /// Opens the log after a crash. It is in use while the earlier commit logs are removed.
    fn open(&mut self, known: Option<Entry>) -> Result<(), Error> {
        let opening = self.opening(known);
        let (log, leftovers) = self.world.executor.block_on(opening)?;
        self.log = Rc::clone(&log);
        self.prepare_commit_log();
        // After a failure, the next run finds the files again.
        self.world.executor.spawn(async move { drop(leftovers.remove(&[log]).await) });
        Ok(())
    }

    /// Checks the recovered log and updates the model to match it.
    fn adopt_recovered(&mut self) {
        let (start, end) = (self.log.start_offset(), self.log.end_offset());
        assert_eq!(self.log.durable_offset(), end);
        let found = self.all_batches().unwrap();
        self.model.adopt(start, &found, end);
        self.check_derived_state();
    }

    fn check_derived_state(&mut self) {
        let start = self.model.start;
        // Producers whose batches are all below the log start offset may have been forgotten.
        let model = &self.model;
        let is_known = |id: &i64| model.last_of(*id).is_none_or(|last| last.base_offset >= start);
        self.producers.retain(is_known);
        while self.producers.len() < 3 {
            self.producers.push(self.next_producer);
            self.next_producer += 1;
        }
        for id in self.producers.clone() {
            let Some(last) = self.model.last_of(id) else { continue };
            let again = self.log.append(&last.bytes, stamp(), NOW_MS).unwrap();
            assert!(again.duplicate && again.base_offset == last.base_offset, "{again:?}, {last:?}");
        }
        // Deleted records that come back after a crash have no leader epoch.
        self.start_max = self.start_max.max(start);
        for batch in self.model.batches.iter().filter(|batch| batch.base_offset >= self.start_max) {
            let epoch = BatchView::parse(&batch.bytes).unwrap().leader_epoch();
            assert_eq!(self.log.epoch_at(batch.base_offset), Some(epoch), "at {}", batch.base_offset);
        }
    }

    /// Removes or corrupts indexes and snapshots. They derive from the batches, so losing them costs only
    /// time.
    fn corrupt_derived_files(&mut self) {
        let is_derived =
            |path: &String| [".index", ".timeindex", ".snapshot"].iter().any(|end| path.ends_with(end));
        let paths: Vec<String> = self.world.disk.paths().into_iter().filter(is_derived).collect();
        for path in paths {
            let bytes = self.world.disk.contents(&path).unwrap_or_default();
            match self.random.below(4) {
                0 => self.world.executor.block_on(self.world.disk.remove(&path)).unwrap(),
                1 if !path.ends_with(".timeindex") && !bytes.is_empty() => {
                    let position = self.random.below(bytes.len() as u64);
                    let bit = self.random.below(8) as u8;
                    self.world.disk.flip_bit(&path, position, bit);
                }
                _ => {}
            }
        }
    }

    // Faults

    fn inject_fault(&mut self) {
        const OPERATIONS: [Operation; 7] = [
            Operation::Write,
            Operation::Write,
            Operation::Sync,
            Operation::Open,
            Operation::Rename,
            Operation::Truncate,
            Operation::Read,
        ];
        let operation = OPERATIONS[self.random.below(7) as usize];
        let after = self.random.below(6);
        let mut fault = Fault::on(operation).after(after);
        if self.random.one_in(3) {
            fault = fault.errno(ENOSPC);
        }
        self.world.disk.fail(fault);
        self.has_fault = true;
    }

    fn fill_disk(&mut self) {
        let space = self.world.disk.space().unwrap();
        let used = space.total_bytes - space.free_bytes;
        self.world.disk.set_capacity(used + self.random.below(6) * 4096);
        self.has_fault = true;
    }

    /// Clears all disk faults. A fenced log stays fenced until it is reopened.
    fn heal(&mut self) {
        self.world.disk.heal();
        self.world.disk.set_capacity(LARGE_CAPACITY);
    }

    /// Flips a bit in fsynced data. Recovery or a read must report it, and nothing may be truncated.
    fn corrupt_below_the_recovery_point(&mut self) {
        self.reopen(true);
        self.settle();
        if self.log.end_offset() <= self.truncated_end {
            // After a truncation, the catalogue is not trusted for this range.
            return;
        }
        let known = self.log.checkpoint();
        let Some(segment) =
            known.segments.get(self.random.below(known.segments.len() as u64) as usize).copied()
        else {
            return;
        };
        if segment.bytes == 0 {
            return;
        }
        let path = format!("{}/{:020}.log", dir().directory(), segment.base_offset);
        let mut position = self.random.below(segment.bytes.into());
        let content = self.world.disk.contents(&path).unwrap();
        if !is_checked(&content[..segment.bytes as usize], position) {
            position = 17;
        }
        let end = self.log.end_offset();
        self.crash(true);
        self.world.disk.flip_bit(&path, position, 3);
        let found = self.open(Some(known.clone())).and_then(|()| {
            assert_eq!(self.log.end_offset(), end, "the log was truncated below the recovery point");
            self.all_batches()
        });
        let start = self.model.start;
        match found {
            Err(Error::Corrupt { path: blamed, .. }) => assert_eq!(blamed, path),
            Err(error) => panic!("{error}"),
            // The corruption is below the log start offset, which is never read.
            Ok(_) => {
                assert!(segment.base_offset < start, "undetected corruption in {path} at byte {position}")
            }
        }
        self.crash(false);
        self.world.disk.flip_bit(&path, position, 3);
        self.open(Some(known)).unwrap();
        self.adopt_recovered();
    }
}

async fn sync(log: Rc<Log>) {
    // A failure fences the log, which the run checks separately.
    let _ = log.sync().await;
}

/// Whether a checksum covers `position`. Kafka's does not cover a batch's base offset and leader epoch.
fn is_checked(content: &[u8], position: u64) -> bool {
    let mut begin = 0;
    for batch in protocol::records::batch::batches(content) {
        let len = batch.unwrap().batch_len() as u64;
        if position < begin + len {
            return !matches!(position - begin, 0..8 | 12..16);
        }
        begin += len;
    }
    panic!("the position must be inside a batch")
}

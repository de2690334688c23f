//! The random operations of the client and the operator while the broker runs.

use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::messages::delete_topics_request::DeleteTopicState;
use protocol::messages::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteRecordsRequest, DeleteRecordsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    MovePartitionToCoreResponse,
};
use protocol::records::batch::BatchHeader;
use server::simulated::data_dir_path;
use storage::disk::memory::Random;
use storage::format::PARTITION_METADATA;

use super::error_log::ErrorLog;
use super::model::{Model, Topic};
use super::partition::{Batch, Cleanup, Partition, RETENTION_MS, Record};
use super::session::{Session, TIMEOUT_MS};
use crate::clients::topic;
use crate::core_moves;
use crate::node::Node;

pub(super) struct Workload<'a> {
    session: &'a mut Session,
    pub(super) model: &'a mut Model,
    errors: &'a ErrorLog,
    node: &'a Node,
    random: Random,
    /// Most operations are on this partition, because faults need several steps on the same one.
    focus: usize,
}

const TOPICS: [&str; 3] = ["alpha", "beta", "gamma"];
/// A core creates its commit log after 64 flushes, and a log needs a few more to use it.
const WARM_UP_APPENDS: u32 = 72;
/// Longer than the interval at which catalogues are written.
const CHECKPOINT_WAIT_MS: u64 = 5500;

impl<'a> Workload<'a> {
    pub(super) fn new(
        session: &'a mut Session,
        model: &'a mut Model,
        errors: &'a ErrorLog,
        node: &'a Node,
        mut random: Random,
    ) -> Self {
        let focus = random.below(1 << 16) as usize;
        Self { session, model, errors, node, random, focus }
    }

    /// Creates topics, and usually a commit log.
    pub(super) fn prepare(&mut self) {
        for name in &TOPICS[..2] {
            if !self.model.topics.contains_key(name) {
                self.create_topic(name, None);
            }
        }
        assert!(!self.session.is_broken, "topics cannot be created: {:?}", self.errors.last_text());
        let at = self.focus % self.model.partitions.len();
        self.provoke_compaction(at);
        if self.random.below(5) < 3 {
            self.warm_up(at);
        }
    }

    pub(super) fn perform(&mut self, operations: u64) {
        for _ in 0..operations {
            if !self.session.is_broken {
                self.perform_one();
            }
        }
    }

    /// Goes on for a number of simulation steps, so that a request is in progress afterwards.
    pub(super) fn interrupt(&mut self, steps: u64) {
        self.session.steps_left = steps;
        if !self.session.is_broken && self.random.one_in(2) {
            let at = self.choose();
            (0..3).for_each(|_| self.append_pipelined(at));
        }
        self.perform(20);
    }

    /// Has DeleteRecords or retention remove all records of a partition, some of them recent.
    pub(super) fn empty_partition(&mut self) {
        if self.session.is_broken {
            return;
        }
        let at = self.choose();
        if self.random.one_in(2) && self.model.partitions[at].cleanup != Cleanup::Compaction {
            // The catalogue gets an open transaction.
            let records = vec![self.record(at)];
            self.model.transactions.append(self.session, &mut self.model.partitions[at], records);
            self.wait(CHECKPOINT_WAIT_MS);
        }
        for _ in 0..self.random.below(3) {
            self.append(at);
        }
        self.model.transactions.end(self.session, true);
        if self.model.partitions[at].cleanup == Cleanup::None {
            self.wait(20);
            self.delete_records(at, true);
        } else {
            self.wait(RETENTION_MS as u64);
        }
        let pause_ms = self.random.below(600);
        self.wait(pause_ms);
    }

    fn perform_one(&mut self) {
        let at = self.choose();
        match self.random.below(64) {
            0..22 => self.append(at),
            22..28 => self.append_pipelined(at),
            28..32 => (0..8).for_each(|_| self.append(at)),
            32..38 => self.model.transactions.end(self.session, !self.random.one_in(3)),
            38..44 => {
                let is_all = self.random.one_in(2);
                self.delete_records(at, is_all);
            }
            44..47 => self.create_again(at),
            47 => self.create_or_delete_third_topic(),
            48..51 => self.move_to_core(at),
            51..55 => self.move_to_disk(at),
            55 => self.warm_up(at),
            56 | 57 => self.wait(CHECKPOINT_WAIT_MS),
            _ => {
                let pause_ms = self.random.below(700);
                self.wait(pause_ms);
            }
        }
    }

    fn choose(&mut self) -> usize {
        let chosen = if self.random.one_in(3) { self.random.below(1 << 16) as usize } else { self.focus };
        chosen % self.model.partitions.len()
    }

    fn wait(&self, time_ms: u64) {
        if !self.session.is_broken {
            self.session.world.run_for(Duration::from_millis(time_ms));
        }
    }

    /// In half of the runs, this also leaves more producers than a catalogue entry lists.
    fn warm_up(&mut self, at: usize) {
        for _ in 0..WARM_UP_APPENDS {
            let record = Record { value_bytes: Some(1), ..self.record(at) };
            let mut header = BatchHeader::default();
            if self.focus >= 1 << 15 {
                (header.producer_id, header.producer_epoch, header.base_sequence) =
                    ((1 << 40) + self.random.below(1 << 40) as i64, 0, 0);
            }
            let batch = Batch::new(header, vec![record]);
            if self.model.partitions[at].append(self.session, &batch, None) != Some(Ok(())) {
                return;
            }
        }
    }

    /// Sometimes rolls several segments of a compacted log, so that the cleaner removes tombstones.
    fn provoke_compaction(&mut self, at: usize) {
        if self.model.partitions[at].cleanup == Cleanup::Compaction && self.random.one_in(2) {
            for _ in 0..3 {
                (0..2).for_each(|_| self.append(at));
                self.wait(250);
            }
        }
    }

    fn append(&mut self, at: usize) {
        if self.session.is_broken {
            return;
        }
        let records = (0..=self.random.below(3)).map(|_| self.record(at)).collect();
        let partition = &mut self.model.partitions[at];
        match self.random.below(3) {
            0 => _ = partition.append_idempotently(self.session, records),
            // The oracle does not model the compaction of transactions.
            1 if partition.cleanup != Cleanup::Compaction => {
                self.model.transactions.append(self.session, partition, records);
            }
            _ => match partition.append(self.session, &Batch::new(BatchHeader::default(), records), None) {
                Some(Err(error)) if !error.is_retriable() => partition.fail(&format!("Produce: {error}")),
                _ => {}
            },
        }
    }

    /// Gives a log frames in both groups that are in flight.
    fn append_pipelined(&mut self, at: usize) {
        if !self.session.is_broken {
            let batches = [(); 5].map(|()| Batch::new(BatchHeader::default(), vec![self.record(at)]));
            self.model.partitions[at].append_pipelined(self.session, &batches);
        }
    }

    fn record(&mut self, at: usize) -> Record {
        let is_tombstone = self.model.partitions[at].cleanup == Cleanup::Compaction && self.random.one_in(3);
        let bytes_max = if self.random.one_in(8) { 1000 } else { 60 };
        Record {
            number: self.model.next_number(),
            key: b'a' + self.random.below(12) as u8,
            value_bytes: (!is_tombstone).then(|| self.random.below(bytes_max) as usize),
            timestamp: self.session.world.wall_ms(),
            transaction: None,
        }
    }

    fn delete_records(&mut self, at: usize, is_all: bool) {
        let partition = &mut self.model.partitions[at];
        if partition.cleanup == Cleanup::Compaction || self.session.is_broken {
            return;
        }
        if is_all {
            partition.give_up_unacknowledged_batch();
        }
        // -1 stands for the high watermark, which includes the markers that the model does not know.
        let offset = if is_all { -1 } else { self.random.below(partition.end as u64 + 1) as i64 };
        let outcome = delete_records(self.session, (partition.topic, partition.index), offset);
        self.session.trace(format_args!("{}: DeleteRecords below {offset}: {outcome:?}", partition.name()));
        partition.start_max = partition.start_max.max(if is_all { partition.end } else { offset });
        if let Some(Ok(start)) = outcome {
            partition.start_min = partition.start_min.max(if is_all { start } else { offset });
        }
    }

    fn create_again(&mut self, at: usize) {
        let Partition { topic: name, cleanup, .. } = self.model.partitions[at];
        self.provoke_compaction(at);
        delete_topic(self.session, self.model, name);
        if self.random.one_in(3) {
            self.wait(300);
        }
        let cleanup = (!self.random.one_in(4)).then_some(cleanup);
        self.create_topic(name, cleanup);
    }

    fn create_or_delete_third_topic(&mut self) {
        if self.model.topics.contains_key(TOPICS[2]) {
            delete_topic(self.session, self.model, TOPICS[2]);
        } else {
            self.create_topic(TOPICS[2], None);
        }
    }

    fn create_topic(&mut self, name: &'static str, cleanup: Option<Cleanup>) {
        if self.session.is_broken {
            return;
        }
        let any = [Cleanup::None, Cleanup::None, Cleanup::Retention, Cleanup::Compaction];
        let (cleanup, count) =
            (cleanup.unwrap_or(any[self.random.below(4) as usize]), 1 + self.random.below(3));
        let retention_ms = if cleanup == Cleanup::Retention { RETENTION_MS } else { -1 }.to_string();
        let mut settings = vec![("retention.ms", &*retention_ms), ("file.delete.delay.ms", "200")];
        settings.extend(self.random.one_in(2).then_some(("internal.segment.bytes", "8192")));
        settings.extend(self.random.one_in(2).then_some(("index.interval.bytes", "256")));
        if cleanup == Cleanup::Compaction {
            settings.extend(COMPACTION);
        }
        self.session.trace(format_args!("{name} is created with {count} partitions: {settings:?}"));
        self.model.topics.insert(name, Topic::Creating);
        for mut partition in (0..count as i32).map(|index| Partition::new(name, index, cleanup)) {
            // These lines are about the predecessor.
            self.errors.take(&partition.name());
            let path = format!("{}/{PARTITION_METADATA}", partition.name());
            partition.corruption.extend(self.model.lost_identities.extract_if(.., |it| it.path == path));
            self.model.partitions.push(partition);
        }
        let topics = vec![topic(name, count as i32, 1, &settings)];
        let request = CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
        match self.session.call::<_, CreateTopicsResponse>(7, request).map(|mut it| it.topics.remove(0)) {
            Some(it) if it.error_code == 0 => _ = self.model.topics.insert(name, Topic::Created(it.topic_id)),
            _ => self.session.is_broken = true,
        }
    }

    fn move_to_core(&mut self, at: usize) {
        let (partition, core) = (&self.model.partitions[at], self.random.below(self.node.cores() as u64));
        self.session.trace(format_args!("{}: moves to core {core}", partition.name()));
        let request = core_moves::request((partition.topic, partition.index), core as i32);
        self.session.call::<_, MovePartitionToCoreResponse>(0, request);
    }

    fn move_to_disk(&mut self, at: usize) {
        let (partition, disks) = (&self.model.partitions[at], self.node.disks().len());
        if disks == 1 {
            return;
        }
        let path = data_dir_path(self.random.below(disks as u64) as usize, disks);
        self.session.trace(format_args!("{}: moves to {path}", partition.name()));
        move_to_disk(self.session, (partition.topic, partition.index), path);
        if self.random.one_in(2) {
            self.wait(100);
        }
    }
}

/// Deletes a topic. Any failure ends the session, because the topic may or may not exist then.
pub(super) fn delete_topic(session: &mut Session, model: &mut Model, name: &'static str) {
    let Some(&Topic::Created(topic_id)) = model.topics.get(name) else { return };
    session.trace(format_args!("{name} is deleted"));
    model.topics.insert(name, Topic::Deleting(topic_id));
    let topics = vec![DeleteTopicState { name: None, topic_id }];
    let request = DeleteTopicsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
    match session.call::<_, DeleteTopicsResponse>(6, request) {
        Some(response) if response.responses[0].error_code == 0 => model.remove_topic(name),
        _ => session.is_broken = true,
    }
}

pub(super) const COMPACTION: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("segment.ms", "100"),
    // Longer than a read of the whole log takes.
    ("delete.retention.ms", "100"),
    ("min.cleanable.dirty.ratio", "0.01"),
];

/// Returns the new log start offset.
pub(super) fn delete_records(
    session: &mut Session,
    (topic, partition_index): (&str, i32),
    offset: i64,
) -> Option<Result<i64, ErrorCode>> {
    let partitions = vec![DeleteRecordsPartition { partition_index, offset }];
    let topics = vec![DeleteRecordsTopic { name: topic.to_owned(), partitions }];
    let response: DeleteRecordsResponse =
        session.call(2, DeleteRecordsRequest { topics, timeout_ms: TIMEOUT_MS })?;
    let result = &response.topics[0].partitions[0];
    Some(session.outcome(result.error_code)?.map(|()| result.low_watermark))
}

pub(super) fn move_to_disk(session: &mut Session, (topic, index): (&str, i32), path: String) {
    let topic = AlterReplicaLogDirTopic { name: topic.to_owned(), partitions: vec![index] };
    let dirs = vec![AlterReplicaLogDir { path, topics: vec![topic] }];
    session.call::<_, AlterReplicaLogDirsResponse>(2, AlterReplicaLogDirsRequest { dirs });
}

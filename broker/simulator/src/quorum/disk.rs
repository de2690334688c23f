//! A node's durable state. It keeps trimmed batches too, but only for the invariants.

use std::rc::Rc;

use bytes::Bytes;
use cluster::metadata::control;
use cluster::quorum::{BatchId, Election, LogIndex, Recovered, ReplicaKey, SnapshotId};
use protocol::ids::Uuid;
use protocol::messages::VotersRecord;
use protocol::messages::voters_record::{Endpoint, KRaftVersionFeature, Voter};
use protocol::records::batch::BatchView;
use protocol::records::control::ControlRecord;
use protocol::records::record::records;

pub(super) const LISTENER: &str = "CONTROLLER";
/// Two names of the same machine. A node's port is its id.
pub(super) const HOSTS: [&str; 2] = ["host", "alias"];

#[derive(Debug)]
pub(super) struct Disk {
    pub(super) key: ReplicaKey,
    pub(super) election: Election,
    /// Stored with the election. A new disk starts with it.
    pub(super) is_incomplete: bool,
    pub(super) last_committed: Option<BatchId>,
    pub(super) log: Vec<Rc<Batch>>,
    /// How many batches the log no longer has, and how many the newest snapshot covers.
    pub(super) trimmed: usize,
    pub(super) snapshotted: usize,
    pub(super) is_full: bool,
    bootstrap: Option<Rc<VotersRecord>>,
    static_voters: Vec<ReplicaKey>,
}

#[derive(Debug)]
pub(super) struct Batch {
    pub(super) base_offset: i64,
    pub(super) end_offset: i64,
    pub(super) epoch: i32,
    /// Identifies the log up to and including this batch.
    pub(super) digest: u64,
    /// The latest voters record up to and including this batch.
    pub(super) voters: Option<Rc<VotersRecord>>,
    pub(super) has_voters_record: bool,
    bytes: Bytes,
}

impl Disk {
    /// Without `voters`, the node has to find the quorum and be added.
    pub(super) fn formatted(key: ReplicaKey, voters: &[ReplicaKey]) -> Self {
        let voter = |key: &ReplicaKey| Voter {
            voter_id: key.id,
            voter_directory_id: key.directory_id,
            endpoints: vec![Endpoint { name: LISTENER.into(), host: HOSTS[0].into(), port: key.id as u16 }],
            kraft_version_feature: KRaftVersionFeature { min_supported_version: 0, max_supported_version: 1 },
        };
        let record = VotersRecord { version: 0, voters: voters.iter().map(voter).collect() };
        Self {
            key,
            election: Election::default(),
            is_incomplete: true,
            last_committed: None,
            log: Vec::new(),
            trimmed: 0,
            snapshotted: 0,
            is_full: false,
            bootstrap: (!voters.is_empty()).then(|| Rc::new(record)),
            static_voters: Vec::new(),
        }
    }

    pub(super) fn of_static_quorum(key: ReplicaKey, voters: &[ReplicaKey]) -> Self {
        let static_voters = voters.iter().map(|it| ReplicaKey { directory_id: Uuid::ZERO, ..*it }).collect();
        Self { static_voters, ..Self::formatted(key, &[]) }
    }

    pub(super) fn recover(&self) -> Recovered {
        let snapshot = self.snapshotted.checked_sub(1).map(|last| &self.log[last]);
        let voters = snapshot.map_or(&self.bootstrap, |batch| &batch.voters);
        let mut log =
            LogIndex::new(snapshot.map(|batch| batch.snapshot_id()), &control_records(voters.as_deref()))
                .expect("the voters are valid");
        for batch in &self.log[self.trimmed..] {
            log.push(&BatchView::parse(&batch.bytes).expect("the batch is whole")).expect("the log is valid");
        }
        if self.is_incomplete {
            log.set_incomplete();
        }
        self.last_committed.into_iter().for_each(|batch| log.set_committed(batch));
        Recovered { election: self.election, log, takes_over: false }
    }

    /// The epoch of the last record, and the end offset.
    pub(super) fn recency(&self) -> (i32, i64) {
        self.log.last().map_or((0, 0), |batch| (batch.epoch, batch.end_offset))
    }

    /// Whether the log starts with the given one.
    pub(super) fn holds(&self, log: &[Rc<Batch>]) -> bool {
        log.last().is_none_or(|last| self.log.get(log.len() - 1).is_some_and(|it| it.digest == last.digest))
    }

    /// The voters after the first `batches` of the log.
    pub(super) fn voters_after(&self, batches: usize) -> Vec<ReplicaKey> {
        let recorded = self.log[..batches].last().and_then(|batch| batch.voters.as_ref());
        match recorded.or(self.bootstrap.as_ref()) {
            Some(record) => record.voters.iter().map(key).collect(),
            None => self.static_voters.clone(),
        }
    }

    pub(super) fn voters(&self) -> Vec<ReplicaKey> {
        self.voters_after(self.log.len())
    }

    /// The voters before the log's latest change of them.
    pub(super) fn previous_voters(&self) -> Vec<ReplicaKey> {
        self.voters_after(self.log.iter().rposition(|batch| batch.has_voters_record).unwrap_or(0))
    }

    /// How many batches lie below an offset.
    pub(super) fn batches_below(&self, offset: i64) -> usize {
        let count = self.log.partition_point(|batch| batch.end_offset <= offset);
        let boundary = self.log[..count].last().map_or(0, |batch| batch.end_offset);
        assert_eq!(offset, boundary, "the offset is the end of a batch in the log of {}", self.key);
        count
    }

    pub(super) fn append(&mut self, view: &BatchView<'_>, source: &Bytes) {
        assert_eq!(view.base_offset(), self.recency().1, "appends leave no gap");
        let (digest, voters) = self.log.last().map_or((0, None), |it| (it.digest, it.voters.clone()));
        let record = view.is_control().then(|| voters_record(view)).flatten();
        let content = u64::from(view.crc()) << 32 | view.leader_epoch() as u64;
        self.log.push(Rc::new(Batch {
            base_offset: view.base_offset(),
            end_offset: view.next_offset(),
            epoch: view.leader_epoch(),
            digest: (digest.rotate_left(29) ^ content).wrapping_mul(0x9E37_79B9_7F4A_7C15),
            has_voters_record: record.is_some(),
            voters: record.map(Rc::new).or(voters),
            bytes: source.slice_ref(view.bytes()),
        }));
    }

    pub(super) fn read(&self, offset: i64, bytes_max: usize) -> Bytes {
        let first = self.batches_below(offset);
        assert!(first >= self.trimmed, "the log still has the records that are read");
        let mut bytes = self.log[first].bytes.to_vec();
        for batch in &self.log[first + 1..] {
            if bytes.len() + batch.bytes.len() > bytes_max {
                break;
            }
            bytes.extend_from_slice(&batch.bytes);
        }
        bytes.into()
    }

    /// Only the newest snapshot is kept.
    pub(super) fn snapshot_file(&self, id: SnapshotId) -> Option<Bytes> {
        self.log[..self.snapshotted].last().filter(|it| it.snapshot_id() == id).map(|it| it.snapshot_file())
    }
}

impl Batch {
    pub(super) fn snapshot_id(&self) -> SnapshotId {
        SnapshotId { end_offset: self.end_offset, epoch: self.epoch }
    }

    /// The content of the snapshot that ends with this batch. It is longer than the smallest fetch.
    pub(super) fn snapshot_file(&self) -> Bytes {
        format!("{:016x} {:>20}", self.digest, self.end_offset).into()
    }
}

pub(super) fn key(voter: &Voter) -> ReplicaKey {
    ReplicaKey { id: voter.voter_id, directory_id: voter.voter_directory_id }
}

pub(super) fn control_records(voters: Option<&VotersRecord>) -> control::Quorum {
    let mut quorum = control::Quorum::default();
    if let Some(record) = voters.cloned().map(ControlRecord::KRaftVoters) {
        quorum.apply(&record.key(), &record.value().expect("version 0 has every field"));
    }
    quorum
}

fn voters_record(batch: &BatchView<'_>) -> Option<VotersRecord> {
    records(batch.records_bytes(), batch.count()).find_map(|record| {
        match ControlRecord::decode(&record.expect("the record is whole")).expect("the record is valid") {
            ControlRecord::KRaftVoters(voters) => Some(voters),
            _ => None,
        }
    })
}

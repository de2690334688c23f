//! Control records of the metadata log: leader changes, the KRaft version and the voters.
//!
//! They are written for Apache Kafka and its tools. The image does not need them.

use bytes::Bytes;
use protocol::ids::Uuid;
use protocol::messages::voters_record::{self, KRaftVersionFeature};
use protocol::messages::{
    KRaftVersionRecord, Message, SnapshotFooterRecord, SnapshotHeaderRecord, VotersRecord,
};
use protocol::primitives::DecodeError;

use super::brokers::Endpoint;

/// The `kraft.version` level that Millstream writes. Level 1 allows the voter set to change. It is public for the
/// copy of `quorum` in `planted-bugs.sh`.
pub const KRAFT_VERSION: i16 = 1;

/// Key and value of a record in a control batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControlRecord {
    pub key: Bytes,
    pub value: Bytes,
}

/// A member of the quorum.
#[derive(Clone, Debug, PartialEq)]
pub struct Voter {
    pub id: i32,
    pub directory_id: Uuid,
    pub endpoints: Vec<Endpoint>,
}

// Control record types, as Kafka numbers them.
#[cfg(test)]
const LEADER_CHANGE: i16 = 2;
const SNAPSHOT_HEADER: i16 = 3;
const SNAPSHOT_FOOTER: i16 = 4;
const KRAFT_VERSION_TYPE: i16 = 5;
const KRAFT_VOTERS: i16 = 6;

/// The quorum's KRaft version and voters records, as written. Both are absent for a static quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quorum {
    kraft_version: Option<ControlRecord>,
    voters: Option<ControlRecord>,
}

impl Quorum {
    /// The quorum of a new single-node cluster.
    pub fn of(voter: &Voter) -> Self {
        Self::dynamic(std::slice::from_ref(voter))
    }

    /// A dynamic quorum as a bootstrap snapshot records it. A node that joins an existing one knows no
    /// voters.
    pub fn dynamic(initial: &[Voter]) -> Self {
        Self { kraft_version: Some(kraft_version()), voters: (!initial.is_empty()).then(|| voters(initial)) }
    }

    /// Applies a control record from the log or a snapshot, if it concerns the quorum.
    pub fn apply(&mut self, key: &[u8], value: &[u8]) {
        let place = match key {
            [_, _, a, b] if i16::from_be_bytes([*a, *b]) == KRAFT_VERSION_TYPE => &mut self.kraft_version,
            [_, _, a, b] if i16::from_be_bytes([*a, *b]) == KRAFT_VOTERS => &mut self.voters,
            _ => return,
        };
        *place =
            Some(ControlRecord { key: Bytes::copy_from_slice(key), value: Bytes::copy_from_slice(value) });
    }

    /// Whether the log lists the voters. If not, they come from the configuration.
    pub fn names_voters(&self) -> bool {
        self.voters.is_some()
    }

    /// The level of the feature `kraft.version`. It never goes down.
    pub fn level(&self) -> i16 {
        if self.names_voters() { KRAFT_VERSION } else { 0 }
    }

    /// The voters record to write if a voter's log is in a different directory than recorded. Without it,
    /// Apache Kafka would wait forever for a leader.
    pub fn moved(&self, id: i32, directory_id: Uuid) -> Option<ControlRecord> {
        let mut recorded = VotersRecord::from_bytes(&self.voters.as_ref()?.value, 0).ok()?;
        let voter = recorded.voters.iter_mut().find(|voter| voter.voter_id == id)?;
        let before = std::mem::replace(&mut voter.voter_directory_id, directory_id);
        (before != directory_id).then(|| control(KRAFT_VOTERS, &recorded))
    }

    /// The decoded voters record, if there is one.
    pub fn voters_record(&self) -> Option<Result<VotersRecord, DecodeError>> {
        self.voters.as_ref().map(|record| VotersRecord::from_bytes(&record.value, 0))
    }

    fn records(&self) -> impl Iterator<Item = ControlRecord> {
        self.kraft_version.iter().chain(&self.voters).cloned()
    }
}

/// The first control batch of a log.
#[cfg(test)]
pub(crate) fn log_header(leader: i32, quorum: &Quorum) -> Vec<ControlRecord> {
    std::iter::once(leader_change(leader)).chain(quorum.records()).collect()
}

/// The record that a single voter writes whenever it becomes leader, which is at every start.
#[cfg(test)]
pub(crate) fn leader_change(leader: i32) -> ControlRecord {
    use protocol::messages::{LeaderChangeMessage, leader_change_message};
    // Kafka: version 0 even where voters have directories.
    let voter = leader_change_message::Voter { voter_id: leader, ..Default::default() };
    let message = LeaderChangeMessage {
        version: 0,
        leader_id: leader,
        voters: vec![voter.clone()],
        granting_voters: vec![voter],
    };
    control(LEADER_CHANGE, &message)
}

/// The first control batch of a snapshot.
pub fn snapshot_header(last_timestamp_ms: i64, quorum: &Quorum) -> Vec<ControlRecord> {
    let header = SnapshotHeaderRecord { version: 0, last_contained_log_timestamp: last_timestamp_ms };
    std::iter::once(control(SNAPSHOT_HEADER, &header)).chain(quorum.records()).collect()
}

/// The last record of a snapshot, in its own control batch.
pub fn snapshot_footer() -> ControlRecord {
    control(SNAPSHOT_FOOTER, &SnapshotFooterRecord { version: 0 })
}

fn kraft_version() -> ControlRecord {
    control(KRAFT_VERSION_TYPE, &KRaftVersionRecord { version: 0, kraft_version: KRAFT_VERSION })
}

fn voters(all: &[Voter]) -> ControlRecord {
    let endpoint = |it: &Endpoint| voters_record::Endpoint {
        name: it.listener.clone(),
        host: it.host.clone(),
        port: it.port,
    };
    let voter = |voter: &Voter| voters_record::Voter {
        voter_id: voter.id,
        voter_directory_id: voter.directory_id,
        endpoints: voter.endpoints.iter().map(endpoint).collect(),
        kraft_version_feature: KRaftVersionFeature {
            min_supported_version: 0,
            max_supported_version: KRAFT_VERSION,
        },
    };
    control(KRAFT_VOTERS, &VotersRecord { version: 0, voters: all.iter().map(voter).collect() })
}

fn control<M: Message>(kind: i16, message: &M) -> ControlRecord {
    const KEY_VERSION: i16 = 0;
    let key = [KEY_VERSION.to_be_bytes(), kind.to_be_bytes()].concat();
    let value = message.to_bytes(0).expect("version 0 can encode every field");
    ControlRecord { key: key.into(), value }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::brokers::SecurityProtocol;

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn log_begins_as_kafkas_does() {
        let endpoint = Endpoint {
            listener: "CONTROLLER".into(),
            host: "127.0.0.1".into(),
            port: 9501,
            protocol: SecurityProtocol::Plaintext,
        };
        let directory_id = "IafTKGUCTOyelOMqok-1Pg".parse().unwrap();
        let voter = Voter { id: 1, directory_id, endpoints: vec![endpoint] };
        let quorum = Quorum::of(&voter);
        let head = log_header(1, &quorum);
        let shown: Vec<String> =
            head.iter().map(|record| format!("{} {}", hex(&record.key), hex(&record.value))).collect();
        assert_eq!(
            shown,
            [
                "00000002 00000000000102000000010002000000010000",
                "00000005 0000000100",
                "00000006 0000020000000121a7d32865024cec9e94e32aa24fb53e020b434f4e54524f4c4c45520a3132372e302e302e31251d\
             0000000001000000",
            ]
        );
        let snapshot = snapshot_header(1_795_247_347_778, &quorum);
        assert_eq!(snapshot.iter().map(|record| record.value.len()).collect::<Vec<_>>(), [11, 5, 55]);
        assert_eq!(snapshot[1..], head[1..]);
        assert_eq!(hex(&snapshot_footer().value), "000000");
        let mut read = Quorum::default();
        assert_eq!(log_header(1, &read), head[..1]);
        snapshot.iter().for_each(|record| read.apply(&record.key, &record.value));
        assert_eq!(read, quorum, "kept as it was written");
        assert_eq!((read.moved(1, directory_id), read.moved(2, Uuid::ONE)), (None, None));
        let moved = read.moved(1, Uuid::ONE).expect("a new voters record is produced");
        read.apply(&moved.key, &moved.value);
        assert_eq!(
            read,
            Quorum::of(&Voter { directory_id: Uuid::ONE, ..voter }),
            "only the directory id changed"
        );
    }
}

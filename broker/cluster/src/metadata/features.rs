//! The supported feature levels, and the initial levels of a new cluster.

use super::control;
use super::metadata_version::METADATA_VERSION_MAX;
use super::record::MetadataRecord;
use protocol::ids::Uuid;
use protocol::messages::FeatureLevelRecord;

/// A feature's name, supported range and initial level. The initial level is that of Kafka 4.3, so that this
/// release can also take over the data. `millstream cluster features upgrade` raises it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Feature {
    pub name: &'static str,
    pub min: i16,
    pub max: i16,
    pub initial: i16,
}

pub const METADATA_VERSION: &str = "metadata.version";
pub const ELIGIBLE_LEADER_REPLICAS: &str = "eligible.leader.replicas.version";
pub const SHARE_VERSION: &str = "share.version";
pub(crate) const STREAMS_VERSION: &str = "streams.version";

/// The level of [`SHARE_VERSION`] that adds dead-letter queues, and with them a stored delivery state.
pub const DEAD_LETTERS_SINCE: i16 = 2;

/// Kafka 4.4's features, in the order in which Kafka writes them. `kraft.version` is missing because it is
/// stored in a control record.
pub const FEATURES: &[Feature] = &[
    Feature { name: METADATA_VERSION, min: 7, max: METADATA_VERSION_MAX, initial: 30 },
    Feature { name: ELIGIBLE_LEADER_REPLICAS, min: 0, max: 1, initial: 1 },
    Feature { name: "group.version", min: 0, max: 1, initial: 1 },
    Feature { name: SHARE_VERSION, min: 0, max: 2, initial: 1 },
    Feature { name: STREAMS_VERSION, min: 0, max: 1, initial: 1 },
    Feature { name: "transaction.version", min: 0, max: 2, initial: 2 },
];

/// The KRaft protocol version, as the feature that nodes register with and ApiVersions lists.
pub const KRAFT_VERSION: Feature =
    Feature { name: "kraft.version", min: 0, max: control::KRAFT_VERSION, initial: control::KRAFT_VERSION };

/// Listed in the registration of a broker that can validate records against schemas. It is never
/// finalized, so controllers that do not know it accept it.
pub const SCHEMA_VALIDATION: Feature =
    Feature { name: "millstream.schema.validation", min: 0, max: 1, initial: 0 };

/// Likewise for a broker that reports its logs after a crash, so that an election can compare them.
pub const LOG_REPORTS: Feature = Feature { name: "millstream.log.reports", min: 0, max: 1, initial: 0 };

/// Likewise for a broker with `fast_failover`, whose replicas may leave an ISR early.
pub const FAST_FAILOVER: Feature = Feature { name: "millstream.fast.failover", min: 0, max: 1, initial: 0 };

/// Likewise for a broker that checks its peers, and may be demoted or fenced before its session expires.
pub const PEER_HEALTH: Feature = Feature { name: "millstream.peer.health", min: 0, max: 1, initial: 0 };

/// The name that a broker likewise lists for each disk that was missing at its start and that it waits for.
/// Kafka's registration has no other place for it that every controller stores.
pub fn awaited_disk(assigned: Uuid) -> String {
    format!("millstream.awaited.disk.{assigned}")
}

/// All of Kafka's features with their supported ranges.
pub fn supported() -> impl Iterator<Item = &'static Feature> {
    std::iter::once(&KRAFT_VERSION).chain(FEATURES)
}

pub fn level_record(name: &str, level: i16) -> MetadataRecord {
    MetadataRecord::FeatureLevel(FeatureLevelRecord { name: name.to_owned(), feature_level: level })
}

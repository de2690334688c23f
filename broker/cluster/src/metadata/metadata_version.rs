//! How the finalized `metadata.version` determines the version of each record and the fields that must be
//! omitted. Any Apache Kafka release that supports the metadata version can then read every record.

use protocol::messages::{
    BrokerRegistrationChangeRecord, PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord,
};

/// Kafka 3.3. Earlier releases lack this feature and cannot read today's records.
pub const METADATA_VERSION_MIN: i16 = 7;
/// The newest that this version can read: Kafka 4.4.
pub const METADATA_VERSION_MAX: i16 = 33;

/// Metadata transactions: 3.6-IV1.
pub(super) const TRANSACTIONS_SINCE: i16 = 13;
/// The ZooKeeper migration flag in broker registrations: 3.4-IV0.
const MIGRATION_SINCE: i16 = 8;
/// Directory ids in registrations and replica assignments: 3.7-IV2.
pub(crate) const DIRECTORIES_SINCE: i16 = 17;
/// Eligible leader replicas (ELR): 4.0-IV1.
pub(crate) const ELIGIBLE_LEADERS_SINCE: i16 = 23;
/// CIDR hosts in ACLs: 4.4-IV1.
pub(crate) const NETWORKS_SINCE: i16 = 32;
/// Unregistering controllers: 4.4-IV2.
pub(crate) const UNREGISTER_CONTROLLER_SINCE: i16 = 33;
/// Cordoned log directories: 4.3-IV0.
pub const CORDONED_SINCE: i16 = 30;
/// The leader epoch stays when the ISR shrinks: 3.6-IV0.
pub(crate) const STABLE_EPOCH_ON_SHRINK_SINCE: i16 = 12;
/// The first release with `kraft.version`: 3.9-IV0.
pub(crate) const KRAFT_VERSION_SINCE: i16 = 21;
/// Controller registrations: 3.7-IV0.
pub const REGISTER_CONTROLLER_SINCE: i16 = 15;

/// The levels that changed the metadata format, from Kafka's list. A downgrade below one of them may lose
/// metadata.
const METADATA_CHANGED: [i16; 11] = [7, 8, 11, 13, 14, 15, 17, 23, 30, 32, 33];

/// Whether a downgrade from `from` to `to` loses no metadata.
pub(crate) fn is_lossless(from: i16, to: i16) -> bool {
    !METADATA_CHANGED.iter().any(|level| (to + 1..=from).contains(level))
}

pub(super) fn lower_registration(record: &mut RegisterBrokerRecord, metadata_version: i16) {
    if metadata_version < DIRECTORIES_SINCE {
        record.log_dirs.clear();
    }
    if metadata_version < CORDONED_SINCE {
        record.cordoned_log_dirs = None;
    }
}

pub(super) fn lower_registration_change(record: &mut BrokerRegistrationChangeRecord, metadata_version: i16) {
    if metadata_version < DIRECTORIES_SINCE {
        record.log_dirs.clear();
    }
    if metadata_version < CORDONED_SINCE {
        record.cordoned_log_dirs = None;
    }
}

pub(super) fn lower_partition(record: &mut PartitionRecord, metadata_version: i16) {
    if metadata_version < DIRECTORIES_SINCE {
        record.directories.clear();
    }
    if metadata_version < ELIGIBLE_LEADERS_SINCE {
        record.eligible_leader_replicas = None;
        record.last_known_elr = None;
    }
}

pub(super) fn lower_partition_change(record: &mut PartitionChangeRecord, metadata_version: i16) {
    if metadata_version < DIRECTORIES_SINCE {
        record.directories = None;
    }
    if metadata_version < ELIGIBLE_LEADERS_SINCE {
        record.eligible_leader_replicas = None;
        record.last_known_elr = None;
    }
}

pub(super) fn registration_version(metadata_version: i16) -> i16 {
    match metadata_version {
        CORDONED_SINCE.. => 4,
        DIRECTORIES_SINCE.. => 3,
        MIGRATION_SINCE.. => 2,
        _ => 1,
    }
}

/// The version of `PartitionRecord` and `PartitionChangeRecord`.
pub(super) fn partition_version(metadata_version: i16) -> i16 {
    match metadata_version {
        ELIGIBLE_LEADERS_SINCE.. => 2,
        DIRECTORIES_SINCE.. => 1,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::Uuid;

    use super::*;
    use crate::metadata::MetadataRecord;

    /// The frame version, record type and record version.
    fn head(record: &MetadataRecord, metadata_version: i16) -> [u8; 3] {
        let mut record = record.clone();
        record.lower_to(metadata_version);
        let bytes = record.to_bytes_of(metadata_version);
        let again = MetadataRecord::from_bytes(&bytes).expect("what was written can be read");
        assert_eq!(again, record, "nothing else is lost at {metadata_version}");
        [bytes[0], bytes[1], bytes[2]]
    }

    #[test]
    fn records_are_written_in_the_versions_that_kafka_writes() {
        let dir = Uuid::from_u64_pair(7, 7);
        let broker = MetadataRecord::RegisterBroker(RegisterBrokerRecord {
            log_dirs: vec![dir],
            cordoned_log_dirs: Some(vec![dir]),
            ..RegisterBrokerRecord::default()
        });
        let partition = MetadataRecord::Partition(PartitionRecord {
            directories: vec![dir],
            eligible_leader_replicas: Some(vec![1]),
            last_known_elr: Some(vec![1]),
            ..PartitionRecord::default()
        });
        let change = MetadataRecord::PartitionChange(PartitionChangeRecord {
            directories: Some(vec![dir]),
            eligible_leader_replicas: Some(vec![1]),
            last_known_elr: Some(vec![1]),
            ..PartitionChangeRecord::default()
        });
        // Metadata version, registration record version and partition record version, from Apache Kafka's
        // table.
        for (metadata_version, registration, of_partition) in [
            (7, 1, 0),
            (8, 2, 0),
            (16, 2, 0),
            (17, 3, 1),
            (22, 3, 1),
            (23, 3, 2),
            (29, 3, 2),
            (30, 4, 2),
            (METADATA_VERSION_MAX, 4, 2),
        ] {
            assert_eq!(head(&broker, metadata_version), [1, 0, registration], "at {metadata_version}");
            assert_eq!(head(&partition, metadata_version), [1, 3, of_partition], "at {metadata_version}");
            assert_eq!(head(&change, metadata_version), [1, 5, of_partition], "at {metadata_version}");
        }
    }
}

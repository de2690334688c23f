//! The bootstrap records of a new cluster, and the controller's registration.

use protocol::messages::{BeginTransactionRecord, ConfigRecord, EndTransactionRecord};

use super::configs::{Overrides, ResourceKind};
use super::features::{ELIGIBLE_LEADER_REPLICAS, Feature, METADATA_VERSION, level_record};
use super::metadata_version::TRANSACTIONS_SINCE;
use super::record::MetadataRecord;

const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// The first records of a cluster, in one transaction as Kafka writes them. `features` holds the initial
/// levels: [`FEATURES`](super::features::FEATURES), or fewer if some must not be offered. Level 0 means
/// absent.
pub fn records(features: &[Feature]) -> Vec<MetadataRecord> {
    let present = features.iter().filter(|feature| feature.initial > 0);
    of(present.map(|feature| level_record(feature.name, feature.initial)).collect())
}

/// As `records`, for a cluster formatted with its own initial records, such as feature levels and users.
pub fn of(initial: Vec<MetadataRecord>) -> Vec<MetadataRecord> {
    let level = |name: &str| {
        let is_it =
            |record: &&MetadataRecord| matches!(record, MetadataRecord::FeatureLevel(it) if it.name == name);
        initial.iter().rfind(is_it).map_or(0, |record| match record {
            MetadataRecord::FeatureLevel(it) => it.feature_level,
            _ => 0,
        })
    };
    let (has_transactions, has_elr) =
        (level(METADATA_VERSION) >= TRANSACTIONS_SINCE, level(ELIGIBLE_LEADER_REPLICAS) > 0);
    let mut records = initial;
    // Kafka: ELR requires a cluster-wide min.insync.replicas.
    if has_elr {
        records.push(MetadataRecord::Config(ConfigRecord {
            resource_type: ResourceKind::Broker.code(),
            resource_name: String::new(),
            name: MIN_INSYNC_REPLICAS.to_owned(),
            value: Some("1".to_owned()),
        }));
    }
    if has_transactions {
        let name = Some("Bootstrap records".to_owned());
        records.insert(0, MetadataRecord::BeginTransaction(BeginTransactionRecord { name }));
        records.push(MetadataRecord::EndTransaction(EndTransactionRecord {}));
    }
    records
}

/// Kafka: a new cluster's min.insync.replicas is the static setting of its first active controller.
pub fn set_min_insync_replicas(records: &mut [MetadataRecord], statics: &Overrides) {
    let Some(value) = statics.get(MIN_INSYNC_REPLICAS) else { return };
    for record in records {
        if let MetadataRecord::Config(config) = record
            && config.name == MIN_INSYNC_REPLICAS
            && config.resource_name.is_empty()
        {
            config.value = Some(value.trim().to_owned());
        }
    }
}

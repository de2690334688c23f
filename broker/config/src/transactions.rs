//! The transaction coordinator's settings and the definition of the transaction state topic.

pub use cluster::transactions::TRANSACTIONS_TOPIC;
use cluster::transactions::TransactionSettings;
use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};

use super::keys::*;
use super::replication_factor;
use super::values::Values;

pub(crate) fn settings(values: &Values) -> TransactionSettings {
    TransactionSettings {
        max_timeout_ms: values.get(TRANSACTION_MAX_TIMEOUT_MS),
        abort_interval_ms: values.get(TRANSACTION_ABORT_TIMED_OUT_TRANSACTION_CLEANUP_INTERVAL_MS),
        id_expiration_ms: values.get(TRANSACTIONAL_ID_EXPIRATION_MS),
        expiry_interval_ms: values.get(TRANSACTION_REMOVE_EXPIRED_TRANSACTION_CLEANUP_INTERVAL_MS),
    }
}

/// Returns the transaction state topic as Kafka creates it on the first FindCoordinator request.
pub(crate) fn topic(values: &Values) -> CreatableTopic {
    let config =
        |name: &str, value: String| CreatableTopicConfig { name: name.to_owned(), value: Some(value) };
    CreatableTopic {
        name: TRANSACTIONS_TOPIC.to_owned(),
        num_partitions: values.get(TRANSACTION_STATE_LOG_NUM_PARTITIONS),
        replication_factor: replication_factor(values, TRANSACTION_STATE_LOG_REPLICATION_FACTOR),
        configs: vec![
            config("cleanup.policy", "compact".to_owned()),
            config("compression.type", "uncompressed".to_owned()),
            config("min.insync.replicas", values.get(TRANSACTION_STATE_LOG_MIN_ISR).to_string()),
            config("segment.bytes", values.get(TRANSACTION_STATE_LOG_SEGMENT_BYTES).to_string()),
            config("unclean.leader.election.enable", "false".to_owned()),
        ],
        ..CreatableTopic::default()
    }
}

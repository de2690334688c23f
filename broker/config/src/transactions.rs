//! The transaction coordinator's settings and the definition of the transaction state topic.

pub use cluster::transactions::TRANSACTIONS_TOPIC;
use cluster::transactions::TransactionSettings;
use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};

use super::replication_factor;
use super::values::Values;

pub fn settings(values: &Values) -> TransactionSettings {
    TransactionSettings {
        max_timeout_ms: values.int("transaction.max.timeout.ms"),
        abort_interval_ms: values.int("transaction.abort.timed.out.transaction.cleanup.interval.ms"),
        id_expiration_ms: values.int("transactional.id.expiration.ms"),
        expiry_interval_ms: values.int("transaction.remove.expired.transaction.cleanup.interval.ms"),
    }
}

/// Returns the transaction state topic as Kafka creates it on the first FindCoordinator request.
pub fn topic(values: &Values) -> CreatableTopic {
    let config =
        |name: &str, value: String| CreatableTopicConfig { name: name.to_owned(), value: Some(value) };
    CreatableTopic {
        name: TRANSACTIONS_TOPIC.to_owned(),
        num_partitions: values.int("transaction.state.log.num.partitions"),
        replication_factor: replication_factor(values, "transaction.state.log.replication.factor"),
        configs: vec![
            config("cleanup.policy", "compact".to_owned()),
            config("compression.type", "uncompressed".to_owned()),
            config("min.insync.replicas", values.int("transaction.state.log.min.isr").to_string()),
            config("segment.bytes", values.int("transaction.state.log.segment.bytes").to_string()),
            config("unclean.leader.election.enable", "false".to_owned()),
        ],
        ..CreatableTopic::default()
    }
}

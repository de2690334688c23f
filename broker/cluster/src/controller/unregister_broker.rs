//! UnregisterBroker: permanently removes a broker. Its partitions get another leader, or none.

use protocol::error_code::ErrorCode;
use protocol::messages::UnregisterBrokerRecord;

use super::{ApiError, Controller, reject};
use crate::machine::Decision;
use crate::metadata::MetadataRecord;

impl Controller {
    pub fn unregister_broker(&self, broker_id: i32) -> Decision<MetadataRecord, Result<(), ApiError>> {
        let Some(broker) = self.image.brokers.get(&broker_id) else {
            let message = format!("Broker ID {broker_id} is not currently registered");
            return reject(ApiError::new(ErrorCode::BROKER_ID_NOT_REGISTERED, message));
        };
        // Kafka accepts this, and the broker then serves nothing until it is restarted.
        if broker_id == self.settings.node_id {
            let message =
                format!("Broker {broker_id} is running. Stop it, then send the request to another broker.");
            return reject(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        }
        let mut records = Vec::new();
        for topic in self.image.topics.iter() {
            let has = |it: &&crate::metadata::Partition| {
                it.isr.contains(&broker_id) || it.elr().contains(&broker_id)
            };
            let changes = topic.partitions().iter().filter(has).filter_map(|it| {
                let may_lead = |other| other != broker_id && self.may_lead(it, other);
                self.elect(topic, it, Some(broker_id), may_lead)
            });
            records.extend(changes.map(MetadataRecord::PartitionChange));
        }
        let record = UnregisterBrokerRecord { broker_id, broker_epoch: broker.epoch };
        records.push(MetadataRecord::UnregisterBroker(record));
        Decision { records, reply: Ok(()) }
    }
}

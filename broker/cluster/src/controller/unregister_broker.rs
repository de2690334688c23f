//! UnregisterBroker: permanently removes a broker. Its partitions get another leader, or none.

use protocol::error_code::ErrorCode;
use protocol::messages::UnregisterBrokerRecord;

use super::{ApiError, Controller, reject};
use crate::machine::Decision;
use crate::metadata::MetadataRecord;

impl Controller {
    pub(crate) fn unregister_broker(&self, broker_id: i32) -> Decision<MetadataRecord, Result<(), ApiError>> {
        let Some(broker) = self.image.brokers.get(&broker_id) else {
            let message = format!("Broker ID {broker_id} is not currently registered");
            return reject(ApiError::new(ErrorCode::BROKER_ID_NOT_REGISTERED, message));
        };
        // Kafka accepts this, and the node then serves nothing until it is restarted.
        if self.is_single_node() {
            let message =
                format!("Broker {broker_id} is running. Stop it, then send the request to another broker.");
            return reject(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        }
        let mut records: Vec<MetadataRecord> = self.remove_from_isrs(broker_id).collect();
        let record = UnregisterBrokerRecord { broker_id, broker_epoch: broker.epoch };
        records.push(MetadataRecord::UnregisterBroker(record));
        Decision { records, reply: Ok(()) }
    }
}

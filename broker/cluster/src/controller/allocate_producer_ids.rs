//! AllocateProducerIds: a broker gets a block of producer ids that no other broker ever gets.

use std::ops::Range;

use protocol::error_code::ErrorCode;
use protocol::messages::ProducerIdsRecord;

use super::{ApiError, Controller, reject};
use crate::machine::Decision;
use crate::metadata::MetadataRecord;

/// The same block size as in Kafka.
pub const PRODUCER_IDS_PER_BLOCK: i64 = 1000;

/// A broker's request for a block of producer ids.
#[derive(Clone, Copy, Debug)]
pub struct AllocateProducerIds {
    pub broker_id: i32,
    pub broker_epoch: i64,
}

impl Controller {
    pub(crate) fn allocate_producer_ids(
        &self,
        command: &AllocateProducerIds,
    ) -> Decision<MetadataRecord, Result<Range<i64>, ApiError>> {
        let AllocateProducerIds { broker_id, broker_epoch } = *command;
        if let Err(rejected) = self.check_broker_epoch(broker_id, broker_epoch) {
            return reject(rejected);
        }
        let first = self.image.next_producer_id;
        let Some(next_producer_id) = first.checked_add(PRODUCER_IDS_PER_BLOCK) else {
            let message = "Exhausted all producerIds as the next block's end producerId has exceeded the int64 type limit";
            return reject(ApiError::new(ErrorCode::UNKNOWN_SERVER_ERROR, message));
        };
        let record = ProducerIdsRecord { broker_id, broker_epoch, next_producer_id };
        Decision { records: vec![MetadataRecord::ProducerIds(record)], reply: Ok(first..next_producer_id) }
    }

    /// Checks that `epoch` is the broker's currently registered epoch.
    pub(super) fn check_broker_epoch(&self, id: i32, epoch: i64) -> Result<(), ApiError> {
        let message = match self.image.brokers.get(&id) {
            Some(broker) if broker.epoch == epoch => return Ok(()),
            Some(broker) => format!("Expected broker epoch {}, but got broker epoch {epoch}", broker.epoch),
            None => format!("No broker registration found for broker id {id}"),
        };
        Err(ApiError::new(ErrorCode::STALE_BROKER_EPOCH, message))
    }
}

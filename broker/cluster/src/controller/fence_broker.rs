//! Takes a broker out of service: fencing, and the start of a controlled shutdown.
//!
//! A large decision is written in several batches, and a failover may commit only the first of them. The
//! records are ordered so that no prefix leaves a fenced leader, and repeating the command completes it.

use protocol::messages::BrokerRegistrationChangeRecord;

use super::proposal::Proposal;
use super::{ApiError, Controller, reject};
use crate::machine::Decision;
use crate::metadata::MetadataRecord;

/// One registration of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerEpoch {
    pub broker_id: i32,
    pub broker_epoch: i64,
}

impl Controller {
    /// Removes a broker from its leaderships and ISRs, and then fences it.
    pub fn fence_broker(&self, command: &BrokerEpoch) -> Decision<MetadataRecord, Result<(), ApiError>> {
        let BrokerEpoch { broker_id, broker_epoch } = *command;
        if let Err(rejected) = self.check_broker_epoch(broker_id, broker_epoch) {
            return reject(rejected);
        }
        let mut records: Vec<MetadataRecord> = self.remove_from_isrs(broker_id).collect();
        if !self.image.brokers[&broker_id].is_fenced {
            records.push(MetadataRecord::BrokerRegistrationChange(BrokerRegistrationChangeRecord {
                broker_id,
                broker_epoch,
                fenced: 1,
                ..BrokerRegistrationChangeRecord::default()
            }));
        }
        Decision { records, reply: Ok(()) }
    }

    /// Bars a broker from elections and ISRs until it registers again, and then removes it from them.
    pub fn start_controlled_shutdown(
        &self,
        command: &BrokerEpoch,
    ) -> Decision<MetadataRecord, Result<(), ApiError>> {
        let BrokerEpoch { broker_id, broker_epoch } = *command;
        if let Err(rejected) = self.check_broker_epoch(broker_id, broker_epoch) {
            return reject(rejected);
        }
        let mut records = Vec::new();
        if !self.image.brokers[&broker_id].is_in_controlled_shutdown {
            records.push(MetadataRecord::BrokerRegistrationChange(BrokerRegistrationChangeRecord {
                broker_id,
                broker_epoch,
                in_controlled_shutdown: 1,
                ..BrokerRegistrationChangeRecord::default()
            }));
        }
        records.extend(self.remove_from_isrs(broker_id));
        Decision { records, reply: Ok(()) }
    }

    pub(super) fn remove_from_isrs(&self, broker: i32) -> impl Iterator<Item = MetadataRecord> {
        self.change_partitions(move |it| it.isr.contains(&broker).then(|| Proposal::without(it, broker)))
    }
}

//! Takes a broker out of service: fencing, and the start of a controlled shutdown.
//!
//! A large decision is written in several batches, and a failover may commit only the first of them. The
//! records are ordered so that no prefix leaves a fenced leader, and repeating the command completes it.

use protocol::messages::BrokerRegistrationChangeRecord;

use super::proposal::Proposal;
use super::{ApiError, Controller};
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
    pub(crate) fn fence_broker(
        &self,
        command: &BrokerEpoch,
    ) -> Decision<MetadataRecord, Result<(), ApiError>> {
        let mut records = Vec::new();
        let reply = self.fence_broker_into(command, &mut |record| records.push(record));
        Decision { records, reply }
    }

    /// Like [`Self::fence_broker`], but passes on one record at a time: there is one for each of the broker's
    /// partitions, and a record is several times the size of its encoding.
    pub fn fence_broker_into(
        &self,
        command: &BrokerEpoch,
        emit: &mut dyn FnMut(MetadataRecord),
    ) -> Result<(), ApiError> {
        let BrokerEpoch { broker_id, broker_epoch } = *command;
        self.check_broker_epoch(broker_id, broker_epoch)?;
        self.remove_from_isrs(broker_id).for_each(&mut *emit);
        if !self.image.brokers[&broker_id].is_fenced {
            emit(MetadataRecord::BrokerRegistrationChange(BrokerRegistrationChangeRecord {
                broker_id,
                broker_epoch,
                fenced: 1,
                ..BrokerRegistrationChangeRecord::default()
            }));
        }
        Ok(())
    }

    /// Bars a broker from elections and ISRs until it registers again, and then removes it from them.
    pub(crate) fn start_controlled_shutdown(
        &self,
        command: &BrokerEpoch,
    ) -> Decision<MetadataRecord, Result<(), ApiError>> {
        let mut records = Vec::new();
        let reply = self.start_controlled_shutdown_into(command, &mut |record| records.push(record));
        Decision { records, reply }
    }

    /// Like [`Self::start_controlled_shutdown`], but passes on one record at a time.
    pub fn start_controlled_shutdown_into(
        &self,
        command: &BrokerEpoch,
        emit: &mut dyn FnMut(MetadataRecord),
    ) -> Result<(), ApiError> {
        let BrokerEpoch { broker_id, broker_epoch } = *command;
        self.check_broker_epoch(broker_id, broker_epoch)?;
        self.controlled_shutdown_record(command)
            .into_iter()
            .chain(self.remove_from_isrs(broker_id))
            .for_each(emit);
        Ok(())
    }

    /// `None` if the controlled shutdown of this registered broker has started.
    pub(super) fn controlled_shutdown_record(&self, broker: &BrokerEpoch) -> Option<MetadataRecord> {
        let BrokerEpoch { broker_id, broker_epoch } = *broker;
        let change = BrokerRegistrationChangeRecord {
            broker_id,
            broker_epoch,
            in_controlled_shutdown: 1,
            ..Default::default()
        };
        let has_started = self.image.brokers[&broker_id].is_in_controlled_shutdown;
        (!has_started).then_some(MetadataRecord::BrokerRegistrationChange(change))
    }

    pub(super) fn remove_from_isrs(&self, broker: i32) -> impl Iterator<Item = MetadataRecord> {
        self.change_partitions(move |it| it.isr.contains(&broker).then(|| Proposal::without(it, broker)))
    }
}

//! Handles BrokerHeartbeat's cordoned directories, which get no new replicas (KIP-1066).

use protocol::ids::Uuid;
use protocol::messages::BrokerRegistrationChangeRecord;

use super::{ApiError, Controller, reject};
use crate::machine::Decision;
use crate::metadata::MetadataRecord;
use crate::metadata::metadata_version::CORDONED_SINCE;

/// A broker's report of all its cordoned log directories.
#[derive(Clone, Debug)]
pub struct CordonDirs {
    pub broker_id: i32,
    pub broker_epoch: i64,
    pub log_dirs: Vec<Uuid>,
}

impl Controller {
    /// Writes no record if the set is unchanged, or if the metadata version cannot store it.
    pub(crate) fn cordon_dirs(&self, command: &CordonDirs) -> Decision<MetadataRecord, Result<(), ApiError>> {
        let CordonDirs { broker_id, broker_epoch, log_dirs } = command;
        if let Err(rejected) = self.check_broker_epoch(*broker_id, *broker_epoch) {
            return reject(rejected);
        }
        let broker = &self.image.brokers[broker_id];
        let registered_among = |dirs: &[Uuid]| -> Vec<Uuid> {
            broker.log_dirs.iter().copied().filter(|dir| dirs.contains(dir)).collect()
        };
        let cordoned = Some(registered_among(log_dirs));
        let is_unchanged = broker.cordoned_log_dirs.as_deref().map(registered_among) == cordoned;
        if is_unchanged || self.image.metadata_version() < CORDONED_SINCE {
            return Decision::reply_only(Ok(()));
        }
        let record = MetadataRecord::BrokerRegistrationChange(BrokerRegistrationChangeRecord {
            broker_id: *broker_id,
            broker_epoch: *broker_epoch,
            cordoned_log_dirs: cordoned,
            ..BrokerRegistrationChangeRecord::default()
        });
        Decision { records: vec![record], reply: Ok(()) }
    }
}

//! Handles BrokerHeartbeat's offline directories: unregisters them and elects new leaders for their
//! partitions.

use protocol::ids::Uuid;
use protocol::messages::BrokerRegistrationChangeRecord;

use super::proposal::Proposal;
use super::{ApiError, Controller, reject};
use crate::machine::Decision;
use crate::metadata::MetadataRecord;

/// A broker's report of log directories that are unusable until it restarts.
#[derive(Clone, Debug)]
pub struct TakeDirsOffline {
    pub broker_id: i32,
    pub broker_epoch: i64,
    pub log_dirs: Vec<Uuid>,
}

impl Controller {
    pub(crate) fn take_dirs_offline(
        &self,
        command: &TakeDirsOffline,
    ) -> Decision<MetadataRecord, Result<(), ApiError>> {
        let TakeDirsOffline { broker_id, broker_epoch, log_dirs } = command;
        if let Err(rejected) = self.check_broker_epoch(*broker_id, *broker_epoch) {
            return reject(rejected);
        }
        let registered = self.image.brokers[broker_id].log_dirs.iter().copied();
        let (lost, left): (Vec<Uuid>, Vec<Uuid>) = registered.partition(|dir| log_dirs.contains(dir));
        if lost.is_empty() {
            return Decision { records: Vec::new(), reply: Ok(()) };
        }
        let changes = self.change_partitions(|it| {
            let is_lost = it.directory_of(*broker_id).is_some_and(|dir| lost.contains(&dir));
            is_lost.then(|| Proposal::without(it, *broker_id))
        });
        let mut records: Vec<MetadataRecord> = changes.collect();
        records.push(MetadataRecord::BrokerRegistrationChange(BrokerRegistrationChangeRecord {
            broker_id: *broker_id,
            broker_epoch: *broker_epoch,
            log_dirs: left,
            ..BrokerRegistrationChangeRecord::default()
        }));
        Decision { records, reply: Ok(()) }
    }
}

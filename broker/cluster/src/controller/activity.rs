//! When the metadata last changed in a way that matters for balancing, so that an idle cluster is not
//! scanned.

use crate::metadata::MetadataRecord;

/// Offsets in the metadata log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Activity {
    /// The last change of a broker, a partition or a config.
    pub(crate) changed_at: i64,
    /// The last change of a broker, or of the replicas of an existing partition.
    pub(crate) disturbed_at: i64,
}

impl Activity {
    pub(super) fn observe(&mut self, record: &MetadataRecord, offset: i64) {
        use MetadataRecord as R;
        let is_disturbance = match record {
            R::RegisterBroker(_) | R::UnregisterBroker(_) | R::BrokerRegistrationChange(_) => true,
            R::FenceBroker(_) | R::UnfenceBroker(_) => true,
            R::PartitionChange(change) => change.replicas.is_some(),
            R::Partition(_) | R::RemoveTopic(_) | R::Config(_) | R::EndTransaction(_) => false,
            _ => return,
        };
        self.changed_at = offset;
        if is_disturbance {
            self.disturbed_at = offset;
        }
    }
}

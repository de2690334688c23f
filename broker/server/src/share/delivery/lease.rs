//! Keeps a deposed leader from delivering the records that its successor delivers and settles.
//!
//! A leader's first read of the state fences the writes of its predecessors. A successful write therefore
//! proves that no successor had read the state when the write started. A leader serves the fetches that
//! arrive within [`DURATION`] of such a start, and a successor waits that long after its read. A read proves
//! nothing, because a coordinator that is itself deposed still responds to it.
//!
//! Acknowledgements renew the lease, so only the first delivery after a pause needs a write of its own.

use std::time::Duration;

use cluster::share_state::StoredState;
use reactor::host;

use super::Delivery;

const DURATION: Duration = Duration::from_millis(500);
/// For clocks that run at different rates.
const MARGIN: Duration = Duration::from_millis(25);

impl Delivery {
    pub(super) fn lease_end_ns(&self) -> u64 {
        if self.is_only_broker() { u64::MAX } else { self.leased_until_ns.get() }
    }

    pub(super) fn renew_lease(&self, write_started_ns: u64) {
        self.leased_until_ns.set(write_started_ns + DURATION.as_nanos() as u64);
    }

    /// Call after the first read. Without a stored start offset, no leader has delivered anything.
    pub(super) async fn wait_for_former_leases(&self, stored: &StoredState) {
        if self.leader_epoch.get() > 0 && stored.start_offset >= 0 && !self.is_only_broker() {
            host().sleep(DURATION + MARGIN).await;
        }
    }

    fn is_only_broker(&self) -> bool {
        self.context.core.image.borrow().brokers.len() <= 1
    }
}

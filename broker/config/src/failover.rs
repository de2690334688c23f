//! Which parts of fast failover are on. A timeout that the operator has set keeps its meaning, so it turns
//! off the part that would act before it.

use super::keys::*;
use super::values::Values;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failover {
    /// A leader removes a stalled or slow follower from the ISR before `replica.lag.time.max.ms`.
    pub removes_replicas: bool,
    /// Brokers check each other, and are demoted or fenced before `broker.session.timeout.ms`.
    pub judges_nodes: bool,
    /// The active controller is replaced before `controller.quorum.fetch.timeout.ms`.
    pub elects_early: bool,
    /// A leader whose disk stalls steps aside before `disk_timeout_ms`.
    pub leaves_stalled_disk: bool,
    /// `replica_latency_tolerance_ms`
    pub tolerance_ms: u64,
}

impl Failover {
    pub(crate) fn of(values: &Values) -> Self {
        let precedes = |timeout: &str| values.get(FAST_FAILOVER) && values.given(timeout).is_none();
        Self {
            removes_replicas: precedes(REPLICA_LAG_TIME_MAX_MS.name),
            judges_nodes: precedes(BROKER_SESSION_TIMEOUT_MS.name),
            elects_early: precedes(CONTROLLER_QUORUM_FETCH_TIMEOUT_MS.name),
            leaves_stalled_disk: precedes(DISK_TIMEOUT_MS.name),
            tolerance_ms: values.get(REPLICA_LATENCY_TOLERANCE_MS),
        }
    }
}

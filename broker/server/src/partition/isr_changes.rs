//! Logs and counts each ISR change of a partition that this broker leads.

use cluster::health::Cause;
use reactor::host;

use super::Partition;

impl Partition {
    /// `proposed` is the ISR that this leader had proposed to the controller, if any, and `cause` is set if it
    /// did so early.
    pub(super) fn report_isr_change(
        &self,
        before: &[i32],
        isr: &[i32],
        proposed: Option<&[i32]>,
        cause: Option<Cause>,
    ) {
        let (removed, added) = (difference(before, isr), difference(isr, before));
        let (partition, metrics) = (&self.dir, self.log_dir().metrics.clone());
        let metrics = &metrics.replication;
        if !added.is_empty() {
            metrics.isr_expansions.add(1);
            if let Some(suppressed) = metrics.isr_lines.admit(host().now_ns()) {
                tracing::info!(%partition, ?added, ?isr, suppressed, "ISR expanded: the replica has caught up");
            }
        }
        if removed.is_empty() {
            return;
        }
        metrics.isr_shrinks.add(1);
        let now_ns = host().now_ns();
        self.progress().record_isr_shrink(now_ns);
        let Some(suppressed) = metrics.isr_lines.admit(now_ns) else { return };
        if proposed.is_some_and(|proposed| removed.iter().all(|id| !proposed.contains(id))) {
            let reason = cause.map_or("has not caught up within replica.lag.time.max.ms", describe);
            tracing::warn!(%partition, ?removed, ?isr, suppressed, "ISR shrank: the replica {reason}; check its broker's disk, CPU and network, as in docs/operate/latency.md");
        } else {
            tracing::info!(%partition, ?removed, ?isr, suppressed, "ISR shrank: the controller removed the replica, which is offline, is unhealthy or was reassigned");
        }
    }

    pub(super) fn report_handover(&self, cause: Cause) {
        let (partition, log_dir, reason) = (&self.dir, self.log_dir(), describe(cause));
        if let Some(suppressed) = log_dir.metrics.replication.isr_lines.admit(host().now_ns()) {
            let directory = log_dir.location.path.display();
            tracing::warn!(%partition, %directory, suppressed, "asking the controller for another leader: this replica {reason}; check its disk");
        }
    }
}

fn describe(cause: Cause) -> &'static str {
    if cause == Cause::SlowReplica {
        "is much slower than the others"
    } else {
        "has stalled while the others have not"
    }
}

fn difference(these: &[i32], without: &[i32]) -> Vec<i32> {
    these.iter().copied().filter(|id| !without.contains(id)).collect()
}

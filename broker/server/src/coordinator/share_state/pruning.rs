//! Keeps a partition of `__share_group_state` short: writes a snapshot of every share partition, and deletes
//! the log before the first of them. An idle partition holds only those snapshots, and is left alone.

use std::rc::Rc;
use std::time::Duration;

use cluster::share_state::{Command, Outcome, ShareStates};
use protocol::error_code::ErrorCode;
use reactor::host;
use reactor::log_limit::FailureStreak;

use crate::coordinator::runtime::{Coordinator, Tracer};
use crate::partition::Partition;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// A log with more surplus records is pruned early, because a failover waits until all of them are loaded.
const SURPLUS_RECORDS_MAX: i64 = 200_000;

/// Prunes the coordinator's log until the coordinator is closed.
pub(super) async fn run(
    coordinator: Rc<Coordinator<ShareStates>>,
    partition: Rc<Partition>,
    interval: Duration,
) {
    let (mut pruned_ns, failures) = (host().now_ns(), FailureStreak::default());
    while !coordinator.is_closed() {
        host().sleep(interval.min(CHECK_INTERVAL)).await;
        let keys = coordinator.stats().machine.map(|machine| machine.count() as i64);
        let Some((keys, log)) = keys.zip(partition.log()) else { continue };
        let is_due = Duration::from_nanos(host().now_ns() - pruned_ns) >= interval;
        let tolerated = if is_due { 0 } else { SURPLUS_RECORDS_MAX };
        if log.end_offset() - log.start_offset() - keys <= tolerated {
            continue;
        }
        match prune(&coordinator, &partition, log.end_offset()).await {
            Ok(()) => {
                pruned_ns = host().now_ns();
                failures.succeeded(pruned_ns);
            }
            Err(error) if failures.failed(host().now_ns()).is_some() => {
                tracing::warn!(partition = %partition.dir(), %error, "old share group state cannot be pruned");
            }
            Err(_) => {}
        }
    }
}

async fn prune(
    coordinator: &Rc<Coordinator<ShareStates>>,
    partition: &Rc<Partition>,
    end_offset: i64,
) -> Result<(), ErrorCode> {
    let (generation, mut next) = (coordinator.generation(), None);
    loop {
        let reply = coordinator
            .submit(Box::new(|ticket| Command::Snapshot(ticket, next)), Tracer::OFF)
            .await
            .result?;
        // After a reload the log may have been shorter, and the snapshots be below `end_offset`.
        if coordinator.generation() != generation {
            return Err(ErrorCode::NOT_COORDINATOR);
        }
        match reply.map_err(|error| error.code)? {
            Outcome::Unfinished(key) => next = Some(key),
            // Order: the reply shows that all snapshots are durable and replicated.
            _ => return partition.delete_records(end_offset).await.map(drop),
        }
    }
}

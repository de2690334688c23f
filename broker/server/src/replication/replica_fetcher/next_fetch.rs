//! Builds a follower's next fetch. Only partitions in [`ReplicaFetcher::changed`] are visited.
//!
//! A partition enters that set when a response or a metadata change names it. It stays as long as its
//! position can change without either: while it is left out of the session, failing or not settled.

use std::rc::Rc;
use std::time::Duration;

use reactor::host;

use super::failures::FetchError;
use super::session::Session;
use super::{FollowerState, ReplicaFetcher};
use crate::partition::follower::FetchPosition;
use crate::replication::Replication;
use crate::replication::throttles::ThrottleSide;
use client::peer::Peer;
use reactor::timeout::with_deadline;

impl FollowerState {
    fn is_due(&self, now_ns: u64) -> bool {
        self.backoff_until_ns.get() <= now_ns
    }
}

impl Replication {
    /// Waits until the last response's records are durable, then passes the new positions to the session.
    /// Returns the partitions that are being retried after a failure.
    pub(super) async fn update_session(
        self: &Rc<Self>,
        fetcher: &ReplicaFetcher,
        session: &mut Session,
        peer: &mut Peer,
    ) -> Result<Vec<(Rc<FollowerState>, FetchPosition)>, FetchError> {
        if !session.is_incremental() {
            session.clear();
            fetcher.changed.borrow_mut().extend(fetcher.partitions.borrow().keys());
        }
        let now_ns = host().now_ns();
        self.prepare_changed(fetcher, peer, now_ns).await?;
        // Order: after the last await, so that each partition is fetched from the leader of the epoch that
        // the request names.
        let (partitions, mut changed) = (fetcher.partitions.borrow(), fetcher.changed.borrow_mut());
        tracing::trace!(leader = fetcher.leader_id, visited = changed.len(), "building a replica fetch");
        let mut failing = Vec::new();
        changed.retain(|&id| {
            let Some(follower) = partitions.get(&id) else {
                session.update(id, None);
                return false;
            };
            let partition = &follower.partition;
            follower.is_slow.set(follower.is_slow.get() && partition.is_opening_or_writing());
            let is_due = follower.is_due(now_ns)
                && !self.throttles.is_throttled(ThrottleSide::Follower, id, self.context.config.node_id);
            let position = is_due.then(|| partition.start_fetch()).flatten();
            // Invariant: the leader takes the fetch offset as proof that all below it is durable or cached.
            let is_stored =
                |it: FetchPosition| partition.log().is_some_and(|log| it.offset <= log.acknowledged_offset());
            assert!(
                position.is_none_or(is_stored),
                "the fetch offset of {} is neither durable nor cached",
                partition.dir()
            );
            session.update(id, position);
            follower.reported.set(position);
            let is_failing = follower.health.borrow().is_failing();
            failing.extend(position.filter(|_| is_failing).map(|position| (follower.clone(), position)));
            position.is_none() || is_failing || !partition.is_settled_follower()
        });
        Ok(failing)
    }

    /// Prepares the changed partitions for their next fetch, with one deadline for all.
    async fn prepare_changed(
        self: &Rc<Self>,
        fetcher: &ReplicaFetcher,
        peer: &mut Peer,
        now_ns: u64,
    ) -> Result<(), FetchError> {
        let busy: Vec<Rc<FollowerState>> = {
            let (partitions, changed) = (fetcher.partitions.borrow(), fetcher.changed.borrow());
            let changed = changed.iter().filter_map(|id| partitions.get(id));
            changed
                .filter(|it| it.is_due(now_ns) && it.partition.next_fetch_position().is_none())
                .cloned()
                .collect()
        };
        let deadline_ns = now_ns + WRITE_WAIT_MAX.as_nanos() as u64;
        if with_deadline(deadline_ns, self.until_written(fetcher, &busy)).await.is_none() {
            busy.iter().for_each(|it| it.is_slow.set(it.partition.is_opening_or_writing()));
        }
        for follower in busy.iter().take_while(|_| !self.context.is_closing()) {
            let partition = &follower.partition;
            if !follower.is_due(now_ns) || partition.position().is_none() {
                continue;
            }
            if partition.history.has_stale_checkpoints() {
                let health = follower.health.borrow();
                self.replica_fetchers.reporter.report_failure(
                    &health,
                    partition,
                    fetcher.leader_id,
                    &FetchError::StaleCheckpoints,
                );
            } else if partition.has_doubtful_start() && host().now_ns() < deadline_ns {
                let checked = self.verify_log_start(partition, peer).await;
                self.back_off_after(checked, fetcher, follower)?;
            }
        }
        if busy.iter().any(|it| it.partition.history.has_stale_checkpoints()) {
            self.maintenance.save_stale_checkpoints();
        }
        Ok(())
    }

    /// Waits for the partitions' writes. One group commit makes all of them durable, so the loop effectively
    /// waits once.
    async fn until_written(&self, fetcher: &ReplicaFetcher, busy: &[Rc<FollowerState>]) {
        for (index, follower) in busy.iter().enumerate().take_while(|_| !self.context.is_closing()) {
            if index.is_multiple_of(CONCURRENT_OPENS) {
                let next = busy[index..].iter().take(CONCURRENT_OPENS).map(|it| &it.partition);
                next.filter(|it| !it.history.is_awaiting_repair()).for_each(|it| it.when_open(|_| ()));
            }
            let partition = &follower.partition;
            if partition.history.is_awaiting_repair() {
                self.back_off(fetcher, follower, &FetchError::Corrupt);
            } else if follower.is_slow.get() {
                let health = follower.health.borrow();
                self.replica_fetchers.reporter.report_failure(
                    &health,
                    partition,
                    fetcher.leader_id,
                    &FetchError::SlowDisk,
                );
            } else if let Err(error) = partition.until_written().await {
                self.back_off(fetcher, follower, &FetchError::Storage(error));
            }
        }
    }
}

/// Opening a log takes several round trips to the file threads, so a broker with many opens them in groups.
const CONCURRENT_OPENS: usize = 16;
/// How long a fetch waits for logs to open or sync before it proceeds without them.
const WRITE_WAIT_MAX: Duration = Duration::from_secs(1);

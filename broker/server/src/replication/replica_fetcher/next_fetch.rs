//! Builds a follower's next fetch. Only partitions in [`ReplicaFetcher::changed`] are visited.
//!
//! A partition enters that set when a response or a metadata change names it. It stays as long as its
//! position can change without either: while it is left out of the session, failing, writing or not
//! settled. One whose log is closed leaves it until the opener puts it back.

use std::rc::Rc;

use protocol::fetch::pipelining::ReplicaFetchRequest;
use protocol::messages::fetch_request::ReplicaState;
use reactor::host;

use super::failures::FetchError;
use super::link::Link;
use super::session::Session;
use super::{FollowerState, Lane, ReplicaFetcher, WRITE_WAIT_MAX};
use crate::partition::follower::FetchPosition;
use crate::replication::Replication;
use crate::replication::throttles::ThrottleSide;
use reactor::timeout::with_deadline;

impl FollowerState {
    fn is_due(&self, now_ns: u64) -> bool {
        self.backoff_until_ns.get() <= now_ns
    }

    /// Whether it is still writing what the backlog's lane has fetched. The others do not wait for that.
    fn is_writing_backlog(&self, now_ns: u64) -> bool {
        let is_new_in_lane = now_ns < self.on_trial_until_ns.get() && self.reported.get().is_none();
        is_new_in_lane && self.partition.is_opening_or_writing()
    }

    fn needs_opener(&self) -> bool {
        self.partition.log().is_none() && !self.is_slow.get() && !self.partition.history.is_awaiting_repair()
    }

    fn continued_position(&self, session: &Session) -> Option<FetchPosition> {
        self.partition.continued_position(session.continuation(self.partition.id())?)
    }
}

impl Replication {
    /// Passes the new positions to the session. A partition that does not continue a stream first gets time
    /// to store its whole log.
    pub(super) async fn update_session(
        self: &Rc<Self>,
        fetcher: &ReplicaFetcher,
        link: &mut Link,
    ) -> Result<(), FetchError> {
        if !link.session.is_incremental() {
            link.session.clear();
            fetcher.changed.borrow_mut().extend(fetcher.partitions.borrow().keys());
        }
        let now_ns = host().now_ns();
        fetcher.handover.take_changes();
        self.prepare_changed(fetcher, link, now_ns).await?;
        // Order: after the last await, so that each partition is fetched from the leader of the epoch that
        // the request names.
        let (partitions, mut changed) = (fetcher.partitions.borrow(), fetcher.changed.borrow_mut());
        tracing::trace!(leader = fetcher.leader_id, visited = changed.len(), "building a replica fetch");
        let mut leaving = Vec::new();
        link.retried.clear();
        changed.retain(|&id| {
            match partitions.get(&id).filter(|it| !it.awaits_opener.get()) {
                Some(it) if it.is_due(now_ns) && it.lane(now_ns) != fetcher.lane => leaving.push(it.clone()),
                Some(follower) => return !self.update_position(follower, link, now_ns),
                None => {}
            }
            link.session.update(id, None);
            false
        });
        drop((partitions, changed));
        leaving.into_iter().for_each(|follower| self.change_lane(fetcher, follower, now_ns));
        Ok(())
    }

    /// Returns whether only a response or a metadata change can alter the position.
    fn update_position(&self, follower: &Rc<FollowerState>, link: &mut Link, now_ns: u64) -> bool {
        let (partition, id) = (&follower.partition, follower.partition.id());
        follower.is_slow.set(follower.is_slow.get() && partition.is_opening_or_writing());
        let is_due = follower.is_due(now_ns)
            && !self.throttles.is_throttled(ThrottleSide::Follower, id, self.context.config.node_id);
        let (position, is_all_stored) = match follower.continued_position(&link.session).filter(|_| is_due) {
            Some(position) => (Some(position), link.session.report(id, position)),
            None => {
                let position = is_due.then(|| partition.start_fetch()).flatten();
                link.session.update(id, position);
                (position, position.is_some())
            }
        };
        // Invariant: the leader takes the fetch offset as proof that all below it is durable or cached.
        let is_stored =
            |it: FetchPosition| partition.log().is_some_and(|log| it.offset <= log.acknowledged_offset());
        assert!(
            position.is_none_or(is_stored),
            "the fetch offset of {} is neither durable nor cached",
            partition.dir()
        );
        follower.reported.set(position);
        let is_failing = follower.health.borrow().is_failing();
        link.retried.extend(position.filter(|_| is_failing).map(|position| (follower.clone(), position)));
        is_all_stored && !is_failing && partition.is_settled_follower()
    }

    pub(super) fn next_request(&self, fetcher: &ReplicaFetcher, link: &mut Link) -> ReplicaFetchRequest {
        let (config, pacing) = (&self.context.config, link.window.pacing());
        let is_small = fetcher.lane == Lane::Backlog && (pacing.window > 1 || !link.session.is_incremental());
        let mut untagged = link.session.request(&config.replication);
        let wait = fetcher.pace(config.replication.fetch_wait_max);
        untagged.max_wait_ms = i32::try_from(wait.as_millis()).unwrap_or(i32::MAX);
        if is_small {
            untagged.max_bytes =
                untagged.max_bytes.min(BACKLOG_RESPONSE_BYTES.max(config.replication.fetch_max_bytes));
        }
        let replica_state =
            ReplicaState { replica_id: config.node_id, replica_epoch: self.context.broker_epoch() };
        ReplicaFetchRequest {
            untagged,
            replica_state,
            pacing: config.pipelined_replication.then_some(pacing),
        }
    }

    /// Prepares the changed partitions for their next fetch, with one deadline for all.
    async fn prepare_changed(
        self: &Rc<Self>,
        fetcher: &ReplicaFetcher,
        link: &mut Link,
        now_ns: u64,
    ) -> Result<(), FetchError> {
        let (closed, busy): (Vec<_>, Vec<_>) = {
            let (partitions, changed) = (fetcher.partitions.borrow(), fetcher.changed.borrow());
            let changed =
                changed.iter().filter_map(|id| partitions.get(id)).filter(|it| !it.awaits_opener.get());
            changed
                .filter(|it| it.is_due(now_ns) && it.partition.next_fetch_position().is_none())
                .filter(|it| it.continued_position(&link.session).is_none())
                .filter(|it| !it.is_writing_backlog(now_ns))
                .cloned()
                .partition(|it| it.needs_opener())
        };
        closed.into_iter().rev().for_each(|follower| self.open_later(fetcher, follower));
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
                let checked = self.verify_log_start(partition, self.idle_peer(link)).await;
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
        for follower in busy.iter().take_while(|_| !self.context.is_closing()) {
            let partition = &follower.partition;
            if partition.history.is_awaiting_repair() {
                follower.is_behind.set(true);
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

/// A replica that has caught up waits for no more than this before it leaves the backlog's lane.
const BACKLOG_RESPONSE_BYTES: i32 = 2 << 20;

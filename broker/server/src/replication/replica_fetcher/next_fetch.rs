//! Builds a follower's next fetch. Only partitions in [`ReplicaFetcher::changed`] are visited.
//!
//! A partition enters that set when a response or a metadata change names it. It stays as long as its
//! position can change without either: while it is left out of the session, failing, writing or not
//! settled. One with [`FileWork`] leaves it until that has ended.

use std::rc::Rc;

use protocol::messages::FetchRequest;
use protocol::messages::fetch_request::ReplicaState;
use reactor::host;

use super::failures::FetchError;
use super::file_work::FileWork;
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

    /// Whether it is new in its fetcher, with writes that are from the backlog's lane or need new files.
    fn may_write_long(&self, now_ns: u64) -> bool {
        let needs_files = || self.partition.log().is_some_and(|log| log.needs_file_work());
        self.reported.get().is_none() && (now_ns < self.on_trial_until_ns.get() || needs_files())
    }

    fn continued_position(&self, session: &Session) -> Option<FetchPosition> {
        self.partition.continued_position(session.continuation(self.partition.id())?)
    }
}

impl Replication {
    /// Passes the new positions to the session. A partition that does not continue a stream first gets time
    /// to store its whole log.
    pub(super) async fn update_session(self: &Rc<Self>, fetcher: &ReplicaFetcher, link: &mut Link) {
        if !link.session.is_incremental() {
            link.session.clear();
            fetcher.changed.borrow_mut().extend(fetcher.partitions.borrow().keys());
        }
        let now_ns = host().now_ns();
        fetcher.handover.take_changes();
        self.prepare_changed(fetcher, link, now_ns).await;
        // Order: after the last await, so that each partition is fetched from the leader of the epoch that
        // the request names.
        let (partitions, mut changed) = (fetcher.partitions.borrow(), fetcher.changed.borrow_mut());
        tracing::trace!(leader = fetcher.leader_id, visited = changed.len(), "building a replica fetch");
        let mut leaving = Vec::new();
        link.retried.clear();
        changed.retain(|&id| {
            match partitions.get(&id) {
                // A stream continues while its records wait for their files. Each task's end reports more.
                Some(it) if it.is_busy() && it.continued_position(&link.session).is_some() => {
                    self.update_position(it, link, now_ns);
                    return false;
                }
                Some(it) if it.is_busy() => it.reported.set(None),
                Some(it) if it.is_due(now_ns) && it.lane(now_ns) != fetcher.lane => leaving.push(it.clone()),
                Some(follower) => return !self.update_position(follower, link, now_ns),
                None => {}
            }
            link.session.update(id, None);
            false
        });
        drop((partitions, changed));
        leaving.into_iter().for_each(|follower| self.change_lane(fetcher, follower, now_ns));
    }

    /// Returns whether only a response or a metadata change can alter the position.
    fn update_position(&self, follower: &Rc<FollowerState>, link: &mut Link, now_ns: u64) -> bool {
        let (partition, id) = (&follower.partition, follower.partition.id());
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
        is_all_stored
            && !is_failing
            && (partition.is_settled_follower()
                || self.readiness.is_shutting_down() && !partition.is_in_isr())
    }

    pub(super) fn next_request(&self, fetcher: &ReplicaFetcher, link: &mut Link) -> FetchRequest {
        let (config, pacing) = (&self.context.config, link.window.pacing());
        let is_small = fetcher.lane == Lane::Backlog && (pacing.window > 1 || !link.session.is_incremental());
        let mut request = link.session.request(&config.replication);
        let wait = fetcher.pace(config.replication.fetch_wait_max);
        request.max_wait_ms = i32::try_from(wait.as_millis()).unwrap_or(i32::MAX);
        if is_small {
            request.max_bytes =
                request.max_bytes.min(BACKLOG_RESPONSE_BYTES.max(config.replication.fetch_max_bytes));
        }
        request.replica_state =
            ReplicaState { replica_id: config.node_id, replica_epoch: self.context.broker_epoch() };
        request.pacing = config.pipelined_replication.then_some(pacing);
        request
    }

    /// Prepares the changed partitions that have no position to report.
    async fn prepare_changed(self: &Rc<Self>, fetcher: &ReplicaFetcher, link: &Link, now_ns: u64) {
        let mut unready: Vec<_> = {
            let (partitions, changed) = (fetcher.partitions.borrow(), fetcher.changed.borrow());
            let changed = changed.iter().filter_map(|id| partitions.get(id));
            changed
                .filter(|it| {
                    !it.is_busy() && it.is_due(now_ns) && it.continued_position(&link.session).is_none()
                })
                .filter(|it| it.partition.next_fetch_position().is_none())
                .cloned()
                .collect()
        };
        unready.retain(|follower| !self.defer(fetcher, follower, link, now_ns));
        if unready.is_empty() {
            return;
        }
        let deadline_ns = now_ns + WRITE_WAIT_MAX.as_nanos() as u64;
        if with_deadline(deadline_ns, self.until_written(fetcher, &unready)).await.is_none() {
            let overdue = unready.iter().filter(|it| it.partition.is_opening_or_writing());
            overdue.for_each(|it| self.stop_waiting_for(fetcher, it.clone()));
        }
        for follower in unready.iter().filter(|it| it.is_due(now_ns) && it.partition.position().is_some()) {
            let partition = &follower.partition;
            if partition.history.has_stale_checkpoints() {
                let health = follower.health.borrow();
                self.replica_fetchers.reporter.report_failure(
                    &health,
                    partition,
                    fetcher.leader_id,
                    &FetchError::StaleCheckpoints,
                );
            } else if partition.has_doubtful_start() {
                self.start_file_work(fetcher, follower.clone(), FileWork::VerifyStart);
            }
        }
        if unready.iter().any(|it| it.partition.history.has_stale_checkpoints()) {
            self.maintenance.save_stale_checkpoints();
        }
    }

    /// Returns whether the next fetch goes without the partition. Only a session that is not pipelined waits
    /// for ordinary writes.
    fn defer(
        self: &Rc<Self>,
        fetcher: &ReplicaFetcher,
        follower: &Rc<FollowerState>,
        link: &Link,
        now_ns: u64,
    ) -> bool {
        let partition = &follower.partition;
        let is_awaited = !link.session.is_pipelined() && !follower.may_write_long(now_ns);
        if partition.history.is_awaiting_repair() {
            follower.is_behind.set(true);
            self.back_off(fetcher, follower, &FetchError::Corrupt);
        } else if partition.log().is_none() {
            self.start_file_work(fetcher, follower.clone(), FileWork::Open);
        } else if partition.is_opening_or_writing() && !is_awaited {
            self.start_file_work(fetcher, follower.clone(), FileWork::Write(None));
        } else {
            return false;
        }
        true
    }

    /// Waits for the partitions' writes. One group commit makes all of them durable, so the loop effectively
    /// waits once.
    async fn until_written(&self, fetcher: &ReplicaFetcher, followers: &[Rc<FollowerState>]) {
        for follower in followers.iter().take_while(|_| !self.context.is_closing()) {
            if let Err(error) = follower.partition.until_written().await {
                self.back_off(fetcher, follower, &FetchError::Storage(error));
            }
        }
    }
}

/// A replica that has caught up waits for no more than this before it leaves the backlog's lane.
const BACKLOG_RESPONSE_BYTES: i32 = 2 << 20;

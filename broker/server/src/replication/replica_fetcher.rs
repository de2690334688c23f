//! The replica fetcher, which replicates the partitions that other brokers lead. Each core fetches its own
//! partitions, with one fetch session per leader and [`Lane`].
//!
//! The leader treats the fetch offset as proof that this replica has everything below it. So a fetch is sent
//! only after the previously fetched records are durable here, unless the leader pipelines the session. It
//! then sends further records while the fetch offset follows the fsyncs.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use reactor::timeout::with_timeout;
use reactor::{budget, host};

use storage::disk::Class;

use super::Replication;
use crate::partition::Partition;
use crate::partition::follower::FetchPosition;
use crate::placement::PartitionId;
use crate::workload::scan_map;
use reactor::log_limit::FailureStreak;

mod failures;
mod file_work;
mod handover;
mod link;
mod next_fetch;
mod out_of_range;
mod remote_start;
mod response;
mod session;
mod tiered;
mod window;

use failures::{FailureReporter, FetchError, FollowerHealth};
use file_work::{FileWork, FileWorkLimits};
use handover::Handover;
use link::{Event, Link};
use remote_start::RemoteStarts;
use session::Session;
use tiered::TieredTopics;

/// One core's replica fetchers, by leader and lane.
#[derive(Default)]
pub(crate) struct ReplicaFetchers {
    fetchers: RefCell<BTreeMap<(i32, Lane), Rc<ReplicaFetcher>>>,
    /// The ids of the sessions that the leaders still keep for closed connections.
    ended_sessions: RefCell<BTreeMap<(i32, Lane), i32>>,
    file_work: FileWorkLimits,
    reporter: FailureReporter,
    remote_starts: RemoteStarts,
    tiered: TieredTopics,
}

/// Each lane has its own connection, so that no write waits behind a backlog.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    #[default]
    InSync,
    /// For replicas that are outside the ISR and below the high watermark.
    Backlog,
}

/// The replica fetcher for one leader, with the partitions that this core fetches from it.
#[derive(Default)]
struct ReplicaFetcher {
    leader_id: i32,
    lane: Lane,
    partitions: RefCell<BTreeMap<PartitionId, Rc<FollowerState>>>,
    /// The partitions whose position may differ from the session's. A fetch visits only these.
    changed: RefCell<BTreeSet<PartitionId>>,
    /// Failures of entire fetch requests.
    failures: FailureStreak,
    handover: Handover,
}

struct FollowerState {
    partition: Rc<Partition>,
    /// The partition's leader epoch as of the last metadata change.
    leader_epoch: Cell<i32>,
    /// After an error, the partition is not fetched until this time.
    backoff_until_ns: Cell<u64>,
    /// The number of tasks that do its [`FileWork`].
    tasks: Cell<u32>,
    /// A write is overdue, so the fetcher waits for none of its later ones.
    is_slow: Cell<bool>,
    /// The last response left the log below the high watermark, or the first one is expected to.
    is_behind: Cell<bool>,
    /// Until then, a replica that has left the backlog's lane does not return to it.
    on_trial_until_ns: Cell<u64>,
    health: RefCell<FollowerHealth>,
    /// The position last passed to the session.
    reported: Cell<Option<FetchPosition>>,
}

impl FollowerState {
    fn is_busy(&self) -> bool {
        self.tasks.get() > 0
    }

    fn lane(&self, now_ns: u64) -> Lane {
        let has_backlog = self.is_behind.get() && !self.partition.is_in_isr();
        if has_backlog && now_ns >= self.on_trial_until_ns.get() { Lane::Backlog } else { Lane::InSync }
    }
}

impl ReplicaFetcher {
    fn has(&self, follower: &Rc<FollowerState>) -> bool {
        self.partitions.borrow().get(&follower.partition.id()).is_some_and(|it| Rc::ptr_eq(it, follower))
    }

    fn remove(&self, id: PartitionId) -> Option<Rc<FollowerState>> {
        let follower = self.partitions.borrow_mut().remove(&id)?;
        self.changed.borrow_mut().insert(id);
        // A leader that loses all partitions may have died without closing its connections.
        match self.partitions.borrow().is_empty() {
            true => self.handover.hurry(),
            false => self.handover.record_change(),
        }
        Some(follower)
    }

    /// Shortens a wait or a backoff during a handover.
    fn pace(&self, usual: Duration) -> Duration {
        self.handover.shorten(usual, self.partitions.borrow().len())
    }

    fn mark_unreported(&self, id: PartitionId) {
        let partitions = self.partitions.borrow();
        if partitions.get(&id).is_some_and(|it| it.partition.next_fetch_position() != it.reported.get()) {
            self.changed.borrow_mut().insert(id);
        }
    }
}

impl Replication {
    /// Sets the leader from which a partition of this core is fetched. `None` stops fetching it.
    pub(super) fn set_fetch_leader(
        self: &Rc<Self>,
        id: PartitionId,
        partition: &Rc<Partition>,
        leader: Option<i32>,
    ) {
        let (mut health, mut known) = (FollowerHealth::default(), None);
        for fetcher in self.replica_fetchers.fetchers.borrow().values() {
            if Some(fetcher.leader_id) == leader {
                known =
                    known.or(fetcher.partitions.borrow().get(&id).map(|it| (fetcher.clone(), it.clone())));
            } else if let Some(follower) = fetcher.remove(id) {
                // Keep the failure state: it ends only when a fetch succeeds, from whichever leader.
                health = follower.health.take();
            }
        }
        let Some(leader) = leader else { return };
        assert_ne!(leader, self.context.config.node_id, "a leader does not fetch from itself");
        let (leader_epoch, now_ns) = (partition.leader_epoch.get(), host().now_ns());
        let Some((fetcher, follower)) = known else {
            let follower = FollowerState {
                partition: partition.clone(),
                leader_epoch: Cell::new(leader_epoch),
                backoff_until_ns: Cell::new(0),
                is_slow: Cell::new(false),
                tasks: Cell::new(0),
                is_behind: Cell::new(!partition.is_in_isr()),
                on_trial_until_ns: Cell::new(0),
                health: RefCell::new(health),
                reported: Cell::new(None),
            };
            return self.add_follower(leader, follower.lane(now_ns), Rc::new(follower));
        };
        fetcher.changed.borrow_mut().insert(id);
        if follower.leader_epoch.replace(leader_epoch) != leader_epoch {
            follower.backoff_until_ns.set(0);
            fetcher.handover.start();
        } else if follower.lane(now_ns) != fetcher.lane {
            fetcher.handover.record_change();
        }
    }

    fn add_follower(self: &Rc<Self>, leader_id: i32, lane: Lane, follower: Rc<FollowerState>) {
        let mut fetchers = self.replica_fetchers.fetchers.borrow_mut();
        let is_new = !fetchers.contains_key(&(leader_id, lane));
        let new_fetcher = || Rc::new(ReplicaFetcher { leader_id, lane, ..ReplicaFetcher::default() });
        let fetcher = fetchers.entry((leader_id, lane)).or_insert_with(new_fetcher).clone();
        drop(fetchers);
        let id = follower.partition.id();
        assert!(
            fetcher.partitions.borrow_mut().insert(id, follower).is_none(),
            "a partition has one fetcher"
        );
        fetcher.changed.borrow_mut().insert(id);
        fetcher.handover.start();
        if is_new {
            host().spawn(Class::Append, Box::pin(self.clone().run_replica_fetcher(fetcher)));
        }
    }

    /// Only the task of `from` may call this. It could otherwise be about to truncate records that the other
    /// fetcher has acknowledged in the same leader epoch.
    fn change_lane(self: &Rc<Self>, from: &ReplicaFetcher, follower: Rc<FollowerState>, now_ns: u64) {
        let lane = follower.lane(now_ns);
        if lane == Lane::InSync {
            follower.on_trial_until_ns.set(now_ns + LANE_TRIAL.as_nanos() as u64);
        }
        follower.reported.set(None);
        from.partitions.borrow_mut().remove(&follower.partition.id());
        self.add_follower(from.leader_id, lane, follower);
    }

    /// Has a partition's fetcher abandon its wait, so that the next request includes the partition.
    pub(super) fn fetch_at_once(&self, id: PartitionId) {
        let fetchers = self.replica_fetchers.fetchers.borrow();
        let of_partition = fetchers.values().filter(|it| it.partitions.borrow().contains_key(&id));
        of_partition.for_each(|fetcher| fetcher.handover.hurry());
    }

    /// Stops fetching a partition that this core no longer hosts.
    pub(crate) fn stop_fetching(&self, id: PartitionId) {
        for fetcher in self.replica_fetchers.fetchers.borrow().values() {
            fetcher.remove(id);
        }
    }

    /// Runs the replica fetcher for one leader, as long as it has partitions.
    async fn run_replica_fetcher(self: Rc<Self>, fetcher: Rc<ReplicaFetcher>) {
        let mut connection: Option<Link> = None;
        while !self.context.is_closing() && !fetcher.partitions.borrow().is_empty() {
            let started_ns = host().now_ns();
            let Err(error) = self.connect_and_fetch(&fetcher, &mut connection).await else { continue };
            if let Some(Link { session, .. }) = &mut connection
                && error.is_lost_session()
                && session.is_incremental()
            {
                session.reset();
                continue;
            }
            self.close_link(&fetcher, connection.take());
            self.context.metrics.replication.fetch_failures.add(1);
            failures::fetch_failed(&fetcher.failures, fetcher.leader_id, started_ns, &error);
            let backoff = match error {
                FetchError::NoEndpoint => IDLE_POLL_INTERVAL,
                _ => self.context.config.replication.fetch_backoff,
            };
            fetcher.handover.interrupt(host().sleep(fetcher.pace(backoff)), 0).await;
        }
        if fetcher.failures.is_lasting() && !self.context.is_closing() {
            tracing::info!(
                leader = fetcher.leader_id,
                "no longer fetching from the failing leader: it leads no partition that this broker \
                 replicates"
            );
        }
        self.close_link(&fetcher, connection);
        // Order: no await since the loop's last check, so no partition can have been added.
        self.replica_fetchers.fetchers.borrow_mut().remove(&(fetcher.leader_id, fetcher.lane));
    }

    async fn connect_and_fetch(
        self: &Rc<Self>,
        fetcher: &ReplicaFetcher,
        connection: &mut Option<Link>,
    ) -> Result<(), FetchError> {
        let address = self.context.broker_address(fetcher.leader_id).ok_or(FetchError::NoEndpoint)?;
        connection.take_if(|link| *link.peer.address() != address);
        let link = connection.get_or_insert_with(|| {
            let ended =
                self.replica_fetchers.ended_sessions.borrow_mut().remove(&(fetcher.leader_id, fetcher.lane));
            Link::new(
                self.brokers.new_peer(address, self.fetcher_client_id()),
                Session::replacing(ended.unwrap_or(0)),
            )
        });
        match link.session.is_pipelined() {
            true => self.advance_pipeline(fetcher, link).await,
            false => self.fetch_once(fetcher, link).await,
        }
    }

    fn close_link(&self, fetcher: &ReplicaFetcher, link: Option<Link>) {
        let ended = link.map(|link| ((fetcher.leader_id, fetcher.lane), link.session.id()));
        self.replica_fetchers.ended_sessions.borrow_mut().extend(ended);
    }

    fn fetcher_client_id(&self) -> String {
        format!("broker-{}-fetcher-{}", self.context.config.node_id, self.context.core)
    }

    /// Local retention moves the log start offset of an idle partition, and nothing else reports it.
    pub(super) fn mark_unreported(&self, id: PartitionId) {
        self.replica_fetchers.fetchers.borrow().values().for_each(|fetcher| fetcher.mark_unreported(id));
    }

    /// Updates the gauge of stuck replicas and warns about tiered topics. Called periodically.
    pub(super) async fn check_follower_health(&self, awaiting_repair: usize) {
        let mut stuck = awaiting_repair;
        let fetchers: Vec<_> = self.replica_fetchers.fetchers.borrow().values().cloned().collect();
        for fetcher in fetchers {
            let is_stuck = |it: &FollowerState| {
                (fetcher.failures.is_lasting() || it.health.borrow().is_stuck())
                    && !it.partition.history.is_awaiting_repair()
            };
            scan_map(&fetcher.partitions, &mut |_, it| stuck += usize::from(is_stuck(it))).await;
        }
        self.context.metrics.replication.stuck_replicas.set(stuck as u64);
        self.warn_of_tiered_topics();
    }

    pub(crate) fn warn_of_tiered_topics(&self) {
        if self.context.core == 0 && self.tier.is_none() {
            self.replica_fetchers.tiered.warn(
                &self.context.image.borrow(),
                self.context.config.node_id,
                host().now_ns(),
            );
        }
    }

    /// During shutdown, waits until no follower's log is being truncated.
    pub(crate) async fn drain_replica_fetchers(&self) {
        while self.replica_fetchers.file_work.is_truncating() {
            host().sleep(DRAIN_POLL_INTERVAL).await;
        }
    }

    /// Sends one fetch, once all earlier records are stored, and processes its response.
    async fn fetch_once(
        self: &Rc<Self>,
        fetcher: &ReplicaFetcher,
        link: &mut Link,
    ) -> Result<(), FetchError> {
        let replication = &self.context.config.replication;
        link.clear();
        self.update_session(fetcher, link).await;
        if link.session.is_empty() {
            link.session.reset();
            let changes = poll_fn(|context| fetcher.handover.poll_changes(context));
            with_timeout(fetcher.pace(IDLE_POLL_INTERVAL), changes).await;
            return Ok(());
        }
        let request = self.next_request(fetcher, link);
        let sending = link.peer.send_raw(&request, replication.fetch_wait_max + replication.socket_timeout);
        let partitions = fetcher.partitions.borrow().len();
        let Some(sent) = fetcher.handover.interrupt(sending, partitions).await else {
            // The connection is closed, and it is unknown what the leader's session has sent.
            link.session.reset();
            return Ok(());
        };
        let (version, body) = sent?;
        // The response shows that the connection has survived any leader change.
        fetcher.handover.take_start();
        self.process_response(fetcher, link, (version, &body), None).await
    }

    /// Fills the window of a pipelined session, and handles the next event.
    async fn advance_pipeline(
        self: &Rc<Self>,
        fetcher: &ReplicaFetcher,
        link: &mut Link,
    ) -> Result<(), FetchError> {
        let replication = &self.context.config.replication;
        if link.should_send() {
            self.update_session(fetcher, link).await;
            if link.session.is_empty() || !link.peer.can_pipeline() {
                link.session.reset();
                return Ok(());
            }
        }
        while link.should_send() {
            let request = self.next_request(fetcher, link);
            link.send(&request, replication.socket_timeout).await?;
        }
        match link.next_event(&fetcher.handover, replication).await? {
            Event::Response { version, body, sent_ns } => {
                self.process_response(fetcher, link, (version, &body), Some(sent_ns)).await?;
                // Further responses may have arrived already.
                if link.in_flight() > 0 {
                    budget::yield_if_spent().await;
                }
            }
            Event::News => {}
            Event::Unwritten(followers) => {
                for (follower, error) in followers {
                    link.session.set_received(follower.partition.id(), None);
                    fetcher.changed.borrow_mut().insert(follower.partition.id());
                    match error {
                        Some(error) => self.back_off(fetcher, &follower, &FetchError::Storage(error)),
                        None => self.stop_waiting_for(fetcher, follower),
                    }
                }
            }
            Event::Silence => link.session.reset(),
        }
        Ok(())
    }

    /// Loads the partition's coordinator if this broker became the leader while the log was being truncated.
    fn resume_leading(self: &Rc<Self>, partition: &Partition) {
        if partition.check_leader().is_ok() {
            self.coordinators.update_coordinator(partition.id(), true);
        }
    }

    /// Leaves an overdue write to a task.
    fn stop_waiting_for(self: &Rc<Self>, fetcher: &ReplicaFetcher, follower: Rc<FollowerState>) {
        if !follower.is_slow.replace(true) {
            self.start_file_work(fetcher, follower, FileWork::Write(None));
        }
    }

    /// Backs off a partition that failed, while the others continue.
    fn back_off(&self, fetcher: &ReplicaFetcher, follower: &FollowerState, error: &FetchError) {
        if follower.partition.moved_to().is_some() {
            return;
        }
        self.context.metrics.replication.fetch_failures.add(1);
        self.replica_fetchers.reporter.report_failure(
            &follower.health.borrow(),
            &follower.partition,
            fetcher.leader_id,
            error,
        );
        let usual = self.context.config.replication.fetch_backoff;
        let backoff = if error.is_metadata_lag() { fetcher.pace(usual) } else { usual };
        follower.backoff_until_ns.set(host().now_ns() + backoff.as_nanos() as u64);
    }
}

/// How long a log's write or other file work may take before the others proceed without it.
const WRITE_WAIT_MAX: Duration = Duration::from_secs(1);
/// A change of lanes drops the records in flight, which under load puts the replica behind again.
const LANE_TRIAL: Duration = Duration::from_secs(1);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// How often to check again for a leader's address, or for a partition that is ready to fetch.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(100);

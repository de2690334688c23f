//! The replica fetcher, which replicates the partitions that other brokers lead. Each core fetches its own
//! partitions, with one fetch session per leader.
//!
//! The leader treats the fetch offset as proof that this replica has everything below it. So a fetch is sent
//! only after the previously fetched records are durable here.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use reactor::{budget, host};

use protocol::error_code::ErrorCode;
use protocol::fetch::{FetchResponseView, FetchedPartition};
use protocol::topic_key::TopicKey;
use storage::disk::Class;

use super::Replication;
use super::throttles::ThrottleSide;
use crate::partition::Partition;
use crate::partition::follower::FetchPosition;
use crate::placement::PartitionId;
use crate::workload::scan_map;
use client::peer::Peer;
use reactor::log_limit::FailureStreak;

mod failures;
mod handover;
mod next_fetch;
mod out_of_range;
mod remote_start;
mod session;
mod tiered;

use failures::{FailureReporter, FetchError, FollowerHealth};
use handover::Handover;
use remote_start::RemoteStarts;
use session::Session;
use tiered::TieredTopics;

/// One core's replica fetchers, by leader.
#[derive(Default)]
pub(crate) struct ReplicaFetchers {
    fetchers: RefCell<BTreeMap<i32, Rc<ReplicaFetcher>>>,
    /// The number of fetch responses that are being processed.
    responses_in_progress: Cell<usize>,
    reporter: FailureReporter,
    remote_starts: RemoteStarts,
    tiered: TieredTopics,
}

/// The replica fetcher for one leader, with the partitions that this core fetches from it.
#[derive(Default)]
struct ReplicaFetcher {
    leader_id: i32,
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
    leader_epoch: Cell<Option<i32>>,
    /// After an error, the partition is not fetched until this time.
    backoff_until_ns: Cell<u64>,
    /// Opening or syncing the log is slow, so the other partitions no longer wait for it.
    is_slow: Cell<bool>,
    health: RefCell<FollowerHealth>,
    /// The position last passed to the session.
    reported: Cell<Option<FetchPosition>>,
}

impl ReplicaFetcher {
    fn remove(&self, leader_id: PartitionId) -> Option<Rc<FollowerState>> {
        let follower = self.partitions.borrow_mut().remove(&leader_id)?;
        self.changed.borrow_mut().insert(leader_id);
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
        let mut fetchers = self.replica_fetchers.fetchers.borrow_mut();
        let mut health = FollowerHealth::default();
        for fetcher in fetchers.values().filter(|fetcher| Some(fetcher.leader_id) != leader) {
            if let Some(follower) = fetcher.remove(id) {
                // Keep the failure state: it ends only when a fetch succeeds, from whichever leader.
                health = follower.health.take();
            }
        }
        let Some(leader) = leader else { return };
        assert_ne!(leader, self.context.config.node_id, "a leader does not fetch from itself");
        let is_new = !fetchers.contains_key(&leader);
        let fetcher = fetchers
            .entry(leader)
            .or_insert_with(|| Rc::new(ReplicaFetcher { leader_id: leader, ..ReplicaFetcher::default() }))
            .clone();
        drop(fetchers);
        let new_follower = || {
            Rc::new(FollowerState {
                partition: partition.clone(),
                leader_epoch: Cell::new(None),
                backoff_until_ns: Cell::new(0),
                is_slow: Cell::new(false),
                health: RefCell::new(health),
                reported: Cell::new(None),
            })
        };
        let follower = fetcher.partitions.borrow_mut().entry(id).or_insert_with(new_follower).clone();
        let leader_epoch = Some(partition.leader_epoch.get());
        if follower.leader_epoch.replace(leader_epoch) != leader_epoch {
            follower.backoff_until_ns.set(0);
            fetcher.handover.start();
        }
        fetcher.changed.borrow_mut().insert(id);
        if is_new {
            host().spawn(Class::Append, Box::pin(self.clone().run_replica_fetcher(fetcher)));
        }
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
        let mut connection: Option<(Peer, Session)> = None;
        while !self.context.is_closing() && !fetcher.partitions.borrow().is_empty() {
            let started_ns = host().now_ns();
            let Err(error) = self.connect_and_fetch(&fetcher, &mut connection).await else { continue };
            if let Some((_, session)) = &mut connection
                && error.is_lost_session()
                && session.is_incremental()
            {
                session.reset();
                continue;
            }
            connection = None;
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
        // Order: no await since the loop's last check, so no partition can have been added.
        self.replica_fetchers.fetchers.borrow_mut().remove(&fetcher.leader_id);
    }

    async fn connect_and_fetch(
        self: &Rc<Self>,
        fetcher: &ReplicaFetcher,
        connection: &mut Option<(Peer, Session)>,
    ) -> Result<(), FetchError> {
        let address = self.context.broker_address(fetcher.leader_id).ok_or(FetchError::NoEndpoint)?;
        connection.take_if(|(peer, _)| *peer.address() != address);
        let (peer, session) = connection.get_or_insert_with(|| {
            (self.brokers.new_peer(address, self.fetcher_client_id()), Session::default())
        });
        self.fetch_once(fetcher, session, peer).await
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

    /// During shutdown, waits until no fetch response is being appended to a follower's log.
    pub(crate) async fn drain_replica_fetchers(&self) {
        while self.replica_fetchers.responses_in_progress.get() > 0 {
            host().sleep(DRAIN_POLL_INTERVAL).await;
        }
    }

    async fn fetch_once(
        self: &Rc<Self>,
        fetcher: &ReplicaFetcher,
        session: &mut Session,
        peer: &mut Peer,
    ) -> Result<(), FetchError> {
        let replication = &self.context.config.replication;
        let failing = self.update_session(fetcher, session, peer).await?;
        if session.is_empty() {
            session.reset();
            fetcher.handover.interrupt(host().sleep(fetcher.pace(IDLE_POLL_INTERVAL)), 0).await;
            return Ok(());
        }
        let mut request =
            session.request(self.context.config.node_id, self.context.broker_epoch(), replication);
        request.max_wait_ms =
            i32::try_from(fetcher.pace(replication.fetch_wait_max).as_millis()).unwrap_or(i32::MAX);
        let sending = peer.send_raw(&request, replication.fetch_wait_max + replication.socket_timeout);
        let partitions = fetcher.partitions.borrow().len();
        let Some(sent) = fetcher.handover.interrupt(sending, partitions).await else {
            // The connection is closed, and it is unknown what the leader's session has sent.
            session.reset();
            return Ok(());
        };
        let (version, body) = sent?;
        let response = FetchResponseView::parse(&body, version)
            .map_err(|error| FetchError::Malformed(error.to_string()))?;
        if response.error_code.is_err() {
            return Err(FetchError::Rejected(response.error_code));
        }
        session.handle_response(response.session_id);
        let received_ns = host().now_ns();
        self.replica_fetchers
            .responses_in_progress
            .set(self.replica_fetchers.responses_in_progress.get() + 1);
        let result = self.process_fetch_response(fetcher, &response, session, peer).await;
        self.replica_fetchers
            .responses_in_progress
            .set(self.replica_fetchers.responses_in_progress.get() - 1);
        result?;
        failures::fetch_succeeded(&fetcher.failures, fetcher.leader_id);
        for (follower, position) in failing.iter().filter(|(it, _)| it.backoff_until_ns.get() < received_ns) {
            self.replica_fetchers.reporter.report_success(
                &follower.health.borrow(),
                &follower.partition,
                fetcher.leader_id,
                *position,
            );
        }
        Ok(())
    }

    async fn process_fetch_response(
        self: &Rc<Self>,
        fetcher: &ReplicaFetcher,
        response: &FetchResponseView<'_>,
        session: &mut Session,
        peer: &mut Peer,
    ) -> Result<(), FetchError> {
        for topic in response.topics() {
            let TopicKey::Id(topic_id) = topic.key else { continue };
            for fetched in topic.partitions {
                // A full fetch lists every partition. A run of appends is not split, so it shares a commit.
                if fetched.records_at.is_empty() {
                    budget::yield_if_spent().await;
                }
                let id = PartitionId { topic: topic_id, index: fetched.index };
                let Some(position) = session.position(id) else { continue };
                fetcher.changed.borrow_mut().insert(id);
                self.throttles.count_throttled(
                    ThrottleSide::Follower,
                    id,
                    self.context.config.node_id,
                    fetched.records_at.len(),
                );
                self.context.metrics.replicated_bytes.add(fetched.records_at.len() as u64);
                if !fetched.records_at.is_empty() {
                    session.mark_served(id);
                }
                let follower = fetcher.partitions.borrow().get(&id).cloned();
                let Some(follower) = follower.filter(|it| it.partition.log_if_at(position).is_some()) else {
                    // This partition's response is dropped. Force a full fetch, because the leader would not
                    // repeat its high watermark.
                    session.reset();
                    continue;
                };
                let result =
                    self.process_fetched_partition(fetcher, &follower, position, &fetched, peer).await;
                self.resume_leading(&follower.partition);
                self.back_off_after(result, fetcher, &follower)?;
            }
        }
        Ok(())
    }

    /// Processes the fetch response for one partition.
    async fn process_fetched_partition(
        self: &Rc<Self>,
        fetcher: &ReplicaFetcher,
        follower: &Rc<FollowerState>,
        position: FetchPosition,
        fetched: &FetchedPartition<'_>,
        peer: &mut Peer,
    ) -> Result<(), FetchError> {
        let partition = &follower.partition;
        let Some(log) = partition.log_if_at(position).filter(|_| !self.context.is_closing()) else {
            return Ok(());
        };
        match fetched.error_code {
            ErrorCode::NONE => Ok(partition.apply_fetched(log, position, fetched).await?),
            ErrorCode::OFFSET_OUT_OF_RANGE => {
                self.handle_offset_out_of_range(partition, position, peer).await?;
                if self.skips_tiered_records(partition) {
                    self.start_from_tier(fetcher, follower)
                } else {
                    Ok(())
                }
            }
            ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE => self.start_from_tier(fetcher, follower),
            error => Err(FetchError::of_partition(error)),
        }
    }

    /// Loads the partition's coordinator if this broker became the leader while the log was being truncated.
    fn resume_leading(self: &Rc<Self>, partition: &Partition) {
        if partition.check_leader().is_ok() {
            self.coordinators.update_coordinator(partition.id(), true);
        }
    }

    /// Backs off a partition that failed, while the others continue. A connection failure affects them all
    /// and is returned.
    fn back_off_after(
        &self,
        outcome: Result<(), FetchError>,
        fetcher: &ReplicaFetcher,
        follower: &FollowerState,
    ) -> Result<(), FetchError> {
        match outcome {
            Ok(()) | Err(FetchError::Peer(_)) => outcome,
            Err(error) => {
                self.back_off(fetcher, follower, &error);
                Ok(())
            }
        }
    }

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

const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// How often to check again for a leader's address, or for a partition that is ready to fetch.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(100);

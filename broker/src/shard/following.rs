//! The replica fetcher, which replicates the partitions that other brokers lead. Each core fetches its own
//! partitions, with one fetch session per leader.
//!
//! The leader treats the fetch offset as proof that this replica has everything below it. So a fetch is sent
//! only after the previously fetched records are durable here.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use protocol::error_code::ErrorCode;
use protocol::fetch::{FetchResponseView, FetchedPartition};
use protocol::topic_key::TopicKey;
use reactor::host;
use storage::disk::Class;

use super::throttles::Side;
use super::{PartitionId, Shard};
use crate::config::membership::Address;
use crate::log_limit::FailureStreak;
use crate::partition::Partition;
use crate::partition::follow::Wanted;
use crate::peer::Peer;

mod failures;
mod next_fetch;
mod out_of_range;
mod session;
mod tiered;

use failures::{FetchError, Health, Reporter};
use session::Session;
use tiered::TieredTopics;

/// One core's replica fetchers, by leader.
#[derive(Default)]
pub(crate) struct Following {
    leaders: RefCell<BTreeMap<i32, Rc<Leader>>>,
    /// The number of fetch responses that are being processed.
    taking: Cell<usize>,
    reporter: Reporter,
    tiered: TieredTopics,
}

/// The replica fetcher for one leader, with the partitions that this core fetches from it.
#[derive(Default)]
struct Leader {
    id: i32,
    partitions: RefCell<BTreeMap<PartitionId, Rc<Followed>>>,
    /// The partitions whose position may differ from the session's. A fetch visits only these.
    changed: RefCell<BTreeSet<PartitionId>>,
    /// Failures of entire fetch requests.
    failures: FailureStreak,
}

struct Followed {
    partition: Rc<Partition>,
    /// After an error, the partition is not fetched until this time.
    rests_until_ns: Cell<u64>,
    /// Opening or syncing the log is slow, so the other partitions no longer wait for it.
    is_slow: Cell<bool>,
    health: RefCell<Health>,
    /// The position last passed to the session.
    reported: Cell<Option<Wanted>>,
}

impl Leader {
    fn remove(&self, id: PartitionId) -> Option<Rc<Followed>> {
        let followed = self.partitions.borrow_mut().remove(&id)?;
        self.changed.borrow_mut().insert(id);
        Some(followed)
    }

    fn mark_unreported(&self) {
        let partitions = self.partitions.borrow();
        let unreported = partitions.iter().filter(|(_, it)| it.partition.wanted() != it.reported.get());
        self.changed.borrow_mut().extend(unreported.map(|(id, _)| id));
    }
}

impl Shard {
    /// Sets the leader from which a partition of this core is fetched. `None` stops fetching it.
    pub(super) fn follow_leader(
        self: &Rc<Self>,
        id: PartitionId,
        partition: &Rc<Partition>,
        leader: Option<i32>,
    ) {
        let mut leaders = self.following.leaders.borrow_mut();
        let mut health = Health::default();
        for from in leaders.values().filter(|from| Some(from.id) != leader) {
            if let Some(followed) = from.remove(id) {
                // Keep the failure state: it ends only when a fetch succeeds, from whichever leader.
                health = followed.health.take();
            }
        }
        let Some(leader) = leader else { return };
        let is_new = !leaders.contains_key(&leader);
        let from = leaders
            .entry(leader)
            .or_insert_with(|| Rc::new(Leader { id: leader, ..Leader::default() }))
            .clone();
        drop(leaders);
        let partition = partition.clone();
        from.partitions.borrow_mut().entry(id).or_insert_with(|| {
            Rc::new(Followed {
                partition,
                rests_until_ns: Cell::new(0),
                is_slow: Cell::new(false),
                health: RefCell::new(health),
                reported: Cell::new(None),
            })
        });
        from.changed.borrow_mut().insert(id);
        if is_new {
            host().spawn(Class::Append, Box::pin(self.clone().fetch_from(from)));
        }
    }

    /// Stops fetching a partition that this broker no longer hosts.
    pub(super) fn follow_nobody(&self, id: PartitionId) {
        for from in self.following.leaders.borrow().values() {
            from.remove(id);
        }
    }

    /// Runs the replica fetcher for one leader, as long as it has partitions.
    async fn fetch_from(self: Rc<Self>, from: Rc<Leader>) {
        let mut connection: Option<(Peer, Session)> = None;
        while !self.is_closing() && !from.partitions.borrow().is_empty() {
            let began_ns = host().now_ns();
            let Err(error) = self.connect_and_fetch(&from, &mut connection).await else { continue };
            if let Some((_, session)) = &mut connection
                && error.is_lost_session()
                && session.is_incremental()
            {
                session.begin_anew();
                continue;
            }
            connection = None;
            self.metrics.replication.fetch_failures.add(1);
            failures::fetch_failed(&from.failures, from.id, began_ns, &error);
            let is_unknown = matches!(error, FetchError::NoEndpoint);
            host().sleep(if is_unknown { LOOK_EVERY } else { self.config.replication.fetch_backoff }).await;
        }
        if from.failures.is_lasting() && !self.is_closing() {
            tracing::info!(
                leader = from.id,
                "no longer fetching from the failing leader: it leads no partition that this broker \
                 replicates"
            );
        }
        // Order: no await since the loop's last check, so no partition can have been added.
        self.following.leaders.borrow_mut().remove(&from.id);
    }

    async fn connect_and_fetch(
        self: &Rc<Self>,
        from: &Leader,
        connection: &mut Option<(Peer, Session)>,
    ) -> Result<(), FetchError> {
        let address = self.address_of(from.id).ok_or(FetchError::NoEndpoint)?;
        connection.take_if(|(peer, _)| *peer.address() != address);
        let (peer, session) = connection.get_or_insert_with(|| {
            let client_id = format!("broker-{}-fetcher-{}", self.config.node_id, self.core);
            (Peer::new(address, client_id, &self.credentials.borrow()), Session::default())
        });
        self.fetch_once(from, session, peer).await
    }

    /// Updates the gauge of stuck replicas and warns about tiered topics. Called periodically.
    pub(super) fn watch_replicas(&self) {
        let mut stuck = self.partitions.borrow().values().filter(|it| it.is_given_up.get()).count();
        for from in self.following.leaders.borrow().values() {
            let is_stuck = |it: &&Rc<Followed>| {
                (from.failures.is_lasting() || it.health.borrow().is_stuck())
                    && !it.partition.is_given_up.get()
            };
            stuck += from.partitions.borrow().values().filter(is_stuck).count();
            // Local retention moves the log start offset of an idle partition, and nothing else reports it.
            from.mark_unreported();
        }
        self.metrics.replication.stuck_replicas.set(stuck as u64);
        if self.core == 0 {
            self.following.tiered.warn(&self.image.borrow(), self.config.node_id, host().now_ns());
        }
    }

    /// During shutdown, waits until no fetch response is being appended to a follower's log.
    pub(super) async fn end_following(&self) {
        while self.following.taking.get() > 0 {
            host().sleep(END_STEP).await;
        }
    }

    /// Returns a broker's address on the inter-broker listener.
    pub(super) fn address_of(&self, broker: i32) -> Option<Address> {
        let image = self.image.borrow();
        let listener = &self.config.membership.as_ref()?.inter_broker_listener;
        let endpoint = image.brokers.get(&broker)?.endpoint(listener)?;
        Some(Address { host: endpoint.host.clone(), port: endpoint.port })
    }

    async fn fetch_once(
        self: &Rc<Self>,
        from: &Leader,
        session: &mut Session,
        peer: &mut Peer,
    ) -> Result<(), FetchError> {
        let rules = &self.config.replication;
        let failing = self.update_session(from, session, peer).await?;
        if session.is_empty() {
            session.begin_anew();
            host().sleep(LOOK_EVERY).await;
            return Ok(());
        }
        let request = session.request(self.config.node_id, self.broker_epoch(), rules);
        let patience = rules.fetch_wait_max + rules.socket_timeout;
        let (version, body) = peer.ask_undecoded(&request, patience).await?;
        let answer = FetchResponseView::parse(&body, version)
            .map_err(|error| FetchError::Malformed(error.to_string()))?;
        if answer.error_code.is_err() {
            return Err(FetchError::Refused(answer.error_code));
        }
        session.heard(answer.session_id);
        let heard_ns = host().now_ns();
        self.following.taking.set(self.following.taking.get() + 1);
        let taken = self.take_all(from, &answer, session, peer).await;
        self.following.taking.set(self.following.taking.get() - 1);
        taken?;
        failures::fetch_succeeded(&from.failures, from.id);
        for (followed, wanted) in failing.iter().filter(|(it, _)| it.rests_until_ns.get() < heard_ns) {
            self.following.reporter.fetched(&followed.health.borrow(), &followed.partition, from.id, *wanted);
        }
        Ok(())
    }

    async fn take_all(
        self: &Rc<Self>,
        from: &Leader,
        answer: &FetchResponseView<'_>,
        session: &mut Session,
        peer: &mut Peer,
    ) -> Result<(), FetchError> {
        for topic in answer.topics() {
            let TopicKey::Id(topic_id) = topic.key else { continue };
            for found in topic.partitions {
                let id = PartitionId { topic: topic_id, index: found.index };
                let Some(wanted) = session.position(id) else { continue };
                from.changed.borrow_mut().insert(id);
                self.count_throttled(Side::Follower, id, self.config.node_id, found.records_at.len());
                self.metrics.replicated_bytes.add(found.records_at.len() as u64);
                if !found.records_at.is_empty() {
                    session.served(id);
                }
                let followed = from.partitions.borrow().get(&id).cloned();
                let Some(followed) = followed.filter(|it| it.partition.log_as_asked(wanted).is_some()) else {
                    // This partition's response is dropped. Force a full fetch, because the leader would not
                    // repeat its high watermark.
                    session.begin_anew();
                    continue;
                };
                let taken = self.take(&followed.partition, wanted, &found, peer).await;
                self.resume_leading(&followed.partition);
                self.back_off_after(taken, from, &followed)?;
            }
        }
        Ok(())
    }

    /// Processes the fetch response for one partition.
    async fn take(
        self: &Rc<Self>,
        partition: &Rc<Partition>,
        asked: Wanted,
        found: &FetchedPartition<'_>,
        peer: &mut Peer,
    ) -> Result<(), FetchError> {
        let Some(log) = partition.log_as_asked(asked).filter(|_| !self.is_closing()) else { return Ok(()) };
        match found.error_code {
            ErrorCode::NONE => Ok(partition.take_fetched(log, asked, found).await?),
            ErrorCode::OFFSET_OUT_OF_RANGE => self.restart(partition, asked, peer).await,
            error => Err(FetchError::of_partition(error)),
        }
    }

    /// Loads the partition's coordinator if this broker became the leader while the log was being truncated.
    fn resume_leading(self: &Rc<Self>, partition: &Partition) {
        if partition.check_led().is_ok() {
            self.follow_coordinator(
                PartitionId { topic: partition.dir().topic_id, index: partition.index },
                true,
            );
        }
    }

    /// Backs off a partition that failed, while the others continue. A connection failure affects them all
    /// and is returned.
    fn back_off_after(
        &self,
        outcome: Result<(), FetchError>,
        from: &Leader,
        followed: &Followed,
    ) -> Result<(), FetchError> {
        match outcome {
            Ok(()) | Err(FetchError::Peer(_)) => outcome,
            Err(error) => {
                self.back_off(from, followed, &error);
                Ok(())
            }
        }
    }

    fn back_off(&self, from: &Leader, followed: &Followed, error: &FetchError) {
        self.metrics.replication.fetch_failures.add(1);
        self.following.reporter.failed(&followed.health.borrow(), &followed.partition, from.id, error);
        let backoff_ns = self.config.replication.fetch_backoff.as_nanos() as u64;
        followed.rests_until_ns.set(host().now_ns() + backoff_ns);
    }
}

const END_STEP: Duration = Duration::from_millis(1);
/// How often to check again for a leader's address, or for a partition that is ready to fetch.
const LOOK_EVERY: Duration = Duration::from_millis(100);

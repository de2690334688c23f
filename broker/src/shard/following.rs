//! Copies of partitions that other brokers lead: each core fetches what is new of its own, in one session for each leader.
//!
//! A fetch says up to where this broker has a partition, and the leader counts on it. So it is sent when what came before is on stable
//! storage here.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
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
use crate::partition::Partition;
use crate::partition::follow::Wanted;
use crate::peer::{Peer, PeerError};

mod out_of_range;
mod session;

use session::Session;

/// What one core follows, by leader.
#[derive(Default)]
pub(crate) struct Following {
    leaders: RefCell<BTreeMap<i32, Rc<Leader>>>,
    /// Answers that are being taken in.
    taking: Cell<usize>,
}

/// Another broker, and what this core fetches from it.
#[derive(Default)]
struct Leader {
    partitions: RefCell<BTreeMap<PartitionId, Rc<Followed>>>,
}

struct Followed {
    partition: Rc<Partition>,
    /// After something went wrong with it.
    rests_until_ns: Cell<u64>,
}

/// The partitions of one fetch.
type Asked = BTreeMap<PartitionId, (Rc<Followed>, Wanted)>;

/// What a fetch came to.
#[derive(Debug, thiserror::Error)]
enum FollowError {
    #[error("{0}")]
    Peer(#[from] PeerError),
    #[error("{0}")]
    Session(ErrorCode),
    #[error("an answer that makes no sense: {0}")]
    Malformed(String),
}

impl Shard {
    /// A partition of this core is followed from a leader, or (None) from nobody any more.
    pub(super) fn follow_leader(
        self: &Rc<Self>,
        id: PartitionId,
        partition: &Rc<Partition>,
        leader: Option<i32>,
    ) {
        let mut leaders = self.following.leaders.borrow_mut();
        for (other, from) in leaders.iter() {
            if Some(*other) != leader {
                from.partitions.borrow_mut().remove(&id);
            }
        }
        let Some(leader) = leader else { return };
        let is_new = !leaders.contains_key(&leader);
        let from = leaders.entry(leader).or_default().clone();
        drop(leaders);
        let partition = partition.clone();
        from.partitions
            .borrow_mut()
            .entry(id)
            .or_insert_with(|| Rc::new(Followed { partition, rests_until_ns: Cell::new(0) }));
        if is_new {
            host().spawn(Class::Append, Box::pin(self.clone().fetch_from(leader, from)));
        }
    }

    /// A partition is this broker's no more.
    pub(super) fn follow_nobody(&self, id: PartitionId) {
        for from in self.following.leaders.borrow().values() {
            from.partitions.borrow_mut().remove(&id);
        }
    }

    /// As long as there is something to follow.
    async fn fetch_from(self: Rc<Self>, leader: i32, from: Rc<Leader>) {
        let mut session = Session::default();
        let mut peer: Option<Peer> = None;
        while !self.is_closing() && !from.partitions.borrow().is_empty() {
            let Some(address) = self.address_of(leader) else {
                host().sleep(LOOK_EVERY).await;
                continue;
            };
            let client_id = || format!("broker-{}-fetcher-{}", self.config.node_id, self.core);
            let known = peer.take().filter(|peer| *peer.address() == address);
            let mut asked = known.unwrap_or_else(|| {
                session = Session::default();
                Peer::new(address, client_id(), &self.credentials.borrow())
            });
            match self.fetch_once(&from, &mut session, &mut asked).await {
                Ok(()) => peer = Some(asked),
                Err(error) => {
                    tracing::debug!(leader, %error, "followers fetch nothing");
                    session = Session::default();
                    let is_fault = !matches!(error, FollowError::Session(_));
                    if is_fault {
                        host().sleep(self.config.replication.fetch_backoff).await;
                    } else {
                        peer = Some(asked);
                    }
                }
            }
        }
        // Order: nobody can have been added since the last look, or there would be one to follow.
        self.following.leaders.borrow_mut().remove(&leader);
    }

    /// Once the core closes: nothing more comes into logs that others lead.
    pub(super) async fn end_following(&self) {
        while self.following.taking.get() > 0 {
            host().sleep(END_STEP).await;
        }
    }

    /// Where a broker listens for others.
    pub(super) fn address_of(&self, broker: i32) -> Option<Address> {
        let image = self.image.borrow();
        let listener = &self.config.membership.as_ref()?.inter_broker_listener;
        let endpoint = image.brokers.get(&broker)?.endpoint(listener)?;
        Some(Address { host: endpoint.host.clone(), port: endpoint.port })
    }

    async fn fetch_once(
        self: &Rc<Self>,
        from: &Rc<Leader>,
        session: &mut Session,
        peer: &mut Peer,
    ) -> Result<(), FollowError> {
        let rules = &self.config.replication;
        let asked = self.ready_to_ask(from).await;
        let wanted: Vec<_> = asked.iter().map(|(id, (_, wanted))| (*id, *wanted)).collect();
        if wanted.is_empty() {
            host().sleep(LOOK_EVERY).await;
            return Ok(());
        }
        let request = session.request(&wanted, self.config.node_id, self.broker_epoch(), rules);
        let patience = rules.fetch_wait_max + rules.socket_timeout;
        let (version, body) = peer.ask_undecoded(&request, patience).await?;
        let answer = FetchResponseView::parse(&body, version)
            .map_err(|error| FollowError::Malformed(error.to_string()))?;
        if answer.error_code.is_err() {
            return Err(FollowError::Session(answer.error_code));
        }
        session.heard(answer.session_id, wanted);
        self.following.taking.set(self.following.taking.get() + 1);
        for topic in answer.topics() {
            let TopicKey::Id(topic_id) = topic.key else { continue };
            for found in topic.partitions {
                let id = PartitionId { topic: topic_id, index: found.index };
                let Some((followed, wanted)) = asked.get(&id) else { continue };
                self.count_throttled(Side::Follower, id, self.config.node_id, found.records_at.len());
                self.metrics.replicated_bytes.add(found.records_at.len() as u64);
                if followed.partition.log_as_asked(*wanted).is_none() {
                    // The leader would not say its high watermark a second time.
                    session.begin_anew();
                } else if let Err(why) = self.take(&followed.partition, *wanted, &found, peer).await {
                    self.let_rest(followed, &why);
                }
                // It may have become this broker's to lead while it was cut.
                if followed.partition.check_led().is_ok() {
                    self.follow_coordinator(id, true);
                }
            }
        }
        self.following.taking.set(self.following.taking.get() - 1);
        Ok(())
    }

    /// What to ask a leader for, once what came before is written.
    async fn ready_to_ask(&self, from: &Leader) -> Asked {
        let now_ns = host().now_ns();
        let is_due = |it: &Followed| it.rests_until_ns.get() <= now_ns;
        let is_busy = |it: &&Rc<Followed>| is_due(it) && it.partition.wanted().is_none();
        let busy: Vec<Rc<Followed>> = from.partitions.borrow().values().filter(is_busy).cloned().collect();
        for followed in busy.iter().take_while(|_| !self.is_closing()) {
            followed.partition.until_written().await;
            if followed.partition.wanted().is_none() {
                self.let_rest(followed, "its log takes nothing");
            }
        }
        // Order: after the last wait, so that each is asked for where it is led in the epoch that is named.
        let (partitions, node_id) = (from.partitions.borrow(), self.config.node_id);
        let due = partitions
            .iter()
            .filter(|(id, it)| is_due(it) && !self.is_throttled(Side::Follower, **id, node_id));
        due.filter_map(|(id, it)| Some((*id, (it.clone(), it.partition.wanted()?)))).collect()
    }

    /// Takes in what came for one partition.
    async fn take(
        self: &Rc<Self>,
        partition: &Rc<Partition>,
        asked: Wanted,
        found: &FetchedPartition<'_>,
        peer: &mut Peer,
    ) -> Result<(), String> {
        let Some(log) = partition.log_as_asked(asked).filter(|_| !self.is_closing()) else { return Ok(()) };
        match found.error_code {
            ErrorCode::NONE => partition.take_fetched(log, found).await,
            ErrorCode::OFFSET_OUT_OF_RANGE => self.restart(partition, asked, peer).await,
            error => Err(error.name().to_owned()),
        }
    }

    fn let_rest(&self, followed: &Followed, why: &str) {
        tracing::debug!(partition = %followed.partition.dir(), why, "not followed for a moment");
        let rest_ns = self.config.replication.fetch_backoff.as_nanos() as u64;
        followed.rests_until_ns.set(host().now_ns() + rest_ns);
    }
}

const END_STEP: Duration = Duration::from_millis(1);
/// How often it is looked for a leader's address, or for a log that can be opened.
const LOOK_EVERY: Duration = Duration::from_millis(100);

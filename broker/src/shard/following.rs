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

use super::{PartitionId, Shard};
use crate::config::membership::Address;
use crate::partition::Partition;
use crate::peer::{Peer, PeerError};

mod out_of_range;
mod session;
mod throttle;

use session::Session;
use throttle::Throttle;

/// What one core follows, by leader.
#[derive(Default)]
pub(crate) struct Following {
    leaders: RefCell<BTreeMap<i32, Rc<Leader>>>,
    /// Answers that are being taken in.
    taking: Cell<usize>,
    throttle: Throttle,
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
        let now_ns = host().now_ns();
        let followed: Vec<(PartitionId, Rc<Followed>)> = {
            let partitions = from.partitions.borrow();
            let is_ready = |(id, it): &(&PartitionId, &Rc<Followed>)| {
                it.rests_until_ns.get() <= now_ns && !self.is_held_up(**id)
            };
            let ready = partitions.iter().filter(is_ready);
            ready.map(|(id, it)| (*id, it.clone())).collect()
        };
        let (mut wanted, mut asked) = (Vec::with_capacity(followed.len()), BTreeMap::new());
        for (id, followed) in followed {
            match followed.partition.opened().await {
                Ok(log) => {
                    let it = followed.partition.wanted(&log);
                    asked.insert(id, (followed, it.offset));
                    wanted.push((id, it));
                }
                Err(_) => followed.rests_until_ns.set(now_ns + rules.fetch_backoff.as_nanos() as u64),
            }
        }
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
        let mut written = Vec::new();
        self.following.taking.set(self.following.taking.get() + 1);
        for topic in answer.topics() {
            let TopicKey::Id(topic_id) = topic.key else { continue };
            for found in topic.partitions {
                let id = PartitionId { topic: topic_id, index: found.index };
                let Some((followed, asked_offset)) = asked.get(&id) else { continue };
                self.count_throttled(id, found.records_at.len());
                self.metrics.replicated_bytes.add(found.records_at.len() as u64);
                if self.take(from, id, followed, (&found, *asked_offset), peer).await {
                    written.push(followed.partition.clone());
                }
            }
        }
        self.following.taking.set(self.following.taking.get() - 1);
        for partition in written {
            partition.until_written().await;
        }
        Ok(())
    }

    /// Takes in what came for one partition. True: there is something to write.
    async fn take(
        self: &Rc<Self>,
        from: &Leader,
        id: PartitionId,
        followed: &Followed,
        (found, asked_offset): (&FetchedPartition<'_>, i64),
        peer: &mut Peer,
    ) -> bool {
        let partition = &followed.partition;
        let taken = match found.error_code {
            // It has another leader, or went, while the answer was on its way; or its log is about to be closed.
            _ if self.is_closing() || !from.partitions.borrow().contains_key(&id) => return false,
            ErrorCode::NONE => partition.take_fetched(found, asked_offset).await,
            ErrorCode::OFFSET_OUT_OF_RANGE => self.restart(partition, peer).await.map(|()| false),
            error => Err(error.name().to_owned()),
        };
        taken.unwrap_or_else(|why| {
            tracing::debug!(partition = %partition.dir(), why, "not followed for a moment");
            let rest_ns = self.config.replication.fetch_backoff.as_nanos() as u64;
            followed.rests_until_ns.set(host().now_ns() + rest_ns);
            false
        })
    }
}

const END_STEP: Duration = Duration::from_millis(1);
/// How often it is looked for a leader's address, or for a log that can be opened.
const LOOK_EVERY: Duration = Duration::from_millis(100);

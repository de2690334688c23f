//! A share session that tracks the records it holds, and reports what each response proves to [`Deliveries`].
//!
//! Responses do not name the leader epoch, so the session reads the broker's metadata after each. It ends
//! when one of its epochs changes.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use protocol::error_code::ErrorCode;
use protocol::messages::metadata_request::MetadataRequestTopic;
use protocol::messages::share_fetch_request::AcknowledgementBatch;
use protocol::messages::{MetadataRequest, MetadataResponse, ShareFetchRequest};
use protocol::records::batch::batches;
use reactor::host;

use super::admin::Membership;
use super::deliveries::{Confirmation, Deliveries, Delivery, Hold, RecordId};
use super::session::{Acknowledgements, Partition, RENEW, ShareResponse, ShareSession};
use crate::client::{Client, check_error_code};
use crate::consumer::values;
use crate::node::host_of;

/// The acknowledge type of each record.
pub(super) type Decisions = BTreeMap<RecordId, i8>;
type LeaderEpochs = BTreeMap<Partition, i32>;

#[derive(Clone, Copy, Debug)]
pub(super) enum Api {
    Fetch,
    Acknowledge,
}

pub(super) struct CheckedSession {
    session: ShareSession,
    broker: SocketAddr,
    topics: &'static [&'static str],
    member_id: String,
    /// The session's partitions, with their epochs at its start.
    leader_epochs: LeaderEpochs,
    locks: BTreeMap<RecordId, Lock>,
    deliveries: Rc<Deliveries>,
}

struct Lock {
    delivery: Delivery,
    received_ns: u64,
    /// The earliest time at which the broker may let the lock expire.
    expires_ns: u64,
}

/// A request and its response.
struct Exchange {
    sent_ns: u64,
    received_ns: u64,
    response: ShareResponse,
    /// The partitions whose leader epoch is provably unchanged.
    unchanged: LeaderEpochs,
}

impl CheckedSession {
    /// Returns `None` if the broker leads none of the member's partitions.
    pub(super) async fn connect(
        broker: SocketAddr,
        topics: &'static [&'static str],
        membership: &Membership,
        deliveries: Rc<Deliveries>,
    ) -> io::Result<Option<Self>> {
        let (member_id, locks) = (membership.member_id.clone(), BTreeMap::new());
        let mut session = ShareSession::connect(broker, &member_id).await?;
        let mut leader_epochs = leader_epochs(&mut session.client, broker, topics).await?;
        leader_epochs.retain(|partition, _| membership.assignment.contains(partition));
        let is_leader = !leader_epochs.is_empty();
        Ok(is_leader.then_some(Self { session, broker, topics, member_id, leader_epochs, locks, deliveries }))
    }

    pub(super) fn set_version(&mut self, version: i16) {
        self.session.version = version;
    }

    /// The records that were delivered and not yet acknowledged. Their locks may have expired.
    pub(super) fn held(&self) -> impl Iterator<Item = (RecordId, &Delivery)> {
        self.locks.iter().map(|(record, lock)| (*record, &lock.delivery))
    }

    pub(super) async fn send(
        &mut self,
        api: Api,
        decisions: &Decisions,
        adjust: impl FnOnce(ShareFetchRequest) -> ShareFetchRequest,
    ) -> io::Result<()> {
        let request = adjust(self.session.request(self.acknowledgements(decisions)));
        tracing::debug!(%self.broker, ?api, ?request);
        let exchange = self.exchange(api, &request).await.inspect_err(|_| {
            decisions.iter().for_each(|(record, it)| self.deliveries.observe_attempt(*record, *it));
        })?;
        self.observe_holds(&exchange);
        self.observe_acknowledgements(&exchange, decisions);
        self.observe_deliveries(&exchange);
        if exchange.unchanged != self.leader_epochs {
            return Err(io::Error::other("a leader epoch may have changed"));
        }
        exchange.response.partitions.values().try_for_each(|it| check_error_code(it.error_code))
    }

    /// Merges adjacent records into batches. The session's first request also names its partitions.
    fn acknowledgements(&self, decisions: &Decisions) -> Acknowledgements {
        let added = self.leader_epochs.keys().filter(|_| self.session.epoch == 0);
        let mut all: Acknowledgements = added.map(|partition| (*partition, Vec::new())).collect();
        for (&(partition, offset), &acknowledge_type) in decisions {
            let batches = all.entry(partition).or_default();
            let adjacent = batches.pop_if(|it| it.last_offset + 1 == offset);
            let mut batch =
                adjacent.unwrap_or(AcknowledgementBatch { first_offset: offset, ..Default::default() });
            batch.last_offset = offset;
            batch.acknowledge_types.push(acknowledge_type);
            batches.push(batch);
        }
        for types in all.values_mut().flatten().map(|it| &mut it.acknowledge_types) {
            if types.iter().all(|it| *it == types[0]) {
                types.truncate(1);
            }
        }
        all
    }

    async fn exchange(&mut self, api: Api, request: &ShareFetchRequest) -> io::Result<Exchange> {
        let sent_ns = host().now_ns();
        let response = match api {
            Api::Fetch => self.session.fetch(request).await?,
            Api::Acknowledge => self.session.acknowledge(request).await?,
        };
        let received_ns = host().now_ns();
        for (partition, it) in &response.partitions {
            tracing::debug!(self.member_id, ?partition, it.error_code, it.acknowledge_error_code, ?it.acquired_records);
        }
        assert!(response.error.is_none(), "the session of {} failed: {}", self.member_id, response.error);
        let mut unchanged =
            leader_epochs(&mut self.session.client, self.broker, self.topics).await.unwrap_or_default();
        unchanged.retain(|partition, epoch| self.leader_epochs.get(partition) == Some(epoch));
        Ok(Exchange { sent_ns, received_ns, response, unchanged })
    }

    fn observe_holds(&self, exchange: &Exchange) {
        for (record, lock) in &self.locks {
            let Some(&leader_epoch) = exchange.unchanged.get(&record.0) else { continue };
            let during_ns = lock.received_ns..lock.expires_ns.min(exchange.sent_ns);
            let (member_id, requested_ns) = (self.member_id.clone(), lock.delivery.requested_ns);
            self.deliveries.observe_hold(*record, Hold { member_id, leader_epoch, requested_ns, during_ns });
        }
    }

    fn observe_acknowledgements(&mut self, exchange: &Exchange, decisions: &Decisions) {
        // One expired lock fails all acknowledgements of its partition.
        let mut intact = exchange.unchanged.clone();
        for (partition, _) in decisions.keys().filter(|it| self.locks[it].expires_ns <= exchange.received_ns)
        {
            intact.remove(partition);
        }
        for (&record, &acknowledge_type) in decisions {
            let lock = self.locks.remove(&record).expect("only held records are acknowledged");
            let result = exchange.response.partitions.get(&record.0).expect("acknowledgements get a result");
            let (error, is_intact) =
                (ErrorCode(result.acknowledge_error_code), intact.contains_key(&record.0));
            if matches!(error, ErrorCode::INVALID_RECORD_STATE | ErrorCode::INVALID_REQUEST) {
                assert!(!is_intact, "{} lost a lock near {record:?} early: {error}", self.member_id);
                continue;
            }
            self.deliveries.observe_attempt(record, acknowledge_type);
            if check_error_code(error.0).is_err() {
                continue;
            }
            if acknowledge_type != RENEW {
                let confirmation = Confirmation {
                    received_ns: exchange.received_ns,
                    acknowledge_type,
                    count: lock.delivery.count,
                };
                self.deliveries.observe_confirmation(record, confirmation);
            } else if is_intact {
                self.locks.insert(record, Lock { expires_ns: exchange.lock_expiry_ns(), ..lock });
            }
        }
    }

    fn observe_deliveries(&mut self, exchange: &Exchange) {
        for (&partition, found) in &exchange.response.partitions {
            let mut sent = BTreeMap::new();
            for batch in batches(&found.records).map_while(Result::ok).filter(|it| !it.is_control()) {
                sent.extend(values(&batch));
            }
            for range in &found.acquired_records {
                for offset in range.first_offset..=range.last_offset {
                    let delivery = Delivery {
                        requested_ns: exchange.sent_ns,
                        value: sent.get(&offset).copied(),
                        count: range.delivery_count,
                    };
                    self.deliveries.observe_delivery((partition, offset), delivery);
                    let (received_ns, expires_ns) = (exchange.received_ns, exchange.lock_expiry_ns());
                    self.locks.insert((partition, offset), Lock { delivery, received_ns, expires_ns });
                }
            }
        }
    }
}

impl Exchange {
    /// The broker's clock counts whole milliseconds, so a lock may be up to one shorter.
    fn lock_expiry_ns(&self) -> u64 {
        let lock_ms = u64::try_from(self.response.lock_ms - 1).expect("the response has the lock duration");
        self.sent_ns + lock_ms * 1_000_000
    }
}

/// The partitions that the broker believes it leads.
async fn leader_epochs(client: &mut Client, broker: SocketAddr, topics: &[&str]) -> io::Result<LeaderEpochs> {
    let topic = |name: &&str| MetadataRequestTopic { name: Some((*name).to_owned()), ..Default::default() };
    let request = MetadataRequest { topics: Some(topics.iter().map(topic).collect()), ..Default::default() };
    let response: MetadataResponse = client.call(12, &request).await?;
    let epochs = response.topics.iter().flat_map(|topic| {
        let led = topic.partitions.iter().filter(|it| host_of(it.leader_id) == broker.ip());
        led.map(|it| ((topic.topic_id, it.partition_index), it.leader_epoch))
    });
    Ok(epochs.collect())
}

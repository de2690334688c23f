//! The best that a client can do, which shows how long the cluster itself holds writes up. It has one
//! idempotent `acks=all` record in flight per partition, and resends it once any broker names a later leader.

use std::cell::{Cell, RefCell};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use protocol::messages::{ProduceRequest, ProduceResponse};
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use reactor::host;

use crate::client::{Client, check_error_code, with_timeout};
use crate::clients::{Clients, TOPIC, retry_until_ok};
use crate::history::{History, Value};
use crate::producer::produce_request;

pub(crate) struct IdealClient {
    /// In the order of their ids, from 1.
    brokers: Rc<[SocketAddr]>,
    history: Rc<History>,
    partitions: Vec<Writes>,
    /// The time between an acknowledgement and the next record.
    interval: Cell<Duration>,
    /// How often the client looks for new leaders.
    refresh: Duration,
    is_stopping: Rc<Cell<bool>>,
}

#[derive(Default)]
struct Writes {
    /// The highest leader epoch that a broker has named, and its leader.
    leader: Cell<(i32, i32)>,
    /// When the record in flight was first sent.
    waiting_since_ns: Cell<Option<u64>>,
    /// When each earlier record was first sent, and acknowledged.
    acknowledged: RefCell<Vec<(u64, u64)>>,
}

/// The producer in the values of the client's records.
pub(crate) const IDEAL_PRODUCER: u32 = 1000;

impl IdealClient {
    /// Writes to every partition of [`TOPIC`] until the clients are told to finish.
    pub(crate) fn start(clients: &Clients, interval: Duration, refresh: Duration) -> Rc<Self> {
        let this = Rc::new(Self {
            brokers: clients.brokers.clone(),
            history: clients.history.clone(),
            partitions: (0..clients.partitions).map(|_| Writes::default()).collect(),
            interval: Cell::new(interval),
            refresh,
            is_stopping: clients.is_stopping.clone(),
        });
        for &broker in clients.brokers.iter() {
            let this = this.clone();
            clients.process.spawn(0, retry_until_ok(async move || this.watch_leaders(broker).await));
        }
        (0..clients.partitions).for_each(|partition| clients.spawn(this.clone().write(partition)));
        this
    }

    pub(crate) fn set_interval(&self, interval: Duration) {
        self.interval.set(interval);
    }

    /// Whether every partition has acknowledged a record that was first sent after this time.
    pub(crate) fn has_written_since(&self, since_ns: u64) -> bool {
        self.partitions.iter().all(|it| it.acknowledged.borrow().last().is_some_and(|last| last.0 > since_ns))
    }

    /// The sorted latencies of the records in flight since this time, including one that still waits.
    pub(crate) fn latencies(&self, partition: usize, since_ns: u64, now_ns: u64) -> Vec<Duration> {
        let writes = &self.partitions[partition];
        let waiting = writes.waiting_since_ns.get().map(|sent_ns| (sent_ns, now_ns));
        let acknowledged = writes.acknowledged.borrow();
        let recent = acknowledged.iter().chain(&waiting).filter(|(_, end_ns)| *end_ns >= since_ns);
        let mut latencies: Vec<_> =
            recent.map(|(sent_ns, end_ns)| Duration::from_nanos(end_ns - sent_ns)).collect();
        latencies.sort_unstable();
        latencies
    }

    /// Asks only while a record waits, which saves most of a run's requests.
    async fn watch_leaders(&self, broker: SocketAddr) -> io::Result<()> {
        let mut client = Client::connect(broker, "ideal").await?;
        loop {
            match self.partitions.iter().filter_map(|it| it.waiting_since_ns.get()).min() {
                None if self.is_stopping.get() => return Ok(()),
                Some(since_ns) if Duration::from_nanos(host().now_ns() - since_ns) > self.refresh / 2 => {
                    for it in client.metadata(TOPIC).await?.topics.iter().flat_map(|it| &it.partitions) {
                        let leader = &self.partitions[it.partition_index as usize].leader;
                        leader.update(|known| known.max((it.leader_epoch, it.leader_id)));
                    }
                }
                _ => {}
            }
            host().sleep(self.refresh).await;
        }
    }

    async fn write(self: Rc<Self>, partition: i32) {
        let (writes, mut client) = (&self.partitions[partition as usize], None);
        for number in (0..u32::MAX).take_while(|_| !self.is_stopping.get()) {
            let (value, sent_ns) = (Value { producer: IDEAL_PRODUCER, number }, host().now_ns());
            let request = request(partition, value);
            writes.waiting_since_ns.set(Some(sent_ns));
            let offset = loop {
                match self.send_to_leader(writes, &mut client, &request).await {
                    Ok(offset) => break offset,
                    Err(error) => tracing::debug!(partition, number, leader = ?writes.leader.get(), %error),
                }
                host().sleep(self.refresh / 2).await;
            };
            self.history.observe_record(partition, offset, value);
            writes.waiting_since_ns.take();
            writes.acknowledged.borrow_mut().push((sent_ns, host().now_ns()));
            host().sleep(self.interval.get()).await;
        }
    }

    /// Returns the record's offset. `kept` is the connection of the last success, with its broker's id.
    async fn send_to_leader(
        &self,
        writes: &Writes,
        kept: &mut Option<(i32, Client)>,
        request: &ProduceRequest,
    ) -> io::Result<i64> {
        let (epoch, leader) = writes.leader.get();
        let at = usize::try_from(leader - 1).map_err(|_| ErrorKind::HostUnreachable)?;
        let mut sending = pin!(async {
            let mut client = match kept.take() {
                Some((id, client)) if id == leader => client,
                _ => Client::connect(self.brokers[at], "ideal").await?,
            };
            client.send(PRODUCE, request).await?;
            let response: ProduceResponse = client.receive(TIMEOUT).await?;
            let response = &response.responses[0].partition_responses[0];
            check_error_code(response.error_code)?;
            *kept = Some((leader, client));
            Ok(response.base_offset)
        });
        while writes.leader.get() == (epoch, leader) {
            if let Ok(result) = with_timeout(self.refresh, sending.as_mut()).await {
                return result;
            }
        }
        Err(io::Error::other("the leader has changed"))
    }
}

fn request(partition: i32, value: Value) -> ProduceRequest {
    let base_sequence = value.number as i32;
    let header =
        BatchHeader { producer_id: PRODUCER_ID, producer_epoch: 0, base_sequence, ..BatchHeader::default() };
    let mut batch = BatchBuilder::new(header);
    batch.append(host().wall_ms(), None, Some(&value.to_bytes()), &[]).expect("a small batch");
    let request = produce_request((TOPIC, partition), batch.build().expect("a small batch").into());
    ProduceRequest { timeout_ms: TIMEOUT.as_millis() as i32, ..request }
}

const PRODUCE: i16 = 9;
/// Above every id that a run allocates.
const PRODUCER_ID: i64 = 1 << 40;
/// The default of real clients.
const TIMEOUT: Duration = Duration::from_secs(30);

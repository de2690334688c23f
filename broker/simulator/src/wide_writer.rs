//! Writes to many partitions in rounds, with one request for each leader, as a real producer does. A round ends
//! when all its partitions have acknowledged, so its duration is the longest wait of any write.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::messages::produce_response::PartitionProduceResponse;
use protocol::messages::{ProduceRequest, ProduceResponse};
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use reactor::host;

use crate::client::{Client, check_error_code, with_timeout};
use crate::clients::Clients;

/// The manual's `request.timeout.ms` for failover.
pub(crate) const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for a broker that any other can replace.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_millis(50);
pub(crate) const BACKOFF: Duration = Duration::from_millis(20);
const PRODUCE: i16 = 9;

/// Times a client's operations, which follow each other.
#[derive(Default)]
pub(crate) struct Waits {
    since_ns: Cell<Option<u64>>,
    longest_ns: Cell<u64>,
    count: Cell<u64>,
}

impl Waits {
    pub(crate) async fn time(&self, operation: impl Future<Output = ()>) {
        let since_ns = host().now_ns();
        self.since_ns.set(Some(since_ns));
        operation.await;
        self.since_ns.take();
        self.longest_ns.update(|it| it.max(host().now_ns() - since_ns));
        self.count.update(|it| it + 1);
    }

    pub(crate) fn count(&self) -> u64 {
        self.count.get()
    }

    /// The longest since the last call, including one that still lasts.
    pub(crate) fn take_longest_ms(&self, now_ns: u64) -> u64 {
        self.longest_ns.take().max(now_ns - self.since_ns.get().unwrap_or(now_ns)) / 1_000_000
    }
}

pub(crate) struct WideWriter {
    /// In the order of their ids, from 1.
    brokers: Rc<[SocketAddr]>,
    topic: &'static str,
    acks: i16,
    partitions: RefCell<BTreeMap<i32, Written>>,
    idle: RefCell<BTreeMap<i32, Client>>,
    interval: Cell<Duration>,
    pub(crate) rounds: Waits,
    /// The acknowledged records whose offsets were assigned again.
    lost: Cell<u64>,
}

#[derive(Default)]
struct Written {
    /// The highest leader epoch that a broker has named, and its leader.
    leader: (i32, i32),
    end_offset: i64,
    is_due: bool,
}

impl WideWriter {
    /// Writes until the clients are told to finish.
    pub(crate) fn start(
        clients: &Clients,
        topic: &'static str,
        partitions: impl Iterator<Item = i32>,
        acks: i16,
    ) -> Rc<Self> {
        let this = Rc::new(Self {
            brokers: clients.brokers.clone(),
            topic,
            acks,
            partitions: RefCell::new(partitions.map(|index| (index, Written::default())).collect()),
            idle: RefCell::default(),
            interval: Cell::new(Duration::from_millis(500)),
            rounds: Waits::default(),
            lost: Cell::new(0),
        });
        let (writer, is_stopping) = (this.clone(), clients.is_stopping.clone());
        clients.spawn(async move {
            while !is_stopping.get() {
                writer.rounds.time(writer.write_round()).await;
                host().sleep(writer.interval.get()).await;
            }
        });
        this
    }

    /// Sets the time between rounds, and returns the previous one.
    pub(crate) fn replace_interval(&self, interval: Duration) -> Duration {
        self.interval.replace(interval)
    }

    pub(crate) fn lost(&self) -> u64 {
        self.lost.get()
    }

    async fn write_round(&self) {
        self.partitions.borrow_mut().values_mut().for_each(|it| it.is_due = true);
        loop {
            let mut by_leader = BTreeMap::<i32, Vec<i32>>::new();
            for (index, it) in self.partitions.borrow().iter().filter(|(_, it)| it.is_due) {
                by_leader.entry(it.leader.1).or_default().push(*index);
            }
            join_all(by_leader.iter().map(|(leader, indexes)| self.write(*leader, indexes))).await;
            if self.partitions.borrow().values().all(|it| !it.is_due) {
                return;
            }
            host().sleep(BACKOFF).await;
            while !matches!(with_timeout(LOOKUP_TIMEOUT, self.find_leaders()).await, Ok(Ok(()))) {
                host().sleep(BACKOFF).await;
            }
        }
    }

    async fn find_leaders(&self) -> io::Result<()> {
        let response = Client::connect_to_any(&self.brokers, "wide").await?.metadata(self.topic).await?;
        for it in response.topics.iter().flat_map(|topic| &topic.partitions) {
            if let Some(written) = self.partitions.borrow_mut().get_mut(&it.partition_index) {
                written.leader = written.leader.max((it.leader_epoch, it.leader_id));
            }
        }
        Ok(())
    }

    async fn write(&self, leader: i32, indexes: &[i32]) -> io::Result<()> {
        let at = usize::try_from(leader - 1).map_err(io::Error::other)?;
        let idle = self.idle.borrow_mut().remove(&leader);
        let mut client = match idle {
            Some(client) => client,
            None => Client::connect(self.brokers[at], "wide").await?,
        };
        client.send(PRODUCE, &self.request(indexes)).await?;
        let response: ProduceResponse =
            with_timeout(SHORT_TIMEOUT, client.receive(2 * SHORT_TIMEOUT)).await??;
        response.responses[0].partition_responses.iter().for_each(|it| self.record(it));
        self.idle.borrow_mut().insert(leader, client);
        Ok(())
    }

    fn request(&self, indexes: &[i32]) -> ProduceRequest {
        let mut batch = BatchBuilder::new(BatchHeader::default());
        batch.append(host().wall_ms(), None, None, &[]).expect("a small batch");
        let records = Some(batch.build().expect("a small batch").into());
        let partition_data =
            indexes.iter().map(|&index| PartitionProduceData { index, records: records.clone() }).collect();
        let topic = TopicProduceData { name: self.topic.to_owned(), partition_data, ..Default::default() };
        ProduceRequest {
            transactional_id: None,
            acks: self.acks,
            timeout_ms: 30_000,
            topic_data: vec![topic],
        }
    }

    fn record(&self, response: &PartitionProduceResponse) {
        let mut partitions = self.partitions.borrow_mut();
        let written = partitions.get_mut(&response.index).expect("the partition was requested");
        if check_error_code(response.error_code).is_ok() {
            self.lost.update(|it| it + (written.end_offset - response.base_offset).max(0).unsigned_abs());
            (written.end_offset, written.is_due) = (response.base_offset + 1, false);
        }
    }
}

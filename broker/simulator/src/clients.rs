//! Everybody who uses the brokers of a run, and what they find in the end.

use std::cell::Cell;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use reactor::host;
use storage::disk::memory::Random;

use crate::client::Client;
use crate::consumer::{Consumer, fetch};
use crate::history::{History, Value};
use crate::process::Process;
use crate::producer::Producer;
use crate::world::World;

const TOPIC: &str = "orders";

pub(crate) struct Clients {
    world: World,
    pub(crate) process: Rc<Process>,
    brokers: Rc<[SocketAddr]>,
    partitions: i32,
    history: Rc<History>,
    /// Producers that never write twice, each with its partition.
    idempotent: Vec<(i32, u32)>,
    /// They begin nothing new.
    is_over: Rc<Cell<bool>>,
    /// How many have not ended.
    busy: Rc<Cell<usize>>,
}

impl Clients {
    pub(crate) fn new(world: &World, brokers: &[SocketAddr], partitions: i32, history: History) -> Self {
        Self {
            world: world.clone(),
            process: Process::start(world, "clients", IpAddr::V4(Ipv4Addr::new(10, 0, 1, 1)), 1, &[]),
            brokers: brokers.into(),
            partitions,
            history: Rc::new(history),
            idempotent: Vec::new(),
            is_over: Rc::default(),
            busy: Rc::default(),
        }
    }

    /// Asks whoever decides until the topic is there.
    pub(crate) fn create_topic(&self, from: SocketAddr, replicas: i16, settings: &[(&str, &str)]) {
        let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
            name: (*name).to_owned(),
            value: Some((*value).to_owned()),
        };
        let topic = CreatableTopic {
            name: TOPIC.to_owned(),
            num_partitions: self.partitions,
            replication_factor: replicas,
            configs: settings.iter().map(config).collect(),
            ..CreatableTopic::default()
        };
        self.spawn(create_topic(from, topic));
        assert!(self.are_done_within(PATIENCE), "no topic can be created");
    }

    pub(crate) fn begin(&mut self, random: &mut Random) {
        for number in 0..2 + random.below(3) as u32 {
            let producer = Producer {
                number,
                brokers: self.brokers.clone(),
                topic: TOPIC.to_owned(),
                partition: random.below(self.partitions as u64) as i32,
                is_idempotent: !random.one_in(3),
                random: random.fork(),
                history: self.history.clone(),
                is_over: self.is_over.clone(),
            };
            if producer.is_idempotent {
                self.idempotent.push((producer.partition, number));
            }
            self.spawn(producer.run());
        }
        for number in 0..1 + random.below(2) as u32 {
            let consumer = Consumer {
                number,
                brokers: self.brokers.clone(),
                topic: TOPIC.to_owned(),
                partition: random.below(self.partitions as u64) as i32,
                random: random.fork(),
                history: self.history.clone(),
                is_over: self.is_over.clone(),
            };
            self.spawn(consumer.run());
        }
    }

    fn spawn(&self, work: impl Future<Output = ()> + 'static) {
        let busy = self.busy.clone();
        busy.set(busy.get() + 1);
        self.process.spawn(0, async move {
            work.await;
            busy.set(busy.get() - 1);
        });
    }

    /// They finish what they have begun.
    pub(crate) fn finish(&self) {
        self.is_over.set(true);
    }

    pub(crate) fn are_done_within(&self, patience: Duration) -> bool {
        self.world.run_until(patience, || self.busy.get() == 0)
    }

    /// Reads every log from one of the brokers, and compares it with all that was ever said.
    pub(crate) fn check(&self, from: SocketAddr) {
        for partition in 0..self.partitions {
            let log = Rc::new(Cell::new(None));
            let (found, history) = (log.clone(), self.history.clone());
            self.spawn(async move { found.set(Some(read_all(from, partition, &history).await)) });
            assert!(self.are_done_within(PATIENCE), "partition {partition} cannot be read from {from}");
            let log = log.take().expect("it was read");
            let its = self.idempotent.iter().filter(|(of, _)| *of == partition);
            let idempotent: Vec<u32> = its.map(|(_, producer)| *producer).collect();
            self.history.check(partition, &log, &idempotent);
            self.world.tell(format_args!("partition {partition} has {} records at {from}", log.len()));
        }
    }
}

async fn create_topic(from: SocketAddr, topic: CreatableTopic) {
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 3000, ..Default::default() };
    loop {
        let asked = async {
            let mut client = Client::connect(from, "admin").await?;
            client.ask::<_, CreateTopicsResponse>(CREATE_TOPICS, &request).await
        };
        let answer = asked.await;
        tracing::debug!(?answer, "a topic is asked for");
        if answer.is_ok_and(|answer| [0, TOPIC_ALREADY_EXISTS].contains(&answer.topics[0].error_code)) {
            return;
        }
        host().sleep(Duration::from_millis(50)).await;
    }
}

/// From the first record to the last that anybody was told of.
async fn read_all(from: SocketAddr, partition: i32, history: &History) -> Vec<Value> {
    let mut log = Vec::new();
    loop {
        let reading = async {
            let mut client = Client::connect(from, "reader").await?;
            loop {
                let read = fetch(&mut client, history, (TOPIC, partition), log.len() as i64, 0).await?;
                log.extend_from_slice(&read);
                if read.is_empty() && log.len() as i64 >= history.end(partition) {
                    return std::io::Result::Ok(());
                }
                if read.is_empty() {
                    host().sleep(Duration::from_millis(50)).await;
                }
            }
        };
        let read = reading.await;
        tracing::debug!(partition, records = log.len(), ?read);
        if read.is_ok() {
            return log;
        }
        host().sleep(Duration::from_millis(50)).await;
    }
}

const PATIENCE: Duration = Duration::from_secs(120);
const CREATE_TOPICS: i16 = 5;
const TOPIC_ALREADY_EXISTS: i16 = 36;

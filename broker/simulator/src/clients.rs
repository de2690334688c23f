//! All clients of a simulation run, and the final checks of what they can read.

use std::cell::Cell;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use reactor::host;
use storage::disk::memory::Random;

use crate::client::{Client, CoordinatorType};
use crate::committed::CommittedReader;
use crate::consumer::{Consumer, fetch, stable_offset};
use crate::events::{EVENTS, EventLog, Events};
use crate::history::{History, Value};
use crate::leader_client::{ACKS_ALL, LeaderClient};
use crate::ledger::{LEDGER, Ledger};
use crate::member::Member;
use crate::process::Process;
use crate::producer::{Producer, produce_request};
use crate::transactional::{Session, TransactionalProducer, Versions, name_of};
use crate::users::{USERS, Users, read_table};
use crate::world::World;

pub(crate) const TOPIC: &str = "orders";
/// Nothing is appended to it after the start, so no write makes a replica notice that its files are gone.
pub(crate) const ARCHIVE: &str = "archive";

pub(crate) struct Clients {
    world: World,
    pub(crate) process: Rc<Process>,
    pub(crate) brokers: Rc<[SocketAddr]>,
    pub(crate) partitions: i32,
    pub(crate) history: Rc<History>,
    /// The idempotent producers, as (partition, producer number).
    idempotent: Vec<(i32, u32)>,
    pub(crate) ledger: Rc<Ledger>,
    /// The number of transactional producers.
    transactional: u32,
    events: Option<Rc<Events>>,
    users: Option<Rc<Users>>,
    /// Once set, clients start no new work.
    pub(crate) is_stopping: Rc<Cell<bool>>,
    /// The number of client tasks that are still running.
    running_tasks: Rc<Cell<usize>>,
}

impl Clients {
    pub(crate) fn new(world: &World, brokers: &[SocketAddr], partitions: i32, history: History) -> Self {
        Self {
            world: world.clone(),
            process: world.start_process("clients", IpAddr::V4(Ipv4Addr::new(10, 0, 1, 1)), 1, &[]),
            brokers: brokers.into(),
            partitions,
            history: Rc::new(history),
            idempotent: Vec::new(),
            ledger: Rc::default(),
            transactional: 0,
            events: None,
            users: None,
            is_stopping: Rc::default(),
            running_tasks: Rc::default(),
        }
    }

    /// Creates the topics, retrying until they exist.
    pub(crate) fn create_topics(&self, from: SocketAddr, replicas: i16, settings: &[(&str, &str)]) {
        for name in [LEDGER, TOPIC] {
            self.spawn(create_topic(from, topic(name, self.partitions, replicas, settings)));
        }
        assert!(self.are_done_within(TIMEOUT), "timed out creating the topics");
    }

    /// Creates topics whose records are deleted, compacted, or written only once, and starts their writers.
    pub(crate) fn start_cleaned_topics(&mut self, from: SocketAddr, replicas: i16, random: &mut Random) {
        let min_isr = ("min.insync.replicas", ["1", "2"][random.below(2) as usize]);
        let small = [min_isr, ("segment.ms", "1000"), ("file.delete.delay.ms", "1000")];
        let retention = [("retention.ms", "-1"), ("retention.ms", "3000"), ("retention.bytes", "1000")];
        let retention = retention[random.below(4).saturating_sub(1) as usize];
        let compaction = [
            ("cleanup.policy", "compact"),
            ("delete.retention.ms", "3000"),
            ("min.cleanable.dirty.ratio", "0.01"),
        ];
        self.spawn(create_topic(from, topic(EVENTS, 1, replicas, &[&small[..], &[retention]].concat())));
        self.spawn(create_topic(from, topic(USERS, 1, replicas, &[&small[..], &compaction].concat())));
        self.spawn(create_topic(from, topic(ARCHIVE, 1, replicas, &[])));
        let client = |topic| LeaderClient::new(self.brokers.clone(), topic);
        let mut archive = client(ARCHIVE);
        self.wait_for(ARCHIVE, async move {
            while archive.produce(&[(None, Some(b"old".to_vec()))], ACKS_ALL).await.is_none() {}
        });
        let (events, users) = (Rc::new(Events::new(retention.1 != "-1")), Rc::new(Users::default()));
        self.spawn(events.clone().write(client(EVENTS), random.fork(), self.is_stopping.clone()));
        self.spawn(users.clone().write(client(USERS), random.fork(), self.is_stopping.clone()));
        (self.events, self.users) = (Some(events), Some(users));
    }

    pub(crate) fn start(&mut self, random: &mut Random) {
        self.start_producers(random);
        self.start_consumers(random);
        self.start_transactions(random);
    }

    fn start_producers(&mut self, random: &mut Random) {
        for number in 0..2 + random.below(3) as u32 {
            let producer = Producer {
                number,
                brokers: self.brokers.clone(),
                topic: TOPIC.to_owned(),
                partition: random.below(self.partitions as u64) as i32,
                leader_epoch: 0,
                is_idempotent: !random.one_in(3),
                random: random.fork(),
                history: self.history.clone(),
                is_stopping: self.is_stopping.clone(),
            };
            if producer.is_idempotent {
                self.idempotent.push((producer.partition, number));
            }
            self.spawn(producer.run());
        }
    }

    fn start_consumers(&self, random: &mut Random) {
        for number in 0..1 + random.below(2) as u32 {
            let consumer = Consumer {
                number,
                brokers: self.brokers.clone(),
                topic: TOPIC.to_owned(),
                partition: random.below(self.partitions as u64) as i32,
                leader_epoch: 0,
                random: random.fork(),
                history: self.history.clone(),
                is_stopping: self.is_stopping.clone(),
            };
            self.spawn(consumer.run());
        }
        for _ in 0..2 {
            let member = Member {
                brokers: self.brokers.clone(),
                topic: TOPIC.to_owned(),
                random: random.fork(),
                history: self.history.clone(),
                is_stopping: self.is_stopping.clone(),
            };
            self.spawn(member.run());
        }
    }

    fn start_transactions(&mut self, random: &mut Random) {
        self.transactional = 2 + random.below(2) as u32;
        for number in 0..self.transactional {
            let producer = TransactionalProducer {
                number,
                brokers: self.brokers.clone(),
                partitions: self.partitions,
                versions: Versions::any(random),
                random: random.fork(),
                ledger: self.ledger.clone(),
                is_stopping: self.is_stopping.clone(),
                session: Session::default(),
            };
            self.spawn(producer.run());
        }
        let mut reader = CommittedReader::new(0, self.history.clone(), self.ledger.clone());
        let (brokers, is_stopping, mut epoch) = (self.brokers.clone(), self.is_stopping.clone(), 0);
        self.spawn(retry_until_ok(async move || {
            epoch = reader.leader_epoch().max(epoch);
            let mut client = Client::connect_to_leader(&brokers, (LEDGER, 0), &mut epoch, "reader").await?;
            while !is_stopping.get() {
                reader.read(&mut client, 1000).await?;
            }
            Ok(())
        }));
    }

    /// Runs a client task to completion. No other client may be running.
    pub(crate) fn wait_for<T: 'static>(&self, what: &str, work: impl Future<Output = T> + 'static) -> T {
        let done = Rc::new(Cell::new(None));
        let result = done.clone();
        self.spawn(async move { result.set(Some(work.await)) });
        assert!(self.are_done_within(TIMEOUT), "a client timed out waiting for {what}");
        done.take().expect("the task has finished")
    }

    /// Sends one record to the topic's first partition with `acks=0`. The record may be lost.
    pub(crate) fn send_unacknowledged(&self, broker: SocketAddr, topic: &'static str, value: Vec<u8>) {
        self.spawn(async move {
            let mut batch = BatchBuilder::new(BatchHeader::default());
            batch.append(host().wall_ms(), None, Some(&value), &[]).expect("a small batch");
            let request = produce_request((topic, 0), batch.build().expect("a small batch").into());
            if let Ok(mut client) = Client::connect(broker, "unacknowledged").await {
                let _ = client.send_unacknowledged(request).await;
                // A broker may drop the requests of a connection that has closed.
                host().sleep(Duration::from_secs(1)).await;
            }
        });
    }

    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + 'static) {
        let running_tasks = self.running_tasks.clone();
        running_tasks.set(running_tasks.get() + 1);
        self.process.spawn(0, async move {
            work.await;
            running_tasks.set(running_tasks.get() - 1);
        });
    }

    /// Makes the clients stop once their work in flight is complete.
    pub(crate) fn finish(&self) {
        self.is_stopping.set(true);
    }

    pub(crate) fn are_done(&self) -> bool {
        self.running_tasks.get() == 0
    }

    pub(crate) fn are_done_within(&self, timeout: Duration) -> bool {
        self.world.run_until(timeout, || self.are_done())
    }

    /// Checks the `events` topic. `since_epoch` is the leader epoch of its last unclean election.
    pub(crate) fn check_events(&self, since_epoch: i32) {
        let Some(events) = &self.events else { return };
        let brokers = self.brokers.clone();
        events.check(
            &self.wait_for(EVENTS, retry_until_ok(async move || EventLog::read(&brokers).await)),
            since_epoch,
        );
    }

    /// Checks the `users` topic on every replica, since each compacts independently.
    pub(crate) fn check_users(&self, end_offset: i64, since_epoch: i32) {
        let Some(users) = &self.users else { return };
        for &broker in self.brokers.iter() {
            let reading = retry_until_ok(async move || read_table(broker, end_offset).await);
            users.check(&self.wait_for(&format!("{USERS} at {broker}"), reading), since_epoch, broker);
        }
    }

    /// Reads every log from the given broker and compares it with everything that clients have observed.
    pub(crate) fn check(&self, from: SocketAddr) {
        for partition in 0..self.partitions {
            let log = self.read_log(from, partition);
            let of_partition = self.idempotent.iter().filter(|(of, _)| *of == partition);
            let idempotent: Vec<u32> = of_partition.map(|(_, producer)| *producer).collect();
            self.history.check(partition, &log, &idempotent);
            self.world.trace(format_args!("partition {partition} has {} records at {from}", log.len()));
        }
        self.check_transactions(from);
    }

    pub(crate) fn read_log(&self, from: SocketAddr, partition: i32) -> Vec<Value> {
        let history = self.history.clone();
        let reading = retry_until_ok(async move || read_all(from, partition, &history).await);
        self.wait_for(&format!("{TOPIC}-{partition} at {from}"), reading)
    }

    fn check_transactions(&self, from: SocketAddr) {
        for partition in 0..self.partitions {
            let mut reader = CommittedReader::new(partition, self.history.clone(), self.ledger.clone());
            let reading = async move || reader.read_all(&mut Client::connect(from, "reader").await?).await;
            self.wait_for(&format!("{LEDGER}-{partition} at {from}"), retry_until_ok(reading));
        }
        for producer in 0..self.transactional {
            let fetch_offset = async move || {
                let group = name_of(producer);
                let mut client =
                    Client::connect_to_coordinator(&[from], CoordinatorType::Group, &group).await?;
                stable_offset(&mut client, &group, (LEDGER, 0)).await
            };
            self.ledger.check(producer, self.wait_for("a stable offset", retry_until_ok(fetch_offset)));
        }
    }
}

pub(crate) fn topic(name: &str, partitions: i32, replicas: i16, settings: &[(&str, &str)]) -> CreatableTopic {
    let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
        name: (*name).to_owned(),
        value: Some((*value).to_owned()),
    };
    CreatableTopic {
        name: name.to_owned(),
        num_partitions: partitions,
        replication_factor: replicas,
        configs: settings.iter().map(config).collect(),
        ..CreatableTopic::default()
    }
}

pub(crate) async fn create_topic(from: SocketAddr, topic: CreatableTopic) {
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 3000, ..Default::default() };
    loop {
        let request_future = async {
            let mut client = Client::connect(from, "admin").await?;
            client.call::<_, CreateTopicsResponse>(CREATE_TOPICS, &request).await
        };
        let response = request_future.await;
        tracing::debug!(?response, "CreateTopics completed");
        if response.is_ok_and(|response| [0, TOPIC_ALREADY_EXISTS].contains(&response.topics[0].error_code)) {
            return;
        }
        host().sleep(Duration::from_millis(50)).await;
    }
}

/// Reads a partition from its first record to the highest end offset that any client has observed.
async fn read_all(from: SocketAddr, partition: i32, history: &History) -> io::Result<Vec<Value>> {
    let mut client = Client::connect(from, "reader").await?;
    let mut log = fetch(&mut client, history, (TOPIC, partition), 0, 0).await?;
    while (log.len() as i64) < history.end(partition) {
        log.extend(fetch(&mut client, history, (TOPIC, partition), log.len() as i64, 200).await?);
    }
    Ok(log)
}

pub(crate) async fn retry_until_ok<T>(mut attempt: impl AsyncFnMut() -> io::Result<T>) -> T {
    loop {
        match attempt().await {
            Ok(done) => return done,
            Err(error) => tracing::debug!(%error, "retrying"),
        }
        host().sleep(Duration::from_millis(300)).await;
    }
}

const TIMEOUT: Duration = Duration::from_secs(120);
const CREATE_TOPICS: i16 = 5;
const TOPIC_ALREADY_EXISTS: i16 = 36;

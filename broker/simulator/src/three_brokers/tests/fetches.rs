//! Fetch sessions: what a fetch costs, and that a partition which fetches skip misses nothing.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use protocol::messages::fetch_response::PartitionData;
use protocol::messages::{CreateTopicsRequest, CreateTopicsResponse, FetchRequest};
use protocol::records::batch::batches;
use test_support::allocations::{CountingAllocator, cost_of};
use test_support::seeds::seeds;

use super::*;
use crate::clients::topic;

mod waits;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

const CONSUMER: i32 = -1;
const FOLLOWER: i32 = 2;
const WAIT_MS: i32 = 20_000;

/// A topic number and a partition index.
type TopicPartition = (usize, i32);

/// Broker 1 has two cores and leads all partitions. The other brokers are dead, which it never learns.
fn leader(seed: u64, topics: usize, partitions: i32, replicas: &[i32]) -> Run {
    let mut run = Run::with_settings(World::new(seed, false), &["replica.lag.time.max.ms=600000"]);
    run.nodes[0].disk_us_max = 0;
    run.nodes[0].start(2);
    run.wait_for_all();
    run.nodes[1..].iter_mut().for_each(|node| node.crash(Crash::Killed));
    let assignment =
        |partition_index| CreatableReplicaAssignment { partition_index, broker_ids: replicas.to_vec() };
    for number in 0..topics {
        let assignments = (0..partitions).map(assignment).collect();
        let topics = vec![CreatableTopic { assignments, ..topic(&format!("t{number}"), -1, -1, &[]) }];
        let request = CreateTopicsRequest { topics, timeout_ms: 3000, ..Default::default() };
        let response: CreateTopicsResponse = run.clients.wait_for("a topic", async move {
            Client::connect(CONTROLLER, "admin").await.unwrap().call(7, &request).await.unwrap()
        });
        assert_eq!(response.topics[0].error_code, 0);
    }
    run.world.run_for(Duration::from_secs(1));
    run.silence_controller();
    run
}

/// The number of partitions that the leader's fetches have visited, and of its subscriptions, over both
/// cores.
fn counts(run: &Run) -> (u64, usize) {
    let counts = Rc::new(Cell::new(None));
    let result = counts.clone();
    run.nodes[0].spawn(async move { result.set(Some(server::simulated::fetch_counts().await)) });
    assert!(run.world.run_until(TIMEOUT, || counts.get().is_some()));
    counts.get().unwrap()
}

struct Connection(Option<Client>);

impl Connection {
    fn new(run: &Run) -> Self {
        let address = run.nodes[0].address;
        Self(Some(
            run.clients
                .wait_for("a connection", async move { Client::connect(address, "test").await.unwrap() }),
        ))
    }

    fn send<Q: Message + 'static>(&mut self, run: &Run, request: Q) {
        let mut client = self.0.take().unwrap();
        let sending = async move { client.send(12, &request).await.map(|()| client).unwrap() };
        self.0 = Some(run.clients.wait_for(Q::NAME, sending));
    }

    /// Times out long before a fetch's `max_wait_ms`.
    fn receive<A: Message + 'static>(&mut self, run: &Run) -> A {
        let mut client = self.0.take().unwrap();
        let receiving = async move { (client.receive(Duration::from_secs(10)).await.unwrap(), client) };
        let (response, client) = run.clients.wait_for(A::NAME, receiving);
        self.0 = Some(client);
        response
    }

    fn produce(&mut self, run: &Run, (topic, partition): TopicPartition) {
        let mut batch = BatchBuilder::new(BatchHeader::default());
        batch.append(-1, None, Some(b"x"), &[]).unwrap();
        let request = produce_request((&format!("t{topic}"), partition), batch.build().unwrap().into());
        self.send(run, ProduceRequest { acks: 1, ..request });
        let response: ProduceResponse = self.receive(run);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }

    fn close(self, run: &Run) {
        run.clients.wait_for("the connection to close", async move { drop(self) });
        run.world.run_for(Duration::from_secs(1));
    }
}

/// A client of a fetch session. It checks that it gets every record once and in order.
struct Session {
    connection: Connection,
    request: FetchRequest,
    /// The partitions that the next request lists.
    changed: Vec<TopicPartition>,
    partition_max_bytes: i32,
    offsets: BTreeMap<TopicPartition, i64>,
    high_watermarks: BTreeMap<TopicPartition, i64>,
}

impl Session {
    /// Without `has_session` every request names every partition.
    fn new(
        run: &Run,
        replica_id: i32,
        has_session: bool,
        topic_partitions: impl Iterator<Item = TopicPartition>,
    ) -> Self {
        let offsets: BTreeMap<_, _> = topic_partitions.map(|topic_partition| (topic_partition, 0)).collect();
        let session_epoch = if has_session { 0 } else { -1 };
        let request = FetchRequest { replica_id, session_epoch, min_bytes: 1, ..Default::default() };
        let changed = offsets.keys().copied().collect();
        Self {
            connection: Connection::new(run),
            request,
            changed,
            partition_max_bytes: 1 << 20,
            offsets,
            high_watermarks: BTreeMap::new(),
        }
    }

    fn send(&mut self, run: &Run, max_wait_ms: i32) {
        if self.request.session_epoch < 0 {
            self.changed = self.offsets.keys().copied().collect();
        }
        let partition = |topic_partition: &TopicPartition| FetchPartition {
            partition: topic_partition.1,
            fetch_offset: self.offsets[topic_partition],
            partition_max_bytes: self.partition_max_bytes,
            ..Default::default()
        };
        let topic = |of: &[TopicPartition]| FetchTopic {
            topic: format!("t{}", of[0].0),
            partitions: of.iter().map(partition).collect(),
            ..Default::default()
        };
        let topics = self.changed.chunk_by(|one, next| one.0 == next.0).map(topic).collect();
        self.connection.send(run, FetchRequest { topics, max_wait_ms, ..self.request.clone() });
        self.changed.clear();
        self.request.forgotten_topics_data.clear();
    }

    /// Receives a response and returns the partitions that had records.
    fn receive(&mut self, run: &Run) -> Vec<TopicPartition> {
        let response: FetchResponse = self.connection.receive(run);
        assert_eq!((response.error_code, response.session_id != 0), (0, self.request.session_epoch >= 0));
        self.request.session_id = response.session_id;
        self.request.session_epoch += i32::from(response.session_id != 0);
        for topic in response.responses {
            let number = topic.topic[1..].parse().unwrap();
            topic.partitions.into_iter().for_each(|partition| self.consume(number, partition));
        }
        self.changed.clone()
    }

    fn consume(&mut self, topic: usize, partition: PartitionData) {
        assert_eq!(partition.error_code, 0);
        let (topic_partition, records) =
            ((topic, partition.partition_index), partition.records.unwrap_or_default());
        self.high_watermarks.insert(topic_partition, partition.high_watermark);
        let offset = self.offsets.get_mut(&topic_partition).expect("the partition is in the session");
        for batch in batches(&records) {
            assert_eq!(batch.unwrap().base_offset(), *offset);
            *offset += 1;
        }
        self.changed.extend((!records.is_empty()).then_some(topic_partition));
    }

    fn fetch(&mut self, run: &Run, max_wait_ms: i32) -> Vec<TopicPartition> {
        self.send(run, max_wait_ms);
        self.receive(run)
    }

    /// Removes a partition, or adds it again from its start.
    fn toggle(&mut self, topic_partition: TopicPartition) {
        self.changed.retain(|other| *other != topic_partition);
        if self.offsets.remove(&topic_partition).is_some() {
            let forgotten = ForgottenTopic {
                topic: format!("t{}", topic_partition.0),
                partitions: vec![topic_partition.1],
                ..Default::default()
            };
            self.request.forgotten_topics_data.push(forgotten);
        } else {
            self.offsets.insert(topic_partition, 0);
            self.changed.push(topic_partition);
        }
    }
}

/// Visits and peak allocated bytes of the fetch that gets one new record and the next one, for a follower
/// and a consumer. Bytes are those of the cheapest round: the periodic tasks of the broker allocate too.
fn costs(partitions_per_topic: i32) -> [[u64; 2]; 2] {
    const TOPICS: usize = 10;
    let run = leader(1, TOPICS, partitions_per_topic, &[1, FOLLOWER]);
    let topic_partitions =
        || (0..TOPICS).flat_map(|topic| (0..partitions_per_topic).map(move |index| (topic, index)));
    let mut sessions =
        [FOLLOWER, CONSUMER].map(|replica_id| Session::new(&run, replica_id, true, topic_partitions()));
    for session in &mut sessions {
        (0..3).for_each(|_| assert_eq!(session.fetch(&run, 0), []));
    }
    let (mut producer, mut costs) = (Connection::new(&run), [[u64::MAX; 2]; 2]);
    for topic in 0..TOPICS {
        producer.produce(&run, (topic, 0));
        for (session, [visits, bytes]) in sessions.iter_mut().zip(&mut costs) {
            let (before, _) = counts(&run);
            let (found, cost) = cost_of(|| [session.fetch(&run, WAIT_MS), session.fetch(&run, 1)]);
            assert_eq!(found, [vec![(topic, 0)], vec![]]);
            let visited = counts(&run).0 - before;
            *visits = if topic == 0 { visited } else { visited.max(*visits) };
            *bytes = (cost.peak as u64).min(*bytes);
        }
    }
    costs
}

/// More partitions would be slow: the in-memory disk takes quadratic time to create logs.
#[test]
#[ignore = "slow"]
fn a_fetch_of_one_ready_partition_costs_the_same_among_10_and_1000() {
    let (few, many) = (costs(1), costs(100));
    println!("[visits, bytes] of a follower and a consumer: {few:?} with 10, {many:?} with 1,000");
    for (few, many) in few.as_flattened().iter().zip(many.as_flattened()) {
        assert!((1..=2 * few).contains(many), "{many} against {few}");
    }
}

#[test]
fn a_consumer_misses_nothing_while_partitions_limits_and_connections_change() {
    const PARTITIONS: i32 = 6;
    for seed in seeds(16) {
        let run = leader(seed, 1, PARTITIONS, &[1]);
        let mut session =
            Session::new(&run, CONSUMER, seed % 4 != 0, (0..PARTITIONS).map(|index| (0, index)));
        let (mut producer, mut ends) = (Connection::new(&run), [0; PARTITIONS as usize]);
        let random_partition = |first: u64| (0, (first + run.world.below(PARTITIONS as u64 - first)) as i32);
        for _ in 0..60 {
            match run.world.below(6) {
                0 => session.toggle(random_partition(1)),
                1 => session.connection = Connection::new(&run),
                2 => session.request.max_bytes = [1, 150, 1 << 20][run.world.below(3) as usize],
                _ => {}
            }
            // The fetch may be waiting by the time that the last of these is appended.
            let before = (0..run.world.below(3)).map(|_| random_partition(0));
            let mut produced: Vec<TopicPartition> = before.collect();
            produced.iter().for_each(|topic_partition| producer.produce(&run, *topic_partition));
            session.send(&run, WAIT_MS);
            produced.push(
                Some(random_partition(0)).filter(|it| session.offsets.contains_key(it)).unwrap_or((0, 0)),
            );
            producer.produce(&run, produced[produced.len() - 1]);
            produced.iter().for_each(|(_, index)| ends[*index as usize] += 1);
            assert_ne!(session.receive(&run), [], "seed {seed}");
            if run.world.below(2) == 0 {
                while !session.fetch(&run, run.world.below(2) as i32).is_empty() {}
                for (topic_partition, offset) in &session.offsets {
                    assert_eq!(
                        [*offset, session.high_watermarks[topic_partition]],
                        [ends[topic_partition.1 as usize]; 2],
                        "seed {seed}"
                    );
                }
            }
        }
    }
}

#[test]
fn small_responses_rotate_through_the_partitions_of_both_cores() {
    let run = leader(1, 1, 4, &[1]);
    let (topic_partitions, mut producer) = ([(0, 0), (0, 1), (0, 2), (0, 3)], Connection::new(&run));
    let mut session = Session::new(&run, CONSUMER, true, topic_partitions.into_iter());
    session.request.max_bytes = 1;
    assert_eq!(session.fetch(&run, 0), []);
    topic_partitions
        .iter()
        .rev()
        .cycle()
        .take(12)
        .for_each(|topic_partition| producer.produce(&run, *topic_partition));
    run.world.run_for(Duration::from_millis(10));
    for topic_partition in topic_partitions.iter().cycle().take(12) {
        assert_eq!(session.fetch(&run, WAIT_MS), [*topic_partition]);
    }
}

#[test]
fn a_fetch_waits_until_all_cores_together_have_its_minimum() {
    let run = leader(1, 1, 4, &[1]);
    let (topic_partitions, mut producer) = ([(0, 0), (0, 1), (0, 2), (0, 3)], Connection::new(&run));
    let mut session = Session::new(&run, CONSUMER, true, topic_partitions.into_iter());
    // More than three batches of 69 bytes.
    session.request.min_bytes = 250;
    for _ in 0..2 {
        session.send(&run, WAIT_MS);
        topic_partitions.iter().for_each(|topic_partition| producer.produce(&run, *topic_partition));
        assert_eq!(session.receive(&run), topic_partitions);
    }
}

#[test]
fn subscriptions_end_with_their_session_or_connection() {
    let run = leader(1, 1, 4, &[1]);
    let topic_partitions = || (0..4).map(|index| (0, index));
    let [mut with, mut without] =
        [true, false].map(|has_session| Session::new(&run, CONSUMER, has_session, topic_partitions()));
    with.fetch(&run, 0);
    without.fetch(&run, 0);
    assert_eq!(counts(&run).1, 8);
    without.connection.close(&run);
    with.toggle((0, 3));
    with.fetch(&run, 0);
    assert_eq!(counts(&run).1, 3);
    (with.request.session_epoch, with.offsets) = (-1, BTreeMap::new());
    with.fetch(&run, 0);
    run.world.run_for(Duration::from_millis(10));
    assert_eq!(counts(&run).1, 0);
}

#[test]
#[ignore = "slow"]
fn a_follower_of_an_idle_partition_gets_the_full_lag_time_after_an_append() {
    for seed in seeds(4) {
        let mut run = Run::with_settings(World::new(seed, false), &["replica.lag.time.max.ms=6000"]);
        run.wait_for_all();
        run.clients.create_topics(CONTROLLER, 3, &[]);
        run.elect(1);
        run.world.run_for(Duration::from_secs(20));
        run.world.partition(run.nodes[1].address.ip(), run.nodes[0].address.ip());
        run.world.run_for(Duration::from_secs(1));
        assert_eq!(run.produce(1, 1), ErrorCode::NONE);
        run.world.run_for(Duration::from_secs(3));
        assert_eq!(run.metadata().replica_out_of_sync(), None, "seed {seed}");
        run.world.run_for(Duration::from_secs(5));
        assert!(run.metadata().replica_out_of_sync().is_some(), "seed {seed}");
    }
}

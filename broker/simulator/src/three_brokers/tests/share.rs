//! Share group scenarios with exact expectations. `3-7#2` stands for offsets 3 to 7 at their second delivery.

mod bad_input;
mod delivery;
mod durability;
mod state_changes;
mod topics;

use cluster::metadata::NO_LEADER;
use cluster::share_state::SHARE_STATE_TOPIC;
use protocol::messages::ShareFetchRequest;
use protocol::messages::share_fetch_request::AcknowledgementBatch;
use reactor::host;

use super::*;
use crate::clients::{create_topic, retry_until_ok, topic};
use crate::share::admin::{self, DEAD_LETTERS, DEAD_LETTERS_CONFIG, Membership};
use crate::share::session::{
    ACCEPT, FINAL_EPOCH, GROUP, Partition, REJECT, RELEASE, RENEW, ShareResponse, ShareSession,
};

const EARLIEST: (&str, &str) = ("share.auto.offset.reset", "earliest");
const WITH_DEAD_LETTERS: (&str, &str) = ("errors.deadletterqueue.topic.name", DEAD_LETTERS);
const LOCK_SECONDS: u64 = 30;

/// The first and the last offset, and their acknowledge types.
type Acknowledgement<'a> = (i64, i64, &'a [i8]);

/// Three brokers with two cores each, and an empty group with state for two partitions. Broker 1 leads
/// everything but the share coordinator, which is on broker 2.
struct Cluster {
    run: Run,
    /// The partition that requests are about.
    partition: Partition,
}

/// A session, which its requests take along to the clients' process.
struct Consumer(Option<ShareSession>);

impl Cluster {
    fn new(config: &'static [(&str, &str)]) -> Self {
        Self::with_settings(&[], &[], config)
    }

    fn with_settings(
        settings: &[&str],
        topic_config: &[(&str, &str)],
        config: &'static [(&str, &str)],
    ) -> Self {
        let lock = format!("group.share.record.lock.duration.ms={}", LOCK_SECONDS * 1000);
        let own = [&lock, "share.coordinator.state.topic.num.partitions=1"];
        let settings = [&crate::share::SETTINGS[..], &own, settings].concat();
        let mut run = Run::with_settings(World::new(1, false), &settings);
        run.world.end_outliers();
        for node in &mut run.nodes {
            node.disk_us_max = 300;
            node.start(2);
        }
        run.wait_for_all();
        for topic in [topic(TOPIC, 2, 3, topic_config), topic(DEAD_LETTERS, 1, 3, &DEAD_LETTERS_CONFIG)] {
            run.clients.wait_for("a topic", create_topic(CONTROLLER, topic));
        }
        let mut cluster = Self { run, partition: Partition::default() };
        cluster.retry(async move |brokers| admin::configure(brokers[0], config).await);
        cluster.join_and_leave();
        cluster.run.elect(1);
        cluster.elect(SHARE_STATE_TOPIC, 2);
        cluster
    }

    fn retry<T: 'static>(
        &self,
        mut attempt: impl AsyncFnMut(&[SocketAddr]) -> std::io::Result<T> + 'static,
    ) -> T {
        let brokers = self.run.clients.brokers.clone();
        self.run.clients.wait_for("a request", retry_until_ok(async move || attempt(&brokers).await))
    }

    fn join_and_leave(&mut self) {
        let mut membership = Membership { member_id: "first".to_owned(), ..Default::default() };
        self.partition = self.retry(async move |brokers| {
            membership.heartbeat(brokers, &[TOPIC]).await?;
            let partition = *membership.assignment.iter().min().ok_or(std::io::ErrorKind::NotFound)?;
            membership.epoch = -1;
            membership.heartbeat(brokers, &[TOPIC]).await.map(|()| partition)
        });
    }

    fn run_seconds(&self, seconds: u64) {
        self.run.world.run_for(Duration::from_secs(seconds));
    }

    /// A leader of -1 takes the topic offline. Its ISR is emptied, or a member would request an election.
    fn elect(&self, name: &str, leader: i32) {
        let isr = Some(if leader == NO_LEADER { Vec::new() } else { vec![1, 2, 3] });
        let change = PartitionChangeRecord { leader, isr, ..Default::default() };
        self.run.change_some(|_, topic, _| (&*topic.name == name).then(|| change.clone()));
        self.run_seconds(1);
        assert_eq!(self.run.metadata().leader_of(name), leader);
    }

    /// Restarts all brokers. Afterwards broker 1 leads everything, including topics that were offline.
    fn crash_all(&mut self, crash: Crash) {
        let metadata = self.run.metadata();
        self.run.nodes.iter_mut().for_each(|node| node.crash(crash));
        self.run.wait_for_all();
        for (topic, _) in metadata.partitions().filter(|(_, it)| it.leader == NO_LEADER) {
            self.elect(&topic.name, 1);
        }
        self.run.elect(1);
    }

    /// Produces batches of ten records, with the same ten keys.
    fn produce(&self, batches: usize) {
        for _ in 0..batches {
            let (mut batch, now_ms) = (
                BatchBuilder::new(BatchHeader::default()),
                self.run.clients.process.on(0, || host().wall_ms()),
            );
            (0..10).for_each(|key| _ = batch.append(now_ms, Some(&[key]), Some(b"job"), &[]).unwrap());
            let request = produce_request((TOPIC, self.partition.1), batch.build().unwrap().into());
            let response: ProduceResponse = self.run.call(0, 9, request);
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
    }

    fn lag(&self) -> i64 {
        self.retry(async |brokers| admin::offsets(brokers).await)[0].lag
    }

    /// The offset and the delivery count of each dead letter.
    fn dead_letters(&self) -> Vec<(i64, i16)> {
        let letters = self.retry(async |brokers| admin::dead_letters(brokers).await);
        letters.iter().map(|it| (it.offset, it.delivery_count)).collect()
    }

    fn consumer(&self, member_id: &'static str) -> Consumer {
        self.consumer_at(1, member_id)
    }

    fn consumer_at(&self, broker: usize, member_id: &'static str) -> Consumer {
        let mut session =
            self.retry(async move |brokers| ShareSession::connect(brokers[broker - 1], member_id).await);
        session.timeout = Duration::from_secs(100);
        Consumer(Some(session))
    }

    fn with_session<T: 'static>(
        &self,
        consumer: &mut Consumer,
        work: impl AsyncFnOnce(&mut ShareSession) -> std::io::Result<T> + 'static,
    ) -> T {
        let mut session = consumer.0.take().unwrap();
        let (result, session) =
            self.run.clients.wait_for("a response", async move { (work(&mut session).await, session) });
        consumer.0 = Some(session);
        result.unwrap()
    }

    fn request(&self, consumer: &Consumer, acknowledgements: &[Acknowledgement<'_>]) -> ShareFetchRequest {
        let batches = acknowledgements.iter().map(|&(first_offset, last_offset, types)| {
            AcknowledgementBatch { first_offset, last_offset, acknowledge_types: types.to_vec() }
        });
        consumer.0.as_ref().unwrap().request([(self.partition, batches.collect())].into())
    }

    fn fetch_request(&self, consumer: &Consumer, max_records: i32) -> ShareFetchRequest {
        let request = self.request(consumer, &[]);
        ShareFetchRequest {
            max_wait_ms: 200,
            min_bytes: 1,
            max_bytes: i32::MAX,
            max_records,
            batch_size: 1000,
            ..request
        }
    }

    fn send_fetch(&self, consumer: &mut Consumer, request: ShareFetchRequest) -> ShareResponse {
        self.with_session(consumer, async move |session| session.fetch(&request).await)
    }

    fn send_acknowledge(&self, consumer: &mut Consumer, request: ShareFetchRequest) -> ShareResponse {
        self.with_session(consumer, async move |session| session.acknowledge(&request).await)
    }

    fn fetch(&self, consumer: &mut Consumer, max_records: i32) -> String {
        let request = self.fetch_request(consumer, max_records);
        acquired(&self.send_fetch(consumer, request))
    }

    fn try_acknowledge(
        &self,
        consumer: &mut Consumer,
        acknowledgements: &[Acknowledgement<'_>],
    ) -> ErrorCode {
        let request = self.request(consumer, acknowledgements);
        acknowledge_error(&self.send_acknowledge(consumer, request))
    }

    #[track_caller]
    fn acknowledge(&self, consumer: &mut Consumer, acknowledgements: &[Acknowledgement<'_>]) {
        assert_eq!(self.try_acknowledge(consumer, acknowledgements), ErrorCode::NONE);
    }
}

/// The acquired ranges, with adjacent ones of equal count merged, or the name of the error.
fn acquired(response: &ShareResponse) -> String {
    let errors = response.partitions.values().map(|it| ErrorCode(it.error_code));
    if let Some(error) = errors.chain([response.error]).find(|it| !it.is_none()) {
        return error.name().to_owned();
    }
    let ranges: Vec<_> = response.partitions.values().flat_map(|it| &it.acquired_records).collect();
    let runs =
        ranges.chunk_by(|a, b| (a.last_offset + 1, a.delivery_count) == (b.first_offset, b.delivery_count));
    let runs = runs.map(|it| {
        format!("{}-{}#{}", it[0].first_offset, it[it.len() - 1].last_offset, it[0].delivery_count)
    });
    runs.collect::<Vec<_>>().join(" ")
}

fn acknowledge_error(response: &ShareResponse) -> ErrorCode {
    assert_eq!((response.error, response.partitions.len()), (ErrorCode::NONE, 1));
    ErrorCode(response.partitions.values().next().unwrap().acknowledge_error_code)
}

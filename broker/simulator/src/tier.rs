//! Tiered storage in a run: its settings, and random faults of the bucket and changes of tiered topics.
//!
//! The bucket fills up, and refuses, delays and corrupts requests. One topic is deleted, created again, and
//! has its tiering disabled and enabled. The bucket must hold only committed records, and all that a replica
//! has deleted, and no broker may need `tier resume`. Once the faults stop, the bucket must hold exactly what
//! the metadata lists, with nothing left to copy or delete.

pub(crate) mod emergencies;
pub(crate) mod invariants;
mod objects;
pub(crate) mod probe;

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use cluster::metadata::ResourceKind;
use protocol::messages::{
    CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    IncrementalAlterConfigsResponse,
};
use reactor::host;
use storage::data_dir::partition_dir_name;
use storage::disk::memory::Random;
use tiering::store::ErrorKind;
use tiering::store::memory::Operation;

use self::emergencies::Emergency;
use self::invariants::{TierState, await_settled, check_no_conflict};
use self::objects::{StoredSegment, contiguous_end};
use self::probe::Probe;
use crate::bucket::{Bucket, StoreFault};
use crate::clients::{Clients, TOPIC, topic};
use crate::events::EVENTS;
use crate::leader_client::{ACKS_ALL, LeaderClient};
use crate::ledger::LEDGER;
use crate::node::Node;
use crate::operator::request;
use crate::stored_log::base_offsets;
use crate::topic_changes::config_request;
use crate::world::World;

/// Short intervals, so that a run of seconds copies and deletes segments.
pub(crate) const SETTINGS: &[&str] = &[
    "remote.log.storage.system.enable=true",
    "rsm.config.storage.root=/bucket",
    "remote.log.manager.task.interval.ms=500",
    "remote.log.manager.task.retry.backoff.max.ms=2000",
    "rlmm.config.remote.log.metadata.topic.num.partitions=2",
    "log.initial.task.delay.ms=100",
    "log.retention.check.interval.ms=1000",
];
/// Objects count as old while their copy may still be in flight, so that only the metadata protects them.
pub(crate) const FREQUENT_SWEEPS: [&str; 2] = ["tier_sweep_interval_ms=5000", "tier_sweep_min_age_ms=1000"];
/// A topic that is deleted and created again, and whose tiering is disabled and enabled again.
const SCRATCH: &str = "scratch";
pub(crate) const TIERED_TOPICS: [&str; 4] = [TOPIC, LEDGER, EVENTS, SCRATCH];

const ENABLE: (&str, &str) = ("remote.storage.enable", "true");
pub(crate) const DISABLE: [(&str, &str); 2] =
    [("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];
const MINIMAL_RETENTIONS: [(&str, &str); 2] =
    [("local.retention.bytes", "1"), ("local.retention.ms", "1500")];
const TIMEOUT_MS: i32 = 2000;

pub(crate) struct Tier {
    world: World,
    bucket: Rc<Bucket>,
    random: Random,
}

impl Tier {
    /// Gives a bucket to brokers that have not started yet.
    pub(crate) fn new(world: &World, brokers: &mut [Node]) -> Self {
        let (bucket, mut random) = (Bucket::new(world), world.fork_random());
        let mut settings = [&FREQUENT_SWEEPS[..], &["grace_period_ms=20000"]].concat();
        for (one_in, setting) in [
            (2, "follower.fetch.last.tiered.offset.enable=true"),
            (2, "rsm.config.chunk.size=4096"),
            (4, "tier_backup_interval_ms=5000"),
        ] {
            settings.extend(random.one_in(one_in).then_some(setting));
        }
        world.trace(format_args!("{settings:?}"));
        for node in brokers {
            node.settings.extend(settings.iter().map(|setting| (*setting).to_owned()));
            node.bucket = Some(bucket.clone());
        }
        Self { world: world.clone(), bucket, random }
    }

    /// Enables tiering for the clients' topics, for some only once they have segments.
    pub(crate) fn start(&mut self, clients: &Clients) {
        clients.history.is_tiered.set(true);
        let topics = [(TOPIC, "65536"), (LEDGER, "2000"), (EVENTS, "2000")];
        // A single broker has no `events`.
        for (name, segment_bytes) in topics.into_iter().take(if clients.brokers.len() > 1 { 3 } else { 2 }) {
            let small = [
                ("internal.segment.bytes", segment_bytes),
                ("segment.ms", ["1000", "4000"][self.random.below(2) as usize]),
                ("file.delete.delay.ms", "0"),
                MINIMAL_RETENTIONS[self.random.below(2) as usize],
            ];
            let delay_ms = if self.random.one_in(4) { self.random.below(8000) } else { 0 };
            let broker = clients.brokers[0];
            clients.spawn(async move {
                for settings in [&small[..], &[ENABLE]] {
                    configure_until_ok(broker, name, settings).await;
                    host().sleep(Duration::from_millis(delay_ms)).await;
                }
            });
        }
    }

    /// Comes before each of the scenario's own faults, which then often interrupts a copy or a deletion.
    pub(crate) fn inject_random_fault(&mut self, clients: &Clients) {
        let (mut random, node) =
            (self.random.fork(), 1 + self.random.below(clients.brokers.len() as u64) as i32);
        match self.random.below(15) {
            0 => self.bucket.stop(),
            1 => self.bucket.fail_with(move |it| {
                (it.node == node).then_some(StoreFault::Refuse(ErrorKind::AccessDenied))
            }),
            2..4 => self
                .bucket
                .fail_with(move |it| (it.node == node && random.one_in(3)).then_some(StoreFault::Hold)),
            4..7 => self.bucket.fail_with(move |_| any_fault(&mut random)),
            7..10 => clients.spawn(change_scratch_topic(clients.brokers.clone(), random)),
            10 => self.bucket.hang(),
            11 => self.bucket.set_quota(self.bucket.stored_bytes()),
            _ => self.bucket.heal(),
        }
        self.world.run_for(Duration::from_millis(self.random.below(2000)));
        let (requests, before) = (&self.bucket.requests, self.bucket.requests.borrow().len());
        let is_write = |operation| matches!(operation, Operation::Put | Operation::Delete);
        let is_writing = || requests.borrow()[before..].last().is_some_and(|it| is_write(it.operation));
        if self.world.run_until(Duration::from_secs(1), is_writing) {
            self.world.run_steps(self.random.below(300));
        }
    }

    /// Also corrects the brokers' clocks, by which objects age.
    pub(crate) fn end_faults(&self, brokers: &mut [Node]) {
        self.bucket.heal();
        brokers.iter_mut().for_each(|node| node.set_clock_offset_ms(0));
    }

    /// Holds at any time for the topics that keep all records: the bucket has only committed batches, and all
    /// that any replica has deleted.
    pub(crate) fn check_objects(&self, clients: &Clients, brokers: &[Node]) {
        let segments = StoredSegment::all(&self.bucket.objects);
        for (name, index) in (0..clients.partitions).flat_map(|index| [(TOPIC, index), (LEDGER, index)]) {
            let own = segments.values().filter(|it| it.is_of(name, index));
            for batch in own.clone().flat_map(StoredSegment::batches) {
                let (offset, epoch) = (batch.base_offset(), batch.leader_epoch());
                clients.history.observe_batch((name, index), offset, epoch, batch.crc());
            }
            let copied = contiguous_end(0, own.filter(|it| it.is_complete()).map(StoredSegment::offsets));
            for node in brokers {
                let local = base_offsets(&node.disk, &partition_dir_name(name, index));
                assert!(
                    local.first().is_none_or(|first| *first <= copied),
                    "{name}-{index} is in the bucket up to {copied}, but node {} has only {local:?}",
                    node.id
                );
            }
        }
    }

    /// Waits for what must hold some time after faults stop. No client may be running.
    pub(crate) fn check(&self, clients: &Clients, brokers: &[Node]) {
        await_settled(&self.world, || TierState::read(clients, brokers, &self.bucket));
        self.check_objects(clients, brokers);
        check_no_conflict(&self.bucket);
    }

    /// Ends half of the runs with an emergency, which comes after all checks of the records.
    pub(crate) fn finish(&mut self, clients: &Clients, brokers: &mut [Node]) {
        if self.random.one_in(2) {
            let probe = Probe { world: &self.world, clients, bucket: &self.bucket };
            // A cluster's restart is far cheaper in `tier_events.rs`.
            let has_restart = brokers.len() == 1 && self.random.one_in(2);
            Emergency { probe, brokers, random: self.random.fork(), has_restart }.run();
        }
    }
}

fn any_fault(random: &mut Random) -> Option<StoreFault> {
    let delay = Duration::from_millis(random.below(8000));
    match random.below(20) {
        0 => Some(StoreFault::Refuse(ErrorKind::Unavailable)),
        1 => Some(StoreFault::TimeOut(Duration::ZERO)),
        2 => Some(StoreFault::TimeOut(delay)),
        3 => Some(StoreFault::Delay(delay)),
        4..8 => Some(StoreFault::FlipBit),
        _ => None,
    }
}

/// Any of its requests may fail, and several of these tasks may overlap.
async fn change_scratch_topic(brokers: Rc<[SocketAddr]>, mut random: Random) {
    let broker = brokers[random.below(brokers.len() as u64) as usize];
    let settings = [ENABLE, ("internal.segment.bytes", "1024"), ("local.retention.bytes", "1")];
    let topics = vec![topic(SCRATCH, 1, brokers.len() as i16, &settings)];
    let creation = CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
    request::<_, CreateTopicsResponse>(broker, 7, creation).await;
    let mut client = LeaderClient::new(brokers, SCRATCH);
    for _ in 0..6 {
        client.produce(&[(None, Some(vec![b'.'; 600]))], ACKS_ALL).await;
    }
    host().sleep(Duration::from_millis(random.below(3000))).await;
    if random.one_in(2) {
        let topic_names = vec![SCRATCH.to_owned()];
        let deletion = DeleteTopicsRequest { topic_names, timeout_ms: TIMEOUT_MS, ..Default::default() };
        request::<_, DeleteTopicsResponse>(broker, 5, deletion).await;
    } else if configure(broker, SCRATCH, &DISABLE).await && random.one_in(2) {
        host().sleep(Duration::from_millis(random.below(1500))).await;
        configure(broker, SCRATCH, &[ENABLE]).await;
    }
}

async fn configure_until_ok(broker: SocketAddr, topic: &str, settings: &[(&str, &str)]) {
    while !configure(broker, topic, settings).await {
        host().sleep(Duration::from_millis(300)).await;
    }
}

/// Returns whether the change was acknowledged.
async fn configure(broker: SocketAddr, topic: &str, settings: &[(&str, &str)]) -> bool {
    let response: Option<IncrementalAlterConfigsResponse> =
        request(broker, 1, config_request(ResourceKind::Topic, topic, settings)).await;
    response.is_some_and(|it| it.responses[0].error_code == 0)
}

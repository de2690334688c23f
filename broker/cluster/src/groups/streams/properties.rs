//! Property tests for streams groups: members never run conflicting tasks, a compacted log reproduces the
//! state, and once changes stop every member converges to its target.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::streams_group_heartbeat_request::{
    KeyValue, Subtopology, TaskIds, TopicInfo, Topology,
};
use protocol::messages::*;
use storage::disk::memory::Random;
use test_support::seeds::seeds;

use super::StreamsGroup;
use super::limits::*;
use super::tasks::{self, Role, Tasks};
use crate::groups::group::Kind;
use crate::groups::{
    Client, CoordinatorCommand, CoordinatorRecord, CoordinatorReply, GroupCoordinator, IncomingRequest,
    StreamsCommand, StreamsHeartbeatReply, StreamsReply, member_epoch as epoch,
};
use crate::machine::{Machine, Moment, Ticket, Timestamp, Uptime};
use crate::metadata::{Image, MetadataRecord, ResourceKind};

const GROUP: &str = "g";
/// The sources of two subtopologies, and the changelog of the second.
const TOPICS: [&str; 3] = ["plain", "counted", "counts"];

/// The client-side state of a member.
#[derive(Debug, Default)]
struct Thread {
    id: String,
    instance: Option<String>,
    process: u64,
    epoch: i32,
    running: Tasks,
    assigned: Tasks,
}

struct World {
    random: Random,
    coordinator: GroupCoordinator,
    image: Image,
    now: i64,
    threads: Vec<Thread>,
    /// Compacted: the last record of each key.
    log: Vec<(bytes::Bytes, CoordinatorRecord)>,
}

impl World {
    fn new(seed: u64) -> Self {
        let (random, coordinator) = (Random::new(seed), GroupCoordinator::new(Arc::default()));
        let mut world = Self {
            random,
            coordinator,
            image: Image::new("c"),
            now: 1,
            threads: Vec::new(),
            log: Vec::new(),
        };
        for (id, name) in (1..).zip(TOPICS) {
            let topic = TopicRecord { name: name.to_owned(), topic_id: Uuid::from_u64_pair(7, id) };
            world.apply_metadata(&MetadataRecord::Topic(topic));
            (0..3).for_each(|_| world.grow(name));
        }
        world
    }

    fn step(&mut self) {
        let at = self.random.below(self.threads.len().max(1) as u64) as usize;
        match self.random.below(40) {
            _ if self.threads.is_empty() => self.start_thread(),
            0..3 if self.threads.len() < 6 => self.start_thread(),
            3 => self.stop_thread(at),
            4 if self.random.one_in(3) => drop(self.threads.remove(at)),
            5 if self.random.one_in(2) => self.grow(TOPICS[at % 2]),
            6 | 7 => self.grow_changelog(),
            8 => self.set_standby_replicas(at % 3),
            9 => self.fail_over(),
            10..16 => self.advance([300, 1_000, 4_000][at % 3]),
            16..19 => drop(self.send(self.request(at))),
            _ => self.heartbeat(at),
        }
    }

    fn partitions(&self, topic: &str) -> usize {
        self.image.topics.by_name(topic).unwrap().partitions().len()
    }

    fn grow(&mut self, topic: &str) {
        let (topic_id, partition_id) =
            (self.image.topics.by_name(topic).unwrap().id, self.partitions(topic) as i32);
        let partition = PartitionRecord { partition_id, topic_id, replicas: vec![1], ..Default::default() };
        self.apply_metadata(&MetadataRecord::Partition(partition));
    }

    fn grow_changelog(&mut self) {
        (self.partitions("counts")..self.partitions("counted")).for_each(|_| self.grow("counts"));
    }

    fn set_standby_replicas(&mut self, replicas: usize) {
        self.apply_metadata(&MetadataRecord::Config(ConfigRecord {
            resource_type: ResourceKind::Group.code(),
            resource_name: GROUP.to_owned(),
            name: "streams.num.standby.replicas".to_owned(),
            value: Some(replicas.to_string()),
        }));
    }

    fn apply_metadata(&mut self, record: &MetadataRecord) {
        self.image.apply(record, self.image.offset + 1).unwrap();
    }

    fn moment(&self) -> Moment {
        Moment { wall: Timestamp(self.now), uptime: Uptime(self.now) }
    }

    fn decide(&mut self, command: CoordinatorCommand) -> Option<CoordinatorReply> {
        let mut decision = self.coordinator.decide(command, &self.image, self.moment());
        for record in decision.records {
            self.coordinator.apply(&record);
            let key = record.to_bytes().unwrap().key;
            self.log.retain(|(other, _)| *other != key);
            self.log.push((key, record));
        }
        decision.reply.pop().map(|reply| reply.reply)
    }

    fn send(&mut self, request: StreamsGroupHeartbeatRequest) -> StreamsHeartbeatReply {
        let (ticket, client, request) = (Ticket(0), Client::default(), Box::new(request));
        let incoming = IncomingRequest { ticket, version: 1, client, fresh_id: Uuid::ZERO, request };
        match self.decide(StreamsCommand::Heartbeat(incoming).into()) {
            Some(CoordinatorReply::Streams(StreamsReply::Heartbeat(reply))) => reply,
            other => panic!("{other:?}"),
        }
    }

    fn advance(&mut self, ms: i64) {
        self.now += ms;
        while self.coordinator.deadline().is_some_and(|at| at.0 <= self.now) {
            self.decide(GroupCoordinator::tick());
        }
    }

    fn group(&self) -> &StreamsGroup {
        let Kind::Streams(group) = &self.coordinator.groups[GROUP].kind else { panic!("another type") };
        group
    }

    fn fail_over(&mut self) {
        let logged_state = |it: &StreamsGroup| {
            let holders = it.holders.iter().flat_map(|(task, ids)| ids.iter().map(move |id| (task, id)));
            let holders: BTreeSet<_> = holders.collect();
            format!("{:?}", (&it.metadata, &it.topology, &it.members, &it.instances, &it.target, holders))
        };
        let before = logged_state(self.group());
        self.coordinator = GroupCoordinator::new(Arc::default());
        self.log.iter().for_each(|(_, record)| self.coordinator.apply(record));
        assert_eq!(self.coordinator.loaded(&self.image, self.moment()).records, []);
        assert_eq!(logged_state(self.group()), before);
    }

    fn start_thread(&mut self) {
        let (id, process) = (format!("m{}", self.random.any()), self.random.below(3));
        let instance = self.random.one_in(2).then(|| format!("i{process}"));
        let instance = instance.filter(|id| self.threads.iter().all(|it| it.instance.as_ref() != Some(id)));
        self.threads.push(Thread { id, instance, process, ..Thread::default() });
        self.heartbeat(self.threads.len() - 1);
    }

    fn stop_thread(&mut self, at: usize) {
        let thread = &mut self.threads[at];
        thread.epoch = if thread.instance.is_some() { epoch::LEAVE_STATIC } else { epoch::LEAVE };
        self.send(self.request(at));
        self.threads.remove(at);
    }

    fn request(&self, at: usize) -> StreamsGroupHeartbeatRequest {
        let (thread, join) = (&self.threads[at], join_request());
        let [active_tasks, standby_tasks, warmup_tasks] =
            tasks::to_lists(&thread.running, |subtopology_id, partitions| TaskIds {
                subtopology_id,
                partitions,
            })
            .map(Some);
        StreamsGroupHeartbeatRequest {
            member_id: thread.id.clone(),
            member_epoch: thread.epoch,
            instance_id: thread.instance.clone(),
            process_id: Some(thread.process.to_string()),
            topology: join.topology.filter(|_| thread.epoch == epoch::JOIN),
            active_tasks,
            standby_tasks,
            warmup_tasks,
            ..join
        }
    }

    /// A thread may take several heartbeats to act on its assignment.
    fn heartbeat(&mut self, at: usize) {
        let response = self.send(self.request(at)).response;
        let thread = &mut self.threads[at];
        thread.epoch = response.member_epoch;
        if let (Some(active), Some(standby)) = (response.active_tasks, response.standby_tasks) {
            thread.assigned =
                tasks::from_lists([&active[..], &standby, &[]], |it| (&it.subtopology_id, &it.partitions));
        }
        if response.error_code != 0 {
            (thread.running, thread.assigned) = Default::default();
        } else if !self.random.one_in(3) {
            thread.running = thread.assigned.clone();
        }
    }

    /// Threads that the group has removed do not count: their commits are fenced.
    fn check_conflicts(&self, seed: u64) {
        let (mut active, mut open) = (BTreeSet::new(), BTreeSet::new());
        for thread in self.threads.iter().filter(|it| self.group().members.contains_key(&*it.id)) {
            for (task, role) in &thread.running {
                assert!(*role != Role::Active || active.insert(task), "seed {seed}: {task:?} has two owners");
                assert!(open.insert((thread.process, task)), "seed {seed}: a process has {task:?} twice");
            }
        }
    }
}

fn join_request() -> StreamsGroupHeartbeatRequest {
    let mut subtopologies = [0, 1].map(|id| Subtopology {
        subtopology_id: id.to_string(),
        source_topics: vec![TOPICS[id].to_owned()],
        ..Default::default()
    });
    subtopologies[1]
        .state_changelog_topics
        .push(TopicInfo { name: TOPICS[2].to_owned(), ..Default::default() });
    StreamsGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: "m".to_owned(),
        rebalance_timeout_ms: 30_000,
        topology: Some(Topology { epoch: 0, subtopologies: subtopologies.into() }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    }
}

#[test]
fn members_never_conflict_and_converge() {
    for seed in seeds(60) {
        let mut world = World::new(seed);
        for _ in 0..250 {
            world.step();
            world.check_conflicts(seed);
        }
        world.start_thread();
        world.grow_changelog();
        for _ in 0..40 {
            (0..world.threads.len()).for_each(|at| world.heartbeat(at));
            world.advance(3_000);
            world.check_conflicts(seed);
        }
        let group = world.group();
        assert_eq!(group.state_name(), "Stable", "seed {seed}");
        let running: BTreeMap<&str, &Tasks> = world.threads.iter().map(|it| (&*it.id, &it.running)).collect();
        assert_eq!(
            running,
            group.target.members.iter().map(|(id, it)| (&**id, &**it)).collect(),
            "seed {seed}"
        );
        assert_eq!(
            group.holders.len(),
            world.partitions("plain") + world.partitions("counted"),
            "seed {seed}"
        );
    }
}

#[test]
fn oversized_requests_are_rejected_and_change_nothing() {
    type Request = StreamsGroupHeartbeatRequest;
    fn first(request: &mut Request) -> &mut Subtopology {
        &mut request.topology.as_mut().unwrap().subtopologies[0]
    }
    let check = |change: fn(&mut Request), expected: &str| {
        let (mut world, mut request) = (World::new(0), join_request());
        change(&mut request);
        let message = world.send(request).response.error_message.unwrap();
        assert!(message.contains(expected), "{message}");
        assert!(world.log.is_empty() && world.coordinator.groups.is_empty());
    };
    check(|it| it.process_id = Some("p".repeat(40_000)), "too long");
    check(|it| it.client_tags = Some(vec![KeyValue::default(); CLIENT_TAGS_MAX + 1]), "client tags");
    check(|it| it.active_tasks = Some(vec![TaskIds::default(); TASKS_MAX + 1]), "at most 100000 tasks");
    check(|it| first(it).subtopology_id = "0".repeat(SUBTOPOLOGY_ID_BYTES_MAX + 1), "Subtopology ids");
    check(|it| first(it).source_topics = vec!["t".to_owned(); TOPOLOGY_ITEMS_MAX], "too large");
    check(|it| first(it).source_topics = vec!["t".repeat(200); TOPOLOGY_BYTES_MAX / 199], "too large");
}

#[test]
fn a_long_chain_of_subtopologies_is_resolved() {
    const LENGTH: usize = 10_000;
    let mut request = join_request();
    let subtopologies = &mut request.topology.as_mut().unwrap().subtopologies;
    subtopologies[0].repartition_sink_topics.push(format!("r{LENGTH}"));
    subtopologies.extend((1..=LENGTH).map(|link| Subtopology {
        subtopology_id: (link + 1).to_string(),
        repartition_source_topics: vec![TopicInfo { name: format!("r{link}"), ..Default::default() }],
        repartition_sink_topics: vec![format!("r{}", link - 1)],
        ..Default::default()
    }));
    let reply = World::new(0).send(request);
    assert_eq!(ErrorCode(reply.response.error_code), ErrorCode::NONE);
    assert_eq!(reply.missing_topics.iter().filter(|topic| topic.num_partitions == 3).count(), LENGTH);
}

//! Property tests for consumer groups: replaying the log reproduces the state, no partition has two owners,
//! and once changes stop every member converges to its target.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::ids::Uuid;
use protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use protocol::messages::consumer_protocol_subscription::TopicPartition as OwnedByClassic;
use protocol::messages::join_group_request::JoinGroupRequestProtocol;
use protocol::messages::leave_group_request::MemberIdentity;
use protocol::messages::*;
use protocol::primitives::Writer;
use storage::disk::memory::Random;
use test_support::seeds::seeds;

use crate::groups::consumer_protocol::parse_assignment;
use crate::groups::group::Kind;
use crate::groups::{
    Client, Command, CoordinatorRecord, CoordinatorReply, CoordinatorSettings, GroupCoordinator,
    GroupSettings, IncomingRequest, Reply,
};
use crate::machine::{Machine, Moment, Ticket, Timestamp, Uptime};
use crate::metadata::{Image, MetadataRecord};

type Parts = BTreeSet<(Uuid, i32)>;

/// The client-side state of a consumer.
#[derive(Debug)]
struct Consumer {
    id: String,
    instance: Option<String>,
    is_classic: bool,
    epoch: i32,
    topics: Vec<String>,
    pattern: Option<String>,
    /// The consumer has sent a full heartbeat.
    sent_full_request: bool,
    owns: Parts,
    assigned: Parts,
    /// Classic protocol: the consumer must rejoin.
    must_join: bool,
}

struct World {
    seed: u64,
    random: Random,
    groups: GroupCoordinator,
    settings: Arc<CoordinatorSettings>,
    image: Image,
    now: i64,
    tickets: u64,
    topics: Vec<String>,
    consumers: Vec<Consumer>,
    history: Vec<CoordinatorRecord>,
}

const SEEDS: u64 = 150;
const GROUP: &str = "g";

impl World {
    fn new(seed: u64) -> Self {
        let groups = GroupSettings {
            initial_rebalance_delay_ms: 0,
            consumer_assignment_interval_ms: if seed.is_multiple_of(2) { 0 } else { 1_000 },
            ..GroupSettings::default()
        };
        let settings = Arc::new(CoordinatorSettings { groups, ..CoordinatorSettings::default() });
        let mut world = Self {
            seed,
            random: Random::new(seed),
            groups: GroupCoordinator::new(settings.clone()),
            settings,
            image: Image::new("c"),
            now: 1_000,
            tickets: 0,
            topics: Vec::new(),
            consumers: Vec::new(),
            history: Vec::new(),
        };
        world.add_topic();
        world
    }

    fn step(&mut self) {
        match self.random.below(36) {
            0 => self.add_topic(),
            1 => self.grow_topic(),
            2 if self.topics.len() > 1 => self.remove_topic(),
            3 | 4 if self.consumers.len() < 6 => self.add_consumer(),
            5 => self.change_subscription(),
            6 => self.leave(),
            7 if self.random.one_in(3) => drop(self.crash_consumer()),
            8 | 11 => {
                let ms = self.random_ms();
                self.advance(ms);
            }
            9 => self.send_invalid_heartbeat(),
            10 if self.random.one_in(4) => self.fail_over(),
            _ => self.heartbeat_random(),
        }
        self.check_owners();
    }

    fn random_ms(&mut self) -> i64 {
        [1, 100, 1_000, 3_000, 20_000][self.random.below(5) as usize]
    }

    // Metadata changes.

    fn add_topic(&mut self) {
        let name = format!("t{}", self.image.offset + 1);
        let topic_id = Uuid::from_u64_pair(7, (self.image.offset + 2) as u64);
        self.apply_metadata(MetadataRecord::Topic(TopicRecord { name: name.clone(), topic_id }));
        let partitions = 1 + self.random.below(5) as i32;
        for partition_id in 0..partitions {
            let record = PartitionRecord { partition_id, topic_id, replicas: vec![1], ..Default::default() };
            self.apply_metadata(MetadataRecord::Partition(record));
        }
        self.topics.push(name);
    }

    fn grow_topic(&mut self) {
        let at = self.random.below(self.topics.len() as u64) as usize;
        let topic = self.image.topics.by_name(&self.topics[at]).unwrap();
        let (topic_id, partition_id) = (topic.id, topic.partitions().len() as i32);
        let record = PartitionRecord { partition_id, topic_id, replicas: vec![1], ..Default::default() };
        self.apply_metadata(MetadataRecord::Partition(record));
    }

    fn remove_topic(&mut self) {
        let at = self.random.below(self.topics.len() as u64) as usize;
        let topic_id = self.image.topics.by_name(&self.topics.remove(at)).unwrap().id;
        self.apply_metadata(MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id }));
    }

    fn apply_metadata(&mut self, record: MetadataRecord) {
        self.image.apply(&record, self.image.offset + 1).unwrap();
    }

    fn moment(&self) -> Moment {
        Moment { wall: Timestamp(self.now), uptime: Uptime(self.now) }
    }

    fn advance(&mut self, ms: i64) {
        let until = self.now + ms;
        while let Some(Uptime(at)) = self.groups.deadline().filter(|at| at.0 <= until) {
            self.now = self.now.max(at);
            self.send(Command::Tick);
        }
        self.now = until;
    }

    fn fail_over(&mut self) {
        self.groups = self.replayed();
        let loaded = self.groups.loaded(&self.image, self.moment());
        self.apply_records(&loaded.records);
    }

    fn replayed(&self) -> GroupCoordinator {
        let mut groups = GroupCoordinator::new(self.settings.clone());
        self.history.iter().for_each(|record| groups.apply(record));
        groups
    }

    // Consumer actions.

    fn add_consumer(&mut self) {
        self.tickets += 1;
        let (topics, pattern) = self.random_subscription();
        let is_classic = pattern.is_none() && self.random.one_in(3);
        let instance = self.random.one_in(4).then(|| format!("i{}", self.random.below(3)));
        if instance.is_some() && self.consumers.iter().any(|it| it.instance == instance) {
            return;
        }
        let id = if is_classic { String::new() } else { format!("m{}", self.tickets) };
        self.consumers.push(Consumer {
            id,
            instance,
            is_classic,
            epoch: 0,
            topics,
            pattern,
            sent_full_request: false,
            owns: Parts::new(),
            assigned: Parts::new(),
            must_join: true,
        });
        self.heartbeat(self.consumers.len() - 1);
    }

    fn random_subscription(&mut self) -> (Vec<String>, Option<String>) {
        let mut topics = self.topics.clone();
        topics.retain(|_| !self.random.one_in(3));
        let pattern = ["t.*", ".*[0-4]", "t1.*"][self.random.below(3) as usize];
        (topics, self.random.one_in(4).then(|| pattern.to_owned()))
    }

    fn change_subscription(&mut self) {
        let Some(at) = self.random_consumer() else { return };
        let (topics, pattern) = self.random_subscription();
        let consumer = &mut self.consumers[at];
        consumer.topics = topics;
        if !consumer.is_classic {
            // An omitted regex stays unchanged, so clear it with an empty one.
            consumer.pattern = pattern.or(consumer.pattern.take().map(|_| String::new()));
        }
        (consumer.sent_full_request, consumer.must_join) = (false, true);
    }

    fn random_consumer(&mut self) -> Option<usize> {
        let count = self.consumers.len() as u64;
        (count > 0).then(|| self.random.below(count) as usize)
    }

    /// Removes a consumer without notifying the coordinator.
    fn crash_consumer(&mut self) -> Option<Consumer> {
        self.random_consumer().map(|at| self.consumers.remove(at))
    }

    fn leave(&mut self) {
        let Some(consumer) = self.crash_consumer() else { return };
        let (group_id, member_id) = (GROUP.to_owned(), consumer.id);
        if consumer.is_classic {
            let member = MemberIdentity { member_id, group_instance_id: consumer.instance, reason: None };
            let request = LeaveGroupRequest { group_id, members: vec![member], ..Default::default() };
            let incoming = self.incoming(request, 5);
            self.send(Command::LeaveGroup(incoming));
        } else {
            let member_epoch = if consumer.instance.is_some() && self.random.one_in(2) { -2 } else { -1 };
            let instance_id = consumer.instance;
            let request = ConsumerGroupHeartbeatRequest {
                group_id,
                member_id,
                member_epoch,
                instance_id,
                ..Default::default()
            };
            let incoming = self.incoming(request, 1);
            self.send(Command::ConsumerGroupHeartbeat(incoming));
        }
    }

    fn send_invalid_heartbeat(&mut self) {
        let id = self.random_consumer().map_or_else(String::new, |at| self.consumers[at].id.clone());
        let topic_id = Uuid::from_u64_pair(7, self.random.below(9));
        let request = ConsumerGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: if self.random.one_in(2) { id } else { "nobody".to_owned() },
            member_epoch: self.random.below(12) as i32 + 1,
            instance_id: self.random.one_in(3).then(|| format!("i{}", self.random.below(3))),
            topic_partitions: Some(vec![TopicPartitions { topic_id, partitions: vec![0, 9] }]),
            ..Default::default()
        };
        // The request may match a member's real epoch; such a request is skipped.
        let is_true =
            self.consumers.iter().any(|it| it.id == request.member_id && it.epoch == request.member_epoch);
        if !is_true {
            let incoming = self.incoming(request, 1);
            self.send(Command::ConsumerGroupHeartbeat(incoming));
        }
    }

    fn heartbeat_random(&mut self) {
        if let Some(at) = self.random_consumer() {
            self.heartbeat(at);
        }
    }

    fn heartbeat(&mut self, at: usize) {
        if self.consumers[at].is_classic { self.heartbeat_classic(at) } else { self.heartbeat_consumer(at) }
    }

    fn heartbeat_consumer(&mut self, at: usize) {
        let loses_response = self.random.one_in(10);
        let consumer = &mut self.consumers[at];
        // Revoke before acquiring.
        consumer.owns.retain(|part| consumer.assigned.contains(part));
        let is_full = consumer.epoch == 0 || !consumer.sent_full_request;
        let request = ConsumerGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: consumer.id.clone(),
            member_epoch: consumer.epoch,
            instance_id: consumer.instance.clone(),
            rebalance_timeout_ms: if is_full { 30_000 } else { -1 },
            subscribed_topic_names: is_full.then(|| consumer.topics.clone()),
            subscribed_topic_regex: if is_full { consumer.pattern.clone() } else { None },
            topic_partitions: Some(by_topic(&consumer.owns)),
            ..Default::default()
        };
        let incoming = self.incoming(request, 1);
        let Some(Reply::ConsumerGroupHeartbeat(response)) =
            self.send(Command::ConsumerGroupHeartbeat(incoming))
        else {
            panic!("a heartbeat gets an immediate response");
        };
        let consumer = &mut self.consumers[at];
        if loses_response {
            consumer.sent_full_request = false;
            return;
        }
        if response.error_code != 0 {
            // Fenced: drop all partitions and rejoin.
            consumer.epoch = 0;
            (consumer.owns, consumer.assigned) = Default::default();
            consumer.sent_full_request = false;
            return;
        }
        consumer.sent_full_request = true;
        consumer.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let parts = assignment.topic_partitions.into_iter();
            consumer.assigned =
                parts.flat_map(|it| it.partitions.into_iter().map(move |part| (it.topic_id, part))).collect();
        }
        if consumer.owns.is_subset(&consumer.assigned) {
            consumer.owns.clone_from(&consumer.assigned);
        }
    }

    fn heartbeat_classic(&mut self, at: usize) {
        let consumer = &self.consumers[at];
        if consumer.must_join {
            return self.join_classic(at);
        }
        let request = HeartbeatRequest {
            group_id: GROUP.to_owned(),
            generation_id: consumer.epoch,
            member_id: consumer.id.clone(),
            group_instance_id: consumer.instance.clone(),
        };
        let incoming = self.incoming(request, 4);
        let Some(Reply::Heartbeat(response)) = self.send(Command::Heartbeat(incoming)) else {
            panic!("a heartbeat gets an immediate response");
        };
        self.handle_error(at, response.error_code);
    }

    fn handle_error(&mut self, at: usize, error: i16) {
        use protocol::error_code::ErrorCode as E;
        let consumer = &mut self.consumers[at];
        match protocol::error_code::ErrorCode(error) {
            E::NONE => (),
            E::REBALANCE_IN_PROGRESS => consumer.must_join = true,
            _ => {
                consumer.must_join = true;
                (consumer.owns, consumer.assigned) = Default::default();
                consumer.id.clear();
            }
        }
    }

    fn join_classic(&mut self, at: usize) {
        let consumer = &self.consumers[at];
        let mut owned: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        for (topic, partition) in &consumer.owns {
            if let Some(topic) = self.image.topics.by_id(*topic) {
                owned.entry(topic.name.to_string()).or_default().push(*partition);
            }
        }
        let owned_partitions =
            owned.into_iter().map(|(topic, partitions)| OwnedByClassic { topic, partitions }).collect();
        let topics = consumer.topics.clone();
        let subscription = ConsumerProtocolSubscription { topics, owned_partitions, ..Default::default() };
        let mut w = Writer::new();
        w.i16(1);
        subscription.encode(&mut w, 1).unwrap();
        let protocol = JoinGroupRequestProtocol { name: "range".to_owned(), metadata: w.into_bytes() };
        let request = JoinGroupRequest {
            group_id: GROUP.to_owned(),
            session_timeout_ms: 30_000,
            rebalance_timeout_ms: 30_000,
            member_id: consumer.id.clone(),
            group_instance_id: consumer.instance.clone(),
            protocol_type: "consumer".to_owned(),
            protocols: vec![protocol],
            reason: None,
        };
        let incoming = self.incoming(request, 3);
        match self.send(Command::JoinGroup(incoming)) {
            Some(Reply::JoinGroup(response)) if response.error_code == 0 => {
                let consumer = &mut self.consumers[at];
                (consumer.id, consumer.epoch) = (response.member_id, response.generation_id);
                consumer.must_join = false;
                self.sync_classic(at);
            }
            Some(Reply::JoinGroup(response)) => self.handle_error(at, response.error_code),
            // The join is parked in a classic group. The test treats the consumer as dead.
            _ => drop(self.consumers.remove(at)),
        }
    }

    fn sync_classic(&mut self, at: usize) {
        let consumer = &self.consumers[at];
        let request = SyncGroupRequest {
            group_id: GROUP.to_owned(),
            generation_id: consumer.epoch,
            member_id: consumer.id.clone(),
            group_instance_id: consumer.instance.clone(),
            protocol_type: Some("consumer".to_owned()),
            protocol_name: Some("range".to_owned()),
            assignments: Vec::new(),
        };
        let incoming = self.incoming(request, 5);
        match self.send(Command::SyncGroup(incoming)) {
            Some(Reply::SyncGroup(response)) if response.error_code == 0 => {
                let assignment = parse_assignment(&response.assignment).unwrap_or_default();
                let parts = assignment.assigned_partitions.iter().flat_map(|it| {
                    let topic = self.image.topics.by_name(&it.topic).map(|topic| topic.id);
                    it.partitions.iter().filter_map(move |part| Some((topic?, *part)))
                });
                let parts: Parts = parts.collect();
                let consumer = &mut self.consumers[at];
                consumer.owns.clone_from(&parts);
                consumer.assigned = parts;
            }
            Some(Reply::SyncGroup(response)) => self.handle_error(at, response.error_code),
            _ => drop(self.consumers.remove(at)),
        }
    }

    fn incoming<Request>(&mut self, request: Request, version: i16) -> IncomingRequest<Request> {
        self.tickets += 1;
        let fresh_id = Uuid::from_u64_pair(9, self.tickets);
        IncomingRequest {
            ticket: Ticket(self.tickets),
            version,
            client: Client::default(),
            fresh_id,
            request,
        }
    }

    /// Runs a command and returns the reply to the latest request, if it is immediate.
    fn send(&mut self, command: Command) -> Option<Reply> {
        let decision = self.groups.decide(command.into(), &self.image, self.moment());
        self.apply_records(&decision.records);
        let mut replies = decision.reply.into_iter().filter(|response| response.ticket.0 == self.tickets);
        let CoordinatorReply::Group(reply) = replies.next()?.reply else { panic!("another type of group") };
        Some(reply)
    }

    fn apply_records(&mut self, records: &[CoordinatorRecord]) {
        for record in records {
            self.groups.apply(record);
            self.history.push(record.clone());
        }
    }

    // Invariants.

    fn group(&self) -> Option<&super::ConsumerGroup> {
        match &self.groups.groups.get(GROUP)?.kind {
            Kind::Consumer(group) => Some(group),
            _ => None,
        }
    }

    fn check_owners(&self) {
        let seed = self.seed;
        let Some(group) = self.group() else { return };
        assert!(group.owned.are_exclusive(), "seed {seed}: {:?}", group.owned);
        let mut owned = Parts::new();
        for consumer in self.consumers.iter().filter(|it| group.members.contains_key(&*it.id)) {
            for part in &consumer.owns {
                assert!(owned.insert(*part), "seed {seed}: two own {part:?}: {:#?}", self.consumers);
            }
        }
    }

    fn check_replay(&self) {
        let replayed = self.replayed();
        let logged = |groups: &GroupCoordinator| {
            let kinds = groups.groups.iter().map(|(id, group)| match &group.kind {
                Kind::Consumer(group) => format!("{id} {}", group.logged()),
                _ => id.to_string(),
            });
            kinds.collect::<Vec<_>>()
        };
        assert_eq!(logged(&self.groups), logged(&replayed), "seed {}", self.seed);
    }

    /// Lets the group converge without further changes, and checks the result.
    fn converge(&mut self) {
        for _ in 0..60 {
            self.advance(5_000);
            for at in (0..self.consumers.len()).rev() {
                self.heartbeat(at);
                self.check_owners();
            }
        }
        let Some(group) = self.group() else { return };
        let seed = self.seed;
        assert!(["Stable", "Empty"].contains(&group.state_name()), "seed {seed}: {group:#?}");
        let mut wanted = Parts::new();
        for member in group.members.values() {
            for id in group.subscribed_topics(member, &self.image.topics) {
                let count = self.image.topics.by_id(id).unwrap().partitions().len() as i32;
                wanted.extend((0..count).map(|partition| (id, partition)));
            }
        }
        let owned: Parts = self.consumers.iter().flat_map(|it| it.owns.iter().copied()).collect();
        assert_eq!(owned, wanted, "seed {seed}: {:#?}", self.consumers);
    }
}

fn by_topic(parts: &Parts) -> Vec<TopicPartitions> {
    let mut topics: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
    parts.iter().for_each(|(topic, partition)| topics.entry(*topic).or_default().push(*partition));
    topics.into_iter().map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions }).collect()
}

impl super::ConsumerGroup {
    /// The part of the group's state that is derived from the log.
    fn logged(&self) -> String {
        format!(
            "{:?}",
            (
                (self.epoch, self.metadata_hash, &self.members, &self.instances, &self.target),
                (&self.resolved, self.has_partition_metadata, &self.topics, &self.patterns),
                (&self.owned, self.classic_members),
            )
        )
    }
}

#[test]
fn partitions_have_one_owner_and_the_group_converges() {
    for seed in seeds(SEEDS) {
        let mut world = World::new(seed);
        for step in 0..200 {
            world.step();
            if step % 25 == 0 {
                world.check_replay();
            }
        }
        world.check_replay();
        world.converge();
        world.check_replay();
    }
}

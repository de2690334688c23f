//! The groups of a partition, taking commands as lines of text.
//!
//! ```text
//! CLIENT join GROUP PROTOCOL:METADATA ... [as=ID] [instance=I] [session=S] [rebalance=S] [type=T] [v=N]
//! CLIENT sync GROUP as=ID gen=N [instance=I] [type=T] [protocol=P] ID:ASSIGNMENT ...
//! CLIENT heartbeat GROUP as=ID gen=N [instance=I]
//! CLIENT leave GROUP ID|@INSTANCE|ID@INSTANCE ... [v=N]
//!
//! ConsumerGroupHeartbeat:
//! CLIENT consumer-join GROUP [topics=T,T] [regex=R] [instance=I] [rack=R] [assignor=A] [timeout=S]
//!                            [owns=T:0,1;U:2] [as=ID] [v=N]
//! CLIENT consumer-heartbeat GROUP EPOCH ...
//! CLIENT consumer-leave GROUP ...           CLIENT consumer-leave-static GROUP ...  (epoch -2)
//!
//! CLIENT commit GROUP TOPIC-P=OFFSET[/METADATA] ... [as=ID] [gen=N] [instance=I] [retention=S] [v=N]
//! CLIENT fetch GROUP [TOPIC-P ...] [stable] [as=ID] [gen=N]
//! CLIENT delete-offsets GROUP TOPIC-P ...   CLIENT delete GROUP
//! CLIENT describe GROUP [v=N]               CLIENT describe-consumer GROUP
//! CLIENT list [state=S] [type=T]
//!
//! topic NAME PARTITIONS  (create or grow)   delete-topics TOPIC ...
//! config GROUP NAME=VALUE ...               restart [SETTING=VALUE ...]       counts
//! +N  (N seconds pass)                      clock N  (sets the wall clock forward by N seconds)
//! pending PRODUCER GROUP TOPIC-P=OFFSET     commit-transaction PRODUCER       abort-transaction PRODUCER
//! ```
//! A client's responses, immediate or later, are printed under its name. A member of the consumer protocol
//! uses its client's name as its id, unless `as` is given. `consumer-join` reports no owned partitions and a
//! rebalance timeout (omitted with `timeout=none`). Generated member ids are shortened to the client or
//! instance name and a counter. `[a,b]` as metadata is a consumer's subscription to these topics, and
//! `[a,b|a:0,1;b:2]` adds its owned partitions; `(a:0,1;b:2)` is an assignment. `TOPIC#N` has the topic id N.
//! `-` is an empty string or list, `_` a space. Times are in seconds from 0. Timers that are due immediately
//! are printed with the command that caused them; a line with only a time shows when the following lines
//! happened.

mod format;
mod parse;
mod share;
mod streams;

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::groups::{
    Client, Command, CoordinatorCommand, CoordinatorRecord, CoordinatorReply, CoordinatorSettings,
    GroupCoordinator, GroupRecord, IncomingRequest, KeyedRecord, MigrationPolicy, Reply,
};
use cluster::machine::{Decision, Machine, Moment, Ticket, TicketReply, Timestamp, Uptime};
use cluster::metadata::{Image, MetadataRecord, ResourceKind};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::*;

use self::parse::{Line, list, offsets, topic};

pub(crate) struct GroupsUnderTest {
    pub(crate) groups: GroupCoordinator,
    settings: CoordinatorSettings,
    pub(crate) image: Image,
    now_ms: i64,
    /// How far the wall clock was set forward.
    wall_ahead_ms: i64,
    /// The number of generated member ids, by prefix.
    id_counts: BTreeMap<String, u64>,
    /// The short form of each consumer-protocol member id. These ids have no prefix.
    ids: BTreeMap<String, String>,
    tickets: u64,
    /// The client and version of each request that has no reply yet.
    pub(crate) pending: BTreeMap<Ticket, (String, i16)>,
    /// Every record so far.
    pub(crate) history: Vec<CoordinatorRecord>,
    share_coordinator: share::ShareCoordinator,
}

/// Not 0, which as an assignment timestamp would mean "never".
const START: i64 = 1_000_000;

impl GroupsUnderTest {
    pub(crate) fn new() -> Self {
        let settings = CoordinatorSettings::default();
        let mut it = Self {
            groups: GroupCoordinator::new(Arc::new(settings.clone())),
            settings,
            image: Image::new("c"),
            now_ms: START,
            wall_ahead_ms: 0,
            id_counts: BTreeMap::new(),
            ids: BTreeMap::new(),
            tickets: 0,
            pending: BTreeMap::new(),
            history: Vec::new(),
            share_coordinator: Default::default(),
        };
        it.restart(&[]);
        it
    }

    /// Runs a command and returns its output lines.
    pub(crate) fn command(&mut self, line: &str) -> Vec<String> {
        let words: Vec<&str> = line.split(' ').collect();
        if let Some(seconds) = line.strip_prefix('+') {
            let ms = (seconds.parse::<f64>().unwrap() * 1_000.0) as i64;
            return self.advance(ms);
        }
        match words[0] {
            "restart" => self.restart(&words[1..]),
            "counts" => {
                let it = self.groups.counts();
                vec![format!(
                    "{:?} members={} offsets={} expired={}",
                    it.groups, it.members, it.offsets, it.tally.offsets_expired
                )]
            }
            "delete-topics" => self.delete_topics(&words[1..]),
            "topic" => self.topic(words[1], words[2].parse().unwrap()),
            "clock" => {
                self.wall_ahead_ms += words[1].parse::<i64>().unwrap() * 1_000;
                Vec::new()
            }
            "config" => self.config(words[1], &words[2..]),
            "pending" => {
                let mut line = Vec::new();
                let (producer_id, group) = (words[1].parse().unwrap(), words[2].to_owned());
                for topic in offsets(&words[3..]) {
                    let partition = &topic.partitions[0];
                    let key = OffsetCommitKey {
                        group: group.clone(),
                        topic: topic.name,
                        partition: partition.partition_index,
                    };
                    let value = OffsetCommitValue {
                        offset: partition.committed_offset,
                        commit_timestamp: START,
                        ..Default::default()
                    };
                    let record = GroupRecord::from(KeyedRecord::put(key, value));
                    self.groups.apply_pending(&record.clone().into(), producer_id);
                    line.push(format!("({})", format::record(&record, &self.image)));
                }
                line
            }
            "commit-transaction" | "abort-transaction" => {
                self.groups.end_transaction(words[1].parse().unwrap(), words[0].starts_with('c'));
                Vec::new()
            }
            _ => {
                let mut lines = if words[0] == "state" {
                    self.complete_state_change(&words[1..])
                } else {
                    self.send(line)
                };
                while self.groups.deadline().is_some_and(|at| at <= self.moment().uptime) {
                    lines.extend(self.decide(Command::Tick));
                }
                lines
            }
        }
    }

    /// Runs a request without the timers that become due after it.
    pub(crate) fn send(&mut self, line: &str) -> Vec<String> {
        let words: Vec<&str> = line.split(' ').collect();
        let command: CoordinatorCommand = match words[1].split_once('-') {
            Some(("share", verb)) => self.parse_share(words[0], verb, &words[2..]).into(),
            Some(("streams", verb)) => self.parse_streams(words[0], verb, &words[2..]).into(),
            _ => self.parse(words[0], words[1], &words[2..]).into(),
        };
        self.decide(command)
    }

    fn decide(&mut self, command: impl Into<CoordinatorCommand>) -> Vec<String> {
        let decision = self.groups.decide(command.into(), &self.image, self.moment());
        self.append(decision)
    }

    fn append(
        &mut self,
        decision: Decision<CoordinatorRecord, Vec<TicketReply<CoordinatorReply>>>,
    ) -> Vec<String> {
        let mut lines = Vec::new();
        for record in decision.records {
            let bytes = record.to_bytes().unwrap();
            assert_eq!(CoordinatorRecord::from_bytes(&bytes.key, bytes.value.as_deref()).unwrap(), record);
            self.groups.apply(&record);
            let text = match &record {
                CoordinatorRecord::Group(record) => format::record(record, &self.image),
                CoordinatorRecord::Share(record) => share::record(record, &self.image),
                CoordinatorRecord::Streams(record) => streams::record(record),
            };
            lines.push(format!("+ {text}"));
            self.history.push(record);
        }
        for ticket_reply in decision.reply {
            if ticket_reply.ticket == share::BROKER {
                lines.extend(self.receive_state_changes(ticket_reply.reply));
                continue;
            }
            let (client_id, version) =
                self.pending.remove(&ticket_reply.ticket).expect("each request gets exactly one reply");
            let reply_lines = match &ticket_reply.reply {
                CoordinatorReply::Group(reply) => {
                    self.learn_id(reply);
                    format::reply(reply, version, &client_id, &self.image)
                }
                CoordinatorReply::Share(reply) => share::reply(reply, &self.image),
                CoordinatorReply::Streams(reply) => streams::reply(reply),
            };
            lines.extend(reply_lines.into_iter().map(|line| format!("{client_id} {line}")));
        }
        let shortened =
            |line: String| self.ids.iter().fold(line, |line, (full, short)| line.replace(full, short));
        lines.into_iter().map(shortened).collect()
    }

    fn learn_id(&mut self, reply: &Reply) {
        let id = match reply {
            Reply::JoinGroup(it) => Some(&it.member_id),
            Reply::ConsumerGroupHeartbeat(it) => it.member_id.as_ref(),
            _ => None,
        };
        let Some(id) = id.filter(|id| id.len() == 22) else { return };
        let whose = |(prefix, count): (&String, &u64)| {
            let number = (1..=*count).find(|number| fresh_id(prefix, *number).to_string() == *id)?;
            Some(format!("{prefix}-{number}"))
        };
        if let Some(short) = self.id_counts.iter().find_map(whose) {
            self.ids.insert(id.clone(), short);
        }
    }

    fn topic(&mut self, name: &str, partitions: i32) -> Vec<String> {
        let known = self.image.topics.by_name(name).map(|topic| (topic.id, topic.partitions().len() as i32));
        let (topic_id, from) = known.unwrap_or_else(|| {
            let topic_id = Uuid::from_u64_pair(7, self.image.topics.len() as u64 + 1);
            self.apply_metadata(MetadataRecord::Topic(TopicRecord { name: name.to_owned(), topic_id }));
            (topic_id, 0)
        });
        for partition_id in from..partitions {
            let replicas = vec![1];
            let record = PartitionRecord { partition_id, topic_id, replicas, ..Default::default() };
            self.apply_metadata(MetadataRecord::Partition(record));
        }
        Vec::new()
    }

    fn delete_topics(&mut self, words: &[&str]) -> Vec<String> {
        let mut topics: Vec<(String, Uuid)> = words.iter().map(|word| topic(word)).collect();
        for (name, id) in &mut topics {
            if let Some(topic_id) = self.image.topics.by_name(name).map(|topic| topic.id) {
                self.apply_metadata(MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id }));
                if id.is_zero() {
                    *id = topic_id;
                }
            }
        }
        self.decide(Command::TopicsDeleted(topics))
    }

    fn config(&mut self, group: &str, words: &[&str]) -> Vec<String> {
        for word in words {
            let (name, value) = word.split_once('=').unwrap();
            self.apply_metadata(MetadataRecord::Config(ConfigRecord {
                resource_type: ResourceKind::Group.code(),
                resource_name: group.to_owned(),
                name: name.to_owned(),
                value: Some(value.to_owned()),
            }));
        }
        Vec::new()
    }

    fn apply_metadata(&mut self, record: MetadataRecord) {
        self.image.apply(&record, self.image.offset + 1).unwrap();
    }

    pub(crate) fn moment(&self) -> Moment {
        Moment { wall: Timestamp(self.now_ms + self.wall_ahead_ms), uptime: Uptime(self.now_ms) }
    }

    fn advance(&mut self, ms: i64) -> Vec<String> {
        let until = self.now_ms + ms;
        let mut lines = Vec::new();
        while let Some(Uptime(at)) = self.groups.deadline().filter(|at| at.0 <= until) {
            self.now_ms = at.max(self.now_ms);
            let happened = self.decide(Command::Tick);
            if !happened.is_empty() {
                lines.push(format::at(self.now_ms));
                lines.extend(happened);
            }
        }
        self.now_ms = until;
        lines
    }

    fn restart(&mut self, settings: &[&str]) -> Vec<String> {
        for word in settings {
            let (name, value) = word.split_once('=').unwrap();
            self.set(name, value);
        }
        self.pending.clear();
        self.groups = GroupCoordinator::new(Arc::new(self.settings.clone()));
        self.history.iter().for_each(|record| self.groups.apply(record));
        let loaded = self.groups.loaded(&self.image, self.moment());
        let lines = self.append(loaded);
        self.reconnect_share_coordinator();
        lines
    }

    fn set(&mut self, name: &str, value: &str) {
        let it = &mut self.settings.groups;
        let small = || value.parse::<i32>().unwrap();
        match name {
            "initial-delay" => it.initial_rebalance_delay_ms = small() * 1_000,
            "max-size" => it.max_size = small(),
            "consumer-max-size" => it.consumer_max_size = small(),
            "share-max-size" => self.settings.defaults.share_max_size = small(),
            "streams-max-size" => self.settings.defaults.streams_max_size = small(),
            "retention" => it.offsets_retention_ms = i64::from(small()) * 1_000,
            "check" => it.offsets_retention_check_interval_ms = i64::from(small()) * 1_000,
            "metadata-max" => it.offset_metadata_max = small(),
            "assignors" => it.consumer_assignors = list(value),
            "migration" => {
                it.consumer_migration_policy = match value {
                    "disabled" => MigrationPolicy::Disabled,
                    "upgrade" => MigrationPolicy::Upgrade,
                    "downgrade" => MigrationPolicy::Downgrade,
                    _ => MigrationPolicy::Bidirectional,
                }
            }
            unknown => panic!("no setting {unknown}"),
        }
    }

    /// Supplies the next generated member id for a prefix.
    fn set_fresh_id<Request>(&mut self, pending: &mut IncomingRequest<Request>, prefix: &str) {
        let number = self.id_counts.entry(prefix.to_owned()).or_default();
        *number += 1;
        pending.fresh_id = fresh_id(prefix, *number);
    }

    fn pending<Request>(
        &mut self,
        client_id: &str,
        version: i16,
        request: Request,
    ) -> IncomingRequest<Request> {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        self.pending.insert(ticket, (client_id.to_owned(), version));
        let client = Client { id: client_id.to_owned(), host: "/h".to_owned(), ..Client::default() };
        IncomingRequest { ticket, version, client, fresh_id: Uuid::ZERO, request }
    }

    fn parse(&mut self, client_id: &str, verb: &str, words: &[&str]) -> Command {
        let ids = self.ids.clone();
        let line = Line::new(words, &ids);
        let version = |newest| line.option("v").map_or(newest, |version| version.parse().unwrap());
        match verb {
            "join" => {
                let mut pending = self.pending(client_id, version(9), line.join());
                if pending.request.member_id.is_empty() {
                    let prefix = pending.request.group_instance_id.clone().unwrap_or(client_id.to_owned());
                    self.set_fresh_id(&mut pending, &prefix);
                }
                Command::JoinGroup(pending)
            }
            "consumer-join" | "consumer-heartbeat" | "consumer-leave" | "consumer-leave-static" => {
                let epoch = match verb {
                    "consumer-join" => 0,
                    "consumer-heartbeat" => line.plain[1].parse().unwrap(),
                    "consumer-leave" => -1,
                    _ => -2,
                };
                let request = line.consumer_heartbeat(client_id, epoch, verb == "consumer-join", &self.image);
                let mut pending = self.pending(client_id, version(1), request);
                if pending.request.member_id.is_empty() {
                    self.set_fresh_id(&mut pending, client_id);
                }
                Command::ConsumerGroupHeartbeat(pending)
            }
            "sync" => {
                let names_protocol = line.option("type").is_some() || line.option("protocol").is_some();
                let newest = if names_protocol { 5 } else { 4 };
                Command::SyncGroup(self.pending(client_id, version(newest), line.sync()))
            }
            "heartbeat" => Command::Heartbeat(self.pending(client_id, version(4), line.heartbeat())),
            "leave" => Command::LeaveGroup(self.pending(client_id, version(5), line.leave(version(5)))),
            "commit" => Command::OffsetCommit(self.pending(client_id, version(9), line.commit())),
            "fetch" => Command::OffsetFetch(self.pending(client_id, version(9), line.fetch())),
            "delete-offsets" => {
                Command::OffsetDelete(self.pending(client_id, version(0), line.offset_delete()))
            }
            "list" => {
                let filter = |name| line.option(name).into_iter().map(str::to_owned).collect();
                let request =
                    ListGroupsRequest { states_filter: filter("state"), types_filter: filter("type") };
                Command::ListGroups(self.pending(client_id, version(5), request))
            }
            "describe" => Command::DescribeGroup(self.pending(client_id, version(6), line.group())),
            "describe-consumer" => {
                Command::DescribeConsumerGroup(self.pending(client_id, version(1), line.group()))
            }
            "delete" => Command::DeleteGroup(self.pending(client_id, version(2), line.group())),
            unknown => panic!("no command {unknown}"),
        }
    }
}

/// A UUID that encodes the prefix, since consumer-protocol member ids have none.
fn fresh_id(prefix: &str, number: u64) -> Uuid {
    let sum = prefix.bytes().fold(0_u32, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
    Uuid::from_u64_pair(u64::from(sum) << 32, number)
}

fn error_name(code: i16) -> &'static str {
    ErrorCode(code).name()
}

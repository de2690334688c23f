//! A controller that takes commands as lines of text.
//!
//! ```text
//! broker ID [rack=R] [fenced] [epoch=E] [cluster=C] [live] [dir=N,N..] [without=FEATURE] [fast-failover]
//! unfence ID [new-epochs]      offline ID DIR[,DIR]      unregister[-controller] NODE      ids BROKER EPOCH
//! create[?] TOPIC | TOPIC ...
//!     TOPIC: NAME [p=N] [r=N] [a=0:1,2;1:2] [SETTING=VALUE ...]; `_` stands for a space, `~` for null
//! grow[?] NAME=COUNT[:1,2;2,1] ...
//! delete[@VERSION] NAME|#NAME(by id)|NAME#NAME(both)|- ...
//! describe TOPIC  (as if it were created)      overrides NAME      describe-group NAME
//! assign BROKER EPOCH DIR:TOPIC-N[,TOPIC-N] ..
//!     DIR: a number, `lost` or `unassigned`
//! bump-leader-epoch BROKER EPOCH TOPIC-N       elect preferred|unclean [TOPIC-N ..]
//! reassign [same-factor] TOPIC-N=1,2 ..  (`~` cancels)       features[?] NAME=LEVEL[@TYPE] ..
//! alter[?] KIND NAME CHANGE .. | ...           replace[?] KIND NAME S=V .. | ...
//!     KIND: topic, group, broker, client-metrics or a number
//!     CHANGE: S=V (set), -S (delete), S+=V (append), S-=V (subtract), S@9=V (operation 9)
//! start SETTING=VALUE ...  (with this static configuration)
//! quota[?] KIND=NAME[,KIND=NAME] KEY=VALUE -KEY .. | ..
//! scram +USER:MECHANISM:ITERATIONS -USER:MECHANISM ..
//! token NOW OWNER REQUESTER RENEWER ..         renew NOW CREATED-AT BY FOR-MS      expire-tokens NOW
//! ```
//! `?` is "validate only". A first word `timeout=N` sets the timeout of the request.

mod administration;
mod membership;

use cluster::controller::{
    AllocateProducerIds, AlterConfigs, ApiError, Change, Command, Controller, CreatePartitions, CreateTopics,
    DeleteTopics, RegisterBroker, Reply, ResourceChanges, Settings, StartLeaderEpoch, TakeDirsOffline,
    UnfenceBroker,
};
use cluster::metadata::configs::DescribedSynonym;
use cluster::metadata::features::{
    FAST_FAILOVER, FEATURES, METADATA_VERSION, SCHEMA_VALIDATION, level_record, supported,
};
use cluster::metadata::topics::{NO_LEADER_CHANGE, directory};
use cluster::metadata::{MetadataRecord, Overrides, ResourceKind, Source, bootstrap};
use cluster::quota::Mutations;
use protocol::ids::Uuid;
use protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use protocol::messages::alter_partition_reassignments_response::ReassignablePartitionResponse;
use protocol::messages::assign_replicas_to_dirs_request::{DirectoryData, PartitionData, TopicData};
use protocol::messages::broker_registration_request::{Feature, Listener};
use protocol::messages::client_quota_record::EntityData;
use protocol::messages::create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic};
use protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use protocol::messages::delete_topics_request::DeleteTopicState;
use protocol::messages::{
    AlterPartitionReassignmentsRequest, AssignReplicasToDirsRequest, BrokerRegistrationChangeRecord,
    BrokerRegistrationRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    PartitionChangeRecord,
};

pub(crate) struct ClusterUnderTest {
    pub(crate) controller: Controller,
    offset: i64,
    topics_seen: u64,
    /// Every record so far, from offset 0.
    #[allow(dead_code, reason = "used by one of the test binaries")]
    pub(crate) history: Vec<MetadataRecord>,
}

const CLUSTER: &str = "zmE1gFuzQd-CdiCFOypd2w";

pub(crate) fn settings() -> Settings {
    Settings {
        node_id: 1,
        num_partitions: 1,
        default_replication_factor: Some(1),
        delete_topic_enable: true,
        statics: Overrides::default(),
    }
}

impl ClusterUnderTest {
    pub(crate) fn new() -> Self {
        let controller = Controller::new(CLUSTER, settings());
        let mut cluster = Self { controller, offset: 0, topics_seen: 0, history: Vec::new() };
        cluster.append(&bootstrap::records(FEATURES));
        cluster
    }

    fn append(&mut self, records: &[MetadataRecord]) {
        let metadata_version = self.controller.image().metadata_version();
        for record in records {
            let written = record.to_bytes_of(metadata_version);
            assert_eq!(MetadataRecord::from_bytes(&written).as_ref(), Ok(record), "at {metadata_version}");
            self.controller.apply(record, self.offset);
            self.history.push(record.clone());
            self.offset += 1;
        }
    }

    /// Runs a command and returns its output lines.
    pub(crate) fn command(&mut self, line: &str) -> Vec<String> {
        if let Some(lines) = self.run_membership(line) {
            return lines;
        }
        if let Some(name) = line.strip_prefix("overrides ") {
            let overrides = self.controller.image().configs.of(ResourceKind::Topic, name);
            return vec![format!("{overrides:?}")];
        }
        if let Some(name) = line.strip_prefix("describe ") {
            return self.describe(name);
        }
        if let Some(name) = line.strip_prefix("describe-group ") {
            return self.describe_group(name);
        }
        if let Some(version) = line.strip_prefix("metadata.version ") {
            self.controller = Controller::new(CLUSTER, settings());
            self.append(&bootstrap::of(vec![level_record(METADATA_VERSION, version.parse().unwrap())]));
            return Vec::new();
        }
        if let Some(given) = line.strip_prefix("start ") {
            let statics = given.split(' ').map(|pair| pair.split_once('=').unwrap()).collect();
            self.controller = Controller::new(CLUSTER, Settings { statics, ..settings() });
            self.append(&bootstrap::records(FEATURES));
            return Vec::new();
        }
        if let Some(disabled) = line.strip_prefix("restart delete.topic.enable=") {
            let delete_topic_enable = disabled == "true";
            let records = self.controller.image().records().collect::<Vec<_>>();
            self.controller = Controller::new(CLUSTER, Settings { delete_topic_enable, ..settings() });
            self.append(&records);
            return Vec::new();
        }
        let (command, shown_names) = self.parse(line);
        let decision = self.controller.decide(command, &mut Mutations::unlimited());
        let mut lines: Vec<String> =
            decision.records.iter().map(|record| self.format_record(record, &shown_names)).collect();
        self.append(&decision.records);
        lines.extend(format_reply(&decision.reply));
        lines
    }

    fn parse(&mut self, line: &str) -> (Command, Vec<(Uuid, String)>) {
        let mut words: Vec<&str> = line.split(' ').collect();
        let timeout = words.iter().position(|word| word.starts_with("timeout="));
        let timeout_ms = timeout.map_or(60_000, |at| words.remove(at)["timeout=".len()..].parse().unwrap());
        let verb = words.remove(0);
        let validate_only = verb.ends_with('?');
        if let Some(command) = administration::parse(verb.trim_end_matches('?'), &words, validate_only) {
            return (command, Vec::new());
        }
        if let Some(command) = self.parse_membership(verb, &words) {
            return (command, Vec::new());
        }
        match verb.trim_end_matches('?') {
            "broker" => (self.register(&words), Vec::new()),
            "offline" => {
                let broker_id = words[0].parse().unwrap();
                let broker_epoch = self.epoch_of(broker_id);
                let log_dirs = words[1].split(',').map(|dir| Uuid::from_u64_pair(9, dir.parse().unwrap()));
                let log_dirs = log_dirs.collect();
                let lost = TakeDirsOffline { broker_id, broker_epoch, log_dirs };
                (Command::TakeDirsOffline(lost), Vec::new())
            }
            "unfence" => {
                let broker_id = words[0].parse().unwrap();
                let broker_epoch = self.epoch_of(broker_id);
                let new_leader_epochs = words.contains(&"new-epochs");
                let unfence = UnfenceBroker { broker_id, broker_epoch, new_leader_epochs };
                (Command::UnfenceBroker(unfence), Vec::new())
            }
            "create" => {
                let topics: Vec<CreatableTopic> = words.join(" ").split(" | ").map(topic).collect();
                let ids: Vec<Uuid> = topics.iter().map(|_| self.fresh_id()).collect();
                let names = ids.iter().copied().zip(topics.iter().map(|topic| topic.name.clone())).collect();
                let request = CreateTopicsRequest { topics, timeout_ms, validate_only };
                (Command::CreateTopics(CreateTopics { request, topic_ids: ids, random: 1 }), names)
            }
            "grow" => {
                let topics = words.iter().map(|word| growth(word)).collect();
                let request = CreatePartitionsRequest { topics, timeout_ms, validate_only };
                (Command::CreatePartitions(CreatePartitions { request, random: 1 }), Vec::new())
            }
            "assign" => (Command::AssignReplicasToDirs(self.assigned(&words)), Vec::new()),
            "bump-leader-epoch" => {
                let (broker_id, broker_epoch) = (words[0].parse().unwrap(), words[1].parse().unwrap());
                let (topic_id, partition) = self.partition(words[2]);
                let command = StartLeaderEpoch { broker_id, broker_epoch, topic_id, partition };
                (Command::StartLeaderEpoch(command), Vec::new())
            }
            "reassign" => (reassignment(&words), Vec::new()),
            "ids" => {
                let (broker_id, broker_epoch) = (words[0].parse().unwrap(), words[1].parse().unwrap());
                (Command::AllocateProducerIds(AllocateProducerIds { broker_id, broker_epoch }), Vec::new())
            }
            "alter" | "replace" => {
                let replaces_all = verb.starts_with("replace");
                let resources = words.join(" ");
                let resources = resources.split(" | ").filter(|it| !it.is_empty());
                let resources = resources.map(|it| altered(it, replaces_all)).collect();
                (Command::AlterConfigs(AlterConfigs { resources, validate_only }), Vec::new())
            }
            delete => {
                let version = delete.strip_prefix("delete").expect("a command");
                let version = version.strip_prefix('@').map_or(6, |version| version.parse().unwrap());
                (self.delete(version, &words, timeout_ms), Vec::new())
            }
        }
    }

    fn epoch_of(&self, broker: i32) -> i64 {
        self.controller.image().brokers.get(&broker).map_or(-1, |broker| broker.epoch)
    }

    fn fresh_id(&mut self) -> Uuid {
        self.topics_seen += 1;
        Uuid::from_u64_pair(7, self.topics_seen)
    }

    fn register(&self, words: &[&str]) -> Command {
        let option = |name: &str| words.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
        let broker_id: i32 = words[0].parse().unwrap();
        let dirs = option("dir").map_or(vec![broker_id as u64], |dirs| {
            dirs.split(',').filter(|dir| !dir.is_empty()).map(|dir| dir.parse().unwrap()).collect()
        });
        let high = if words.contains(&"reserved") { 0 } else { 9 };
        let feature = |it: &cluster::metadata::features::Feature| Feature {
            name: it.name.to_owned(),
            min_supported_version: it.min,
            max_supported_version: it.max,
        };
        let features = supported().chain(words.contains(&"validates").then_some(&SCHEMA_VALIDATION));
        let features = features.chain(words.contains(&"fast-failover").then_some(&FAST_FAILOVER));
        let request = BrokerRegistrationRequest {
            broker_id,
            cluster_id: option("cluster").unwrap_or(CLUSTER).to_owned(),
            incarnation_id: Uuid::from_u64_pair(8, option("incarnation").unwrap_or("1").parse().unwrap()),
            listeners: vec![Listener {
                name: "PLAINTEXT".into(),
                host: "h".into(),
                port: 9092,
                security_protocol: option("protocol").unwrap_or("0").parse().unwrap(),
            }],
            features: features.filter(|it| option("without") != Some(it.name)).map(feature).collect(),
            rack: option("rack").map(str::to_owned),
            log_dirs: dirs.iter().map(|&dir| Uuid::from_u64_pair(high, dir)).collect(),
            ..BrokerRegistrationRequest::default()
        };
        let session_is_valid = words.contains(&"live");
        Command::RegisterBroker(RegisterBroker { request, epoch: self.offset, session_is_valid })
    }

    /// TOPIC-N
    fn partition(&self, place: &str) -> (Uuid, i32) {
        let (topic, index) = place.rsplit_once('-').unwrap();
        let topic = self.controller.image().topics.by_name(topic);
        (topic.map_or(Uuid::from_u64_pair(6, 6), |topic| topic.id), index.parse().unwrap())
    }

    fn assigned(&self, words: &[&str]) -> AssignReplicasToDirsRequest {
        let topic = |place: &str| {
            let (topic_id, partition_index) = self.partition(place);
            TopicData { topic_id, partitions: vec![PartitionData { partition_index }] }
        };
        let directory = |word: &&str| {
            let (id, places) = word.split_once(':').unwrap();
            let id = match id {
                "lost" => directory::LOST,
                "unassigned" => directory::UNASSIGNED,
                id => Uuid::from_u64_pair(9, id.parse().unwrap()),
            };
            DirectoryData { id, topics: places.split(',').map(topic).collect() }
        };
        AssignReplicasToDirsRequest {
            broker_id: words[0].parse().unwrap(),
            broker_epoch: words[1].parse().unwrap(),
            directories: words[2..].iter().map(directory).collect(),
        }
    }

    fn delete(&self, version: i16, words: &[&str], timeout_ms: i32) -> Command {
        let id = |name: &str| {
            let topic = self.controller.image().topics.by_name(name);
            topic.map_or(Uuid::from_u64_pair(6, 6), |topic| topic.id)
        };
        let state = |word: &&str| match word.split_once('#') {
            None if *word == "-" => DeleteTopicState { name: None, topic_id: Uuid::ZERO },
            None => DeleteTopicState { name: Some((*word).to_owned()), topic_id: Uuid::ZERO },
            Some(("", name)) => DeleteTopicState { name: None, topic_id: id(name) },
            Some((name, other)) => DeleteTopicState { name: Some(name.to_owned()), topic_id: id(other) },
        };
        let states: Vec<DeleteTopicState> = words.iter().map(state).collect();
        let request = if version >= 6 {
            DeleteTopicsRequest { topics: states, timeout_ms, ..DeleteTopicsRequest::default() }
        } else {
            let topic_names = states.into_iter().map(|state| state.name.unwrap()).collect();
            DeleteTopicsRequest { topic_names, timeout_ms, ..DeleteTopicsRequest::default() }
        };
        Command::DeleteTopics(DeleteTopics { request, version })
    }

    fn describe(&mut self, line: &str) -> Vec<String> {
        let topics = vec![topic(line)];
        let request = CreateTopicsRequest { topics, timeout_ms: 1, validate_only: true };
        let topic_ids = vec![self.fresh_id()];
        let decision = self
            .controller
            .create_topics(&CreateTopics { request, topic_ids, random: 1 }, &mut Mutations::unlimited());
        let created = &decision.reply.topics[0];
        let interesting = created.configs.iter().flatten().filter(|config| config.config_source != 5);
        let mut lines = vec![format!("{} settings", created.configs.as_ref().map_or(0, Vec::len))];
        lines.extend(interesting.map(|config| {
            format!(
                "{}={:?} from {}",
                config.name,
                config.value.as_deref().unwrap_or("null"),
                config.config_source
            )
        }));
        lines
    }

    fn describe_group(&self, name: &str) -> Vec<String> {
        let statics = Overrides::default();
        let lines = self.controller.image().group_layers(name, 1, &statics).describe_group();
        let mut output = vec![format!("{} settings", lines.len())];
        let interesting = lines.into_iter().filter(|line| line.source != Source::Default);
        output.extend(interesting.map(|line| {
            let synonym = |it: &DescribedSynonym| {
                format!(" {}:{}={}", it.source.code(), it.name, it.value.as_deref().unwrap_or("null"))
            };
            let synonyms: String = line.synonyms.iter().map(synonym).collect();
            format!("{}={}{synonyms}", line.name, line.value.as_deref().unwrap_or("null"))
        }));
        output
    }

    fn format_record(&self, record: &MetadataRecord, new: &[(Uuid, String)]) -> String {
        let name = |id: Uuid| match self.controller.image().topics.by_id(id) {
            Some(topic) => topic.name.to_string(),
            None => new.iter().find(|(new, _)| *new == id).map_or("?".to_owned(), |(_, name)| name.clone()),
        };
        match record {
            MetadataRecord::Topic(it) => format!("+ topic {}", it.name),
            MetadataRecord::Config(it) => {
                let value = it.value.as_deref().unwrap_or("null");
                let resource = shortened(&it.resource_name);
                format!("+ config {} {resource} {}={value}", it.resource_type, it.name)
            }
            MetadataRecord::Partition(it) => format!(
                "+ partition {}-{} replicas={:?} isr={:?} leader={} directories={}",
                name(it.topic_id),
                it.partition_id,
                it.replicas,
                it.isr,
                it.leader,
                it.directories.iter().map(format_directory).collect::<Vec<_>>().join(",")
            ),
            MetadataRecord::PartitionChange(it) => {
                format!("+ change {}-{}{}", name(it.topic_id), it.partition_id, changed(it))
            }
            MetadataRecord::RemoveTopic(it) => format!("+ remove {}", name(it.topic_id)),
            MetadataRecord::ClearElr(it) => format!("+ clear-elr {}", it.topic_name),
            MetadataRecord::RegisterBroker(it) => {
                format!(
                    "+ register {} epoch={} fenced={} rack={:?}",
                    it.broker_id, it.broker_epoch, it.fenced, it.rack
                )
            }
            MetadataRecord::BrokerRegistrationChange(it) => registration_change(it),
            MetadataRecord::RegisterController(it) => format!("+ register-controller {}", it.controller_id),
            MetadataRecord::ProducerIds(it) => {
                format!(
                    "+ producer-ids broker={} epoch={} next={}",
                    it.broker_id, it.broker_epoch, it.next_producer_id
                )
            }
            MetadataRecord::NoOp(_) => "+ nothing".to_owned(),
            MetadataRecord::FeatureLevel(it) => format!("+ feature {}={}", it.name, it.feature_level),
            MetadataRecord::UnregisterBroker(it) => {
                format!("+ unregister {} epoch={}", it.broker_id, it.broker_epoch)
            }
            MetadataRecord::UnregisterController(it) => {
                format!("+ unregister-controller {}", it.controller_id)
            }
            other => format_security_record(other),
        }
    }
}

fn registration_change(it: &BrokerRegistrationChangeRecord) -> String {
    let list = |dirs: &[Uuid]| dirs.iter().map(format_directory).collect::<Vec<_>>().join(",");
    let parts = [
        Some(format!(
            "+ registration-change {} epoch={} fenced={}",
            it.broker_id, it.broker_epoch, it.fenced
        )),
        (it.in_controlled_shutdown != 0).then(|| " in-controlled-shutdown".to_owned()),
        (!it.log_dirs.is_empty()).then(|| format!(" directories={}", list(&it.log_dirs))),
        it.cordoned_log_dirs.as_ref().map(|dirs| format!(" cordoned={}", list(dirs))),
    ];
    parts.into_iter().flatten().collect()
}

/// Formats the changed fields of a partition.
fn changed(it: &PartitionChangeRecord) -> String {
    let directories = it.directories.iter().map(|directories| {
        format!(" directories={}", directories.iter().map(format_directory).collect::<Vec<_>>().join(","))
    });
    let leader = (it.leader != NO_LEADER_CHANGE || it.isr.is_some() || it.eligible_leader_replicas.is_some())
        .then(|| {
            let PartitionChangeRecord { leader, isr, eligible_leader_replicas: elr, last_known_elr, .. } = it;
            format!(" leader={leader} isr={isr:?} elr={elr:?} last-known-elr={last_known_elr:?}")
        });
    let recovery = (it.leader_recovery_state >= 0).then(|| format!(" recovery={}", it.leader_recovery_state));
    let lists =
        [("replicas", &it.replicas), ("adding", &it.adding_replicas), ("removing", &it.removing_replicas)];
    let lists = lists.into_iter().filter_map(|(name, ids)| Some(format!(" {name}={:?}", ids.as_ref()?)));
    leader.into_iter().chain(recovery).chain(lists).chain(directories).collect()
}

fn short(id: Uuid) -> String {
    (u128::from_be_bytes(id.0) as u64).to_string()
}

fn format_directory(id: &Uuid) -> String {
    match *id {
        directory::UNASSIGNED => "unassigned".to_owned(),
        directory::LOST => "lost".to_owned(),
        id => short(id),
    }
}

fn ids(list: &str) -> Vec<i32> {
    list.split(',').filter(|id| !id.is_empty()).map(|id| id.parse().unwrap()).collect()
}

fn topic(text: &str) -> CreatableTopic {
    let mut words = text.split(' ');
    let name = words.next().unwrap();
    let name = if let Some(length) = name.strip_prefix("x*") {
        "x".repeat(length.parse().unwrap())
    } else {
        name.into()
    };
    let name = if name == "\"\"" { String::new() } else { name.replace('%', " ") };
    let mut topic =
        CreatableTopic { name, num_partitions: -1, replication_factor: -1, ..CreatableTopic::default() };
    for word in words {
        let (key, value) = word.split_once('=').expect("key=value");
        match key {
            "p" => topic.num_partitions = value.parse().unwrap(),
            "r" => topic.replication_factor = value.parse().unwrap(),
            "a" => {
                let assignment = |one: &str| {
                    let (index, brokers) = one.split_once(':').unwrap();
                    CreatableReplicaAssignment {
                        partition_index: index.parse().unwrap(),
                        broker_ids: ids(brokers),
                    }
                };
                topic.assignments = value.split(';').map(assignment).collect();
            }
            key => topic.configs.push(CreatableTopicConfig {
                name: key.to_owned(),
                value: (value != "~").then(|| value.replace('%', " ")),
            }),
        }
    }
    topic
}

fn altered(text: &str, replaces_all: bool) -> ResourceChanges {
    let mut words = text.split(' ');
    let kind = match words.next().unwrap() {
        "topic" => 2,
        "broker" => 4,
        "client-metrics" => 16,
        "group" => 32,
        number => number.parse().unwrap(),
    };
    let name = match words.next().unwrap() {
        "\"\"" => String::new(),
        name => repeated(name).replace('%', " "),
    };
    ResourceChanges { kind, name, changes: words.flat_map(changes).collect(), replaces_all }
}

fn changes(word: &str) -> Vec<Change> {
    let change = |name: &str, operation: i8, value: Option<&str>| Change {
        name: name.replace('%', " "),
        operation,
        value: value.filter(|value| *value != "~").map(|value| repeated(value).replace('%', " ")),
    };
    if let Some(count) = word.strip_prefix("unknown*") {
        let count: usize = count.parse().unwrap();
        return (0..count).map(|at| change(&format!("unknown-{at}"), 1, None)).collect();
    }
    let Some((name, value)) = word.split_once('=') else {
        return vec![change(word.strip_prefix('-').expect("-S"), 1, None)];
    };
    let (name, operation) = match name.split_once('@') {
        Some((name, operation)) => (name, operation.parse().unwrap()),
        None => match (name.strip_suffix('+'), name.strip_suffix('-')) {
            (Some(name), _) => (name, 2),
            (_, Some(name)) => (name, 3),
            _ => (name, 0),
        },
    };
    vec![change(name, operation, Some(value))]
}

/// Expands `x*5` to five times `x`.
fn repeated(text: &str) -> String {
    match text.rsplit_once('*') {
        Some((text, count)) if !text.is_empty() => text.repeat(count.parse().unwrap()),
        _ => text.to_owned(),
    }
}

fn growth(word: &str) -> CreatePartitionsTopic {
    let (name, rest) = word.split_once('=').expect("name=count");
    let (count, assignments) = match rest.split_once(':') {
        None => (rest, None),
        Some((count, list)) => {
            let one = |brokers: &str| CreatePartitionsAssignment { broker_ids: ids(brokers) };
            (
                count,
                Some(
                    list.split(';')
                        .filter(|one| !one.is_empty())
                        .map(|it| one(it.trim_matches('.')))
                        .collect(),
                ),
            )
        }
    };
    CreatePartitionsTopic { name: name.to_owned(), count: count.parse().unwrap(), assignments }
}

fn reassignment(words: &[&str]) -> Command {
    Command::AlterPartitionReassignments(AlterPartitionReassignmentsRequest {
        topics: words.iter().filter(|word| word.contains('=')).map(|word| reassigned(word)).collect(),
        allow_replication_factor_change: !words.contains(&"same-factor"),
        ..Default::default()
    })
}

fn reassigned(word: &str) -> ReassignableTopic {
    let (partition, replicas) = word.split_once('=').unwrap();
    let (name, index) = partition.rsplit_once('-').unwrap();
    let replicas = (replicas != "~").then(|| ids(replicas));
    let partitions = vec![ReassignablePartition { partition_index: index.parse().unwrap(), replicas }];
    ReassignableTopic { name: name.to_owned(), partitions }
}

fn line(about: &str, code: i16, message: Option<&str>) -> String {
    match message {
        Some(message) => format!("{about} {code} {message}"),
        None => format!("{about} {code}"),
    }
}

/// One line for each part of a reply: its subject, error code and message.
fn format_reply(reply: &Reply) -> Vec<String> {
    match reply {
        Reply::AssignReplicasToDirs(it) if it.error_code != 0 => vec![line("refused", it.error_code, None)],
        Reply::AssignReplicasToDirs(it) => {
            let topics = it.directories.iter().flat_map(|directory| &directory.topics);
            let partitions = topics.flat_map(|topic| &topic.partitions);
            partitions.map(|it| line(&it.partition_index.to_string(), it.error_code, None)).collect()
        }
        Reply::AlterPartitionReassignments(it) => {
            let topics = it.responses.iter();
            let all = topics.flat_map(|topic| topic.partitions.iter().map(|it| (&topic.name, it)));
            let name = |(topic, it): &(&String, &ReassignablePartitionResponse)| {
                format!("{topic}-{}", it.partition_index)
            };
            all.map(|it| line(&name(&it), it.1.error_code, it.1.error_message.as_deref())).collect()
        }
        Reply::CreateTopics(it) => it
            .topics
            .iter()
            .map(|topic| match topic.error_code {
                0 => format!("{} ok {}x{}", topic.name, topic.num_partitions, topic.replication_factor),
                code => line(&topic.name, code, topic.error_message.as_deref()),
            })
            .collect(),
        Reply::DeleteTopics(it) => it
            .responses
            .iter()
            .map(|topic| {
                let about = format!("{}#{}", topic.name.as_deref().unwrap_or("~"), short(topic.topic_id));
                line(&about, topic.error_code, topic.error_message.as_deref())
            })
            .collect(),
        Reply::CreatePartitions(it) => it
            .results
            .iter()
            .map(|topic| line(&topic.name, topic.error_code, topic.error_message.as_deref()))
            .collect(),
        Reply::RegisterBroker(result) | Reply::RegisterMember(result) => vec![match result {
            Ok(epoch) => format!("epoch {epoch}"),
            Err(rejected) => line("refused", rejected.code.0, rejected.message.as_deref()),
        }],
        Reply::UnfenceBroker(result)
        | Reply::StartLeaderEpoch(result)
        | Reply::TakeDirsOffline(result)
        | Reply::FenceBroker(result)
        | Reply::StartControlledShutdown(result)
        | Reply::CordonDirs(result)
        | Reply::RegisterController(result)
        | Reply::UnregisterBroker(result)
        | Reply::UnregisterController(result) => vec![outcome(result)],
        Reply::AlterConfigs(outcomes) => outcomes.iter().map(outcome).collect(),
        Reply::AllocateProducerIds(result) => vec![match result {
            Ok(block) => format!("ids {block:?}"),
            Err(rejected) => line("refused", rejected.code.0, rejected.message.as_deref()),
        }],
        other => administration::format_reply(other)
            .or_else(|| membership::format_reply(other))
            .expect("every reply has a format"),
    }
}

fn outcome(result: &Result<(), ApiError>) -> String {
    match result {
        Ok(()) => "ok".to_owned(),
        Err(rejected) => {
            line("refused", rejected.code.0, rejected.message.as_deref().map(shortened).as_deref())
        }
    }
}

fn shortened(text: &str) -> String {
    if text.len() <= 300 { text.to_owned() } else { format!("{}... ({} bytes)", &text[..60], text.len()) }
}

/// Formats the records of quotas, SCRAM credentials, ACLs and tokens.
fn format_security_record(record: &MetadataRecord) -> String {
    match record {
        MetadataRecord::ClientQuota(it) => {
            let pair = |it: &EntityData| format!("{}={:?}", it.entity_type, it.entity_name);
            let entity = it.entity.iter().map(pair).collect::<Vec<_>>().join(",");
            let change = if it.remove { "removed".to_owned() } else { it.value.to_string() };
            format!("+ quota {entity} {} {change}", it.key)
        }
        MetadataRecord::AccessControlEntry(it) => format!(
            "+ acl {} {} type={} pattern={} operation={} permission={} {}",
            it.resource_name,
            it.principal,
            it.resource_type,
            it.pattern_type,
            it.operation,
            it.permission_type,
            it.host
        ),
        MetadataRecord::RemoveAccessControlEntry(_) => "+ remove-acl".to_owned(),
        MetadataRecord::UserScramCredential(it) => format!(
            "+ scram {} {} iterations={} stored={:02x?} server={:02x?}",
            it.name,
            it.mechanism,
            it.iterations,
            &it.stored_key[..4],
            &it.server_key[..4]
        ),
        MetadataRecord::RemoveUserScramCredential(it) => {
            format!("+ remove-scram {} {}", it.name, it.mechanism)
        }
        MetadataRecord::DelegationToken(it) => format!(
            "+ token {} of={} for={} renewers={:?} from {} until {} at most {}",
            it.token_id,
            it.owner,
            it.requester,
            it.renewers,
            it.issue_timestamp,
            it.expiration_timestamp,
            it.max_timestamp
        ),
        MetadataRecord::RemoveDelegationToken(it) => format!("+ remove-token {}", it.token_id),
        other => panic!("scripts do not know {other:?}"),
    }
}

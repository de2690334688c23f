//! The commands of a cluster's members, and their replies.
//!
//! ```text
//! member ID [clean] [without=FEATURE] ..  (with the options of `broker`)       fence ID      shutdown ID
//! join ID [dir=N,N..] [rack=R]  (`member` and `unfence`, without output)       cordon ID DIR[,DIR]
//! isr SENDER[@EPOCH] TOPIC-N=ID[@EPOCH],.. [leader-epoch=E] [partition-epoch=E] [recovery=S] [v2]
//! controller ID [max=METADATA-VERSION]       quorum KRAFT-VERSION VOTER,..       timer preferred|unclean
//! reassignments [TOPIC-N ..]                 show TOPIC-N ..
//! ```

use cluster::controller::{BrokerEpoch, Command, CordonDirs, Reply, list_partition_reassignments};
use cluster::metadata::features::{METADATA_VERSION, supported};
use protocol::ids::Uuid;
use protocol::messages::alter_partition_request::{BrokerState, PartitionData, TopicData};
use protocol::messages::controller_registration_request::Feature;
use protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
use protocol::messages::{
    AlterPartitionRequest, ControllerRegistrationRequest, ListPartitionReassignmentsRequest,
};

use super::{ClusterUnderTest, ids, line};

impl ClusterUnderTest {
    /// Returns `None` for an unknown verb.
    pub(super) fn parse_membership(&self, verb: &str, words: &[&str]) -> Option<Command> {
        let broker = || {
            let (broker_id, broker_epoch) = self.with_epoch(words[0]);
            BrokerEpoch { broker_id, broker_epoch }
        };
        Some(match verb {
            "member" => {
                let Command::RegisterBroker(mut command) = self.register(words) else { unreachable!() };
                if words.contains(&"clean") {
                    command.request.previous_broker_epoch = broker().broker_epoch;
                }
                Command::RegisterMember(command)
            }
            "fence" => Command::FenceBroker(broker()),
            "shutdown" => Command::StartControlledShutdown(broker()),
            "cordon" => {
                let BrokerEpoch { broker_id, broker_epoch } = broker();
                let log_dirs = words.get(1).map_or(Vec::new(), |list| ids(list));
                let log_dirs = log_dirs.iter().map(|&dir| Uuid::from_u64_pair(9, dir as u64)).collect();
                Command::CordonDirs(CordonDirs { broker_id, broker_epoch, log_dirs })
            }
            "isr" => {
                let BrokerEpoch { broker_id, broker_epoch } = broker();
                let partitions = words[1..].iter().filter(|word| {
                    word.split('=').next().unwrap().ends_with(char::is_numeric) && **word != "v2"
                });
                let topics = partitions.map(|word| self.proposed_isr(word, words)).collect();
                Command::AlterPartition(AlterPartitionRequest { broker_id, broker_epoch, topics })
            }
            "controller" => Command::RegisterController(controller_registration(words)),
            "timer" if words[0] == "preferred" => Command::ElectPreferredLeaders,
            "timer" => Command::ElectUncleanLeaders,
            _ => return None,
        })
    }

    /// Runs a line that is not one command of the controller. Returns `None` for an unknown verb.
    pub(super) fn run_membership(&mut self, line: &str) -> Option<Vec<String>> {
        let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
        let words: Vec<&str> = rest.split_whitespace().collect();
        Some(match verb {
            "join" => {
                assert!(self.command(&format!("member {rest}")).pop().unwrap().starts_with("epoch"));
                assert_eq!(self.command(&format!("unfence {}", words[0])).pop().unwrap(), "ok");
                Vec::new()
            }
            "quorum" => {
                self.controller.set_quorum(words[0].parse().unwrap(), ids(words[1]));
                Vec::new()
            }
            "show" => words.iter().map(|place| self.show(place)).collect(),
            "reassignments" => self.reassignments(&words),
            _ => return None,
        })
    }

    /// `ID` with its current epoch, or `ID@EPOCH`.
    fn with_epoch(&self, word: &str) -> (i32, i64) {
        match word.split_once('@') {
            Some((id, epoch)) => (id.parse().unwrap(), epoch.parse().unwrap()),
            None => (word.parse().unwrap(), self.epoch_of(word.parse().unwrap())),
        }
    }

    fn proposed_isr(&self, word: &str, words: &[&str]) -> TopicData {
        let (place, members) = word.split_once('=').unwrap();
        let (topic_id, partition_index) = self.partition(place);
        let topic = self.controller.image().topics.by_id(topic_id);
        let current = topic.and_then(|it| it.partition(partition_index));
        let mut partition = PartitionData {
            partition_index,
            leader_epoch: option(words, "leader-epoch").unwrap_or(current.map_or(0, |it| it.leader_epoch)),
            partition_epoch: option(words, "partition-epoch")
                .unwrap_or(current.map_or(0, |it| it.partition_epoch)),
            leader_recovery_state: option(words, "recovery").unwrap_or(0) as i8,
            ..PartitionData::default()
        };
        for member in members.split(',').filter(|it| !it.is_empty()) {
            let (broker_id, broker_epoch) = self.with_epoch(member);
            if words.contains(&"v2") {
                partition.new_isr.push(broker_id);
            } else {
                partition.new_isr_with_epochs.push(BrokerState { broker_id, broker_epoch });
            }
        }
        TopicData { topic_id, partitions: vec![partition] }
    }

    fn show(&self, place: &str) -> String {
        let (topic_id, index) = self.partition(place);
        let it = self.controller.image().topics.by_id(topic_id).unwrap().partition(index).unwrap();
        format!(
            "{place} leader={} leader-epoch={} partition-epoch={} replicas={:?} isr={:?} elr={:?} {:?}",
            it.leader,
            it.leader_epoch,
            it.partition_epoch,
            it.replicas,
            it.isr,
            it.elr(),
            it.recovery
        )
    }

    fn reassignments(&self, places: &[&str]) -> Vec<String> {
        let topic = |place: &&str| {
            let (name, index) = place.rsplit_once('-').unwrap();
            ListPartitionReassignmentsTopics { name: name.to_owned(), partition_indexes: ids(index) }
        };
        let topics = (!places.is_empty()).then(|| places.iter().map(topic).collect());
        let request = ListPartitionReassignmentsRequest { topics, ..Default::default() };
        let response = list_partition_reassignments(self.controller.image(), &request);
        let lines = response.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| {
                format!(
                    "{}-{} replicas={:?} adding={:?} removing={:?}",
                    topic.name, it.partition_index, it.replicas, it.adding_replicas, it.removing_replicas
                )
            })
        });
        lines.collect()
    }
}

fn option(words: &[&str], name: &str) -> Option<i32> {
    words.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
}

fn controller_registration(words: &[&str]) -> ControllerRegistrationRequest {
    let features = supported().map(|it| Feature {
        name: it.name.to_owned(),
        min_supported_version: it.min,
        max_supported_version: option(words, "max")
            .filter(|_| it.name == METADATA_VERSION)
            .map_or(it.max, |max| max as i16),
    });
    ControllerRegistrationRequest {
        controller_id: words[0].parse().unwrap(),
        features: features.collect(),
        ..ControllerRegistrationRequest::default()
    }
}

/// One line for each part of a reply, or `None` if it is not a reply to these commands.
pub(super) fn format_reply(reply: &Reply) -> Option<Vec<String>> {
    Some(match reply {
        Reply::AlterPartition(it) if it.error_code != 0 => vec![line("refused", it.error_code, None)],
        Reply::AlterPartition(it) => {
            let partitions = it.topics.iter().flat_map(|topic| &topic.partitions);
            let lines = partitions.map(|it| match it.error_code {
                0 => format!(
                    "{} leader={} leader-epoch={} partition-epoch={} isr={:?} recovery={}",
                    it.partition_index,
                    it.leader_id,
                    it.leader_epoch,
                    it.partition_epoch,
                    it.isr,
                    it.leader_recovery_state
                ),
                code => line(&it.partition_index.to_string(), code, None),
            });
            lines.collect()
        }
        Reply::ElectPreferredLeaders(has_more) | Reply::ElectUncleanLeaders(has_more) => {
            vec![if *has_more { "more" } else { "done" }.to_owned()]
        }
        _ => return None,
    })
}

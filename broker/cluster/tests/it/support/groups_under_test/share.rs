//! The commands and output of share groups, and a stand-in for the share coordinators.
//!
//! ```text
//! CLIENT share-join GROUP topics=T,T [rack=R] [as=ID]     CLIENT share-heartbeat GROUP EPOCH ...
//! CLIENT share-leave GROUP                                CLIENT share-describe GROUP
//! CLIENT share-alter GROUP TOPIC-P=OFFSET ...             CLIENT share-delete-offsets GROUP TOPIC ...
//! CLIENT share-partitions GROUP
//! state GROUP [TOPIC-P ...]   (completes the group's state change; the listed partitions fail)
//! ```

use std::collections::{BTreeMap, BTreeSet};

use cluster::groups::{
    CoordinatorReply, ShareCommand, ShareRecord, ShareReply, StateAction, StateChange, StateChangeOutcome,
};
use cluster::machine::Ticket;
use cluster::metadata::Image;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use protocol::messages::*;

use super::format::{at, format_keyed, parts, topic_name};
use super::parse::{Line, list, offsets};
use super::{GroupsUnderTest, error_name};

/// The ticket of the broker's own commands.
pub(super) const BROKER: Ticket = Ticket(u64::MAX);

#[derive(Default)]
pub(super) struct ShareCoordinator {
    in_flight: BTreeMap<String, StateChange>,
    stored: BTreeMap<String, BTreeSet<(Uuid, i32)>>,
}

/// Formats any of the messages' lists of topic ids with partitions.
macro_rules! partitions {
    ($topics:expr, $image:expr) => {
        parts($topics.iter().map(|it| (it.topic_id, &it.partitions[..])), $image)
    };
}

impl GroupsUnderTest {
    pub(super) fn parse_share(&mut self, client: &str, verb: &str, words: &[&str]) -> ShareCommand {
        let ids = BTreeMap::new();
        let line = Line::new(words, &ids);
        let (group_id, rest) = (line.group(), &line.plain[1..]);
        let heartbeat = |member_epoch| ShareGroupHeartbeatRequest {
            group_id: line.group(),
            member_id: line.option("as").unwrap_or(client).replace('_', " "),
            member_epoch,
            rack_id: line.option("rack").map(|rack| rack.replace('_', " ")),
            subscribed_topic_names: line.option("topics").map(list),
        };
        match verb {
            "join" => ShareCommand::Heartbeat(self.pending(client, 1, heartbeat(0))),
            "heartbeat" => {
                ShareCommand::Heartbeat(self.pending(client, 1, heartbeat(rest[0].parse().unwrap())))
            }
            "leave" => ShareCommand::Heartbeat(self.pending(client, 1, heartbeat(-1))),
            "describe" => ShareCommand::Describe(self.pending(client, 1, group_id)),
            "partitions" => ShareCommand::InitializedPartitions(self.pending(client, 1, group_id)),
            "alter" => {
                let topics = offsets(rest).into_iter().map(|topic| {
                    let partitions =
                        topic.partitions.iter().map(|it| AlterShareGroupOffsetsRequestPartition {
                            partition_index: it.partition_index,
                            start_offset: it.committed_offset,
                        });
                    AlterShareGroupOffsetsRequestTopic {
                        topic_name: topic.name,
                        partitions: partitions.collect(),
                    }
                });
                let request = AlterShareGroupOffsetsRequest { group_id, topics: topics.collect() };
                ShareCommand::AlterOffsets(self.pending(client, 0, request))
            }
            "delete-offsets" => {
                let topics = rest
                    .iter()
                    .map(|it| DeleteShareGroupOffsetsRequestTopic { topic_name: (*it).to_owned() });
                let request = DeleteShareGroupOffsetsRequest { group_id, topics: topics.collect() };
                ShareCommand::DeleteOffsets(self.pending(client, 0, request))
            }
            unknown => panic!("no command share-{unknown}"),
        }
    }

    /// The changes in flight take effect, but the restarted coordinator does not learn of that.
    pub(super) fn reconnect_share_coordinator(&mut self) {
        while let Some((_, change)) = self.share_coordinator.in_flight.pop_first() {
            self.share_coordinator.execute(change, &[], &self.image);
        }
        self.decide(ShareCommand::NextStateChanges(BROKER));
    }

    pub(super) fn receive_state_changes(&mut self, reply: CoordinatorReply) -> Vec<String> {
        let CoordinatorReply::Share(ShareReply::NextStateChanges(changes)) = reply else { return Vec::new() };
        let lines = changes.iter().map(|change| state_change(change, &self.image)).collect();
        for change in changes {
            let earlier = self.share_coordinator.in_flight.insert(change.group.clone(), change);
            assert_eq!(earlier, None, "a group has one change in flight");
        }
        self.decide(ShareCommand::NextStateChanges(BROKER));
        lines
    }

    pub(super) fn complete_state_change(&mut self, words: &[&str]) -> Vec<String> {
        let Some(change) = self.share_coordinator.in_flight.remove(words[0]) else {
            return vec!["no change is in flight".to_owned()];
        };
        let outcome = self.share_coordinator.execute(change, &words[1..], &self.image);
        self.decide(ShareCommand::StateChanged(BROKER, outcome))
    }

    /// The partitions for which the share coordinators have state of the group.
    pub(crate) fn share_state(&self, group: &str) -> BTreeSet<(Uuid, i32)> {
        self.share_coordinator.stored.get(group).cloned().unwrap_or_default()
    }
}

impl ShareCoordinator {
    fn execute(
        &mut self,
        StateChange { group, actions }: StateChange,
        failing: &[&str],
        image: &Image,
    ) -> StateChangeOutcome {
        let (stored, mut errors) = (self.stored.entry(group.clone()).or_default(), BTreeMap::new());
        for (key, action) in actions {
            if failing.contains(&&*partition_name(key, image)) {
                errors.insert(key, ErrorCode::COORDINATOR_NOT_AVAILABLE);
            } else if action == StateAction::Delete {
                stored.remove(&key);
            } else {
                stored.insert(key);
            }
        }
        StateChangeOutcome { group, errors }
    }
}

fn partition_name((topic, partition): (Uuid, i32), image: &Image) -> String {
    format!("{}-{partition}", topic_name(topic, image))
}

fn state_change(change: &StateChange, image: &Image) -> String {
    let actions = change.actions.iter().map(|(key, action)| match action {
        StateAction::Initialize { state_epoch, start_offset } => {
            format!("initialize {}={start_offset}@{state_epoch}", partition_name(*key, image))
        }
        StateAction::Delete => format!("delete {}", partition_name(*key, image)),
    });
    format!("state of {}: {}", change.group, actions.collect::<Vec<_>>().join(", "))
}

pub(super) fn record(record: &ShareRecord, image: &Image) -> String {
    match record {
        ShareRecord::Member(it) => {
            format_keyed("member", &[&it.key.group_id, &it.key.member_id], it.value.as_ref(), |it| {
                format!("topics={} rack={:?}", it.subscribed_topic_names.join(","), it.rack_id)
            })
        }
        ShareRecord::Metadata(it) => format_keyed("epoch", &[&it.key.group_id], it.value.as_ref(), |it| {
            format!("{} hash={}", it.epoch, if it.metadata_hash == 0 { "none" } else { "some" })
        }),
        ShareRecord::TargetAssignmentEpoch(it) => {
            format_keyed("target", &[&it.key.group_id], it.value.as_ref(), |it| {
                format!("epoch={} at {}", it.assignment_epoch, at(it.assignment_timestamp))
            })
        }
        ShareRecord::TargetAssignment(it) => {
            format_keyed("target", &[&it.key.group_id, &it.key.member_id], it.value.as_ref(), |it| {
                partitions!(it.topic_partitions, image)
            })
        }
        ShareRecord::CurrentAssignment(it) => {
            format_keyed("has", &[&it.key.group_id, &it.key.member_id], it.value.as_ref(), |it| {
                let assigned = partitions!(it.assigned_partitions, image);
                format!("epoch={} before={} {assigned}", it.member_epoch, it.previous_member_epoch)
            })
        }
        ShareRecord::StatePartitions(it) => {
            format_keyed("state", &[&it.key.group_id], it.value.as_ref(), |it| {
                let initializing = partitions!(it.initializing_topics, image);
                let initialized = partitions!(it.initialized_topics, image);
                let deleting: Vec<_> = it.deleting_topics.iter().map(|it| &it.topic_name).collect();
                format!("initializing={initializing} initialized={initialized} deleting={deleting:?}")
            })
        }
    }
}

pub(super) fn reply(reply: &ShareReply, image: &Image) -> Vec<String> {
    match reply {
        ShareReply::Heartbeat(it) if it.error_code != 0 => vec![outcome(it.error_code, &it.error_message)],
        ShareReply::Heartbeat(it) => {
            let has =
                it.assignment.as_ref().map(|it| format!(" has {}", partitions!(it.topic_partitions, image)));
            vec![format!("in {}{}", it.member_epoch, has.unwrap_or_default())]
        }
        ShareReply::Describe(it) if it.error_code != 0 => vec![outcome(it.error_code, &it.error_message)],
        ShareReply::Describe(it) => {
            let group = format!("{} epoch={} target={}", it.group_state, it.group_epoch, it.assignment_epoch);
            let members = it.members.iter().map(|it| {
                let assigned = partitions!(it.assignment.topic_partitions, image);
                format!("  {} in {} has {assigned}", it.member_id, it.member_epoch)
            });
            [group].into_iter().chain(members).collect()
        }
        ShareReply::InitializedPartitions(it) => vec![parts(it.iter(), image)],
        ShareReply::AlterOffsets(it) => {
            let partitions = it.responses.iter().flat_map(|topic| {
                let name = &topic.topic_name;
                topic
                    .partitions
                    .iter()
                    .map(move |it| format!("  {name}-{} {}", it.partition_index, error_name(it.error_code)))
            });
            [outcome(it.error_code, &it.error_message)].into_iter().chain(partitions).collect()
        }
        ShareReply::DeleteOffsets(it) => {
            let topics = it
                .responses
                .iter()
                .map(|it| format!("  {} {}", it.topic_name, outcome(it.error_code, &it.error_message)));
            [outcome(it.error_code, &it.error_message)].into_iter().chain(topics).collect()
        }
        other => panic!("no format for {other:?}"),
    }
}

fn outcome(error_code: i16, message: &Option<String>) -> String {
    message.iter().fold(error_name(error_code).to_owned(), |name, message| format!("{name}: {message}"))
}

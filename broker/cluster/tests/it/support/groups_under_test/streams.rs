//! The commands and output of streams groups.
//!
//! ```text
//! CLIENT streams-join GROUP SUBTOPOLOGY ... [topology-epoch=N] OPTIONS
//! CLIENT streams-heartbeat GROUP EPOCH [owns=ACTIVE[/STANDBY]] OPTIONS     (epochs -1 and -2 leave)
//! CLIENT streams-describe GROUP
//! OPTIONS: [instance=I] [process=P] [endpoint=H] [endpoint-epoch=N] [zone=Z] [stored=TASKS] [shutdown=yes]
//! ```
//! A client's name is its member id and, by default, its process id. Tasks are written `0:0,1;1:2`.
//! Subtopologies are numbered from 0. Each lists topics: `t` is a source, `<r` reads a repartition topic
//! (`<r*4` with four partitions), `>r` writes one and `+c` is a changelog. `join` copartitions the inputs.

use std::collections::BTreeMap;

use cluster::groups::{StreamsCommand, StreamsHeartbeatReply, StreamsRecord, StreamsReply};
use protocol::messages::streams_group_describe_response::DescribedGroup;
use protocol::messages::streams_group_heartbeat_request::*;
use protocol::messages::streams_group_heartbeat_response::TopicPartition;
use protocol::messages::{StreamsGroupCurrentMemberAssignmentValue, streams_group_topology_value};

use super::format::{at, format_keyed, named_parts};
use super::parse::parts;
use super::{GroupsUnderTest, error_name};

/// Formats any of the messages' lists of active and standby tasks.
macro_rules! tasks {
    ($active:expr, $standby:expr) => {
        by_role(
            [$active, $standby].map(|list| {
                named_parts(list.iter().map(|it| (it.subtopology_id.clone(), &it.partitions[..])))
            }),
        )
    };
}

impl GroupsUnderTest {
    pub(super) fn parse_streams(&mut self, client: &str, verb: &str, words: &[&str]) -> StreamsCommand {
        let mut options: BTreeMap<&str, &str> =
            words.iter().filter_map(|word| word.split_once('=')).collect();
        let mut request = StreamsGroupHeartbeatRequest {
            group_id: words[0].to_owned(),
            member_id: client.to_owned(),
            ..Default::default()
        };
        match verb {
            "describe" => return StreamsCommand::Describe(self.pending(client, 1, request.group_id)),
            "heartbeat" => request.member_epoch = words[1].parse().unwrap(),
            "join" => {
                let plain = words[1..].iter().filter(|word| !word.contains('='));
                let subtopologies = plain.enumerate().map(|(id, word)| subtopology(id, word)).collect();
                request.topology = Some(Topology { epoch: 0, subtopologies });
                request.rebalance_timeout_ms = 20_000;
                options.entry("owns").or_insert("-");
                options.entry("process").or_insert(client);
            }
            unknown => panic!("no command streams-{unknown}"),
        }
        options.into_iter().for_each(|(name, value)| set_option(&mut request, name, value));
        StreamsCommand::Heartbeat(self.pending(client, 1, Box::new(request)))
    }
}

fn set_option(request: &mut StreamsGroupHeartbeatRequest, name: &str, value: &str) {
    match name {
        "topology-epoch" => request.topology.as_mut().unwrap().epoch = value.parse().unwrap(),
        "instance" => request.instance_id = Some(value.to_owned()),
        "process" => request.process_id = Some(value.to_owned()),
        "endpoint" => request.user_endpoint = Some(Endpoint { host: value.to_owned(), port: 1 }),
        "endpoint-epoch" => request.endpoint_information_epoch = value.parse().unwrap(),
        "zone" => {
            request.client_tags = Some(vec![KeyValue { key: name.to_owned(), value: value.to_owned() }])
        }
        "shutdown" => request.shutdown_application = true,
        "owns" => {
            let (active, standby) = value.split_once('/').unwrap_or((value, "-"));
            let entry = |(id, partitions): (&str, _)| TaskIds { subtopology_id: id.to_owned(), partitions };
            [request.active_tasks, request.standby_tasks, request.warmup_tasks] =
                [active, standby, "-"].map(|list| Some(parts(list).map(entry).collect()));
        }
        "stored" => {
            let offset =
                |id: &str, partition| TaskOffset { subtopology_id: id.to_owned(), partition, offset: 1 };
            let offsets = parts(value).flat_map(|(id, list)| list.into_iter().map(move |it| offset(id, it)));
            request.task_offsets = Some(offsets.collect());
        }
        unknown => panic!("no option {unknown}"),
    }
}

fn subtopology(id: usize, word: &str) -> Subtopology {
    let mut it = Subtopology { subtopology_id: id.to_string(), ..Default::default() };
    let internal = |text: &str| {
        let (name, partitions) = text.split_once('*').unwrap_or((text, "0"));
        TopicInfo { name: name.to_owned(), partitions: partitions.parse().unwrap(), ..Default::default() }
    };
    for item in word.split(',') {
        match item.split_at(1) {
            ("<", topic) => it.repartition_source_topics.push(internal(topic)),
            (">", topic) => it.repartition_sink_topics.push(topic.to_owned()),
            ("+", topic) => it.state_changelog_topics.push(internal(topic)),
            _ if item == "join" => it.copartition_groups.push(CopartitionGroup {
                source_topics: (0..it.source_topics.len() as i16).collect(),
                repartition_source_topics: (0..it.repartition_source_topics.len() as i16).collect(),
                ..Default::default()
            }),
            _ => it.source_topics.push(item.to_owned()),
        }
    }
    it
}

fn by_role([active, standby]: [String; 2]) -> String {
    let active = if active.is_empty() { "-".to_owned() } else { active };
    if standby.is_empty() { active } else { format!("{active}/{standby}") }
}

pub(super) fn record(record: &StreamsRecord) -> String {
    use StreamsRecord as R;
    match record {
        R::Metadata(entry) => {
            format_keyed("streams-epoch", &[&entry.key.group_id], entry.value.as_ref(), |it| {
                let configs = it.last_assignment_configs.iter().flatten();
                let configs: Vec<String> = configs.map(|it| format!("{}={}", it.key, it.value)).collect();
                format!("{} validated={} {}", it.epoch, it.validated_topology_epoch, configs.join(" "))
            })
        }
        R::Topology(entry) => {
            format_keyed("streams-topology", &[&entry.key.group_id], entry.value.as_ref(), |it| {
                let subtopologies: Vec<String> = it.subtopologies.iter().map(stored_subtopology).collect();
                format!("epoch={} {}", it.epoch, subtopologies.join(" "))
            })
        }
        R::Member(entry) => {
            let key = [&*entry.key.group_id, &entry.key.member_id];
            format_keyed("streams-member", &key, entry.value.as_ref(), |it| {
                let mut words = vec![format!("process={}", it.process_id)];
                words.extend(it.instance_id.iter().map(|id| format!("instance={id}")));
                words.extend(it.user_endpoint.iter().map(|it| format!("endpoint={}", it.host)));
                words.extend(it.client_tags.iter().map(|it| format!("{}={}", it.key, it.value)));
                words.join(" ")
            })
        }
        R::TargetAssignmentEpoch(entry) => {
            format_keyed("streams-target", &[&entry.key.group_id], entry.value.as_ref(), |it| {
                format!("epoch={} at {}", it.assignment_epoch, at(it.assignment_timestamp))
            })
        }
        R::TargetAssignment(entry) => {
            let key = [&*entry.key.group_id, &entry.key.member_id];
            format_keyed("streams-target", &key, entry.value.as_ref(), |it| {
                tasks!(&it.active_tasks, &it.standby_tasks)
            })
        }
        R::CurrentAssignment(entry) => {
            let key = [&*entry.key.group_id, &entry.key.member_id];
            format_keyed("streams-has", &key, entry.value.as_ref(), current_assignment)
        }
    }
}

fn stored_subtopology(it: &streams_group_topology_value::Subtopology) -> String {
    let mut items = it.source_topics.clone();
    items.extend(it.repartition_source_topics.iter().map(|it| format!("<{}*{}", it.name, it.partitions)));
    items.extend(it.repartition_sink_topics.iter().map(|name| format!(">{name}")));
    items.extend(it.state_changelog_topics.iter().map(|it| format!("+{}", it.name)));
    items.extend(it.copartition_groups.iter().map(|_| "join".to_owned()));
    items.join(",")
}

fn current_assignment(it: &StreamsGroupCurrentMemberAssignmentValue) -> String {
    let state = ["stable", "unrevoked", "unreleased"][it.state as usize - 1];
    let assigned = tasks!(&it.active_tasks, &it.standby_tasks);
    let revoking = tasks!(&it.active_tasks_pending_revocation, &it.standby_tasks_pending_revocation);
    let revoking = if revoking == "-" { String::new() } else { format!(" revoking {revoking}") };
    let active = it.active_tasks.iter().chain(&it.active_tasks_pending_revocation);
    let since: Vec<&i32> = active.flat_map(|it| &it.assignment_epochs).flatten().collect();
    let (epoch, before) = (it.member_epoch, it.previous_member_epoch);
    format!("epoch={epoch} before={before} {state} {assigned}{revoking} since {since:?}")
}

pub(super) fn reply(reply: &StreamsReply) -> Vec<String> {
    match reply {
        StreamsReply::Heartbeat(reply) => heartbeat(reply),
        StreamsReply::Describe(group) => described(group),
    }
}

fn heartbeat(StreamsHeartbeatReply { response, missing_topics, .. }: &StreamsHeartbeatReply) -> Vec<String> {
    if let Some(message) = &response.error_message {
        return vec![format!("{}: {message}", error_name(response.error_code))];
    }
    let mut lines = vec![format!("in {}", response.member_epoch)];
    if let (Some(active), Some(standby)) = (&response.active_tasks, &response.standby_tasks) {
        lines[0] += &format!(" has {}", tasks!(active, standby));
    }
    let statuses = response.status.iter().flatten();
    lines.extend(statuses.map(|it| format!("  status {}: {}", it.status_code, it.status_detail)));
    lines.extend(missing_topics.iter().map(|it| format!("  creates {}*{}", it.name, it.num_partitions)));
    let list = |list: &Vec<TopicPartition>| {
        named_parts(list.iter().map(|it| (it.topic.clone(), &it.partitions[..])))
    };
    lines.extend(response.partitions_by_user_endpoint.iter().flatten().map(|it| {
        let partitions = by_role([&it.active_partitions, &it.standby_partitions].map(list));
        format!(
            "  endpoint {} at {}: {partitions}",
            it.user_endpoint.host, response.endpoint_information_epoch
        )
    }));
    lines
}

fn described(group: &DescribedGroup) -> Vec<String> {
    let DescribedGroup { group_id, group_state, group_epoch, assignment_epoch, .. } = group;
    if let Some(message) = &group.error_message {
        return vec![format!("{}: {message}", error_name(group.error_code))];
    }
    let mut heading =
        format!("describes {group_id}: {group_state} epoch={group_epoch} target={assignment_epoch}");
    for it in group.topology.iter().flat_map(|it| &it.subtopologies).flatten() {
        let internal = it.repartition_source_topics.iter().chain(&it.state_changelog_topics);
        heading.extend(internal.map(|topic| format!(" {}*{}", topic.name, topic.partitions)));
    }
    let members = group.members.iter().map(|member| {
        let [has, target] = [&member.assignment, &member.target_assignment]
            .map(|it| tasks!(&it.active_tasks, &it.standby_tasks));
        format!("  {} in {} has {has} target {target}", member.member_id, member.member_epoch)
    });
    [heading].into_iter().chain(members).collect()
}

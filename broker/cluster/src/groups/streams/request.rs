//! Validates and reads a StreamsGroupHeartbeat request, without regard to the group's state.

use std::collections::{BTreeMap, BTreeSet};

use protocol::messages::streams_group_heartbeat_request::{Subtopology, TaskOffset, TopicInfo, Topology};
use protocol::messages::streams_group_member_metadata_value::{Endpoint, KeyValue};
use protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupMemberMetadataValue};

use super::limits::*;
use super::resolution::Resolution;
use super::tasks::{self, Task, TaskOffsets, Tasks};
use super::topology::invalid_topology;
use crate::controller::{invalid_topic_name, is_internal_topic};
use crate::groups::member_error::{MemberError, invalid, not_blank};
use crate::groups::string_limits::all_fit;
use crate::groups::{Client, member_epoch as epoch};

pub(super) fn check(request: &StreamsGroupHeartbeatRequest, client: &Client) -> Result<(), MemberError> {
    not_blank(Some(&request.member_id), "MemberId can't be empty.")?;
    not_blank(Some(&request.group_id), "GroupId can't be empty.")?;
    not_blank(request.instance_id.as_deref(), "InstanceId can't be empty.")?;
    not_blank(request.rack_id.as_deref(), "RackId can't be empty.")?;
    check_sizes(request, client)?;
    let lists = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    let problem = match (request.member_epoch, &request.topology) {
        (epoch::JOIN, _) if request.rebalance_timeout_ms == -1 => "A join needs RebalanceTimeoutMs.",
        (epoch::JOIN, _) if !lists.iter().all(|list| list.as_ref().is_some_and(Vec::is_empty)) => {
            "A join needs three empty task lists."
        }
        (epoch::JOIN, None) => "A join needs a topology.",
        (epoch::JOIN, Some(topology)) => return check_topology(topology),
        (epoch::LEAVE_STATIC, _) if request.instance_id.is_none() => "InstanceId can't be null.",
        (..epoch::LEAVE_STATIC, _) => "MemberEpoch is invalid.",
        (_, Some(_)) => "Only a join may have a topology.",
        _ if lists.iter().any(|list| list.is_some() != request.active_tasks.is_some()) => {
            "The three task lists must be sent together."
        }
        _ => return Ok(()),
    };
    Err(invalid(problem))
}

fn check_sizes(request: &StreamsGroupHeartbeatRequest, client: &Client) -> Result<(), MemberError> {
    let lists = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    let owned = || lists.into_iter().flatten().flatten();
    let offsets = || [&request.task_offsets, &request.task_end_offsets].into_iter().flatten();
    let owned_count: usize = owned().map(|entry| entry.partitions.len().max(1)).sum();
    if owned_count > TASKS_MAX || offsets().any(|list| list.len() > TASKS_MAX) {
        return Err(invalid(&format!("A member can report at most {TASKS_MAX} tasks.")));
    }
    let tags = request.client_tags.as_deref().unwrap_or_default();
    if tags.len() > CLIENT_TAGS_MAX {
        return Err(invalid(&format!("A member can have at most {CLIENT_TAGS_MAX} client tags.")));
    }
    let mut ids =
        owned().map(|it| &it.subtopology_id).chain(offsets().flatten().map(|it| &it.subtopology_id));
    let fits = ids.all(|id| id.len() <= SUBTOPOLOGY_ID_BYTES_MAX)
        && all_fit([&request.group_id, &request.member_id, &client.id, &client.host])
        && all_fit([&request.instance_id, &request.rack_id, &request.process_id].into_iter().flatten())
        && all_fit(request.user_endpoint.iter().map(|endpoint| &endpoint.host))
        && all_fit(tags.iter().flat_map(|tag| [&tag.key, &tag.value]));
    if fits { Ok(()) } else { Err(invalid("A string in the request is too long.")) }
}

fn check_topology(topology: &Topology) -> Result<(), MemberError> {
    if topology.epoch < 0 {
        return Err(invalid_topology("The topology epoch is negative."));
    }
    check_topology_size(&topology.subtopologies)?;
    let mut ids = BTreeSet::new();
    for subtopology in &topology.subtopologies {
        let id = &subtopology.subtopology_id;
        // Kafka: not supported either, so a Kafka coordinator could not take such a group over.
        if !subtopology.source_topic_regex.is_empty() {
            return Err(invalid("Source topic patterns need group.protocol=classic."));
        }
        if id.len() > SUBTOPOLOGY_ID_BYTES_MAX || !ids.insert(id) {
            let text =
                format!("Subtopology ids must be unique, with at most {SUBTOPOLOGY_ID_BYTES_MAX} bytes.");
            return Err(invalid_topology(text));
        }
        check_subtopology(subtopology)
            .map_err(|why| invalid_topology(format!("Subtopology {id}: {why}.")))?;
    }
    check_readers(&topology.subtopologies)
}

/// A partition has one committed offset, so only one task can read it; Kafka Streams ensures that too.
/// Otherwise a small request could also create far more tasks than the cluster has partitions.
fn check_readers(subtopologies: &[Subtopology]) -> Result<(), MemberError> {
    let mut readers = BTreeMap::new();
    for (index, it) in subtopologies.iter().enumerate() {
        for topic in it.source_topics.iter().chain(it.repartition_source_topics.iter().map(|it| &it.name)) {
            if *readers.entry(topic).or_insert(index) != index {
                return Err(invalid_topology(format!("Topic {topic} is read by two subtopologies.")));
            }
        }
    }
    Ok(())
}

fn check_topology_size(subtopologies: &[Subtopology]) -> Result<(), MemberError> {
    let configs = || subtopologies.iter().flat_map(internal_topics).flat_map(|topic| &topic.topic_configs);
    let names = || subtopologies.iter().flat_map(|it| topic_names(it).chain([&it.subtopology_id]));
    let strings = || names().chain(configs().flat_map(|config| [&config.key, &config.value]));
    let groups = subtopologies.iter().flat_map(|it| &it.copartition_groups);
    let entries: usize =
        groups.map(|it| 1 + it.source_topics.len() + it.repartition_source_topics.len()).sum();
    let fits = names().count() + configs().count() + entries <= TOPOLOGY_ITEMS_MAX
        && strings().map(String::len).sum::<usize>() <= TOPOLOGY_BYTES_MAX
        && all_fit(strings());
    if fits {
        return Ok(());
    }
    Err(invalid_topology(format!(
        "The topology is too large: the limits are {TOPOLOGY_ITEMS_MAX} items and {TOPOLOGY_BYTES_MAX} bytes."
    )))
}

fn check_subtopology(subtopology: &Subtopology) -> Result<(), String> {
    let (sources, repartitioned) = (&subtopology.source_topics, &subtopology.repartition_source_topics);
    if let Some(why) = topic_names(subtopology).find_map(|name| invalid_topic_name(name)) {
        return Err(why);
    }
    if let Some(name) = topic_names(subtopology).find(|name| is_internal_topic(name)) {
        return Err(format!("{name} is reserved for the brokers"));
    }
    if let Some(topic) = subtopology.state_changelog_topics.iter().find(|topic| topic.partitions != 0) {
        return Err(format!("changelog topic {} cannot choose its partition count", topic.name));
    }
    if let Some(topic) = repartitioned.iter().find(|topic| topic.partitions < 0) {
        return Err(format!("repartition topic {} has a negative partition count", topic.name));
    }
    let mut defined = BTreeSet::new();
    if let Some(topic) = internal_topics(subtopology).find(|topic| !defined.insert(&topic.name)) {
        return Err(format!("internal topic {} is defined twice", topic.name));
    }
    if sources.is_empty() && repartitioned.is_empty() {
        return Err("it reads no topic".to_owned());
    }
    let are_below =
        |indexes: &[i16], count| indexes.iter().all(|it| usize::try_from(*it).is_ok_and(|it| it < count));
    let are_known = subtopology.copartition_groups.iter().all(|group| {
        are_below(&group.source_topics, sources.len())
            && are_below(&group.repartition_source_topics, repartitioned.len())
            && group.source_topic_regex.is_empty()
    });
    if are_known { Ok(()) } else { Err("a copartition group has an index out of range".to_owned()) }
}

fn internal_topics(subtopology: &Subtopology) -> impl Iterator<Item = &TopicInfo> {
    subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics)
}

/// Every topic that a subtopology names.
fn topic_names(subtopology: &Subtopology) -> impl Iterator<Item = &String> {
    let internal = internal_topics(subtopology).map(|topic| &topic.name);
    subtopology.source_topics.iter().chain(&subtopology.repartition_sink_topics).chain(internal)
}

pub(super) fn owned_tasks(request: &StreamsGroupHeartbeatRequest) -> Option<Tasks> {
    let lists = [
        request.active_tasks.as_deref()?,
        request.standby_tasks.as_deref()?,
        request.warmup_tasks.as_deref()?,
    ];
    Some(tasks::from_lists(lists, |it| (&it.subtopology_id, &it.partitions)))
}

/// Skips tasks that the topology does not have, such as leftovers in a state directory.
pub(super) fn task_offsets(offsets: &[TaskOffset], resolution: &Resolution) -> TaskOffsets {
    let task =
        |it: &TaskOffset| Task { subtopology: it.subtopology_id.as_str().into(), partition: it.partition };
    offsets.iter().map(|it| (task(it), it.offset)).filter(|(task, _)| resolution.has_task(task)).collect()
}

/// Omitted fields keep their values, except that a join without an endpoint removes it.
pub(super) fn merged_metadata(
    request: &StreamsGroupHeartbeatRequest,
    client: &Client,
    old: &StreamsGroupMemberMetadataValue,
) -> StreamsGroupMemberMetadataValue {
    let endpoint = request.user_endpoint.as_ref().map(|it| Endpoint { host: it.host.clone(), port: it.port });
    let old_endpoint = || old.user_endpoint.clone().filter(|_| request.member_epoch != epoch::JOIN);
    let tags = request.client_tags.as_ref().map(|tags| {
        let sorted: BTreeMap<_, _> = tags.iter().map(|tag| (tag.key.clone(), tag.value.clone())).collect();
        sorted.into_iter().map(|(key, value)| KeyValue { key, value }).collect()
    });
    StreamsGroupMemberMetadataValue {
        instance_id: request.instance_id.as_ref().or(old.instance_id.as_ref()).cloned(),
        rack_id: request.rack_id.as_ref().or(old.rack_id.as_ref()).cloned(),
        client_id: client.id.clone(),
        client_host: client.host.clone(),
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            -1 => old.rebalance_timeout_ms,
            timeout_ms => timeout_ms,
        },
        topology_epoch: request.topology.as_ref().map_or(old.topology_epoch, |topology| topology.epoch),
        process_id: request.process_id.as_ref().unwrap_or(&old.process_id).clone(),
        user_endpoint: endpoint.or_else(old_endpoint),
        client_tags: tags.unwrap_or_else(|| old.client_tags.clone()),
    }
}

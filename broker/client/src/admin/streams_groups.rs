//! Requests about streams groups, whose members are assigned tasks instead of partitions.

use std::collections::BTreeMap;

use protocol::messages::streams_group_describe_response::{self, Subtopology, TaskIds};
use protocol::messages::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
};

use super::Target;
use super::groups::{Group, GroupResults, LEAVE_EPOCH, Member, PartitionsByTopic, STREAMS, Tasks, is_absent};
use crate::Client;
use crate::error::ClientError;

/// The names and partition counts of the topics that each subtopology reads.
type Inputs<'t> = BTreeMap<&'t str, Vec<(&'t str, i32)>>;

impl Client {
    pub(super) fn streams_groups(
        &mut self,
        coordinator: i32,
        names: &[String],
    ) -> Result<GroupResults<Group>, ClientError> {
        let request = StreamsGroupDescribeRequest { group_ids: names.to_vec(), ..Default::default() };
        let response: StreamsGroupDescribeResponse =
            self.request(Target::Node(coordinator), &request, i16::MAX)?;
        let active = response.groups.iter().filter(|it| !it.members.is_empty());
        let subtopologies = active.flat_map(|it| &it.topology).flat_map(|it| &it.subtopologies).flatten();
        let counts =
            self.partition_counts(subtopologies.flat_map(input_topics).map(str::to_owned).collect())?;
        let mut groups = GroupResults::new();
        for group in response.groups.into_iter().filter(|it| !is_absent(it.error_code)) {
            let what = || format!("group {}", group.group_id);
            let checked = ClientError::check(group.error_code, group.error_message.as_deref(), what);
            let mut inputs = Inputs::new();
            for it in group.topology.iter().flat_map(|it| &it.subtopologies).flatten() {
                let topics = input_topics(it).filter_map(|name| Some((name, *counts.get(name)?)));
                inputs.insert(&it.subtopology_id, topics.collect());
            }
            let described = Group {
                kind: STREAMS,
                state: group.group_state,
                assignor: group.assignor_name.unwrap_or_default(),
                coordinator,
                members: group.members.into_iter().map(|it| member(it, &inputs)).collect(),
            };
            groups.insert(group.group_id, checked.map(|()| described));
        }
        Ok(groups)
    }

    /// Leaves the group on the member's behalf, and returns the error code.
    pub(super) fn leave_streams_group(
        &mut self,
        coordinator: Target,
        group: &str,
        member: &Member,
    ) -> Result<i16, ClientError> {
        let request = StreamsGroupHeartbeatRequest {
            group_id: group.to_owned(),
            member_id: member.id.clone(),
            member_epoch: LEAVE_EPOCH,
            instance_id: member.instance.clone(),
            ..Default::default()
        };
        self.request(coordinator, &request, i16::MAX).map(|it: StreamsGroupHeartbeatResponse| it.error_code)
    }
}

fn input_topics(subtopology: &Subtopology) -> impl Iterator<Item = &str> {
    let repartitioned = subtopology.repartition_source_topics.iter().map(|it| &it.name);
    subtopology.source_topics.iter().chain(repartitioned).map(String::as_str)
}

fn member(member: streams_group_describe_response::Member, inputs: &Inputs<'_>) -> Member {
    let (assignment, mut partitions) = (member.assignment, PartitionsByTopic::new());
    for tasks in &assignment.active_tasks {
        // A subtopology has as many tasks as its widest input, so some tasks read nothing of a narrower one.
        for &(topic, count) in inputs.get(tasks.subtopology_id.as_str()).into_iter().flatten() {
            let read = tasks.partitions.iter().filter(|index| **index < count);
            partitions.entry(topic.to_owned()).or_default().extend(read);
        }
    }
    let tasks = Tasks {
        process: member.process_id,
        active: task_names(&assignment.active_tasks),
        standby: task_names(&[assignment.standby_tasks, assignment.warmup_tasks].concat()),
    };
    Member {
        id: member.member_id,
        instance: member.instance_id,
        client_id: member.client_id,
        host: member.client_host,
        partitions: Some(partitions),
        tasks: Some(tasks),
    }
}

fn task_names(tasks: &[TaskIds]) -> Vec<String> {
    let name = |tasks: &TaskIds, index: &i32| format!("{}_{index}", tasks.subtopology_id);
    tasks.iter().flat_map(|it| it.partitions.iter().map(move |index| name(it, index))).collect()
}

//! ShareGroupDescribe, and the group coordinator's part of DescribeShareGroupOffsets.

use protocol::messages::share_group_describe_response::{
    Assignment as DescribedAssignment, DescribedGroup, Member as DescribedMember, TopicPartitions,
};

use super::{Member, ShareGroup, assignor};
use crate::groups::assignment::Assignment;
use crate::metadata::Topics;

impl ShareGroup {
    pub(super) fn described(&self, topics: &Topics) -> DescribedGroup {
        DescribedGroup {
            group_id: self.id.as_ref().to_owned(),
            group_state: self.state_name().to_owned(),
            group_epoch: self.epoch,
            assignment_epoch: self.target_epoch,
            assignor_name: assignor::NAME.to_owned(),
            members: self.members.iter().map(|(id, member)| described_member(id, member, topics)).collect(),
            ..Default::default()
        }
    }

    pub(super) fn initialized_partitions(&self) -> Assignment {
        self.state.topics().map(|topic| (topic, self.state.initialized(topic).collect())).collect()
    }
}

/// Omits deleted topics.
fn described_member(id: &str, member: &Member, topics: &Topics) -> DescribedMember {
    let assigned = member.assigned.iter().filter_map(|(topic_id, partitions)| {
        let topic_name = topics.by_id(topic_id)?.name.to_string();
        Some(TopicPartitions { topic_id, topic_name, partitions: partitions.to_vec() })
    });
    let metadata = member.metadata.clone();
    DescribedMember {
        member_id: id.to_owned(),
        rack_id: metadata.rack_id,
        member_epoch: member.epoch,
        client_id: metadata.client_id,
        client_host: metadata.client_host,
        subscribed_topic_names: metadata.subscribed_topic_names,
        assignment: DescribedAssignment { topic_partitions: assigned.collect() },
    }
}

//! The JSON form of each message of the internal topics. Scripts rely on its names and their order.

use std::sync::Arc;

use bytes::Bytes;
use cluster::share_state::ShareKey;
use protocol::ids::Uuid;
use protocol::messages::*;
use schema::json_text::Quoted;

use crate::deserializer::hex;

pub(super) trait Object {
    const NAME: &str;

    fn members(&self) -> Vec<(&str, &dyn Value)>;
}

pub(super) trait Value {
    fn write(&self, out: &mut String);
}

/// Unlike the objects within them, a key and a value start with their `type`.
pub(super) fn to_json<T: Object>(message: &T) -> String {
    let (name, mut out) = (T::NAME, String::new());
    let mut members = message.members();
    members.insert(0, ("type", &name));
    write_object(&members, &mut out);
    out
}

fn write_object(members: &[(&str, &dyn Value)], out: &mut String) {
    out.push('{');
    for (index, (name, value)) in members.iter().enumerate() {
        out.extend([if index > 0 { ",\"" } else { "\"" }, name, "\":"]);
        value.write(out);
    }
    out.push('}');
}

impl<T: Value> Value for Vec<T> {
    fn write(&self, out: &mut String) {
        out.push('[');
        for (index, item) in self.iter().enumerate() {
            out.extend((index > 0).then_some(','));
            item.write(out);
        }
        out.push(']');
    }
}

impl<T: Value> Value for Option<T> {
    fn write(&self, out: &mut String) {
        match self {
            Some(value) => value.write(out),
            None => out.push_str("null"),
        }
    }
}

macro_rules! scalars {
    ($($($scalar:ty),+ => |$it:ident| $json:expr;)*) => {
        $($(impl Value for $scalar {
            fn write(&self, out: &mut String) {
                let $it = self;
                out.push_str(&$json.to_string());
            }
        })+)*
    };
}

scalars! {
    i8, i16, u16, i32, i64 => |it| it;
    &str, String, Arc<str> => |it| Quoted(it);
    Uuid => |it| Quoted(&it.to_string());
    Bytes => |it| Quoted(&hex(it));
}

/// The pattern is exhaustive, so a message that gains a field does not compile until the field is listed.
macro_rules! objects {
    ($($object:ty { $($field:ident),* })*) => {
        $(impl Object for $object {
            const NAME: &str = stringify!($object);

            fn members(&self) -> Vec<(&str, &dyn Value)> {
                let Self { $($field),* } = self;
                vec![$((stringify!($field), $field)),*]
            }
        }

        impl Value for $object {
            fn write(&self, out: &mut String) {
                write_object(&self.members(), out);
            }
        })*
    };
}

objects! {
    OffsetCommitKey { group, topic, partition }
    OffsetCommitValue { offset, leader_epoch, metadata, commit_timestamp, expire_timestamp, topic_id }

    GroupMetadataKey { group }
    GroupMetadataValue { protocol_type, generation, protocol, leader, current_state_timestamp, members }
    group_metadata_value::MemberMetadata {
        member_id, group_instance_id, client_id, client_host, rebalance_timeout, session_timeout,
        subscription, assignment
    }

    ConsumerGroupMetadataKey { group_id }
    ConsumerGroupMetadataValue { epoch, metadata_hash }

    ConsumerGroupPartitionMetadataKey { group_id }
    ConsumerGroupPartitionMetadataValue { topics }
    consumer_group_partition_metadata_value::TopicMetadata {
        topic_id, topic_name, num_partitions, partition_metadata
    }
    consumer_group_partition_metadata_value::PartitionMetadata { partition, racks }

    ConsumerGroupMemberMetadataKey { group_id, member_id }
    ConsumerGroupMemberMetadataValue {
        instance_id, rack_id, client_id, client_host, subscribed_topic_names, subscribed_topic_regex,
        rebalance_timeout_ms, server_assignor, classic_member_metadata
    }
    consumer_group_member_metadata_value::ClassicMemberMetadata { session_timeout_ms, supported_protocols }
    consumer_group_member_metadata_value::ClassicProtocol { name, metadata }

    ConsumerGroupTargetAssignmentMetadataKey { group_id }
    ConsumerGroupTargetAssignmentMetadataValue { assignment_epoch, assignment_timestamp }

    ConsumerGroupTargetAssignmentMemberKey { group_id, member_id }
    ConsumerGroupTargetAssignmentMemberValue { topic_partitions }
    consumer_group_target_assignment_member_value::TopicPartition { topic_id, partitions }

    ConsumerGroupCurrentMemberAssignmentKey { group_id, member_id }
    ConsumerGroupCurrentMemberAssignmentValue {
        member_epoch, previous_member_epoch, state, assigned_partitions, partitions_pending_revocation
    }
    consumer_group_current_member_assignment_value::TopicPartitions {
        topic_id, partitions, assignment_epochs
    }

    ConsumerGroupRegularExpressionKey { group_id, regular_expression }
    ConsumerGroupRegularExpressionValue { topics, version, timestamp }

    ShareGroupMemberMetadataKey { group_id, member_id }
    ShareGroupMemberMetadataValue { rack_id, client_id, client_host, subscribed_topic_names }

    ShareGroupMetadataKey { group_id }
    ShareGroupMetadataValue { epoch, metadata_hash }

    ShareGroupTargetAssignmentMetadataKey { group_id }
    ShareGroupTargetAssignmentMetadataValue { assignment_epoch, assignment_timestamp }

    ShareGroupTargetAssignmentMemberKey { group_id, member_id }
    ShareGroupTargetAssignmentMemberValue { topic_partitions }
    share_group_target_assignment_member_value::TopicPartition { topic_id, partitions }

    ShareGroupCurrentMemberAssignmentKey { group_id, member_id }
    ShareGroupCurrentMemberAssignmentValue { member_epoch, previous_member_epoch, state, assigned_partitions }
    share_group_current_member_assignment_value::TopicPartitions { topic_id, partitions }

    ShareGroupStatePartitionMetadataKey { group_id }
    ShareGroupStatePartitionMetadataValue { initializing_topics, initialized_topics, deleting_topics }
    share_group_state_partition_metadata_value::TopicPartitionsInfo { topic_id, topic_name, partitions }
    share_group_state_partition_metadata_value::TopicInfo { topic_id, topic_name }

    StreamsGroupMetadataKey { group_id }
    StreamsGroupMetadataValue {
        epoch, metadata_hash, validated_topology_epoch, last_assignment_configs,
        stored_description_topology_epoch, failed_description_topology_epoch
    }
    streams_group_metadata_value::LastAssignmentConfig { key, value }

    StreamsGroupMemberMetadataKey { group_id, member_id }
    StreamsGroupMemberMetadataValue {
        instance_id, rack_id, client_id, client_host, rebalance_timeout_ms, topology_epoch, process_id,
        user_endpoint, client_tags
    }
    streams_group_member_metadata_value::Endpoint { host, port }
    streams_group_member_metadata_value::KeyValue { key, value }

    StreamsGroupTargetAssignmentMetadataKey { group_id }
    StreamsGroupTargetAssignmentMetadataValue { assignment_epoch, assignment_timestamp }

    StreamsGroupTargetAssignmentMemberKey { group_id, member_id }
    StreamsGroupTargetAssignmentMemberValue { active_tasks, standby_tasks, warmup_tasks }
    streams_group_target_assignment_member_value::TaskIds { subtopology_id, partitions }

    StreamsGroupCurrentMemberAssignmentKey { group_id, member_id }
    StreamsGroupCurrentMemberAssignmentValue {
        member_epoch, previous_member_epoch, state, active_tasks, standby_tasks, warmup_tasks,
        active_tasks_pending_revocation, standby_tasks_pending_revocation, warmup_tasks_pending_revocation
    }
    streams_group_current_member_assignment_value::TaskIds { subtopology_id, partitions, assignment_epochs }

    StreamsGroupTopologyKey { group_id }
    StreamsGroupTopologyValue { epoch, subtopologies }
    streams_group_topology_value::Subtopology {
        subtopology_id, source_topics, source_topic_regex, state_changelog_topics, repartition_sink_topics,
        repartition_source_topics, copartition_groups
    }
    streams_group_topology_value::TopicInfo { name, partitions, replication_factor, topic_configs }
    streams_group_topology_value::CopartitionGroup {
        source_topics, source_topic_regex, repartition_source_topics
    }
    streams_group_topology_value::TopicConfig { key, value }

    TransactionLogKey { transactional_id }
    TransactionLogValue {
        producer_id, previous_producer_id, next_producer_id, producer_epoch, next_producer_epoch,
        transaction_timeout_ms, transaction_status, transaction_partitions,
        transaction_last_update_timestamp_ms, transaction_start_timestamp_ms, client_transaction_version
    }
    transaction_log_value::PartitionsSchema { topic, partition_ids }

    ShareKey { group, topic, partition }
    ShareSnapshotValue {
        snapshot_epoch, state_epoch, leader_epoch, start_offset, delivery_complete_count, create_timestamp,
        write_timestamp, state_batches
    }
    share_snapshot_value::StateBatch { first_offset, last_offset, delivery_state, delivery_count }
    ShareUpdateValue { snapshot_epoch, leader_epoch, start_offset, delivery_complete_count, state_batches }
    share_update_value::StateBatch { first_offset, last_offset, delivery_state, delivery_count }
}

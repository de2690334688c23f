//! Probes for the membership and offset APIs of share groups.

use protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic;
use protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use protocol::messages::*;
use test_broker::share_consumer::set_start_offsets;
use test_support::wire::Wire;

use super::requests::{Probe, TOPIC, probe};

/// A topic, and an empty group with state for it.
const QUEUE: &str = "jobs";
/// A group with a member.
const WORKERS: &str = "workers";

pub(super) fn probes(admin: &mut Wire) -> Vec<Probe> {
    admin.create_topic(QUEUE, 1);
    set_start_offsets(admin, QUEUE, &[0]);
    vec![
        // Order: the last caller of this probe joins the group that the next one describes.
        probe::<_, ShareGroupHeartbeatResponse>(1, |_| ShareGroupHeartbeatRequest {
            group_id: WORKERS.to_owned(),
            member_id: "member".to_owned(),
            subscribed_topic_names: Some(vec![QUEUE.to_owned()]),
            ..Default::default()
        }),
        probe::<_, ShareGroupDescribeResponse>(1, |_| ShareGroupDescribeRequest {
            group_ids: vec![WORKERS.to_owned()],
            ..Default::default()
        }),
        probe::<_, DescribeShareGroupOffsetsResponse>(1, |_| DescribeShareGroupOffsetsRequest {
            groups: vec![DescribeShareGroupOffsetsRequestGroup { group_id: QUEUE.to_owned(), topics: None }],
        }),
        probe::<_, AlterShareGroupOffsetsResponse>(0, |_| AlterShareGroupOffsetsRequest {
            group_id: QUEUE.to_owned(),
            topics: vec![AlterShareGroupOffsetsRequestTopic {
                topic_name: QUEUE.to_owned(),
                partitions: vec![Default::default()],
            }],
        }),
        probe::<_, DeleteShareGroupOffsetsResponse>(0, |_| DeleteShareGroupOffsetsRequest {
            group_id: QUEUE.to_owned(),
            topics: vec![DeleteShareGroupOffsetsRequestTopic { topic_name: TOPIC.to_owned() }],
        }),
    ]
}

//! Millstream's private requests: DescribeActivity, DescribeSlowRequests and MovePartitionToCore.

use protocol::messages::describe_activity_request::{MemoryQuery, ShareGroupsQuery};
use protocol::messages::describe_activity_response::{MemoryReport, SharePartitionActivity};
use protocol::messages::{
    DescribeActivityRequest, DescribeActivityResponse, DescribeSlowRequestsRequest,
    DescribeSlowRequestsResponse, MovePartitionToCoreRequest, MovePartitionToCoreResponse,
};

use super::Target;
use crate::Client;
use crate::error::ClientError;

/// Names the `placement` field of a partition's activity.
pub fn placement_name(placement: i8) -> &'static str {
    match placement {
        0 => "hash",
        1 => "pinned",
        2 => "moved",
        3 => "balanced",
        _ => "unknown",
    }
}

impl Client {
    /// Describes the load of one broker. Fails with [`ClientError::Unsupported`] on Apache Kafka.
    pub fn activity_of(
        &mut self,
        node: i32,
        request: &DescribeActivityRequest,
    ) -> Result<DescribeActivityResponse, ClientError> {
        let response: DescribeActivityResponse = self.request(Target::Node(node), request, i16::MAX)?;
        let what = || format!("activity of node {node}");
        ClientError::check(response.error_code, response.error_message.as_deref(), what)?;
        Ok(response)
    }

    /// Describes the memory of one broker, which has no cores if the broker is too old. Fails with
    /// [`ClientError::Unsupported`] on Apache Kafka.
    pub fn memory_of(&mut self, node: i32) -> Result<MemoryReport, ClientError> {
        let request = DescribeActivityRequest { memory: Some(MemoryQuery {}), ..Default::default() };
        let response = self.activity_of(node, &request)?.memory.unwrap_or_default();
        ClientError::check(response.error_code, None, || {
            "the brokers' memory requires Describe on the cluster".to_owned()
        })?;
        Ok(response)
    }

    /// Reads one broker's flight recorders. Fails with [`ClientError::Unsupported`] if it has none.
    pub fn slow_requests_of(
        &mut self,
        node: i32,
        request: &DescribeSlowRequestsRequest,
    ) -> Result<DescribeSlowRequestsResponse, ClientError> {
        let response: DescribeSlowRequestsResponse = self.request(Target::Node(node), request, i16::MAX)?;
        ClientError::check(response.error_code, None, || {
            "slow requests require Describe on the cluster".to_owned()
        })?;
        Ok(response)
    }

    /// Returns a share group's delivery counts in the partitions that `node` leads. Apache Kafka has none.
    pub fn share_activity_of(
        &mut self,
        node: i32,
        group: &str,
    ) -> Result<Vec<SharePartitionActivity>, ClientError> {
        let share_groups = Some(ShareGroupsQuery { group: Some(group.to_owned()) });
        match self.activity_of(node, &DescribeActivityRequest { share_groups, ..Default::default() }) {
            Err(ClientError::Unsupported { .. }) => Ok(Vec::new()),
            response => response.map(|it| it.share_groups.unwrap_or_default().partitions),
        }
    }

    /// Moves the replica on `node` to another core; with `None`, back to its default core.
    pub fn move_to_core(
        &mut self,
        node: i32,
        topic: &str,
        partition: i32,
        core: Option<i32>,
    ) -> Result<MovePartitionToCoreResponse, ClientError> {
        let request = MovePartitionToCoreRequest {
            topic: topic.to_owned(),
            partition,
            core: core.unwrap_or(-1),
            // The broker gives up first, so that its reason reaches the caller.
            timeout_ms: i32::try_from(self.timeout.as_millis() * 9 / 10).unwrap_or(i32::MAX),
        };
        let response: MovePartitionToCoreResponse = self.request(Target::Node(node), &request, i16::MAX)?;
        let what = || format!("cannot move {topic}-{partition} on node {node}");
        ClientError::check(response.error_code, response.error_message.as_deref(), what)?;
        Ok(response)
    }
}

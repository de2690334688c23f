//! Millstream's private requests: DescribeActivity, DescribeSlowRequests and MovePartitionToCore.

use protocol::messages::{
    DescribeActivityRequest, DescribeActivityResponse, DescribeSlowRequestsRequest,
    DescribeSlowRequestsResponse, MovePartitionToCoreRequest, MovePartitionToCoreResponse,
};

use super::Target;
use crate::Client;
use crate::error::ClientError;
use crate::memory_activity::{MemoryActivityRequest, MemoryActivityResponse};
use crate::share_activity::{ShareActivityRequest, ShareActivityResponse, SharePartitionActivity};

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

    /// Describes the memory of one broker. Fails with [`ClientError::Unsupported`] on Apache Kafka.
    pub fn memory_of(&mut self, node: i32) -> Result<MemoryActivityResponse, ClientError> {
        let response: MemoryActivityResponse =
            self.request(Target::Node(node), &MemoryActivityRequest, i16::MAX)?;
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
        let request = ShareActivityRequest { group: Some(group.to_owned()) };
        match self.request(Target::Node(node), &request, 0) {
            Err(ClientError::Unsupported { .. }) => Ok(Vec::new()),
            response => response.map(|it: ShareActivityResponse| it.partitions),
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

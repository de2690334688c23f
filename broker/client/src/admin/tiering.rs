//! Millstream's private request DescribeTiering.

use protocol::messages::describe_tiering_response::TieredPartition;
use protocol::messages::{DescribeTieringRequest, DescribeTieringResponse};

use super::Target;
use crate::Client;
use crate::error::ClientError;

impl Client {
    /// Describes the partitions of a tiered topic that `node` leads. Apache Kafka reports none.
    pub fn tiering_of(&mut self, node: i32, topic: &str) -> Result<Vec<TieredPartition>, ClientError> {
        let request = DescribeTieringRequest { topics: Some(vec![topic.to_owned()]) };
        let response: DescribeTieringResponse = match self.request(Target::Node(node), &request, i16::MAX) {
            Err(ClientError::Unsupported { .. }) => return Ok(Vec::new()),
            response => response?,
        };
        let what = || format!("tiered storage of {topic} on node {node}");
        ClientError::check(response.error_code, response.error_message.as_deref(), what)?;
        Ok(response.partitions)
    }
}

/// Reads a number of [`TieredPartition`], which is -1 if it is unknown.
pub fn known(number: i64) -> Option<u64> {
    u64::try_from(number).ok()
}

//! The private request SchemaRegistry, which carries one request of the registry's HTTP API.

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::messages::{SchemaRegistryRequest, SchemaRegistryResponse};

use super::{Client, Target};
use crate::error::ClientError;

impl Client {
    /// Returns the registry's response, whatever its HTTP status. Any broker serves a read, and names the
    /// leader of `_schemas` for a write. `target` is the percent-encoded path and query.
    pub fn registry_request(
        &mut self,
        method: &str,
        target: &str,
        body: Bytes,
    ) -> Result<SchemaRegistryResponse, ClientError> {
        let request = SchemaRegistryRequest {
            method: method.to_owned(),
            target: target.to_owned(),
            body,
            // The broker gives up first, so that its reason reaches the caller.
            timeout_ms: i32::try_from(self.timeout.as_millis() * 9 / 10).unwrap_or(i32::MAX),
        };
        self.retry(|client| {
            let mut response: SchemaRegistryResponse = client.request(Target::Any, &request, i16::MAX)?;
            if ErrorCode(response.error_code) == ErrorCode::NOT_LEADER_OR_FOLLOWER && response.leader_id >= 0
            {
                client.refresh_brokers()?;
                response = client.request(Target::Node(response.leader_id), &request, i16::MAX)?;
            }
            let what = || "schema registry".to_owned();
            ClientError::check(response.error_code, response.error_message.as_deref(), what)?;
            Ok(response)
        })
    }
}

//! The private request SchemaRegistry, which carries one request of the registry's HTTP API.

use std::time::{Duration, Instant};

use bytes::Bytes;
use percent_encoding::percent_decode_str;
use protocol::error_code::ErrorCode;
use protocol::messages::{SchemaRegistryRequest, SchemaRegistryResponse};

use super::Target;
use crate::Client;
use crate::error::ClientError;

/// What the last attempt gets, however little of the timeout is left.
const ATTEMPT_TIMEOUT_MIN: Duration = Duration::from_millis(500);

impl Client {
    /// Returns the registry's response, whatever its HTTP status. Any broker serves a read, and names the
    /// leader of `_schemas` for a write. `target` is the percent-encoded path and query.
    pub fn registry_request(
        &mut self,
        method: &str,
        target: &str,
        body: Bytes,
    ) -> Result<SchemaRegistryResponse, ClientError> {
        self.registry_request_unless(method, target, body, &|| false)
    }

    /// Once `is_cancelled`, closes the connection, which makes the broker stop its work.
    pub fn registry_request_unless(
        &mut self,
        method: &str,
        target: &str,
        body: Bytes,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<SchemaRegistryResponse, ClientError> {
        let deadline = Instant::now() + self.timeout;
        let send = |client: &mut Self, to| -> Result<SchemaRegistryResponse, ClientError> {
            // The broker gives up first, so that its reason reaches the caller.
            let timeout =
                (deadline.saturating_duration_since(Instant::now()) * 9 / 10).max(ATTEMPT_TIMEOUT_MIN);
            let request = SchemaRegistryRequest {
                method: method.to_owned(),
                target: target.to_owned(),
                body: body.clone(),
                timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            };
            client.request_unless(to, &request, is_cancelled)
        };
        let attempt = |client: &mut Self| -> Result<SchemaRegistryResponse, ClientError> {
            let mut response = send(client, Target::Any)?;
            let leader = response.leader_id;
            if ErrorCode(response.error_code) == ErrorCode::NOT_LEADER_OR_FOLLOWER && leader >= 0 {
                client.refresh_brokers()?;
                response = match send(client, Target::Node(leader)) {
                    Err(ClientError::Unsupported { .. }) => leader_without_registry(leader),
                    response => response?,
                };
            }
            let what = || "schema registry".to_owned();
            ClientError::check(response.error_code, response.error_message.as_deref(), what)?;
            Ok(response)
        };
        self.retry(|client| match attempt(client) {
            Err(error) if is_safe_to_repeat(method, target, &error) && !is_cancelled() => Err(error),
            result => Ok(result),
        })?
    }
}

/// A second deletion of the latest version would delete another one, so the first must have had no effect.
fn is_safe_to_repeat(method: &str, target: &str, error: &ClientError) -> bool {
    let mut segments = target.split('?').next().unwrap_or_default().trim_end_matches('/').rsplit('/');
    let is_numbered = segments.next().is_some_and(|it| it.parse::<u32>().is_ok());
    let is_version = segments.next().is_some_and(|it| percent_decode_str(it).eq(*b"versions"));
    let had_no_effect = matches!(error, ClientError::Unreachable { .. } | ClientError::Advertised { .. })
        || matches!(error.code(), Some(ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::LEADER_NOT_AVAILABLE));
    method != "DELETE" || !is_version || is_numbered || had_no_effect
}

/// The leader is Apache Kafka, or an older version of Millstream.
fn leader_without_registry(leader: i32) -> SchemaRegistryResponse {
    let message = format!(
        "the registry is read-only while broker {leader} leads _schemas, because that broker has no schema \
         registry; move the leadership to one that has"
    );
    SchemaRegistryResponse {
        error_code: ErrorCode::POLICY_VIOLATION.0,
        error_message: Some(message),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleting_the_latest_version_is_repeated_only_if_it_had_no_effect() {
        for (method, version, code, expected) in [
            ("DELETE", "latest", ErrorCode::REQUEST_TIMED_OUT, false),
            ("DELETE", "-1/?permanent=true", ErrorCode::REQUEST_TIMED_OUT, false),
            ("DELETE", "latest", ErrorCode::NOT_LEADER_OR_FOLLOWER, true),
            ("DELETE", "3?permanent=true", ErrorCode::REQUEST_TIMED_OUT, true),
            ("GET", "latest", ErrorCode::REQUEST_TIMED_OUT, true),
        ] {
            let error = ClientError::Rejected { what: String::new(), code, message: None };
            let target = format!("/subjects/a/versions/{version}");
            assert_eq!(is_safe_to_repeat(method, &target, &error), expected, "{method} {target} {code}");
        }
    }
}

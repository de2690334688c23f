//! The conditions that a successful heartbeat reports to a member.

use protocol::messages::StreamsGroupHeartbeatResponse;
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::streams_group_heartbeat_response::Status;

/// The reply to a streams group's heartbeat.
#[derive(Clone, Debug, PartialEq)]
pub struct StreamsHeartbeatReply {
    pub response: StreamsGroupHeartbeatResponse,
    /// The internal topics that the broker should create on behalf of the member.
    pub missing_topics: Vec<CreatableTopic>,
}

impl StreamsHeartbeatReply {
    /// Adds to the response's status why topics could not be created, given pairs of a topic and a reason.
    pub fn explain_missing_topics(&mut self, failures: &[(String, String)]) {
        let code = StatusCode::MissingInternalTopics as i8;
        let status = self.response.status.iter_mut().flatten().find(|status| status.status_code == code);
        if let Some(status) = status.filter(|_| !failures.is_empty()) {
            let failures = summary(failures.iter().map(|(topic, why)| format!("{topic} ({why})")));
            status.status_detail += &format!(" Cannot create {failures}.");
        }
    }
}

impl From<StreamsGroupHeartbeatResponse> for StreamsHeartbeatReply {
    fn from(response: StreamsGroupHeartbeatResponse) -> Self {
        Self { response, missing_topics: Vec::new() }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StatusCode {
    StaleTopology = 0,
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
    MissingClientTags = 6,
}

impl StatusCode {
    pub(super) fn with(self, detail: impl Into<String>) -> Status {
        Status { status_code: self as i8, status_detail: detail.into() }
    }
}

/// Lists the first few items, since a status is repeated in every response.
pub(super) fn summary(items: impl ExactSizeIterator<Item = impl ToString>) -> String {
    const LISTED_MAX: usize = 5;
    let omitted = items.len().saturating_sub(LISTED_MAX);
    let listed = items.take(LISTED_MAX).map(|item| item.to_string()).collect::<Vec<_>>().join(", ");
    if omitted == 0 { listed } else { format!("{listed} and {omitted} more") }
}

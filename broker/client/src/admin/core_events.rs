//! Each core's longest recent events, as `top`, `/v1` and the support bundle show them.

use std::cmp::Reverse;

use protocol::messages::describe_activity_request::EventsQuery;
use protocol::messages::describe_activity_response::DescribedEvent;
use protocol::messages::{DescribeActivityRequest, DescribeActivityResponse};
use schemars::JsonSchema;
use serde::Serialize;

use super::slow_requests::CoreEvent;
use crate::Client;
use crate::error::ClientError;
use crate::omissions::{OmissionReason, Omissions};

// Every field enters support bundles, so none may hold a secret or the content of a record.
#[derive(Serialize, JsonSchema)]
pub struct RecordedEvent {
    /// When it ended.
    pub timestamp_ms: i64,
    pub broker: i32,
    #[serde(flatten)]
    pub event: CoreEvent,
}

impl Client {
    /// Reads one broker's longest events. Fails with [`ClientError::Unsupported`] on Apache Kafka.
    pub fn core_events_of(
        &mut self,
        node: i32,
        since_ms: i64,
    ) -> Result<DescribeActivityResponse, ClientError> {
        let request =
            DescribeActivityRequest { events: Some(EventsQuery { since_ms }), ..Default::default() };
        let mut response = self.activity_of(node, &request)?;
        if let Some(report) = &response.events {
            ClientError::check(report.error_code, None, || {
                "the cores' events require Describe on the cluster".to_owned()
            })?;
            response.node_id = report.node_id;
        }
        Ok(response)
    }
}

/// Returns the events of all brokers, longest first.
pub fn merge(brokers: Vec<DescribeActivityResponse>, omissions: &mut Omissions) -> Vec<RecordedEvent> {
    let mut events = Vec::new();
    for response in brokers {
        let broker = response.node_id;
        let Some(report) = response.events else {
            omissions
                .add(OmissionReason::Unavailable, format!("broker {broker} is too old to list its events"));
            continue;
        };
        for core in report.unresponsive_cores {
            omissions
                .add(OmissionReason::Unavailable, format!("core {core} of broker {broker} does not respond"));
        }
        for DescribedEvent { timestamp_ms, core, duration_us, kind, description } in report.events {
            let event = CoreEvent { kind, core, duration_us, description };
            events.push(RecordedEvent { timestamp_ms, broker, event });
        }
    }
    events.sort_by_key(|it| Reverse(it.event.duration_us));
    events
}

#[cfg(test)]
mod tests {
    use protocol::messages::describe_activity_response::EventsReport;

    use super::*;

    #[test]
    fn events_are_merged_longest_first_and_old_brokers_and_stuck_cores_are_named() {
        let response = |node_id, duration_us, unresponsive_cores| {
            let events = vec![DescribedEvent { timestamp_ms: 7, duration_us, ..Default::default() }];
            let events = Some(EventsReport { error_code: 0, node_id, unresponsive_cores, events });
            DescribeActivityResponse { node_id, events, ..Default::default() }
        };
        let old = DescribeActivityResponse { node_id: 3, ..Default::default() };
        let brokers = vec![response(1, 600, vec![]), response(2, 900, vec![5]), old];
        let mut omissions = Omissions::default();
        let events = merge(brokers, &mut omissions);
        let rows = events.iter().map(|it| (it.broker, it.timestamp_ms, it.event.duration_us));
        assert_eq!(Vec::from_iter(rows), [(2, 7, 900), (1, 7, 600)]);
        let mut messages = Vec::from_iter(omissions.iter().map(|it| it.message.as_str()));
        messages.sort_unstable();
        assert_eq!(
            messages,
            ["broker 3 is too old to list its events", "core 5 of broker 2 does not respond"]
        );
    }
}

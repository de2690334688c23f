//! Each core's longest recent events, as `top`, `/v1` and the support bundle show them.

use std::cmp::Reverse;

use schemars::JsonSchema;
use serde::Serialize;

use super::Target;
use super::slow_requests::CoreEvent;
use crate::Client;
use crate::error::ClientError;
use crate::event_activity::{EventActivityRequest, EventActivityResponse};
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
    pub fn core_events_of(&mut self, node: i32, since_ms: i64) -> Result<EventActivityResponse, ClientError> {
        let response: EventActivityResponse =
            self.request(Target::Node(node), &EventActivityRequest { since_ms }, i16::MAX)?;
        ClientError::check(response.error_code, None, || {
            "the cores' events require Describe on the cluster".to_owned()
        })?;
        Ok(response)
    }
}

/// Returns the events of all brokers, longest first.
pub fn merge(brokers: Vec<EventActivityResponse>, omissions: &mut Omissions) -> Vec<RecordedEvent> {
    let mut events = Vec::new();
    for response in brokers {
        let broker = response.node_id;
        if !response.is_supported {
            omissions
                .add(OmissionReason::Unavailable, format!("broker {broker} is too old to list its events"));
        }
        for core in response.unresponsive_cores {
            omissions
                .add(OmissionReason::Unavailable, format!("core {core} of broker {broker} does not respond"));
        }
        let recorded = |(timestamp_ms, event)| RecordedEvent { timestamp_ms, broker, event };
        events.extend(response.events.into_iter().map(recorded));
    }
    events.sort_by_key(|it| Reverse(it.event.duration_us));
    events
}

#[cfg(test)]
mod tests {
    use protocol::messages::{DescribeActivityResponse, Message};

    use super::*;

    #[test]
    fn events_are_merged_longest_first_and_old_brokers_and_stuck_cores_are_named() {
        let response = |node_id, duration_us, unresponsive_cores| {
            let event =
                CoreEvent { kind: "stall".to_owned(), core: 0, duration_us, description: String::new() };
            let events = vec![(7, event)];
            EventActivityResponse { node_id, unresponsive_cores, events, ..Default::default() }.to_bytes(0)
        };
        let old = DescribeActivityResponse { node_id: 3, ..Default::default() }.to_bytes(0);
        let brokers = [response(1, 600, vec![]), response(2, 900, vec![5]), old]
            .map(|bytes| EventActivityResponse::from_bytes(&bytes.unwrap(), 0).unwrap());
        let mut omissions = Omissions::default();
        let events = merge(brokers.into(), &mut omissions);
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

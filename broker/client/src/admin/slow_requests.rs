//! The entries of the brokers' flight recorders, as `top`, `/v1` and the support bundle show them.

use std::cmp::Reverse;

use protocol::api_key::ApiKey;
use protocol::messages::DescribeSlowRequestsResponse;
use protocol::messages::describe_slow_requests_response::DescribedSlowRequest;
use schemars::JsonSchema;
use serde::Serialize;

/// The most that a broker returns.
pub const REQUESTS_MAX: u8 = 100;
const CLIENT_CAUSES: [&str; 4] = ["receive", "send", "throttle", "earlier_requests"];

#[derive(Serialize, JsonSchema)]
pub struct SlowRequests {
    /// Slowest first.
    pub requests: Vec<SlowRequest>,
    /// Their requests and events are missing.
    pub unresponsive_cores: Vec<UnresponsiveCore>,
}

#[derive(Serialize, JsonSchema)]
pub struct UnresponsiveCore {
    pub broker: i32,
    pub core: i32,
}

// Every field enters support bundles, so none may hold a secret or the content of a record.
#[derive(Serialize, JsonSchema)]
pub struct SlowRequest {
    /// When the response was written.
    pub timestamp_ms: i64,
    /// The sum of the stages.
    pub duration_us: i64,
    pub api: String,
    pub broker: i32,
    /// The core of its connection.
    pub core: i32,
    pub client_id: String,
    pub principal: String,
    pub host: String,
    /// What the request waited for last. Null if the caller may not describe the topic.
    pub topic: Option<String>,
    pub partition: Option<i32>,
    pub partition_core: Option<i32>,
    /// The name of a stage or of a kind of event.
    pub cause_kind: String,
    pub cause: String,
    pub stages: Vec<RequestStage>,
    pub followers: Vec<FollowerTime>,
    /// What else happened on its cores meanwhile.
    pub events: Vec<CoreEvent>,
}

#[derive(Serialize, JsonSchema)]
pub struct RequestStage {
    pub name: String,
    pub duration_us: i64,
}

#[derive(Serialize, JsonSchema)]
pub struct FollowerTime {
    pub broker: i32,
    pub has_records: bool,
    /// From the append. Null if it lacks the records, or had reported later ones by the end of the request.
    pub duration_us: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct CoreEvent {
    /// `stall`, `descheduled`, `slow_write` or `segment_roll`.
    pub kind: String,
    pub core: i32,
    pub duration_us: i64,
    pub description: String,
}

/// Returns the key of the API with this name, in any case.
pub fn parse_api(name: &str) -> Result<i16, String> {
    let has_name = |key: &i16| ApiKey::from_i16(*key).is_some_and(|it| it.name().eq_ignore_ascii_case(name));
    (0..=i16::MAX)
        .find(has_name)
        .ok_or_else(|| "expected the name of an API, such as Produce or Fetch".to_owned())
}

/// The `count` slowest requests, slowest first. Those that their own client delayed can take any time, so
/// they leave half of the places to the others.
pub fn slowest<T>(
    requests: Vec<T>,
    count: usize,
    duration: fn(&T) -> i64,
    is_client_slow: fn(&T) -> bool,
) -> Vec<T> {
    let (mut of_clients, mut requests): (Vec<_>, Vec<_>) = requests.into_iter().partition(is_client_slow);
    of_clients.sort_by_cached_key(|it| Reverse(duration(it)));
    of_clients.truncate(count - requests.len().min(count / 2));
    requests.append(&mut of_clients);
    requests.sort_by_cached_key(|it| Reverse(duration(it)));
    requests.truncate(count);
    requests
}

impl SlowRequests {
    /// Keeps the `count` [`slowest`] requests of all brokers.
    pub fn merge(brokers: Vec<DescribeSlowRequestsResponse>, count: u8) -> Self {
        let (mut requests, mut unresponsive_cores) = (Vec::new(), Vec::new());
        for response in brokers {
            let broker = response.node_id;
            requests.extend(response.requests.into_iter().map(|it| SlowRequest::of(broker, it)));
            unresponsive_cores
                .extend(response.unresponsive_cores.iter().map(|&core| UnresponsiveCore { broker, core }));
        }
        let is_client_slow = |it: &SlowRequest| CLIENT_CAUSES.contains(&it.cause_kind.as_str());
        let requests = slowest(requests, count.into(), |it| it.duration_us, is_client_slow);
        Self { requests, unresponsive_cores }
    }
}

impl SlowRequest {
    fn of(broker: i32, request: DescribedSlowRequest) -> Self {
        let stages =
            request.stages.into_iter().map(|it| RequestStage { name: it.name, duration_us: it.duration_us });
        let followers = request.followers.iter().map(|it| FollowerTime {
            broker: it.broker_id,
            has_records: it.has_records,
            duration_us: (it.duration_us >= 0).then_some(it.duration_us),
        });
        let events = request.events.into_iter().map(|it| CoreEvent {
            kind: it.kind,
            core: it.core,
            duration_us: it.duration_us,
            description: it.description,
        });
        Self {
            timestamp_ms: request.timestamp_ms,
            duration_us: request.duration_us,
            api: request.api,
            broker,
            core: request.core,
            client_id: request.client_id,
            principal: request.principal,
            host: request.host,
            topic: request.topic,
            partition: (request.partition >= 0).then_some(request.partition),
            partition_core: (request.partition_core >= 0).then_some(request.partition_core),
            cause_kind: request.cause_kind,
            cause: request.cause,
            stages: stages.collect(),
            followers: followers.collect(),
            events: events.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_clients_do_not_hide_what_the_broker_delayed() {
        let request = |(kind, duration_us): (&str, i64)| DescribedSlowRequest {
            cause_kind: kind.to_owned(),
            duration_us,
            ..Default::default()
        };
        let found = [("throttle", 9), ("receive", 8), ("send", 7), ("send", 6), ("stall", 2)];
        let requests = found.map(request).into();
        let merged =
            SlowRequests::merge(vec![DescribeSlowRequestsResponse { requests, ..Default::default() }], 4);
        assert_eq!(Vec::from_iter(merged.requests.iter().map(|it| it.duration_us)), [9, 8, 7, 2]);
    }
}

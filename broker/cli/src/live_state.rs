//! The state of a running cluster, for `millstream doctor --bundle`.

use client::Client;
use client::admin::slow_requests::{REQUESTS_MAX, SlowRequests};
use client::admin::{Resource, ResourceKind, Setting, core_events};
use client::error::ClientError;
use client::omissions::Omissions;
use protocol::messages::{DescribeActivityRequest, DescribeActivityResponse, DescribeSlowRequestsRequest};
use serde_json::{Value, json};

use crate::brokers::Brokers;
use crate::cluster::status;
use crate::output::remark;

#[derive(clap::Args)]
pub struct ConnectionFlags {
    #[command(flatten)]
    brokers: Brokers,
}

/// Why a part is missing. It has none of the error's text, which may quote the client's settings.
pub type Missing = String;

pub struct LiveState {
    /// What `millstream cluster status --json` prints.
    pub status: Result<Value, Missing>,
    pub brokers: Vec<BrokerState>,
}

pub struct BrokerState {
    pub id: i32,
    pub address: String,
    pub rack: Option<String>,
    /// As the broker describes them: the caller decides which may be disclosed.
    pub settings: Result<Vec<Setting>, Missing>,
    pub activity: Result<Value, Missing>,
    pub slow_requests: Result<Value, Missing>,
    pub core_events: Result<Value, Missing>,
}

/// How many of each core's busiest partitions and clients are included.
const BUSIEST: i32 = 20;

impl LiveState {
    /// Reports on standard error whatever cannot be collected.
    pub fn collect(flags: &ConnectionFlags) -> Result<Self, Missing> {
        let missing_all = |error| missing("the live state", &error);
        let mut client = flags.brokers.connect().map_err(missing_all)?;
        let (_, nodes) = client.nodes().map_err(missing_all)?;
        let status = status::describe(&mut client).map(|listing| json!(listing));
        let status = status.map_err(|error| missing("the cluster's status", &error));
        let mut brokers = Vec::new();
        for node in nodes {
            let (settings, activity) = match node.is_fenced {
                true => (Err("the broker is down".to_owned()), Err("the broker is down".to_owned())),
                false => query(&mut client, node.id),
            };
            let responded = || activity.as_ref().map_err(Clone::clone);
            brokers.push(BrokerState {
                id: node.id,
                address: node.address,
                rack: node.rack,
                settings,
                slow_requests: responded().and_then(|_| slow_requests(&mut client, node.id)),
                core_events: responded().and_then(|_| events(&mut client, node.id)),
                activity,
            });
        }
        Ok(Self { status, brokers })
    }
}

fn query(client: &mut Client, node: i32) -> (Result<Vec<Setting>, Missing>, Result<Value, Missing>) {
    let request = DescribeActivityRequest {
        max_partitions: BUSIEST,
        max_clients: BUSIEST,
        topics: None,
        partition_topics: Some(Vec::new()),
        history_since_ms: 0,
        ..DescribeActivityRequest::default()
    };
    let activity = client.activity_of(node, &request);
    // With `core_nodes`, the node may be a core, whose settings are its broker's.
    let broker = activity.as_ref().map_or(node, |response| response.node_id);
    // A second request to an unresponsive broker would only double the wait.
    let is_silent = matches!(activity, Err(ClientError::TimedOut { .. } | ClientError::Advertised { .. }));
    let activity = activity.map_err(|error| missing(&format!("the activity of broker {node}"), &error));
    let settings = match &activity {
        Err(why) if is_silent => Err(why.clone()),
        _ => client
            .describe_configs(&Resource { kind: ResourceKind::Broker, name: broker.to_string() }, &[])
            .map_err(|error| missing(&format!("the settings of broker {node}"), &error)),
    };
    (settings, activity.map(|response| activity_document(&response)))
}

fn slow_requests(client: &mut Client, node: i32) -> Result<Value, Missing> {
    let request = DescribeSlowRequestsRequest { max_requests: REQUESTS_MAX.into(), ..Default::default() };
    let response = client.slow_requests_of(node, &request);
    let response =
        response.map_err(|error| missing(&format!("the slow requests of broker {node}"), &error))?;
    Ok(json!(SlowRequests::merge(vec![response], REQUESTS_MAX)))
}

fn events(client: &mut Client, node: i32) -> Result<Value, Missing> {
    let response = client.core_events_of(node, -1);
    let response = response.map_err(|error| missing(&format!("the events of broker {node}"), &error))?;
    let mut omissions = Omissions::default();
    let events = core_events::merge(vec![response], &mut omissions);
    Ok(json!({ "events": events, "omissions": omissions }))
}

fn missing(what: &str, error: &ClientError) -> Missing {
    remark(&format!("the bundle lacks {what}: {error}"));
    match error {
        ClientError::Rejected { code, .. } => code.to_string(),
        ClientError::Properties { .. } => "the client settings are invalid".to_owned(),
        ClientError::Unsupported { .. } => "the broker does not support the request".to_owned(),
        ClientError::TimedOut { .. } => "the broker did not respond".to_owned(),
        _ => "the broker could not be reached".to_owned(),
    }
}

/// Names each field, so that one added to the response does not enter bundles unreviewed.
fn activity_document(response: &DescribeActivityResponse) -> Value {
    macro_rules! rows {
        ($list:ident: $($field:ident)*) => {
            Vec::from_iter(response.$list.iter().map(|row| json!({ $((stringify!($field)): row.$field),* })))
        };
    }
    json!({
        "version": response.version,
        "timestamp_ms": response.timestamp_ms,
        "uptime_ms": response.uptime_ms,
        "window_ms": response.window_ms,
        "cores": rows!(cores: core cpu is_responsive load connections partition_count request_rate
            records_in_rate bytes_in_rate bytes_out_rate hop_rate fsync_rate produce_p50_us produce_p99_us
            queue_us hop_us fsync_us replication_us),
        "partitions": rows!(partitions: topic partition core placement is_leader load records_in_rate
            bytes_in_rate bytes_out_rate),
        "clients": rows!(clients: core client_id principal host connections load request_rate bytes_in_rate
            bytes_out_rate),
        "topics": rows!(topics: name size_bytes records_in_rate bytes_in_rate bytes_out_rate),
        "history": rows!(history: timestamp_ms max_load request_rate records_in_rate bytes_in_rate
            bytes_out_rate produce_p50_us produce_p99_us),
    })
}

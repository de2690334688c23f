//! The load of all brokers' cores, its causes and its history, and moving a partition to another core.

use std::collections::BTreeMap;

use client::admin::IfMissing;
use client::admin::activity::placement_name;
use client::error::ClientError;
use client::omissions::{OmissionReason, Omissions};
use protocol::error_code::ErrorCode;
use protocol::messages::describe_activity_response::{
    ActivitySample, ClientActivity, CoreActivity, PartitionActivity,
};
use protocol::messages::{DescribeActivityRequest, DescribeActivityResponse};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::brokers::Completeness;
use crate::caller::{BrokerResults, Caller, MissingBroker};
use crate::error::ApiError;
use crate::route::Route;

const BUSIEST_DEFAULT: u8 = 10;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/activity", "Each core's load, with its busiest partitions and clients", activity),
        Route::get("/v1/history", "The cluster's throughput and latency over the last hour", history),
        Route::post(
            "/v1/topics/{topic}/partitions/{partition}/core",
            "Move a replica to another core of its broker",
            move_to_core,
        ),
    ]
}

#[derive(Deserialize, JsonSchema)]
struct ActivityParams {
    /// How many of each core's busiest partitions to return; 10 by default.
    partitions: Option<u8>,
    /// How many of each core's busiest clients to return; 10 by default.
    clients: Option<u8>,
}

/// Rates are per second, and a load is a fraction of one core.
#[derive(Serialize, JsonSchema)]
struct Activity {
    brokers: Vec<BrokerActivity>,
    /// Sorted by broker and core.
    cores: Vec<CoreLoad>,
    /// Busiest first.
    partitions: Vec<PartitionLoad>,
    /// Busiest first.
    clients: Vec<ClientLoad>,
    missing: Vec<MissingBroker>,
    #[serde(flatten)]
    completeness: Completeness,
}

#[derive(Serialize, JsonSchema)]
struct BrokerActivity {
    broker: i32,
    version: String,
    timestamp_ms: i64,
    uptime_ms: i64,
    /// The time over which the rates were measured.
    window_ms: i32,
}

#[derive(Serialize, JsonSchema)]
struct CoreLoad {
    broker: i32,
    core: i32,
    /// The CPU that the core is pinned to.
    cpu: Option<i32>,
    is_responsive: bool,
    load: f64,
    connections: i32,
    partition_count: i32,
    request_rate: f64,
    records_in_rate: f64,
    bytes_in_rate: f64,
    bytes_out_rate: f64,
    hop_rate: f64,
    fsync_rate: f64,
    /// Null without samples, like the other times.
    produce_p50_us: Option<i64>,
    produce_p99_us: Option<i64>,
    /// The mean time of an append in each stage.
    queue_us: Option<i64>,
    hop_us: Option<i64>,
    fsync_us: Option<i64>,
    replication_us: Option<i64>,
}

#[derive(Serialize, JsonSchema)]
struct PartitionLoad {
    broker: i32,
    core: i32,
    topic: String,
    partition: i32,
    /// Why it is on that core: `hash`, `pinned`, `moved` or `balanced`.
    placement: &'static str,
    is_leader: bool,
    load: f64,
    records_in_rate: f64,
    bytes_in_rate: f64,
    bytes_out_rate: f64,
}

#[derive(Serialize, JsonSchema)]
struct ClientLoad {
    broker: i32,
    core: i32,
    client_id: String,
    principal: String,
    host: String,
    connections: i32,
    load: f64,
    request_rate: f64,
    bytes_in_rate: f64,
    bytes_out_rate: f64,
}

fn activity(caller: &mut Caller<'_>, params: ActivityParams) -> Result<Activity, ApiError> {
    let request = DescribeActivityRequest {
        max_partitions: params.partitions.unwrap_or(BUSIEST_DEFAULT).into(),
        max_clients: params.clients.unwrap_or(BUSIEST_DEFAULT).into(),
        ..request_for_cores()
    };
    let BrokerResults { results, missing } = describe(caller, &request)?;
    let (brokers, cores, partitions, clients) = Default::default();
    let all_cores = results.iter().flat_map(|(id, it)| it.cores.iter().map(move |core| (*id, core)));
    let silent = all_cores.filter(|(_, it)| !it.is_responsive).map(|(broker, it)| (broker, it.core));
    let completeness = Completeness::of_missing(&missing, unresponsive(silent));
    let mut all = Activity { brokers, cores, partitions, clients, missing, completeness };
    for (broker, response) in results {
        let DescribeActivityResponse { version, timestamp_ms, uptime_ms, window_ms, .. } = response;
        all.brokers.push(BrokerActivity { broker, version, timestamp_ms, uptime_ms, window_ms });
        all.cores.extend(response.cores.iter().map(|it| CoreLoad::of(broker, it)));
        all.partitions.extend(response.partitions.into_iter().map(|it| PartitionLoad::of(broker, it)));
        all.clients.extend(response.clients.into_iter().map(|it| ClientLoad::of(broker, it)));
    }
    all.partitions.sort_by(|a, b| b.load.total_cmp(&a.load));
    all.clients.sort_by(|a, b| b.load.total_cmp(&a.load));
    Ok(all)
}

/// Takes each core with its broker first.
pub(super) fn unresponsive(cores: impl Iterator<Item = (i32, i32)>) -> Omissions {
    let mut omissions = Omissions::default();
    for (broker, core) in cores {
        omissions.add(OmissionReason::Unavailable, format!("core {core} of broker {broker} did not respond"));
    }
    omissions
}

fn request_for_cores() -> DescribeActivityRequest {
    DescribeActivityRequest {
        topics: Some(Vec::new()),
        partition_topics: Some(Vec::new()),
        ..DescribeActivityRequest::default()
    }
}

/// Fails unless the caller may describe the cluster, so that a denial does not look like an idle cluster.
fn describe(
    caller: &mut Caller<'_>,
    request: &DescribeActivityRequest,
) -> Result<BrokerResults<DescribeActivityResponse>, ApiError> {
    let all = caller.each_broker(|client, node| client.activity_of(node, request))?;
    if !all.results.is_empty() && all.results.iter().all(|(_, response)| response.cores.is_empty()) {
        let what = "the brokers' activity requires Describe on the cluster".to_owned();
        let code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        return Err(ClientError::Rejected { what, code, message: None }.into());
    }
    Ok(all)
}

#[derive(Deserialize, JsonSchema)]
struct HistoryParams {
    /// Return only the samples that are newer than this.
    since_ms: Option<i64>,
    /// Return one broker's samples instead of the cluster's.
    broker: Option<i32>,
}

#[derive(Serialize, JsonSchema)]
struct History {
    interval_ms: i32,
    /// Oldest first.
    samples: Vec<Sample>,
    missing: Vec<MissingBroker>,
    #[serde(flatten)]
    completeness: Completeness,
}

/// Rates are sums over the brokers. The load and the latencies are those of the worst broker.
#[derive(Debug, Default, PartialEq, Serialize, JsonSchema)]
struct Sample {
    timestamp_ms: i64,
    /// How many brokers have a sample for this time.
    brokers: usize,
    /// The load of the busiest core.
    max_load: f64,
    request_rate: f64,
    records_in_rate: f64,
    bytes_in_rate: f64,
    bytes_out_rate: f64,
    produce_p50_us: Option<i64>,
    produce_p99_us: Option<i64>,
}

fn history(caller: &mut Caller<'_>, params: HistoryParams) -> Result<History, ApiError> {
    let history_since_ms = params.since_ms.unwrap_or(0).max(0);
    let request = DescribeActivityRequest { history_since_ms, ..request_for_cores() };
    let BrokerResults { mut results, mut missing } = describe(caller, &request)?;
    if let Some(broker) = params.broker {
        results.retain(|(id, _)| *id == broker);
        missing.retain(|it| it.broker == broker);
        if results.is_empty() && missing.is_empty() {
            return Err(ApiError::not_found(format!("there is no broker {broker}")));
        }
    }
    let interval_ms = results.first().map_or(0, |(_, response)| response.history_interval_ms);
    let samples = merge(results.iter().flat_map(|(_, it)| &it.history));
    let completeness = Completeness::of_missing(&missing, Omissions::default());
    Ok(History { interval_ms, samples, missing, completeness })
}

fn merge<'a>(samples: impl Iterator<Item = &'a ActivitySample>) -> Vec<Sample> {
    let mut merged: BTreeMap<i64, Sample> = BTreeMap::new();
    for it in samples {
        let sample = merged.entry(it.timestamp_ms).or_default();
        sample.timestamp_ms = it.timestamp_ms;
        sample.brokers += 1;
        sample.max_load = sample.max_load.max(it.max_load);
        sample.request_rate += it.request_rate;
        sample.records_in_rate += it.records_in_rate;
        sample.bytes_in_rate += it.bytes_in_rate;
        sample.bytes_out_rate += it.bytes_out_rate;
        sample.produce_p50_us = sample.produce_p50_us.max(measured(it.produce_p50_us));
        sample.produce_p99_us = sample.produce_p99_us.max(measured(it.produce_p99_us));
    }
    merged.into_values().collect()
}

#[derive(Deserialize, JsonSchema)]
struct MoveParams {
    topic: String,
    partition: i32,
    /// The broker whose replica is moved; the leader by default.
    broker: Option<i32>,
    /// Null returns the replica to the core that the configuration or the hash gives it.
    core: Option<u16>,
}

#[derive(Serialize, JsonSchema)]
struct CoreMove {
    broker: i32,
    previous_core: i32,
    core: i32,
    /// How long requests for the partition were held.
    pause_us: i64,
}

fn move_to_core(caller: &mut Caller<'_>, params: MoveParams) -> Result<CoreMove, ApiError> {
    let topic = caller.client.topic(&params.topic, IfMissing::Fail)?;
    let broker = params.broker.map_or_else(|| topic.leader(params.partition), Ok)?;
    if !caller.client.broker_ids().contains(&broker) {
        return Err(ApiError::not_found(format!("broker {broker} does not exist or is down")));
    }
    let moved =
        caller.client.move_to_core(broker, &topic.name, params.partition, params.core.map(i32::from))?;
    Ok(CoreMove { broker, previous_core: moved.previous_core, core: moved.core, pause_us: moved.pause_us })
}

fn measured(time_us: i64) -> Option<i64> {
    (time_us >= 0).then_some(time_us)
}

impl CoreLoad {
    fn of(broker: i32, it: &CoreActivity) -> Self {
        Self {
            broker,
            core: it.core,
            cpu: (it.cpu >= 0).then_some(it.cpu),
            is_responsive: it.is_responsive,
            load: it.load,
            connections: it.connections,
            partition_count: it.partition_count,
            request_rate: it.request_rate,
            records_in_rate: it.records_in_rate,
            bytes_in_rate: it.bytes_in_rate,
            bytes_out_rate: it.bytes_out_rate,
            hop_rate: it.hop_rate,
            fsync_rate: it.fsync_rate,
            produce_p50_us: measured(it.produce_p50_us),
            produce_p99_us: measured(it.produce_p99_us),
            queue_us: measured(it.queue_us),
            hop_us: measured(it.hop_us),
            fsync_us: measured(it.fsync_us),
            replication_us: measured(it.replication_us),
        }
    }
}

impl PartitionLoad {
    fn of(broker: i32, it: PartitionActivity) -> Self {
        Self {
            broker,
            core: it.core,
            topic: it.topic,
            partition: it.partition,
            placement: placement_name(it.placement),
            is_leader: it.is_leader,
            load: it.load,
            records_in_rate: it.records_in_rate,
            bytes_in_rate: it.bytes_in_rate,
            bytes_out_rate: it.bytes_out_rate,
        }
    }
}

impl ClientLoad {
    fn of(broker: i32, it: ClientActivity) -> Self {
        Self {
            broker,
            core: it.core,
            client_id: it.client_id,
            principal: it.principal,
            host: it.host,
            connections: it.connections,
            load: it.load,
            request_rate: it.request_rate,
            bytes_in_rate: it.bytes_in_rate,
            bytes_out_rate: it.bytes_out_rate,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_of_the_same_time_add_their_rates_and_keep_the_worst_latency() {
        let sample = |timestamp_ms, max_load, bytes_in_rate, produce_p99_us| ActivitySample {
            timestamp_ms,
            max_load,
            bytes_in_rate,
            produce_p99_us,
            ..ActivitySample::default()
        };
        let samples = [sample(20, 0.5, 100.0, 700), sample(10, 0.0, 1.0, -1), sample(20, 0.25, 50.0, 900)];
        let merged = merge(samples.iter());
        let row =
            |it: &Sample| (it.timestamp_ms, it.brokers, it.max_load, it.bytes_in_rate, it.produce_p99_us);
        assert_eq!(
            merged.iter().map(row).collect::<Vec<_>>(),
            [(10, 1, 0.0, 1.0, None), (20, 2, 0.5, 150.0, Some(900))]
        );
    }
}

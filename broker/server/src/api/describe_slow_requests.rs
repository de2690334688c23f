//! DescribeSlowRequests (32006), version 0. Private to Millstream.
//!
//! Reads the flight recorders: first the slowest requests of all cores, then the events of the cores that
//! worked for those. The name of a topic that the caller may not describe is left out.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use client::admin::slow_requests::slowest;
use cluster::access::{Operation, Resource};
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::messages::describe_slow_requests_response::{
    DescribedSlowRequest, SlowRequestEvent, SlowRequestFollower, SlowRequestStage,
};
use protocol::messages::{DescribeSlowRequestsRequest, DescribeSlowRequestsResponse};
use reactor::timeout::with_deadline;
use reactor::{budget, host};
use storage::disk::LocalFuture;

use crate::connections::Caller;
use crate::flight_recorder::diagnosis;
use crate::flight_recorder::events::Event;
use crate::flight_recorder::request::{Category, FollowerTime, SlowRequest};
use crate::request::{Reply, Request};
use crate::shard::Shard;

const REQUESTS_MAX: usize = 100;
/// For each of the two rounds. The console waits two seconds for a broker.
const CORE_TIMEOUT_NS: u64 = 800_000_000;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<DescribeSlowRequestsRequest>,
) -> Reply {
    let (header, query) = (request.header, request.body);
    let empty = DescribeSlowRequestsResponse { node_id: shard.context.config.node_id, ..Default::default() };
    if !shard.auth.permissions(caller, header.key).is_visible(Operation::Describe, Resource::CLUSTER) {
        let error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
        return header.reply(&DescribeSlowRequestsResponse { error_code, ..empty });
    }
    let (shard, caller) = (shard.clone(), caller.clone());
    Reply::Later(Box::pin(async move {
        let (mut unresponsive, mut requests) = (BTreeSet::new(), Vec::new());
        let slowest = collect_requests(&shard, &query, &mut unresponsive).await;
        let events = collect_events(&shard, &slowest, &mut unresponsive).await;
        for request in &slowest {
            budget::yield_if_spent().await;
            requests.push(describe(&shard, &caller, request, &events));
        }
        let unresponsive_cores = unresponsive.into_iter().map(|core| core as i32).collect();
        header.reply(&DescribeSlowRequestsResponse { requests, unresponsive_cores, ..empty })
    }))
}

async fn collect_requests(
    shard: &Shard,
    query: &DescribeSlowRequestsRequest,
    unresponsive: &mut BTreeSet<usize>,
) -> Vec<Arc<SlowRequest>> {
    let count = usize::try_from(query.max_requests).unwrap_or(0).min(REQUESTS_MAX);
    let (since_ms, api_key) = (query.since_ms, query.api_key);
    let read = move |shard: &Rc<Shard>| -> LocalFuture<'static, _> {
        let mut requests = shard.context.recorder.requests(host().now_ns());
        requests.retain(|it| it.ended_ms >= since_ms && (api_key < 0 || it.api as i16 == api_key));
        Box::pin(ready(slowest_of(requests, count)))
    };
    let cores = (0..shard.context.cores).filter(|core| query.core < 0 || *core as i32 == query.core);
    let reads = cores.map(|core| (core, shard.context.mailbox.on(core, read))).collect();
    let mut slowest = Vec::new();
    for requests in gather(reads, unresponsive).await {
        slowest = slowest_of([slowest, requests].concat(), count);
        budget::yield_if_spent().await;
    }
    slowest
}

fn slowest_of(requests: Vec<Arc<SlowRequest>>, count: usize) -> Vec<Arc<SlowRequest>> {
    slowest(requests, count, |it| it.timeline.total_ns() as i64, |it| it.category() == Category::SlowClient)
}

async fn collect_events(
    shard: &Shard,
    requests: &[Arc<SlowRequest>],
    unresponsive: &mut BTreeSet<usize>,
) -> Vec<Event> {
    let mut times: BTreeMap<usize, Vec<Range<u64>>> = BTreeMap::new();
    for request in requests {
        for &core in BTreeSet::from_iter(request.cores()).difference(unresponsive) {
            times.entry(core).or_default().push(request.timeline.time());
        }
    }
    let reads = times.into_iter().map(|(core, times)| {
        (
            core,
            shard
                .context
                .mailbox
                .on(core, move |shard: &Rc<Shard>| Box::pin(ready(events_during(shard, &times)))),
        )
    });
    gather(reads.collect(), unresponsive).await.into_iter().flatten().collect()
}

fn events_during(shard: &Shard, times: &[Range<u64>]) -> Vec<Event> {
    let now_ns = host().now_ns();
    let writes = shard.partitions.log_dirs.iter().flat_map(|it| it.health.slow_writes.during(times, now_ns));
    writes.chain(shard.context.recorder.stalls_during(times, now_ns)).collect()
}

async fn gather<T>(
    reads: Vec<(usize, LocalFuture<'static, T>)>,
    unresponsive: &mut BTreeSet<usize>,
) -> Vec<T> {
    let (deadline_ns, mut results) = (host().now_ns() + CORE_TIMEOUT_NS, Vec::new());
    for (core, read) in reads {
        match with_deadline(deadline_ns, read).await {
            Some(result) => results.push(result),
            None => _ = unresponsive.insert(core),
        }
    }
    results
}

fn describe(shard: &Shard, caller: &Caller, request: &SlowRequest, events: &[Event]) -> DescribedSlowRequest {
    let permissions = shard.auth.permissions(caller, ApiKey::DescribeSlowRequests);
    let (append, cause) = (request.append.as_deref(), diagnosis::cause(request, events));
    let partition = request.partition.and_then(|it| Some((shard.context.topic_name(it.topic)?, it.index)));
    let partition =
        partition.filter(|(name, _)| permissions.is_visible(Operation::Describe, Resource::topic(name)));
    let stages = request.timeline.stages().into_iter();
    DescribedSlowRequest {
        timestamp_ms: request.ended_ms,
        duration_us: microseconds(request.timeline.total_ns()),
        api: request.api.name().to_owned(),
        core: request.core as i32,
        client_id: request.client_id.as_deref().unwrap_or_default().to_owned(),
        principal: request.principal.to_string(),
        host: request.host.to_string(),
        topic: partition.as_ref().map(|(name, _)| name.to_string()),
        partition: partition.map_or(-1, |(_, index)| index),
        partition_core: request.partition_core.map_or(-1, |it| it as i32),
        cause_kind: cause.kind.to_owned(),
        cause: cause.text,
        stages: stages
            .map(|(it, ns)| SlowRequestStage { name: it.name().to_owned(), duration_us: microseconds(ns) })
            .collect(),
        followers: append.iter().flat_map(|it| &it.followers).map(describe_follower).collect(),
        events: diagnosis::concurrent(request, events).into_iter().map(describe_event).collect(),
    }
}

fn describe_follower(&(broker_id, time): &(i32, FollowerTime)) -> SlowRequestFollower {
    let duration_us = if let FollowerTime::After(time_ns) = time { microseconds(time_ns) } else { -1 };
    SlowRequestFollower { broker_id, has_records: time != FollowerTime::Never, duration_us }
}

fn describe_event(event: &Event) -> SlowRequestEvent {
    let (finding, duration_us) = (diagnosis::describe(event), microseconds(event.duration_ns()));
    SlowRequestEvent {
        kind: finding.kind.to_owned(),
        core: event.core as i32,
        duration_us,
        description: finding.text,
    }
}

fn microseconds(time_ns: u64) -> i64 {
    (time_ns / 1000) as i64
}

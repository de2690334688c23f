//! DescribeActivity (32000), version 0. Private to Millstream.
//!
//! Reports the last second of each core, with its busiest partitions and clients, and totals by topic and the
//! last hour. What the caller may not describe is left out. docs/operate/activity.md explains the figures.
//! Leaving something out is not a denied attempt, so the audit log does not count it.

use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster::access::{Operation, Resource};
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::describe_activity_response::{ActivitySample, PartitionActivity, TopicActivity};
use protocol::messages::{DescribeActivityRequest, DescribeActivityResponse};
use reactor::host;
use reactor::timeout::with_timeout;

use crate::activity::Activity;
use crate::activity::census::visit_replicas;
use crate::activity::history::INTERVAL_MS;
use crate::activity::steps::Steps;
use crate::activity::window::RANKED_MAX;
use crate::auth::authorization::Permissions;
use crate::connections::Caller;
use crate::placement::PartitionId;
use crate::request::{Reply, Request};
use crate::shard::Shard;
use crate::version::VERSION;

mod events;
mod health;
mod memory;
mod reports;
mod share_groups;

use reports::{CoreReports, or_unknown};

/// Most names in each of a request's lists of topics.
const TOPIC_NAMES_MAX: usize = 10_000;
const HISTORY_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<Bytes>) -> Reply {
    super::decoded(shard, caller, request, respond)
}

/// A controller listener reports only the node's version, which needs no permission on a broker either.
pub(crate) fn handle_on_controller(shard: &Rc<Shard>, _: &Caller, request: Request<Bytes>) -> Reply {
    request.header.reply(&DescribeActivityResponse {
        node_id: shard.context.config.node_id,
        version: VERSION.to_owned(),
        ..DescribeActivityResponse::default()
    })
}

fn respond(shard: &Rc<Shard>, caller: &Caller, request: Request<DescribeActivityRequest>) -> Reply {
    let (header, body) = (request.header, request.body);
    if let Some(query) = body.share_groups {
        return share_groups::respond(shard, caller, header, query);
    } else if body.memory.is_some() {
        return memory::respond(shard, caller, header);
    } else if body.health.is_some() {
        return health::respond(shard, caller, header);
    } else if let Some(query) = body.events {
        return events::respond(shard, caller, header, query.since_ms);
    }
    if let Some(problem) = find_problem(&body) {
        return header.reply(&DescribeActivityResponse {
            error_code: ErrorCode::INVALID_REQUEST.0,
            error_message: Some(problem),
            node_id: shard.context.config.node_id,
            ..DescribeActivityResponse::default()
        });
    }
    let (shard, caller) = (shard.clone(), caller.clone());
    Reply::Later(Box::pin(async move { header.reply(&describe(&shard, &caller, &body).await) }))
}

fn find_problem(request: &DescribeActivityRequest) -> Option<String> {
    if request.max_partitions < 0 || request.max_clients < 0 {
        return Some("MaxPartitions and MaxClients must not be negative.".to_owned());
    }
    let mut lists = request.topics.iter().chain(&request.partition_topics);
    lists.any(|names| names.len() > TOPIC_NAMES_MAX).then(|| {
        format!("A request may name at most {TOPIC_NAMES_MAX} topics. Send null to describe all topics.")
    })
}

async fn describe(
    shard: &Shard,
    caller: &Caller,
    request: &DescribeActivityRequest,
) -> DescribeActivityResponse {
    let permissions = shard.auth.permissions(caller, ApiKey::DescribeActivity);
    let mut visible = VisibleTopics { shard, permissions, names: HashMap::new() };
    let topics = visible.select(request.topics.as_deref()).await;
    let reports = CoreReports::collect(&shard.context, !topics.is_empty()).await;
    let mut response = DescribeActivityResponse {
        node_id: shard.context.config.node_id,
        version: VERSION.to_owned(),
        timestamp_ms: host().wall_ms(),
        uptime_ms: shard.monitoring.activity.uptime_ms() as i64,
        window_ms: i32::try_from((shard.monitoring.activity.window().duration_ns + 500_000) / 1_000_000)
            .unwrap_or(i32::MAX),
        topics: describe_topics(&reports, &mut visible, &topics).await,
        partitions: describe_partitions(&reports, &mut visible, request).await,
        history_interval_ms: INTERVAL_MS as i32,
        ..DescribeActivityResponse::default()
    };
    if permissions.is_visible(Operation::Describe, Resource::CLUSTER) {
        response.cores = reports.cores();
        response.clients = reports.clients(ranked_count(request.max_clients)).await;
        if request.history_since_ms >= 0 && reports.is_responsive(0) {
            response.history = describe_history(shard, request.history_since_ms).await;
        }
    }
    response
}

fn ranked_count(requested: i32) -> usize {
    usize::try_from(requested).unwrap_or(0).min(RANKED_MAX)
}

/// The topics that the caller may describe. Each is authorized once per request.
struct VisibleTopics<'a> {
    shard: &'a Shard,
    permissions: Permissions<'a>,
    names: HashMap<Uuid, Option<Arc<str>>>,
}

impl VisibleTopics<'_> {
    /// `None` if the topic has been deleted, or the caller may not describe it.
    fn name(&mut self, id: Uuid) -> Option<Arc<str>> {
        let is_visible =
            |name: &Arc<str>| self.permissions.is_visible(Operation::Describe, Resource::topic(name));
        self.names.entry(id).or_insert_with(|| self.shard.context.topic_name(id).filter(is_visible)).clone()
    }

    /// The visible ones of the named topics, or of all, in order of name.
    async fn select(&mut self, names: Option<&[String]>) -> Vec<Uuid> {
        let ids: Vec<Uuid> = {
            let image = self.shard.context.image.borrow();
            let id_of = |name: &String| Some(image.topics.by_name(name)?.id);
            match names {
                Some(names) => BTreeSet::from_iter(names).into_iter().filter_map(id_of).collect(),
                None => image.topics.iter().map(|topic| topic.id).collect(),
            }
        };
        let (mut selected, mut steps) = (Vec::new(), Steps::default());
        for id in ids {
            selected.extend(self.name(id).map(|_| id));
            steps.advance(1).await;
        }
        selected
    }
}

async fn describe_topics(
    reports: &CoreReports,
    visible: &mut VisibleTopics<'_>,
    topics: &[Uuid],
) -> Vec<TopicActivity> {
    let (mut described, mut steps) = (Vec::new(), Steps::default());
    for id in topics {
        described.extend(visible.name(*id).and_then(|name| reports.topic(*id, &name)));
        steps.advance(visible.shard.context.cores).await;
    }
    described
}

async fn describe_partitions(
    reports: &CoreReports,
    visible: &mut VisibleTopics<'_>,
    request: &DescribeActivityRequest,
) -> Vec<PartitionActivity> {
    let (shard, mut steps) = (visible.shard, Steps::default());
    let context = &shard.context;
    let mut ids = BTreeSet::<PartitionId>::new();
    for window in reports.windows() {
        let busiest = window.busiest_partitions().map(|(id, _)| id);
        let shown = busiest.filter(|id| context.has_replica(*id) && visible.name(id.topic).is_some());
        let before = ids.len();
        ids.extend(shown.take(ranked_count(request.max_partitions)));
        steps.advance(ids.len() - before).await;
    }
    let topics = visible.select(request.partition_topics.as_deref()).await;
    visit_replicas(context, &topics, |id, _, _| _ = ids.insert(id)).await;
    let mut described = Vec::with_capacity(ids.len());
    for id in ids {
        described.extend(visible.name(id.topic).map(|name| PartitionActivity {
            topic: name.to_string(),
            partition: id.index,
            core: context.owner(id) as i32,
            placement: context.placement.reason(id) as i8,
            is_leader: context.leads(id),
            ..reports.partition(id)
        }));
        steps.advance(context.cores).await;
    }
    described.sort_by(|a, b| b.load.total_cmp(&a.load));
    described
}

/// Empty if core 0 does not respond.
async fn describe_history(shard: &Shard, since_ms: i64) -> Vec<ActivitySample> {
    let reading = shard
        .context
        .mailbox
        .on(0, move |activity: &Rc<Activity>| Box::pin(std::future::ready(activity.history_since(since_ms))));
    let samples = with_timeout(HISTORY_TIMEOUT, reading).await.unwrap_or_default();
    let described = samples.into_iter().map(|sample| ActivitySample {
        timestamp_ms: sample.timestamp_ms,
        max_load: sample.load_max,
        request_rate: sample.request_rate,
        records_in_rate: sample.records_in_rate,
        bytes_in_rate: sample.bytes_in_rate,
        bytes_out_rate: sample.bytes_out_rate,
        produce_p50_us: or_unknown(sample.produce_p50_us),
        produce_p99_us: or_unknown(sample.produce_p99_us),
    });
    described.collect()
}

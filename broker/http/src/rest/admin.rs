//! The administration routes of the REST proxy's v3. A collection and its items share one function, which
//! returns the objects that the path selects.

use axum::Router;
use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, MethodRouter, on};

use crate::rest::call::{Call, Path};
use crate::rest::error::RestError;
use crate::rest::media;
use object::{Object, Reply};
use request::{Request, Selection};

mod acls;
mod brokers;
mod configs;
mod groups;
mod object;
mod request;
mod topics;

type Select = fn(&mut Request<'_, '_>) -> Result<Vec<Object>, RestError>;

const BODY_BYTES_MAX: usize = 4 << 20;
const CLUSTER: &str = "/v3/clusters/{cluster}";

/// Each collection's path below the cluster's, its kind, and the path of an item below the collection's.
const COLLECTIONS: &[(&str, &str, Option<&str>, Select)] = &[
    ("acls", "KafkaAclList", None, acls::select),
    ("broker-configs", "KafkaClusterConfigList", Some("{config}"), configs::of_cluster),
    ("brokers", "KafkaBrokerList", Some("{broker}"), brokers::select),
    ("brokers/-/configs", "KafkaBrokerConfigList", None, configs::of_brokers),
    ("brokers/{broker}/configs", "KafkaBrokerConfigList", Some("{config}"), configs::of_brokers),
    ("brokers/{broker}/partition-replicas", "KafkaReplicaList", None, topics::replicas),
    ("consumer-groups", "KafkaConsumerGroupList", Some("{group}"), groups::select),
    ("consumer-groups/{group}/consumers", "KafkaConsumerList", Some("{consumer}"), groups::consumers),
    (
        "consumer-groups/{group}/consumers/{consumer}/assignments",
        "KafkaConsumerAssignmentList",
        Some(PARTITION),
        groups::assignments,
    ),
    ("consumer-groups/{group}/lags", "KafkaConsumerLagList", Some(PARTITION), groups::lags),
    ("topics", "KafkaTopicList", Some("{topic}"), topics::select),
    ("topics/-/configs", "KafkaTopicConfigList", None, configs::of_topics),
    ("topics/-/partitions/-/reassignment", "KafkaReassignmentList", None, topics::reassignments),
    ("topics/{topic}/configs", "KafkaTopicConfigList", Some("{config}"), configs::of_topics),
    ("topics/{topic}/default-configs", "KafkaTopicConfigList", None, configs::of_new_topic),
    ("topics/{topic}/partitions", "KafkaPartitionList", Some("{partition}"), topics::partitions),
    ("topics/{topic}/partitions/-/reassignment", "KafkaReassignmentList", None, topics::reassignments),
    (
        "topics/{topic}/partitions/{partition}/replicas",
        "KafkaReplicaList",
        Some("{broker}"),
        topics::replicas,
    ),
];
const PARTITION: &str = "{topic}/partitions/{partition}";

pub(super) fn routes() -> Router {
    let mut routes = Vec::new();
    let mut add = |path: &str, handler| routes.push((format!("{CLUSTER}/{path}"), handler));
    for &(path, kind, item_path, select) in COLLECTIONS {
        add(path, list(kind, select));
        if let Some(item_path) = item_path {
            add(&format!("{path}/{item_path}"), item(select));
        }
    }
    for path in ["broker-configs", "brokers/{broker}/configs", "topics/{topic}/configs"] {
        add(&format!("{path}:alter"), handler(MethodFilter::POST, configs::alter));
        add(&format!("{path}/{{config}}"), handler(MethodFilter::PUT, configs::set));
        add(&format!("{path}/{{config}}"), handler(MethodFilter::DELETE, configs::reset));
    }
    add("acls", handler(MethodFilter::POST, acls::create));
    add("acls", handler(MethodFilter::DELETE, acls::delete));
    add("acls:batch", handler(MethodFilter::POST, acls::create_batch));
    add("consumer-groups/{group}/lag-summary", item(groups::lag_summary));
    add("topics", handler(MethodFilter::POST, topics::create));
    add("topics/{topic}", handler(MethodFilter::PATCH, topics::add_partitions));
    add("topics/{topic}", handler(MethodFilter::DELETE, topics::delete));
    add("topics/{topic}/partitions/{partition}/reassignment", item(topics::reassignments));
    let router = Router::new()
        .route("/v3/clusters", list("KafkaClusterList", brokers::cluster))
        .route(CLUSTER, item(brokers::cluster));
    routes.into_iter().fold(router, |router, (path, handler)| router.route(&path, handler))
}

fn list(kind: &'static str, select: Select) -> MethodRouter {
    handler(MethodFilter::GET, move |request| {
        let target = request.call.uri.path_and_query().map_or("", |it| it.as_str());
        let url = request.call.base_url() + target;
        Ok(Reply::list(kind, &url, &select(request)?))
    })
}

fn item(select: Select) -> MethodRouter {
    handler(MethodFilter::GET, move |request| {
        Ok(Reply::of(&select(request)?.pop().ok_or_else(|| request.not_found())?))
    })
}

fn handler(
    method: MethodFilter,
    action: impl Fn(&mut Request<'_, '_>) -> Result<Reply, RestError> + Copy + Send + Sync + 'static,
) -> MethodRouter {
    on(method, move |call: Call, Path(path): Path<Selection>, body: Body| async move {
        let body = call.read_at_most(body, BODY_BYTES_MAX).await?;
        let reply =
            call.run(move |call, caller| action(&mut Request::new(call, caller, path, body)?)).await?;
        respond(&call, reply)
    })
}

fn respond(call: &Call, Reply { status, location, body }: Reply) -> Result<Response, RestError> {
    let location = location.map(|url| [(header::LOCATION, url)]);
    let response =
        if body.is_empty() { status.into_response() } else { call.response(status, media::JSON, body)? };
    Ok((location, response).into_response())
}

//! Produce (0), versions 3-13; 0-2 are advertised but rejected, as Kafka does for librdkafka's sake.
//!
//! v7: zstd (KIP-110). v8: per-record errors (KIP-467). v9: flexible encoding. v10: the current leader in the
//! response (KIP-951). v11, v12: the newer transaction protocol (KIP-890). v13: topics by id (KIP-516).
//! acks=1 waits until the batch is durable on the leader, acks=-1 until it is durable on the entire ISR.

use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, ready};

use bytes::Bytes;
use cluster::access::{Operation, Resource};
use cluster::controller::is_internal_topic;
use cluster::metadata::{Image, Topic};
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::leader_hint::NodeEndpoint;
use protocol::primitives::{EncodeError, Writer};
use protocol::produce::{
    ProducePartitionResponse, ProduceRequestView, ProduceResponseWriter, RecordErrorResponse,
};
use protocol::topic_key::TopicKey;
use reactor::recent_ns;

use crate::auth::authorization::Permissions;
use crate::connections::Caller;
use crate::context::lookups::find_topic;
use crate::flight_recorder::request::Category;
use crate::partition::append::ProduceOutcome;
use crate::partition::meter::Transit;
use crate::placement::PartitionId;
use crate::produce::{Outline, ProduceParams, RequestBuilder};
use crate::request::{CloseReason, Header, Reply, Request};
use crate::shard::Shard;

/// Kafka: a client with this id may produce to internal topics.
const ADMIN_CLIENT: &[u8] = b"__admin_client";

/// Kafka: with one replica a produce never waits, so even a tiny timeout succeeds. Millstream waits for an
/// fsync, so shorter timeouts are raised to this.
const TIMEOUT_MS_MIN: u64 = 1000;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<Bytes>) -> Reply {
    let (header, body) = (request.header, request.body);
    let parsed = match ProduceRequestView::parse(&body, header.version) {
        Ok(parsed) => parsed,
        Err(error) => return Reply::Close(CloseReason::Undecodable(error)),
    };
    let acks = parsed.acks;
    let timeout_ms = u64::try_from(parsed.timeout_ms).unwrap_or(0).max(TIMEOUT_MS_MIN);
    let started_ns = recent_ns();
    let deadline_ns = started_ns + timeout_ms * 1_000_000;
    let builder = route(shard, caller, &request.client_id, &parsed, &body);
    let transactional_id = parsed.transactional_id.map(|id| String::from_utf8_lossy(id).into());
    let read_ns = caller.meter.read_ns.get();
    // Appends that take less than half of a slow request are not its cause.
    let slow_from_ns = read_ns + shard.context.recorder.threshold_ns(Category::Produce, read_ns) / 2;
    let params = ProduceParams {
        charge: caller.meter.replace_records_charge(None),
        version: header.version,
        acks_all: acks == -1,
        has_response: acks != 0,
        transactional_id,
        started_ns,
        deadline_ns,
        slow_from_ns: if acks == 0 { u64::MAX } else { slow_from_ns },
        transit: Transit { read_ns, hop_ns: 0 },
        user: caller.identity.borrow().user,
    };
    let mut appends = builder.start(&params);
    let shard = shard.clone();
    let caller = caller.clone();
    Reply::Later(Box::pin(poll_fn(move |context| {
        let outline = ready!(appends.poll(&caller.timer, context));
        caller.meter.trace.set(outline.take_trace());
        Poll::Ready(build_reply(&shard, &caller.listener, &header, acks, outline))
    })))
}

/// Authorizes and looks up each topic once, and groups the partitions by core.
fn route<'a>(
    shard: &'a Shard,
    caller: &Caller,
    client_id: &[u8],
    request: &ProduceRequestView<'_>,
    body: &Bytes,
) -> RequestBuilder<'a> {
    let permissions = shard.auth.permissions(caller, ApiKey::Produce);
    let is_transaction_denied = is_transaction_denied(request, &permissions);
    let image = shard.context.image.borrow();
    let mut builder = RequestBuilder::new(&shard.produce);
    for topic in request.topics() {
        let found = if is_transaction_denied {
            Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
        } else if !permissions.allow_topic(Operation::Write, topic.key) {
            Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED)
        } else if !matches!(request.acks, -1..=1) {
            Err(ErrorCode::INVALID_REQUIRED_ACKS)
        } else {
            find_writable_topic(&image, topic.key, client_id)
        };
        for partition in topic.partitions {
            let index = partition.index;
            let records = partition.slice_of(body).unwrap_or_default();
            match found {
                Ok(it) if it.partition(index).is_some() => {
                    builder.append(PartitionId { topic: it.id, index }, records)
                }
                Ok(_) => builder.reject(index, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, &records),
                Err(error) => builder.reject(index, error, &records),
            }
        }
        builder.end_topic(topic.key);
    }
    builder
}

/// Kafka: the name of an internal topic is refused even before that exists.
fn find_writable_topic<'a>(
    image: &'a Image,
    key: TopicKey<'_>,
    client_id: &[u8],
) -> Result<&'a Topic, ErrorCode> {
    let found = find_topic(image, key);
    let is_internal = match (found, key) {
        (Ok(topic), _) => is_internal_topic(&topic.name),
        (Err(_), TopicKey::Name(name)) => std::str::from_utf8(name).is_ok_and(is_internal_topic),
        (Err(_), TopicKey::Id(_)) => false,
    };
    if is_internal && client_id != ADMIN_CLIENT { Err(ErrorCode::INVALID_TOPIC_EXCEPTION) } else { found }
}

/// Kafka: transactional records need a transactional id that the caller is authorized to write.
fn is_transaction_denied(request: &ProduceRequestView<'_>, permissions: &Permissions<'_>) -> bool {
    let may_write = |id| {
        permissions.is_unrestricted()
            || permissions.allow(Operation::Write, Resource::transactional_id(&String::from_utf8_lossy(id)))
    };
    request.has_transactional_records() && !request.transactional_id.is_some_and(may_write)
}

/// Builds the reply. Kafka: with acks=0 there is no response, and an error closes the connection.
#[inline]
fn build_reply(shard: &Shard, listener: &str, header: &Header, acks: i16, outline: &Outline) -> Reply {
    let is_failure = |error| error != ErrorCode::NONE && error != ErrorCode::REQUEST_TIMED_OUT;
    if acks == 0 && !outline.outcomes().any(|outcome| is_failure(outcome.error)) {
        return Reply::Nothing;
    }
    outline.outcomes().for_each(|outcome| header.count_error(outcome.error));
    if acks == 0 {
        return Reply::Close(CloseReason::ProduceFailed);
    }
    header.reply_with(|writer| write_response(shard, listener, header, outline, writer))
}

fn write_response(
    shard: &Shard,
    listener: &str,
    header: &Header,
    outline: &Outline,
    writer: &mut Writer,
) -> Result<(), EncodeError> {
    let mut response = ProduceResponseWriter::begin(writer, header.version, outline.topics().len())?;
    let mut leaders = Vec::new();
    for (topic, partitions) in outline.topics() {
        response.topic(topic, partitions.len())?;
        for (index, outcome) in partitions {
            if outcome.error.is_err() {
                leaders.extend(write_failure(shard, topic, *index, outcome, &mut response)?);
            } else {
                response.partition(&partition_response(*index, outcome))?;
            }
        }
    }
    if leaders.is_empty() {
        return response.finish(0, &[]);
    }
    leaders.sort_unstable();
    leaders.dedup();
    let image = shard.context.image.borrow();
    let endpoints = leaders.into_iter().filter_map(|node_id| {
        let broker = image.brokers.get(&node_id).filter(|broker| !broker.is_fenced)?;
        let endpoint = broker.endpoint(listener)?;
        Some(NodeEndpoint {
            node_id,
            host: &endpoint.host,
            port: endpoint.port.into(),
            rack: broker.rack.as_deref(),
        })
    });
    response.finish(0, &endpoints.collect::<Vec<_>>())
}

/// Returns the leader to which it refers the client, if any.
#[cold]
fn write_failure(
    shard: &Shard,
    topic: TopicKey<'_>,
    index: i32,
    outcome: &ProduceOutcome,
    response: &mut ProduceResponseWriter<'_>,
) -> Result<Option<i32>, EncodeError> {
    let explanation = outcome.explanation.as_deref();
    let record_errors: Vec<_> =
        explanation.iter().flat_map(|it| &it.record_errors).map(record_error).collect();
    let is_not_leader = outcome.error == ErrorCode::NOT_LEADER_OR_FOLLOWER;
    let leader = is_not_leader.then(|| shard.context.current_leader(topic, index)).flatten();
    response.partition(&ProducePartitionResponse {
        record_errors: &record_errors,
        error_message: explanation.and_then(|it| it.message.as_deref()),
        current_leader: leader,
        ..partition_response(index, outcome)
    })?;
    Ok(leader.map(|it| it.leader_id))
}

fn partition_response(index: i32, outcome: &ProduceOutcome) -> ProducePartitionResponse<'static> {
    ProducePartitionResponse {
        base_offset: outcome.base_offset,
        log_append_time_ms: outcome.log_append_time_ms,
        log_start_offset: outcome.log_start_offset,
        ..ProducePartitionResponse::error(index, outcome.error)
    }
}

fn record_error((batch_index, message): &(i32, String)) -> RecordErrorResponse<'_> {
    RecordErrorResponse { batch_index: *batch_index, message: Some(message) }
}

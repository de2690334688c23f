//! Writes Fetch responses.

use protocol::error_code::ErrorCode;
use protocol::fetch::pipelining::PipelineStatus;
use protocol::fetch::{EpochEndOffset, FetchPartitionResponse, FetchRequestView};
use protocol::primitives::EncodeError;

use crate::connections::Caller;
use crate::fetch::partitions::CachedPartitions;
use crate::partition::batch_headers::count_records;
use crate::partition::read::FetchedData;
use crate::request::records::{self, endpoint, is_leadership_error};
use crate::request::response::Response;
use crate::request::{Header, Reply};
use crate::shard::Shard;

/// A response without partitions, for a session error or a throttled client.
pub(super) fn empty(
    shard: &Shard,
    header: &Header,
    error: ErrorCode,
    session_id: i32,
    throttle_time_ms: i32,
) -> Reply {
    header.count_error(error);
    let mut writer = shard.fetch.writer.borrow_mut();
    let mut parts = Vec::new();
    let written = writer
        .begin(header.version, header.correlation_id, throttle_time_ms, error, session_id, 0)
        .and_then(|()| writer.finish(&[], &mut parts));
    written.map_or_else(|error| header.encoding_failed(&error), |()| Reply::Now(Response::from_parts(parts)))
}

/// The response to an invalid request: a top-level error and, before version 13, the same error for each
/// requested partition.
pub(super) fn invalid_request(shard: &Shard, header: &Header, request: &FetchRequestView<'_>) -> Reply {
    let error = ErrorCode::UNKNOWN_SERVER_ERROR;
    header.count_error(error);
    let mut writer = shard.fetch.writer.borrow_mut();
    let mut write = || {
        let topic_count = if header.version < 13 { request.topics().count() } else { 0 };
        let (version, correlation_id) = (header.version, header.correlation_id);
        writer.begin(version, correlation_id, 0, error, request.session_id, topic_count)?;
        for topic in request.topics().take(topic_count) {
            writer.topic(topic.key, topic.partitions.clone().count())?;
            for partition in topic.partitions {
                header.count_error(error);
                writer.partition(&FetchPartitionResponse::error(partition.index, error), Vec::new())?;
            }
        }
        let mut parts = Vec::new();
        writer.finish(&[], &mut parts)?;
        Ok(parts)
    };
    write()
        .map_or_else(|error| header.encoding_failed(&error), |parts| Reply::Now(Response::from_parts(parts)))
}

/// A response with the partitions' data. If `caller` is set, it includes the endpoints of other brokers that
/// lead requested partitions; Kafka sends those only to consumers.
pub(super) fn partitions(
    shard: &Shard,
    caller: Option<&Caller>,
    header: &Header,
    session_id: i32,
    members: &mut CachedPartitions,
    pipeline: Option<&PipelineStatus>,
) -> Reply {
    shard.context.metrics.fetched_bytes.add(members.bytes() as u64);
    match write(shard, caller, header, session_id, members, pipeline) {
        Ok(response) => Reply::Now(response),
        Err(error) => header.encoding_failed(&error),
    }
}

pub(super) fn count_traffic(shard: &Shard, members: &CachedPartitions) {
    let sent = members.with_records().map(|(id, fetched)| (id, fetched.bytes, count_records(&fetched.parts)));
    records::count_traffic(&shard.context, sent);
}

fn write(
    shard: &Shard,
    caller: Option<&Caller>,
    header: &Header,
    session_id: i32,
    members: &mut CachedPartitions,
    pipeline: Option<&PipelineStatus>,
) -> Result<Response, EncodeError> {
    let (mut writer, image) = (shard.fetch.writer.borrow_mut(), shard.context.image.borrow());
    let topics = members.topic_runs();
    writer.begin(header.version, header.correlation_id, 0, ErrorCode::NONE, session_id, topics)?;
    let mut response = Response::empty();
    let mut nodes = Vec::new();
    let mut first = 0;
    for _ in 0..topics {
        let run = members.topic_run(first);
        for at in run.clone() {
            let (key, fetched) = members.response_at(at);
            if at == first {
                writer.topic(key.topic.key(), run.len())?;
            }
            header.count_error(fetched.error);
            let known_leader = is_leadership_error(fetched.error)
                .then(|| shard.context.current_leader(key.topic.key(), key.partition));
            let leader = known_leader.flatten().filter(|_| header.version >= LEADERS_FROM);
            if let (Some(leader), Some(caller)) = (leader, caller) {
                nodes.extend(endpoint(&image, caller, leader.leader_id));
            }
            let partition = FetchPartitionResponse {
                current_leader: leader,
                ..partition_response(key.partition, fetched)
            };
            let position = writer.partition_framing(&partition, fetched.bytes)?;
            for piece in std::mem::take(&mut fetched.parts) {
                response.insert(position, piece);
            }
        }
        first = run.end;
    }
    nodes.sort_unstable_by_key(|node| node.node_id);
    nodes.dedup_by_key(|node| node.node_id);
    response.set_framing(writer.finish_framing(&nodes, pipeline)?);
    response.coalesce();
    Ok(response)
}

/// The first version that reports the current leader (KIP-951).
const LEADERS_FROM: i16 = 16;

fn partition_response(index: i32, fetched: &FetchedData) -> FetchPartitionResponse<'_> {
    FetchPartitionResponse {
        error_code: fetched.error,
        high_watermark: fetched.high_watermark,
        last_stable_offset: fetched.last_stable_offset,
        log_start_offset: fetched.log_start_offset,
        diverging_epoch: fetched
            .diverging
            .map(|it| EpochEndOffset { epoch: it.epoch, end_offset: it.end_offset }),
        preferred_read_replica: fetched.preferred_replica,
        // Kafka: an empty list if there was nothing to read, null if the log rejected the read.
        aborted_transactions: fetched.aborted.as_deref(),
        ..FetchPartitionResponse::error(index, fetched.error)
    }
}

//! Writes ShareFetch responses. The generated encoder would copy the record batches.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::frame::{begin_frame, end_frame};
use protocol::leader_hint::CurrentLeader;
use protocol::messages::ShareFetchResponse;
use protocol::primitives::{EncodeError, Writer};

use crate::placement::PartitionId;
use crate::request::records::{count_traffic, endpoint};
use crate::request::response::Response;
use crate::request::share_session::{SessionRequest, error_message};
use crate::request::{Header, Reply};
use crate::share::visit::AcquiredRecords;

/// Enough for a few partitions without their records.
const INITIAL_BYTES: usize = 256;

pub(super) type PartitionResponses = BTreeMap<PartitionId, PartitionResponse>;

pub(super) struct PartitionResponse {
    pub(super) error: ErrorCode,
    pub(super) acknowledge_error: ErrorCode,
    pub(super) records: AcquiredRecords,
}

impl Default for PartitionResponse {
    fn default() -> Self {
        Self {
            error: ErrorCode::NONE,
            acknowledge_error: ErrorCode::NONE,
            records: AcquiredRecords::default(),
        }
    }
}

pub(super) fn failed(header: &Header, error: ErrorCode) -> Reply {
    let error_message = error_message(error).map(str::to_owned);
    header.reply(&ShareFetchResponse { error_code: error.0, error_message, ..ShareFetchResponse::default() })
}

pub(super) fn partitions(request: &SessionRequest, partitions: PartitionResponses) -> Reply {
    let (context, header, partitions) = (&request.shard.context, &request.header, Vec::from_iter(partitions));
    for (_, partition) in &partitions {
        header.count_error(partition.error);
        header.count_error(partition.acknowledge_error);
        context.metrics.fetched_bytes.add(partition.records.bytes() as u64);
    }
    let sent = partitions.iter().map(|(id, it)| (*id, it.records.bytes(), it.records.count().unsigned_abs()));
    count_traffic(context, sent.filter(|(_, bytes, _)| *bytes > 0));
    match write(request, &partitions) {
        Ok(parts) => Reply::Now(Response::from_parts(parts)),
        Err(error) => header.encoding_failed(&error),
    }
}

fn write(
    request: &SessionRequest,
    partitions: &[(PartitionId, PartitionResponse)],
) -> Result<Vec<Bytes>, EncodeError> {
    let mut w = Writer::with_capacity(INITIAL_BYTES);
    let frame = begin_frame(&mut w);
    request.header.write(&mut w);
    // The throttle time, which `net/throttle.rs` fills in.
    w.i32(0);
    write_error(&mut w, ErrorCode::NONE)?;
    w.i32(request.lock_duration_ms());
    let topics = || partitions.chunk_by(|a, b| a.0.topic == b.0.topic);
    let (mut leaders, mut batches) = (BTreeSet::new(), Vec::new());
    w.array_len(Some(topics().count()), true)?;
    for topic in topics() {
        w.uuid(topic[0].0.topic);
        w.array_len(Some(topic.len()), true)?;
        for (id, partition) in topic {
            let errors = [partition.error, partition.acknowledge_error];
            let leader = errors.into_iter().find_map(|error| request.leader_hint(*id, error));
            leaders.extend(leader.map(|it| it.leader_id));
            batches.push((write_partition(&mut w, id.index, partition, leader)?, &partition.records.parts));
        }
        w.no_tags();
    }
    write_endpoints(&mut w, request, leaders)?;
    w.no_tags();
    end_frame(&mut w, frame, partitions.iter().map(|(_, it)| it.records.bytes()).sum())?;
    let (framing, mut parts, mut written) = (w.into_bytes(), Vec::new(), 0);
    for (position, records) in batches.into_iter().filter(|(_, records)| !records.is_empty()) {
        parts.push(framing.slice(std::mem::replace(&mut written, position)..position));
        parts.extend_from_slice(records);
    }
    parts.push(framing.slice(written..));
    Ok(parts)
}

/// Returns the position at which the batches belong.
fn write_partition(
    w: &mut Writer,
    index: i32,
    partition: &PartitionResponse,
    leader: Option<CurrentLeader>,
) -> Result<usize, EncodeError> {
    w.i32(index);
    write_error(w, partition.error)?;
    write_error(w, partition.acknowledge_error)?;
    w.i32(leader.map_or(0, |it| it.leader_id));
    w.i32(leader.map_or(0, |it| it.leader_epoch));
    w.no_tags();
    w.array_len(Some(partition.records.bytes()), true)?;
    let position = w.len();
    w.array_len(Some(partition.records.ranges.len()), true)?;
    for range in &partition.records.ranges {
        w.i64(range.offsets.start);
        w.i64(range.offsets.end - 1);
        w.i16(range.delivery_count);
        w.no_tags();
    }
    w.no_tags();
    Ok(position)
}

fn write_error(w: &mut Writer, error: ErrorCode) -> Result<(), EncodeError> {
    w.i16(error.0);
    w.nullable_string(error_message(error), true)
}

fn write_endpoints(
    w: &mut Writer,
    request: &SessionRequest,
    leaders: BTreeSet<i32>,
) -> Result<(), EncodeError> {
    let image = request.shard.context.image.borrow();
    let nodes = Vec::from_iter(leaders.into_iter().filter_map(|id| endpoint(&image, &request.caller, id)));
    w.array_len(Some(nodes.len()), true)?;
    for node in nodes {
        w.i32(node.node_id);
        w.string(node.host, true)?;
        w.i32(node.port);
        w.nullable_string(node.rack, true)?;
        w.no_tags();
    }
    Ok(())
}

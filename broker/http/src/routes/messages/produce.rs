//! Produces one message.

use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use client::Client;
use client::admin::Topic;
use client::admin::transactions::now_ms;
use client::error::ClientError;
use client::producer::ALL_IN_SYNC_REPLICAS;
use protocol::messages::ProduceResponse;
use protocol::partitioner::partition_of_key;
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use protocol::records::record::Header;

use super::model::{Produce, Produced};
use crate::brokers::find_topic;
use crate::caller::Caller;
use crate::error::ApiError;

pub(super) fn produce(caller: &mut Caller<'_>, params: Produce) -> Result<Produced, ApiError> {
    let key = params.key.map(|key| params.key_encoding.decode("key", key)).transpose()?;
    let value = params.value.map(|value| params.value_encoding.decode("value", value)).transpose()?;
    let mut headers = Vec::new();
    for header in params.headers {
        let value = header.value.map(|value| header.value_encoding.decode("headers", value)).transpose()?;
        headers.push((header.key, value));
    }
    let timestamp_ms = params.timestamp_ms.unwrap_or_else(now_ms);
    if timestamp_ms < 0 {
        return Err(ApiError::bad_request("`timestamp_ms` must not be negative"));
    }
    let (topic, _) = find_topic(caller.client, &params.topic)?;
    let partition = choose_partition(&topic, params.partition, key.as_deref())?;
    let headers: Vec<Header<'_>> =
        headers.iter().map(|(key, value)| Header { key: key.as_bytes(), value: value.as_deref() }).collect();
    let mut builder = BatchBuilder::new(BatchHeader::default());
    let appended = builder.append(timestamp_ms, key.as_deref(), value.as_deref(), &headers);
    let batch =
        appended.and_then(|_| builder.build()).map_err(|error| ApiError::bad_request(error.to_string()))?;
    send(caller.client, &topic, partition, batch.into(), timestamp_ms)
}

fn choose_partition(topic: &Topic, named: Option<i32>, key: Option<&[u8]>) -> Result<i32, ApiError> {
    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    let available: Vec<i32> =
        topic.partitions.iter().filter(|it| it.leader.is_some()).map(|it| it.index).collect();
    match (named, key) {
        (Some(index), _) if (0..count).contains(&index) => Ok(index),
        (Some(index), _) => Err(ApiError::bad_request(format!(
            "topic {} has partitions 0 to {}, not {index}",
            topic.name,
            count - 1
        ))),
        _ if available.is_empty() => {
            Err(ApiError::unavailable(format!("no partition of {} has a leader", topic.name)))
        }
        (None, Some(key)) => Ok(partition_of_key(key, count)),
        (None, None) => Ok(available[RandomState::new().hash_one(()) as usize % available.len()]),
    }
}

/// Sends once: after a timeout the message may have been appended, so a retry could duplicate it.
fn send(
    client: &mut Client,
    topic: &Topic,
    index: i32,
    batch: Bytes,
    timestamp_ms: i64,
) -> Result<Produced, ApiError> {
    // The leader must respond before the connection times out, even if its followers do not.
    let (leader, timeout_ms) = (topic.leader(index)?, client.timeout_ms() / 2);
    let pending = client.send_batches(leader, topic, [(index, batch)], ALL_IN_SYNC_REPLICAS, timeout_ms)?;
    let response: ProduceResponse = client.receive(leader, &pending)?;
    let result = response.responses.iter().flat_map(|topic| &topic.partition_responses).next();
    let result = result.ok_or_else(|| ApiError::unavailable("the broker returned no result"))?;
    let of_record = result.record_errors.first().and_then(|it| it.batch_index_error_message.as_deref());
    let what = || format!("cannot produce to {} [{index}]", topic.name);
    ClientError::check(result.error_code, of_record.or(result.error_message.as_deref()), what)?;
    let timestamp_ms = if result.log_append_time_ms >= 0 { result.log_append_time_ms } else { timestamp_ms };
    Ok(Produced { partition: index, offset: result.base_offset, timestamp_ms })
}

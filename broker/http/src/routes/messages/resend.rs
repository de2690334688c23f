//! Produces a stored message again. Its bytes never pass through the browser, so they stay exact.

use std::ops::ControlFlow;
use std::thread;
use std::time::{Duration, Instant};

use client::Client;
use client::admin::transactions::now_ms;
use client::admin::{Isolation, Topic, TopicOperations};
use client::fetch::{Consumed, FetchPosition, FetchSettings};
use client::producer::NewRecord;
use cluster::access::Operation;
use protocol::records::compression::Decompressor;
use protocol::records::record::Header;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::produce::{Produced, send};
use crate::brokers::find_topic;
use crate::caller::Caller;
use crate::error::ApiError;

use dead_letter::Origin;

mod dead_letter;

#[derive(Deserialize, JsonSchema)]
pub(super) struct Resend {
    topic: String,
    partition: i32,
    offset: i64,
    /// Also finds a record of an open or aborted transaction.
    #[serde(default)]
    uncommitted: bool,
    /// Sends a dead letter to the topic that it came from, without its dead-letter headers. Any producer can
    /// write those, so this must repeat the topic that they name.
    origin: Option<String>,
    /// Only reports what would be sent.
    #[serde(default)]
    preview: bool,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Resent {
    /// The topic that gets the message.
    topic: String,
    /// The message's own partition, or the one that a dead letter came from. Null if the key selects it.
    partition: Option<i32>,
    /// The topic that the message's dead-letter headers name, if it has any.
    origin: Option<String>,
    /// Set if a dead letter is incomplete, and the record at this offset of the origin is sent instead.
    original_offset: Option<i64>,
    /// A share group's dead letter lacks its record's headers. True if the original cannot supply them.
    lacks_headers: bool,
    key_size: Option<usize>,
    /// Null for a tombstone.
    value_size: Option<usize>,
    header_count: usize,
    /// Null in a preview.
    produced: Option<Produced>,
}

struct Content {
    timestamp: i64,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<OwnedHeader>,
}

type OwnedHeader = (Vec<u8>, Option<Vec<u8>>);

pub(super) fn resend(caller: &mut Caller<'_>, params: Resend) -> Result<Resent, ApiError> {
    let Resend { topic, partition, offset, .. } = &params;
    let (client, place) = (&mut *caller.client, format!("offset {offset} of {topic} [{partition}]"));
    let isolation = if params.uncommitted { Isolation::ReadUncommitted } else { Isolation::ReadCommitted };
    let mut target = find_topic(client, topic)?;
    let content = read(client, &target.0, *partition, *offset, isolation)?;
    let mut content =
        content.ok_or_else(|| ApiError::not_found(format!("there is no message at {place}")))?;
    let origin = Origin::of(&content.headers);
    let (mut partition, mut original_offset, mut lacks_headers) = (Some(*partition), None, false);
    if let Some(named) = &params.origin {
        let foreign =
            || ApiError::conflict(format!("the message at {place} is not a dead letter from {named}"));
        let origin = origin.as_ref().filter(|it| it.topic == *named).ok_or_else(foreign)?;
        target = find_topic(client, named)?;
        partition = origin.partition.filter(|index| target.0.partition(*index).is_some());
        content.headers.retain(|(key, _)| !origin.has_added(key));
        match original(client, &target, origin, &content, isolation)? {
            Some(original) => (content, original_offset) = (original, origin.offset),
            None => lacks_headers = !origin.keeps_headers(),
        }
    }
    let topic = target.0.name.clone();
    if target.0.is_internal || topic == SCHEMAS_TOPIC {
        return Err(ApiError::conflict(format!(
            "{topic} is an internal topic; an old record would corrupt it"
        )));
    }
    let Content { key, value, headers, .. } = &content;
    let headers: Vec<Header<'_>> =
        headers.iter().map(|(key, value)| Header { key, value: value.as_deref() }).collect();
    // With its old timestamp, retention could delete the message at once.
    let record =
        NewRecord { timestamp_ms: now_ms(), key: key.as_deref(), value: value.as_deref(), headers: &headers };
    Ok(Resent {
        produced: (!params.preview).then(|| send(client, target, partition, &record)).transpose()?,
        topic,
        partition,
        origin: origin.map(|it| it.topic),
        original_offset,
        lacks_headers,
        key_size: key.as_ref().map(Vec::len),
        value_size: value.as_ref().map(Vec::len),
        header_count: headers.len(),
    })
}

/// Returns the record that a dead letter stands for, if the letter lacks its content or its headers.
fn original(
    client: &mut Client,
    (topic, operations): &(Topic, TopicOperations),
    origin: &Origin,
    letter: &Content,
    isolation: Isolation,
) -> Result<Option<Content>, ApiError> {
    let has_content = letter.key.is_some() || letter.value.is_some();
    if has_content && (origin.keeps_headers() || !operations.allow(Operation::Read)) {
        return Ok(None);
    }
    let found = match origin.partition.zip(origin.offset) {
        Some((partition, offset)) => read(client, topic, partition, offset, isolation)?,
        None => None,
    };
    if has_content {
        return Ok(found.filter(|it| (&it.key, &it.value) == (&letter.key, &letter.value)));
    }
    let why = format!("the dead letter has no key and no value, and {} no longer has its record", topic.name);
    let found = found.ok_or_else(|| ApiError::conflict(why))?;
    if found.timestamp > letter.timestamp {
        return Err(ApiError::conflict(format!(
            "the record in {} is newer than the dead letter, so the topic may have been created again; check \
             that record, and resend it from there",
            topic.name
        )));
    }
    Ok(Some(found))
}

/// `None` if the partition has no record at the offset.
fn read(
    client: &mut Client,
    topic: &Topic,
    partition: i32,
    offset: i64,
    isolation: Isolation,
) -> Result<Option<Content>, ApiError> {
    if topic.partition(partition).is_none() {
        return Ok(None);
    }
    // The first batch is returned whatever its size.
    let settings = FetchSettings { wait_ms: 0, bytes_max: 1, partition_bytes_max: 1, isolation };
    let deadline = Instant::now() + READ_TIMEOUT;
    loop {
        let mut round = client.fetch(&[FetchPosition { topic, partition, offset }], settings);
        round.errors.pop().map_or(Ok(()), Err)?;
        if !round.out_of_range.is_empty() {
            return Ok(None);
        }
        if let Some(fetched) = round.fetched.pop().filter(|it| !it.is_delayed()) {
            let copy = |it: &Consumed<'_>| ControlFlow::Break(Content::of(it));
            let read =
                fetched.read(offset.saturating_add(1), &mut Decompressor::new(), BATCH_BYTES_MAX, copy);
            return read.map_err(|error| ApiError::conflict(error.to_string()))?.break_value().transpose();
        }
        let pause = round.throttle.max(READ_BACKOFF);
        if Instant::now() + pause > deadline {
            let cause = if round.throttle.is_zero() { "the object store" } else { "a quota" };
            return Err(ApiError::unavailable(format!(
                "{cause} delays reading {} [{partition}]",
                topic.name
            )));
        }
        thread::sleep(pause);
    }
}

impl Content {
    fn of(Consumed { record, timestamp, .. }: &Consumed<'_>) -> Result<Self, ApiError> {
        if record.headers().len() > HEADERS_MAX {
            return Err(ApiError::conflict(format!("the message has more than {HEADERS_MAX} headers")));
        }
        let owned = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
        let headers = record.headers().map(|it| (it.key.to_vec(), owned(it.value))).collect();
        Ok(Self { timestamp: *timestamp, key: owned(record.key), value: owned(record.value), headers })
    }
}

/// Kafka does not mark the registry's topic as internal.
const SCHEMAS_TOPIC: &str = "_schemas";
/// When it is decompressed.
const BATCH_BYTES_MAX: usize = 32 << 20;
/// An empty header takes two bytes in a record, and forty times that in memory.
const HEADERS_MAX: usize = 100_000;
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const READ_BACKOFF: Duration = Duration::from_millis(100);

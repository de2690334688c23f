//! Produces one message.

use std::time::{Duration, Instant};

use bytes::Bytes;
use client::Client;
use client::admin::transactions::now_ms;
use client::admin::{Topic, TopicOperations};
use client::error::ClientError;
use client::producer::{ALL_IN_SYNC_REPLICAS, NewRecord, ProduceError, Producer, ProducerSettings};
use client::schemas::{Codec, SchemaChoice, Version};
use cluster::access::Operation;
use protocol::error_code::ErrorCode;
use protocol::messages::ProduceResponse;
use protocol::records::record::Header;
use schema::{Cancellation, Notation};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::model::Encoding;
use crate::brokers::find_topic;
use crate::caller::Caller;
use crate::error::ApiError;

/// The body of `POST /v1/topics/{topic}/messages`.
#[derive(Deserialize, JsonSchema)]
pub(super) struct Produce {
    topic: String,
    /// Defaults to the key's partition as in Java's client, or to a random one without a key.
    partition: Option<i32>,
    key: Option<String>,
    #[serde(default)]
    key_encoding: Encoding,
    /// With this, `key` is JSON text, which is encoded by the schema.
    key_schema: Option<ChosenSchema>,
    /// Null or absent for a tombstone.
    value: Option<String>,
    #[serde(default)]
    value_encoding: Encoding,
    /// With this, `value` is JSON text, which is encoded by the schema.
    value_schema: Option<ChosenSchema>,
    /// Whether the JSON for a schema is in the readable notation or in the standard one. By default it may be
    /// in either, and an Avro decimal such as `"1200"`, which has two meanings, is refused.
    readable: Option<bool>,
    #[serde(default)]
    headers: Vec<ProducedHeader>,
    /// Defaults to the current time.
    timestamp_ms: Option<i64>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ChosenSchema {
    /// Defaults to `TOPIC-key` or `TOPIC-value`.
    subject: Option<String>,
    /// Defaults to the latest.
    version: Option<i32>,
    /// The name of a Protobuf message. Defaults to the first.
    message: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
struct ProducedHeader {
    key: String,
    value: Option<String>,
    #[serde(default)]
    value_encoding: Encoding,
}

/// A message that all in-sync replicas have acknowledged.
#[derive(Serialize, JsonSchema)]
pub(super) struct Produced {
    partition: i32,
    offset: i64,
    timestamp_ms: i64,
}

pub(super) fn produce(caller: &mut Caller<'_>, params: Produce) -> Result<Produced, ApiError> {
    let mut headers = Vec::new();
    for header in params.headers {
        let value = header.value.map(|value| header.value_encoding.decode("headers", value)).transpose()?;
        headers.push((header.key, value));
    }
    let timestamp_ms = params.timestamp_ms.unwrap_or_else(now_ms);
    if timestamp_ms < 0 {
        return Err(ApiError::bad_request("`timestamp_ms` must not be negative"));
    }
    let (topic, operations) = find_topic(caller.client, &params.topic)?;
    let notation = params.readable.map(|it| if it { Notation::Readable } else { Notation::Standard });
    let mut bytes = |part, text: Option<String>, encoding: Encoding, schema: Option<ChosenSchema>| {
        let Some(text) = text else { return Ok(None) };
        match (schema, encoding) {
            (None, _) => encoding.decode(part, text).map(Some),
            (Some(schema), Encoding::Text) => {
                schema.encode(caller.client, &topic.name, part, &text, notation).map(Some)
            }
            _ => Err(ApiError::bad_request(format!("`{part}_schema` excludes `{part}_encoding`"))),
        }
    };
    let key = bytes("key", params.key, params.key_encoding, params.key_schema)?;
    let value = bytes("value", params.value, params.value_encoding, params.value_schema)?;
    let headers: Vec<Header<'_>> =
        headers.iter().map(|(key, value)| Header { key: key.as_bytes(), value: value.as_deref() }).collect();
    let record = NewRecord { timestamp_ms, key: key.as_deref(), value: value.as_deref(), headers: &headers };
    send(caller.client, (topic, operations), params.partition, &record)
}

pub(super) fn send(
    client: &mut Client,
    (topic, operations): (Topic, TopicOperations),
    partition: Option<i32>,
    record: &NewRecord<'_>,
) -> Result<Produced, ApiError> {
    if let Some(index) = partition.filter(|index| topic.partition(*index).is_none()) {
        let last = topic.partitions.len().saturating_sub(1);
        return Err(ApiError::bad_request(format!(
            "topic {} has partitions 0 to {last}, not {index}",
            topic.name
        )));
    }
    let mut candidates = topic.partitions.iter().filter(|it| partition.is_none_or(|index| index == it.index));
    let Some(available) = candidates.find(|it| it.leader.is_some()).map(|it| it.index) else {
        partition.map(|index| topic.leader(index)).transpose()?;
        return Err(ApiError::unavailable(format!("no partition of {} has a leader", topic.name)));
    };
    if !operations.allow(Operation::Write) {
        return Err(denial(client, &topic, available)?.into());
    }
    let settings = ProducerSettings { delivery_timeout: DELIVERY_TIMEOUT, ..ProducerSettings::default() };
    let mut producer = Producer::open_with(client, topic, settings)?;
    producer.push(partition, record);
    producer.flush(client);
    let appended = producer.next_outcome().expect("a flushed record has an outcome").map_err(api_error)?;
    let timestamp_ms = appended.log_append_time_ms.unwrap_or(record.timestamp_ms);
    Ok(Produced { partition: appended.partition, offset: appended.offset, timestamp_ms })
}

impl ChosenSchema {
    fn encode(
        self,
        client: &mut Client,
        topic: &str,
        part: &str,
        json: &str,
        notation: Option<Notation>,
    ) -> Result<Vec<u8>, ApiError> {
        let subject = self.subject.unwrap_or_else(|| format!("{topic}-{part}"));
        let choice = SchemaChoice::Version(self.version.map_or(Version::Latest, Version::Number));
        let mut encoder = Codec::default().encoder(client, &subject, &choice).map_err(|error| {
            let error = ApiError::from(error);
            ApiError { message: format!("the schema of the {part}: {}", error.message), ..error }
        })?;
        let schema = format!("version {} of {subject}", encoder.registered().version);
        if let Some(name) = self.message {
            let missing = || ApiError::bad_request(format!("{schema} has no Protobuf message {name}"));
            encoder = encoder.with_message(&name).ok_or_else(missing)?;
        }
        let deadline = Instant::now() + ENCODING_TIME_MAX;
        let is_late = || Instant::now() >= deadline;
        let cancellation = Cancellation::when(&is_late);
        let encoded = encoder.encode_as(notation, json, &cancellation);
        if cancellation.is_cancelled() {
            let seconds = ENCODING_TIME_MAX.as_secs();
            return Err(ApiError::bad_request(format!("encoding the {part} takes more than {seconds} s")));
        }
        Err(ApiError::bad_request(match encoded {
            Ok((bytes, None)) => return Ok(bytes),
            Ok((_, Some(ambiguity))) => {
                let advice = ambiguity.advice("set `readable` to true", "set `readable` to false");
                format!("in the {part}, {ambiguity}; {advice}")
            }
            Err(error) => format!("the {part} does not match {schema}: {error}"),
        }))
    }
}

/// Attempts to produce nothing, so that the broker's audit log has the denial. A producer would already be
/// refused its ID, which is not logged and names no topic.
fn denial(client: &mut Client, topic: &Topic, index: i32) -> Result<ClientError, ClientError> {
    let leader = topic.leader(index)?;
    let pending = client.send_batches(leader, topic, [(index, Bytes::new())], ALL_IN_SYNC_REPLICAS, 0)?;
    client.receive::<ProduceResponse>(leader, &pending)?;
    let what = format!("cannot produce to {}", topic.name);
    Ok(ClientError::Rejected { what, code: ErrorCode::TOPIC_AUTHORIZATION_FAILED, message: None })
}

fn api_error(error: ProduceError) -> ApiError {
    let rejected = ClientError::Rejected { what: String::new(), code: error.code, message: None };
    ApiError { message: error.to_string(), ..rejected.into() }
}

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(5);
const ENCODING_TIME_MAX: Duration = Duration::from_secs(5);

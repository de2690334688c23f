//! Writes to one topic as the caller. Producers are pooled by user and topic, because brokers keep state for
//! each producer ID for a day.

use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::Client;
use client::admin::{IfMissing, Topic};
use client::error::ClientError;
use client::producer::{NewRecord, ProduceError, Producer};
use client::schemas::{Codec, RegistryError, SchemaChoice};
use protocol::error_code::ErrorCode;
use protocol::records::record::Header;
use serde::Deserialize;

use super::encoding::{EncodedRecord, Encoding, NamedEncoder};
use crate::caller::Caller;
use crate::rest::error::{RETRIABLE, RestError};
use crate::rest::media::EmbeddedFormat;
use crate::topics::find_topic;

const INVALID_SCHEMA: u32 = 42205;
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// How long the proxy does not wait again for a topic that the broker did not create.
const CREATION_BACKOFF: Duration = Duration::from_secs(60);

type Pool = Mutex<Vec<(Producer, Codec)>>;

pub(super) struct Writer<'a> {
    pub(super) client: &'a mut Client,
    pub(super) producer: &'a mut Producer,
    codec: &'a mut Codec,
}

/// Which schema a key or a value has.
#[derive(PartialEq)]
pub(super) struct SchemaRequest {
    /// `key` or `value`.
    pub(super) part: &'static str,
    pub(super) format: Option<EmbeddedFormat>,
    pub(super) subject: Option<String>,
    pub(super) strategy: Strategy,
    pub(super) choice: SchemaChoice,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
pub(super) enum Strategy {
    #[default]
    #[serde(rename = "TOPIC_NAME")]
    Topic,
    #[serde(rename = "RECORD_NAME")]
    Record,
    #[serde(rename = "TOPIC_RECORD_NAME")]
    TopicRecord,
}

/// Runs `action` with a writer of the topic, which is created if the broker creates topics automatically.
pub(super) fn with_writer<T>(
    caller: &mut Caller<'_>,
    topic: &str,
    action: impl FnOnce(Writer<'_>) -> Result<T, RestError>,
) -> Result<T, RestError> {
    let topic = describe(caller, topic)?;
    let key = format!("producers of {} {}", topic.name, topic.id);
    let pool: Arc<Pool> = caller.cache.get(&key).unwrap_or_default();
    caller.cache.put(&key, pool.clone(), POOL_IDLE_TIMEOUT);
    let idle = || pool.lock().expect("no holder of this lock panics");
    let pooled = idle().pop();
    let (mut producer, mut codec) = match pooled {
        Some((mut producer, codec)) => {
            producer.resume(topic);
            (producer, codec)
        }
        None => (Producer::open(caller.client, topic)?, Codec::default()),
    };
    let result = action(Writer { client: caller.client, producer: &mut producer, codec: &mut codec });
    // Nothing of this request may reach the next user of the producer or of the connections.
    producer.flush(caller.client);
    while producer.next_outcome().is_some() {}
    // Brokers read nothing from a throttled connection. The producer waits instead, and so no other request.
    if !producer.throttle().is_zero() {
        caller.client.disconnect();
    }
    idle().push((producer, codec));
    result
}

fn describe(caller: &mut Caller<'_>, name: &str) -> Result<Topic, RestError> {
    let key = format!("missing topic {name}");
    if caller.cache.get::<()>(&key).is_some() {
        return Ok(find_topic(caller.client, name)?.0);
    }
    let topic = caller.client.topic(name, IfMissing::Create);
    if matches!(topic, Err(ClientError::NoSuchTopic(_))) {
        caller.cache.put(&key, Arc::new(()), CREATION_BACKOFF);
    }
    Ok(topic?)
}

impl Writer<'_> {
    pub(super) fn check_partition(&self, partition: Option<i32>) -> Result<(), RestError> {
        let topic = self.producer.topic();
        let unknown = partition.filter(|index| topic.partition(*index).is_none());
        unknown.map_or(Ok(()), |index| Err(RestError::no_such_partition(&topic.name, index)))
    }

    pub(super) fn push(&mut self, record: &EncodedRecord<'_>) {
        let headers = record.headers.iter();
        let headers: Vec<_> =
            headers.map(|(name, value)| Header { key: name.0.as_bytes(), value: value.as_deref() }).collect();
        let (timestamp_ms, key, value) =
            (record.timestamp_ms, record.key.as_deref(), record.value.as_deref());
        self.producer.push(record.partition, &NewRecord { timestamp_ms, key, value, headers: &headers });
    }

    pub(super) fn flush(&mut self) {
        self.producer.flush(self.client);
    }

    /// Finds a schema, or registers one that is given as text.
    pub(super) fn resolve(&mut self, request: &SchemaRequest) -> Result<Encoding, RestError> {
        // The registry is reached through the producer's connections.
        self.flush();
        let subject = request.subject.clone().map_or_else(|| self.subject(request), Ok)?;
        let encoder = self.codec.encoder(self.client, &subject, &request.choice).map_err(schema_error)?;
        let encoding = Encoding::Schema(Rc::new(NamedEncoder { subject, encoder }));
        if let Some(expected) = request.format.filter(|it| *it != encoding.format()) {
            let (part, found, expected) = (request.part, encoding.format().name(), expected.name());
            return Err(RestError::new(
                INVALID_SCHEMA,
                format!("the {part}'s schema is {found}, not {expected}"),
            ));
        }
        Ok(encoding)
    }

    fn subject(&mut self, request: &SchemaRequest) -> Result<String, RestError> {
        let topic = &self.producer.topic().name;
        let of_topic = format!("{topic}-{}", request.part);
        let name = match &request.choice {
            _ if request.strategy == Strategy::Topic => return Ok(of_topic),
            SchemaChoice::Text(text) => Codec::record_name(self.client, text),
            SchemaChoice::Version(_) => Ok(None),
            by_id => self.codec.encoder(self.client, &of_topic, by_id).map(|it| it.record_name()),
        };
        let name = name.map_err(schema_error)?.ok_or_else(|| {
            RestError::bad_request(
                "`subject_name_strategy` needs the `schema` or `schema_id` of a named record",
            )
        })?;
        Ok(if request.strategy == Strategy::Record { name } else { format!("{topic}-{name}") })
    }
}

fn schema_error(error: RegistryError) -> RestError {
    let code = match error {
        RegistryError::Client(error) => return error.into(),
        RegistryError::Rejected { status: 403, code, .. } => code.unsigned_abs(),
        RegistryError::Rejected { status: 500.., .. } => RETRIABLE,
        _ => INVALID_SCHEMA,
    };
    RestError::new(code, error.to_string())
}

impl From<ProduceError> for RestError {
    fn from(error: ProduceError) -> Self {
        let code = if error.is_in_doubt { ErrorCode::REQUEST_TIMED_OUT } else { error.code };
        let of_code = Self::from(ClientError::Rejected { what: String::new(), code, message: None });
        Self::new(of_code.error_code, error.to_string())
    }
}

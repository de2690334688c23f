//! Writes to one topic as the caller. Producers are pooled by user and topic, because brokers keep state for
//! each producer ID for a day.
//!
//! A producer that waits to retry, as for a partition without a leader, or for its quota, gives up its worker
//! and its connections meanwhile.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::Client;
use client::admin::{IfMissing, Topic};
use client::error::ClientError;
use client::producer::{NewRecord, ProduceError, Producer};
use client::schemas::{Codec, Encoder, RegistryError, SchemaChoice};
use protocol::error_code::ErrorCode;
use protocol::records::record::Header;
use serde::Deserialize;

use super::encoding::{EncodedRecord, Encoding};
use crate::brokers::find_topic;
use crate::caller::Caller;
use crate::rest::call::Call;
use crate::rest::converter::{Converter, Schemas};
use crate::rest::error::{RETRIABLE, RestError};
use crate::rest::media::EmbeddedFormat;

const INVALID_SCHEMA: u32 = 42205;
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(600);
const POOL_PRODUCERS_MAX: usize = 256;
/// How long the proxy does not wait again for a topic that the broker did not create.
const CREATION_BACKOFF: Duration = Duration::from_secs(60);

/// What a record takes until it is reported, besides its key, value and headers.
pub(super) const RECORD_BYTES: usize = 320;

type Pool = Mutex<Vec<(Producer, Schemas)>>;

/// Makes the result, once the producer has an outcome for every record.
pub(super) type Finish<T> = Box<dyn FnOnce(&mut Producer) -> T + Send>;

pub(super) struct Writer<'a> {
    pub(super) client: &'a mut Client,
    pub(super) producer: &'a mut Producer,
    pub(super) converter: Converter,
    schemas: &'a mut Schemas,
}

pub(super) enum Progress<T> {
    Done(T),
    Paused(Duration, Box<Lease>, Finish<T>),
}

/// A producer that is out of its pool. If its request is dropped, so is the producer with its unsent records.
pub(super) struct Lease {
    producer: Producer,
    schemas: Schemas,
    pool: Arc<Pool>,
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

/// Runs `push` with a writer of the topic, which is created if the broker creates topics automatically. If it
/// fails, it must not have pushed a record.
pub(super) fn with_writer<T>(
    call: &Call,
    caller: &mut Caller<'_>,
    topic: &str,
    push: impl FnOnce(Writer<'_>) -> Result<Finish<T>, RestError>,
) -> Result<Progress<T>, RestError> {
    let mut lease = Lease::take(call, caller, topic)?;
    let Lease { producer, schemas, .. } = &mut *lease;
    let pushed = push(Writer { client: caller.client, producer, converter: Converter::new(call), schemas });
    lease.schemas.trim(call);
    match pushed {
        Ok(finish) => Ok(lease.flush(caller.client, finish)),
        Err(error) => {
            lease.give_back();
            Err(error)
        }
    }
}

impl<T: Send + 'static> Progress<T> {
    pub(super) async fn finish(mut self, call: &Call) -> Result<T, RestError> {
        loop {
            let (pause, lease, finish) = match self {
                Self::Done(result) => return Ok(result),
                Self::Paused(pause, lease, finish) => (pause, lease, finish),
            };
            tokio::time::sleep(pause).await;
            let resumed = call.run(move |_, caller| Ok(lease.flush(caller.client, finish))).await;
            self = resumed.map_err(RestError::between_attempts)?;
        }
    }
}

impl Lease {
    fn take(call: &Call, caller: &mut Caller<'_>, topic: &str) -> Result<Box<Self>, RestError> {
        let topic = describe(caller, topic)?;
        let key = format!("producers of {} {}", topic.name, topic.id);
        let pool: Arc<Pool> = caller.cache.get(&key).unwrap_or_default();
        caller.cache.put(&key, pool.clone(), POOL_IDLE_TIMEOUT);
        let pooled = pool.lock().expect("no holder of this lock panics").pop();
        let (producer, schemas) = match pooled {
            Some((mut producer, schemas)) => {
                producer.resume(topic);
                (producer, schemas)
            }
            None => (Producer::open(caller.client, topic)?, Schemas::new(call)),
        };
        Ok(Box::new(Self { producer, schemas, pool }))
    }

    fn flush<T>(mut self: Box<Self>, client: &mut Client, finish: Finish<T>) -> Progress<T> {
        let pause = self.producer.flush_until_pause(client);
        // Brokers read nothing from a throttled connection. The producer waits instead, and so no other
        // request.
        if !self.producer.throttle().is_zero() {
            client.disconnect();
        }
        if let Some(pause) = pause {
            return Progress::Paused(pause, self, finish);
        }
        let result = finish(&mut self.producer);
        self.give_back();
        Progress::Done(result)
    }

    fn give_back(self) {
        let Self { mut producer, schemas, pool } = self;
        // Nothing of this request may reach the next user of the producer.
        assert!(producer.is_idle(), "a producer with records is not pooled");
        while producer.next_outcome().is_some() {}
        let mut idle = pool.lock().expect("no holder of this lock panics");
        if idle.len() < POOL_PRODUCERS_MAX {
            idle.push((producer, schemas));
        }
    }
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

    /// Finds a schema, or registers one that is given as text.
    pub(super) fn resolve(&mut self, request: &SchemaRequest) -> Result<Encoding, RestError> {
        // The registry is reached through the producer's connections, so nothing may be in flight.
        self.converter.release();
        self.producer.flush_until_pause(self.client);
        let subject = request.subject.clone().map_or_else(|| self.subject(request), Ok)?;
        let encoder = self.encoder(&subject, &request.choice)?;
        let encoding = Encoding::of_schema(subject, encoder);
        if let Some(expected) = request.format.filter(|it| *it != encoding.format()) {
            let (part, found, expected) = (request.part, encoding.format().name(), expected.name());
            return Err(RestError::new(
                INVALID_SCHEMA,
                format!("the {part}'s schema is {found}, not {expected}"),
            ));
        }
        Ok(encoding)
    }

    fn encoder(&mut self, subject: &str, choice: &SchemaChoice) -> Result<Encoder, RestError> {
        let loaded = self
            .schemas
            .load(&mut self.converter, |codec, gate| codec.gated_encoder(self.client, subject, choice, gate));
        self.converter.release();
        loaded?.map_err(schema_error)
    }

    fn subject(&mut self, request: &SchemaRequest) -> Result<String, RestError> {
        let topic = self.producer.topic().name.clone();
        let of_topic = format!("{topic}-{}", request.part);
        let name = match &request.choice {
            _ if request.strategy == Strategy::Topic => return Ok(of_topic),
            SchemaChoice::Text(text) => {
                let named = self
                    .schemas
                    .load(&mut self.converter, |_, gate| Codec::record_name(self.client, text, gate));
                named?.map_err(schema_error)?
            }
            SchemaChoice::Version(_) => None,
            by_id => self.encoder(&of_topic, by_id)?.record_name(),
        };
        let name = name.ok_or_else(|| {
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

//! Writes records in v3's format, and returns a report for each, in their order.

use std::collections::VecDeque;
use std::sync::Arc;

use chrono::DateTime;
use client::admin::transactions::now_ms;
use client::producer::Producer;
use client::schemas::{SchemaChoice, SchemaText, Version};
use serde::de::IgnoredAny;
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::RawValue;

use super::encoding::{
    EncodedRecord, Encoding, KEY, Payload, SchemaLabel, VALUE, encode_headers, format_named,
};
use super::json_text::Text;
use super::writer::{RECORD_BYTES, SchemaRequest, Strategy, Writer};
use crate::rest::call::Reservation;
use crate::rest::error::RestError;
use crate::rest::media::{EmbeddedFormat, lenient};

/// Records are sent once this many bytes of keys and values have been collected.
const UNSENT_BYTES_MAX: usize = 2 << 20;
const SCHEMAS_MAX: usize = 64;
/// The codec may have evicted these schemas, and then nothing else counts their memory.
const SCHEMA_BYTES_MAX: usize = 8 << 20;
/// The end of the year 9999, the last that RFC 3339 can express.
const TIMESTAMP_MS_MAX: i64 = 253_402_300_799_999;

pub(super) struct Reporter<'a> {
    pub(super) writer: Writer<'a>,
    pub(super) reports: Reports,
    unsent_bytes: usize,
    /// Failures are kept too, or each record with an unknown schema would cost a request.
    schemas: Vec<(SchemaRequest, Result<Encoding, RestError>)>,
}

/// The records without a report. The producer has an outcome for each accepted one.
pub(super) struct Reports {
    cluster_id: String,
    pending: VecDeque<Result<Accepted, RestError>>,
    /// Consecutive reports mostly have the same time.
    formatted_time: (i64, String),
    /// For `expected_bytes`, and for the records that pile up while the producer pauses.
    reservation: Reservation,
    expected_bytes: usize,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Record<'a> {
    /// Only a batch uses it.
    #[serde(rename = "id")]
    _id: Option<IgnoredAny>,
    #[serde(default, deserialize_with = "lenient")]
    partition_id: Option<i32>,
    #[serde(borrow)]
    headers: Option<&'a RawValue>,
    #[serde(borrow)]
    key: Option<Part<'a>>,
    #[serde(borrow)]
    value: Option<Part<'a>>,
    #[serde(borrow)]
    timestamp: Option<&'a RawValue>,
}

/// A key or a value.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Part<'a> {
    #[serde(borrow, rename = "type")]
    format: Option<Text<'a>>,
    subject: Option<String>,
    subject_name_strategy: Option<Strategy>,
    #[serde(default, deserialize_with = "lenient")]
    schema_id: Option<i32>,
    #[serde(default, deserialize_with = "lenient")]
    schema_version: Option<i32>,
    schema: Option<String>,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
}

struct Accepted {
    /// Of its key, value and headers.
    bytes: usize,
    timestamp_ms: i64,
    key: Option<EncodedPart>,
    value: Option<EncodedPart>,
}

struct EncodedPart {
    format: EmbeddedFormat,
    schema: Option<Arc<SchemaLabel>>,
    size: usize,
}

#[derive(Serialize)]
pub(super) struct Report<'a> {
    cluster_id: &'a str,
    topic_name: &'a str,
    partition_id: i32,
    offset: i64,
    timestamp: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<EncodedPart>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<EncodedPart>,
}

impl Reports {
    /// Reserves the memory for reporting so many records.
    pub(super) fn new(
        cluster_id: &str,
        records: usize,
        mut reservation: Reservation,
    ) -> Result<Self, RestError> {
        let (expected_bytes, formatted_time) = (RECORD_BYTES * records, (-1, String::new()));
        reservation.resize(expected_bytes)?;
        Ok(Self {
            cluster_id: cluster_id.to_owned(),
            pending: VecDeque::new(),
            formatted_time,
            reservation,
            expected_bytes,
        })
    }

    pub(super) fn pending_records(&self) -> usize {
        self.pending.len()
    }

    /// The report of the oldest record, once it is known.
    pub(super) fn next_report<'a>(
        &'a mut self,
        producer: &'a mut Producer,
    ) -> Option<Result<Report<'a>, RestError>> {
        let outcome = match self.pending.front()? {
            Ok(_) => producer.next_outcome()?.map_err(RestError::from),
            Err(error) => Err(error.clone()),
        };
        let (Accepted { timestamp_ms, key, value, .. }, appended) = match (self.pending.pop_front()?, outcome)
        {
            (Ok(accepted), Ok(appended)) => (accepted, appended),
            (Err(error), _) | (_, Err(error)) => return Some(Err(error)),
        };
        let timestamp_ms = appended.log_append_time_ms.unwrap_or(timestamp_ms);
        if self.formatted_time.0 != timestamp_ms {
            self.formatted_time = (timestamp_ms, format_time(timestamp_ms));
        }
        Some(Ok(Report {
            cluster_id: &self.cluster_id,
            topic_name: &producer.topic().name,
            partition_id: appended.partition,
            offset: appended.offset,
            timestamp: &self.formatted_time.1,
            key,
            value,
        }))
    }

    /// Returns the known reports, one on each line.
    pub(super) fn lines(&mut self, producer: &mut Producer) -> Vec<u8> {
        #[derive(Serialize)]
        struct Success<'a> {
            error_code: u32,
            #[serde(flatten)]
            report: Report<'a>,
        }
        let mut lines = Vec::new();
        while let Some(report) = self.next_report(producer) {
            match report {
                Ok(report) => write_line(&mut lines, &Success { error_code: 200, report }),
                Err(error) => write_line(&mut lines, &error),
            }
        }
        lines
    }
}

impl<'a> Reporter<'a> {
    pub(super) fn new(writer: Writer<'a>, reports: Reports) -> Self {
        Self { writer, reports, unsent_bytes: 0, schemas: Vec::new() }
    }

    pub(super) fn push(&mut self, json: &[u8]) {
        let accepted = self.accept(json);
        self.reports.pending.push_back(accepted);
        if self.unsent_bytes < UNSENT_BYTES_MAX || self.send() {
            return;
        }
        let Reports { reservation, expected_bytes, .. } = &mut self.reports;
        if reservation.resize(*expected_bytes + self.unsent_bytes).is_err() {
            self.writer.producer.flush(self.writer.client);
            self.unsent_bytes = 0;
        }
    }

    /// The request may now pause without a worker, so its records need a reservation. Without one, it waits
    /// here.
    pub(super) fn into_reports(mut self) -> Reports {
        let Reports { reservation, expected_bytes, pending, .. } = &mut self.reports;
        let bytes: usize = pending.iter().flatten().map(|it| it.bytes).sum();
        if reservation.resize(*expected_bytes + bytes).is_err() {
            self.writer.converter.release();
            self.writer.producer.flush(self.writer.client);
        }
        self.reports
    }

    /// Waits until all records are in flight. Returns false if the producer pauses before that.
    pub(super) fn send(&mut self) -> bool {
        let Writer { producer, client, converter, .. } = &mut self.writer;
        converter.release();
        producer.send(client);
        while producer.has_unsent() {
            if producer.pause().is_some() {
                return false;
            }
            producer.advance(client);
        }
        self.unsent_bytes = 0;
        true
    }

    fn accept(&mut self, json: &[u8]) -> Result<Accepted, RestError> {
        if !json.starts_with(b"{") {
            return Err(RestError::bad_request("records are JSON objects, with no commas between them"));
        }
        let json = str::from_utf8(json).map_err(RestError::bad_request)?;
        let record: Record<'_> = serde_json::from_str(json).map_err(RestError::bad_request)?;
        self.writer.check_partition(record.partition_id)?;
        let timestamp_ms = record.timestamp.map_or_else(|| Ok(now_ms()), parse_time)?;
        let headers = encode_headers(record.headers, &mut self.writer.converter);
        let headers = headers
            .map_err(|it| if it.error_code == 422 { RestError::bad_request(it.message) } else { it })?;
        let (key, of_key) = self.encode(KEY, record.key)?;
        let (value, of_value) = self.encode(VALUE, record.value)?;
        let encoded = EncodedRecord { partition: record.partition_id, timestamp_ms, key, value, headers };
        let bytes = encoded.payload_bytes() + encoded.header_bytes();
        self.unsent_bytes += bytes;
        self.writer.push(&encoded);
        Ok(Accepted { bytes, timestamp_ms, key: of_key, value: of_value })
    }

    fn encode<'j>(
        &mut self,
        name: &'static str,
        part: Option<Part<'j>>,
    ) -> Result<(Payload<'j>, Option<EncodedPart>), RestError> {
        let Some(part) = part else { return Ok((None, None)) };
        let (json, request) = (part.data, part.schema_request(name)?);
        let encoding = match request.format.and_then(Encoding::of) {
            Some(encoding) => encoding,
            None if json.is_none() => return Ok((None, None)),
            None => self.resolve(request)?,
        };
        let payload = encoding.encode(name, json, &mut self.writer.converter)?;
        let size = payload.as_ref().map_or(0, |bytes| bytes.len());
        Ok((
            payload,
            Some(EncodedPart {
                format: encoding.format(),
                schema: encoding.schema().map(|it| it.label.clone()),
                size,
            }),
        ))
    }

    fn resolve(&mut self, request: SchemaRequest) -> Result<Encoding, RestError> {
        if let Some((_, known)) = self.schemas.iter().find(|(known, _)| *known == request) {
            return known.clone();
        }
        let known = self.schemas.iter().filter_map(|(_, it)| it.as_ref().ok()?.schema());
        let is_full = known.map(|it| it.encoder.memory_bytes()).sum::<usize>() > SCHEMA_BYTES_MAX;
        self.schemas.truncate(if is_full { 0 } else { SCHEMAS_MAX - 1 });
        let resolved = self.writer.resolve(&request);
        self.schemas.push((request, resolved.clone()));
        resolved
    }
}

impl Part<'_> {
    fn schema_request(self, part: &'static str) -> Result<SchemaRequest, RestError> {
        let invalid = |why| Err(RestError::bad_request(format!("the {part} {why}")));
        let format = self.format.map(|name| format_named(&name.0)).transpose()?;
        let choice = match (self.schema, self.schema_id, self.schema_version, format) {
            (None, None, None, _) => SchemaChoice::Version(Version::Latest),
            (.., Some(plain)) if Encoding::of(plain).is_some() => {
                return invalid("has a `type` without schemas");
            }
            (None, Some(id), None, _) => SchemaChoice::Id(id),
            (None, None, Some(version), _) => SchemaChoice::Version(Version::Number(version)),
            (Some(text), None, None, Some(EmbeddedFormat::Schema(format))) => {
                SchemaChoice::Text(SchemaText { format, text, ..SchemaText::default() })
            }
            (Some(_), None, None, _) => return invalid("has a `schema`, but no `type`"),
            _ => return invalid("has more than one of `schema`, `schema_id` and `schema_version`"),
        };
        let strategy = self.subject_name_strategy.unwrap_or_default();
        Ok(SchemaRequest { part, format, subject: self.subject, strategy, choice })
    }
}

impl Serialize for EncodedPart {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("type", self.format.name())?;
        if let Some(SchemaLabel { subject, id, version }) = self.schema.as_deref() {
            map.serialize_entry("subject", subject)?;
            map.serialize_entry("schema_id", id)?;
            version.iter().try_for_each(|it| map.serialize_entry("schema_version", it))?;
        }
        map.serialize_entry("size", &self.size)?;
        map.end()
    }
}

pub(super) fn write_line(lines: &mut Vec<u8>, report: &impl Serialize) {
    serde_json::to_writer(&mut *lines, report).expect("reports have only text as keys");
    lines.extend_from_slice(b"\r\n");
}

fn parse_time(json: &RawValue) -> Result<i64, RestError> {
    let text = serde_json::from_str::<Text<'_>>(json.get()).ok();
    let time_ms = text.and_then(|text| client::time::parse_time_with_offset(&text.0));
    let invalid =
        || RestError::bad_request("`timestamp` is not a time since 1970, like \"2025-01-31T12:00:00Z\"");
    time_ms.filter(|ms| (0..=TIMESTAMP_MS_MAX).contains(ms)).ok_or_else(invalid)
}

/// RFC 3339, with milliseconds unless they are zero.
fn format_time(timestamp_ms: i64) -> String {
    format!("{:?}", DateTime::from_timestamp_millis(timestamp_ms).unwrap_or_default())
}

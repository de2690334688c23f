//! `POST /topics/{topic}`. The content type names the format of all records. A schema that is given as text
//! is registered under `{topic}-key` or `{topic}-value`.

use std::iter;

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::Response;
use client::admin::transactions::now_ms;
use client::producer::{Appended, ProduceError};
use client::schemas::{SchemaChoice, SchemaText};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::encoding::{EncodedRecord, Encoding, KEY, Payload, VALUE, encode_headers, format_named};
use super::json_text::Records;
use super::writer::{Finish, RECORD_BYTES, SchemaRequest, Strategy, Writer, with_writer};
use crate::rest::call::{BODY_BYTES_MAX, Call, Path, Reservation};
use crate::rest::error::{KAFKA_FAILED, RETRIABLE, RestError};
use crate::rest::media::{self, EmbeddedFormat, lenient};

const NO_KEY_SCHEMA: u32 = 42201;
const NO_VALUE_SCHEMA: u32 = 42202;
const RESERVATION_STEP_BYTES: usize = 16 << 10;

#[derive(Deserialize)]
pub(super) struct Destination {
    topic: String,
    partition: Option<i32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request<'a> {
    #[serde(borrow)]
    records: Records<Record<'a>>,
    key_format: Option<String>,
    key_schema: Option<String>,
    #[serde(default, deserialize_with = "lenient")]
    key_schema_id: Option<i32>,
    value_schema: Option<String>,
    #[serde(default, deserialize_with = "lenient")]
    value_schema_id: Option<i32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Record<'a> {
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    #[serde(default, deserialize_with = "lenient")]
    partition: Option<i32>,
    #[serde(borrow)]
    headers: Option<&'a RawValue>,
}

#[derive(Serialize)]
struct Produced {
    offsets: Vec<Offset>,
    key_schema_id: Option<i32>,
    value_schema_id: Option<i32>,
}

#[derive(Default, Serialize)]
struct Offset {
    partition: Option<i32>,
    offset: Option<i64>,
    error_code: Option<u32>,
    error: Option<String>,
    /// A denial is also the status of the response.
    #[serde(skip)]
    denial: Option<StatusCode>,
}

pub(super) async fn produce(
    call: Call,
    Path(to): Path<Destination>,
    body: Body,
) -> Result<Response, RestError> {
    let content_type = media::content_type(&call.headers).unwrap_or_default();
    let format = EmbeddedFormat::of_media_type(&content_type).ok_or_else(|| {
        let example = EmbeddedFormat::Json.media_type();
        RestError::new(415, format!("Unsupported Media Type: name the records' format, as in `{example}`"))
    })?;
    media::check_content_type(&call.headers, &[format.media_type()])?;
    let body = call.read(body).await?;
    let progress = call.run(move |call, caller| {
        let request = media::parse(&body)?;
        with_writer(call, caller, &to.topic, |writer| {
            write(writer, request, format, to.partition, call.reservation())
        })
    });
    let (denial, json) = progress.await?.finish(&call).await?;
    let media_type = media::negotiate(&call.headers, &media::V2_TYPES).unwrap_or(media::V2);
    call.response(denial.unwrap_or(StatusCode::OK), media_type, json).map_err(RestError::after_write)
}

/// The status of a denial, and the body of the response.
type Report = (Option<StatusCode>, Vec<u8>);

/// Writes nothing unless every record can be encoded.
fn write(
    mut writer: Writer<'_>,
    request: Request<'_>,
    format: EmbeddedFormat,
    partition: Option<i32>,
    mut reservation: Reservation,
) -> Result<Finish<Report>, RestError> {
    let key_format = request.key_format.as_deref().map_or(Ok(format), format_named)?;
    let keys = encoding(&mut writer, KEY, key_format, request.key_schema_id, request.key_schema)?;
    let values = encoding(&mut writer, VALUE, format, request.value_schema_id, request.value_schema)?;
    let (timestamp_ms, mut encoded) = (now_ms(), Vec::with_capacity(request.records.0.len()));
    let (mut payload_bytes, mut other_bytes, mut reserved_bytes) = (0, 0, 0);
    for (index, record) in request.records.0.into_iter().enumerate() {
        writer.check_partition(record.partition)?;
        let record = EncodedRecord {
            partition: partition.or(record.partition),
            timestamp_ms,
            key: encode(&mut writer, keys.as_ref(), KEY, record.key, index)?,
            value: encode(&mut writer, values.as_ref(), VALUE, record.value, index)?,
            headers: encode_headers(record.headers, &mut writer.converter).map_err(|it| locate(it, index))?,
        };
        // A schema's defaults can make records much larger than their JSON.
        payload_bytes += record.payload_bytes();
        other_bytes += RECORD_BYTES + record.header_bytes();
        if payload_bytes > BODY_BYTES_MAX {
            return Err(RestError::new(413, format!("the records exceed {} MiB", BODY_BYTES_MAX >> 20)));
        }
        if payload_bytes + other_bytes > reserved_bytes {
            reserved_bytes = (payload_bytes + other_bytes).next_multiple_of(RESERVATION_STEP_BYTES);
            reservation.resize(reserved_bytes)?;
        }
        encoded.push(record);
    }
    encoded.into_iter().for_each(|record| writer.push(&record));
    let [key_schema_id, value_schema_id] = [keys, values].map(|it| Some(it?.schema()?.label.id));
    Ok(Box::new(move |producer| {
        let _held = reservation;
        let offsets = iter::from_fn(|| producer.next_outcome()).map(Offset::of).collect();
        let produced = Produced { offsets, key_schema_id, value_schema_id };
        (produced.offsets.iter().find_map(|it| it.denial), media::to_json(&produced))
    }))
}

fn encode<'a>(
    writer: &mut Writer<'_>,
    encoding: Option<&Encoding>,
    part: &str,
    json: Option<&'a RawValue>,
    index: usize,
) -> Result<Payload<'a>, RestError> {
    match encoding {
        Some(encoding) => encoding.encode(part, json, &mut writer.converter).map_err(|it| locate(it, index)),
        None if json.is_none() => Ok(None),
        None => {
            let code = if part == KEY { NO_KEY_SCHEMA } else { NO_VALUE_SCHEMA };
            Err(RestError::new(code, format!("{part}s need `{part}_schema` or `{part}_schema_id`")))
        }
    }
}

fn locate(error: RestError, index: usize) -> RestError {
    RestError::new(error.error_code, format!("{} (record {index})", error.message))
}

/// `None` if the format needs a schema and the request has none.
fn encoding(
    writer: &mut Writer<'_>,
    part: &'static str,
    embedded: EmbeddedFormat,
    id: Option<i32>,
    text: Option<String>,
) -> Result<Option<Encoding>, RestError> {
    let EmbeddedFormat::Schema(format) = embedded else {
        // Generated clients send the zero values of the fields that they do not use.
        if id.is_some_and(|it| it > 0) || text.is_some_and(|it| !it.is_empty()) {
            let why = format!("the {part}s have a schema, but their format, {}, uses none", embedded.name());
            return Err(RestError::new(422, why));
        }
        return Ok(Encoding::of(embedded));
    };
    let by_text = text.map(|text| SchemaChoice::Text(SchemaText { format, text, ..SchemaText::default() }));
    let Some(choice) = id.map(SchemaChoice::Id).or(by_text) else { return Ok(None) };
    let (format, strategy) = (Some(embedded), Strategy::Topic);
    writer.resolve(&SchemaRequest { part, format, subject: None, strategy, choice }).map(Some)
}

impl Offset {
    fn of(outcome: Result<Appended, ProduceError>) -> Self {
        let error = match outcome {
            Ok(it) => {
                return Self { partition: Some(it.partition), offset: Some(it.offset), ..Self::default() };
            }
            Err(error) => error,
        };
        let code = if error.code.is_retriable() { RETRIABLE } else { KAFKA_FAILED };
        let error = RestError::from(error);
        let denial = Some(error.status()).filter(|it| matches!(it.as_u16(), 401 | 403));
        let error_code = Some(if denial.is_some() { error.error_code } else { code });
        Self { error_code, error: Some(error.message), denial, ..Self::default() }
    }
}

//! `POST /topics/{topic}`. The content type names the format of all records.

use std::iter;

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::Response;
use client::admin::transactions::now_ms;
use client::producer::{Appended, ProduceError};
use client::schemas::{SchemaChoice, SchemaText};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::encoding::{EncodedRecord, Encoding, Header, KEY, VALUE, encode_headers, format_named};
use super::json_text::Records;
use super::writer::{SchemaRequest, Strategy, Writer, with_writer};
use crate::rest::call::{BODY_BYTES_MAX, Call, Path};
use crate::rest::error::{KAFKA_FAILED, RETRIABLE, RestError};
use crate::rest::media::{self, EmbeddedFormat, lenient};

const NO_KEY_SCHEMA: u32 = 42201;
const NO_VALUE_SCHEMA: u32 = 42202;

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
    headers: Option<Vec<Header<'a>>>,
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
    let written = call.run(move |_, caller| {
        let request = media::parse(&body)?;
        let produced = with_writer(caller, &to.topic, |writer| write(writer, request, format, to.partition))?;
        Ok((produced.offsets.iter().find_map(|it| it.denial), media::to_json(&produced)))
    });
    let (denial, json) = written.await?;
    let media_type = media::negotiate(&call.headers, &media::V2_TYPES).unwrap_or(media::V2);
    call.response(denial.unwrap_or(StatusCode::OK), media_type, json).map_err(RestError::after_write)
}

/// Writes nothing unless every record can be encoded.
fn write(
    mut writer: Writer<'_>,
    request: Request<'_>,
    format: EmbeddedFormat,
    partition: Option<i32>,
) -> Result<Produced, RestError> {
    let key_format = request.key_format.as_deref().map_or(Ok(format), format_named)?;
    let keys = encoding(&mut writer, KEY, key_format, request.key_schema_id, request.key_schema)?;
    let values = encoding(&mut writer, VALUE, format, request.value_schema_id, request.value_schema)?;
    let (timestamp_ms, mut encoded, mut bytes) = (now_ms(), Vec::new(), 0);
    for (index, record) in request.records.0.into_iter().enumerate() {
        let locate =
            |it: RestError| RestError::new(it.error_code, format!("{} (record {index})", it.message));
        let encode = |encoding: &Option<Encoding>, part, json: Option<_>, missing| match encoding {
            Some(encoding) => encoding.encode(part, json).map_err(locate),
            None if json.is_none() => Ok(None),
            None => {
                Err(RestError::new(missing, format!("{part}s need `{part}_schema` or `{part}_schema_id`")))
            }
        };
        let record = EncodedRecord {
            partition: partition.or(record.partition),
            timestamp_ms,
            key: encode(&keys, KEY, record.key, NO_KEY_SCHEMA)?,
            value: encode(&values, VALUE, record.value, NO_VALUE_SCHEMA)?,
            headers: encode_headers(record.headers).map_err(locate)?,
        };
        writer.check_partition(record.partition)?;
        // A schema's defaults can make records much larger than their JSON.
        bytes += record.payload_bytes();
        if bytes > BODY_BYTES_MAX {
            return Err(RestError::new(413, format!("the records exceed {} MiB", BODY_BYTES_MAX >> 20)));
        }
        encoded.push(record);
    }
    encoded.into_iter().for_each(|record| writer.push(&record));
    writer.flush();
    let offsets = iter::from_fn(|| writer.producer.next_outcome()).map(Offset::of).collect();
    let id = |encoding: Option<Encoding>| Some(encoding?.schema()?.encoder.registered().id);
    Ok(Produced { offsets, key_schema_id: id(keys), value_schema_id: id(values) })
}

/// `None` if the format needs a schema and the request has none.
fn encoding(
    writer: &mut Writer<'_>,
    part: &'static str,
    embedded: EmbeddedFormat,
    id: Option<i32>,
    text: Option<String>,
) -> Result<Option<Encoding>, RestError> {
    let EmbeddedFormat::Schema(format) = embedded else { return Ok(Encoding::of(embedded)) };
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

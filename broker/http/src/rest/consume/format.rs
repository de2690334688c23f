//! Writes a consumed record as one line of JSON.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::Client;
use client::fetch::Consumed;
use client::schemas::RegistryError;
use protocol::records::record::Record;
use schema::framing::Part;
use serde::de::IgnoredAny;
use serde_json::json;

use crate::rest::call::Call;
use crate::rest::converter::{Converter, Schemas};
use crate::rest::error::{RETRIABLE, RestError};
use crate::rest::media::EmbeddedFormat;

const UNDECODABLE: u32 = 40801;
/// A record's JSON can be many times its size.
pub(super) const RECORD_BYTES_MAX: usize = 64 << 20;

#[derive(Clone, Copy)]
pub(super) struct RecordFormat {
    pub(super) key: EmbeddedFormat,
    pub(super) value: EmbeddedFormat,
    pub(super) has_headers: bool,
    pub(super) has_timestamp: bool,
}

pub(super) struct RecordWriter {
    format: RecordFormat,
    schemas: Schemas,
}

impl RecordWriter {
    pub(super) fn new(call: &Call, format: RecordFormat) -> Self {
        Self { format, schemas: Schemas::new(call) }
    }

    /// Call after each page.
    pub(super) fn trim(&mut self, call: &Call) {
        self.schemas.trim(call);
    }

    pub(super) fn write(
        &mut self,
        client: &mut Client,
        converter: &mut Converter,
        topic: &str,
        consumed: &Consumed<'_>,
    ) -> Result<String, RestError> {
        let Consumed { partition, offset, timestamp, record, .. } = consumed;
        let locate = |what: &str, RestError { error_code, message, .. }| {
            RestError::new(
                error_code,
                format!("cannot decode the {what} at offset {offset} of {topic} [{partition}]: {message}"),
            )
        };
        let mut embed = |part: Part| {
            self.embed(client, converter, topic, record, part).map_err(|it| locate(part.name(), it))
        };
        let (key, value) = (embed(Part::Key)?, embed(Part::Value)?);
        let mut rest = format!(r#","partition":{partition},"offset":{offset}"#);
        if self.format.has_timestamp {
            rest += &format!(r#","timestamp":{timestamp}"#);
        }
        if self.format.has_headers {
            write_headers(record, &mut rest);
        }
        // In one allocation, because a growing string would copy a large value again.
        let name = json!(topic).to_string();
        let line = [r#"{"topic":"#, &name, r#","key":"#, &key, r#","value":"#, &value, &rest, "}"].concat();
        if line.len() > RECORD_BYTES_MAX {
            return Err(locate(
                "record",
                undecodable(format!("its JSON exceeds {} MiB", RECORD_BYTES_MAX >> 20)),
            ));
        }
        Ok(line)
    }

    fn embed(
        &mut self,
        client: &mut Client,
        converter: &mut Converter,
        topic: &str,
        record: &Record<'_>,
        part: Part,
    ) -> Result<String, RestError> {
        let (format, bytes) = match part {
            Part::Key => (self.format.key, record.key),
            Part::Value => (self.format.value, record.value),
        };
        let Some(bytes) = bytes else { return Ok("null".to_owned()) };
        match format {
            EmbeddedFormat::Binary => Ok(["\"", &STANDARD.encode(bytes), "\""].concat()),
            EmbeddedFormat::String => Ok(json!(str::from_utf8(bytes).map_err(undecodable)?).to_string()),
            EmbeddedFormat::Json => embed_json(bytes),
            EmbeddedFormat::Schema(_) => {
                let header = record.headers().filter(|it| it.key == part.header_name().as_bytes()).last();
                let subject = format!("{topic}-{}", part.name());
                let header = header.and_then(|it| it.value);
                let loaded = self
                    .schemas
                    .load(converter, |codec, gate| codec.decoder(client, &subject, bytes, header, gate));
                let decoder = loaded?.map_err(registry_failure)?;
                converter
                    .run(bytes.len(), &|until| decoder.decode(until))?
                    .map(|it| it.json)
                    .map_err(undecodable)
            }
        }
    }
}

pub(super) fn undecodable(why: impl ToString) -> RestError {
    RestError::new(UNDECODABLE, why.to_string())
}

/// Stops early once the line is too long.
fn write_headers(record: &Record<'_>, line: &mut String) {
    *line += r#","headers":["#;
    for (index, header) in record.headers().enumerate() {
        if line.len() > RECORD_BYTES_MAX {
            break;
        }
        let header =
            json!({ "name": header.key_text(), "value": header.value.map(|it| STANDARD.encode(it)) });
        *line += &format!("{}{header}", if index > 0 { "," } else { "" });
    }
    line.push(']');
}

/// Keeps the order of keys and the digits of numbers.
fn embed_json(bytes: &[u8]) -> Result<String, RestError> {
    let text = json::text::decode(if bytes.is_empty() { b"null" } else { bytes }).map_err(|why| {
        undecodable(format!("invalid JSON: it is not valid {} at {}", why.encoding, why.at))
    })?;
    serde_json::from_str::<IgnoredAny>(&text).map_err(|why| undecodable(format!("invalid JSON: {why}")))?;
    // Valid JSON has line breaks only between tokens.
    Ok(text.trim_ascii().replace(['\r', '\n'], ""))
}

/// A client may skip a record that is undecodable, so an outage or a denial must not look like one.
fn registry_failure(error: RegistryError) -> RestError {
    match error {
        RegistryError::Client(error) => error.into(),
        RegistryError::Rejected { status: 403, code, message } => {
            RestError::new(code.unsigned_abs(), message)
        }
        RegistryError::Rejected { status: 500.., message, .. } => RestError::new(RETRIABLE, message),
        error => undecodable(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_embedded_on_one_line_with_its_order_and_digits() {
        assert_eq!(
            embed_json(b"\xef\xbb\xbf{\"b\":1.50,\r\n\"a\":\"\\n\"}\n").unwrap(),
            r#"{"b":1.50,"a":"\n"}"#
        );
        let reserved = json::testing::stack_overflow();
        assert_eq!(embed_json(reserved.as_bytes()).unwrap(), reserved);
        for invalid in [&b"1,\"offset\":7"[..], b"\"a\nb\"", b"\"\xff\"", &[b'['; 100_000]] {
            assert_eq!(embed_json(invalid).unwrap_err().error_code, UNDECODABLE);
        }
    }
}

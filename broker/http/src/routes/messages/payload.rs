//! Converts between the bytes of records and the text of JSON.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::deserializer::{Content, Decode, Decoding, decode_header};
use json::text::is_formula;
use protocol::records::batch::BatchView;
use protocol::records::record::Record;
use schema::framing::Part;

use super::model::{DecodedPayload, Encoding, Message, MessageHeader, MessageRow, Payload};
use crate::error::ApiError;

/// The space for all headers of a message, unless a single value may be larger.
const HEADERS_BYTES_MIN: usize = 64 << 10;
const HEADERS_MAX: usize = 1_000;
/// About what the field names of a payload, and the other fields of a message, take in JSON.
const PAYLOAD_OVERHEAD_BYTES: usize = 64;
const MESSAGE_OVERHEAD_BYTES: usize = 192;

impl Encoding {
    /// `name` is that of the parameter, for the error message.
    pub(super) fn decode(self, name: &str, data: String) -> Result<Vec<u8>, ApiError> {
        match self {
            Self::Text => Ok(data.into_bytes()),
            Self::Base64 => STANDARD
                .decode(data)
                .map_err(|error| ApiError::bad_request(format!("`{name}` is not base64: {error}"))),
        }
    }
}

impl Payload {
    fn of(bytes: &[u8], bytes_max: usize) -> Self {
        let (size, len) = (bytes.len(), bytes.len().min(bytes_max));
        let (encoding, data) = match str::from_utf8(bytes) {
            Ok(text) => {
                let end = (0..=len).rfind(|end| text.is_char_boundary(*end)).unwrap_or(0);
                (Encoding::Text, text[..end].to_owned())
            }
            Err(_) => (Encoding::Base64, STANDARD.encode(&bytes[..len])),
        };
        Self { encoding, data, size, is_truncated: len < size }
    }

    /// A binary number can be valid UTF-8, but programs that read CSV drop or refuse its NUL bytes. Text
    /// that resembles a formula would get an apostrophe, which suits only people.
    fn for_csv(self, is_for_people: bool) -> Self {
        let would_change = self.encoding == Encoding::Text && !is_for_people && is_formula(&self.data);
        match would_change || self.data.contains('\0') {
            true => Self { encoding: Encoding::Base64, data: STANDARD.encode(&self.data), ..self },
            false => self,
        }
    }
}

impl DecodedPayload {
    fn of(Decoding { schema_id, content, .. }: Decoding, bytes_max: usize) -> Self {
        let payload = |text: String| Some(Payload::of(text.as_bytes(), bytes_max));
        let (json, text, error) = match content {
            Ok(Content::Json(json)) => (payload(json), None, None),
            Ok(Content::Text(text)) => (None, payload(text), None),
            Err(why) => (None, None, Some(why)),
        };
        Self { schema_id: schema_id.map(|id| id.to_string()), json, text, error }
    }
}

impl Message {
    pub(super) fn of(
        partition: i32,
        batch: &BatchView<'_>,
        record: &Record<'_>,
        value_bytes: usize,
        decode: Decode<'_>,
        decodes_headers: bool,
    ) -> Self {
        Self {
            partition,
            offset: batch.offset_of(record),
            timestamp_ms: Some(batch.timestamp_of(record)).filter(|it| *it >= 0),
            is_log_append_time: batch.has_log_append_time(),
            key: record.key.map(|key| Payload::of(key, value_bytes)),
            value: record.value.map(|value| Payload::of(value, value_bytes)),
            decoded_key: decode(record, Part::Key).map(|it| DecodedPayload::of(it, value_bytes)),
            decoded_value: decode(record, Part::Value).map(|it| DecodedPayload::of(it, value_bytes)),
            headers: headers(record, value_bytes, decodes_headers),
            header_count: record.headers().len(),
            compression: batch.codec().unwrap_or_default().name(),
            is_transactional: batch.is_transactional(),
            producer_id: batch.has_producer_id().then(|| batch.producer_id().to_string()),
        }
    }

    /// Estimates the size in a response.
    pub(super) fn bytes(&self) -> usize {
        let headers = self.headers.iter().flat_map(|it| [Some(&it.key), it.value.as_ref()]);
        let decoded = self
            .decoded_key
            .iter()
            .chain(&self.decoded_value)
            .map(|it| it.json.as_ref().or(it.text.as_ref()));
        let payloads =
            [self.key.as_ref(), self.value.as_ref()].into_iter().chain(decoded).chain(headers).flatten();
        MESSAGE_OVERHEAD_BYTES + payloads.map(|it| PAYLOAD_OVERHEAD_BYTES + it.data.len()).sum::<usize>()
    }
}

impl MessageRow {
    pub(super) fn of(message: Message, is_for_people: bool) -> Self {
        let for_csv = |payload: Payload| payload.for_csv(is_for_people);
        let Message { partition, offset, timestamp_ms, key, value, headers, header_count, .. } = message;
        let cells = |bytes: Option<Payload>, decoded| match decoded {
            Some(DecodedPayload { json, text, error, .. }) => (json.or(text).or(bytes).map(for_csv), error),
            None => (bytes.map(for_csv), None),
        };
        let (key, key_error) = cells(key, message.decoded_key);
        let (value, value_error) = cells(value, message.decoded_value);
        Self {
            partition,
            offset,
            timestamp_ms,
            is_truncated: key.iter().chain(&value).any(|it| it.is_truncated) || headers.len() < header_count,
            key_encoding: key.as_ref().map(|it| it.encoding),
            key_size: key.as_ref().map(|it| it.size),
            key: key.map(|it| it.data),
            value_encoding: value.as_ref().map(|it| it.encoding),
            value_size: value.as_ref().map(|it| it.size),
            value: value.map(|it| it.data),
            headers,
            key_error,
            value_error,
        }
    }
}

fn headers(record: &Record<'_>, value_bytes: usize, decodes: bool) -> Vec<MessageHeader> {
    let (mut headers, mut bytes) = (Vec::new(), 0);
    for header in record.headers().take(HEADERS_MAX) {
        if bytes >= value_bytes.max(HEADERS_BYTES_MIN) {
            break;
        }
        let (key, value) =
            (Payload::of(header.key, value_bytes), header.value.map(|it| Payload::of(it, value_bytes)));
        bytes += key.data.len() + value.as_ref().map_or(0, |it| it.data.len());
        let decoded_value = header.value.filter(|_| decodes).and_then(|it| decode_header(header.key, it));
        headers.push(MessageHeader { key, value, decoded_value });
    }
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_text_only_if_all_are_valid_and_characters_stay_whole() {
        for (bytes, bytes_max, encoding, data, is_truncated) in [
            (&b""[..], 4, Encoding::Text, "", false),
            ("aé".as_bytes(), 3, Encoding::Text, "aé", false),
            ("aé".as_bytes(), 2, Encoding::Text, "a", true),
            (b"abc\xff", 4, Encoding::Base64, "YWJj/w==", false),
            (b"abc\xff", 3, Encoding::Base64, "YWJj", true),
        ] {
            let expected = Payload { encoding, data: data.to_owned(), size: bytes.len(), is_truncated };
            assert_eq!(Payload::of(bytes, bytes_max), expected);
        }
    }
}

//! A record and its metadata as one line of JSON, in the format of kcat's `-J`. `consume -J` writes it and
//! `produce --json` reads it.
//!
//! Bytes that are not valid UTF-8 become `{"base64": "..."}`, so that the round trip is lossless.

use json::Literal;
use serde::ser::{SerializeMap, SerializeSeq};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

mod base64;
mod headers;

/// A consumed record.
#[derive(Serialize)]
pub(crate) struct Envelope<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    /// The timestamp type: `create` or `logappend`.
    pub(crate) tstype: &'static str,
    pub(crate) ts: i64,
    /// The ID of the broker that served the record.
    pub(crate) broker: i32,
    /// Present in a share group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) delivery_count: Option<i16>,
    #[serde(skip_serializing_if = "Headers::is_empty")]
    pub(crate) headers: Headers<'a>,
    pub(crate) key: Text<'a>,
    pub(crate) payload: Text<'a>,
}

/// Serialized as a flat list of alternating names and values, as in kcat, because names may repeat.
pub(crate) struct Headers<'a>(pub(crate) Vec<(&'a [u8], Option<&'a [u8]>)>);

impl Headers<'_> {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Serialize for Headers<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut sequence = serializer.serialize_seq(Some(self.0.len() * 2))?;
        for (name, value) in &self.0 {
            sequence.serialize_element(&Text(Some(name)))?;
            sequence.serialize_element(&Text(*value))?;
        }
        sequence.end()
    }
}

/// Bytes that are serialized as a string if they are valid UTF-8, and as Base64 otherwise.
pub(crate) struct Text<'a>(pub(crate) Option<&'a [u8]>);

impl Serialize for Text<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Some(bytes) = self.0 else { return serializer.serialize_none() };
        match std::str::from_utf8(bytes) {
            Ok(text) => serializer.serialize_str(text),
            Err(_) => {
                let mut map = serializer.serialize_map(Some(1))?;
                map.serialize_entry(BASE64, &base64::encode(bytes))?;
                map.end()
            }
        }
    }
}

const BASE64: &str = "base64";

/// A record to be produced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ProducerRecord {
    pub(crate) partition: Option<i32>,
    /// Whether the record was consumed from a topic, whose partition `partition` is.
    pub(crate) is_copy: bool,
    pub(crate) timestamp: Option<i64>,
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) payload: Option<Vec<u8>>,
    /// Whether the payload is null only because the JSON has no such field.
    pub(crate) omits_payload: bool,
    pub(crate) headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

/// The JSON accepted by `produce --json`. Fields such as topic and offset describe where the record came
/// from, and are not sent.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonRecord {
    #[serde(default)]
    partition: Option<i32>,
    #[serde(default, alias = "timestamp")]
    ts: Option<i64>,
    #[serde(default)]
    key: Literal,
    #[serde(default, alias = "value", deserialize_with = "present")]
    payload: Option<Literal>,
    #[serde(default)]
    headers: headers::JsonHeaders,
    #[serde(default, rename = "topic")]
    _topic: Literal,
    #[serde(default)]
    offset: Literal,
    #[serde(default, rename = "tstype")]
    _tstype: Literal,
    #[serde(default, rename = "broker")]
    _broker: Literal,
    #[serde(default, rename = "delivery_count")]
    _delivery_count: Literal,
}

impl ProducerRecord {
    /// Parses one line of JSON.
    pub(crate) fn from_json(line: &[u8]) -> Result<Self, String> {
        if !line.trim_ascii_start().starts_with(b"{") {
            return Err("expected a JSON object on each line, as `consume -J` writes them".to_owned());
        }
        let parsed: JsonRecord =
            serde_json::from_slice(line).map_err(|error| describe_parse_error(&error))?;
        let headers = parsed.headers.0.iter().map(|(name, value)| {
            let name = bytes(name, "headers").ok().flatten().ok_or("headers: a name is not a string")?;
            Ok((name, bytes(value, "headers")?))
        });
        Ok(Self {
            partition: parsed.partition,
            is_copy: !parsed.offset.0.is_null(),
            timestamp: parsed.ts.filter(|timestamp| *timestamp >= 0),
            key: bytes(&parsed.key.0, "key")?,
            omits_payload: parsed.payload.is_none(),
            payload: bytes(&parsed.payload.unwrap_or_default().0, "payload")?,
            headers: headers.collect::<Result<_, String>>()?,
        })
    }
}

/// Tells null from an absent field.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Literal>, D::Error> {
    Literal::deserialize(deserializer).map(Some)
}

/// Describes a parse error with its column. The caller adds the line number.
fn describe_parse_error(error: &serde_json::Error) -> String {
    if error.is_eof() {
        return "the JSON object does not end where the line does".to_owned();
    }
    let message = error.to_string();
    let suffix = format!(" at line {} column {}", error.line(), error.column());
    let message = message.strip_suffix(&suffix).unwrap_or(&message);
    let advice =
        if message.starts_with("unknown field") { "; to send each line as it is, omit --json" } else { "" };
    format!("{message} at column {}{advice}", error.column())
}

fn bytes(value: &Value, field: &str) -> Result<Option<Vec<u8>>, String> {
    let invalid = || {
        format!(
            "{field}: expected text, null or {{\"base64\": \"...\"}}; quote other values with jq's `tojson`"
        )
    };
    match value {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text.clone().into_bytes())),
        Value::Object(map) if map.len() == 1 => {
            let text = map.get(BASE64).and_then(Value::as_str).ok_or_else(invalid)?;
            base64::decode(text).map(Some).ok_or_else(|| format!("{field}: not base64"))
        }
        _ => Err(invalid()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn envelope<'a>(key: Option<&'a [u8]>, payload: Option<&'a [u8]>) -> Envelope<'a> {
        Envelope {
            topic: "orders",
            partition: 3,
            offset: 42,
            tstype: "create",
            ts: 1_700_000_000_000,
            broker: 1,
            delivery_count: None,
            headers: Headers(Vec::new()),
            key: Text(key),
            payload: Text(payload),
        }
    }

    #[test]
    fn json_matches_kcat() {
        let text = serde_json::to_string(&envelope(None, Some(b"hello \"you\""))).unwrap();
        let expected = r#"{"topic":"orders","partition":3,"offset":42,"tstype":"create","ts":1700000000000,"broker":1,"key":null,"payload":"hello \"you\""}"#;
        assert_eq!(text, expected);
    }

    #[test]
    fn arbitrary_bytes_round_trip() {
        let binary: &[u8] = &[0xff, 0, b'x', 0xc3, 0x28];
        let pairs: [(&[u8], Option<&[u8]>); 3] = [(b"a", Some(b"1")), (b"a", None), (binary, Some(binary))];
        let line = serde_json::to_vec(&Envelope {
            delivery_count: Some(2),
            headers: Headers(pairs.to_vec()),
            ..envelope(Some("schlüssel".as_bytes()), Some(binary))
        });
        let record = ProducerRecord::from_json(&line.unwrap()).unwrap();
        let headers = pairs.map(|(name, value)| (name.to_vec(), value.map(<[u8]>::to_vec)));
        assert_eq!(
            record,
            ProducerRecord {
                partition: Some(3),
                is_copy: true,
                timestamp: Some(1_700_000_000_000),
                key: Some("schlüssel".as_bytes().to_vec()),
                payload: Some(binary.to_vec()),
                omits_payload: false,
                headers: headers.to_vec(),
            }
        );
    }

    #[test]
    fn absent_fields_stay_unset() {
        let is =
            |line: &str, record| assert_eq!(ProducerRecord::from_json(line.as_bytes()), Ok(record), "{line}");
        is("{}", ProducerRecord { omits_payload: true, ..ProducerRecord::default() });
        is(r#"{"payload":null}"#, ProducerRecord::default());
        is(r#"{"payload":""}"#, ProducerRecord { payload: Some(Vec::new()), ..ProducerRecord::default() });
        is(
            r#"{"value":"v","ts":-1}"#,
            ProducerRecord { payload: Some(b"v".to_vec()), ..ProducerRecord::default() },
        );
    }

    #[test]
    fn headers_of_other_tools_keep_their_order_and_duplicates() {
        let headers = |json: &str| ProducerRecord::from_json(format!(r#"{{"headers":{json}}}"#).as_bytes());
        let expected = headers(r#"["b","1","a",null,"b","2"]"#).unwrap();
        assert_eq!(expected.headers.len(), 3);
        assert_eq!(headers(r#"{"b":"1","a":null,"b":"2"}"#).unwrap(), expected);
        let rpk = r#"[{"key":"b","value":"1"},{"key":"a"},{"key":"b","value":"2"}]"#;
        assert_eq!(headers(rpk).unwrap(), expected);
        assert_eq!(headers("null").unwrap().headers, []);
        assert!(headers(r#"[{"key":"a","valeu":"1"}]"#).is_err());
    }

    #[test]
    fn invalid_input_is_described() {
        let fails = |line: &str, with: &str| {
            let error = ProducerRecord::from_json(line.as_bytes()).unwrap_err();
            assert!(error.contains(with), "{line}: {error}");
        };
        fails(r#"{"paylod":"v"}"#, "paylod");
        fails(r#"{"payload":{"a":1}}"#, "payload: expected text");
        fails(r#"{"item":7}"#, "omit --json");
        fails(r#"{"key":7}"#, "key: expected text");
        fails(r#"{"key":{"base64":"%"}}"#, "key: not base64");
        fails(r#"{"headers":["a"]}"#, "without a value");
        fails(r#"{"headers":[1,"a"]}"#, "not a string");
        fails("hello", "expected a JSON object on each line");
        fails("[", "expected a JSON object on each line");
        fails("{", "does not end where the line does");
        fails(r#"{"key":"a",}"#, "trailing comma at column 12");
    }
}

//! Protobuf's JSON mapping.

use std::io;

use prost::Message as _;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};
use serde::Serialize as _;
use serde_json::ser::{CharEscape, CompactFormatter, Formatter, Serializer};

use crate::error::PayloadError;
use crate::json_text::Json;

pub(super) fn encode(descriptor: MessageDescriptor, json: &str) -> Result<Vec<u8>, PayloadError> {
    let mut json = Json::parse(json, DEPTH_MAX).map_err(PayloadError::new)?;
    normalize(&descriptor, &mut json);
    let text = json.to_string();
    let mut track = serde_path_to_error::Track::new();
    let message = json::from_str_with(&text, |parser| {
        DynamicMessage::deserialize(descriptor, serde_path_to_error::Deserializer::new(parser, &mut track))
    });
    message.map(|message| message.encode_to_vec()).map_err(|error| {
        // The root is printed as a dot.
        let (path, reason) = (track.path().to_string(), error.to_string());
        // The position is not one in the caller's text.
        let reason = reason.rsplit_once(" at line ").map_or(&*reason, |(reason, _)| reason);
        PayloadError { field: excerpt(path.trim_matches('.')), reason: excerpt(reason) }
    })
}

pub(super) fn decode(descriptor: &MessageDescriptor, payload: &[u8]) -> Result<String, PayloadError> {
    let message = DynamicMessage::decode(descriptor.clone(), payload);
    let message = message.map_err(|error| PayloadError::new(error.to_string()))?;
    let mut serializer = Serializer::with_formatter(Vec::new(), BoundedFormatter::default());
    message.serialize(&mut serializer).map_err(|error| PayloadError::new(excerpt(&error.to_string())))?;
    let text = String::from_utf8(serializer.into_inner()).expect("JSON is UTF-8");
    let mut json = Json::parse(&text, DEPTH_MAX).map_err(PayloadError::new)?;
    normalize(descriptor, &mut json);
    Ok(json.to_string())
}

/// Sorts maps, which the library writes in random order, and replaces a null list with an empty one, because
/// the library panics on a null list of `google.protobuf.Value`.
fn normalize(message: &MessageDescriptor, json: &mut Json) {
    match (message.full_name(), json) {
        ("google.protobuf.Struct" | "google.protobuf.Value" | "google.protobuf.ListValue", _) => {}
        (_, Json::Array(items)) => items.iter_mut().for_each(|item| normalize(message, item)),
        ("google.protobuf.Any", json) => {
            let name = json.get("@type").and_then(|url| url.as_str()?.rsplit('/').next());
            match (name.and_then(|name| message.parent_pool().get_message_by_name(name)), json) {
                (Some(packed), Json::Object(members)) if packed == *message => {
                    members.iter_mut().for_each(|(_, value)| normalize(message, value));
                }
                (Some(packed), json) => normalize(&packed, json),
                (None, _) => {}
            }
        }
        (_, Json::Object(members)) => {
            members.iter_mut().for_each(|(key, value)| normalize_field(message, key, value))
        }
        _ => {}
    }
}

fn normalize_field(message: &MessageDescriptor, key: &str, value: &mut Json) {
    let field = message.get_field_by_json_name(key).or_else(|| message.get_field_by_name(key));
    let extension = || message.get_extension_by_json_name(key).map(|it| (it.kind(), it.is_list(), false));
    let Some((kind, is_list, is_map)) =
        field.map(|it| (it.kind(), it.is_list(), it.is_map())).or_else(extension)
    else {
        return;
    };
    match (kind, value) {
        (_, value @ Json::Null) if is_list => *value = Json::Array(Vec::new()),
        (_, value @ Json::Null) if is_map => *value = Json::Object(Vec::new()),
        (Kind::Message(entry), Json::Object(members)) if is_map => {
            members.sort_by(|a, b| a.0.cmp(&b.0));
            if let Kind::Message(nested) = entry.map_entry_value_field().kind() {
                members.iter_mut().for_each(|(_, value)| normalize(&nested, value));
            }
        }
        (Kind::Message(nested), value) => normalize(&nested, value),
        _ => {}
    }
}

/// The library's errors quote the input in full.
fn excerpt(text: &str) -> String {
    text.chars().take(300).map(|it| if it.is_control() { char::REPLACEMENT_CHARACTER } else { it }).collect()
}

/// Stops the serializer, which unpacks nested `Any` values to any depth, and repeats names of any length.
#[derive(Default)]
struct BoundedFormatter {
    depth: usize,
    string_bytes: usize,
}

impl BoundedFormatter {
    fn count(&mut self, bytes: usize) -> io::Result<()> {
        self.string_bytes += bytes;
        if self.string_bytes > STRING_BYTES_MAX {
            return Err(io::Error::other(format!("the JSON exceeds {STRING_BYTES_MAX} bytes")));
        }
        Ok(())
    }
}

impl Formatter for BoundedFormatter {
    fn begin_object<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(io::Error::other(format!("nested more than {DEPTH_MAX} levels deep")));
        }
        writer.write_all(b"{")
    }

    fn end_object<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.depth -= 1;
        writer.write_all(b"}")
    }

    fn write_string_fragment<W: ?Sized + io::Write>(&mut self, writer: &mut W, text: &str) -> io::Result<()> {
        self.count(text.len())?;
        writer.write_all(text.as_bytes())
    }

    fn write_char_escape<W: ?Sized + io::Write>(
        &mut self,
        writer: &mut W,
        escape: CharEscape,
    ) -> io::Result<()> {
        self.count(2)?;
        CompactFormatter.write_char_escape(writer, escape)
    }
}

/// The nesting of arrays and objects. The library needs up to 20 KiB of stack for each level.
const DEPTH_MAX: usize = 50;
const STRING_BYTES_MAX: usize = 64 << 20;

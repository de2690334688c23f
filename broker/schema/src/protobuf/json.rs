//! Protobuf's JSON mapping.

use std::io;

use prost::Message as _;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};
use serde::Serialize as _;
use serde_json::ser::{CharEscape, CompactFormatter, Formatter, Serializer};

use crate::error::PayloadError;
use crate::json_text::Json;

pub(super) fn encode(descriptor: MessageDescriptor, json: &str) -> Result<Vec<u8>, PayloadError> {
    Json::parse(json, DEPTH_MAX).map_err(PayloadError::new)?;
    let mut parser = serde_json::Deserializer::from_str(json.trim_start_matches('\u{feff}'));
    let mut track = serde_path_to_error::Track::new();
    let message = DynamicMessage::deserialize(
        descriptor,
        serde_path_to_error::Deserializer::new(&mut parser, &mut track),
    );
    message.map(|message| message.encode_to_vec()).map_err(|error| {
        // The root is printed as a dot.
        let path = track.path().to_string();
        PayloadError { field: excerpt(path.trim_matches('.')), reason: excerpt(&error.to_string()) }
    })
}

pub(super) fn decode(descriptor: &MessageDescriptor, payload: &[u8]) -> Result<String, PayloadError> {
    let message = DynamicMessage::decode(descriptor.clone(), payload);
    let message = message.map_err(|error| PayloadError::new(error.to_string()))?;
    let mut serializer = Serializer::with_formatter(Vec::new(), BoundedFormatter::default());
    message.serialize(&mut serializer).map_err(|error| PayloadError::new(excerpt(&error.to_string())))?;
    let text = String::from_utf8(serializer.into_inner()).expect("JSON is UTF-8");
    let mut json = Json::parse(&text, DEPTH_MAX).map_err(PayloadError::new)?;
    sort_maps(descriptor, &mut json);
    Ok(json.to_string())
}

/// The library writes maps in random order, but a record should always look the same.
fn sort_maps(descriptor: &MessageDescriptor, json: &mut Json) {
    match json {
        Json::Array(items) => items.iter_mut().for_each(|item| sort_maps(descriptor, item)),
        Json::Object(_) if descriptor.full_name() == "google.protobuf.Any" => json.sort_keys(),
        Json::Object(members) => {
            let value_field = descriptor.is_map_entry().then(|| descriptor.map_entry_value_field());
            if value_field.is_some() {
                members.sort_by(|a, b| a.0.cmp(&b.0));
            }
            for (key, value) in members {
                match value_field
                    .clone()
                    .or_else(|| descriptor.get_field_by_json_name(key))
                    .map(|it| it.kind())
                {
                    Some(Kind::Message(nested)) => sort_maps(&nested, value),
                    _ => value.sort_keys(),
                }
            }
        }
        _ => {}
    }
}

/// The library's errors quote the input in full.
fn excerpt(text: &str) -> String {
    text.chars().take(300).map(|it| if it.is_control() { char::REPLACEMENT_CHARACTER } else { it }).collect()
}

/// Stops the serializer, which unpacks an `Any` within an `Any` to any depth, and repeats names of any length.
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

//! Protobuf's JSON mapping.

use std::fmt::Write as _;
use std::io;

use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, SerializeOptions};
use serde::Serialize as _;
use serde_json::ser::{CharEscape, CompactFormatter, Formatter, Serializer};

use super::readable_printer::Readable;
use crate::cancellation::Cancellation;
use crate::error::PayloadError;
use crate::json_text::{Document, Item, Kind as JsonKind};
use crate::limits::{JSON_VALUES_MAX, expansion_max};
use crate::notation::Notation;

pub(super) fn parse(descriptor: &MessageDescriptor, json: &str) -> Result<DynamicMessage, PayloadError> {
    let text = normalize(descriptor, json)?;
    let mut track = serde_path_to_error::Track::new();
    let mut parser = serde_json::Deserializer::from_str(&text);
    let tracked = serde_path_to_error::Deserializer::new(&mut parser, &mut track);
    let message = DynamicMessage::deserialize(descriptor.clone(), tracked);
    message.and_then(|message| parser.end().map(|()| message)).map_err(|error| {
        // The root is printed as a dot.
        let (path, reason) = (track.path().to_string(), error.to_string());
        // The position is not one in the caller's text.
        let reason = reason.rsplit_once(" at line ").map_or(&*reason, |(reason, _)| reason);
        PayloadError { field: excerpt(path.trim_matches('.')), reason: excerpt(reason) }
    })
}

/// Writes the fields without presence even if they have their default value, as Confluent's tools do.
pub(super) fn decode(
    descriptor: &MessageDescriptor,
    payload: &[u8],
    notation: Notation,
    cancellation: &Cancellation<'_>,
) -> Result<String, PayloadError> {
    let message = DynamicMessage::decode(descriptor.clone(), payload);
    let message = message.map_err(|error| PayloadError::new(error.to_string()))?;
    let bytes_max = expansion_max(payload.len()).min(STRING_BYTES_MAX);
    let formatter = BoundedFormatter { depth: 0, values: 0, string_bytes: 0, bytes_max, cancellation };
    let mut serializer = Serializer::with_formatter(Vec::new(), formatter);
    let serialized = match notation {
        Notation::Standard => message
            .serialize_with_options(&mut serializer, &SerializeOptions::new().skip_default_fields(false)),
        Notation::Readable | Notation::Unlabeled => Readable(&message).serialize(&mut serializer),
    };
    serialized.map_err(|error| PayloadError::new(excerpt(&error.to_string())))?;
    drop(message);
    normalize(descriptor, str::from_utf8(&serializer.into_inner()).expect("JSON is UTF-8"))
}

/// Sorts maps, which the library writes in random order, and replaces a null list with an empty one, because
/// the library panics on a null list of `google.protobuf.Value`.
fn normalize(message: &MessageDescriptor, json: &str) -> Result<String, PayloadError> {
    let (document, mut out) = (Document::parse(json, DEPTH_MAX).map_err(PayloadError::new)?, String::new());
    out.reserve(json.len());
    write_message(message, document.root(), &mut out);
    Ok(out)
}

fn write_message(message: &MessageDescriptor, json: Item<'_>, out: &mut String) {
    match (message.full_name(), json.kind()) {
        ("google.protobuf.Struct" | "google.protobuf.Value" | "google.protobuf.ListValue", _) => {
            copy(json, out)
        }
        (_, JsonKind::Array) => {
            out.push('[');
            for (index, item) in json.children().enumerate() {
                out.extend((index > 0).then_some(','));
                write_message(message, item, out);
            }
            out.push(']');
        }
        ("google.protobuf.Any", JsonKind::Object) => match packed_type(message, json) {
            Some(packed) if packed == *message => {
                write_object(json.unique_members(), out, &|_, value, out| write_message(message, value, out));
            }
            Some(packed) => write_message(&packed, json, out),
            None => copy(json, out),
        },
        (_, JsonKind::Object) => {
            write_object(json.unique_members(), out, &|key, value, out| {
                write_field(message, key, value, out)
            });
        }
        _ => copy(json, out),
    }
}

fn packed_type(any: &MessageDescriptor, json: Item<'_>) -> Option<MessageDescriptor> {
    let (_, url) = json.members().filter(|(key, _)| key.string() == "@type").last()?;
    let url = (url.kind() == JsonKind::String).then(|| url.string())?;
    any.parent_pool().get_message_by_name(url.rsplit('/').next()?)
}

fn write_field(message: &MessageDescriptor, key: &str, value: Item<'_>, out: &mut String) {
    let field = message.get_field_by_json_name(key).or_else(|| message.get_field_by_name(key));
    let extension = || message.get_extension_by_json_name(key).map(|it| (it.kind(), it.is_list(), false));
    match (field.map(|it| (it.kind(), it.is_list(), it.is_map())).or_else(extension), value.kind()) {
        (Some((_, true, _)), JsonKind::Null) => out.push_str("[]"),
        (Some((_, _, true)), JsonKind::Null) => out.push_str("{}"),
        (Some((Kind::Message(entry), _, true)), JsonKind::Object) => {
            let (mut members, kind) = (value.unique_members(), entry.map_entry_value_field().kind());
            members.sort_by_cached_key(|(key, _)| key.string());
            write_object(members, out, &|_, value, out| match &kind {
                Kind::Message(nested) => write_message(nested, value, out),
                _ => copy(value, out),
            });
        }
        (Some((Kind::Message(nested), ..)), _) => write_message(&nested, value, out),
        _ => copy(value, out),
    }
}

fn write_object<'a>(
    members: Vec<(Item<'a>, Item<'a>)>,
    out: &mut String,
    write_value: &dyn Fn(&str, Item<'a>, &mut String),
) {
    out.push('{');
    for (index, (key, value)) in members.into_iter().enumerate() {
        out.extend((index > 0).then_some(','));
        copy(key, out);
        out.push(':');
        write_value(&key.string(), value, out);
    }
    out.push('}');
}

fn copy(json: Item<'_>, out: &mut String) {
    write!(out, "{json}").expect("writing to a string does not fail");
}

/// The library's errors quote the input in full.
pub(super) fn excerpt(text: &str) -> String {
    text.chars().take(300).map(|it| if it.is_control() { char::REPLACEMENT_CHARACTER } else { it }).collect()
}

/// Stops the serializer, which unpacks nested `Any` values to any depth, and repeats names of any length.
struct BoundedFormatter<'a> {
    depth: usize,
    values: usize,
    string_bytes: usize,
    bytes_max: usize,
    cancellation: &'a Cancellation<'a>,
}

impl BoundedFormatter<'_> {
    fn count(&mut self, bytes: usize) -> io::Result<()> {
        self.string_bytes += bytes;
        if self.string_bytes > self.bytes_max {
            return Err(io::Error::other(format!("the JSON exceeds {} bytes", self.bytes_max)));
        }
        self.cancellation.spend(bytes / 8).map_err(io::Error::other)
    }

    fn count_value(&mut self) -> io::Result<()> {
        self.values += 1;
        if self.values >= JSON_VALUES_MAX {
            return Err(io::Error::other(format!("the JSON has more than {JSON_VALUES_MAX} values")));
        }
        self.cancellation.spend(8).map_err(io::Error::other)
    }
}

impl Formatter for BoundedFormatter<'_> {
    fn end_object_value<W: ?Sized + io::Write>(&mut self, _: &mut W) -> io::Result<()> {
        self.count_value()
    }

    fn end_array_value<W: ?Sized + io::Write>(&mut self, _: &mut W) -> io::Result<()> {
        self.count_value()
    }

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
pub(super) const DEPTH_MAX: usize = 50;
const STRING_BYTES_MAX: usize = 64 << 20;

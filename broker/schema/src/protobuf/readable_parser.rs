//! Parses a message in the readable notation. The library parses the fields that have no added forms.

use std::str::FromStr;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use prost::Message;
use prost_reflect::prost_types::{Any, Duration, FieldMask};
use prost_reflect::{DynamicMessage, Kind, MapKey, MessageDescriptor, Value};

use super::json::{self, DEPTH_MAX, excerpt};
use super::readable::{BYTES_KEY, Form, TYPE_KEY, packed_type};
use crate::cancellation::Cancellation;
use crate::error::PayloadError;
use crate::json_text::{Document, Item, Kind as JsonKind};

type Parsed<T> = Result<T, PayloadError>;

pub(super) fn parse(
    descriptor: &MessageDescriptor,
    text: &str,
    cancellation: &Cancellation<'_>,
) -> Parsed<DynamicMessage> {
    cancellation.spend(text.len())?;
    message(descriptor, Document::parse(text, DEPTH_MAX).map_err(PayloadError::new)?.root())
}

fn message(descriptor: &MessageDescriptor, item: Item<'_>) -> Parsed<DynamicMessage> {
    let bytes = match (Form::of(descriptor), item.kind()) {
        (Form::Fields, JsonKind::Object) => return fields(descriptor, &item.unique_members()),
        (Form::Any, JsonKind::Object) => any(descriptor, item)?.encode_to_vec(),
        (Form::Time, JsonKind::Object) => time(item)?.encode_to_vec(),
        (Form::FieldMask, JsonKind::Object) => field_mask(item)?.encode_to_vec(),
        (Form::Float, _) => float(item)?.encode_to_vec(),
        _ => return json::parse(descriptor, item.text()),
    };
    DynamicMessage::decode(descriptor.clone(), &bytes[..])
        .map_err(|error| PayloadError::new(error.to_string()))
}

fn fields(descriptor: &MessageDescriptor, members: &[(Item<'_>, Item<'_>)]) -> Parsed<DynamicMessage> {
    let (mut parsed, mut others) = (Vec::new(), Vec::new());
    for &(key, item) in members {
        let name = key.string();
        match find_field(descriptor, &name) {
            Some((number, kind, is_list)) if has_added_forms(&kind) && item.kind() != JsonKind::Null => {
                let value = if is_list { list(&kind, item) } else { value(&kind, item) };
                parsed.push((number, value.map_err(|error| error.within(&name))?));
            }
            _ => others.push(format!("{}:{}", key.text(), item.text())),
        }
    }
    let mut message = json::parse(descriptor, &format!("{{{}}}", others.join(",")))?;
    for (number, value) in parsed {
        set_field(descriptor, &mut message, number, value)?;
    }
    Ok(message)
}

/// Returns the number and the type of a field or an extension, and whether it is a list.
fn find_field(message: &MessageDescriptor, name: &str) -> Option<(u32, Kind, bool)> {
    match message.get_field_by_json_name(name).or_else(|| message.get_field_by_name(name)) {
        Some(field) => Some((field.number(), field.kind(), field.is_list())),
        None => message.get_extension_by_json_name(name).map(|it| (it.number(), it.kind(), it.is_list())),
    }
}

fn has_added_forms(kind: &Kind) -> bool {
    let entry = kind.as_message().filter(|it| it.is_map_entry());
    let values = entry.map(|it| it.map_entry_value_field().kind());
    matches!(values.as_ref().unwrap_or(kind), Kind::Message(_) | Kind::Float)
}

fn set_field(
    descriptor: &MessageDescriptor,
    message: &mut DynamicMessage,
    number: u32,
    value: Value,
) -> Parsed<()> {
    if let Some(oneof) = descriptor.get_field(number).and_then(|it| it.containing_oneof())
        && oneof.fields().any(|it| message.has_field(&it))
    {
        return Err(PayloadError::new(format!("multiple fields provided for oneof '{}'", oneof.name())));
    }
    match descriptor.get_extension(number) {
        Some(extension) if value.is_valid_for_extension(&extension) => {
            message.set_extension(&extension, value)
        }
        _ => message
            .try_set_field_by_number(number, value)
            .map_err(|error| PayloadError::new(excerpt(&error.to_string())))?,
    }
    Ok(())
}

fn list(kind: &Kind, item: Item<'_>) -> Parsed<Value> {
    if item.kind() != JsonKind::Array {
        return Err(mismatch("a list", item));
    }
    let parse = |(index, it)| value(kind, it).map_err(|error| error.within(&format!("[{index}]")));
    item.children().enumerate().map(parse).collect::<Parsed<_>>().map(Value::List)
}

fn value(kind: &Kind, item: Item<'_>) -> Parsed<Value> {
    match kind {
        Kind::Message(entry) if entry.is_map_entry() => map(entry, item),
        Kind::Message(descriptor) => message(descriptor, item).map(Value::Message),
        _ => float(item).map(Value::F32),
    }
}

fn map(entry: &MessageDescriptor, item: Item<'_>) -> Parsed<Value> {
    if item.kind() != JsonKind::Object {
        return Err(mismatch("a map", item));
    }
    let (keys, values) = (entry.map_entry_key_field().kind(), entry.map_entry_value_field().kind());
    let parse = |(key, it): (Item<'_>, Item<'_>)| {
        Ok((map_key(&keys, key)?, value(&values, it).map_err(|error| error.within(&excerpt(&key.string())))?))
    };
    item.members().map(parse).collect::<Parsed<_>>().map(Value::Map)
}

fn map_key(kind: &Kind, key: Item<'_>) -> Parsed<MapKey> {
    let expected = "a key of the map's type";
    match kind {
        Kind::Bool => scalar(key, expected).map(MapKey::Bool),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => scalar(key, expected).map(MapKey::I32),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => scalar(key, expected).map(MapKey::I64),
        Kind::Uint32 | Kind::Fixed32 => scalar(key, expected).map(MapKey::U32),
        Kind::Uint64 | Kind::Fixed64 => scalar(key, expected).map(MapKey::U64),
        _ => string(key).map(MapKey::String),
    }
}

fn any(descriptor: &MessageDescriptor, item: Item<'_>) -> Parsed<Any> {
    let mut members = item.unique_members();
    let position = members.iter().position(|(key, _)| key.string() == TYPE_KEY);
    let (_, url) = members.remove(position.ok_or_else(|| mismatch("an object with @type", item))?);
    let type_url = string(url)?;
    let value = match (&members[..], packed_type(descriptor, &type_url)) {
        (&[(key, bytes)], _) if key.string() == BYTES_KEY => {
            BASE64_STANDARD.decode(string(bytes)?).map_err(|_| mismatch("base64", bytes))?
        }
        (_, Some(packed)) if Form::of(&packed) == Form::Fields => fields(&packed, &members)?.encode_to_vec(),
        (&[(key, inner)], Some(packed)) if key.string() == "value" => {
            message(&packed, inner)?.encode_to_vec()
        }
        (_, Some(_)) => return Err(mismatch("@type and value", item)),
        (_, None) => return Err(mismatch("a type that the schema imports, or else @bytes", url)),
    };
    Ok(Any { type_url, value })
}

/// A timestamp has the same fields as a duration.
fn time(item: Item<'_>) -> Parsed<Duration> {
    let mut time = Duration::default();
    for (key, value) in item.members() {
        match &*key.string() {
            "seconds" => time.seconds = scalar(value, "a 64-bit integer")?,
            "nanos" => time.nanos = scalar(value, "a 32-bit integer")?,
            _ => return Err(mismatch("seconds or nanos", key)),
        }
    }
    Ok(time)
}

fn field_mask(item: Item<'_>) -> Parsed<FieldMask> {
    match item.unique_members()[..] {
        [(key, paths)] if key.string() == "paths" && paths.kind() == JsonKind::Array => {
            Ok(FieldMask { paths: paths.children().map(string).collect::<Parsed<_>>()? })
        }
        _ => Err(mismatch("text, or a list in paths", item)),
    }
}

fn float(item: Item<'_>) -> Parsed<f32> {
    match scalar::<f32>(item, "a float")? {
        value if value.is_infinite() && item.kind() == JsonKind::Number => Err(mismatch("a float", item)),
        value => Ok(value),
    }
}

/// Accepts the value with or without quotes.
fn scalar<T: FromStr>(item: Item<'_>, expected: &str) -> Parsed<T> {
    let text = if item.kind() == JsonKind::String { item.string() } else { item.text().into() };
    text.parse().map_err(|_| mismatch(expected, item))
}

fn string(item: Item<'_>) -> Parsed<String> {
    if item.kind() != JsonKind::String {
        return Err(mismatch("a string", item));
    }
    item.exact_string().map(String::from).map_err(PayloadError::new)
}

fn mismatch(expected: &str, found: Item<'_>) -> PayloadError {
    PayloadError::new(format!("expected {expected}, found {}", excerpt(found.text())))
}

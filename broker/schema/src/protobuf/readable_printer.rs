//! Serializes a message in the readable notation.

use std::io;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::prost_types::{Any, Duration};
use prost_reflect::{DynamicMessage, Kind, MapKey, ReflectMessage, Value};
use serde::ser::{Error, Serialize, SerializeMap, Serializer};

use super::readable::{BYTES_KEY, Form, TYPE_KEY, packed_type};

pub(super) struct Readable<'a>(pub(super) &'a DynamicMessage);

impl Serialize for Readable<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let message = self.0;
        match Form::of(&message.descriptor()) {
            Form::Standard => message.serialize(serializer),
            Form::Time | Form::FieldMask if has_text(message) => message.serialize(serializer),
            Form::Float => float::<f32, S>(message.transcode_to().map_err(Error::custom)?, serializer),
            Form::Double => float::<f64, S>(message.transcode_to().map_err(Error::custom)?, serializer),
            form @ (Form::Any | Form::Fields | Form::Time | Form::FieldMask) => {
                let mut map = serializer.serialize_map(None)?;
                let write = if form == Form::Any { write_any } else { write_fields };
                write(message, &mut map)?;
                map.end()
            }
        }
    }
}

fn has_text(message: &DynamicMessage) -> bool {
    // The library would print such a duration as a negative one.
    let has_mixed_signs = message.descriptor().name() == "Duration"
        && message.transcode_to::<Duration>().is_ok_and(|it| it.seconds > 0 && it.nanos < 0);
    !has_mixed_signs && serde_json::to_writer(io::sink(), message).is_ok()
}

fn write_any<M: SerializeMap>(message: &DynamicMessage, map: &mut M) -> Result<(), M::Error> {
    let Any { type_url, value } = message.transcode_to().map_err(Error::custom)?;
    map.serialize_entry(TYPE_KEY, &type_url)?;
    match packed_type(&message.descriptor(), &type_url).map(|it| DynamicMessage::decode(it, &value[..])) {
        Some(Ok(packed)) if Form::of(&packed.descriptor()) == Form::Fields => write_fields(&packed, map),
        Some(Ok(packed)) => map.serialize_entry("value", &Readable(&packed)),
        _ => map.serialize_entry(BYTES_KEY, &BASE64_STANDARD.encode(value)),
    }
}

fn write_fields<M: SerializeMap>(message: &DynamicMessage, map: &mut M) -> Result<(), M::Error> {
    for field in message.descriptor().fields().filter(|it| !it.supports_presence() || message.has_field(it)) {
        map.serialize_entry(field.json_name(), &Field(&message.get_field(&field), &field.kind()))?;
    }
    message
        .extensions()
        .try_for_each(|(it, value)| map.serialize_entry(it.json_name(), &Field(value, &it.kind())))
}

struct Field<'a>(&'a Value, &'a Kind);

impl Serialize for Field<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self(value, kind) = *self;
        match value {
            Value::Bool(it) => it.serialize(serializer),
            Value::I32(it) => it.serialize(serializer),
            Value::U32(it) => it.serialize(serializer),
            Value::I64(it) => serializer.collect_str(it),
            Value::U64(it) => serializer.collect_str(it),
            Value::F32(it) => float(*it, serializer),
            Value::F64(it) => float(*it, serializer),
            Value::String(it) => it.serialize(serializer),
            Value::Bytes(it) => BASE64_STANDARD.encode(it).serialize(serializer),
            Value::EnumNumber(number) => symbol(*number, kind, serializer),
            Value::Message(it) => Readable(it).serialize(serializer),
            Value::List(items) => serializer.collect_seq(items.iter().map(|it| Field(it, kind))),
            Value::Map(entries) => {
                let kind =
                    kind.as_message().expect("a map's entries are messages").map_entry_value_field().kind();
                serializer.collect_map(entries.iter().map(|(key, it)| (key_text(key), Field(it, &kind))))
            }
        }
    }
}

fn float<T: Copy + Into<f64> + Serialize, S: Serializer>(value: T, serializer: S) -> Result<S::Ok, S::Error> {
    match value.into() {
        f64::INFINITY => serializer.serialize_str("Infinity"),
        f64::NEG_INFINITY => serializer.serialize_str("-Infinity"),
        wide if wide.is_nan() => serializer.serialize_str("NaN"),
        _ => value.serialize(serializer),
    }
}

fn symbol<S: Serializer>(number: i32, kind: &Kind, serializer: S) -> Result<S::Ok, S::Error> {
    let symbols = kind.as_enum().expect("only an enum has such a value");
    match symbols.get_value(number) {
        _ if symbols.full_name() == "google.protobuf.NullValue" => serializer.serialize_none(),
        Some(symbol) => serializer.serialize_str(symbol.name()),
        None => serializer.serialize_i32(number),
    }
}

fn key_text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(it) => it.to_string(),
        MapKey::I32(it) => it.to_string(),
        MapKey::I64(it) => it.to_string(),
        MapKey::U32(it) => it.to_string(),
        MapKey::U64(it) => it.to_string(),
        MapKey::String(it) => it.clone(),
    }
}

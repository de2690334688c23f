//! Encodes and decodes options. A parameter `element` names what they belong to: `Field` stands for
//! `google.protobuf.FieldOptions`.

use prost::Message as _;
use prost_reflect::text_format::FormatOptions;
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor, Value as Typed};

use crate::error::SchemaError;
use crate::protobuf::ast::{Assignment, Value};
use crate::protobuf::{lexer, parser};

/// `None` if the option is undefined, or its value has the wrong type.
pub(super) fn encode(pool: &DescriptorPool, element: &str, option: &Assignment) -> Option<Vec<u8>> {
    Some(
        message(&descriptor(pool, element)?, vec![(option.name[0].key(), option.nested_value())])?
            .encode_to_vec(),
    )
}

/// Omits undefined options. Their text can be far longer than their encoding, so it is charged to a budget.
pub(super) fn decode(
    pool: &DescriptorPool,
    element: &str,
    bytes: &[u8],
    budget_bytes: &mut usize,
) -> Result<Vec<Assignment>, SchemaError> {
    let Some(descriptor) = descriptor(pool, element).filter(|_| !bytes.is_empty()) else {
        return Ok(Vec::new());
    };
    if bytes.len() > ENCODED_BYTES_MAX {
        return Err(SchemaError(format!("the options of one element exceed {ENCODED_BYTES_MAX} bytes")));
    }
    let message =
        DynamicMessage::decode(descriptor, bytes).map_err(|error| SchemaError(error.to_string()))?;
    let text = message.to_text_format_with_options(&FormatOptions::new().expand_any(false));
    let options = parser::parse_options(&text)?;
    let size = text.len() + options.iter().map(|option| option.name[0].key().len()).sum::<usize>();
    *budget_bytes =
        budget_bytes.checked_sub(size).ok_or_else(|| SchemaError("the options are too large".to_owned()))?;
    Ok(options)
}

fn descriptor(pool: &DescriptorPool, element: &str) -> Option<MessageDescriptor> {
    pool.get_message_by_name(&format!("google.protobuf.{element}Options"))
}

/// The library's text format parser could do this, but a long token overflows its stack.
fn message(descriptor: &MessageDescriptor, entries: Vec<(String, Value)>) -> Option<DynamicMessage> {
    let mut message = DynamicMessage::new(descriptor.clone());
    for (key, value) in entries {
        if let Some(field) = descriptor.get_field_by_name(&key) {
            message.try_set_field(&field, field_value(&field.kind(), field.is_list(), value)?).ok()?;
        } else {
            let extension = descriptor.get_extension_by_json_name(&key)?;
            message.set_extension(&extension, field_value(&extension.kind(), extension.is_list(), value)?);
        }
    }
    Some(message)
}

fn field_value(kind: &Kind, is_list: bool, value: Value) -> Option<Typed> {
    match (kind, value) {
        (_, value) if is_list => {
            let items = value.into_items().into_iter().map(|item| field_value(kind, false, item));
            items.collect::<Option<_>>().map(Typed::List)
        }
        (Kind::Message(descriptor), Value::Message(entries)) => {
            message(descriptor, entries).map(Typed::Message)
        }
        (Kind::String, Value::String(bytes)) => String::from_utf8(bytes).ok().map(Typed::String),
        (Kind::Bytes, Value::String(bytes)) => Some(Typed::Bytes(bytes.into())),
        (_, Value::Literal(text)) => literal(kind, &lexer::decimal(&text)),
        _ => None,
    }
}

fn literal(kind: &Kind, text: &str) -> Option<Typed> {
    match kind {
        Kind::Double => text.parse().ok().map(Typed::F64),
        Kind::Float => text.parse().ok().map(Typed::F32),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => text.parse().ok().map(Typed::I32),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => text.parse().ok().map(Typed::I64),
        Kind::Uint32 | Kind::Fixed32 => text.parse().ok().map(Typed::U32),
        Kind::Uint64 | Kind::Fixed64 => text.parse().ok().map(Typed::U64),
        Kind::Bool => text.to_ascii_lowercase().parse().ok().map(Typed::Bool),
        Kind::Enum(values) => values
            .get_value_by_name(text)
            .map(|it| it.number())
            .or_else(|| text.parse().ok())
            .map(Typed::EnumNumber),
        Kind::String | Kind::Bytes | Kind::Message(_) => None,
    }
}

const ENCODED_BYTES_MAX: usize = 64 << 10;

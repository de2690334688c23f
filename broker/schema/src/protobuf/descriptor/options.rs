//! Encodes and decodes options, by way of Protobuf's text format. A parameter `element` names what they
//! belong to: `Field` stands for `google.protobuf.FieldOptions`.

use prost::Message as _;
use prost_reflect::text_format::FormatOptions;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor};

use crate::error::SchemaError;
use crate::protobuf::ast::Assignment;
use crate::protobuf::{parser, printer};

/// `None` if the option is undefined, or its value has the wrong type.
pub(super) fn encode(pool: &DescriptorPool, element: &str, option: &Assignment) -> Option<Vec<u8>> {
    // The library's parser has no depth limit, but ours has already applied one.
    let text = format!("{}: {}", option.name[0].key(), printer::value(&option.nested_value()));
    Some(DynamicMessage::parse_text_format(descriptor(pool, element)?, &text).ok()?.encode_to_vec())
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

const ENCODED_BYTES_MAX: usize = 64 << 10;

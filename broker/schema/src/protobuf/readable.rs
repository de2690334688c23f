//! The readable notation: the JSON mapping, plus forms for the valid values that it cannot express.
//!
//! The library has no hooks for single values, so both directions walk the messages themselves.

use prost_reflect::MessageDescriptor;

/// How a message is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Fields,
    /// With `@bytes` if its contents cannot be decoded.
    Any,
    /// A timestamp or a duration: text, or its fields if it is out of range.
    Time,
    /// Text, or its field `paths` if one has no JSON name, such as `line_1`.
    FieldMask,
    /// The library prints these two as null if they are not finite, and refuses the largest float.
    Float,
    Double,
    /// Any other well-known type, which is left to the library.
    Standard,
}

impl Form {
    pub(super) fn of(message: &MessageDescriptor) -> Self {
        match message.full_name().strip_prefix("google.protobuf.").unwrap_or_default() {
            "Any" => Self::Any,
            "Timestamp" | "Duration" => Self::Time,
            "FieldMask" => Self::FieldMask,
            "FloatValue" => Self::Float,
            "DoubleValue" => Self::Double,
            "BoolValue" | "BytesValue" | "Empty" | "Int32Value" | "Int64Value" | "ListValue"
            | "StringValue" | "Struct" | "UInt32Value" | "UInt64Value" | "Value" => Self::Standard,
            _ => Self::Fields,
        }
    }
}

pub(super) fn packed_type(any: &MessageDescriptor, url: &str) -> Option<MessageDescriptor> {
    any.parent_pool().get_message_by_name(url.rsplit_once('/')?.1)
}

pub(super) const TYPE_KEY: &str = "@type";
pub(super) const BYTES_KEY: &str = "@bytes";

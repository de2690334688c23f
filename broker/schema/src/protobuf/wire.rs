//! Passes over validated payloads, which make up for what the library's JSON mapping lacks.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::prost_types::field_descriptor_proto::Type;

use super::model::{Kind, MessageType, Model};
use crate::limits::PAYLOAD_DEPTH_MAX;

/// Appends the payload with the entries of each map in the order of their encoded keys. The library writes
/// them in random order, but equal record keys need equal bytes, for partitioning and compaction.
pub(super) fn sort_maps(
    model: &Model,
    message: &MessageType,
    payload: &[u8],
    depth: usize,
    out: &mut Vec<u8>,
) {
    let mut fields: Vec<_> = fields(payload).collect();
    // Validation does not cover the contents of an `Any`.
    if depth == PAYLOAD_DEPTH_MAX || fields.iter().map(|it| it.whole.len()).sum::<usize>() != payload.len() {
        return out.extend(payload);
    }
    let url = fields.first().filter(|_| message.full_name == "google.protobuf.Any");
    let packed = url.and_then(|it| model.find(str::from_utf8(it.value).ok()?.rsplit('/').next()?));
    for run in fields.chunk_by_mut(|a, b| a.number == b.number) {
        let nested = match run[0].kind(message) {
            Some(Kind::Message(position) | Kind::Group(position)) => Some(&model.messages[position]),
            Some(Kind::Scalar(Type::Bytes)) => packed,
            _ => None,
        };
        if nested.is_some_and(|it| it.is_map_entry) {
            run.sort_by_key(|entry| entry.map_key());
        }
        for field in run {
            out.extend(&field.whole[..field.value_start]);
            match nested {
                Some(nested) => sort_maps(model, nested, field.value, depth + 1, out),
                None => out.extend(field.value),
            }
            out.extend(&field.whole[field.value_start + field.value.len()..]);
        }
    }
}

/// Estimates the values that the library would build, each of which can take hundreds of bytes.
pub(super) fn count_values(model: &Model, message: &MessageType, payload: &[u8]) -> usize {
    // The library decodes these again, by definitions other than the schema's. A field can be as short as
    // two bytes, so those count as a value.
    let name = message.full_name.strip_prefix("google.protobuf.");
    let is_opaque = matches!(name, Some("Any" | "Struct" | "Value" | "ListValue" | "FieldMask"));
    let nested = |field: Field<'_>| match (field.kind(message), field.wire_type) {
        _ if is_opaque => field.value.len() / 2,
        (Some(Kind::Message(position) | Kind::Group(position)), _) => {
            count_values(model, &model.messages[position], field.value)
        }
        (None, WireType::StartGroup) => field.value.len() / 2,
        (None | Some(Kind::Scalar(Type::String | Type::Bytes)), _) => 0,
        (_, WireType::LengthDelimited) => field.value.len() / size_of::<f64>(),
        _ => 0,
    };
    fields(payload).map(|field| 1 + nested(field)).sum()
}

struct Field<'a> {
    number: u32,
    wire_type: WireType,
    whole: &'a [u8],
    /// Without the tag, a length, or the end of a group.
    value: &'a [u8],
    value_start: usize,
}

impl<'a> Field<'a> {
    fn kind(&self, message: &MessageType) -> Option<Kind> {
        message.field(self.number).or_else(|| message.extension(self.number)).map(|it| it.kind)
    }

    fn map_key(&self) -> Option<&'a [u8]> {
        fields(self.value).find(|it| it.number == 1).map(|it| it.value)
    }
}

/// Ends at the first malformed field.
fn fields(mut rest: &[u8]) -> impl Iterator<Item = Field<'_>> {
    std::iter::from_fn(move || {
        let start = Some(rest).filter(|it| !it.is_empty())?;
        let (number, wire_type) = decode_key(&mut rest).ok()?;
        let mut value = rest;
        skip_field(wire_type, number, &mut rest, DecodeContext::default()).ok()?;
        if wire_type == WireType::LengthDelimited {
            decode_varint(&mut value).ok()?;
        }
        let end_bytes = if wire_type == WireType::StartGroup { prost::encoding::key_len(number) } else { 0 };
        let (whole, value_start) = (&start[..start.len() - rest.len()], start.len() - value.len());
        Some(Field {
            number,
            wire_type,
            whole,
            value: &whole[value_start..whole.len() - end_bytes],
            value_start,
        })
    })
}

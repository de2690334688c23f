//! Checks a payload in one pass, and allocates only to report an error.
//!
//! Unknown fields and enum numbers are valid, as for any Protobuf parser. A known field must have the wire
//! type of its declaration.

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};

use super::ast::scalar_name;
use super::model::{Kind, Member, MessageType, Model};
use super::rules::MEMBERS_MAX;
use crate::error::PayloadError;
use crate::limits::PAYLOAD_DEPTH_MAX;

pub(super) fn validate(model: &Model, message: &MessageType, payload: &[u8]) -> Result<(), PayloadError> {
    Validator { model, rest: payload, depth: 0 }.message(Some(message), None).map_err(|error| *error)
}

/// The error is boxed so that results fit in registers.
type Outcome<T> = Result<T, Box<PayloadError>>;

#[derive(Clone, Copy)]
struct Validator<'a> {
    model: &'a Model,
    rest: &'a [u8],
    depth: usize,
}

#[derive(Clone, Copy)]
struct Tag {
    number: u32,
    wire_type: u32,
}

impl<'a> Validator<'a> {
    /// Reads to the end of the input, or of the group with the number `group`.
    fn message(&mut self, message: Option<&MessageType>, group: Option<u32>) -> Outcome<()> {
        self.depth += 1;
        if self.depth > PAYLOAD_DEPTH_MAX {
            return Err(error(&format!("nested more than {PAYLOAD_DEPTH_MAX} levels deep")));
        }
        let (start, mut present) = (*self, [0_u64; MEMBERS_MAX / 64]);
        while group.is_some() || !self.rest.is_empty() {
            let remaining = self.rest.len();
            let tag = self.tag()?;
            if tag.wire_type == END_GROUP && group == Some(tag.number) {
                break;
            }
            let Some(field) =
                message.and_then(|it| it.field(tag.number).or_else(|| it.extension(tag.number)))
            else {
                self.skip(tag).map_err(|error| error.within(&format!("#{}", tag.number)))?;
                continue;
            };
            self.field(field, tag).map_err(|error| error.within(&start.path_segment(field, remaining)))?;
            if let Some(index) = field.required_index {
                present[index / 64] |= 1 << (index % 64);
            }
        }
        self.depth -= 1;
        message.filter(|it| it.required_count > 0).map_or(Ok(()), |it| check_required(it, &present))
    }

    #[inline]
    fn field(&mut self, field: &Member, tag: Tag) -> Outcome<()> {
        let messages = &self.model.messages;
        match (field.kind, tag.wire_type) {
            (Kind::Scalar(Type::String), DELIMITED) => {
                let bytes = self.delimited()?.rest;
                if bytes.is_ascii() || str::from_utf8(bytes).is_ok() {
                    Ok(())
                } else {
                    Err(error("invalid UTF-8"))
                }
            }
            (Kind::Scalar(scalar), found) if found == wire_type(scalar) => self.skip(tag),
            (Kind::Scalar(scalar), DELIMITED) if field.label == Some(Label::Repeated) => {
                let (mut packed, item) = (self.delimited()?, Tag { wire_type: wire_type(scalar), ..tag });
                while !packed.rest.is_empty() {
                    packed.skip(item)?;
                }
                Ok(())
            }
            (Kind::Message(position), DELIMITED) => {
                self.delimited()?.message(Some(&messages[position]), None)
            }
            (Kind::Group(position), START_GROUP) => self.message(Some(&messages[position]), Some(tag.number)),
            (Kind::Scalar(scalar), _) => Err(mismatch(&scalar_name(scalar), tag)),
            (Kind::Message(position) | Kind::Group(position), _) => {
                Err(mismatch(&messages[position].full_name, tag))
            }
        }
    }

    #[inline]
    fn skip(&mut self, tag: Tag) -> Outcome<()> {
        match tag.wire_type {
            VARINT => self.varint().map(drop),
            FIXED_64 => self.take(8).map(drop),
            DELIMITED => self.delimited().map(drop),
            START_GROUP => self.message(None, Some(tag.number)),
            FIXED_32 => self.take(4).map(drop),
            _ => Err(mismatch("a value", tag)),
        }
    }

    /// Names the occurrence of a field that starts `remaining` bytes before the end of the input.
    #[cold]
    fn path_segment(mut self, field: &Member, remaining: usize) -> String {
        let is_packable = matches!(field.kind, Kind::Scalar(scalar) if wire_type(scalar) != DELIMITED);
        if field.label != Some(Label::Repeated) || is_packable {
            return field.name.clone();
        }
        let mut index = 0;
        while self.rest.len() > remaining
            && let Ok(tag) = self.tag()
            && self.skip(tag).is_ok()
        {
            index += usize::from(tag.number == field.number);
        }
        format!("{}[{index}]", field.name)
    }

    #[inline]
    fn tag(&mut self) -> Outcome<Tag> {
        match u32::try_from(self.varint()?) {
            Ok(tag @ 8..) => Ok(Tag { number: tag >> 3, wire_type: tag & 7 }),
            _ => Err(error("invalid field number")),
        }
    }

    #[inline]
    fn delimited(&mut self) -> Outcome<Self> {
        let length = usize::try_from(self.varint()?).unwrap_or(usize::MAX);
        Ok(Self { rest: self.take(length)?, ..*self })
    }

    #[inline]
    fn varint(&mut self) -> Outcome<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.take(1)?[0];
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 && (shift < 63 || byte < 2) {
                return Ok(value);
            }
        }
        Err(error("a varint exceeds 64 bits"))
    }

    #[inline]
    fn take(&mut self, length: usize) -> Outcome<&'a [u8]> {
        self.rest.split_off(..length).ok_or_else(|| error("the value is truncated"))
    }
}

fn check_required(message: &MessageType, present: &[u64]) -> Outcome<()> {
    let missing = (0..message.required_count).find(|index| present[index / 64] >> (index % 64) & 1 == 0);
    match missing.and_then(|_| message.fields.iter().find(|it| it.required_index == missing)) {
        Some(field) => Err(error("the required field is missing").within(&field.name).into()),
        None => Ok(()),
    }
}

fn wire_type(scalar: Type) -> u32 {
    match scalar {
        Type::Double | Type::Fixed64 | Type::Sfixed64 => FIXED_64,
        Type::Float | Type::Fixed32 | Type::Sfixed32 => FIXED_32,
        Type::String | Type::Bytes => DELIMITED,
        _ => VARINT,
    }
}

#[cold]
fn mismatch(expected: &str, tag: Tag) -> Box<PayloadError> {
    let found = match tag.wire_type {
        VARINT => "a varint",
        FIXED_64 => "a 64-bit value",
        DELIMITED => "a length-delimited value",
        START_GROUP => "a group",
        END_GROUP => "the end of a group",
        FIXED_32 => "a 32-bit value",
        _ => "an invalid wire type",
    };
    error(&format!("expected {expected}, found {found}"))
}

#[cold]
fn error(reason: &str) -> Box<PayloadError> {
    Box::new(PayloadError::new(reason))
}

const VARINT: u32 = 0;
const FIXED_64: u32 = 1;
const DELIMITED: u32 = 2;
const START_GROUP: u32 = 3;
const END_GROUP: u32 = 4;
const FIXED_32: u32 = 5;

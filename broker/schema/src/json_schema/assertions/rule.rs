//! One keyword that constrains a value without a subschema.

use std::cmp::Ordering::{self, Equal, Greater, Less};
use std::ops::RangeInclusive;
use std::slice;

use serde_json::Value;

use super::equality::{Options, has_repeats};
use super::number::Number;
use crate::json_schema::budget::BYTES_PER_STEP;
use crate::json_schema::type_names::{JsonType, JsonTypeSet};
use crate::json_text::{Item, Kind};

#[derive(Debug)]
pub(super) enum Rule {
    Types(JsonTypeSet),
    /// The characters of a string, the items of an array, or the members of an object.
    Size(Kind, RangeInclusive<u64>),
    /// A number must compare to this one in one of these ways.
    Bound(Number, RangeInclusive<Ordering>),
    MultipleOf(Number),
    OneOf(Box<Options>),
    UniqueItems,
}

impl Rule {
    /// Takes a keyword of 2020-12 other than `type`, with a valid argument. `None` if it allows everything.
    pub(super) fn of(keyword: &str, argument: &Value) -> Option<Self> {
        let number = || Number::parse(&argument.to_string());
        let at_least = |kind| Some(Self::Size(kind, argument.as_u64()?..=u64::MAX));
        let at_most = |kind| Some(Self::Size(kind, 0..=argument.as_u64()?));
        match keyword {
            "minLength" => at_least(Kind::String),
            "maxLength" => at_most(Kind::String),
            "minItems" => at_least(Kind::Array),
            "maxItems" => at_most(Kind::Array),
            "minProperties" => at_least(Kind::Object),
            "maxProperties" => at_most(Kind::Object),
            "minimum" => Some(Self::Bound(number(), Equal..=Greater)),
            "maximum" => Some(Self::Bound(number(), Less..=Equal)),
            "exclusiveMinimum" => Some(Self::Bound(number(), Greater..=Greater)),
            "exclusiveMaximum" => Some(Self::Bound(number(), Less..=Less)),
            "multipleOf" => Some(Self::MultipleOf(number())),
            "enum" => Some(Self::OneOf(Options::new(argument.as_array()?).into())),
            "const" => Some(Self::OneOf(Options::new(slice::from_ref(argument)).into())),
            _ => (argument == true).then_some(Self::UniqueItems),
        }
    }

    /// The part of the cost of [`Self::accepts`] that depends on the value.
    pub(super) fn steps(&self, value: Item<'_>) -> usize {
        let whole = || 4 * value.token_count() + value.text().len() / (BYTES_PER_STEP / 8);
        match (self, value.kind()) {
            (Self::UniqueItems, Kind::Array) | (Self::Size(Kind::Object, _), Kind::Object) => whole(),
            (Self::OneOf(options), _) if options.has_containers() => whole(),
            (Self::Types(_), Kind::String) | (_, Kind::Array | Kind::Object) => 0,
            _ => whole(),
        }
    }

    pub(super) fn accepts(&self, value: Item<'_>) -> bool {
        let number = || Number::parse(value.text());
        match (self, value.kind()) {
            (Self::Types(types), _) => has_type(value, *types),
            (Self::Size(of, range), kind) if *of == kind => range.contains(&(size(value) as u64)),
            (Self::Bound(bound, allowed), Kind::Number) => allowed.contains(&number().compare(*bound)),
            (Self::MultipleOf(divisor), Kind::Number) => number().is_multiple_of(*divisor),
            (Self::OneOf(options), _) => options.contains(value),
            (Self::UniqueItems, Kind::Array) => !has_repeats(value),
            _ => true,
        }
    }
}

fn has_type(value: Item<'_>, types: JsonTypeSet) -> bool {
    match value.kind() {
        Kind::Null => types.contains(JsonType::Null),
        Kind::Boolean => types.contains(JsonType::Boolean),
        Kind::Number if types.contains(JsonType::Number) => true,
        Kind::Number => {
            let is_plain = value.text().bytes().all(|it| it.is_ascii_digit() || it == b'-');
            types.contains(JsonType::Integer) && (is_plain || Number::parse(value.text()).is_integer())
        }
        Kind::String => types.contains(JsonType::String),
        Kind::Array => types.contains(JsonType::Array),
        Kind::Object => types.contains(JsonType::Object),
    }
}

fn size(value: Item<'_>) -> usize {
    match value.kind() {
        Kind::String => value.string().chars().count(),
        Kind::Object => value.unique_members().len(),
        _ => value.child_count(),
    }
}

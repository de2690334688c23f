//! Decides the common cases of each keyword without the `jsonschema` crate, which is too large to be compiled
//! with optimization.

use std::cmp::Ordering;
use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::slice;

use serde_json::{Number, Value};

/// Integers up to this size are exact as `f64`.
const EXACT_MAX: u128 = 1 << 53;

#[derive(Debug)]
pub(super) enum Rule {
    /// The names of the allowed types.
    Types(Vec<&'static str>),
    Length(RangeInclusive<u64>),
    Items(RangeInclusive<u64>),
    Properties(RangeInclusive<u64>),
    /// A number must compare to this one in one of these ways.
    Bound(Number, RangeInclusive<Ordering>),
    MultipleOf(Number),
    /// The strings among the options, and the others.
    OneOf(HashSet<String>, Vec<Value>),
}

impl Rule {
    /// Takes a keyword of 2020-12 with a valid argument. `type` and `uniqueItems` are left to the caller.
    pub(super) fn of(keyword: &str, argument: &Value) -> Option<Self> {
        let bound = |allowed| Some(Self::Bound(argument.as_number()?.clone(), allowed));
        match keyword {
            "minLength" => Some(Self::Length(argument.as_u64()?..=u64::MAX)),
            "maxLength" => Some(Self::Length(0..=argument.as_u64()?)),
            "minItems" => Some(Self::Items(argument.as_u64()?..=u64::MAX)),
            "maxItems" => Some(Self::Items(0..=argument.as_u64()?)),
            "minProperties" => Some(Self::Properties(argument.as_u64()?..=u64::MAX)),
            "maxProperties" => Some(Self::Properties(0..=argument.as_u64()?)),
            "minimum" => bound(Ordering::Equal..=Ordering::Greater),
            "maximum" => bound(Ordering::Less..=Ordering::Equal),
            "exclusiveMinimum" => bound(Ordering::Greater..=Ordering::Greater),
            "exclusiveMaximum" => bound(Ordering::Less..=Ordering::Less),
            "multipleOf" => Some(Self::MultipleOf(argument.as_number()?.clone())),
            "enum" => Some(Self::one_of(argument.as_array()?)),
            "const" => Some(Self::one_of(slice::from_ref(argument))),
            _ => None,
        }
    }

    fn one_of(options: &[Value]) -> Self {
        let strings = options.iter().filter_map(Value::as_str).map(str::to_owned).collect();
        Self::OneOf(strings, options.iter().filter(|it| !it.is_string()).cloned().collect())
    }

    /// `None` if only the library can decide.
    pub(super) fn accepts(&self, value: &Value) -> Option<bool> {
        match (self, value) {
            (Self::Types(names), _) => Some(names.iter().any(|name| has_type(value, name))),
            (Self::Length(range), Value::String(text)) => {
                Some(range.contains(&(text.chars().count() as u64)))
            }
            (Self::Items(range), Value::Array(items)) => Some(range.contains(&(items.len() as u64))),
            (Self::Properties(range), Value::Object(members)) => {
                Some(range.contains(&(members.len() as u64)))
            }
            (Self::Bound(bound, allowed), Value::Number(it)) => Some(allowed.contains(&compare(it, bound)?)),
            (Self::MultipleOf(divisor), Value::Number(it)) => {
                Some(small_integer(it)?.checked_rem(small_integer(divisor)?)? == 0)
            }
            (Self::OneOf(strings, _), Value::String(text)) => Some(strings.contains(text)),
            (Self::OneOf(_, others), _) if others.contains(value) => Some(true),
            // `1.0` equals `1`, also inside arrays and objects.
            (Self::OneOf(..), Value::Array(_) | Value::Object(_)) => None,
            (Self::OneOf(..), Value::Number(it)) => small_integer(it).map(|_| false),
            (Self::OneOf(..), _) => Some(false),
            _ => Some(true),
        }
    }
}

fn has_type(value: &Value, name: &str) -> bool {
    match value {
        Value::Null => name == "null",
        Value::Bool(_) => name == "boolean",
        Value::Number(it) if name == "integer" => {
            !it.is_f64() || it.as_f64().is_some_and(|it| it.fract() == 0.0)
        }
        Value::Number(_) => name == "number",
        Value::String(_) => name == "string",
        Value::Array(_) => name == "array",
        Value::Object(_) => name == "object",
    }
}

fn compare(a: &Number, b: &Number) -> Option<Ordering> {
    let exact = |it: &Number| it.as_f64().filter(|_| it.is_f64() || small_integer(it).is_some());
    match a.as_i128().zip(b.as_i128()) {
        Some((a, b)) => Some(a.cmp(&b)),
        None => exact(a)?.partial_cmp(&exact(b)?),
    }
}

fn small_integer(number: &Number) -> Option<i128> {
    number.as_i128().filter(|it| it.unsigned_abs() <= EXACT_MAX)
}

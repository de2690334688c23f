//! The keywords that constrain a value without a subschema.

mod equality;
mod number;
mod rule;

use referencing::Draft;
use serde_json::{Map, Number, Value};

use self::rule::Rule;
use super::type_names::JsonTypeSet;
use super::values::excerpt;
use crate::cancellation::{Cancellation, Cancelled};
use crate::json_text::Item;

#[derive(Debug, Default)]
pub(super) struct Assertions {
    /// All but `type`, as a schema in the syntax of 2020-12. Null if there are none.
    pub keywords: Value,
    /// Whether it has `const`, `enum` or `uniqueItems`.
    pub compares: bool,
    /// Each with its keyword.
    rules: Box<[(Box<str>, Rule)]>,
}

impl Assertions {
    pub(super) fn parse(
        schema: &Map<String, Value>,
        types: Option<JsonTypeSet>,
        draft: Draft,
    ) -> Result<Self, String> {
        let mut keywords = Value::Null;
        for (keyword, value) in schema {
            let (is_valid, expected) = match keyword.as_str() {
                "minLength" | "maxLength" | "minItems" | "maxItems" | "minProperties" | "maxProperties" => {
                    keywords[keyword] = parse_count(keyword, value)?.into();
                    continue;
                }
                "exclusiveMinimum" | "exclusiveMaximum" if value.is_boolean() => continue,
                "minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum" => {
                    (value.is_number(), "a number")
                }
                "multipleOf" => (value.as_f64().is_some_and(|it| it > 0.0), "a positive number"),
                "uniqueItems" => (value.is_boolean(), "a boolean"),
                "enum" => (value.is_array(), "an array"),
                "const" if draft > Draft::Draft4 => (true, "a value"),
                _ => continue,
            };
            if !is_valid {
                return Err(format!("{keyword} must be {expected}"));
            }
            keywords[keyword] = with_plain_integers(value);
        }
        // Draft 4 makes a bound exclusive with a flag.
        for (bound, exclusive) in [("minimum", "exclusiveMinimum"), ("maximum", "exclusiveMaximum")] {
            if schema.get(exclusive) == Some(&Value::Bool(true)) && keywords[bound].is_number() {
                keywords[exclusive] = keywords[bound].clone();
            }
        }
        let members = keywords.as_object().into_iter().flatten();
        let rules =
            members.filter_map(|(keyword, it)| Some((keyword.as_str().into(), Rule::of(keyword, it)?)));
        let rules = types.map(|it| ("type".into(), Rule::Types(it))).into_iter().chain(rules).collect();
        let compares = ["const", "enum", "uniqueItems"].iter().any(|it| keywords.get(it).is_some());
        Ok(Self { keywords, compares, rules })
    }

    /// Returns the position of the first rule that the value breaks.
    #[inline]
    pub(super) fn check(
        &self,
        value: Item<'_>,
        cancellation: &Cancellation<'_>,
    ) -> Result<Option<usize>, Cancelled> {
        for (position, (_, rule)) in self.rules.iter().enumerate() {
            cancellation.spend(rule.steps(value))?;
            if !rule.accepts(value) {
                return Ok(Some(position));
            }
        }
        Ok(None)
    }

    /// Words a broken rule. The value is left out, since the reason may be logged.
    pub(super) fn violation(&self, position: usize) -> String {
        let (keyword, rule) = &self.rules[position];
        let argument = &self.keywords[&**keyword];
        let count = |one: &str, many: &str| format!("{argument} {}", if argument == 1 { one } else { many });
        let predicate = match (&**keyword, rule) {
            (_, Rule::Types(types)) => {
                let names: Vec<_> = types.iter().map(|it| format!("{:?}", it.name())).collect();
                format!("is not of type{} {}", if names.len() > 1 { "s" } else { "" }, names.join(", "))
            }
            ("minLength", _) => format!("is shorter than {}", count("character", "characters")),
            ("maxLength", _) => format!("is longer than {}", count("character", "characters")),
            ("minItems", _) => format!("has less than {}", count("item", "items")),
            ("maxItems", _) => format!("has more than {}", count("item", "items")),
            ("minProperties", _) => format!("has less than {}", count("property", "properties")),
            ("maxProperties", _) => format!("has more than {}", count("property", "properties")),
            ("minimum", _) => format!("is less than the minimum of {argument}"),
            ("maximum", _) => format!("is greater than the maximum of {argument}"),
            ("exclusiveMinimum", _) => format!("is less than or equal to the minimum of {argument}"),
            ("exclusiveMaximum", _) => format!("is greater than or equal to the maximum of {argument}"),
            ("multipleOf", _) => format!("is not a multiple of {argument}"),
            ("enum", _) => format!("is not one of {}", list(argument.as_array().map_or(&[], Vec::as_slice))),
            ("const", _) => return excerpt(&format!("{argument} was expected")),
            _ => "has non-unique elements".to_owned(),
        };
        excerpt(&format!("the value {predicate}"))
    }

    pub(super) fn rule_count(&self) -> usize {
        self.rules.len()
    }
}

fn list(options: &[Value]) -> String {
    match options {
        [] => "the values of an empty enum".to_owned(),
        [only] => only.to_string(),
        [first, second] => format!("{first} or {second}"),
        [first, second, third] => format!("{first}, {second} or {third}"),
        [first, second, rest @ ..] => format!("{first}, {second} or {} other candidates", rest.len()),
    }
}

pub(super) fn parse_count(keyword: &str, value: &Value) -> Result<u64, String> {
    let count = value.as_f64().filter(|it| *it >= 0.0 && it.fract() == 0.0);
    count.map(|it| it as u64).ok_or_else(|| format!("{keyword} must be a non-negative integer"))
}

/// Replaces `1.0` with `1`, so that values that are equal in JSON Schema are equal in Rust.
fn with_plain_integers(value: &Value) -> Value {
    match value {
        Value::Array(items) => items.iter().map(with_plain_integers).collect(),
        Value::Object(members) => members.iter().map(|(name, it)| (name, with_plain_integers(it))).collect(),
        _ => {
            let whole = value.as_f64().filter(|it| value.is_f64() && it.fract() == 0.0);
            whole.and_then(|it| Number::from_i128(it as i128)).map_or_else(|| value.clone(), Value::Number)
        }
    }
}

//! The keywords that constrain a value without a subschema. The `jsonschema` crate evaluates the rare
//! cases, and words the violations.

use std::collections::HashSet;
use std::sync::OnceLock;

use jsonschema::{Draft, JsonTypeSet, Validator};
use serde_json::{Map, Number, Value};

use super::budget::{Abort, BYTES_PER_STEP};
use super::values;

mod rule;

use rule::Rule;

#[derive(Debug, Default)]
pub(super) struct Assertions {
    /// A schema in the syntax of 2020-12, or null if there are no assertions.
    pub keywords: Value,
    rules: Vec<Rule>,
    /// Compiled on first use, because most schemas are only stored and compared.
    validator: OnceLock<Result<Box<Validator>, Abort>>,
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
        let mut rules: Vec<Rule> = members.filter_map(|(keyword, it)| Rule::of(keyword, it)).collect();
        if let Some(types) = types {
            rules.push(Rule::Types(types.iter().map(|it| it.as_str()).collect()));
            keywords["type"] = types.iter().map(|it| it.as_str()).collect();
        }
        Ok(Self { keywords, rules, validator: OnceLock::new() })
    }

    /// The part of the cost of [`Self::accept`] that depends on the value.
    pub(super) fn steps(&self, value: &Value) -> usize {
        match value {
            Value::String(text) => text.len() / BYTES_PER_STEP,
            Value::Array(_) if self.keywords["uniqueItems"] == true => values::weight(value),
            // Exact division may need big integers.
            Value::Number(_) if self.keywords["multipleOf"].is_number() => 20,
            _ => 0,
        }
    }

    pub(super) fn accept(&self, value: &Value) -> Result<bool, Abort> {
        let mut is_decided = true;
        for rule in &self.rules {
            match rule.accepts(value) {
                Some(false) => return Ok(false),
                verdict => is_decided &= verdict.is_some(),
            }
        }
        Ok((is_decided || self.validator()?.is_valid(value)) && !self.has_forbidden_repeat(value))
    }

    /// Why the value is not accepted. The value is left out, since the reason may be logged.
    pub(super) fn violation(&self, value: &Value) -> Option<String> {
        if self.has_forbidden_repeat(value) {
            return Some("the value has non-unique elements".to_owned());
        }
        let error = self.validator().ok()?.validate(value).err()?;
        Some(values::excerpt(&error.masked_with("the value").to_string()))
    }

    /// The library's hash ignores how arrays are nested, so that its check can take quadratic time.
    fn has_forbidden_repeat(&self, value: &Value) -> bool {
        let items = value.as_array().filter(|_| self.keywords["uniqueItems"] == true);
        items.is_some_and(|it| it.iter().map(with_plain_integers).collect::<HashSet<_>>().len() < it.len())
    }

    fn validator(&self) -> Result<&Validator, Abort> {
        let compile = || {
            let mut keywords = self.keywords.clone();
            keywords["uniqueItems"] = false.into();
            let built = jsonschema::options().with_draft(Draft::Draft202012).offline().build(&keywords);
            built.map(Box::new).map_err(|error| Abort(values::excerpt(&error.to_string())))
        };
        self.validator.get_or_init(compile).as_deref().map_err(Abort::clone)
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

#[cfg(test)]
mod tests {
    use jsonschema::JsonType;

    use super::*;

    const VALUES: &str = r#"[null, true, false, "", "a", "\u00e9\ud83d\ude00", "abc", [], [1], [1.0], [1, 2, 3], {},
        {"a": 1}, {"a": 1.0}, {"a": 1, "b": 2, "c": 3}, 0, -0.0, 1, 1.0, 1.5, 2, 2.0, 3, -4, 0.1, 0.3, 1e300,
        9007199254740992, 9007199254740993, 9007199254740992.0, 18446744073709551615, 18446744073709551616,
        -9223372036854775808, -9223372036854775809]"#;

    #[test]
    fn rules_agree_with_the_library() {
        use JsonType::{Array, Boolean, Integer, Null, Number, Object, String};
        let values = json::value(VALUES.as_bytes()).unwrap();
        let values = values.as_array().unwrap();
        let keywords = "minLength maxLength minItems maxItems minProperties maxProperties minimum maximum \
                        exclusiveMinimum exclusiveMaximum multipleOf enum const";
        let mut all = Vec::new();
        for (keyword, argument) in
            keywords.split(' ').flat_map(|name| values.iter().map(move |it| (name, it)))
        {
            let schema = Map::from_iter([(keyword.to_owned(), argument.clone())]);
            all.extend(Assertions::parse(&schema, None, Draft::Draft202012));
        }
        for kind in [Array, Boolean, Integer, Null, Number, Object, String] {
            all.push(Assertions::parse(&Map::new(), Some(kind.into()), Draft::Draft202012).unwrap());
        }
        assert!(all.len() > 200, "only {} schemas are valid", all.len());
        for assertions in all.iter().filter(|it| !it.keywords.is_null()) {
            for value in values {
                let expected = assertions.validator().unwrap().is_valid(value);
                assert_eq!(assertions.accept(value).unwrap(), expected, "{value} in {}", assertions.keywords);
            }
        }
    }
}

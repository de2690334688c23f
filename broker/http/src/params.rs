//! Collects a request's parameters from its path, query and body into one JSON object. Text is converted to
//! the type that the parameter's schema names. Unknown parameters are refused, so that a misspelt filter or
//! `preview` is never ignored.

use std::collections::{BTreeMap, BTreeSet};

use json::Literal;
use serde_json::{Map, Value};

use crate::error::ApiError;

/// The parameters of a route.
#[derive(Default)]
pub(crate) struct Fields {
    pub(crate) schemas: BTreeMap<String, Value>,
    pub(crate) required: BTreeSet<String>,
}

impl Fields {
    /// `schema` describes a struct, and has no references.
    pub(crate) fn of(schema: &Value) -> Self {
        let mut fields = Self::default();
        fields.add(schema);
        let required = schema["required"].as_array().into_iter().flatten();
        fields.required = required.filter_map(Value::as_str).map(str::to_owned).collect();
        fields
    }

    fn add(&mut self, schema: &Value) {
        let properties = schema["properties"].as_object().into_iter().flatten();
        self.schemas.extend(properties.map(|(name, schema)| (name.clone(), schema.clone())));
        alternatives(schema).for_each(|it| self.add(it));
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.schemas.contains_key(name)
    }

    /// `texts` are the decoded names and values of the path and the query. An array is a repeated parameter,
    /// or numbers separated by commas.
    pub(crate) fn collect(
        &self,
        texts: Vec<(String, String)>,
        body: &[u8],
    ) -> Result<Map<String, Value>, ApiError> {
        let mut params = Map::new();
        let repeated = |name: &str| ApiError::bad_request(format!("`{name}` is given more than once"));
        for (name, text) in texts {
            let value = convert(self.schema(&name)?, &text)
                .map_err(|expected| ApiError::bad_request(format!("`{name}` must be {expected}")))?;
            match (params.get_mut(&name), value) {
                (None, value) => _ = params.insert(name, value),
                (Some(Value::Array(earlier)), Value::Array(more)) => earlier.extend(more),
                (Some(_), _) => return Err(repeated(&name)),
            }
        }
        if body.is_empty() {
            return Ok(params);
        }
        let body = json::text::decode(body).map_err(|error| ApiError::bad_request(error.to_string()))?;
        let body: BTreeMap<String, Literal> = serde_json::from_str(&body)
            .map_err(|error| ApiError::bad_request(format!("the body is not a JSON object: {error}")))?;
        for (name, Literal(value)) in body {
            self.schema(&name)?;
            if params.contains_key(&name) {
                return Err(repeated(&name));
            }
            params.insert(name, value);
        }
        Ok(params)
    }

    fn schema(&self, name: &str) -> Result<&Value, ApiError> {
        self.schemas.get(name).ok_or_else(|| {
            let known: Vec<&str> = self.schemas.keys().map(String::as_str).collect();
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            ApiError::bad_request(format!("unknown parameter `{name}`; this route takes {known}"))
        })
    }
}

fn alternatives(schema: &Value) -> impl Iterator<Item = &Value> {
    ["oneOf", "anyOf", "allOf"].into_iter().filter_map(|key| schema[key].as_array()).flatten()
}

fn has_type(schema: &Value, name: &str) -> bool {
    let kind = &schema["type"];
    kind == name
        || kind.as_array().is_some_and(|kinds| kinds.iter().any(|it| it == name))
        || alternatives(schema).any(|it| has_type(it, name))
}

/// The error describes what was expected.
fn convert(schema: &Value, text: &str) -> Result<Value, &'static str> {
    if has_type(schema, "array") {
        let items = &schema["items"];
        return match has_type(items, "string") {
            true => Ok(Value::Array(vec![text.into()])),
            false => text.split(',').map(|it| convert(items, it)).collect(),
        };
    }
    let converted = if has_type(schema, "integer") {
        text.parse::<i64>().map(Value::from).map_err(|_| "an integer")
    } else if has_type(schema, "number") {
        text.parse::<f64>().ok().filter(|it| it.is_finite()).map(Value::from).ok_or("a number")
    } else if has_type(schema, "boolean") {
        text.parse::<bool>().map(Value::from).map_err(|_| "true or false")
    } else {
        return Ok(text.into());
    };
    converted.or_else(|expected| if has_type(schema, "string") { Ok(text.into()) } else { Err(expected) })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn collect(texts: &[(&str, &str)], body: &str) -> Result<Value, String> {
        let fields = Fields::of(&json!({"properties": {
            "id": {"type": "string"},
            "limit": {"type": ["integer", "null"]},
            "preview": {"type": "boolean"},
            "partitions": {"type": "array", "items": {"type": "integer"}},
        }}));
        let texts = texts.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
        fields.collect(texts, body.as_bytes()).map(Value::Object).map_err(|error| error.message)
    }

    #[test]
    fn text_is_converted_by_the_schema() {
        let texts = [("id", "17"), ("limit", "17"), ("partitions", "1,2"), ("partitions", "5")];
        let expected = json!({"id": "17", "limit": 17, "partitions": [1, 2, 5], "preview": true});
        assert_eq!(collect(&texts, r#"{"preview": true}"#), Ok(expected));
    }

    #[test]
    fn invalid_unknown_and_repeated_parameters_are_refused() {
        for (texts, body, message) in [
            (&[("limit", "many")][..], "", "`limit` must be an integer"),
            (&[("preview", "1")], "", "`preview` must be true or false"),
            (&[], r#"{"preveiw": true}"#, "unknown parameter `preveiw`"),
            (&[("preview", "true")], r#"{"preview": false}"#, "`preview` is given more than once"),
            (&[("id", "a"), ("id", "b")], "", "`id` is given more than once"),
            (&[], "[]", "the body is not a JSON object"),
        ] {
            let error = collect(texts, body).unwrap_err();
            assert!(error.starts_with(message), "{error}");
        }
    }
}

//! JSON Schema, drafts 4 to 2020-12. The default is draft 7.

mod assertions;
mod budget;
mod compatibility;
mod graph;
mod parser;
mod patterns;
mod resources;
mod validation;
mod values;

use serde_json::Value;

use self::graph::Graph;
use crate::compatibility::{Direction, Incompatibility, Policy};
use crate::error::{PayloadError, SchemaError};
use crate::json_text::Json;
use crate::limits::{JSON_VALUES_MAX, PAYLOAD_DEPTH_MAX, SCHEMA_DEPTH_MAX};
use crate::source::{Dependency, Source};

#[derive(Debug)]
pub(crate) struct JsonSchema {
    text: Json,
    graph: Graph,
}

impl JsonSchema {
    pub(crate) fn parse(source: &Source<'_>) -> Result<Self, SchemaError> {
        let mut text = Json::parse(source.text, SCHEMA_DEPTH_MAX).map_err(SchemaError)?;
        if !matches!(text, Json::Object(_) | Json::Bool(_)) {
            return Err(SchemaError("a schema must be an object or a boolean".to_owned()));
        }
        text.map_numbers(|number| spell_like_java(number).unwrap_or_else(|| number.to_owned()));
        let dependencies: Vec<_> =
            source.dependencies.iter().map(parse_dependency).collect::<Result<_, _>>()?;
        Ok(Self { graph: parser::parse(&to_value(&text), &dependencies, source.origin)?, text })
    }

    pub(crate) fn canonical_text(&self) -> String {
        self.text.to_string()
    }

    pub(crate) fn normalized_text(&self) -> String {
        let mut text = self.text.clone();
        text.sort_keys();
        text.to_string()
    }

    pub(crate) fn record_name(&self) -> Option<String> {
        self.text.get("title")?.as_str().map(str::to_owned)
    }

    pub(crate) fn field_names(&self) -> Vec<&str> {
        let properties = self.text.get("properties").and_then(Json::as_object).unwrap_or_default();
        properties.iter().map(|(name, _)| name.as_str()).collect()
    }

    pub(crate) fn check_reads(
        &self,
        writer: &Self,
        direction: Direction,
        policy: Policy,
    ) -> Vec<Incompatibility> {
        compatibility::check(&self.graph, &writer.graph, direction, policy)
    }

    pub(crate) fn validate(&self, payload: &[u8]) -> Result<(), PayloadError> {
        // `serde_json` does not limit the number of values, each of which takes at least two bytes.
        if payload.len() > 2 * JSON_VALUES_MAX {
            parse_payload(payload)?;
        }
        let value = json::value(payload.strip_prefix("\u{feff}".as_bytes()).unwrap_or(payload))
            .map_err(|error| PayloadError::new(format!("invalid JSON: {error}")))?;
        if values::depth(&value) > PAYLOAD_DEPTH_MAX {
            return Err(PayloadError::new(format!("nested more than {PAYLOAD_DEPTH_MAX} levels deep")));
        }
        validation::validate(&self.graph, &value, payload.len())
    }

    pub(crate) fn encode(&self, json: &str, out: &mut Vec<u8>) -> Result<(), PayloadError> {
        let payload = parse_payload(json.as_bytes())?.to_string();
        self.validate(payload.as_bytes())?;
        out.extend_from_slice(payload.as_bytes());
        Ok(())
    }

    /// Does not validate, because serializers do not by default, and their records must stay readable.
    pub(crate) fn decode(&self, payload: &[u8]) -> Result<String, PayloadError> {
        Ok(parse_payload(payload)?.to_string())
    }
}

fn parse_dependency<'a>(
    &Dependency { name, text }: &Dependency<'a>,
) -> Result<(&'a str, Value), SchemaError> {
    let json =
        Json::parse(text, SCHEMA_DEPTH_MAX).map_err(|reason| SchemaError(format!("{name}: {reason}")))?;
    Ok((name, to_value(&json)))
}

fn to_value(json: &Json) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(text) => {
            let saturated = if text.starts_with('-') { f64::MIN } else { f64::MAX };
            text.parse().map_or(saturated.into(), Value::Number)
        }
        Json::String(text) => text.as_str().into(),
        Json::Array(items) => items.iter().map(to_value).collect(),
        Json::Object(members) => members.iter().map(|(name, value)| (name, to_value(value))).collect(),
    }
}

fn parse_payload(payload: &[u8]) -> Result<Json, PayloadError> {
    let json = str::from_utf8(payload).map_err(|error| PayloadError::new(error.to_string()))?;
    Json::parse(json, PAYLOAD_DEPTH_MAX).map_err(PayloadError::new)
}

/// Java's `BigDecimal.toString`, on which a schema's GUID depends. `None` if the exponent is too large.
fn spell_like_java(number: &str) -> Option<String> {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{whole}{fraction}");
    let (sign, digits) = match digits.trim_start_matches(['-', '0']) {
        "" => ("", "0"),
        digits => (if number.starts_with('-') { "-" } else { "" }, digits),
    };
    let scale = fraction.len() as i64 - i64::from(exponent.parse::<i32>().ok()?);
    let magnitude = digits.len() as i64 - 1 - scale;
    let with_point = |(whole, fraction)| format!("{sign}{whole}.{fraction}").trim_end_matches('.').to_owned();
    Some(match magnitude {
        0.. if scale >= 0 => with_point(digits.split_at(magnitude as usize + 1)),
        -6..0 => format!("{sign}0.{}{digits}", "0".repeat((-magnitude - 1) as usize)),
        _ => format!("{}E{magnitude:+}", with_point(digits.split_at(1))),
    })
}

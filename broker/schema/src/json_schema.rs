//! JSON Schema, drafts 4 to 2020-12. The default is draft 7.

mod assertions;
mod budget;
mod compatibility;
mod graph;
mod nesting;
mod parser;
mod patterns;
mod resources;
mod type_names;
mod validation;
mod values;

use serde_json::Value;

use self::graph::Graph;
use crate::cancellation::Cancellation;
use crate::compatibility::{Direction, Incompatibility, Policy};
use crate::error::{PayloadError, SchemaError};
use crate::json_text::{Document, Json};
use crate::limits::{PAYLOAD_DEPTH_MAX, SCHEMA_DEPTH_MAX, check_parsed_bytes};
use crate::source::{Dependency, Origin, Source};

#[derive(Debug)]
pub(crate) struct JsonSchema {
    text: Json,
    graph: Graph,
    memory_bytes: usize,
}

impl JsonSchema {
    pub(crate) fn parse(source: &Source<'_>, cancellation: &Cancellation<'_>) -> Result<Self, SchemaError> {
        let mut document_bytes = 0;
        let (mut text, text_bytes) = parse_document(source.text, source.origin, &mut document_bytes)?;
        if !matches!(text, Json::Object(_) | Json::Bool(_)) {
            return Err(SchemaError("a schema must be an object or a boolean".to_owned()));
        }
        text.map_numbers(|number| spell_like_java(number).unwrap_or_else(|| number.to_owned()));
        let mut dependencies = Vec::new();
        for Dependency { name, text } in source.dependencies {
            let parsed = parse_document(text, source.origin, &mut document_bytes);
            let (json, _) = parsed.map_err(|error| SchemaError(format!("{name}: {error}")))?;
            dependencies.push((*name, to_value(&json)));
        }
        let (graph, graph_bytes) =
            parser::parse(&to_value(&text), &dependencies, source.origin, document_bytes, cancellation)?;
        Ok(Self { text, graph, memory_bytes: text_bytes + graph_bytes })
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes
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
        cancellation: &Cancellation<'_>,
    ) -> Vec<Incompatibility> {
        compatibility::check(&self.graph, &writer.graph, direction, policy, cancellation)
    }

    pub(crate) fn validate(
        &self,
        payload: &[u8],
        cancellation: &Cancellation<'_>,
    ) -> Result<(), PayloadError> {
        validation::validate(&self.graph, parse_payload(payload, cancellation)?.root(), cancellation)
    }

    pub(crate) fn encode(
        &self,
        json: &str,
        out: &mut Vec<u8>,
        cancellation: &Cancellation<'_>,
    ) -> Result<(), PayloadError> {
        let payload = self.decode(json.as_bytes(), cancellation)?;
        self.validate(payload.as_bytes(), cancellation)?;
        out.extend_from_slice(payload.as_bytes());
        Ok(())
    }

    /// Does not validate, because serializers do not by default, and their records must stay readable.
    pub(crate) fn decode(
        &self,
        payload: &[u8],
        cancellation: &Cancellation<'_>,
    ) -> Result<String, PayloadError> {
        Ok(parse_payload(payload, cancellation)?.root().to_string())
    }
}

/// Returns the tree and an upper bound on its memory. Adds to `total` what it takes as a `Value`.
fn parse_document(text: &str, origin: Origin, total: &mut usize) -> Result<(Json, usize), SchemaError> {
    let document = Document::parse(text, SCHEMA_DEPTH_MAX).map_err(SchemaError)?;
    let tree_bytes = 64 * document.root().token_count() + 2 * text.len();
    *total += 2 * tree_bytes + values::MAP_BYTES * document.object_count();
    check_parsed_bytes(*total, origin)?;
    Ok((Json::of(document.root()).map_err(SchemaError)?, tree_bytes))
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

fn parse_payload<'a>(
    payload: &'a [u8],
    cancellation: &Cancellation<'_>,
) -> Result<Document<'a>, PayloadError> {
    cancellation.spend(payload.len() / 8)?;
    let json =
        str::from_utf8(payload).map_err(|error| PayloadError::new(format!("invalid JSON: {error}")))?;
    Document::parse(json, PAYLOAD_DEPTH_MAX).map_err(PayloadError::new)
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

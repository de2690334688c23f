//! The default values of fields. Unlike other values in JSON, they do not name the branch of a union.

use super::graph::{Graph, Kind, NodeId};
use super::numbers;
use crate::json_text::Json;

/// Checks the defaults of the schema's own records.
pub(super) fn check(graph: &Graph) -> Result<(), String> {
    let mut steps = 0;
    for node in &graph.nodes[graph.first_own..] {
        let Kind::Record(record) = &node.kind else { continue };
        for field in &record.fields {
            if field.default.as_ref().is_some_and(|default| !fits(graph, field.node, default, &mut steps)) {
                let why = if steps > STEPS_MAX { "is too complex to check" } else { "is not of its type" };
                return Err(format!("record {node}: field {}: the default {why}", field.name));
            }
        }
    }
    Ok(())
}

/// Gives the values of floating-point types one spelling.
pub(super) fn normalize(graph: &Graph, id: NodeId, value: &mut Json) {
    match (&graph[id].kind, value) {
        (Kind::Float, value) => *value = numbers::real(value).map_or_else(|| value.clone(), numbers::float),
        (Kind::Double, value) => *value = numbers::real(value).map_or_else(|| value.clone(), numbers::double),
        (Kind::Union(branches), value) if !branches.is_empty() => normalize(graph, branches[0], value),
        (Kind::Array(id), Json::Array(items)) => items.iter_mut().for_each(|it| normalize(graph, *id, it)),
        (Kind::Map(id), Json::Object(members)) => {
            members.iter_mut().for_each(|(_, it)| normalize(graph, *id, it))
        }
        (Kind::Record(record), Json::Object(members)) => {
            for (field, value) in members.iter_mut().filter_map(|(key, it)| Some((record.field(key)?, it))) {
                normalize(graph, field.node, value);
            }
        }
        _ => {}
    }
}

/// The work of matching a value against one type, without the values inside it.
pub(super) fn cost(value: &Json) -> usize {
    1 + match value {
        Json::Number(text) | Json::String(text) => text.len() / 32,
        Json::Object(members) => members.iter().map(|(key, _)| 1 + key.len() / 32).sum(),
        _ => 0,
    }
}

/// As lax as Java: any string suits an enum or a fixed type, and a record may have other keys.
fn fits(graph: &Graph, id: NodeId, value: &Json, steps: &mut usize) -> bool {
    if *steps > STEPS_MAX {
        return false;
    }
    *steps += cost(value);
    let mut fits = |id, value| fits(graph, id, value, steps);
    match (&graph[id].kind, value) {
        (Kind::Null, Json::Null) | (Kind::Boolean, Json::Bool(_)) => true,
        (Kind::String | Kind::Bytes | Kind::Enum(_) | Kind::Fixed(_), Json::String(_)) => true,
        (Kind::Int, _) => numbers::integer::<i32>(value).is_some(),
        (Kind::Long, _) => numbers::integer::<i64>(value).is_some(),
        (Kind::Float | Kind::Double, _) => numbers::real::<f64>(value).is_some(),
        (Kind::Union(branches), _) => branches.iter().any(|id| fits(*id, value)),
        (Kind::Array(id), Json::Array(items)) => items.iter().all(|item| fits(*id, item)),
        (Kind::Map(id), Json::Object(members)) => members.iter().all(|(_, value)| fits(*id, value)),
        (Kind::Record(record), Json::Object(members)) => {
            record.has_required(members)
                && members.iter().all(|(key, value)| record.field(key).is_none_or(|it| fits(it.node, value)))
        }
        _ => false,
    }
}

/// Trying each branch of nested unions takes exponential time.
const STEPS_MAX: usize = 2_000_000;

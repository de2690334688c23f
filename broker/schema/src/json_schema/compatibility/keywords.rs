//! The rules for two subschemas of the same type.

use std::cmp::Ordering::{self, Greater, Less};

use serde_json::Number;

use super::comparison::{ADDED, Comparison, STRICTER, pattern_property};
use super::{unanalyzed, unevaluated};
use crate::compatibility::Policy;
use crate::json_schema::budget::{Abort, BYTES_PER_STEP};
use crate::json_schema::graph::NodeId;
use crate::json_schema::type_names::JsonType;

pub(super) fn compare(it: &mut Comparison<'_, '_>, kind: JsonType) -> Result<(), Abort> {
    match kind {
        JsonType::String => {
            compare_bounds(it, STRING_BOUNDS);
            compare_patterns(it)?;
            unanalyzed::compare_content(it);
        }
        JsonType::Integer | JsonType::Number => {
            compare_bounds(it, NUMBER_BOUNDS);
            compare_divisors(it);
        }
        JsonType::Array => {
            compare_bounds(it, ARRAY_BOUNDS);
            compare_items(it)?;
            unanalyzed::compare_contains(it)?;
            unevaluated::compare(it, kind)?;
        }
        JsonType::Object => {
            compare_bounds(it, OBJECT_BOUNDS);
            compare_properties(it)?;
            compare_dependencies(it)?;
            unanalyzed::compare_names(it)?;
            unanalyzed::compare_pattern_properties(it)?;
            unevaluated::compare(it, kind)?;
        }
        JsonType::Boolean | JsonType::Null => {}
    }
    Ok(())
}

fn compare_bounds(it: &mut Comparison<'_, '_>, bounds: &[Bound]) {
    for &(keyword, tighter, added, tightened) in bounds {
        match numbers(it, keyword) {
            (Some(_), None) => it.reject(keyword, added, ADDED),
            (Some(reader), Some(writer)) if order(reader, writer) == Some(tighter) => {
                it.reject(keyword, tightened, STRICTER);
            }
            _ => {}
        }
    }
}

fn compare_patterns(it: &mut Comparison<'_, '_>) -> Result<(), Abort> {
    let (reader, writer) = it.nodes();
    let Some(pattern) = reader.pattern.map(|id| it.reader.patterns.text(id)) else { return Ok(()) };
    match writer.pattern.map(|id| it.writer.patterns.text(id)) {
        None => it.reject("pattern", "PATTERN_ADDED", ADDED),
        Some(other) if other != pattern => it.reject("pattern", "PATTERN_CHANGED", "differs from"),
        Some(_) => {}
    }
    it.budget.spend(pattern.len() / BYTES_PER_STEP)
}

fn compare_divisors(it: &mut Comparison<'_, '_>) {
    let (kind, what) = match numbers(it, "multipleOf") {
        (None, _) => return,
        (_, None) => ("MULTIPLE_OF_ADDED", ADDED),
        (Some(reader), Some(writer)) if is_multiple(writer, reader) => return,
        (Some(reader), Some(writer)) if is_multiple(reader, writer) => ("MULTIPLE_OF_EXPANDED", STRICTER),
        _ => ("MULTIPLE_OF_CHANGED", "differs from"),
    };
    it.reject("multipleOf", kind, what);
}

fn compare_items(it: &mut Comparison<'_, '_>) -> Result<(), Abort> {
    let (reader, writer) = it.nodes();
    if reader.assertions.keywords["uniqueItems"] == true && writer.assertions.keywords["uniqueItems"] != true
    {
        it.reject("uniqueItems", "UNIQUE_ITEMS_ADDED", ADDED);
    }
    let written_rest = unevaluated::rest(writer, JsonType::Array);
    let (reader, writer) = (&reader.array, &writer.array);
    let length = reader.prefix.len().max(writer.prefix.len());
    for index in 0..length {
        let path = format!("items/{index}");
        let read = reader.item(index).unwrap_or(NodeId::TRUE);
        let written = writer.item(index).unwrap_or(written_rest);
        if index >= writer.prefix.len() && written == NodeId::TRUE && !it.reads_node(read, written)? {
            it.reject(path, "ITEM_ADDED_TO_OPEN_CONTENT_MODEL", "constrains an item that may be anything in");
        } else if index >= reader.prefix.len() && read == NodeId::FALSE && !it.reads_node(read, written)? {
            it.reject(path, "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL", "forbids an item of");
        } else {
            it.require_node(path, read, written)?;
        }
    }
    let keyword = if length == 0 { "items" } else { "additionalItems" };
    compare_rest(it, keyword, "ADDITIONAL_ITEMS_REMOVED", reader.rest, written_rest)
}

/// Compares the reader's and the writer's subschema for the remaining items or properties.
fn compare_rest(
    it: &mut Comparison<'_, '_>,
    keyword: &str,
    closed: &'static str,
    reader: Option<NodeId>,
    writer: NodeId,
) -> Result<(), Abort> {
    match [reader.unwrap_or(NodeId::TRUE), writer] {
        [reader, writer] if it.reads_node(reader, writer)? => {}
        [NodeId::FALSE, _] => it.reject(keyword, closed, "forbids what is allowed by"),
        [reader, writer] => it.require_node(keyword, reader, writer)?,
    }
    Ok(())
}

fn compare_properties(it: &mut Comparison<'_, '_>) -> Result<(), Abort> {
    let (reader, writer) = (&it.nodes().0.object, &it.nodes().1.object);
    let names = reader.properties.keys().chain(writer.properties.keys());
    it.budget.spend(names.map(|name| 1 + name.len() / BYTES_PER_STEP).sum())?;
    let (is_strict, is_exact) = (it.policy == Policy::Strict, it.pair.is_exact);
    let written_rest = unevaluated::rest(it.nodes().1, JsonType::Object);
    for (name, &read) in &reader.properties {
        let (written, is_required) = (writer.properties.get(name), reader.required.contains(name));
        match written {
            Some(&written) => it.require_node(format_args!("properties/{name}"), read, written)?,
            None if is_strict || is_required => compare_added_property(it, name, read, written_rest)?,
            None => {}
        }
    }
    for name in reader.required.difference(&writer.required) {
        let has_default = |id: &NodeId| it.reader.reference_chain(*id).any(|node| node.has_default);
        let what = match reader.properties.get(name) {
            _ if is_exact => "requires a property, unlike",
            Some(read) if !has_default(read) => "requires a property that has no default, unlike",
            _ => continue,
        };
        let kind = match written_rest == NodeId::TRUE || writer.properties.contains_key(name) {
            true => "REQUIRED_ATTRIBUTE_ADDED",
            false => "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL",
        };
        it.reject(format_args!("required/{name}"), kind, what);
    }
    for (name, &written) in &writer.properties {
        if !reader.properties.contains_key(name) && (is_strict || writer.required.contains(name)) {
            compare_removed_property(it, name, written)?;
        }
    }
    compare_rest(it, "additionalProperties", "ADDITIONAL_PROPERTIES_REMOVED", reader.additional, written_rest)
}

fn compare_added_property(
    it: &mut Comparison<'_, '_>,
    name: &str,
    read: NodeId,
    written_rest: NodeId,
) -> Result<(), Abort> {
    let (kind, what) =
        match pattern_property(it.writer, it.nodes().1, name, it.budget)?.unwrap_or(written_rest) {
            written if it.reads_node(read, written)? => return Ok(()),
            NodeId::TRUE => {
                ("PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", "constrains a property that may be anything in")
            }
            _ => ("PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", STRICTER),
        };
    it.reject(format_args!("properties/{name}"), kind, what);
    Ok(())
}

fn compare_removed_property(it: &mut Comparison<'_, '_>, name: &str, written: NodeId) -> Result<(), Abort> {
    let read = pattern_property(it.reader, it.nodes().0, name, it.budget)?.or(it.nodes().0.object.additional);
    let (kind, what) = match read.unwrap_or(NodeId::TRUE) {
        read if it.reads_node(read, written)? => return Ok(()),
        NodeId::FALSE => ("PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL", "forbids a property of"),
        _ => ("PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", STRICTER),
    };
    it.reject(format_args!("properties/{name}"), kind, what);
    Ok(())
}

fn compare_dependencies(it: &mut Comparison<'_, '_>) -> Result<(), Abort> {
    let (reader, writer) = it.nodes();
    it.budget.spend(reader.weight + writer.weight)?;
    for (name, required) in &reader.object.dependent_required {
        let (kind, what) = match writer.object.dependent_required.get(name) {
            None => ("DEPENDENCY_ARRAY_ADDED", ADDED),
            Some(written) if required.is_subset(written) => continue,
            Some(written) if required.is_superset(written) => ("DEPENDENCY_ARRAY_EXTENDED", STRICTER),
            Some(_) => ("DEPENDENCY_ARRAY_CHANGED", "differs from"),
        };
        it.reject(format_args!("dependencies/{name}"), kind, what);
    }
    for (name, &read) in &reader.object.dependent_schemas {
        let path = format!("dependencies/{name}");
        match writer.object.dependent_schemas.get(name) {
            Some(&written) => it.require_node(path, read, written)?,
            None => it.reject(path, "DEPENDENCY_SCHEMA_ADDED", ADDED),
        }
    }
    Ok(())
}

fn numbers<'a>(it: &Comparison<'a, '_>, keyword: &str) -> (Option<&'a Number>, Option<&'a Number>) {
    let (reader, writer) = it.nodes();
    (reader.assertions.keywords[keyword].as_number(), writer.assertions.keywords[keyword].as_number())
}

fn order(left: &Number, right: &Number) -> Option<Ordering> {
    match left.as_i128().zip(right.as_i128()) {
        Some((left, right)) => Some(left.cmp(&right)),
        None => left.as_f64().partial_cmp(&right.as_f64()),
    }
}

fn is_multiple(number: &Number, divisor: &Number) -> bool {
    if let Some((number, divisor)) = number.as_u64().zip(divisor.as_u64()) {
        return number.is_multiple_of(divisor);
    }
    // In binary, 0.3 / 0.1 is not quite 3.
    let quotient = number.as_f64().zip(divisor.as_f64()).map(|(number, divisor)| number / divisor);
    quotient.is_some_and(|it| (it - it.round()).abs() < it * 4.0 * f64::EPSILON)
}

/// A keyword, the direction that tightens it, and the kinds of incompatibility for adding and tightening it.
type Bound = (&'static str, Ordering, &'static str, &'static str);

const STRING_BOUNDS: &[Bound] = &[
    ("minLength", Greater, "MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"),
    ("maxLength", Less, "MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"),
];
const NUMBER_BOUNDS: &[Bound] = &[
    ("minimum", Greater, "MINIMUM_ADDED", "MINIMUM_INCREASED"),
    ("maximum", Less, "MAXIMUM_ADDED", "MAXIMUM_DECREASED"),
    ("exclusiveMinimum", Greater, "EXCLUSIVE_MINIMUM_ADDED", "EXCLUSIVE_MINIMUM_INCREASED"),
    ("exclusiveMaximum", Less, "EXCLUSIVE_MAXIMUM_ADDED", "EXCLUSIVE_MAXIMUM_DECREASED"),
];
const ARRAY_BOUNDS: &[Bound] = &[
    ("minItems", Greater, "MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"),
    ("maxItems", Less, "MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"),
];
const OBJECT_BOUNDS: &[Bound] = &[
    ("minProperties", Greater, "MIN_PROPERTIES_ADDED", "MIN_PROPERTIES_INCREASED"),
    ("maxProperties", Less, "MAX_PROPERTIES_ADDED", "MAX_PROPERTIES_DECREASED"),
];

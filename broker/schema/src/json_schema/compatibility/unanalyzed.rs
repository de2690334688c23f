//! The rules for the keywords that Confluent's registry does not compare. Each accepts only what is sure.

use std::collections::BTreeMap;

use super::comparison::{ADDED, Comparison, STRICTER};
use super::term::{Facet, Term};
use super::unevaluated;
use crate::json_schema::budget::{Abort, BYTES_PER_STEP};
use crate::json_schema::graph::{CONTENT_KEYWORDS, Graph, Node, NodeId, Reference};
use crate::json_schema::patterns::PatternId;
use crate::json_schema::type_names::JsonType;

pub(super) fn compare_content(it: &mut Comparison<'_, '_>) {
    let (reader, writer) = it.nodes();
    for (keyword, both) in CONTENT_KEYWORDS.into_iter().zip(reader.content.into_iter().zip(writer.content)) {
        match both {
            (Some(_), None) => it.reject(keyword, "FORMAT_ADDED", ADDED),
            (Some(read), Some(written)) if read != written => {
                it.reject(keyword, "FORMAT_CHANGED", "differs from");
            }
            _ => {}
        }
    }
}

pub(super) fn compare_contains(it: &mut Comparison<'_, '_>) -> Result<(), Abort> {
    let (reader, writer) = it.nodes();
    let Some(read) = &reader.array.contains else { return Ok(()) };
    let items_max = writer.assertions.keywords["maxItems"].as_u64().unwrap_or(u64::MAX);
    let (has_min, has_max) = (read.count_min > 0, read.count_max < items_max);
    let Some(written) = &writer.array.contains else {
        if has_min || has_max {
            it.reject("contains", "CONTAINS_ADDED", ADDED);
        }
        return Ok(());
    };
    if read.count_min > written.count_min {
        it.reject("minContains", "MIN_CONTAINS_INCREASED", STRICTER);
    } else if has_min {
        it.require_inclusion("contains", read.node, written.node)?;
    }
    // A looser subschema counts more items.
    if has_max && (read.count_max < written.count_max || !it.is_within(read.node, written.node)?) {
        it.reject("maxContains", "MAX_CONTAINS_DECREASED", STRICTER);
    }
    Ok(())
}

pub(super) fn compare_names(it: &mut Comparison<'_, '_>) -> Result<(), Abort> {
    let (reader, writer) = it.nodes();
    let Some(read) = reader.object.names else { return Ok(()) };
    let written = writer.object.names.unwrap_or(NodeId::TRUE);
    // Names are strings, also if the writer does not say so.
    if it.surely_reads(Term::whole(read), Term { node: written, facet: Facet::Type(JsonType::String) })? {
        return Ok(());
    }
    it.require_inclusion("propertyNames", read, written)
}

pub(super) fn compare_pattern_properties(it: &mut Comparison<'_, '_>) -> Result<(), Abort> {
    let (reader, writer) = it.nodes();
    let (readers, writers) = (patterns(it.reader, reader), patterns(it.writer, writer));
    it.budget.spend(readers.keys().chain(writers.keys()).map(|it| 1 + it.len() / BYTES_PER_STEP).sum())?;
    for (text, &(pattern, read)) in &readers {
        let path = format_args!("patternProperties/{text}");
        match writers.get(text) {
            Some(&(_, written)) => it.require_inclusion(path, read, written)?,
            None if accepts_matches(it, pattern, read)? => {}
            None => it.reject(path, "PATTERN_PROPERTY_ADDED", ADDED),
        }
    }
    for (text, &(_, written)) in writers.iter().filter(|(text, _)| !readers.contains_key(*text)) {
        if !it.includes(reader.object.additional.unwrap_or(NodeId::TRUE), written)? {
            let path = format_args!("patternProperties/{text}");
            it.reject(path, "PATTERN_PROPERTY_REMOVED", "may forbid a property of");
        }
    }
    Ok(())
}

/// A value may take another branch in the reader, unless the conditions rule that out.
pub(super) fn compare_conditionals(it: &mut Comparison<'_, '_>) -> Result<(), Abort> {
    let (reader, writer) = it.nodes();
    let [[condition, then, otherwise], [written_condition, written_then, written_otherwise]] =
        [reader, writer].map(|node| node.conditional.unwrap_or_default());
    it.require_inclusion("then", then, written_then)?;
    it.require_inclusion("else", otherwise, written_otherwise)?;
    let is_safe = (it.is_within(condition, written_condition)? || it.includes(then, written_otherwise)?)
        && (it.includes(condition, written_condition)? || it.includes(otherwise, written_then)?);
    if !is_safe {
        it.reject("if", "CONDITION_CHANGED", "differs from");
    }
    Ok(())
}

/// The target depends on the path to the reference, so each candidate is compared with its counterpart.
pub(super) fn compare_dynamic(
    it: &mut Comparison<'_, '_>,
    read: &Reference,
    written: &Reference,
) -> Result<(), Abort> {
    let name = read.dynamic_anchor.as_deref().unwrap_or_default();
    it.budget.spend(it.reader.dynamic_anchors.len() + it.writer.dynamic_anchors.len())?;
    let [readers, writers] = [it.reader, it.writer].map(|graph| Vec::from_iter(graph.anchored(name)));
    if read.dynamic_anchor != written.dynamic_anchor || readers.len() != writers.len() {
        it.reject("", "DYNAMIC_REFERENCE_CHANGED", "has a dynamic reference with other targets than");
        return Ok(());
    }
    it.require_node("", read.target, written.target)?;
    readers.into_iter().zip(writers).try_for_each(|(read, written)| it.require_node("", read, written))
}

fn patterns<'a>(graph: &'a Graph, node: &Node) -> BTreeMap<&'a str, (PatternId, NodeId)> {
    node.object.patterns.iter().map(|it| (graph.patterns.text(it.0), *it)).collect()
}

/// Whether `read` accepts every property of the writer that a new pattern of the reader may match.
fn accepts_matches(it: &mut Comparison<'_, '_>, pattern: PatternId, read: NodeId) -> Result<bool, Abort> {
    let (writer, prefix) = (it.nodes().1, literal_prefix(it.reader.patterns.text(pattern)));
    it.budget.spend(writer.object.properties.len())?;
    let mut accepts = it.includes(read, unevaluated::rest(writer, JsonType::Object))?;
    for (name, &written) in &writer.object.properties {
        if it.reader.patterns.is_match(pattern, name, it.budget.cancellation)? {
            accepts &= it.includes(read, written)?;
        }
    }
    for &(other, written) in &writer.object.patterns {
        let text = it.writer.patterns.text(other);
        it.budget.spend(1 + text.len() / BYTES_PER_STEP)?;
        if literal_prefix(text).bytes().zip(prefix.bytes()).all(|(left, right)| left == right) {
            accepts &= it.includes(read, written)?;
        }
    }
    Ok(accepts)
}

/// What every name that matches a pattern is sure to start with.
fn literal_prefix(pattern: &str) -> &str {
    let Some(rest) = pattern.strip_prefix('^').filter(|it| !it.contains('|')) else { return "" };
    let end = rest.find(|it: char| !it.is_ascii_alphanumeric() && !"_-".contains(it)).unwrap_or(rest.len());
    // A quantifier may make the last character optional.
    &rest[..end.saturating_sub(rest[end..].starts_with(['?', '*', '{', '(']).into())]
}

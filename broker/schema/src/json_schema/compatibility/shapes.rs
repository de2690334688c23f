//! The rules for combinations, and for the terms that they combine.

use std::collections::HashSet;

use super::comparison::Comparison;
use super::keywords;
use super::matching::find_unmatched;
use super::term::{Facet, Operand, Pair, Term};
use crate::json_schema::budget::Abort;
use crate::json_schema::graph::{Node, NodeId};
use crate::json_schema::type_names::JsonType;
use crate::json_schema::values;

pub(super) fn compare(it: &mut Comparison<'_, '_>) -> Result<(), Abort> {
    let Pair { reader, writer, .. } = it.pair;
    let (readers, writers) = (reader.operands(it.reader), writer.operands(it.writer));
    it.budget.spend(1 + readers.len() + writers.len())?;
    match (&readers[..], &writers[..]) {
        _ if writer.facet == Facet::False => Ok(()),
        ([(reader, _)], [(writer, _)]) => it.require("", *reader, *writer),
        ([(reader, _)], _) => it.require("", *reader, writer),
        (_, [(writer, _)]) => it.require("", reader, *writer),
        _ if reader.is_intersection() => compare_to_intersection(it, &readers, &writers),
        _ if reader.is_union() && writer.is_union() => compare_unions(it, &readers, &writers),
        _ if writer.is_union() => writers.iter().try_for_each(|(branch, _)| it.require("", reader, *branch)),
        ([], []) => compare_simple(it),
        _ => compare_any_operand(it, &readers, &writers),
    }
}

/// Each part of the reader must follow from the writer.
fn compare_to_intersection(
    it: &mut Comparison<'_, '_>,
    readers: &[Operand],
    writers: &[Operand],
) -> Result<(), Abort> {
    let Pair { reader, writer, .. } = it.pair;
    if (reader.facet, writer.facet) != (Facet::AllOf, Facet::AllOf) {
        return readers.iter().try_for_each(|(part, _)| it.require("", *part, writer));
    }
    if readers.len() > writers.len() {
        it.reject("allOf", "PRODUCT_TYPE_EXTENDED", "has more parts than");
    } else if let Some(index) = find_unmatched(readers, writers, |reader, writer| it.reads(reader, writer))? {
        it.reject("allOf", "COMBINED_TYPE_SUBSCHEMAS_CHANGED", "has a part that is not implied by");
        it.require(format_args!("allOf/{index}"), readers[index].0, writers[index].0)?;
    }
    Ok(())
}

fn compare_unions(
    it: &mut Comparison<'_, '_>,
    readers: &[Operand],
    writers: &[Operand],
) -> Result<(), Abort> {
    let keyword = match it.pair.reader.facet {
        Facet::AnyOf => "anyOf",
        Facet::OneOf => "oneOf",
        _ => "type",
    };
    if (it.pair.reader.facet, it.pair.writer.facet) == (Facet::OneOf, Facet::AnyOf) {
        it.reject(keyword, "COMBINED_TYPE_CHANGED", "has oneOf instead of the anyOf of");
    } else if readers.len() < writers.len() {
        it.reject(keyword, "SUM_TYPE_NARROWED", "has fewer alternatives than");
    } else if let Some(index) = find_unmatched(writers, readers, |writer, reader| it.reads(reader, writer))? {
        it.reject(keyword, "COMBINED_TYPE_SUBSCHEMAS_CHANGED", "does not accept every alternative of");
        it.require(format_args!("{keyword}/{index}"), readers[index].0, writers[index].0)?;
    }
    Ok(())
}

/// One branch of a reader's union, or one part of a writer's intersection, is enough.
fn compare_any_operand(
    it: &mut Comparison<'_, '_>,
    readers: &[Operand],
    writers: &[Operand],
) -> Result<(), Abort> {
    let Pair { reader, writer, .. } = it.pair;
    let counterpart = writers.iter().map(|part| part.0).find(|part| part.facet == reader.facet);
    if let Some(counterpart) = counterpart
        && it.reads(reader, counterpart)?
    {
        return Ok(());
    }
    let mut is_readable = false;
    let branches = readers.iter().map(|(branch, _)| (*branch, writer));
    for (reader, writer) in branches.chain(writers.iter().map(|(part, _)| (reader, *part))) {
        is_readable |= it.reads(reader, writer)?;
    }
    match counterpart {
        _ if is_readable => {}
        Some(counterpart) => it.require("", reader, counterpart)?,
        None => reject_type(it),
    }
    Ok(())
}

fn compare_simple(it: &mut Comparison<'_, '_>) -> Result<(), Abort> {
    let (reader, writer) = it.nodes();
    match (it.pair.reader.facet, it.pair.writer.facet) {
        (Facet::Type(JsonType::Integer), Facet::Type(JsonType::Number)) => {
            it.reject("", "TYPE_NARROWED", "has a narrower type than");
        }
        (Facet::Type(JsonType::Number), Facet::Type(JsonType::Integer)) => {
            keywords::compare(it, JsonType::Number)?
        }
        (reader, writer) if reader != writer => reject_type(it),
        (Facet::Type(kind), _) => keywords::compare(it, kind)?,
        (Facet::Enum | Facet::Const, _) => compare_values(it)?,
        (Facet::Not, _) => {
            let negated = |node: &Node| Term::whole(node.not.unwrap_or(NodeId::FALSE));
            let swapped =
                Pair { reader: negated(writer), writer: negated(reader), is_negated: !it.pair.is_negated };
            if !it.verdicts.holds(swapped, it.budget)? {
                it.reject("not", "NOT_TYPE_EXTENDED", "excludes more than");
            }
        }
        _ if reader.defect != writer.defect => reject_type(it),
        _ => {}
    }
    Ok(())
}

fn compare_values(it: &mut Comparison<'_, '_>) -> Result<(), Abort> {
    let keyword = if it.pair.reader.facet == Facet::Enum { "enum" } else { "const" };
    let (reader, writer) = it.nodes();
    let both = [reader, writer].map(|node| &node.assertions.keywords[keyword]);
    it.budget.spend(both.into_iter().map(values::weight).sum())?;
    let [accepted, written] = both.map(|value| match value.as_array() {
        Some(values) if keyword == "enum" => values.iter().collect(),
        _ => HashSet::from([value]),
    });
    if !written.is_subset(&accepted) {
        let kind = if accepted.is_subset(&written) { "ENUM_ARRAY_NARROWED" } else { "ENUM_ARRAY_CHANGED" };
        it.reject(keyword, kind, "lacks a value of");
    }
    Ok(())
}

fn reject_type(it: &mut Comparison<'_, '_>) {
    let (keyword, what) = match it.pair.reader.facet {
        Facet::Enum => ("enum", keywords::ADDED),
        Facet::Const => ("const", keywords::ADDED),
        Facet::Not => ("not", keywords::ADDED),
        Facet::Conditional => ("if", keywords::ADDED),
        _ => ("", "does not accept the type of"),
    };
    it.reject(keyword, "TYPE_CHANGED", what);
}

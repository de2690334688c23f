//! The rules for combinations, and for the terms that they combine.

use std::collections::HashSet;

use super::comparison::{ADDED, Comparison};
use super::matching::find_unmatched;
use super::term::{Facet, Operand, Pair, Term};
use super::{keywords, unanalyzed, unevaluated};
use crate::json_schema::budget::Abort;
use crate::json_schema::graph::{Node, NodeId};
use crate::json_schema::type_names::{JsonType, JsonTypeSet};
use crate::json_schema::values;

pub(super) fn compare(it: &mut Comparison<'_, '_>) -> Result<(), Abort> {
    let Pair { reader, writer, is_exact, .. } = it.pair;
    let (readers, writers) = (reader.operands(it.reader, is_exact), writer.operands(it.writer, is_exact));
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
    } else if may_overlap(it) {
        compare_overlapping(it, readers, writers)?;
    } else if let Some(index) = find_unmatched(writers, readers, |writer, reader| it.reads(reader, writer))? {
        it.reject(keyword, "COMBINED_TYPE_SUBSCHEMAS_CHANGED", "does not accept every alternative of");
        it.require(format_args!("{keyword}/{index}"), readers[index].0, writers[index].0)?;
    }
    Ok(())
}

/// Whether a value may fail the reader's `oneOf` by matching several branches, which the lax rules disregard.
fn may_overlap(it: &Comparison<'_, '_>) -> bool {
    let mut branches = it.nodes().0.one_of.iter().flatten();
    let add = |taken: JsonTypeSet, types: JsonTypeSet| {
        let is_taken = types.iter().any(|kind| taken.iter().any(|other| kind.overlaps(other)));
        (!is_taken).then(|| types.iter().fold(taken, JsonTypeSet::insert))
    };
    let types = |id| it.reader.reference_chain(id).find_map(|node| node.types);
    it.pair.is_exact
        && it.pair.reader.facet == Facet::OneOf
        && branches
            .try_fold(JsonTypeSet::default(), |taken, branch| add(taken, types(branch.node)?))
            .is_none()
}

fn compare_overlapping(
    it: &mut Comparison<'_, '_>,
    readers: &[Operand],
    writers: &[Operand],
) -> Result<(), Abort> {
    let is_similar = it.pair.writer.facet == Facet::OneOf && readers.len() == writers.len();
    let is_equal = |writer: Term, reader: Term| {
        Ok(it.includes(reader.node, writer.node)? && it.is_within(reader.node, writer.node)?)
    };
    if !is_similar || find_unmatched(writers, readers, is_equal)?.is_some() {
        it.reject(
            "oneOf",
            "COMBINED_TYPE_SUBSCHEMAS_CHANGED",
            "has alternatives that may overlap, and differ from",
        );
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
    let branches = if may_overlap(it) { &[] } else { readers };
    let branches = branches.iter().map(|(branch, _)| (*branch, writer));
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
        (Facet::Keywords(kind), Facet::Type(written))
            if !kind.overlaps(written) && (it.pair.is_exact || writer.types.is_some()) => {}
        (Facet::Keywords(kind), _) => keywords::compare(it, kind)?,
        (Facet::Dynamic(read), Facet::Dynamic(written)) => {
            let (read, written) = (usize::from(read), usize::from(written));
            unanalyzed::compare_dynamic(it, &reader.references[read], &writer.references[written])?;
        }
        (reader, writer) if reader != writer => reject_type(it),
        (Facet::Type(kind), _) => keywords::compare(it, kind)?,
        (Facet::Evaluated(kind), _) => unevaluated::compare(it, kind)?,
        (Facet::Conditional, _) => unanalyzed::compare_conditionals(it)?,
        (Facet::Enum | Facet::Const, _) => compare_values(it)?,
        (Facet::Not, _) => {
            let negated = |node: &Node| Term::whole(node.not.unwrap_or(NodeId::FALSE));
            let (reader, writer, is_negated) = (negated(writer), negated(reader), !it.pair.is_negated);
            if !it.verdicts.holds(Pair { reader, writer, is_negated, ..it.pair }, it.budget)? {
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
        Facet::Enum => ("enum", ADDED),
        Facet::Const => ("const", ADDED),
        Facet::Not => ("not", ADDED),
        Facet::Conditional => ("if", ADDED),
        Facet::Keywords(_) | Facet::Dynamic(_) => ("", ADDED),
        _ => ("", "does not accept the type of"),
    };
    it.reject(keyword, "TYPE_CHANGED", what);
}

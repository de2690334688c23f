//! `unevaluatedProperties` and `unevaluatedItems`. A member is a property or an item. The reader must
//! evaluate each one that the writer may have, or accept it by its subschema for the unevaluated ones.

use std::collections::HashSet;

use super::comparison::{Comparison, pattern_property};
use super::term::{Facet, Term};
use crate::compatibility::Policy;
use crate::json_schema::budget::Abort;
use crate::json_schema::graph::{Graph, Node, NodeId};
use crate::json_schema::type_names::JsonType;

/// The subschemas of the reader that apply to the same value as the compared one.
struct Evaluators<'a> {
    kind: JsonType,
    always: Vec<&'a Node>,
    guarded: Vec<(Guard<'a>, NodeId)>,
    /// For the members that none of them evaluates.
    fallback: NodeId,
}

/// When a subschema applies.
#[derive(Clone, Copy, PartialEq)]
enum Guard<'a> {
    Matches(NodeId),
    Fails(NodeId),
    HasProperty(&'a str),
    /// A dynamic reference leads to the anchor with this name and position.
    Anchor(&'a str, usize),
}

/// A subschema that all members match for which a node has no name, pattern or position.
pub(super) fn rest(node: &Node, kind: JsonType) -> NodeId {
    let [additional, unevaluated] = for_remaining(node, kind);
    let is_alone = node.references.is_empty()
        && node.in_place().next().is_none()
        && (kind == JsonType::Object || node.array.contains.is_none());
    additional.or(unevaluated.filter(|_| is_alone)).unwrap_or(NodeId::TRUE)
}

/// For a pair of [`Facet::Evaluated`], checks instead that the reader evaluates all that the writer does.
pub(super) fn compare(it: &mut Comparison<'_, '_>, kind: JsonType) -> Result<(), Abort> {
    let ((reader, writer), is_nested) = (it.nodes(), it.pair.reader.facet == Facet::Evaluated(kind));
    let fallback = match for_remaining(reader, kind) {
        [None, None] if is_nested => NodeId::FALSE,
        [None, Some(unevaluated)] if !is_nested => unevaluated,
        _ => return Ok(()),
    };
    let evaluators = Evaluators::of(it, kind, fallback)?;
    if evaluators.always[1..].iter().any(|node| for_remaining(node, kind) != [None; 2]) {
        return Ok(());
    }
    let is_open = !is_nested && for_remaining(writer, kind) == [None; 2];
    if is_open && !it.includes(fallback, NodeId::TRUE)? || !evaluators.cover_writer(it)? {
        let (keyword, kind) = match kind {
            JsonType::Object => ("unevaluatedProperties", "UNEVALUATED_PROPERTIES_NARROWED"),
            _ => ("unevaluatedItems", "UNEVALUATED_ITEMS_NARROWED"),
        };
        it.reject(keyword, kind, "may forbid what is allowed by");
    }
    Ok(())
}

impl<'a> Evaluators<'a> {
    fn of(it: &mut Comparison<'a, '_>, kind: JsonType, fallback: NodeId) -> Result<Self, Abort> {
        let mut found = Self { kind, always: Vec::new(), guarded: Vec::new(), fallback };
        let (graph, mut pending, mut seen) = (it.reader, vec![it.pair.reader.node], HashSet::new());
        while let Some(id) = pending.pop() {
            it.budget.spend(1)?;
            if seen.insert(id) {
                found.always.push(&graph[id]);
                found.guarded.extend(guarded(it, graph, id)?);
                pending.extend(unguarded(&graph[id]));
            }
        }
        Ok(found)
    }

    fn cover_writer(&self, it: &mut Comparison<'a, '_>) -> Result<bool, Abort> {
        let (graph, mut pending, mut seen) = (it.writer, vec![it.pair.writer.node], HashSet::new());
        let (mut is_covered, mut position) = (true, 0);
        while let Some(id) = pending.pop() {
            it.budget.spend(1)?;
            if !seen.insert(id) {
                continue;
            }
            for written in self.missed(it, &graph[id])? {
                is_covered &= it.includes(self.fallback, written)?;
            }
            pending.extend(unguarded(&graph[id]));
            for (guard, id) in guarded(it, graph, id)? {
                if !self.has_counterpart(it, guard, id, position)? {
                    pending.push(id);
                }
                position += 1;
            }
        }
        Ok(is_covered)
    }

    /// The subschemas of one node of the writer, for the members that the reader may not evaluate.
    fn missed(&self, it: &mut Comparison<'a, '_>, written: &Node) -> Result<Vec<NodeId>, Abort> {
        let mut missed = Vec::from_iter(for_remaining(written, self.kind).into_iter().flatten());
        let (object, array) = (&written.object, &written.array);
        it.budget.spend(self.always.len() * (1 + object.properties.len()))?;
        if self.kind == JsonType::Array {
            let length = self.always.iter().map(|node| node.array.prefix.len()).max().unwrap_or(0);
            missed.extend(array.prefix.iter().skip(length));
            let Some(contains) = array.contains.as_ref().filter(|it| it.evaluates_items) else {
                return Ok(missed);
            };
            for read in self.always.iter().filter_map(|node| node.array.contains.as_ref()) {
                if read.evaluates_items && it.includes(read.node, contains.node)? {
                    return Ok(missed);
                }
            }
            missed.push(contains.node);
            return Ok(missed);
        }
        for (name, id) in &object.properties {
            let is_free = it.policy == Policy::Lenient && !object.required.contains(name);
            let mut is_evaluated =
                is_free || self.always.iter().any(|it| it.object.properties.contains_key(name));
            for node in &self.always {
                is_evaluated = is_evaluated || pattern_property(it.reader, node, name, it.budget)?.is_some();
            }
            missed.extend((!is_evaluated).then_some(id));
        }
        let patterns = self.always.iter().flat_map(|node| &node.object.patterns);
        let patterns: HashSet<_> = patterns.map(|(pattern, _)| it.reader.patterns.text(*pattern)).collect();
        it.budget.spend(patterns.len() + object.patterns.len())?;
        let others = object
            .patterns
            .iter()
            .filter(|(pattern, _)| !patterns.contains(it.writer.patterns.text(*pattern)));
        missed.extend(others.map(|(_, id)| id));
        Ok(missed)
    }

    /// Whether a subschema of the reader applies whenever this one of the writer does, and evaluates as much.
    /// The search starts at the same position, which spares comparing each with each.
    fn has_counterpart(
        &self,
        it: &mut Comparison<'a, '_>,
        guard: Guard<'_>,
        id: NodeId,
        position: usize,
    ) -> Result<bool, Abort> {
        let evaluated = |node| Term { node, facet: Facet::Evaluated(self.kind) };
        let (earlier, later) = self.guarded.split_at(position.min(self.guarded.len()));
        for &(other, read) in later.iter().chain(earlier) {
            it.budget.spend(1)?;
            let applies = match (other, guard) {
                (Guard::Matches(read), Guard::Matches(written)) => it.includes(read, written)?,
                (Guard::Fails(read), Guard::Fails(written)) => it.is_within(read, written)?,
                _ => other == guard,
            };
            if applies && it.surely_reads(evaluated(read), evaluated(id))? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// The subschemas for the additional members, and for the unevaluated ones.
fn for_remaining(node: &Node, kind: JsonType) -> [Option<NodeId>; 2] {
    match kind {
        JsonType::Object => [node.object.additional, node.object.unevaluated],
        _ => [node.array.rest, node.array.unevaluated],
    }
}

fn unguarded(node: &Node) -> impl Iterator<Item = NodeId> {
    let targets = node.references.iter().filter(|it| it.dynamic_anchor.is_none()).map(|it| it.target);
    targets.chain(node.all_of.iter().map(|it| it.node))
}

fn guarded<'a>(
    it: &mut Comparison<'_, '_>,
    graph: &'a Graph,
    id: NodeId,
) -> Result<Vec<(Guard<'a>, NodeId)>, Abort> {
    let node = &graph[id];
    let branches = [&node.any_of, &node.one_of].into_iter().flatten().flatten();
    let mut found = Vec::from_iter(branches.map(|it| (Guard::Matches(it.node), it.node)));
    if let Some([condition, then, otherwise]) = node.conditional {
        let (matches, fails) = (Guard::Matches(condition), Guard::Fails(condition));
        found.extend([(matches, condition), (matches, then), (fails, otherwise)]);
    }
    found.extend(node.object.dependent_schemas.iter().map(|(name, id)| (Guard::HasProperty(name), *id)));
    for name in node.references.iter().filter_map(|it| it.dynamic_anchor.as_deref()) {
        it.budget.spend(graph.dynamic_anchors.len())?;
        found.extend(graph.anchored(name).zip(0..).map(|(id, position)| (Guard::Anchor(name, position), id)));
    }
    it.budget.spend(found.len())?;
    Ok(found)
}

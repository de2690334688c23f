//! The state of the comparison of one pair.

use std::fmt::Display;

use super::term::{Pair, Term};
use super::verdicts::Verdicts;
use crate::compatibility::Policy;
use crate::json_schema::budget::{Abort, Budget};
use crate::json_schema::graph::{Graph, Node, NodeId};

pub(super) const ADDED: &str = "has a constraint that is not in";
pub(super) const STRICTER: &str = "is stricter than";

pub(super) struct Comparison<'a, 'b> {
    pub pair: Pair,
    pub reader: &'a Graph,
    pub writer: &'a Graph,
    pub policy: Policy,
    pub verdicts: &'a mut Verdicts,
    pub budget: &'a mut Budget<'b>,
    /// Each with its path from this pair.
    pub problems: Vec<(String, Problem)>,
}

pub(super) enum Problem {
    /// A kind of incompatibility, and the words that go between "the new schema" and "the old schema".
    Change(&'static str, &'static str),
    Nested(Pair),
}

impl<'a> Comparison<'a, '_> {
    /// The reader's and the writer's.
    pub(super) fn nodes(&self) -> (&'a Node, &'a Node) {
        (&self.reader[self.pair.reader.node], &self.writer[self.pair.writer.node])
    }

    pub(super) fn reads(&mut self, reader: Term, writer: Term) -> Result<bool, Abort> {
        self.verdicts.holds(Pair { reader, writer, ..self.pair }, self.budget)
    }

    pub(super) fn reads_node(&mut self, reader: NodeId, writer: NodeId) -> Result<bool, Abort> {
        Ok(reader == NodeId::TRUE || self.reads(Term::whole(reader), Term::whole(writer))?)
    }

    /// Whether the reader's term accepts all that the writer's does, without the lax rules.
    pub(super) fn surely_reads(&mut self, reader: Term, writer: Term) -> Result<bool, Abort> {
        self.verdicts.holds(Pair { reader, writer, is_exact: true, ..self.pair }, self.budget)
    }

    /// Whether a subschema of the reader is sure to accept all that one of the writer does.
    pub(super) fn includes(&mut self, reader: NodeId, writer: NodeId) -> Result<bool, Abort> {
        Ok(reader == NodeId::TRUE || self.surely_reads(Term::whole(reader), Term::whole(writer))?)
    }

    /// Whether a subschema of the reader is sure to accept only what one of the writer does.
    pub(super) fn is_within(&mut self, reader: NodeId, writer: NodeId) -> Result<bool, Abort> {
        let [reader, writer] = [writer, reader].map(Term::whole);
        let swapped = Pair { reader, writer, is_negated: !self.pair.is_negated, is_exact: true };
        self.verdicts.holds(swapped, self.budget)
    }

    /// Like [`Self::require_node`], without the lax rules.
    pub(super) fn require_inclusion(
        &mut self,
        path: impl Display,
        reader: NodeId,
        writer: NodeId,
    ) -> Result<(), Abort> {
        if !self.includes(reader, writer)? {
            let [reader, writer] = [reader, writer].map(Term::whole);
            let pair = Pair { reader, writer, is_exact: true, ..self.pair };
            self.problems.push((path.to_string(), Problem::Nested(pair)));
        }
        Ok(())
    }

    /// Makes the problems of another pair problems of this one.
    pub(super) fn require(&mut self, path: impl Display, reader: Term, writer: Term) -> Result<(), Abort> {
        if !self.reads(reader, writer)? {
            self.problems.push((path.to_string(), Problem::Nested(Pair { reader, writer, ..self.pair })));
        }
        Ok(())
    }

    pub(super) fn require_node(
        &mut self,
        path: impl Display,
        reader: NodeId,
        writer: NodeId,
    ) -> Result<(), Abort> {
        self.require(path, Term::whole(reader), Term::whole(writer))
    }

    pub(super) fn reject(&mut self, path: impl Display, kind: &'static str, what: &'static str) {
        self.problems.push((path.to_string(), Problem::Change(kind, what)));
    }
}

/// The first subschema of `patternProperties` that applies to a name.
pub(super) fn pattern_property(
    graph: &Graph,
    node: &Node,
    name: &str,
    budget: &mut Budget<'_>,
) -> Result<Option<NodeId>, Abort> {
    for &(pattern, id) in &node.object.patterns {
        if graph.patterns.is_match(pattern, name, budget.cancellation)? {
            return Ok(Some(id));
        }
    }
    Ok(None)
}

//! Which branch of a union a value means, and so which values need a label in the readable notation.

use super::graph::{Graph, Kind, Node, NodeId, Record};
use super::{defaults, scalar};
use crate::json_text::Json;
use crate::notation::{LABEL_MARK, Notation};

#[derive(Clone, Copy)]
pub(super) struct Union<'a> {
    pub(super) graph: &'a Graph,
    pub(super) branches: &'a [NodeId],
    pub(super) notation: Notation,
}

impl<'a> Union<'a> {
    pub(super) fn nodes(self) -> impl Iterator<Item = &'a Node> {
        self.branches.iter().map(move |id| &self.graph[*id])
    }

    /// The index of the branch that an object with only this key selects.
    pub(super) fn labeled(self, key: &str) -> Option<usize> {
        let label =
            key.strip_prefix(LABEL_MARK).filter(|_| self.notation != Notation::Standard).unwrap_or(key);
        self.nodes().position(|node| node.has_label(label))
    }

    /// The index of the only branch that is not null.
    pub(super) fn only_type(self) -> Option<usize> {
        let mut types = self.nodes().enumerate().filter(|(_, node)| !matches!(node.kind, Kind::Null));
        types.next().filter(|_| types.next().is_none()).map(|(index, _)| index)
    }

    /// The branches that a value without a label can mean, with their indexes.
    pub(super) fn candidates(self, value: &Json, is_default: bool) -> Vec<(usize, &'a Node)> {
        let mut found: Vec<_> =
            self.nodes().enumerate().filter(|(_, node)| self.suits(node, value, is_default)).collect();
        if self.notation == Notation::Standard {
            return found;
        }
        // A float is printed with a fraction, and a record with all its fields.
        if found.iter().any(|(_, node)| matches!(node.kind, Kind::Int | Kind::Long)) {
            found.retain(|(_, node)| !matches!(node.kind, Kind::Float | Kind::Double));
        }
        let is_complete = |node: &Node| match (&node.kind, value) {
            (Kind::Record(record), Json::Object(members)) => Some(record.fields.len() == members.len()),
            _ => None,
        };
        if found.iter().any(|(_, node)| is_complete(node) == Some(true)) {
            found.retain(|(_, node)| is_complete(node) != Some(false));
        }
        found
    }

    /// The work of [`Self::candidates`].
    pub(super) fn cost(self, value: &Json) -> usize {
        let scalars: usize = self.nodes().map(|node| scalar::cost(node, self.notation)).sum();
        scalars + self.branches.len() * defaults::cost(value)
    }

    pub(super) fn scalar_needs_label(self, id: NodeId, value: &Json) -> bool {
        // Input without a notation is first read in the standard one, where a decimal takes any string.
        let standard = Self { notation: Notation::Standard, ..self }.candidates(value, false);
        matches!(standard[..], [(index, _)] if self.branches[index] != id)
            || self.candidates(value, false).iter().any(|(index, _)| self.branches[*index] != id)
    }

    pub(super) fn record_needs_label(self, record: &Record) -> bool {
        let is_rival = |node: &Node| match &node.kind {
            Kind::Map(_) => true,
            Kind::Record(other) => {
                !std::ptr::eq(record, other.as_ref())
                    && other.fields.len() == record.fields.len()
                    && record.fields.iter().all(|it| other.field(&it.name).is_some())
            }
            _ => false,
        };
        matches!(&record.fields[..], [only] if self.labeled(&only.name).is_some())
            || self.nodes().any(is_rival)
    }

    pub(super) fn map_needs_label(self, first_key: Option<&str>) -> bool {
        first_key.is_some_and(|key| self.labeled(key).is_some())
            || self.nodes().any(|node| matches!(node.kind, Kind::Record(_)))
    }

    /// Looks at one level only, so that nested unions need no backtracking.
    fn suits(self, node: &Node, value: &Json, is_default: bool) -> bool {
        match (&node.kind, value) {
            (Kind::Array(_), Json::Array(_))
            | (Kind::Map(_), Json::Object(_))
            | (Kind::String, Json::String(_)) => true,
            (Kind::Record(record), Json::Object(members)) => {
                record.has_required(members)
                    && (is_default || members.iter().all(|(key, _)| record.field(key).is_some()))
            }
            _ => scalar::write(node, value, self.notation, &mut Vec::new()).is_some(),
        }
    }
}

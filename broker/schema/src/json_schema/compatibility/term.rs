//! The units of comparison. A subschema with several kinds of constraints, such as `type` and `enum`, is the
//! `allOf` of them, and a list of types is their union.

use crate::json_schema::graph::{Branch, Graph, Node, NodeId};
use crate::json_schema::type_names::JsonType;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Pair {
    pub reader: Term,
    pub writer: Term,
    /// Under `not`, the two schemas swap roles.
    pub is_negated: bool,
    /// Whether Confluent's lax rules are off, so that a compatible verdict is a guarantee.
    pub is_exact: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Term {
    pub node: NodeId,
    pub facet: Facet,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Facet {
    Whole,
    AllOf,
    AnyOf,
    OneOf,
    TypeList,
    Type(JsonType),
    /// The keywords for one type, in a subschema that also accepts the other types.
    Keywords(JsonType),
    /// The properties or items that the subschema evaluates. Only such terms are paired with it.
    Evaluated(JsonType),
    /// The dynamic reference at this position among the references.
    Dynamic(u8),
    Enum,
    Const,
    Not,
    Conditional,
    Defect,
    False,
}

/// A term within a combination, and the fingerprint of its text if it is a branch.
pub(super) type Operand = (Term, Option<u64>);

impl Term {
    pub(super) fn whole(node: NodeId) -> Self {
        Self { node, facet: if node == NodeId::FALSE { Facet::False } else { Facet::Whole } }
    }

    pub(super) fn is_intersection(self) -> bool {
        matches!(self.facet, Facet::Whole | Facet::AllOf)
    }

    pub(super) fn is_union(self) -> bool {
        matches!(self.facet, Facet::AnyOf | Facet::OneOf | Facet::TypeList)
    }

    /// What an intersection or a union combines.
    pub(super) fn operands(self, graph: &Graph, is_exact: bool) -> Vec<Operand> {
        let node = &graph[self.node];
        let own = |facet| (Self { facet, ..self }, None);
        let branch = |it: &Branch| (Self::whole(it.node), Some(it.fingerprint));
        match self.facet {
            Facet::Whole => {
                let targets = node.references.iter().zip(0..).map(|(it, position)| match it.dynamic_anchor {
                    Some(_) => own(Facet::Dynamic(position)),
                    None => (Self::whole(it.target), None),
                });
                facets(node, is_exact).map(own).chain(targets).collect()
            }
            Facet::AllOf => node.all_of.iter().map(branch).collect(),
            Facet::AnyOf => node.any_of.iter().flatten().map(branch).collect(),
            Facet::OneOf => node.one_of.iter().flatten().map(branch).collect(),
            Facet::TypeList => {
                node.types.into_iter().flat_map(|it| it.iter()).map(Facet::Type).map(own).collect()
            }
            _ => Vec::new(),
        }
    }
}

fn facets(node: &Node, is_exact: bool) -> impl Iterator<Item = Facet> {
    let is_list = node.types.is_some_and(|types| types.len() > 1);
    let types = node.types.unwrap_or(node.constrained_types).iter().filter(move |_| !is_list);
    // Without `type`, Confluent infers one from the keywords that it analyzes.
    let types =
        types.map(move |it| match node.types.is_some() || !is_exact && node.implied_types.contains(it) {
            true => Facet::Type(it),
            false => Facet::Keywords(it),
        });
    let others = [
        (Facet::TypeList, is_list),
        (Facet::Enum, node.assertions.keywords.get("enum").is_some()),
        (Facet::Const, node.assertions.keywords.get("const").is_some()),
        (Facet::AllOf, !node.all_of.is_empty()),
        (Facet::AnyOf, node.any_of.is_some()),
        (Facet::OneOf, node.one_of.is_some()),
        (Facet::Not, node.not.is_some()),
        (Facet::Conditional, node.conditional.is_some()),
        (Facet::Defect, node.defect.is_some()),
    ];
    types.chain(others.into_iter().filter_map(|(facet, is_present)| is_present.then_some(facet)))
}

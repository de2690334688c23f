//! A schema as a graph of subschemas, with references resolved and the drafts' differences removed.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::ops::Index;

use super::assertions::Assertions;
use super::patterns::{PatternId, Patterns};
use super::type_names::JsonTypeSet;
use super::values;
use crate::limits::REFERENCE_DEPTH_MAX;

/// What a string holds. Validation ignores these, as the drafts allow, but some consumers do not.
pub(super) const CONTENT_KEYWORDS: [&str; 4] =
    ["format", "contentEncoding", "contentMediaType", "contentSchema"];

#[derive(Debug, Default)]
pub(super) struct Graph {
    pub root: NodeId,
    pub nodes: Vec<Node>,
    pub patterns: Patterns,
    /// The dynamic anchors of each resource, by name.
    pub dynamic_anchors: Vec<BTreeMap<String, NodeId>>,
    /// The sum of the nodes' weights.
    pub weight: usize,
    /// Whether the result of a subschema can depend on the path to it.
    pub has_dynamic_references: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct NodeId(pub u32);

impl NodeId {
    pub(super) const TRUE: Self = Self(0);
    pub(super) const FALSE: Self = Self(1);
}

#[derive(Debug, Default)]
pub(super) struct Node {
    pub resource: usize,
    /// The cost of a visit without the subschemas, in steps of a work budget.
    pub weight: usize,
    /// Why this part of a stored schema is unusable, such as a `$ref` that another registry fetched.
    pub defect: Option<String>,
    pub has_default: bool,
    pub types: Option<JsonTypeSet>,
    /// The types that the other keywords apply to.
    pub constrained_types: JsonTypeSet,
    /// Those of them that Confluent's registry takes for the `type` if there is none.
    pub implied_types: JsonTypeSet,
    /// A hash of the value of each of the [`CONTENT_KEYWORDS`].
    pub content: [Option<NonZeroU64>; CONTENT_KEYWORDS.len()],
    pub assertions: Assertions,
    pub pattern: Option<PatternId>,
    pub references: Vec<Reference>,
    pub all_of: Vec<Branch>,
    pub any_of: Option<Vec<Branch>>,
    pub one_of: Option<Vec<Branch>>,
    pub not: Option<NodeId>,
    /// `if`, `then` and `else`.
    pub conditional: Option<[NodeId; 3]>,
    pub object: ObjectKeywords,
    pub array: ArrayKeywords,
}

#[derive(Debug)]
pub(super) struct Reference {
    pub target: NodeId,
    /// The anchor by which an outer resource may replace the target.
    pub dynamic_anchor: Option<String>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Branch {
    pub node: NodeId,
    /// A hash of the text, to guess the corresponding branch in another version.
    pub fingerprint: u64,
}

#[derive(Debug, Default)]
pub(super) struct ObjectKeywords {
    pub properties: BTreeMap<String, NodeId>,
    pub patterns: Vec<(PatternId, NodeId)>,
    pub additional: Option<NodeId>,
    pub unevaluated: Option<NodeId>,
    pub names: Option<NodeId>,
    pub required: BTreeSet<String>,
    pub dependent_required: BTreeMap<String, BTreeSet<String>>,
    pub dependent_schemas: BTreeMap<String, NodeId>,
}

#[derive(Debug, Default)]
pub(super) struct ArrayKeywords {
    pub prefix: Vec<NodeId>,
    /// Applies to the items after the prefix.
    pub rest: Option<NodeId>,
    pub unevaluated: Option<NodeId>,
    pub contains: Option<Contains>,
}

#[derive(Debug)]
pub(super) struct Contains {
    pub node: NodeId,
    pub count_min: u64,
    pub count_max: u64,
    /// Whether `unevaluatedItems` skips the matching items, as it does from 2020-12 on.
    pub evaluates_items: bool,
}

impl Graph {
    /// A subschema, the target of its first reference unless that is dynamic, and so on.
    pub(super) fn reference_chain(&self, id: NodeId) -> impl Iterator<Item = &Node> {
        let target = |node: &&Node| {
            node.references.first().filter(|it| it.dynamic_anchor.is_none()).map(|it| &self[it.target])
        };
        std::iter::successors(Some(&self[id]), target).take(REFERENCE_DEPTH_MAX)
    }

    /// The subschemas that a dynamic reference to an anchor may lead to.
    pub(super) fn anchored(&self, name: &str) -> impl Iterator<Item = NodeId> {
        self.dynamic_anchors.iter().filter_map(move |anchors| anchors.get(name).copied())
    }
}

impl Node {
    /// The subschemas that apply to the same value as this one, except through a dynamic reference.
    pub(super) fn in_place(&self) -> impl Iterator<Item = NodeId> {
        let targets = self.references.iter().filter(|it| it.dynamic_anchor.is_none()).map(|it| it.target);
        let branches = self.all_of.iter().chain([&self.any_of, &self.one_of].into_iter().flatten().flatten());
        let others = self.not.into_iter().chain(self.conditional.into_iter().flatten());
        targets
            .chain(branches.map(|it| it.node))
            .chain(others)
            .chain(self.object.dependent_schemas.values().copied())
    }

    /// An upper bound, without the patterns.
    pub(super) fn memory_bytes(&self) -> usize {
        let ObjectKeywords { properties, required, dependent_required, dependent_schemas, .. } = &self.object;
        let names = |names: &mut dyn Iterator<Item = &String>| {
            names.map(|it| 96 + it.len()).reduce(|a, b| a + b).map_or(0, |bytes| values::MAP_BYTES + bytes)
        };
        let maps = names(&mut properties.keys())
            + names(&mut dependent_required.keys())
            + names(&mut dependent_schemas.keys())
            + dependent_required.values().chain([required]).map(|it| names(&mut it.iter())).sum::<usize>();
        let links = self.in_place().count() + self.array.prefix.len() + self.object.patterns.len();
        let references =
            self.references.iter().map(|it| 128 + it.dynamic_anchor.as_ref().map_or(0, String::len));
        let assertions =
            3 * values::memory_bytes(&self.assertions.keywords) + 128 * self.assertions.rule_count();
        let defect = self.defect.as_ref().map_or(0, String::capacity);
        size_of::<Self>() + maps + 64 * links + references.sum::<usize>() + assertions + defect
    }
}

impl ArrayKeywords {
    pub(super) fn item(&self, index: usize) -> Option<NodeId> {
        self.prefix.get(index).copied().or(self.rest)
    }
}

impl Index<NodeId> for Graph {
    type Output = Node;

    fn index(&self, id: NodeId) -> &Node {
        &self.nodes[id.0 as usize]
    }
}

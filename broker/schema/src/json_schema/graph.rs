//! A schema as a graph of subschemas, with references resolved and the drafts' differences removed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Index;

use jsonschema::JsonTypeSet;

use super::assertions::Assertions;
use super::patterns::{PatternId, Patterns};

#[derive(Debug, Default)]
pub(super) struct Graph {
    pub root: NodeId,
    pub nodes: Vec<Node>,
    pub patterns: Patterns,
    /// The dynamic anchors of each resource, by name.
    pub dynamic_anchors: Vec<BTreeMap<String, NodeId>>,
    /// The sum of the nodes' weights.
    pub weight: usize,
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
    pub implied_types: JsonTypeSet,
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

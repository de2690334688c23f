//! A parsed schema: a graph of types, which has cycles if a record is recursive.

use std::collections::HashMap;
use std::fmt;
use std::ops::Index;

use super::name::Name;
use crate::json_text::Json;
use crate::notation::Notation;

#[derive(Debug, Default)]
pub(super) struct Graph {
    pub(super) nodes: Vec<Node>,
    pub(super) names: HashMap<Name, NodeId>,
    pub(super) root: NodeId,
    /// The nodes before this one come from references.
    pub(super) first_own: NodeId,
    /// An upper bound.
    pub(super) memory_bytes: usize,
}

pub(super) type NodeId = usize;

/// A logical type. `digits` are those of a fraction of a second.
#[derive(Clone, Copy, Debug)]
pub(super) enum Logical {
    Uuid,
    FixedUuid,
    Decimal { precision: u32, scale: u32 },
    Date,
    TimeOfDay { digits: u32 },
    Timestamp { digits: u32, is_local: bool },
}

impl Graph {
    /// Confluent's serializers write top-level bytes without their length.
    #[inline]
    pub(super) fn is_raw(&self) -> bool {
        matches!(self[self.root].kind, Kind::Bytes)
    }
}

impl Index<NodeId> for Graph {
    type Output = Node;

    #[inline]
    fn index(&self, id: NodeId) -> &Node {
        &self.nodes[id]
    }
}

/// Displays as its label in a union: its full name, or else its keyword.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) kind: Kind,
    pub(super) logical: Option<Logical>,
    pub(super) declaration: Option<Box<Declaration>>,
    /// The attributes that do not affect the encoding, such as `logicalType`.
    pub(super) properties: Vec<(String, Json)>,
}

impl Node {
    pub(super) fn plain(kind: Kind) -> Self {
        Self { kind, logical: None, declaration: None, properties: Vec::new() }
    }

    pub(super) fn name(&self) -> Option<&Name> {
        self.declaration.as_ref().map(|it| &it.name)
    }

    /// The standard notation ignores logical types.
    pub(super) fn logical_in(&self, notation: Notation) -> Option<Logical> {
        self.logical.filter(|_| notation != Notation::Standard)
    }

    pub(super) fn has_label(&self, label: &str) -> bool {
        self.name().map_or_else(|| self.kind.keyword() == label, |name| name.is(label))
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(name) => name.fmt(f),
            None => f.write_str(self.kind.keyword()),
        }
    }
}

#[derive(Debug)]
pub(super) struct Declaration {
    pub(super) name: Name,
    pub(super) aliases: Vec<Name>,
    pub(super) doc: Option<String>,
}

#[derive(Debug)]
pub(super) enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(NodeId),
    Map(NodeId),
    /// No branch is a union.
    Union(Box<[NodeId]>),
    Record(Box<Record>),
    Enum(Box<Enum>),
    Fixed(usize),
}

impl Kind {
    pub(super) fn primitive(keyword: &str) -> Option<Self> {
        [
            Self::Null,
            Self::Boolean,
            Self::Int,
            Self::Long,
            Self::Float,
            Self::Double,
            Self::Bytes,
            Self::String,
        ]
        .into_iter()
        .find(|kind| kind.keyword() == keyword)
    }

    pub(super) fn keyword(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record(record) if record.is_error => "error",
            Self::Record(_) => "record",
            Self::Enum(_) => "enum",
            Self::Fixed(_) => "fixed",
        }
    }
}

#[derive(Debug)]
pub(super) struct Record {
    pub(super) fields: Vec<Field>,
    pub(super) positions: HashMap<String, usize>,
    /// The number of fields without a default.
    pub(super) required_count: usize,
    pub(super) is_error: bool,
}

impl Record {
    pub(super) fn field(&self, name: &str) -> Option<&Field> {
        self.positions.get(name).map(|position| &self.fields[*position])
    }

    pub(super) fn has_required(&self, members: &[(String, Json)]) -> bool {
        let given = members.iter().filter_map(|(key, _)| self.field(key));
        given.filter(|field| field.default.is_none()).count() == self.required_count
    }
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) node: NodeId,
    pub(super) doc: Option<String>,
    pub(super) default: Option<Json>,
    /// `None` is ascending.
    pub(super) order: Option<String>,
    pub(super) aliases: Vec<String>,
    pub(super) properties: Vec<(String, Json)>,
}

#[derive(Debug)]
pub(super) struct Enum {
    pub(super) symbols: Vec<String>,
    pub(super) positions: HashMap<String, usize>,
    pub(super) default: Option<String>,
}

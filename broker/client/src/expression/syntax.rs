//! A parsed expression.

use schema::framing::Part;

#[derive(Clone, Debug)]
pub(super) struct Syntax {
    pub(super) condition: Condition,
    /// Whether the key and the value are used.
    pub(super) uses: [bool; 2],
    pub(super) fields: Vec<NamedField>,
}

#[derive(Clone, Debug)]
pub(super) enum Condition {
    Any(Vec<Self>),
    All(Vec<Self>),
    Not(Box<Self>),
    Comparison(Operand, Operator, Operand),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Contains,
}

/// A header, or a field within the key or the value.
#[derive(Clone, Debug)]
pub(super) struct NamedField {
    /// As written.
    pub(super) name: String,
    pub(super) operand: Operand,
}

#[derive(Clone, Debug)]
pub(super) enum Operand {
    Literal(Literal),
    Field(Part, Vec<Step>),
    Header(String),
    Partition,
    Offset,
    Timestamp,
}

#[derive(Clone, Debug)]
pub(super) enum Literal {
    Missing,
    Null,
    Boolean(bool),
    /// As written.
    Number(String),
    Text(String),
    /// Such as `"10m ago"`, which is only text unless it is compared with a time or a number.
    RelativeTime {
        text: String,
        time_ms: i64,
    },
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    Name(String),
    Index(usize),
}

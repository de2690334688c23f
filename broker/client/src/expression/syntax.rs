//! A parsed expression.

use schema::framing::Part;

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
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    Name(String),
    Index(usize),
}

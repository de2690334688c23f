//! The ways to write a payload as JSON.

use std::fmt;

use crate::json_text::Quoted;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notation {
    /// The JSON encoding of the format's specification.
    Standard,
    /// For people and filters. Avro's logical types are values, and its unions have labels only where they
    /// need them. Protobuf gains forms for values that its JSON mapping lacks.
    Readable,
    /// Like `Readable`, but output never labels a union. Scripts get one shape for each field, at the price
    /// of not always knowing the branch.
    Unlabeled,
}

/// A string for an Avro decimal that reads as a number. In the standard notation, its characters are the
/// bytes of another number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ambiguity {
    pub(crate) text: String,
    pub(crate) standard_value: String,
    pub(crate) is_numeral: bool,
}

impl Ambiguity {
    /// Says how to get each meaning, given how the user names each notation.
    pub fn advice(&self, readable: &str, standard: &str) -> String {
        let first = if self.is_numeral { readable } else { "write a plain number without quotes" };
        format!("{first} for the first, or {standard} for the second")
    }
}

impl fmt::Display for Ambiguity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { text, standard_value, .. } = self;
        let amount = text.trim();
        write!(
            f,
            "the decimal {} could be {amount}, or {standard_value} in Avro's standard JSON",
            Quoted(text)
        )
    }
}

/// Precedes a union's label in the readable notation, where a plain label would look like a field.
pub(crate) const LABEL_MARK: char = '@';

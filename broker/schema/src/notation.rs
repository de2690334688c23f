//! The ways to write a payload as JSON.

use std::fmt;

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

/// A string for an Avro decimal that spells a number. In the standard notation, its characters are the bytes
/// of another number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ambiguity {
    pub(crate) text: String,
    pub(crate) standard_value: String,
    pub(crate) resembles_output: bool,
}

impl Ambiguity {
    /// Whether any such string of the input has a point between digits, which is rare in the standard
    /// notation. Other numerals are ordinary there: with a scale of 2, `"1"` is 0.49 and `"-5"` is 115.73.
    pub fn has_fraction(&self) -> bool {
        has_fraction(&self.text)
    }

    /// Whether the input is compact and labels all its unions, as decoded payloads in the standard notation
    /// do. It may omit fields, because it may come from an older schema.
    pub fn resembles_output(&self) -> bool {
        self.resembles_output
    }
}

impl fmt::Display for Ambiguity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { text, standard_value, .. } = self;
        write!(f, "the decimal \"{text}\" could be {text}, or {standard_value} in Avro's standard JSON")
    }
}

pub(crate) fn has_fraction(text: &str) -> bool {
    text.as_bytes().windows(3).any(|it| matches!(it, [b'0'..=b'9', b'.', b'0'..=b'9']))
}

/// Precedes a union's label in the readable notation, where a plain label would look like a field.
pub(crate) const LABEL_MARK: char = '@';

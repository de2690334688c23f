//! The two ways to write a payload as JSON.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notation {
    /// The format's JSON encoding, which can be encoded again.
    Standard,
    /// For people and filters: Avro's unions have no labels, and its logical types are values.
    Readable,
}

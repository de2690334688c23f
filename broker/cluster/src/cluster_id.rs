//! A cluster id is text, which is stored and reported as it was typed.

use protocol::ids::Uuid;

/// Whether two ids name one cluster. A UUID has several spellings, because its last character has four unused
/// bits, which Kafka 3.6 and Millstream 0.2.0 cleared when they formatted a directory.
pub fn is_same(one: &str, other: &str) -> bool {
    one == other || one.parse::<Uuid>().is_ok_and(|id| other.parse() == Ok(id))
}

//! Deprecated aliases for public items that have moved. Nothing in this workspace uses them.

#[doc(hidden)]
#[deprecated(note = "use `security::parsers`")]
pub mod parsers {
    pub use security::parsers::{keys, records, rules, sasl as login, token};
}

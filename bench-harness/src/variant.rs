//! Names the variants of enums.

/// The name that files give a variant without fields, so that messages and tables call it the same.
pub(crate) fn name_of(variant: impl serde::Serialize) -> String {
    let name = serde_json::to_value(variant).and_then(serde_json::from_value);
    name.expect("a variant without fields is written as a string")
}

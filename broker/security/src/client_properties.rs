//! Reads a Java properties file into a map.

use std::collections::BTreeMap;

use crate::properties::{self, BAD_ESCAPE};

/// Returns the properties by name. The error has one line for each invalid property.
pub fn read(path: &str, bytes: &[u8]) -> Result<BTreeMap<String, String>, String> {
    let text = properties::decode(bytes).map_err(|error| format!("{path}: {error}"))?;
    let entries = properties::read(&text).map_err(|positions| {
        positions.iter().map(|at| format!("{path}:{at}: {BAD_ESCAPE}")).collect::<Vec<_>>().join("\n")
    })?;
    Ok(entries.into_iter().map(|entry| (entry.name, entry.text)).collect())
}

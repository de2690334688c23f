//! Reads a Kafka client's properties file, which the command line accepts as Kafka's own tools do.

use std::collections::BTreeMap;

use super::ConfigError;
use super::encoding::{Decoded, decode};
use super::properties;

/// Returns the properties by name.
pub(crate) fn read(path: &str, bytes: &[u8]) -> Result<BTreeMap<String, String>, ConfigError> {
    let (Decoded::Unicode(text) | Decoded::Latin1(text)) = decode(bytes);
    let entries = properties::read(path, &text).map_err(ConfigError)?;
    Ok(entries.into_iter().map(|entry| (entry.name, entry.text)).collect())
}

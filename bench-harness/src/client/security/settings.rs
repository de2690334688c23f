//! The client settings that have not been used yet.

use crate::properties::{self, Property};

pub(super) struct Settings(Vec<Property>);

impl Settings {
    pub(super) fn parse(text: &str) -> Self {
        Self(properties::parse(text))
    }

    /// Removes a setting under all of its names, and returns its last value.
    pub(super) fn take(&mut self, names: &[&str]) -> Option<String> {
        self.0.extract_if(.., |it| names.contains(&it.key.as_str())).last().map(|it| it.value)
    }

    /// Fails if a setting with this prefix remains, because ignoring it could weaken the connection.
    pub(super) fn reject(&self, prefix: &str) -> Result<(), String> {
        match self.0.iter().find(|it| it.key.starts_with(prefix) && !it.value.is_empty()) {
            Some(it) => Err(format!("{} is not supported; see docs/reference/harness.md", name(it))),
            None => Ok(()),
        }
    }

    pub(super) fn remaining(&self) -> Vec<String> {
        self.0.iter().map(name).collect()
    }
}

fn name(property: &Property) -> String {
    property.printable_key().map_or_else(|| format!("line {}", property.line), str::to_owned)
}

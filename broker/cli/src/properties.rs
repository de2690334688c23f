//! The `--property NAME=VALUE` flags of Kafka's console producer and consumer.

use std::collections::BTreeMap;

use crate::escapes::unescape;

pub(crate) struct Properties<'a> {
    unread: BTreeMap<&'a str, &'a str>,
    supported: Vec<&'static str>,
}

impl<'a> Properties<'a> {
    pub(crate) fn parse(given: &'a [String]) -> Result<Self, String> {
        let split =
            |text: &'a String| text.split_once('=').ok_or(format!("--property {text}: expected NAME=VALUE"));
        Ok(Self { unread: given.iter().map(split).collect::<Result<_, _>>()?, supported: Vec::new() })
    }

    pub(crate) fn flag(&mut self, name: &'static str, default: bool) -> Result<bool, String> {
        let Some(value) = self.take(name) else { return Ok(default) };
        value.to_ascii_lowercase().parse().map_err(|_| format!("--property {name}: expected true or false"))
    }

    pub(crate) fn bytes(&mut self, name: &'static str, default: &str) -> Result<Vec<u8>, String> {
        unescape(self.take(name).unwrap_or(default))
    }

    /// Fails if a property was given that has not been read.
    pub(crate) fn finish(self) -> Result<(), String> {
        match self.unread.keys().next() {
            Some(name) => {
                Err(format!("--property {name} is not supported; use {}", self.supported.join(", ")))
            }
            None => Ok(()),
        }
    }

    fn take(&mut self, name: &'static str) -> Option<&'a str> {
        self.supported.push(name);
        self.unread.remove(name)
    }
}

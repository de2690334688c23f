//! Development tool that generates Rust from message schemas. The output is checked in, and a test in
//! `protocol` checks that it is up to date.
//!
//! `schema` parses the text form of Kafka's message definitions; `rust` emits one file per message.

mod rust;
mod schema;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

pub use rust::snake_case;

/// The file that lists the generated modules.
const LIST: &str = "src/messages.rs";
/// The directory with one generated file per message.
const MESSAGES_DIR: &str = "src/messages";
/// The same list, for tests that iterate over every message.
const TEST_TABLE: &str = "test-vectors/src/codec/table.rs";

/// Generates all files from the `schemas` directory, keyed by their path inside the `protocol` crate.
pub fn generate_from(protocol: &Path) -> Result<BTreeMap<String, String>, String> {
    let mut messages = Vec::new();
    for name in files_in(&protocol.join("schemas"))? {
        let path = protocol.join("schemas").join(&name);
        let text = fs::read_to_string(&path).map_err(|e| format!("{}: {e}", path.display()))?;
        messages.extend(schema::parse(&name, &text)?);
    }
    // APIs that Kafka 4 removed have a name but no versions.
    messages.retain(|message| !message.versions.is_empty());
    messages.sort_by(|a, b| a.name.cmp(&b.name));
    if let Some(pair) = messages.windows(2).find(|pair| pair[0].name == pair[1].name) {
        return Err(format!("{} is defined twice", pair[0].name));
    }
    let mut files = BTreeMap::new();
    files.insert(LIST.to_owned(), rust::list(&messages));
    files.insert(TEST_TABLE.to_owned(), rust::test_table(&messages));
    for message in &messages {
        files
            .insert(format!("{MESSAGES_DIR}/{}.rs", snake_case(&message.name)), rust::message_file(message)?);
    }
    Ok(files)
}

/// Reads the generated files that are currently on disk.
pub fn checked_in(protocol: &Path) -> Result<BTreeMap<String, String>, String> {
    let mut names = vec![LIST.to_owned(), TEST_TABLE.to_owned()];
    names.retain(|name| protocol.join(name).exists());
    if protocol.join(MESSAGES_DIR).exists() {
        names.extend(
            files_in(&protocol.join(MESSAGES_DIR))?.iter().map(|name| format!("{MESSAGES_DIR}/{name}")),
        );
    }
    let read = |name: String| {
        let text = fs::read_to_string(protocol.join(&name)).map_err(|e| format!("{name}: {e}"))?;
        Ok((name, text))
    };
    names.into_iter().map(read).collect()
}

fn files_in(dir: &Path) -> Result<Vec<String>, String> {
    let entries = fs::read_dir(dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    let mut names: Vec<String> =
        entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect();
    names.sort();
    Ok(names)
}

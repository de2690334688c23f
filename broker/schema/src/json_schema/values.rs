//! Measures JSON values, and describes them in messages.

use std::ptr;

use serde_json::Value;

use super::budget::BYTES_PER_STEP;
use crate::json_text::{Item, Kind};

/// The first node of a B-tree, which has capacity for eleven entries.
pub(super) const MAP_BYTES: usize = 640;

/// The steps that it takes to hash or compare a value.
pub(super) fn weight(value: &Value) -> usize {
    1 + match value {
        Value::String(text) => text.len() / BYTES_PER_STEP,
        Value::Array(items) => items.iter().map(weight).sum(),
        Value::Object(members) => {
            members.iter().map(|(name, it)| name.len() / BYTES_PER_STEP + weight(it)).sum()
        }
        _ => 0,
    }
}

/// An upper bound on what the value has allocated.
pub(super) fn memory_bytes(value: &Value) -> usize {
    match value {
        Value::String(text) => 8 + text.len(),
        Value::Array(items) => items.iter().map(|it| 32 + memory_bytes(it)).sum(),
        Value::Object(members) => {
            MAP_BYTES + members.iter().map(|(name, it)| 144 + name.len() + memory_bytes(it)).sum::<usize>()
        }
        _ => 0,
    }
}

/// Like [`path`], within a payload.
pub(super) fn payload_path(mut parent: Item<'_>, target: Item<'_>) -> String {
    let mut path = String::new();
    while let Some((index, child)) = parent.children().enumerate().find(|(_, it)| it.contains(target)) {
        path += &match parent.kind() {
            Kind::Object => {
                format!(".{}", excerpt(&parent.members().nth(index).expect("found above").0.string()))
            }
            _ => format!("[{index}]"),
        };
        parent = child;
    }
    path.strip_prefix('.').unwrap_or(&path).to_owned()
}

/// The path from `root` to its descendant `target`, such as `lines[2].sku`.
pub(super) fn path(root: &Value, target: &Value) -> Option<String> {
    fn search(value: &Value, target: &Value) -> Option<String> {
        match value {
            _ if ptr::eq(value, target) => Some(String::new()),
            Value::Array(items) => items
                .iter()
                .enumerate()
                .find_map(|(index, it)| search(it, target).map(|rest| format!("[{index}]{rest}"))),
            Value::Object(members) => members
                .iter()
                .find_map(|(name, it)| search(it, target).map(|rest| format!(".{}{rest}", excerpt(name)))),
            _ => None,
        }
    }
    search(root, target).map(|path| path.strip_prefix('.').unwrap_or(&path).to_owned())
}

pub(super) fn excerpt(text: &str) -> String {
    match text.char_indices().nth(EXCERPT_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

const EXCERPT_CHARS_MAX: usize = 250;

//! Measures JSON values, and describes them in messages.

use std::ptr;

use serde_json::Value;

use super::budget::BYTES_PER_STEP;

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

pub(super) fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(members) => 1 + members.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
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

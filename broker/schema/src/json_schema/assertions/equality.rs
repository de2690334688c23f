//! The equality of values, for `enum`, `const` and `uniqueItems`.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

use serde_json::Value;

use super::number::Number;
use crate::json_text::{Document, Item, Kind};
use crate::limits::SCHEMA_DEPTH_MAX;

/// The values that an `enum` or a `const` allows.
#[derive(Debug, Default)]
pub(super) struct Options {
    strings: HashSet<Box<str>>,
    others: HashSet<Box<[u8]>>,
    has_containers: bool,
}

impl Options {
    pub(super) fn new(values: &[Value]) -> Self {
        let mut options = Self::default();
        for value in values {
            if let Value::String(text) = value {
                options.strings.insert(text.as_str().into());
                continue;
            }
            let text = value.to_string();
            let document = Document::parse(&text, SCHEMA_DEPTH_MAX).expect("it is part of a parsed schema");
            options.others.insert(canonical(document.root()).into());
            options.has_containers |= value.is_array() || value.is_object();
        }
        options
    }

    /// Whether [`Self::contains`] reads all of an array or an object.
    pub(super) fn has_containers(&self) -> bool {
        self.has_containers
    }

    pub(super) fn contains(&self, value: Item<'_>) -> bool {
        match value.kind() {
            Kind::String => self.strings.contains(&*value.string()),
            Kind::Array | Kind::Object if !self.has_containers => false,
            _ => self.others.contains(&*canonical(value)),
        }
    }
}

pub(super) fn has_repeats(array: Item<'_>) -> bool {
    let hasher = RandomState::new();
    let mut hashed = Vec::with_capacity(array.child_count());
    hashed.extend(array.children().map(|it| (hasher.hash_one(canonical(it)), it)));
    hashed.sort_unstable_by_key(|(hash, _)| *hash);
    hashed.chunk_by(|a, b| a.0 == b.0).filter(|it| it.len() > 1).any(|alike| {
        let mut seen = HashSet::new();
        !alike.iter().all(|(_, item)| seen.insert(canonical(*item)))
    })
}

/// Bytes that are equal if and only if the values are.
fn canonical(value: Item<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    write(value, &mut out);
    out
}

fn write(value: Item<'_>, out: &mut Vec<u8>) {
    out.push(value.kind() as u8);
    match value.kind() {
        Kind::Null | Kind::Boolean => out.push(value.text().as_bytes()[0]),
        Kind::Number => match Number::parse(value.text()) {
            Number::Integer(it) => out.extend([0].into_iter().chain(it.to_le_bytes())),
            Number::Float(it) => out.extend([1].into_iter().chain(it.to_le_bytes())),
        },
        Kind::String => out.extend_from_slice(value.string().as_bytes()),
        Kind::Array => value.children().for_each(|item| write(item, out)),
        Kind::Object => {
            let mut members = value.unique_members();
            members.sort_by_cached_key(|(key, _)| key.string());
            members.into_iter().flat_map(<[_; 2]>::from).for_each(|it| write(it, out));
        }
    }
    out.push(END);
}

/// Is neither a kind nor part of UTF-8.
const END: u8 = 0xff;

//! The records of the internal topics as JSON.
//!
//! The messages have no JSON form of their own. Their derived `Debug` text names every field, also of a
//! message that is added later, so that text is translated.

use std::fmt::{Debug, Display};

use cluster::groups::{CoordinatorRecord, KeyedRecord};
use cluster::share_state::ShareStateRecord;
use cluster::transactions::TransactionRecord;
use protocol::messages::TransactionLogKey;
use protocol::records::record::Record;
use schema::framing::Part;
use schema::json_text::{Document, Quoted};
use schema::limits::PAYLOAD_DEPTH_MAX;

use super::{Content, hex};

pub(super) fn offsets(record: &Record<'_>, part: Part) -> Result<Content, String> {
    let read = CoordinatorRecord::from_bytes(record.key.unwrap_or_default(), record.value);
    select(&known(read.map(Some))?, part)
}

pub(super) fn transaction(record: &Record<'_>, part: Part) -> Result<Content, String> {
    let read = known(TransactionRecord::from_bytes(record.key.unwrap_or_default(), record.value))?;
    select(&KeyedRecord { key: TransactionLogKey { transactional_id: read.id }, value: read.value }, part)
}

pub(super) fn share_state(record: &Record<'_>, part: Part) -> Result<Content, String> {
    match known(ShareStateRecord::from_bytes(record.key.unwrap_or_default(), record.value))? {
        ShareStateRecord::Snapshot(key, value) => select(&KeyedRecord::put(key, value), part),
        ShareStateRecord::Update(key, value) => select(&KeyedRecord::put(key, value), part),
        ShareStateRecord::Tombstone(key) => select(&KeyedRecord::<_, ()>::tombstone(key), part),
        _ => Err(UNKNOWN.to_owned()),
    }
}

fn known<T>(read: Result<Option<T>, impl Display>) -> Result<T, String> {
    read.map_err(|error| error.to_string())?.ok_or_else(|| UNKNOWN.to_owned())
}

/// `record` is a [`KeyedRecord`], or enums around one.
fn select(record: &dyn Debug, part: Part) -> Result<Content, String> {
    let json = to_json(&format!("{record:?}")).ok_or(UNKNOWN)?;
    let document = Document::parse(&json, PAYLOAD_DEPTH_MAX)?;
    let (_, item) =
        document.root().members().find(|(name, _)| name.string() == part.name()).ok_or(UNKNOWN)?;
    Ok(Content::Json(item.text().to_owned()))
}

/// Drops what only wraps a value, such as `Some(..)`. The key and the value get their name as `type`.
fn to_json(mut rest: &str) -> Option<String> {
    let (mut json, mut depth) = (String::new(), 0);
    while let Some(first) = rest.chars().next() {
        let (word, after) =
            rest.split_at(rest.find(|it: char| "\"(),:[]{} ".contains(it)).unwrap_or(rest.len()));
        if let Some(inside) = after.strip_prefix('"') {
            let text;
            (text, rest) = unescape(inside)?;
            let bytes = || hex(&Vec::from_iter(text.chars().map(|it| it as u8)));
            json += &Quoted(&if word == "b" { bytes() } else { text }).to_string();
        } else if word.is_empty() {
            depth += i32::from(first == '{') - i32::from(first == '}');
            json.extend((!"() ".contains(first)).then_some(first));
            rest = &rest[1..];
        } else if let Some(fields) = after.strip_prefix(" {").filter(|_| depth == 1) {
            json += &format!("{{\"type\":\"{word}\",");
            (depth, rest) = (2, fields);
        } else {
            match word {
                _ if after.starts_with('(') || after.starts_with(" {") => {}
                "None" => json += "null",
                _ if matches!(word, "true" | "false")
                    || (word.len() < UUID_CHARS && word.parse::<i64>().is_ok()) =>
                {
                    json += word;
                }
                _ => json += &Quoted(word).to_string(),
            }
            rest = after;
        }
    }
    Some(json)
}

/// Reads a Rust string or byte string after its opening quote. Returns its content, and what follows it.
fn unescape(mut rest: &str) -> Option<(String, &str)> {
    let mut text = String::new();
    loop {
        let (plain, after) = rest.split_at(rest.find(['"', '\\'])?);
        text += plain;
        let Some(escape) = after.strip_prefix('\\') else { return Some((text, &after[1..])) };
        let code = |digits: &str| char::from_u32(u32::from_str_radix(digits, 16).ok()?);
        let (character, length) = match escape.chars().next()? {
            'x' => (code(escape.get(1..3)?)?, 3),
            'u' => escape.find('}').and_then(|end| Some((code(escape.get(2..end)?)?, end + 1)))?,
            '0' => ('\0', 1),
            'n' => ('\n', 1),
            'r' => ('\r', 1),
            't' => ('\t', 1),
            other => (other, other.len_utf8()),
        };
        text.push(character);
        rest = &escape[length..];
    }
}

const UNKNOWN: &str = "the record type is unknown";
/// More than any 64-bit integer has.
const UUID_CHARS: usize = 22;

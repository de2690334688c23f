//! Finds the records of a batch that match a search.

use std::collections::VecDeque;
use std::ops::Range;

use protocol::records::batch::BatchView;
use protocol::records::record::{Record, RecordError, Records};
use schema::framing::{Part, SchemaId};

#[derive(Default)]
pub struct Filter {
    key: Option<Vec<u8>>,
    /// In lower case, unless `matches_case`.
    text: Option<String>,
    scope: Scope,
    matches_case: bool,
}

/// Where a text is searched for.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Scope {
    #[default]
    All,
    Key,
    Value,
    Headers,
}

/// Which of a batch's matches are wanted.
pub struct Window {
    pub offsets: Range<i64>,
    pub matches_max: usize,
    /// Whether the last matches are wanted, newest first.
    pub is_backward: bool,
}

/// A key or a value, decoded by its schema.
pub struct Decoding {
    pub id: SchemaId,
    pub json: Result<String, String>,
}

pub type Decode<'a> = &'a mut dyn FnMut(&Record<'_>, Part) -> Option<Decoding>;

/// How many scanned bytes a decoded byte counts for.
const DECODING_COST: usize = 4;

impl Filter {
    pub fn new(key: Option<Vec<u8>>, text: Option<&str>, scope: Scope, matches_case: bool) -> Self {
        let text = text.map(|text| if matches_case { text.to_owned() } else { folded(text) });
        Self { key, text, scope, matches_case }
    }

    pub fn key(&self) -> Option<&[u8]> {
        self.key.as_deref()
    }

    pub fn matches_all(&self) -> bool {
        self.key.is_none() && self.text.is_none()
    }

    /// Returns the matches among the `records` of `batch`, and adds the work done to `scanned_bytes`.
    pub fn find<'r>(
        &self,
        batch: &BatchView<'_>,
        records: Records<'r>,
        window: &Window,
        decode: Decode<'_>,
        scanned_bytes: &mut usize,
    ) -> Result<VecDeque<Record<'r>>, RecordError> {
        let mut matches = VecDeque::new();
        for record in records {
            let record = record?;
            *scanned_bytes += record.len();
            let mut decode = |record: &Record<'_>, part| {
                decode(record, part)
                    .inspect(|it| *scanned_bytes += it.json.as_ref().map_or(0, String::len) * DECODING_COST)
            };
            let is_wanted = window.is_backward || matches.len() < window.matches_max;
            if !(is_wanted
                && window.offsets.contains(&batch.offset_of(&record))
                && self.matches(&record, &mut decode))
            {
                continue;
            }
            if window.is_backward {
                matches.push_front(record);
                matches.truncate(window.matches_max);
            } else {
                matches.push_back(record);
            }
        }
        Ok(matches)
    }

    fn matches(&self, record: &Record<'_>, decode: Decode<'_>) -> bool {
        let mut json = |part| decode(record, part)?.json.ok();
        if let Some(key) = self.key()
            && Some(key) != record.key
            && !json(Part::Key).is_some_and(|json| is_decoded_key(&json, key))
        {
            return false;
        }
        let Some(text) = &self.text else { return true };
        // Text is also found between the bytes of a binary format, such as Avro.
        let is_in = |part: &str| match self.matches_case {
            true => part.contains(text),
            // Folding at most doubles the length.
            false => part.len() * 2 >= text.len() && folded(part).contains(text),
        };
        let has_text = |bytes: &[u8]| match str::from_utf8(bytes) {
            Ok(whole) => is_in(whole),
            Err(_) => bytes.utf8_chunks().any(|chunk| is_in(chunk.valid())),
        };
        let covers = |scope| self.scope == scope || self.scope == Scope::All;
        (covers(Scope::Key) && record.key.is_some_and(has_text))
            || (covers(Scope::Value) && record.value.is_some_and(has_text))
            || (covers(Scope::Headers)
                && record.headers().any(|it| has_text(it.key) || it.value.is_some_and(has_text)))
            || (covers(Scope::Key) && json(Part::Key).is_some_and(|json| is_in(&json)))
            || (covers(Scope::Value) && json(Part::Value).is_some_and(|json| is_in(&json)))
    }
}

/// A string may be given without its quotes.
fn is_decoded_key(json: &str, key: &[u8]) -> bool {
    json.as_bytes() == key || json::from_str::<String>(json).is_ok_and(|text| text.as_bytes() == key)
}

/// The lower case of a Greek sigma depends on whether it ends a word, which a part of a word does not show.
fn folded(text: &str) -> String {
    let lower = text.to_lowercase();
    if lower.contains('ς') { lower.replace('ς', "σ") } else { lower }
}

//! Decides whether a record matches a search.

use protocol::records::record::Record;
use schema::framing::Part;

use super::model::{Browse, Decode, SearchScope};
use crate::error::ApiError;

#[derive(Default)]
pub(super) struct Filter {
    key: Option<Vec<u8>>,
    /// In lower case, unless `matches_case`.
    text: Option<String>,
    scope: SearchScope,
    matches_case: bool,
}

const TEXT_BYTES_MAX: usize = 1_024;

impl Filter {
    pub(super) fn new(params: &Browse) -> Result<Self, ApiError> {
        let key = params.key.clone().map(|key| params.key_encoding.decode("key", key)).transpose()?;
        let text = params.q.as_deref().filter(|text| !text.is_empty());
        if text.is_some_and(|text| text.len() > TEXT_BYTES_MAX) {
            return Err(ApiError::bad_request(format!("`q` must have at most {TEXT_BYTES_MAX} bytes")));
        }
        let text = text.map(|text| if params.match_case { text.to_owned() } else { folded(text) });
        Ok(Self { key, text, scope: params.search_in, matches_case: params.match_case })
    }

    pub(super) fn key(&self) -> Option<&[u8]> {
        self.key.as_deref()
    }

    pub(super) fn matches_all(&self) -> bool {
        self.key.is_none() && self.text.is_none()
    }

    pub(super) fn matches(&self, record: &Record<'_>, decode: Decode<'_>) -> bool {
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
        let covers = |scope| self.scope == scope || self.scope == SearchScope::All;
        (covers(SearchScope::Key) && record.key.is_some_and(has_text))
            || (covers(SearchScope::Value) && record.value.is_some_and(has_text))
            || (covers(SearchScope::Headers)
                && record.headers().any(|it| has_text(it.key) || it.value.is_some_and(has_text)))
            || (covers(SearchScope::Key) && json(Part::Key).is_some_and(|json| is_in(&json)))
            || (covers(SearchScope::Value) && json(Part::Value).is_some_and(|json| is_in(&json)))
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

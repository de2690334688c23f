//! Finds the records of a batch that match a search.
#![allow(clippy::disallowed_methods, reason = "runs without a reactor, so it may read the clock")]

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

use protocol::records::batch::BatchView;
use protocol::records::record::{Record, Records};
use schema::framing::Part;

use crate::deserializer::{Content, Decode, decode_header};
use crate::expression::{Candidate, Expression};

#[derive(Default)]
pub struct Filter {
    key: Option<Vec<u8>>,
    /// In lower case, unless `matches_case`.
    text: Option<String>,
    scope: Scope,
    matches_case: bool,
    expression: Option<RefCell<Expression>>,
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
    pub partition: i32,
    pub offsets: Range<i64>,
    pub matches_max: usize,
    /// Whether the last matches are wanted, newest first.
    pub is_backward: bool,
}

pub struct Found<'r> {
    pub matches: VecDeque<Record<'r>>,
    /// The offset of the first record, in the window's direction, that the expression cannot test, and why.
    pub undecided: Option<(i64, String)>,
}

/// How many scanned bytes a decoded byte counts for.
const DECODING_COST: usize = 4;
/// An expression gets this long for one batch, which a few kilobytes could otherwise extend to minutes.
const BATCH_TIME_MAX: Duration = Duration::from_secs(2);

impl Filter {
    pub fn new(key: Option<Vec<u8>>, text: Option<&str>, scope: Scope, matches_case: bool) -> Self {
        let text = text.map(|text| if matches_case { text.to_owned() } else { folded(text) });
        Self { key, text, scope, matches_case, expression: None }
    }

    pub fn with_expression(self, expression: Option<Expression>) -> Self {
        Self { expression: expression.map(RefCell::new), ..self }
    }

    /// See [`Expression::field_presence`].
    pub fn field_presence(&self) -> BTreeMap<String, bool> {
        let Some(expression) = &self.expression else { return BTreeMap::new() };
        expression.borrow().field_presence().map(|(name, is_present)| (name.to_owned(), is_present)).collect()
    }

    pub fn key(&self) -> Option<&[u8]> {
        self.key.as_deref()
    }

    pub fn matches_all(&self) -> bool {
        self.key.is_none() && self.text.is_none() && self.expression.is_none()
    }

    /// Returns the matches among the `records` of `batch`, and adds the work done to `scanned_bytes`.
    pub fn find<'r>(
        &self,
        batch: &BatchView<'_>,
        records: Records<'r>,
        window: &Window,
        decode: Decode<'_>,
        scanned_bytes: &mut usize,
    ) -> Result<Found<'r>, String> {
        let (mut matches, mut undecided) = (VecDeque::new(), None);
        let deadline = Instant::now() + BATCH_TIME_MAX;
        let is_late = || Instant::now() >= deadline;
        for record in records {
            let record = record.map_err(|error| error.to_string())?;
            *scanned_bytes += record.len() * if self.expression.is_some() { DECODING_COST } else { 1 };
            let mut decode = |record: &Record<'_>, part| {
                decode(record, part).inspect(|it| {
                    *scanned_bytes += it.content.as_ref().map_or(0, |it| it.as_str().len()) * DECODING_COST
                })
            };
            let is_wanted = window.is_backward || matches.len() < window.matches_max;
            let (offset, timestamp) = (batch.offset_of(&record), batch.timestamp_of(&record));
            if !(is_wanted && window.offsets.contains(&offset) && self.matches(&record, &mut decode)) {
                continue;
            }
            let candidate = Candidate { partition: window.partition, offset, timestamp, record: &record };
            match self
                .expression
                .as_ref()
                .map_or(Ok(true), |it| it.borrow_mut().test_until(&candidate, &mut decode, &is_late))
            {
                Err(_) if is_late() => {
                    return Err(format!("the filter takes more than {} s", BATCH_TIME_MAX.as_secs()));
                }
                Ok(true) => {}
                Err(why) if window.is_backward || undecided.is_none() => {
                    undecided = Some((offset, why));
                    continue;
                }
                Ok(false) | Err(_) => continue,
            }
            if window.is_backward {
                matches.push_front(record);
                matches.truncate(window.matches_max);
            } else {
                matches.push_back(record);
            }
        }
        Ok(Found { matches, undecided })
    }

    fn matches(&self, record: &Record<'_>, decode: Decode<'_>) -> bool {
        let mut decoded = |part| decode(record, part)?.content.ok();
        if let Some(key) = self.key()
            && Some(key) != record.key
            && !decoded(Part::Key).is_some_and(|it| is_decoded_key(&it, key))
        {
            return false;
        }
        let Some(text) = &self.text else { return true };
        let is_in = |part: &str| self.is_in(text, part);
        // Text is also found between the bytes of a binary format, such as Avro.
        let has_text = |bytes: &[u8]| match str::from_utf8(bytes) {
            Ok(whole) => is_in(whole),
            Err(_) => bytes.utf8_chunks().any(|chunk| is_in(chunk.valid())),
        };
        let is_in_header =
            |name, value| has_text(value) || decode_header(name, value).is_some_and(|it| is_in(&it));
        let covers = |scope| self.scope == scope || self.scope == Scope::All;
        (covers(Scope::Key) && record.key.is_some_and(has_text))
            || (covers(Scope::Value) && record.value.is_some_and(has_text))
            || (covers(Scope::Headers)
                && record
                    .headers()
                    .any(|it| has_text(it.key) || it.value.is_some_and(|value| is_in_header(it.key, value))))
            || (covers(Scope::Key) && decoded(Part::Key).is_some_and(|it| is_in(it.as_str())))
            || (covers(Scope::Value) && decoded(Part::Value).is_some_and(|it| is_in(it.as_str())))
    }

    /// Looks behind JSON's escapes, and behind those of JSON that is a string in other JSON.
    fn is_in(&self, text: &str, part: &str) -> bool {
        let has_text = |part: &str| match self.matches_case {
            true => part.contains(text),
            // Folding at most doubles the length.
            false => part.len() * 2 >= text.len() && folded(part).contains(text),
        };
        has_text(part)
            || unescaped(part)
                .is_some_and(|once| has_text(&once) || unescaped(&once).is_some_and(|it| has_text(&it)))
    }
}

/// A JSON string may be given without its quotes.
fn is_decoded_key(content: &Content, key: &[u8]) -> bool {
    let is_quoted = |json| serde_json::from_str::<String>(json).is_ok_and(|it| it.as_bytes() == key);
    content.as_str().as_bytes() == key || matches!(content, Content::Json(json) if is_quoted(json))
}

/// Resolves JSON's escapes in any text, and keeps other backslashes. `None` if there is no backslash.
fn unescaped(mut rest: &str) -> Option<String> {
    let mut text = rest.contains('\\').then(|| String::with_capacity(rest.len()))?;
    let unit = |text: &str| u16::from_str_radix(text.strip_prefix("\\u")?.get(..4)?, 16).ok();
    while let Some(index) = rest.find('\\') {
        text.push_str(&rest[..index]);
        rest = &rest[index..];
        let letter = b"\"\\/bfnrt".iter().position(|it| Some(it) == rest.as_bytes().get(1));
        let coded = || char::decode_utf16([unit(rest)?].into_iter().chain(unit(&rest[6..]))).next()?.ok();
        let (character, length) = match letter {
            Some(at) => (char::from(b"\"\\/\x08\x0c\n\r\t"[at]), 2),
            None => coded().map_or(('\\', 1), |it| (it, 6 * it.len_utf16())),
        };
        text.push(character);
        rest = &rest[length..];
    }
    Some(text + rest)
}

/// The lower case of a Greek sigma depends on whether it ends a word, which a part of a word does not show.
fn folded(text: &str) -> String {
    let lower = text.to_lowercase();
    if lower.contains('ς') { lower.replace('ς', "σ") } else { lower }
}

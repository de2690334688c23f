//! Reads JSON without building a tree.

use std::borrow::Cow;
use std::fmt;

use json::text::BYTE_ORDER_MARK;
use memchr::{memchr, memchr3};
use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

/// The most records of a request that is not a stream.
const RECORDS_MAX: usize = 100_000;

/// A string that is borrowed unless it has escapes, also inside an `Option`.
#[derive(Deserialize)]
pub(super) struct Text<'a>(#[serde(borrow)] pub(super) Cow<'a, str>);

/// A list whose length is checked while it is parsed, since `{}` takes far more memory than text.
pub(super) struct Records<T>(pub(super) Vec<T>);

/// Splits a stream into its top-level values, in linear time however it arrives. It does not validate them,
/// and after malformed text it continues with the next line.
#[derive(Default)]
pub(super) struct Splitter {
    buffer: Vec<u8>,
    /// Where the current value starts, and how far it has been scanned.
    start: usize,
    scanned: usize,
    depth: usize,
    is_in_string: bool,
    /// Whether the last token was `:`, `,` or `[`.
    expects_value: bool,
    is_closed: bool,
}

impl Splitter {
    pub(super) fn extend(&mut self, bytes: Vec<u8>) {
        self.release();
        if self.buffer.is_empty() {
            self.buffer = bytes;
        } else {
            self.buffer.extend_from_slice(&bytes);
        }
    }

    /// Ends the input, so that an incomplete last value is returned too.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
    }

    pub(super) fn is_finished(&self) -> bool {
        self.is_closed && self.pending_bytes() == 0
    }

    pub(super) fn needs_input(&self) -> bool {
        !self.is_closed && self.scanned >= self.buffer.len()
    }

    pub(super) fn pending_bytes(&self) -> usize {
        self.buffer.len() - self.start
    }

    /// Frees the values that have been returned.
    pub(super) fn release(&mut self) {
        if self.start > 0 {
            self.buffer = self.buffer[self.start..].to_vec();
            (self.start, self.scanned) = (0, self.scanned - self.start);
        }
    }

    pub(super) fn next_value(&mut self) -> Option<&[u8]> {
        let is_blank = |byte: &&u8| byte.is_ascii_whitespace() || BYTE_ORDER_MARK.as_bytes().contains(byte);
        self.start += self.buffer[self.start..].iter().take_while(is_blank).count();
        self.scanned = self.scanned.max(self.start);
        let end = match self.buffer.get(self.start)? {
            b'{' | b'[' => self.scan_value(),
            _ => self.scan_line(),
        };
        let (start, end) = (self.start, end.or(self.is_closed.then_some(self.buffer.len()))?);
        (self.start, self.scanned, self.depth, self.is_in_string) = (end, end, 0, false);
        Some(&self.buffer[start..end])
    }

    fn scan_line(&mut self) -> Option<usize> {
        let end = memchr(b'\n', &self.buffer[self.scanned..]).map(|at| self.scanned + at);
        self.scanned = self.buffer.len();
        end
    }

    fn scan_value(&mut self) -> Option<usize> {
        loop {
            if self.is_in_string {
                self.scanned = string_end(&self.buffer, self.scanned);
                if *self.buffer.get(self.scanned)? == b'\n' {
                    return Some(self.scanned);
                }
            }
            let (at, byte) = (self.scanned, *self.buffer.get(self.scanned)?);
            self.scanned += 1;
            match byte {
                b'"' => self.is_in_string = !self.is_in_string,
                // The previous line lacks a closing brace.
                b'{' if self.depth > 0 && !self.expects_value && self.buffer[at - 1] == b'\n' => {
                    return Some(at);
                }
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' if self.depth == 1 => return Some(at + 1),
                b'}' | b']' => self.depth -= 1,
                _ if byte.is_ascii_whitespace() => continue,
                _ => {}
            }
            self.expects_value = matches!(byte, b':' | b',' | b'[');
        }
    }
}

/// From inside a string, finds its closing quote or a line break. Otherwise returns where to continue once
/// there is more text.
fn string_end(text: &[u8], mut at: usize) -> usize {
    while at < text.len() {
        match memchr3(b'"', b'\\', b'\n', &text[at..]) {
            Some(found) if text[at + found] == b'\\' => at += found + 2,
            Some(found) => return at + found,
            None => return text.len(),
        }
    }
    at
}

/// Removes the white space between tokens. Numbers and the order of keys stay as they are.
pub(super) fn compact(value: &RawValue) -> Cow<'_, [u8]> {
    let (text, mut compacted, mut copied, mut at) = (value.get().as_bytes(), Vec::new(), 0, 0);
    while let Some(byte) = text.get(at) {
        if *byte == b'"' {
            at = string_end(text, at + 1);
        } else if byte.is_ascii_whitespace() {
            compacted.reserve(text.len() - copied);
            compacted.extend_from_slice(&text[copied..at]);
            copied = at + 1;
        }
        at += 1;
    }
    if copied == 0 {
        return text.into();
    }
    compacted.extend_from_slice(&text[copied..]);
    compacted.into()
}

/// The UTF-8 of a string, or `None` for any other value.
pub(super) fn string(value: &RawValue) -> Option<Cow<'_, [u8]>> {
    let quoted = value.get().strip_prefix('"')?.strip_suffix('"')?.as_bytes();
    match memchr(b'\\', quoted) {
        None => Some(quoted.into()),
        Some(_) => Some(serde_json::from_str::<String>(value.get()).ok()?.into_bytes().into()),
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Records<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self(Vec::new()))
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for Records<T> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a list of 1 to {RECORDS_MAX} records")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Self, A::Error> {
        while self.0.len() <= RECORDS_MAX
            && let Some(record) = list.next_element()?
        {
            self.0.push(record);
        }
        match self.0.len() {
            1..=RECORDS_MAX => Ok(self),
            count => Err(de::Error::invalid_length(count, &self)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(text: &[u8], chunk_bytes: usize) -> Vec<String> {
        let (mut splitter, mut values) = (Splitter::default(), Vec::new());
        for chunk in text.chunks(chunk_bytes).map(Some).chain([None]) {
            match chunk {
                Some(chunk) => splitter.extend(chunk.to_vec()),
                None => splitter.close(),
            }
            while let Some(value) = splitter.next_value() {
                values.push(String::from_utf8_lossy(value).trim().to_owned());
            }
            assert!(splitter.needs_input() || splitter.is_finished());
        }
        values
    }

    #[test]
    fn values_are_split_and_malformed_lines_stay_apart() {
        let values = [
            r#"{"a":"}\"\\","b":[{},{}]}"#,
            "{\"a\":\n{\n},\"b\":[\n{},\n{}]}",
            r#"{"no quote}"#,
            r#"{"no":{"brace":1}"#,
            "{}",
            "text {}",
            "[{},{}]",
            r#"{"incomplete\"#,
        ];
        let text = format!("\u{feff}{}", values.join("\r\n"));
        (1..=text.len()).for_each(|bytes| assert_eq!(split(text.as_bytes(), bytes), values));
        assert_eq!(split(b"{}{} \n", 9), ["{}", "{}"]);
    }

    #[test]
    fn any_text_is_split_alike_however_it_arrives() {
        for number in 0..1_usize << 15 {
            let text = [0, 3, 6, 9, 12].map(|shift| b"{}[\"\\\n:a"[number >> shift & 7]);
            assert_eq!(split(&text, 1), split(&text, 5), "{}", text.escape_ascii());
        }
    }

    #[test]
    fn compacting_keeps_strings_and_numbers() {
        let value = serde_json::from_str("{ \"z \\\" \" :\r\n [1.50, 1e400],\t\"a\": \"\\\\\" }").unwrap();
        assert_eq!(*compact(value), *br#"{"z \" ":[1.50,1e400],"a":"\\"}"#);
    }

    #[test]
    fn a_list_of_records_is_bounded() {
        let parses = |count| serde_json::from_str::<Records<u8>>(&format!("{:?}", vec![0; count])).is_ok();
        assert_eq!([0, 1, RECORDS_MAX, RECORDS_MAX + 1].map(parses), [false, true, true, false]);
    }
}

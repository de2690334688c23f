//! Turns the bytes that users bring into text. A byte order mark selects UTF-8 or UTF-16, and text without
//! one is UTF-8. Nothing is guessed or replaced.

use std::path::Path;
use std::{fmt, fs, io};

use encoding_rs::{DecoderResult, UTF_8};

/// For input that stays bytes, and for text inside other text. Files lose it in [`decode`].
pub const BYTE_ORDER_MARK: &str = "\u{feff}";

/// A line and a column, both counted from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub line: usize,
    pub column: usize,
}

/// The first bytes that are no character. It does not quote them, since the text may be a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidText {
    pub encoding: &'static str,
    pub at: Position,
}

/// Decodes a stream, piece by piece.
pub struct Decoder {
    decoder: encoding_rs::Decoder,
    /// Where the next character will be.
    next: Position,
}

/// Reads a file. [`InvalidText`] becomes the error's message.
#[expect(clippy::disallowed_methods, reason = "its callers are commands, startup and helper threads")]
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(decode(&fs::read(path)?)?)
}

pub fn decode(bytes: &[u8]) -> Result<String, InvalidText> {
    let mut text = String::new();
    Decoder::default().push(bytes, true, &mut text).map(|()| text)
}

/// Whether a spreadsheet would evaluate a cell of a CSV file that has this text. Quotes do not prevent that.
pub fn is_formula(text: &str) -> bool {
    let has_digit_first =
        text.strip_prefix('-').is_some_and(|it| it.starts_with(|it: char| it.is_ascii_digit()));
    let is_negative_number = has_digit_first && text.parse::<f64>().is_ok();
    text.starts_with(['\t', '\r', '\n'])
        || text.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']) && !is_negative_number
}

impl Decoder {
    /// Appends the complete characters to `text`, up to the first invalid one. A piece may end anywhere. The
    /// decoder must not be used after the last piece.
    pub fn push(&mut self, bytes: &[u8], is_last: bool, text: &mut String) -> Result<(), InvalidText> {
        let room = self.decoder.max_utf8_buffer_length_without_replacement(bytes.len());
        text.reserve(room.expect("the bytes fit in memory"));
        let start = text.len();
        let (result, _) = self.decoder.decode_to_string_without_replacement(bytes, text, is_last);
        self.next.advance(&text[start..]);
        match result {
            DecoderResult::InputEmpty => Ok(()),
            DecoderResult::OutputFull => unreachable!("the text has room for the worst case"),
            DecoderResult::Malformed(..) => {
                Err(InvalidText { encoding: self.decoder.encoding().name(), at: self.next })
            }
        }
    }
}

impl Default for Decoder {
    fn default() -> Self {
        Self { decoder: UTF_8.new_decoder(), next: Position { line: 1, column: 1 } }
    }
}

impl Position {
    fn advance(&mut self, text: &str) {
        let last_line = text.rsplit('\n').next().unwrap_or_default();
        if last_line.len() < text.len() {
            *self = Self { line: self.line + text.matches('\n').count(), column: 1 };
        }
        self.column += last_line.chars().count();
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.line, self.column)
    }
}

impl fmt::Display for InvalidText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { encoding, at: Position { line, column } } = self;
        write!(f, "the text is not valid {encoding} at line {line}, column {column}; save it as UTF-8")
    }
}

impl std::error::Error for InvalidText {}

impl From<InvalidText> for io::Error {
    fn from(error: InvalidText) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn byte_by_byte(bytes: &[u8]) -> Result<String, InvalidText> {
        let (mut decoder, mut text) = (Decoder::default(), String::new());
        bytes.chunks(1).try_for_each(|byte| decoder.push(byte, false, &mut text))?;
        decoder.push(&[], true, &mut text).map(|()| text)
    }

    #[test]
    fn byte_order_mark_selects_the_encoding_and_is_dropped() {
        for text in ["", "a=\u{f6}\r\n\u{feff}\u{a0a}\u{fffd}\u{1f600}"] {
            let marked = format!("{BYTE_ORDER_MARK}{text}");
            for bytes in [
                text.as_bytes().to_vec(),
                marked.as_bytes().to_vec(),
                marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            ] {
                assert_eq!([decode(&bytes).unwrap(), byte_by_byte(&bytes).unwrap()], [text; 2], "{bytes:?}");
            }
        }
    }

    #[test]
    fn invalid_text_is_refused_with_its_place() {
        for (bytes, encoding, line, column) in [
            (&b"a\r\n\xef\xbf\xbd\n\xc3\xb6=\xf6\n"[..], "UTF-8", 3, 3),
            (b"\xef\xbb\xbf\xf6", "UTF-8", 1, 1),
            (b"ab\xc3", "UTF-8", 1, 3),
            (b"\xff", "UTF-8", 1, 1),
            (b"\xff\xfea\0\n\0b", "UTF-16LE", 2, 1),
            (b"\xfe\xff\0a\xd8\x3d\0b", "UTF-16BE", 1, 2),
        ] {
            let expected = Err(InvalidText { encoding, at: Position { line, column } });
            assert_eq!([&decode(bytes), &byte_by_byte(bytes)], [&expected; 2], "{bytes:?}");
        }
    }

    #[test]
    fn numbers_are_not_taken_for_formulas() {
        for text in ["-12.5", "-1", "-1.5e-3", "a=b", "'=1", ""] {
            assert!(!is_formula(text), "{text}");
        }
        for text in ["=1", " @x", "\tx", "-1+1", "-", "-inf", "-A1", "+49123", " -1", "-1\n=2"] {
            assert!(is_formula(text), "{text}");
        }
    }
}

//! The escapes of JSON strings.

use std::fmt::{self, Write};

/// The letter after a backslash, and its meaning.
pub(super) const ESCAPES: [(u8, u8); 8] =
    [(b'"', b'"'), (b'\\', b'\\'), (b'/', b'/'), (b'b', 8), (b'f', 12), (b'n', 10), (b'r', 13), (b't', 9)];

/// Displays as a JSON string, with the escapes that Java's Jackson writes.
pub struct Quoted<'a>(pub &'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = self.0;
        f.write_char('"')?;
        loop {
            let index = plain_prefix(rest.as_bytes());
            f.write_str(&rest[..index])?;
            let Some(&byte) = rest.as_bytes().get(index) else { return f.write_char('"') };
            match ESCAPES.iter().find(|(_, plain)| *plain == byte) {
                Some((letter, _)) => write!(f, "\\{}", char::from(*letter))?,
                None => write!(f, "\\u{byte:04X}")?,
            }
            rest = &rest[index + 1..];
        }
    }
}

/// The number of bytes before the first quote, backslash or control character.
#[inline]
pub(super) fn plain_prefix(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 255;
    // Sets the high bit of the first byte that is below `limit`, and perhaps of later ones.
    let below = |word: u64, limit: u8| word.wrapping_sub(ONES * u64::from(limit)) & !word & (ONES << 7);
    let (words, rest) = bytes.as_chunks::<8>();
    for (index, word) in words.iter().map(|it| u64::from_le_bytes(*it)).enumerate() {
        let equal = |byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
        let found = below(word, b' ') | equal(b'"') | equal(b'\\');
        if found != 0 {
            return 8 * index + found.trailing_zeros() as usize / 8;
        }
    }
    8 * words.len() + rest.iter().take_while(|it| !matches!(it, ..b' ' | b'"' | b'\\')).count()
}

/// Takes the inside of a valid string. Half a surrogate pair becomes U+FFFD, and the result an error.
pub(super) fn unescape(mut rest: &str) -> Result<String, String> {
    let (mut text, mut is_exact) = (String::with_capacity(rest.len()), true);
    let unit = |text: &str| u16::from_str_radix(text.strip_prefix("\\u")?.get(..4)?, 16).ok();
    while let Some(index) = rest.find('\\') {
        text.push_str(&rest[..index]);
        rest = &rest[index..];
        if let Some((_, plain)) = ESCAPES.iter().find(|(letter, _)| *letter == rest.as_bytes()[1]) {
            text.push(char::from(*plain));
            rest = &rest[2..];
            continue;
        }
        let decoded = char::decode_utf16(unit(rest).into_iter().chain(unit(&rest[6..]))).next();
        let decoded = decoded.and_then(Result::ok);
        is_exact &= decoded.is_some();
        text.push(decoded.unwrap_or(char::REPLACEMENT_CHARACTER));
        rest = &rest[6 * decoded.map_or(1, char::len_utf16)..];
    }
    text.push_str(rest);
    if is_exact { Ok(text) } else { Err(text) }
}

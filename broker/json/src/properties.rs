//! Parses Java's properties format, which Apache Kafka uses: `key=value`, `key: value` or `key value`,
//! comments after `#` or `!`, line continuation with a backslash, and escapes.

use std::collections::HashSet;

use encoding_rs::Encoding;
use encoding_rs::mem::decode_latin1;

use crate::text::{self, InvalidText, Position};

/// A key and its value, each with its position in the file.
#[derive(Debug)]
pub struct Property {
    pub name: String,
    pub text: String,
    pub name_at: Position,
    pub value_at: Position,
}

/// The whitespace characters of the format, excluding line endings.
const BLANKS: [char; 3] = [' ', '\t', '\u{c}'];

pub const BAD_ESCAPE: &str = "`\\u` must be followed by four hexadecimal digits";

/// A character with its line and column.
type LocatedChar = (char, usize, usize);

/// Decodes a properties file. Like Java's resource bundles, it is ISO-8859-1 if it is not valid UTF-8, unless
/// a byte order mark says otherwise.
pub fn decode(bytes: &[u8]) -> Result<String, InvalidText> {
    text::decode(bytes).or_else(|error| match Encoding::for_bom(bytes) {
        Some(_) => Err(error),
        None => Ok(latin_1(bytes)),
    })
}

/// Decodes a properties file as Apache Kafka does.
pub fn latin_1(bytes: &[u8]) -> String {
    decode_latin1(bytes).into_owned()
}

/// Returns the entries in file order. As in Java, the last of duplicate keys wins. The error has the
/// position of each [`BAD_ESCAPE`].
pub fn read(text: &str) -> Result<Vec<Property>, Vec<Position>> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut lines = (1..).zip(text.split('\n'));
    let (mut entries, mut problems) = (Vec::new(), Vec::new());
    while let Some((number, line)) = lines.next() {
        let mut chars = content(number, line);
        if chars.first().is_none_or(|(first, ..)| ['#', '!'].contains(first)) {
            continue;
        }
        while is_continued(&chars) {
            chars.pop();
            let Some((number, line)) = lines.next() else { break };
            chars.extend(content(number, line));
        }
        match property(&chars) {
            Ok(entry) => entries.push(entry),
            Err(problem) => problems.push(problem),
        }
    }
    if !problems.is_empty() {
        return Err(problems);
    }
    let mut seen = HashSet::new();
    entries.reverse();
    entries.retain(|entry: &Property| seen.insert(entry.name.clone()));
    entries.reverse();
    Ok(entries)
}

/// Parses a single value, with escapes and continued lines. Other line breaks are kept. Returns `None` if it
/// has a [`BAD_ESCAPE`].
pub fn value(text: &str) -> Option<String> {
    let mut chars = Vec::new();
    for line in text.lines() {
        if is_continued(&chars) {
            chars.pop();
        } else if !chars.is_empty() {
            chars.push(('\n', 0, 0));
        }
        chars.extend(content(0, line));
    }
    unescaped(&chars).ok()
}

/// Returns the characters of a line without its leading whitespace.
fn content(number: usize, line: &str) -> Vec<LocatedChar> {
    let chars = line.chars().zip(1..).map(|(char, column)| (char, number, column));
    chars.skip_while(|(char, ..)| BLANKS.contains(char)).collect()
}

/// Whether the line ends with an unescaped backslash.
fn is_continued(chars: &[LocatedChar]) -> bool {
    chars.iter().rev().take_while(|(char, ..)| *char == '\\').count() % 2 == 1
}

fn property(chars: &[LocatedChar]) -> Result<Property, Position> {
    let is_blank = |at: usize| chars.get(at).is_some_and(|(char, ..)| BLANKS.contains(char));
    let is_separator = |at: usize| chars.get(at).is_some_and(|(char, ..)| ['=', ':'].contains(char));
    let mut name_end = 0;
    while name_end < chars.len() && !is_blank(name_end) && !is_separator(name_end) {
        name_end += if chars[name_end].0 == '\\' { 2 } else { 1 };
    }
    let name_end = name_end.min(chars.len());
    let after_blanks =
        |from: usize| (from..).find(|at| !is_blank(*at)).expect("the position after the end is not blank");
    let mut value = after_blanks(name_end);
    if is_separator(value) {
        value = after_blanks(value + 1);
    }
    let position = |at: usize| {
        let (line, column) = match chars.get(at) {
            Some((_, line, column)) => (*line, *column),
            None => chars.last().map_or((1, 1), |(_, line, column)| (*line, column + 1)),
        };
        Position { line, column }
    };
    let read = |from: usize, chars: &[LocatedChar]| unescaped(chars).map_err(|at| position(from + at));
    Ok(Property {
        name: read(0, &chars[..name_end])?,
        text: read(value, &chars[value..])?,
        name_at: position(0),
        value_at: position(value),
    })
}

/// Resolves escapes. The error is the index of an invalid `\u` escape.
fn unescaped(chars: &[LocatedChar]) -> Result<String, usize> {
    // Collect UTF-16 units, because two `\u` escapes may form a surrogate pair.
    let mut units: Vec<u16> = Vec::with_capacity(chars.len());
    let mut at = 0;
    while let Some((char, ..)) = chars.get(at) {
        at += 1;
        let mut plain = *char;
        if plain == '\\' {
            let Some((escaped, ..)) = chars.get(at) else { break };
            at += 1;
            plain = match escaped {
                't' => '\t',
                'n' => '\n',
                'r' => '\r',
                'f' => '\u{c}',
                'u' => {
                    let digits: String = chars.iter().skip(at).take(4).map(|(digit, ..)| *digit).collect();
                    let is_hex = digits.len() == 4 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
                    let unit = u16::from_str_radix(&digits, 16).ok().filter(|_| is_hex);
                    units.push(unit.ok_or(at - 2)?);
                    at += 4;
                    continue;
                }
                other => *other,
            };
        }
        units.extend_from_slice(plain.encode_utf16(&mut [0; 2]));
    }
    Ok(String::from_utf16_lossy(&units))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(text: &str) -> String {
        match read(text) {
            Ok(entries) => {
                let line = |it: &Property| format!("{}={}", it.name, it.text);
                entries.iter().map(line).collect::<Vec<_>>().join("|")
            }
            Err(problems) => {
                problems.iter().map(|at| format!("f:{at}: {BAD_ESCAPE}")).collect::<Vec<_>>().join("|")
            }
        }
    }

    /// Uses the examples and the line rules from Java's documentation.
    #[test]
    fn properties_are_read_as_java_reads_them() {
        let check = |text: &str, expected: &str| assert_eq!(shown(text), expected, "{text:?}");
        check("Truth = Beauty\n Truth:Beauty\nTruth                    :Beauty", "Truth=Beauty");
        check(
            "fruits                           apple, banana, pear, \\\n                                  cantaloupe, \
             watermelon, \\\n                                  kiwi, mango",
            "fruits=apple, banana, pear, cantaloupe, watermelon, kiwi, mango",
        );
        check("cheeses", "cheeses=");
        check("a=1\r\nb=2\rc=3\n\n\t\u{c} \n# d=4\n  ! e=5\n", "a=1|b=2|c=3");
        check("\ta\t=\t1\t", "a=1\t");
        check("a\\ b\\:c\\=d = e\\\\\nf=g\\", "a b:c=d=e\\|f=g");
        check("a = = b : c", "a== b : c");
        check("a=b \\\n# c", "a=b # c");
        check("a=b\\\n\nc=d", "a=b|c=d");
        check("a=\\u00f6\\tx\\q\\uD83D\\uDE00", "a=\u{f6}\txq\u{1f600}");
        check("a=1\nb=2\na=3", "b=2|a=3");
        check("a=1\nb = x\\u00g0", "f:2:6: `\\u` must be followed by four hexadecimal digits");
        check("a=\\u12", "f:1:3: `\\u` must be followed by four hexadecimal digits");
        check("", "");
    }

    #[test]
    fn only_a_file_without_a_byte_order_mark_may_be_latin_1() {
        assert_eq!([decode(b"a=\xf6").unwrap(), decode(b"a=\xc3\xb6").unwrap()], ["a=\u{f6}"; 2]);
        assert_eq!(decode(b"\xef\xbb\xbfa=\xf6").unwrap_err().at.to_string(), "1:3");
        assert_eq!(decode(b"\xff\xfea\0=").unwrap_err().at.to_string(), "1:2");
    }

    #[test]
    fn names_and_values_keep_their_locations() {
        let entries = read("# x\n  log.dirs = \\\n   /a\nempty=").unwrap();
        let places =
            entries.iter().map(|it| format!("f:{} f:{}", it.name_at, it.value_at)).collect::<Vec<_>>();
        assert_eq!(places, ["f:2:3 f:3:4", "f:4:1 f:4:7"]);
    }
}

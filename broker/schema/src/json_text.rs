//! A JSON tree that keeps the order of keys and the digits of numbers, both of which are part of a schema's
//! identity. `serde_json` can do that only through features that would change it for the whole binary.

use std::collections::HashMap;
use std::fmt::{self, Write};

use crate::limits::JSON_VALUES_MAX;

/// Displays as compact JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Json {
    Null,
    Bool(bool),
    /// As written.
    Number(String),
    String(String),
    Array(Vec<Self>),
    /// A key that the text repeats has its first position and its last value.
    Object(Vec<(String, Self)>),
}

impl Json {
    /// Skips a byte order mark. An error names the line and the column.
    pub(crate) fn parse(text: &str, depth_max: usize) -> Result<Self, String> {
        Parser { text, position: 0, value_count: 0, depth_max, allows_comments: false }.document()
    }

    /// Also skips `/* */` and `//` comments.
    pub(crate) fn parse_with_comments(text: &str, depth_max: usize) -> Result<Self, String> {
        Parser { text, position: 0, value_count: 0, depth_max, allows_comments: true }.document()
    }

    /// Takes time linear in the size of the object.
    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        self.as_object()?.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    pub(crate) fn as_array(&self) -> Option<&[Self]> {
        if let Self::Array(items) = self { Some(items) } else { None }
    }

    pub(crate) fn as_object(&self) -> Option<&[(String, Self)]> {
        if let Self::Object(members) = self { Some(members) } else { None }
    }

    /// Sorts the keys of all objects in Java's order, by UTF-16 code units.
    pub(crate) fn sort_keys(&mut self) {
        match self {
            Self::Array(items) => items.iter_mut().for_each(Self::sort_keys),
            Self::Object(members) => {
                members.sort_by(|(a, _), (b, _)| a.encode_utf16().cmp(b.encode_utf16()));
                members.iter_mut().for_each(|(_, value)| value.sort_keys());
            }
            _ => {}
        }
    }

    /// Replaces every number's text.
    pub(crate) fn map_numbers(&mut self, spell: fn(&str) -> String) {
        match self {
            Self::Number(text) => *text = spell(text),
            Self::Array(items) => items.iter_mut().for_each(|item| item.map_numbers(spell)),
            Self::Object(members) => members.iter_mut().for_each(|(_, value)| value.map_numbers(spell)),
            _ => {}
        }
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = |index| if index == 0 { "" } else { "," };
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => value.fmt(f),
            Self::Number(text) => f.write_str(text),
            Self::String(text) => Quoted(text).fmt(f),
            Self::Array(items) => {
                f.write_char('[')?;
                for (index, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", separator(index))?;
                }
                f.write_char(']')
            }
            Self::Object(members) => {
                f.write_char('{')?;
                for (index, (key, value)) in members.iter().enumerate() {
                    write!(f, "{}{}:{value}", separator(index), Quoted(key))?;
                }
                f.write_char('}')
            }
        }
    }
}

/// Displays as a JSON string, with the escapes that Java's Jackson writes.
pub(crate) struct Quoted<'a>(pub(crate) &'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = self.0;
        f.write_char('"')?;
        while let Some(index) = rest.bytes().position(needs_escape) {
            f.write_str(&rest[..index])?;
            let byte = rest.as_bytes()[index];
            match ESCAPES.iter().find(|(_, plain)| *plain == byte) {
                Some((letter, _)) => write!(f, "\\{}", char::from(*letter))?,
                None => write!(f, "\\u{byte:04X}")?,
            }
            rest = &rest[index + 1..];
        }
        write!(f, "{rest}\"")
    }
}

struct Parser<'a> {
    text: &'a str,
    position: usize,
    value_count: usize,
    depth_max: usize,
    allows_comments: bool,
}

impl<'a> Parser<'a> {
    fn document(mut self) -> Result<Json, String> {
        self.skip("\u{feff}");
        let value = self.value(0)?;
        if self.peek().is_some() { Err(self.error("unexpected text after the value")) } else { Ok(value) }
    }

    fn value(&mut self, depth: usize) -> Result<Json, String> {
        self.value_count += 1;
        match self.peek() {
            _ if self.value_count > JSON_VALUES_MAX => {
                Err(self.error(&format!("more than {JSON_VALUES_MAX} values")))
            }
            Some(b'[' | b'{') if depth == self.depth_max => {
                Err(self.error(&format!("nested more than {depth} levels deep")))
            }
            Some(b'[') => self.list(b']', |parser| parser.value(depth + 1)).map(Json::Array),
            Some(b'{') => self.list(b'}', |parser| parser.member(depth + 1)).map(without_repeats),
            Some(b'"') => self.string().map(Json::String),
            Some(b'-' | b'0'..=b'9') => self.number(),
            _ if self.skip("null") => Ok(Json::Null),
            _ if self.skip("true") => Ok(Json::Bool(true)),
            _ if self.skip("false") => Ok(Json::Bool(false)),
            _ => Err(self.error("expected a value")),
        }
    }

    fn list<T>(&mut self, end: u8, item: impl Fn(&mut Self) -> Result<T, String>) -> Result<Vec<T>, String> {
        let mut items = Vec::new();
        self.position += 1;
        while self.peek() != Some(end) {
            if !items.is_empty() && !self.skip(",") {
                return Err(self.error(&format!("expected `,` or `{}`", char::from(end))));
            }
            items.push(item(self)?);
        }
        self.position += 1;
        Ok(items)
    }

    fn member(&mut self, depth: usize) -> Result<(String, Json), String> {
        if self.peek() != Some(b'"') {
            return Err(self.error("expected a key in double quotes"));
        }
        let key = self.string()?;
        if self.peek() != Some(b':') {
            return Err(self.error("expected `:`"));
        }
        self.position += 1;
        Ok((key, self.value(depth)?))
    }

    fn string(&mut self) -> Result<String, String> {
        let mut text = String::new();
        self.position += 1;
        loop {
            text.push_str(self.take_while(|byte| !needs_escape(byte)));
            if self.skip("\"") {
                return Ok(text);
            }
            if !self.rest().starts_with('\\') {
                return Err(self.error("a string is not closed, or contains a control character"));
            }
            text.push(self.escape().ok_or_else(|| self.error("invalid escape"))?);
        }
    }

    fn escape(&mut self) -> Option<char> {
        let letter = self.rest().as_bytes().get(1)?;
        if let Some((_, plain)) = ESCAPES.iter().find(|(known, _)| known == letter) {
            self.position += 2;
            return Some(char::from(*plain));
        }
        let first = self.code_unit()?;
        char::from_u32(first.into()).or_else(|| char::decode_utf16([first, self.code_unit()?]).next()?.ok())
    }

    fn code_unit(&mut self) -> Option<u16> {
        let digits = self.rest().strip_prefix("\\u")?.get(..4).filter(|it| !it.starts_with('+'))?;
        self.position += 6;
        u16::from_str_radix(digits, 16).ok()
    }

    fn number(&mut self) -> Result<Json, String> {
        let start = self.position;
        self.skip("-");
        if !self.skip("0") {
            self.digits()?;
        }
        if self.skip(".") {
            self.digits()?;
        }
        if self.skip("e") || self.skip("E") {
            _ = self.skip("+") || self.skip("-");
            self.digits()?;
        }
        Ok(Json::Number(self.text[start..self.position].to_owned()))
    }

    fn digits(&mut self) -> Result<(), String> {
        let digits = self.take_while(|byte| byte.is_ascii_digit());
        if digits.is_empty() { Err(self.error("expected a digit")) } else { Ok(()) }
    }

    /// Advances to the next token, and returns its first byte.
    fn peek(&mut self) -> Option<u8> {
        loop {
            self.take_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
            if self.allows_comments && self.skip("//") {
                self.take_while(|byte| !matches!(byte, b'\n' | b'\r'));
            } else if self.allows_comments
                && let Some(length) = self.rest().strip_prefix("/*").and_then(|rest| rest.find("*/"))
            {
                self.position += length + 4;
            } else {
                return self.rest().bytes().next();
            }
        }
    }

    /// `is_taken` must treat all bytes outside ASCII alike.
    fn take_while(&mut self, is_taken: impl Fn(u8) -> bool) -> &'a str {
        let rest = self.rest();
        let length = rest.bytes().position(|byte| !is_taken(byte)).unwrap_or(rest.len());
        self.position += length;
        &rest[..length]
    }

    fn skip(&mut self, token: &str) -> bool {
        let is_next = self.rest().starts_with(token);
        self.position += if is_next { token.len() } else { 0 };
        is_next
    }

    fn rest(&self) -> &'a str {
        &self.text[self.position..]
    }

    fn error(&self, reason: &str) -> String {
        let before = &self.text[..self.position];
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|it| *it != '\n').count() + 1;
        format!("invalid JSON at line {line}, column {column}: {reason}")
    }
}

fn without_repeats(members: Vec<(String, Json)>) -> Json {
    let is_first = |index: usize| members[..index].iter().all(|(key, _)| *key != members[index].0);
    if members.len() <= SCANNED_KEYS_MAX && (0..members.len()).all(is_first) {
        return Json::Object(members);
    }
    let (mut unique, mut positions) = (Vec::new(), HashMap::new());
    for member in members {
        let position = *positions.entry(member.0.clone()).or_insert(unique.len());
        match unique.get_mut(position) {
            Some(earlier) => *earlier = member,
            None => unique.push(member),
        }
    }
    Json::Object(unique)
}

fn needs_escape(byte: u8) -> bool {
    byte < b' ' || byte == b'"' || byte == b'\\'
}

/// The letter after a backslash, and its meaning.
const ESCAPES: [(u8, u8); 8] =
    [(b'"', b'"'), (b'\\', b'\\'), (b'/', b'/'), (b'b', 8), (b'f', 12), (b'n', 10), (b'r', 13), (b't', 9)];
/// Up to here, comparing all pairs of keys is cheaper than hashing them.
const SCANNED_KEYS_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printing_keeps_order_and_digits() {
        for (text, printed) in [
            ("\u{feff}{ \"b\": 1.50,\r\n\"a\": [-0, 1e3, null] }", r#"{"b":1.50,"a":[-0,1e3,null]}"#),
            (r#"{"a":1,"b":true,"a":{}}"#, r#"{"a":{},"b":true}"#),
            (r#""\u00e9\/\ud83d\ude00\u001f\u000a\\""#, r#""é/😀\u001F\n\\""#),
            ("/* é */ [1, // é\n 2] //", "[1,2]"),
        ] {
            assert_eq!(Json::parse_with_comments(text, 2).unwrap().to_string(), printed);
        }
    }

    #[test]
    fn errors_name_their_position() {
        let error = Json::parse("[\n\"é\", [[]]]", 2).unwrap_err();
        assert_eq!(error, "invalid JSON at line 2, column 7: nested more than 2 levels deep");
    }

    #[test]
    fn every_edit_of_one_character_agrees_with_serde_json() {
        let sample = r#"{"a":[-0.5e-1,10,true,null,[]],"é":"\n\ud83d\ude00"}"#;
        let read = |text: &str| json::value(text.as_bytes()).ok();
        for (index, old) in sample.char_indices() {
            for new in "\"\\/,:[]{}+-.0eau \né".split("") {
                for end in [index, index + old.len_utf8()] {
                    let text = [&sample[..index], new, &sample[end..]].concat();
                    let ours = Json::parse(&text, 9).ok().map(|it| read(&it.to_string()).unwrap());
                    assert_eq!(ours, read(&text), "{text}");
                }
            }
        }
    }
}

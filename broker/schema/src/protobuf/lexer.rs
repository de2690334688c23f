//! The tokens of the Protobuf language, read on demand.

use super::ast::NAME_BYTES_MAX;
use crate::error::SchemaError;

#[derive(Clone)]
pub(super) struct Lexer<'a> {
    text: &'a str,
    /// Starts at a token, or is empty.
    rest: &'a str,
}

impl<'a> Lexer<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        let mut lexer = Self { text, rest: text };
        lexer.skip(0);
        lexer
    }

    /// The next identifier, number or other character. Empty at the end.
    pub(super) fn peek(&self) -> &'a str {
        let bytes = self.rest.as_bytes();
        let is_number = matches!(bytes, [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..]);
        let is_part = |at: &usize| match bytes[*at] {
            b'.' => is_number,
            b'+' | b'-' => is_number && matches!(bytes[at - 1], b'e' | b'E'),
            byte => byte.is_ascii_alphanumeric() || byte == b'_',
        };
        let first = self.rest.chars().next().map_or(0, char::len_utf8);
        &self.rest[..(0..bytes.len()).take_while(is_part).count().max(first)]
    }

    pub(super) fn peek_second(&self) -> &'a str {
        let mut ahead = self.clone();
        ahead.advance();
        ahead.peek()
    }

    pub(super) fn advance(&mut self) -> &'a str {
        let token = self.peek();
        self.skip(token.len());
        token
    }

    pub(super) fn accept(&mut self, token: &str) -> bool {
        let is_next = self.rest.starts_with(token) && self.peek() == token;
        if is_next {
            self.skip(token.len());
        }
        is_next
    }

    pub(super) fn require(&mut self, token: &str) -> Result<(), SchemaError> {
        if self.accept(token) { Ok(()) } else { Err(self.expected(&format!("\"{token}\""))) }
    }

    pub(super) fn identifier(&mut self) -> Result<String, SchemaError> {
        if !self.rest.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_') {
            return Err(self.expected("a name"));
        }
        self.check_length(self.peek())?;
        Ok(self.advance().to_owned())
    }

    pub(super) fn dotted_name(&mut self) -> Result<String, SchemaError> {
        let mut name = self.identifier()?;
        while self.accept(".") {
            name = name + "." + &self.identifier()?;
            self.check_length(&name)?;
        }
        Ok(name)
    }

    /// A dotted name that may also start with a dot.
    pub(super) fn type_name(&mut self) -> Result<String, SchemaError> {
        let root = if self.accept(".") { "." } else { "" };
        Ok(format!("{root}{}", self.dotted_name()?))
    }

    pub(super) fn integer(&mut self) -> Result<i32, SchemaError> {
        let sign = if self.accept("-") { -1 } else { 1 };
        let number = parse_integer(self.peek()).and_then(|it| i32::try_from(sign * i128::from(it)).ok());
        let number = number.ok_or_else(|| self.expected("a 32-bit integer"))?;
        self.advance();
        Ok(number)
    }

    /// A number or a name, with its sign.
    pub(super) fn literal(&mut self) -> Result<String, SchemaError> {
        let sign = if !self.accept("+") && self.accept("-") { "-" } else { "" };
        let is_number = parse_integer(self.peek()).is_some() || parse_float(self.peek()).is_some();
        Ok(sign.to_owned() + &if is_number { self.advance().to_owned() } else { self.dotted_name()? })
    }

    pub(super) fn is_at_string(&self) -> bool {
        self.rest.starts_with(['"', '\''])
    }

    /// Adjacent string literals, concatenated.
    pub(super) fn bytes(&mut self) -> Result<Vec<u8>, SchemaError> {
        if !self.is_at_string() {
            return Err(self.expected("a string"));
        }
        let mut value = Vec::new();
        while self.is_at_string() {
            let rest = unquote(self.rest.as_bytes(), &mut value);
            let rest =
                rest.ok_or_else(|| self.error("the string is not closed, or has an invalid escape"))?;
            self.skip(self.rest.len() - rest.len());
        }
        Ok(value)
    }

    pub(super) fn string(&mut self) -> Result<String, SchemaError> {
        String::from_utf8(self.bytes()?).map_err(|_| self.error("the string is not UTF-8"))
    }

    pub(super) fn expected(&self, what: &str) -> SchemaError {
        match self.peek() {
            "" => self.error(&format!("expected {what}, found the end of the text")),
            token => self.error(&format!("expected {what}, found {:?}", format!("{token:.40}"))),
        }
    }

    pub(super) fn error(&self, reason: &str) -> SchemaError {
        let before = &self.text[..self.text.len() - self.rest.len()];
        let column = before.chars().rev().take_while(|it| *it != '\n').count() + 1;
        SchemaError(format!("line {}, column {column}: {reason}", before.split('\n').count()))
    }

    fn check_length(&self, name: &str) -> Result<(), SchemaError> {
        if name.len() > NAME_BYTES_MAX {
            return Err(self.error(&format!("a name exceeds {NAME_BYTES_MAX} bytes")));
        }
        Ok(())
    }

    /// Skips `length` bytes, and then whitespace and comments.
    fn skip(&mut self, length: usize) {
        self.rest = self.rest[length..].trim_start();
        loop {
            let after_comment = match self.rest.split_at_checked(2) {
                Some(("//", rest)) => Some(rest.split_once('\n').unwrap_or_default()),
                Some(("/*", rest)) => rest.split_once("*/"),
                _ => None,
            };
            let Some((_, rest)) = after_comment else { return };
            self.rest = rest.trim_start();
        }
    }
}

/// Rewrites a number in its shortest decimal form. Any other literal is unchanged.
pub(super) fn decimal(literal: &str) -> String {
    let (sign, digits) = literal.strip_prefix('-').map_or(("", literal), |digits| ("-", digits));
    match (parse_integer(digits), parse_float(digits)) {
        (Some(integer), _) => format!("{sign}{integer}"),
        (None, Some(float)) => format!("{sign}{float:?}"),
        (None, None) => literal.to_owned(),
    }
}

/// Like [`decimal`], but `90.0` is `90`, because a descriptor does not distinguish them.
pub(super) fn normalized_number(literal: &str) -> String {
    let text = decimal(literal);
    text.strip_suffix(".0").filter(|it| it.parse::<i64>().is_ok()).unwrap_or(&text).to_owned()
}

fn parse_integer(token: &str) -> Option<u64> {
    match token.as_bytes() {
        [b'0', b'x' | b'X', ..] => u64::from_str_radix(&token[2..], 16).ok(),
        [b'0', ..] => u64::from_str_radix(token, 8).ok(),
        _ => token.parse().ok(),
    }
}

fn parse_float(token: &str) -> Option<f64> {
    let is_numeric = token.starts_with(|first: char| first.is_ascii_digit() || first == '.');
    token.strip_suffix(['f', 'F']).unwrap_or(token).parse().ok().filter(|_| is_numeric)
}

/// Appends the value of the string literal at the start of `rest`, and returns what follows it.
fn unquote<'a>(mut rest: &'a [u8], out: &mut Vec<u8>) -> Option<&'a [u8]> {
    let quote = *rest.split_off_first()?;
    loop {
        match *rest.split_off_first()? {
            byte if byte == quote => return Some(rest),
            b'\\' if matches!(rest, [b'0'..=b'7', ..]) => out.push(read_digits(&mut rest, 8, 3)? as u8),
            b'\\' => match *rest.split_off_first()? {
                b'x' | b'X' => out.push(read_digits(&mut rest, 16, 2)? as u8),
                b'u' => out.extend(read_utf16(&mut rest)?.to_string().bytes()),
                b'U' => out.extend(char::from_u32(read_digits(&mut rest, 16, 8)?)?.to_string().bytes()),
                other => {
                    out.push(ESCAPES.iter().find(|(letter, _)| *letter == other).map_or(other, |it| it.1))
                }
            },
            byte => out.push(byte),
        }
    }
}

fn read_utf16(rest: &mut &[u8]) -> Option<char> {
    let first = read_digits(rest, 16, 4)?;
    char::from_u32(first).or_else(|| {
        *rest = rest.strip_prefix(b"\\u")?;
        char::decode_utf16([first as u16, read_digits(rest, 16, 4)? as u16]).next()?.ok()
    })
}

fn read_digits(rest: &mut &[u8], radix: u32, count_max: usize) -> Option<u32> {
    let count = rest.iter().take(count_max).take_while(|it| char::from(**it).is_digit(radix)).count();
    u32::from_str_radix(str::from_utf8(rest.split_off(..count)?).ok()?, radix).ok()
}

/// The character after a backslash, and the byte that it stands for.
pub(super) const ESCAPES: [(u8, u8); 10] = [
    (b'a', 7),
    (b'b', 8),
    (b't', b'\t'),
    (b'n', b'\n'),
    (b'v', 11),
    (b'f', 12),
    (b'r', b'\r'),
    (b'"', b'"'),
    (b'\'', b'\''),
    (b'\\', b'\\'),
];

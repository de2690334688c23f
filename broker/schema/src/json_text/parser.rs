//! Checks the syntax of JSON text, and finds its tokens.

use super::strings::{ESCAPES, plain_prefix};
use crate::limits::JSON_VALUES_MAX;

#[derive(Clone, Copy)]
pub(super) struct Token {
    pub(super) start: u32,
    pub(super) end: u32,
    /// The index of the first token that is not inside this one.
    pub(super) next: u32,
    /// An array's items, an object's members, or a string's escapes.
    pub(super) count: u32,
}

pub(super) struct Parser<'a> {
    text: &'a str,
    position: usize,
    tokens: Vec<Token>,
    value_count: usize,
    depth_max: usize,
    allows_comments: bool,
}

/// The position of the error is the parser's.
type Outcome = Result<(), String>;

impl<'a> Parser<'a> {
    pub(super) fn new(text: &'a str, depth_max: usize, allows_comments: bool) -> Self {
        let tokens = Vec::with_capacity((text.len() / 8).min(1 << 12).next_power_of_two());
        Self { text, position: 0, tokens, value_count: 0, depth_max, allows_comments }
    }

    pub(super) fn run(mut self) -> Result<Vec<Token>, String> {
        if u32::try_from(self.text.len()).is_err() {
            return Err("the JSON exceeds 4 GiB".to_owned());
        }
        self.skip(json::text::BYTE_ORDER_MARK);
        let outcome = self.value(0).and_then(|()| match self.peek() {
            None => Ok(()),
            Some(_) => Err("unexpected text after the value".to_owned()),
        });
        outcome.map_err(|reason| describe_error(self.text, self.position, &reason))?;
        Ok(self.tokens)
    }

    fn value(&mut self, depth: usize) -> Outcome {
        self.value_count += 1;
        let (first, start) = (self.peek(), self.position);
        match first {
            _ if self.value_count > JSON_VALUES_MAX => {
                return Err(format!("more than {JSON_VALUES_MAX} values"));
            }
            Some(b'[' | b'{') if depth == self.depth_max => {
                return Err(format!("nested more than {depth} levels deep"));
            }
            Some(b'[') => return self.container(b']', depth + 1),
            Some(b'{') => return self.container(b'}', depth + 1),
            Some(b'"') => return self.string(),
            Some(b'-' | b'0'..=b'9') => self.number()?,
            _ if self.skip("null") || self.skip("true") || self.skip("false") => {}
            _ => return Err("expected a value".to_owned()),
        }
        self.push(start, 0);
        Ok(())
    }

    fn container(&mut self, closer: u8, depth: usize) -> Outcome {
        let (index, mut count) = (self.tokens.len(), 0);
        self.push(self.position, 0);
        self.position += 1;
        while self.peek() != Some(closer) {
            if count > 0 && !self.skip_byte(b',') {
                return Err(format!("expected `,` or `{}`", char::from(closer)));
            }
            if closer == b'}' {
                self.key()?;
            }
            self.value(depth)?;
            count += 1;
        }
        self.position += 1;
        let (end, next) = (self.position as u32, self.tokens.len() as u32);
        self.tokens[index] = Token { end, next, count, ..self.tokens[index] };
        Ok(())
    }

    fn key(&mut self) -> Outcome {
        if self.peek() != Some(b'"') {
            return Err("expected a key in double quotes".to_owned());
        }
        self.string()?;
        if self.peek() != Some(b':') {
            return Err("expected `:`".to_owned());
        }
        self.position += 1;
        Ok(())
    }

    #[inline]
    fn string(&mut self) -> Outcome {
        let (start, mut escapes) = (self.position, 0);
        self.position += 1;
        loop {
            self.position += plain_prefix(self.rest());
            self.position += match *self.rest() {
                [b'"', ..] => break,
                [b'\\', letter, ..] if ESCAPES.iter().any(|(known, _)| *known == letter) => 2,
                [b'\\', b'u', a, b, c, d, ..] if [a, b, c, d].iter().all(u8::is_ascii_hexdigit) => 6,
                [b'\\', ..] => return Err("invalid escape".to_owned()),
                _ => return Err("a string is not closed, or contains a control character".to_owned()),
            };
            escapes += 1;
        }
        self.position += 1;
        self.push(start, escapes);
        Ok(())
    }

    fn number(&mut self) -> Outcome {
        self.skip_byte(b'-');
        if !self.skip_byte(b'0') {
            self.digits()?;
        }
        if self.skip_byte(b'.') {
            self.digits()?;
        }
        if self.skip_byte(b'e') || self.skip_byte(b'E') {
            _ = self.skip_byte(b'+') || self.skip_byte(b'-');
            self.digits()?;
        }
        Ok(())
    }

    fn digits(&mut self) -> Outcome {
        let count = self.rest().iter().take_while(|it| it.is_ascii_digit()).count();
        self.position += count;
        if count == 0 { Err("expected a digit".to_owned()) } else { Ok(()) }
    }

    /// Advances to the next token, and returns its first byte.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.rest().first()? {
                b' ' | b'\t' | b'\n' | b'\r' => self.position += 1,
                b'/' if self.allows_comments && self.skip_comment() => {}
                byte => return Some(byte),
            }
        }
    }

    #[cold]
    fn skip_comment(&mut self) -> bool {
        let rest = &self.text[self.position..];
        let length = match rest.split_at_checked(2) {
            Some(("//", _)) => Some(rest.find(['\n', '\r']).unwrap_or(rest.len())),
            Some(("/*", inside)) => inside.find("*/").map(|length| length + 4),
            _ => None,
        };
        self.position += length.unwrap_or(0);
        length.is_some()
    }

    /// Adds a token that ends at the current position.
    #[inline]
    fn push(&mut self, start: usize, count: u32) {
        let next = self.tokens.len() as u32 + 1;
        self.tokens.push(Token { start: start as u32, end: self.position as u32, next, count });
    }

    #[inline]
    fn skip(&mut self, token: &str) -> bool {
        let is_next = self.rest().starts_with(token.as_bytes());
        self.position += if is_next { token.len() } else { 0 };
        is_next
    }

    #[inline]
    fn skip_byte(&mut self, byte: u8) -> bool {
        let is_next = self.rest().first() == Some(&byte);
        self.position += usize::from(is_next);
        is_next
    }

    #[inline]
    fn rest(&self) -> &'a [u8] {
        &self.text.as_bytes()[self.position..]
    }
}

pub(super) fn describe_error(text: &str, position: usize, reason: &str) -> String {
    let before = &text[..position];
    let line = before.matches('\n').count() + 1;
    let column = before.chars().rev().take_while(|it| *it != '\n').count() + 1;
    format!("invalid JSON at line {line}, column {column}: {reason}")
}

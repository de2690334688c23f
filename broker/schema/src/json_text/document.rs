//! JSON text with an index of its tokens. It takes 16 bytes for each key and value, where a tree takes up to
//! several hundred.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt::{self, Write};
use std::iter::successors;

use super::parser::{Parser, Token, describe_error};
use super::strings::{Quoted, unescape};

pub struct Document<'a> {
    text: &'a str,
    /// In the order of the text, so a container precedes its contents, and a key its value.
    tokens: Vec<Token>,
}

/// A key or a value. Displays as compact JSON.
#[derive(Clone, Copy)]
pub struct Item<'a> {
    document: &'a Document<'a>,
    index: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

impl<'a> Document<'a> {
    /// Skips a byte order mark. An error names the line and the column.
    pub fn parse(text: &'a str, depth_max: usize) -> Result<Self, String> {
        Ok(Self { text, tokens: Parser::new(text, depth_max, false).run()? })
    }

    /// Also skips `/* */` and `//` comments.
    pub(crate) fn parse_with_comments(text: &'a str, depth_max: usize) -> Result<Self, String> {
        Ok(Self { text, tokens: Parser::new(text, depth_max, true).run()? })
    }

    pub fn root(&self) -> Item<'_> {
        Item { document: self, index: 0 }
    }

    pub(crate) fn object_count(&self) -> usize {
        self.tokens.iter().filter(|it| self.text.as_bytes()[it.start as usize] == b'{').count()
    }
}

impl<'a> Item<'a> {
    #[inline]
    pub fn kind(self) -> Kind {
        match self.document.text.as_bytes()[self.token().start as usize] {
            b'n' => Kind::Null,
            b't' | b'f' => Kind::Boolean,
            b'"' => Kind::String,
            b'[' => Kind::Array,
            b'{' => Kind::Object,
            _ => Kind::Number,
        }
    }

    /// Identifies the item within its document.
    pub(crate) fn index(self) -> u32 {
        self.index
    }

    /// As written.
    #[inline]
    pub fn text(self) -> &'a str {
        &self.document.text[self.token().start as usize..self.token().end as usize]
    }

    /// The items of an array, or the members of an object including repeated keys.
    pub(crate) fn child_count(self) -> usize {
        if matches!(self.kind(), Kind::Array | Kind::Object) { self.token().count as usize } else { 0 }
    }

    /// This item, and all keys and values within it.
    pub(crate) fn token_count(self) -> usize {
        (self.token().next - self.index) as usize
    }

    pub(crate) fn contains(self, other: Self) -> bool {
        (self.index..self.token().next).contains(&other.index)
    }

    /// The text of a key or of another string, in which half a surrogate pair is U+FFFD.
    #[inline]
    pub fn string(self) -> Cow<'a, str> {
        self.unescaped().unwrap_or_else(Cow::Owned)
    }

    /// Like [`Self::string`], but refuses half a surrogate pair.
    pub(crate) fn exact_string(self) -> Result<Cow<'a, str>, String> {
        let start = self.token().start as usize;
        self.unescaped().map_err(|_| describe_error(self.document.text, start, "invalid escape"))
    }

    /// The items of an array, or the values of an object.
    pub fn children(self) -> impl Iterator<Item = Self> {
        let key_tokens = u32::from(self.kind() == Kind::Object);
        let at = move |index: u32| {
            (index < self.token().next).then_some(Self { index: index + key_tokens, ..self })
        };
        successors(at(self.index + 1), move |it| at(it.token().next))
    }

    /// The keys and values of an object, including repeated keys.
    pub fn members(self) -> impl Iterator<Item = (Self, Self)> {
        assert_eq!(self.kind(), Kind::Object);
        self.children().map(|value| (Self { index: value.index - 1, ..value }, value))
    }

    /// Like [`Self::members`], but a repeated key has its first position and its last value.
    pub(crate) fn unique_members(self) -> Vec<(Self, Self)> {
        let mut unique: Vec<(Self, Self)> = Vec::with_capacity(self.child_count());
        let is_scanned =
            self.child_count() <= SCANNED_KEYS_MAX && self.members().all(|it| !it.0.has_escapes());
        let mut positions = HashMap::with_capacity(if is_scanned { 0 } else { self.child_count() });
        for (key, value) in self.members() {
            let earlier = if is_scanned {
                unique.iter().position(|(it, _)| it.text() == key.text())
            } else {
                Some(*positions.entry(key.string()).or_insert(unique.len()))
            };
            match earlier.and_then(|it| unique.get_mut(it)) {
                Some(member) => member.1 = value,
                None => unique.push((key, value)),
            }
        }
        unique
    }

    #[inline]
    fn unescaped(self) -> Result<Cow<'a, str>, String> {
        assert_eq!(self.kind(), Kind::String);
        let Token { start, end, .. } = *self.token();
        let inside = &self.document.text[start as usize + 1..end as usize - 1];
        if self.has_escapes() { unescape(inside).map(Cow::Owned) } else { Ok(inside.into()) }
    }

    fn has_escapes(self) -> bool {
        self.token().count > 0
    }

    #[inline]
    fn token(self) -> &'a Token {
        &self.document.tokens[self.index as usize]
    }
}

impl fmt::Display for Item<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = |index| if index == 0 { "" } else { "," };
        match self.kind() {
            Kind::Array => {
                f.write_char('[')?;
                for (index, item) in self.children().enumerate() {
                    f.write_str(separator(index)).and_then(|()| item.fmt(f))?;
                }
                f.write_char(']')
            }
            Kind::Object => {
                f.write_char('{')?;
                for (index, (key, value)) in self.unique_members().into_iter().enumerate() {
                    f.write_str(separator(index)).and_then(|()| key.fmt(f))?;
                    f.write_char(':').and_then(|()| value.fmt(f))?;
                }
                f.write_char('}')
            }
            Kind::String if self.has_escapes() => match self.unescaped() {
                Ok(text) => Quoted(&text).fmt(f),
                Err(_) => f.write_str(self.text()),
            },
            _ => f.write_str(self.text()),
        }
    }
}

/// Up to here, comparing all pairs of keys is cheaper than hashing them.
const SCANNED_KEYS_MAX: usize = 32;

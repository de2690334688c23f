//! JSON that keeps the order of keys and the digits of numbers, both of which are part of a schema's
//! identity. `serde_json` can do that only through features that would change it for the whole binary.
//!
//! A [`Document`] indexes a text, which suits payloads. `Json` is a tree that owns its values.

mod document;
mod parser;
mod strings;

use std::fmt::{self, Write};

pub use document::{Document, Item, Kind};
pub use strings::Quoted;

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
    pub(crate) fn parse(text: &str, depth_max: usize) -> Result<Self, String> {
        Self::of(Document::parse(text, depth_max)?.root())
    }

    /// Fails if a string has half a surrogate pair. Allocates no spare capacity.
    pub(crate) fn of(item: Item<'_>) -> Result<Self, String> {
        Ok(match item.kind() {
            Kind::Null => Self::Null,
            Kind::Boolean => Self::Bool(item.text() == "true"),
            Kind::Number => Self::Number(item.text().to_owned()),
            Kind::String => Self::String(item.exact_string()?.into_owned()),
            Kind::Array => {
                let mut items = Vec::with_capacity(item.child_count());
                item.children().try_for_each(|it| Self::of(it).map(|it| items.push(it)))?;
                Self::Array(items)
            }
            Kind::Object => {
                let mut members = Vec::with_capacity(item.child_count());
                for (key, value) in item.unique_members() {
                    members.push((key.exact_string()?.into_owned(), Self::of(value)?));
                }
                Self::Object(members)
            }
        })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printing_keeps_order_and_digits() {
        for (text, printed) in [
            ("\u{feff}{ \"b\": 1.50,\r\n\"a\": [-0, 1e3, null] }", r#"{"b":1.50,"a":[-0,1e3,null]}"#),
            (r#"{"a":1,"b":true,"a":{}}"#, r#"{"a":{},"b":true}"#),
            (r#"{"a":1,"\u0061":2}"#, r#"{"a":2}"#),
            (r#""\u00e9\/\ud83d\ude00\u001f\u000a\\""#, r#""é/😀\u001F\n\\""#),
            ("/* é */ [1, // é\n 2] //", "[1,2]"),
        ] {
            let document = Document::parse_with_comments(text, 2).unwrap();
            assert_eq!(document.root().to_string(), printed);
            assert_eq!(Json::of(document.root()).unwrap().to_string(), printed);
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

//! Compares a decoded message with Kafka's JSON form of it, by parsing its `Debug` output, which names every
//! field.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value as Json;

/// A value parsed from `{:?}` output.
#[derive(Debug, PartialEq)]
pub(crate) enum DebugValue {
    /// Numbers, booleans, uuids, `None`.
    Word(String),
    Text(String),
    Bytes(Vec<u8>),
    List(Vec<Self>),
    Struct(Vec<(String, Self)>),
}

impl DebugValue {
    pub(crate) fn parse(text: &str) -> Self {
        let mut parser = Parser { rest: text };
        let parsed = parser.value();
        assert_eq!(parser.rest, "", "unparsed remainder of {text}");
        parsed
    }

    /// Returns an error that locates the first difference from Kafka's JSON. Fields absent from the JSON are
    /// not compared.
    pub(crate) fn compare(&self, json: &Json, place: &str) -> Result<(), String> {
        let differ = || Err(format!("{place}: {self:?} is not {json}"));
        match (self, json) {
            (Self::Word(word), Json::Null) if word == "None" => Ok(()),
            (Self::Word(word), Json::Bool(expected)) if *word == expected.to_string() => Ok(()),
            (Self::Word(word), Json::Number(expected)) if same_number(word, expected) => Ok(()),
            (Self::Word(word) | Self::Text(word), Json::String(expected)) if word == expected => Ok(()),
            (Self::Bytes(bytes), Json::String(expected)) if BASE64_STANDARD.encode(bytes) == *expected => {
                Ok(())
            }
            (Self::List(list), Json::Array(expected)) if list.len() == expected.len() => {
                let mut pairs = list.iter().zip(expected).enumerate();
                pairs.try_for_each(|(at, (value, expected))| {
                    value.compare(expected, &format!("{place}[{at}]"))
                })
            }
            (Self::Struct(fields), Json::Object(expected)) => {
                expected.iter().try_for_each(|(key, json)| compare_field(fields, key, json, place))
            }
            (Self::Word(_), Json::Object(expected)) if expected.is_empty() => Ok(()),
            _ => differ(),
        }
    }
}

fn compare_field(fields: &[(String, DebugValue)], key: &str, json: &Json, place: &str) -> Result<(), String> {
    let find = |key: &str| {
        let name = protocol_generator::snake_case(&format!("{}{}", key[..1].to_uppercase(), &key[1..]));
        fields.iter().find(|field| field.0 == name).map(|field| &field.1)
    };
    let place = format!("{place}.{key}");
    match (find(key), key.strip_suffix("SizeInBytes").and_then(find)) {
        (Some(field), _) => field.compare(json, &place),
        // The JSON form has only the size of a records field.
        (None, Some(DebugValue::Bytes(bytes))) if json.as_u64() == Some(bytes.len() as u64) => Ok(()),
        _ => Err(format!("{place}: no such field")),
    }
}

fn same_number(word: &str, expected: &serde_json::Number) -> bool {
    if expected.is_f64() { word.parse().ok() == expected.as_f64() } else { word == expected.to_string() }
}

struct Parser<'a> {
    rest: &'a str,
}

impl Parser<'_> {
    fn eat(&mut self, token: &str) -> bool {
        let rest = self.rest.strip_prefix(token);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn value(&mut self) -> DebugValue {
        if self.eat("Some(") {
            let inner = self.value();
            assert!(self.eat(")"), "{}", self.rest);
            return inner;
        }
        if self.eat("[") {
            return DebugValue::List(self.until("]", Self::value));
        }
        if self.eat("b\"") {
            return DebugValue::Bytes(self.quoted());
        }
        if self.eat("\"") {
            return DebugValue::Text(String::from_utf8(self.quoted()).unwrap());
        }
        let end = self.rest.find([' ', ',', ')', ']']).unwrap_or(self.rest.len());
        let (word, rest) = self.rest.split_at(end);
        self.rest = rest;
        if !self.eat(" { ") {
            return DebugValue::Word(word.to_owned());
        }
        DebugValue::Struct(self.until(" }", |parser| {
            let (name, rest) = parser.rest.split_once(": ").unwrap();
            parser.rest = rest;
            (name.to_owned(), parser.value())
        }))
    }

    fn until<T>(&mut self, end: &str, mut element: impl FnMut(&mut Self) -> T) -> Vec<T> {
        let mut elements = Vec::new();
        while !self.eat(end) {
            assert!(elements.is_empty() || self.eat(", "), "{}", self.rest);
            elements.push(element(self));
        }
        elements
    }

    /// Parses the content of a string or byte string, up to its closing quote.
    fn quoted(&mut self) -> Vec<u8> {
        let mut out = Vec::new();
        loop {
            let mut chars = self.rest.chars();
            let char = chars.next().unwrap();
            let escaped = if char == '\\' { chars.next() } else { None };
            self.rest = chars.as_str();
            match (char, escaped) {
                ('"', _) => return out,
                (_, None) => out.extend(char.to_string().bytes()),
                (_, Some('n')) => out.push(b'\n'),
                (_, Some('r')) => out.push(b'\r'),
                (_, Some('t')) => out.push(b'\t'),
                (_, Some('0')) => out.push(0),
                (_, Some('x')) => {
                    let (hex, rest) = self.rest.split_at(2);
                    out.push(u8::from_str_radix(hex, 16).unwrap());
                    self.rest = rest;
                }
                (_, Some('u')) => {
                    let (hex, rest) = self.rest[1..].split_once('}').unwrap();
                    let char = char::from_u32(u32::from_str_radix(hex, 16).unwrap()).unwrap();
                    out.extend(char.to_string().bytes());
                    self.rest = rest;
                }
                (_, Some(other)) => out.extend(other.to_string().bytes()),
            }
        }
    }
}

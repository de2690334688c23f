//! Parses the text form of Kafka's message definitions. Blank lines separate messages, and each nesting level
//! is indented by two spaces:
//!
//! ```text
//! message NAME type=T [key=N] versions=V flexible=V [listeners=a,b] [latestVersionUnstable] [deprecated=V]
//!   FIELD TYPE versions=V [nullable=V] [tag=N tagged=V] [flexible=V] [default=D]
//!              [mapKey] [ignorable] [zeroCopy] [entity=E] [bare] [boolMarker]
//!     NESTED_FIELD ...
//!   struct NAME versions=V          a structure that several fields of the message share
//!     FIELD ...
//! ```
//!
//! `[]T` is an array. A version range is `3-13`, `9+`, `0` or `none`; `9+` ends at the message's newest
//! version. A default that is empty or contains white space or quotes is written as a JSON string.
//!
//! `default=null` corresponds to the string "null" in Kafka's definition. Kafka treats a JSON null there as
//! no default at all: the field starts out empty, and null must be encoded explicitly.
//!
//! Millstream's tagged fields also use layouts that Kafka lacks: `uint8`, the unsigned `varlong`, and two
//! attributes. The structure of a `bare` field does not end with tagged fields. Under a tag it has no presence
//! marker either, because it is null if the tag is absent. `boolMarker` makes a presence marker 0 or 1.

use std::collections::BTreeMap;

/// An inclusive range of versions; empty if `last` is less than `first`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Versions {
    pub(crate) first: i16,
    pub(crate) last: i16,
}

impl Versions {
    pub(crate) const NONE: Self = Self { first: 0, last: -1 };

    pub(crate) fn is_empty(self) -> bool {
        self.last < self.first
    }

    pub(crate) fn intersect(self, other: Self) -> Self {
        let both = Self { first: self.first.max(other.first), last: self.last.min(other.last) };
        if both.is_empty() { Self::NONE } else { both }
    }

    /// The smallest range that contains both ranges.
    fn hull(self, other: Self) -> Self {
        match (self.is_empty(), other.is_empty()) {
            (true, _) => other,
            (_, true) => self,
            _ => Self { first: self.first.min(other.first), last: self.last.max(other.last) },
        }
    }

    pub(crate) fn contains(self, version: i16) -> bool {
        (self.first..=self.last).contains(&version)
    }

    fn parse(text: &str) -> Result<Self, String> {
        let number = |text: &str| text.parse::<i16>().map_err(|_| format!("not a version: {text}"));
        if text == "none" {
            return Ok(Self::NONE);
        }
        if let Some(first) = text.strip_suffix('+') {
            return Ok(Self { first: number(first)?, last: i16::MAX });
        }
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        Ok(Self { first: number(first)?, last: number(last)? })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Base {
    Bool,
    /// An integer or float, by its Rust name, which is also its name in Reader and Writer.
    Number(&'static str),
    Varlong,
    Uuid,
    String,
    /// Also used for record batches, which are parsed elsewhere.
    Bytes,
    Struct(String),
}

#[derive(Debug)]
pub(crate) struct Field {
    pub(crate) name: String,
    pub(crate) base: Base,
    pub(crate) is_array: bool,
    pub(crate) versions: Versions,
    pub(crate) nullable: Versions,
    pub(crate) tag: Option<u32>,
    /// The field's own flexible versions, if they override the message's.
    pub(crate) flexible: Option<Versions>,
    pub(crate) default: Option<String>,
    pub(crate) ignorable: bool,
    pub(crate) is_bare: bool,
    /// Whether a nullable struct starts with 0 or 1, instead of -1 or 1.
    pub(crate) has_bool_marker: bool,
}

#[derive(Debug)]
pub(crate) struct Struct {
    pub(crate) name: String,
    pub(crate) fields: Vec<Field>,
    /// The versions in which any field refers to this struct.
    pub(crate) versions: Versions,
}

#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) name: String,
    pub(crate) file: String,
    pub(crate) key: Option<i16>,
    pub(crate) versions: Versions,
    pub(crate) flexible: Versions,
    /// All structs of the message, starting with the message itself.
    pub(crate) structs: Vec<Struct>,
}

impl Message {
    pub(crate) fn is_bare(&self, s: &Struct) -> bool {
        let mut fields = self.structs.iter().flat_map(|parent| &parent.fields);
        fields.any(|field| field.is_bare && matches!(&field.base, Base::Struct(name) if *name == s.name))
    }

    pub(crate) fn find(&self, name: &str) -> &Struct {
        self.structs
            .iter()
            .find(|s| s.name == name)
            .expect("every reference was resolved when the schema was read")
    }
}

pub(crate) fn parse(file: &str, text: &str) -> Result<Vec<Message>, String> {
    let is_comment = |line: &&str| line.trim_start().starts_with('#');
    let text = text.lines().filter(|line| !is_comment(line)).collect::<Vec<_>>().join("\n");
    let blocks = text.split("\n\n").filter(|block| !block.trim().is_empty());
    blocks.map(|block| message(file, block).map_err(|e| format!("{file}: {e} in\n{block}"))).collect()
}

fn message(file: &str, block: &str) -> Result<Message, String> {
    let mut lines = block.trim_end().lines();
    let words: Vec<&str> = lines.next().unwrap_or_default().split_whitespace().collect();
    let ["message", name, attributes @ ..] = words.as_slice() else {
        return Err("the block does not start with a `message` line".to_owned());
    };
    let attributes = attributes_of(attributes);
    let versions = |key: &str| Versions::parse(attributes.get(key).ok_or(format!("{name} has no {key}"))?);
    let mut message = Message {
        name: (*name).to_owned(),
        file: file.to_owned(),
        key: attributes.get("key").map(|key| key.parse()).transpose().map_err(|_| "invalid API key")?,
        versions: versions("versions")?,
        flexible: versions("flexible")?,
        structs: vec![Struct { name: (*name).to_owned(), fields: Vec::new(), versions: Versions::NONE }],
    };
    read_fields(&mut message, lines)?;
    if !message.flexible.is_empty() && message.flexible.last != i16::MAX {
        return Err("flexible versions end before the newest version".to_owned());
    }
    message.structs[0].versions = message.versions;
    propagate_versions(&mut message, 0, 0)?;
    message.structs.retain(|s| !s.versions.is_empty());
    for s in &mut message.structs {
        s.fields.iter_mut().for_each(|field| field.versions = field.versions.intersect(s.versions));
        s.fields.retain(|field| !field.versions.is_empty());
    }
    Ok(message)
}

fn read_fields<'a>(message: &mut Message, lines: impl Iterator<Item = &'a str>) -> Result<(), String> {
    // The struct that receives the fields at each nesting depth.
    let mut open: Vec<usize> = vec![0];
    for line in lines {
        let depth = (line.len() - line.trim_start().len()) / 2;
        if depth == 0 || depth > open.len() {
            return Err(format!("wrong indentation: {line}"));
        }
        open.truncate(depth);
        let words: Vec<&str> = line.split_whitespace().collect();
        if let ["struct", name, ..] = words.as_slice() {
            open.push(define(message, name)?);
            continue;
        }
        let field = field(line)?;
        if let Base::Struct(name) = &field.base {
            // The struct's fields may be on the next, deeper lines; otherwise it is defined elsewhere.
            let existing = message.structs.iter().position(|s| s.name == *name);
            let at = existing.map_or_else(|| define(message, name), Ok)?;
            open.push(at);
        }
        message.structs[open[depth - 1]].fields.push(field);
    }
    match message.structs[1..].iter().find(|s| s.fields.is_empty() && !message.is_bare(s)) {
        Some(empty) => Err(format!("struct {} has no fields", empty.name)),
        None => Ok(()),
    }
}

fn define(message: &mut Message, name: &str) -> Result<usize, String> {
    let at = message.structs.iter().position(|s| s.name == name);
    match at {
        Some(at) if !message.structs[at].fields.is_empty() => Err(format!("struct {name} is defined twice")),
        Some(at) => Ok(at),
        None => {
            message.structs.push(Struct {
                name: name.to_owned(),
                fields: Vec::new(),
                versions: Versions::NONE,
            });
            Ok(message.structs.len() - 1)
        }
    }
}

/// Computes the versions in which each struct is used, from the versions of the fields that refer to it.
fn propagate_versions(message: &mut Message, at: usize, depth: usize) -> Result<(), String> {
    // Decoding recurses as deeply as the schema nests, so the nesting must be bounded.
    if depth > 16 {
        return Err(format!("struct {} contains itself", message.structs[at].name));
    }
    let within = message.structs[at].versions;
    let inner = message.structs[at].fields.iter().filter_map(|field| match &field.base {
        Base::Struct(name) => Some((name.clone(), field.versions.intersect(within))),
        _ => None,
    });
    for (name, versions) in inner.collect::<Vec<_>>() {
        let found = message.structs.iter().position(|s| s.name == name);
        let found = found.ok_or(format!("unknown struct {name}"))?;
        message.structs[found].versions = message.structs[found].versions.hull(versions);
        propagate_versions(message, found, depth + 1)?;
    }
    Ok(())
}

fn field(line: &str) -> Result<Field, String> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [name, kind, attributes @ ..] = words.as_slice() else { return Err(format!("not a field: {line}")) };
    let attributes = attributes_of(attributes);
    let versions = |key: &str| attributes.get(key).map(|text| Versions::parse(text)).transpose();
    let present = versions("versions")?.ok_or(format!("{name} has no versions"))?;
    let tag =
        attributes.get("tag").map(|tag| tag.parse()).transpose().map_err(|_| format!("bad tag: {line}"))?;
    if tag.is_some() && versions("tagged")? != Some(present) {
        return Err(format!("{name} is tagged in some of its versions only"));
    }
    let element = kind.strip_prefix("[]").unwrap_or(kind);
    Ok(Field {
        name: (*name).to_owned(),
        base: base(element)?,
        is_array: element.len() < kind.len(),
        versions: present,
        nullable: versions("nullable")?.unwrap_or(Versions::NONE),
        tag,
        flexible: versions("flexible")?,
        default: attributes.get("default").map(|text| unquoted(text)).transpose()?,
        ignorable: attributes.contains_key("ignorable"),
        is_bare: attributes.contains_key("bare"),
        has_bool_marker: tag.is_some() || attributes.contains_key("boolMarker"),
    })
}

fn base(name: &str) -> Result<Base, String> {
    Ok(match name {
        "bool" => Base::Bool,
        "int8" => Base::Number("i8"),
        "uint8" => Base::Number("u8"),
        "int16" => Base::Number("i16"),
        "uint16" => Base::Number("u16"),
        "int32" => Base::Number("i32"),
        "uint32" => Base::Number("u32"),
        "int64" => Base::Number("i64"),
        "float64" => Base::Number("f64"),
        "varlong" => Base::Varlong,
        "uuid" => Base::Uuid,
        "string" => Base::String,
        "bytes" | "records" => Base::Bytes,
        name if name.starts_with(char::is_uppercase) => Base::Struct(name.to_owned()),
        name => return Err(format!("unknown type {name}")),
    })
}

fn attributes_of<'a>(words: &[&'a str]) -> BTreeMap<&'a str, &'a str> {
    words.iter().map(|word| word.split_once('=').unwrap_or((*word, ""))).collect()
}

fn unquoted(text: &str) -> Result<String, String> {
    match text.strip_prefix('"').map(|rest| rest.strip_suffix('"')) {
        None => Ok(text.to_owned()),
        Some(Some(inner)) if !inner.contains(['\\', '"']) => Ok(inner.to_owned()),
        Some(_) => Err(format!("escapes in a default are not supported: {text}")),
    }
}

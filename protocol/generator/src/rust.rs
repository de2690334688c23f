//! Emits Rust: each message's module, and a macro that lists the messages.

mod decode;
mod encode;
mod errors;
mod structs;

use std::fmt::Write;

use crate::schema::{Base, Field, Message, Struct, Versions};

pub(crate) fn module(message: &Message) -> Result<String, String> {
    let mut out = String::new();
    let key = message.key.map(|key| format!(" (key {key})")).unwrap_or_default();
    let flexible = match message.flexible {
        none if none.is_empty() => "never flexible".to_owned(),
        from => format!("flexible from {}", from.first),
    };
    let versions = range_in_words(message.versions);
    let (name, module) = (&message.name, snake_case(&message.name));
    line(&mut out, 0, &format!("pub use {module}::{name};"));
    line(&mut out, 0, &format!("/// {name}{key}, {versions}, {flexible}. From {}.", message.file));
    line(&mut out, 0, &format!("pub mod {module} {{"));
    out.push_str("use crate::message::parts::*;\n");
    for s in &message.structs {
        out.push('\n');
        structs::print(&mut out, message, s)?;
        out.push('\n');
        if s.name == message.name {
            message_impl(&mut out, message, s)?;
        } else {
            line(&mut out, 0, &format!("impl {} {{", s.name));
            decode::print(&mut out, message, s, "pub(super) fn read");
            out.push('\n');
            encode::print(&mut out, message, s, "pub(super) fn write")?;
            out.push_str("}\n");
        }
    }
    Ok(out + "}\n\n")
}

fn message_impl(out: &mut String, message: &Message, s: &Struct) -> Result<(), String> {
    let Versions { first, last } = message.versions;
    let flexible = (!message.flexible.is_empty()).then_some(message.flexible.first);
    line(out, 0, &format!("impl Message for {} {{", s.name));
    line(out, 1, &format!("const NAME: &'static str = \"{}\";", s.name));
    line(out, 1, &format!("const KEY: Option<i16> = {:?};", message.key));
    line(out, 1, &format!("const VERSIONS: RangeInclusive<i16> = {first}..={last};"));
    line(out, 1, &format!("const FLEXIBLE_FROM: Option<i16> = {flexible:?};"));
    out.push('\n');
    decode::print(out, message, s, "fn decode");
    out.push('\n');
    encode::print(out, message, s, "fn encode")?;
    errors::print(out, message, s);
    out.push_str("}\n");
    Ok(())
}

pub(crate) fn list_macro(messages: &[Message]) -> String {
    let mut out =
        "/// Calls the generic function `$visit` for every message, and returns an array of the results.\n"
            .to_owned();
    line(&mut out, 0, "#[macro_export]");
    line(&mut out, 0, "macro_rules! map_messages { ($visit:ident) => { [");
    for message in messages {
        line(&mut out, 1, &format!("$visit::<$crate::{}>(),", message.name));
    }
    out + "] } }\n"
}

/// `MemberIdOrNull` becomes `member_id_or_null`, `KRaftVersion` becomes `kraft_version`.
pub fn snake_case(name: &str) -> String {
    let mut out = String::new();
    let name = name.replace("KRaft", "Kraft");
    let mut before_is_upper = true;
    for char in name.chars() {
        if char.is_uppercase() && !before_is_upper {
            out.push('_');
        }
        before_is_upper = char.is_uppercase();
        out.extend(char.to_lowercase());
    }
    out
}

fn field_name(field: &Field) -> String {
    match snake_case(&field.name).as_str() {
        keyword @ ("type" | "match" | "ref" | "move" | "use" | "in" | "where" | "enum" | "struct"
        | "loop" | "mod") => {
            format!("r#{keyword}")
        }
        name => name.to_owned(),
    }
}

/// Returns the expression that tests whether `version` is in `range`, given that it is in `within`; `None` if
/// it always is.
fn condition(range: Versions, within: Versions) -> Option<String> {
    let range = range.intersect(within);
    match (range.first > within.first, range.last < within.last) {
        (false, false) => None,
        (true, false) => Some(format!("version >= {}", range.first)),
        (false, true) => Some(format!("version <= {}", range.last)),
        (true, true) if range.first == range.last => Some(format!("version == {}", range.first)),
        (true, true) => Some(format!("({}..={}).contains(&version)", range.first, range.last)),
    }
}

/// The negation of `condition`; `None` if `version` is always in `range`.
fn condition_not(range: Versions, within: Versions) -> Option<String> {
    let is_in = condition(range, within)?;
    Some(match is_in.strip_prefix("version ").and_then(|test| test.split_once(' ')) {
        Some((">=", first)) => format!("version < {first}"),
        Some(("<=", last)) => format!("version > {last}"),
        Some((_, only)) => format!("version != {only}"),
        None => format!("!{is_in}"),
    })
}

/// Returns the expression for whether the version is flexible, in code that handles the versions `within`.
fn flexible_in(message: &Message, field: Option<&Field>, within: Versions) -> &'static str {
    let flexible = field.and_then(|field| field.flexible).unwrap_or(message.flexible);
    match condition(flexible, within) {
        _ if flexible.intersect(within).is_empty() => "false",
        None => "true",
        Some(_) => "flexible",
    }
}

/// Whether `code` uses the parameter `version`, as opposed to a field or the suffix of a longer name.
fn uses_version(code: &str) -> bool {
    code.match_indices("version").any(|(at, _)| code[..at].ends_with([' ', '(', '&']))
}

fn range_in_words(versions: Versions) -> String {
    match versions {
        Versions { first, last } if first == last => format!("version {first}"),
        Versions { first, last } => format!("versions {first}-{last}"),
    }
}

fn line(out: &mut String, depth: usize, text: &str) {
    writeln!(out, "{:1$}{text}", "", depth * 4).expect("writing to a String cannot fail");
}

/// The minimum encoded size of a struct, over all versions that use it.
fn bytes_min(message: &Message, s: &Struct) -> usize {
    let Versions { first, last } = s.versions;
    (first..=last).map(|version| struct_bytes(message, s, version)).min().unwrap_or(0)
}

fn struct_bytes(message: &Message, s: &Struct, version: i16) -> usize {
    let flexible = message.flexible.contains(version);
    let present = s.fields.iter().filter(|field| field.versions.contains(version) && field.tag.is_none());
    present.map(|field| field_bytes(message, field, version, flexible)).sum::<usize>()
        + usize::from(flexible && !message.is_bare(s))
}

fn field_bytes(message: &Message, field: &Field, version: i16, flexible: bool) -> usize {
    if field.is_array {
        return if flexible { 1 } else { 4 };
    }
    match &field.base {
        Base::String => {
            if flexible {
                1
            } else {
                2
            }
        }
        Base::Bytes => {
            if flexible {
                1
            } else {
                4
            }
        }
        Base::Struct(_) if field.nullable.contains(version) => 1,
        Base::Struct(name) => struct_bytes(message, message.find(name), version),
        fixed => fixed_bytes(fixed),
    }
}

fn fixed_bytes(base: &Base) -> usize {
    match base {
        Base::Bool | Base::Varlong | Base::Number("i8" | "u8") => 1,
        Base::Number("i16" | "u16") => 2,
        Base::Number("i32" | "u32") => 4,
        Base::Uuid => 16,
        _ => 8,
    }
}

/// The minimum encoded size of an array element.
fn element_bytes_min(message: &Message, base: &Base, flexible: &str) -> usize {
    match base {
        Base::Struct(name) => bytes_min(message, message.find(name)).max(1),
        Base::String | Base::Bytes => {
            if flexible == "false" {
                2
            } else {
                1
            }
        }
        fixed => fixed_bytes(fixed),
    }
}

//! The grammar of options, whose values are in Protobuf's text format.

use crate::error::SchemaError;
use crate::protobuf::ast::{Assignment, NESTING_MAX, OptionName, Reference, Value};
use crate::protobuf::lexer::Lexer;

/// `option name = value;`
pub(super) fn statement(lexer: &mut Lexer<'_>) -> Result<Assignment, SchemaError> {
    lexer.require("option")?;
    let option = assignment(lexer)?;
    lexer.require(";")?;
    Ok(option)
}

/// `[name = value, ...]`, if present.
pub(super) fn bracketed(lexer: &mut Lexer<'_>) -> Result<Vec<Assignment>, SchemaError> {
    if lexer.accept("[") { list(lexer, assignment) } else { Ok(Vec::new()) }
}

/// The fields of a message value, up to the token `end`.
pub(super) fn entries(
    lexer: &mut Lexer<'_>,
    end: &str,
    depth: usize,
) -> Result<Vec<(String, Value)>, SchemaError> {
    let mut entries = Vec::new();
    while !lexer.accept(end) {
        let key = key(lexer)?;
        if !matches!(lexer.peek(), "{" | "<" | "[") {
            lexer.require(":")?;
        }
        entries.push((key, value(lexer, depth + 1)?));
        if matches!(lexer.peek(), "," | ";") {
            lexer.advance();
        }
    }
    Ok(entries)
}

fn assignment(lexer: &mut Lexer<'_>) -> Result<Assignment, SchemaError> {
    let mut name = Vec::new();
    while name.is_empty() || lexer.accept(".") {
        if lexer.accept("(") {
            name.push(OptionName::Extension(Reference::new(&lexer.type_name()?)));
            lexer.require(")")?;
        } else {
            name.push(OptionName::Field(lexer.identifier()?));
        }
    }
    lexer.require("=")?;
    // Each part of the name selects a nested message.
    Ok(Assignment { value: value(lexer, name.len())?, name })
}

/// A field's name, an `[extension]`, or the `[type/url]` of an `Any`.
fn key(lexer: &mut Lexer<'_>) -> Result<String, SchemaError> {
    if !lexer.accept("[") {
        return lexer.identifier();
    }
    let mut name = lexer.type_name()?;
    if lexer.accept("/") {
        name = name + "/" + &lexer.dotted_name()?;
    }
    lexer.require("]")?;
    Ok(format!("[{name}]"))
}

fn value(lexer: &mut Lexer<'_>, depth: usize) -> Result<Value, SchemaError> {
    if depth > NESTING_MAX {
        return Err(lexer.error(&format!("an option is nested more than {NESTING_MAX} levels deep")));
    }
    if lexer.accept("[") {
        list(lexer, |lexer| item(lexer, depth)).map(Value::List)
    } else {
        item(lexer, depth)
    }
}

fn item(lexer: &mut Lexer<'_>, depth: usize) -> Result<Value, SchemaError> {
    if lexer.accept("{") {
        entries(lexer, "}", depth).map(Value::message)
    } else if lexer.accept("<") {
        entries(lexer, ">", depth).map(Value::message)
    } else if lexer.is_at_string() {
        lexer.bytes().map(Value::String)
    } else {
        lexer.literal().map(Value::Literal)
    }
}

/// The items after a `[`.
fn list<T>(
    lexer: &mut Lexer<'_>,
    item: impl Fn(&mut Lexer<'_>) -> Result<T, SchemaError>,
) -> Result<Vec<T>, SchemaError> {
    let mut items = Vec::new();
    while !lexer.accept("]") {
        items.push(item(lexer)?);
        if lexer.peek() != "]" {
            lexer.require(",")?;
        }
    }
    Ok(items)
}

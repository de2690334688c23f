//! A recursive descent parser for proto2 and proto3.

mod options;

use std::ops::RangeInclusive;

use prost_reflect::prost_types::field_descriptor_proto::Label;

use super::ast::{
    Assignment, Enum, EnumValue, Extend, ExtensionRanges, FIELD_NUMBER_MAX, Field, FieldType, File, Import,
    ImportKind, Message, Method, NESTING_MAX, Oneof, OptionName, Parameter, Reference, Reserved, Service,
    Syntax, parse_scalar,
};
use super::lexer::Lexer;
use crate::error::SchemaError;

pub(super) fn parse(text: &str) -> Result<File, SchemaError> {
    let (lexer, mut file) = (&mut Lexer::new(text), File::default());
    while has_statement(lexer, "") {
        match lexer.peek() {
            "edition" => return Err(lexer.error(UNSUPPORTED_SYNTAX)),
            "syntax" if file.syntax.is_none() => file.syntax = Some(syntax(lexer)?),
            "package" if file.package.name.is_empty() => file.package.name = package(lexer)?,
            "import" => file.imports.push(import(lexer)?),
            "service" => file.services.push(service(lexer)?),
            "option" | "message" | "enum" | "extend" => statement(lexer, &mut file.package, 0)?,
            _ => return Err(lexer.expected("a declaration")),
        }
    }
    file.imports.sort_by_key(|import| import.kind);
    Ok(file)
}

/// Parses an options message, such as `FieldOptions`, in Protobuf's text format.
pub(super) fn parse_options(text: &str) -> Result<Vec<Assignment>, SchemaError> {
    let mut all = Vec::new();
    for (key, value) in options::entries(&mut Lexer::new(text), "", 0)? {
        let items = value.into_items().into_iter();
        all.extend(items.map(|value| Assignment { name: vec![OptionName::from_key(&key)], value }));
    }
    Ok(all)
}

/// Skips empty statements, and `end` if it follows them.
fn has_statement(lexer: &mut Lexer<'_>, end: &str) -> bool {
    while lexer.accept(";") {}
    !lexer.accept(end)
}

/// `keyword name {`
fn block_name(lexer: &mut Lexer<'_>) -> Result<String, SchemaError> {
    lexer.advance();
    let name = lexer.identifier()?;
    lexer.require("{")?;
    Ok(name)
}

fn syntax(lexer: &mut Lexer<'_>) -> Result<Syntax, SchemaError> {
    lexer.advance();
    lexer.require("=")?;
    let syntax = match lexer.string()?.as_str() {
        "proto2" => Syntax::Proto2,
        "proto3" => Syntax::Proto3,
        _ => return Err(lexer.error(UNSUPPORTED_SYNTAX)),
    };
    lexer.require(";")?;
    Ok(syntax)
}

fn package(lexer: &mut Lexer<'_>) -> Result<String, SchemaError> {
    lexer.advance();
    let name = lexer.dotted_name()?;
    if name.split('.').count() > NESTING_MAX {
        return Err(lexer.error(&format!("the package is nested more than {NESTING_MAX} levels deep")));
    }
    lexer.require(";")?;
    Ok(name)
}

fn import(lexer: &mut Lexer<'_>) -> Result<Import, SchemaError> {
    lexer.advance();
    let kinds = [("public", ImportKind::Public), ("weak", ImportKind::Weak)];
    let kind = kinds.iter().find(|(keyword, _)| lexer.accept(keyword)).map_or(ImportKind::Plain, |it| it.1);
    let path = lexer.string()?;
    lexer.require(";")?;
    Ok(Import { kind, path })
}

fn message_body(lexer: &mut Lexer<'_>, name: String, depth: usize) -> Result<Message, SchemaError> {
    if depth > NESTING_MAX {
        return Err(lexer.error(&format!("messages are nested more than {NESTING_MAX} levels deep")));
    }
    let mut message = Message { name, ..Message::default() };
    while has_statement(lexer, "}") {
        statement(lexer, &mut message, depth)?;
    }
    Ok(message)
}

fn statement(lexer: &mut Lexer<'_>, parent: &mut Message, depth: usize) -> Result<(), SchemaError> {
    match lexer.peek() {
        "option" => parent.options.push(options::statement(lexer)?),
        "message" => {
            let name = block_name(lexer)?;
            parent.messages.push(message_body(lexer, name, depth + 1)?);
        }
        "enum" => parent.enums.push(enumeration(lexer)?),
        "extend" => parent.extends.push(extend(lexer, depth)?),
        "oneof" => parent.oneofs.push(oneof(lexer, depth)?),
        "reserved" => parent.reserved.push(reserved(lexer, FIELD_NUMBER_MAX)?),
        "extensions" => parent.extension_ranges.push(extension_ranges(lexer)?),
        _ => parent.fields.push(field(lexer, depth)?),
    }
    Ok(())
}

fn field(lexer: &mut Lexer<'_>, depth: usize) -> Result<Field, SchemaError> {
    let labels =
        [("optional", Label::Optional), ("required", Label::Required), ("repeated", Label::Repeated)];
    let label = labels.iter().find(|(keyword, _)| lexer.accept(keyword)).map(|it| it.1);
    let is_map = label.is_none() && lexer.peek() == "map" && lexer.peek_second() == "<";
    let kind = if is_map { map_type(lexer)? } else { simple_type(lexer)? };
    let name = lexer.identifier()?;
    lexer.require("=")?;
    let mut field = Field { label, ..Field::new(kind, &name, lexer.integer()?) };
    for option in options::bracketed(lexer)? {
        if option.is_named("default") {
            field.default = Some(option.value);
        } else if option.is_named("json_name") {
            field.json_name = Some(option.value);
        } else {
            field.options.push(option);
        }
    }
    if matches!(&field.kind, FieldType::Named(it) if it.written == "group") && lexer.accept("{") {
        field.name.make_ascii_lowercase();
        field.kind = FieldType::Group(Box::new(message_body(lexer, name, depth + 1)?));
    } else {
        lexer.require(";")?;
    }
    Ok(field)
}

fn map_type(lexer: &mut Lexer<'_>) -> Result<FieldType, SchemaError> {
    lexer.advance();
    lexer.require("<")?;
    let key = simple_type(lexer)?;
    lexer.require(",")?;
    let value = simple_type(lexer)?;
    lexer.require(">")?;
    Ok(FieldType::Map(Box::new([key, value])))
}

fn simple_type(lexer: &mut Lexer<'_>) -> Result<FieldType, SchemaError> {
    let name = lexer.type_name()?;
    Ok(parse_scalar(&name).map_or_else(|| FieldType::Named(Reference::new(&name)), FieldType::Scalar))
}

fn oneof(lexer: &mut Lexer<'_>, depth: usize) -> Result<Oneof, SchemaError> {
    let mut oneof = Oneof { name: block_name(lexer)?, ..Oneof::default() };
    while has_statement(lexer, "}") {
        match (lexer.peek(), lexer.peek_second()) {
            ("option", _) => oneof.options.push(options::statement(lexer)?),
            // Other registries have stored a descriptor's optional fields this way.
            ("optional", _) => oneof.fields.push(Field { label: None, ..field(lexer, depth)? }),
            ("required" | "repeated", _) | ("map", "<") => {
                return Err(lexer.error("a field in a oneof cannot have a label or be a map"));
            }
            _ => oneof.fields.push(field(lexer, depth)?),
        }
    }
    Ok(oneof)
}

fn extend(lexer: &mut Lexer<'_>, depth: usize) -> Result<Extend, SchemaError> {
    lexer.advance();
    let mut extend = Extend { extendee: Reference::new(&lexer.type_name()?), fields: Vec::new() };
    lexer.require("{")?;
    while has_statement(lexer, "}") {
        extend.fields.push(field(lexer, depth)?);
    }
    Ok(extend)
}

fn reserved(lexer: &mut Lexer<'_>, max: i32) -> Result<Reserved, SchemaError> {
    lexer.advance();
    let mut reserved = Reserved::default();
    loop {
        if lexer.is_at_string() {
            reserved.names.push(lexer.string()?);
        } else {
            reserved.ranges.push(range(lexer, max)?);
        }
        if !lexer.accept(",") {
            return lexer.require(";").map(|()| reserved);
        }
    }
}

fn extension_ranges(lexer: &mut Lexer<'_>) -> Result<ExtensionRanges, SchemaError> {
    lexer.advance();
    let mut ranges = Vec::new();
    while ranges.is_empty() || lexer.accept(",") {
        ranges.push(range(lexer, FIELD_NUMBER_MAX)?);
    }
    let options = options::bracketed(lexer)?;
    lexer.require(";")?;
    Ok(ExtensionRanges { ranges, options })
}

fn range(lexer: &mut Lexer<'_>, max: i32) -> Result<RangeInclusive<i32>, SchemaError> {
    let start = lexer.integer()?;
    if !lexer.accept("to") {
        return Ok(start..=start);
    }
    Ok(start..=if lexer.accept("max") { max } else { lexer.integer()? })
}

fn enumeration(lexer: &mut Lexer<'_>) -> Result<Enum, SchemaError> {
    let mut enumeration = Enum { name: block_name(lexer)?, ..Enum::default() };
    while has_statement(lexer, "}") {
        match lexer.peek() {
            "option" => enumeration.options.push(options::statement(lexer)?),
            "reserved" => enumeration.reserved.push(reserved(lexer, i32::MAX)?),
            _ => {
                let name = lexer.identifier()?;
                lexer.require("=")?;
                let number = lexer.integer()?;
                enumeration.values.push(EnumValue { name, number, options: options::bracketed(lexer)? });
                lexer.require(";")?;
            }
        }
    }
    Ok(enumeration)
}

fn service(lexer: &mut Lexer<'_>) -> Result<Service, SchemaError> {
    let mut service = Service { name: block_name(lexer)?, ..Service::default() };
    while has_statement(lexer, "}") {
        match lexer.peek() {
            "option" => service.options.push(options::statement(lexer)?),
            _ => service.methods.push(method(lexer)?),
        }
    }
    Ok(service)
}

fn method(lexer: &mut Lexer<'_>) -> Result<Method, SchemaError> {
    lexer.require("rpc")?;
    let (name, request) = (lexer.identifier()?, parameter(lexer)?);
    lexer.require("returns")?;
    let mut method = Method { name, request, response: parameter(lexer)?, options: Vec::new() };
    if !lexer.accept(";") {
        lexer.require("{")?;
        while has_statement(lexer, "}") {
            method.options.push(options::statement(lexer)?);
        }
    }
    Ok(method)
}

fn parameter(lexer: &mut Lexer<'_>) -> Result<Parameter, SchemaError> {
    lexer.require("(")?;
    let is_stream = lexer.accept("stream");
    let message = Reference::new(&lexer.type_name()?);
    lexer.require(")")?;
    Ok(Parameter { message, is_stream })
}

pub(super) const UNSUPPORTED_SYNTAX: &str = "the syntax must be proto2 or proto3; editions are not supported";

//! Prints a syntax tree in the layout of Confluent's registry. A schema's GUID depends on every byte of it.

use std::ops::RangeInclusive;

use prost_reflect::prost_types::field_descriptor_proto::Label;

use super::ast::{
    Assignment, Enum, Extend, ExtensionRanges, FIELD_NUMBER_MAX, Field, FieldType, File, Import, ImportKind,
    Message, Method, Oneof, OptionName, Parameter, Reserved, Service, Syntax, Value, scalar_name,
};
use super::lexer::ESCAPES;

pub(super) fn print(file: &File) -> String {
    let package = &file.package;
    let mut text = String::from(match file.syntax {
        Some(Syntax::Proto2) => "syntax = \"proto2\";\n",
        Some(Syntax::Proto3) => "syntax = \"proto3\";\n",
        None => "",
    });
    if !package.name.is_empty() {
        text += &format!("package {};\n", package.name);
    }
    let sections = [
        lines(&file.imports, import),
        option_statements(&package.options),
        nested_types(package),
        lines(&package.extends, extend),
        lines(&file.services, service),
    ];
    text.extend(sections.iter().filter(|it| !it.is_empty()).flat_map(|section| ["\n", section]));
    text
}

/// The contents of a string literal.
pub(super) fn escape(bytes: &[u8]) -> String {
    let (mut text, octal) = (String::new(), |byte: &u8| format!("\\{byte:03o}"));
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match ESCAPES.iter().find(|(_, byte)| char::from(*byte) == character) {
                Some((letter, _)) => text.extend(['\\', char::from(*letter)]),
                None if character.is_ascii_control() => text += &octal(&(character as u8)),
                None => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().map(octal));
    }
    text
}

fn import(import: &Import) -> String {
    let kind = match import.kind {
        ImportKind::Plain => "",
        ImportKind::Public => "public ",
        ImportKind::Weak => "weak ",
    };
    format!("import {kind}{};", quote(import.path.as_bytes()))
}

fn nested_types(parent: &Message) -> String {
    let messages = lines(&parent.messages, |it| format!("message {} {}", it.name, message_body(it)));
    messages + &lines(&parent.enums, enumeration)
}

fn message_body(message: &Message) -> String {
    block(&[
        lines(&message.reserved, |it| reserved(it, FIELD_NUMBER_MAX)),
        option_statements(&message.options),
        lines(&message.fields, field),
        lines(&message.oneofs, oneof),
        lines(&message.extension_ranges, extension_ranges),
        nested_types(message),
        lines(&message.extends, extend),
    ])
}

fn field(field: &Field) -> String {
    let label = match field.label {
        Some(Label::Optional) => "optional ",
        Some(Label::Required) => "required ",
        Some(Label::Repeated) => "repeated ",
        None => "",
    };
    let attributes = [("default", &field.default), ("json_name", &field.json_name)].into_iter();
    let attributes = attributes.filter_map(|(name, it)| Some(format!("{name} = {}", value(it.as_ref()?))));
    let options = bracketed(field.options.iter().map(assignment).chain(attributes));
    let (name, end) = match &field.kind {
        FieldType::Group(group) => (&group.name, format!(" {}", message_body(group))),
        _ => (&field.name, ";".to_owned()),
    };
    format!("{label}{} {name} = {}{options}{end}", field_type(&field.kind), field.number)
}

fn field_type(kind: &FieldType) -> String {
    match kind {
        FieldType::Scalar(scalar) => scalar_name(*scalar),
        FieldType::Named(name) => name.written.clone(),
        FieldType::Map(types) => format!("map<{}, {}>", field_type(&types[0]), field_type(&types[1])),
        FieldType::Group(_) => "group".to_owned(),
    }
}

fn oneof(oneof: &Oneof) -> String {
    format!(
        "oneof {} {}",
        oneof.name,
        block(&[option_statements(&oneof.options), lines(&oneof.fields, field)])
    )
}

fn extend(extend: &Extend) -> String {
    format!("extend {} {}", extend.extendee.written, block(&[lines(&extend.fields, field)]))
}

fn reserved(reserved: &Reserved, max: i32) -> String {
    let names = reserved.names.iter().map(|name| quote(name.as_bytes()));
    let items: Vec<_> = reserved.ranges.iter().map(|it| range(it, max)).chain(names).collect();
    format!("reserved {};", items.join(", "))
}

fn extension_ranges(statement: &ExtensionRanges) -> String {
    let ranges: Vec<_> = statement.ranges.iter().map(|it| range(it, FIELD_NUMBER_MAX)).collect();
    format!("extensions {}{};", ranges.join(", "), bracketed(statement.options.iter().map(assignment)))
}

fn range(range: &RangeInclusive<i32>, max: i32) -> String {
    match (*range.start(), *range.end()) {
        (start, end) if start == end => start.to_string(),
        (start, end) if end == max => format!("{start} to max"),
        (start, end) => format!("{start} to {end}"),
    }
}

fn enumeration(enumeration: &Enum) -> String {
    let values = lines(&enumeration.values, |it| {
        format!("{} = {}{};", it.name, it.number, bracketed(it.options.iter().map(assignment)))
    });
    let reserved = lines(&enumeration.reserved, |it| reserved(it, i32::MAX));
    format!(
        "enum {} {}",
        enumeration.name,
        block(&[reserved, option_statements(&enumeration.options) + &values])
    )
}

fn service(service: &Service) -> String {
    let body = block(&[option_statements(&service.options), lines(&service.methods, method)]);
    format!("service {} {body}", service.name)
}

fn method(method: &Method) -> String {
    let parameter =
        |it: &Parameter| format!("({}{})", if it.is_stream { "stream " } else { "" }, it.message.written);
    let head =
        format!("rpc {} {} returns {}", method.name, parameter(&method.request), parameter(&method.response));
    match &method.options[..] {
        [] => format!("{head};"),
        options => format!("{head} {};", block(&[option_statements(options)])),
    }
}

fn option_statements(options: &[Assignment]) -> String {
    lines(options, |option| format!("option {};", assignment(option)))
}

fn assignment(option: &Assignment) -> String {
    let parts = option.name.iter().map(|part| match part {
        OptionName::Field(name) => name.clone(),
        OptionName::Extension(name) => format!("({})", name.written),
    });
    format!("{} = {}", parts.collect::<Vec<_>>().join("."), value(&option.value))
}

fn value(constant: &Value) -> String {
    match constant {
        Value::Literal(text) => text.clone(),
        Value::String(bytes) => quote(bytes),
        Value::List(items) => format!("[\n{}]", comma_lines(items.iter().map(value))),
        Value::Message(entries) => {
            format!("{{\n{}}}", comma_lines(entries.iter().map(|(key, it)| format!("{key}: {}", value(it)))))
        }
    }
}

fn bracketed(options: impl Iterator<Item = String>) -> String {
    let options: Vec<_> = options.collect();
    match &options[..] {
        [] => String::new(),
        [only] => format!(" [{only}]"),
        _ => format!(" [\n{}]", comma_lines(options.into_iter())),
    }
}

fn quote(bytes: &[u8]) -> String {
    format!("\"{}\"", escape(bytes))
}

fn block(sections: &[String]) -> String {
    let sections = sections.iter().filter(|section| !section.is_empty());
    sections.fold("{".to_owned(), |text, section| text + "\n" + &indent(section)) + "}"
}

fn lines<T>(items: &[T], print: impl Fn(&T) -> String) -> String {
    items.iter().map(|item| print(item) + "\n").collect()
}

fn comma_lines(items: impl Iterator<Item = String>) -> String {
    indent(&items.collect::<Vec<_>>().join(",\n"))
}

/// Also indents empty lines, as Confluent's registry does.
fn indent(text: &str) -> String {
    text.lines().flat_map(|line| ["  ", line, "\n"]).collect()
}

//! The rules of the language beyond its grammar. A stored schema must keep only those that payloads need.

use std::collections::HashSet;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};

use super::ast::{
    Enum, FIELD_NUMBER_MAX, Field, FieldType, File, Message, Reserved, Syntax, Value, camel_case, qualify,
};
use crate::error::SchemaError;
use crate::source::Origin;

/// The most fields of a oneof, and the most required fields, extensions and extension ranges of a message.
pub(super) const MEMBERS_MAX: usize = 1024;

pub(super) fn check(file: &File, origin: Origin) -> Result<(), SchemaError> {
    check_message("", &file.package, file.syntax.unwrap_or(Syntax::Proto2), origin)
}

fn check_message(parent: &str, message: &Message, syntax: Syntax, origin: Origin) -> Result<(), SchemaError> {
    let scope = qualify(parent, &message.name);
    if message.is_map_entry() {
        return check_map_entry(message).map_err(|reason| SchemaError(format!("{scope}: {reason}")));
    }
    if origin == Origin::New {
        let error = |name: &str, reason: &str| SchemaError(format!("{}: {reason}", qualify(&scope, name)));
        let members = check_members(message).and_then(|()| check_json_names(message, syntax));
        members.map_err(|reason| SchemaError(format!("{scope}: {reason}")))?;
        let extensions = message.extends.iter().flat_map(|it| &it.fields).map(|field| (field, None));
        for (field, oneof) in message.members().chain(extensions) {
            check_field(field, oneof.is_some(), syntax).map_err(|reason| error(&field.name, reason))?;
        }
        for enumeration in &message.enums {
            check_enum(enumeration, syntax).map_err(|reason| error(&enumeration.name, &reason))?;
        }
    }
    message.children().try_for_each(|child| check_message(&scope, &child, syntax, origin))
}

fn check_map_entry(entry: &Message) -> Result<(), &'static str> {
    let find =
        |number| entry.fields.iter().find(|it| it.number == number && it.label != Some(Label::Repeated));
    let has_more = entry.declared_fields().count() + entry.children().count() + entry.enums.len() > 2;
    let (Some(key), Some(_), false) = (find(1), find(2), has_more) else {
        return Err("a map entry must consist of a key and a value");
    };
    match key.kind {
        FieldType::Scalar(scalar) if !matches!(scalar, Type::Float | Type::Double | Type::Bytes) => Ok(()),
        _ => Err("the key of a map must be an integer, a bool or a string"),
    }
}

fn check_members(message: &Message) -> Result<(), String> {
    let counts = [
        ("required fields", message.fields.iter().filter(|it| it.label == Some(Label::Required)).count()),
        ("fields in a oneof", message.oneofs.iter().map(|it| it.fields.len()).max().unwrap_or(0)),
        ("extension ranges", message.extension_ranges.iter().map(|it| it.ranges.len()).sum()),
    ];
    if let Some((what, _)) = counts.iter().find(|(_, count)| *count > MEMBERS_MAX) {
        return Err(format!("more than {MEMBERS_MAX} {what}"));
    }
    let fields = message.members().map(|(field, _)| field);
    check_names(
        fields.map(|it| &it.name).chain(message.oneofs.iter().map(|it| &it.name)),
        &message.reserved,
    )?;
    check_numbers(message.members().map(|(field, _)| field.number).collect(), &message.reserved, false)
}

/// In proto2, `protoc` only warns of a clash.
fn check_json_names(message: &Message, syntax: Syntax) -> Result<(), String> {
    let (mut derived, mut chosen) = (HashSet::new(), HashSet::new());
    for (field, _) in message.members().filter(|_| syntax == Syntax::Proto3) {
        let name = camel_case(&field.name);
        let custom = if let Some(Value::String(bytes)) = &field.json_name { bytes } else { name.as_bytes() };
        if !chosen.insert(custom.to_vec()) || !derived.insert(name) {
            return Err(format!("the JSON name of the field {} is that of another", field.name));
        }
    }
    Ok(())
}

fn check_field(field: &Field, is_in_oneof: bool, syntax: Syntax) -> Result<(), &'static str> {
    if !(1..=FIELD_NUMBER_MAX).contains(&field.number) || (19_000..20_000).contains(&field.number) {
        return Err("a field number must be from 1 to 536870911, and not from 19000 to 19999");
    }
    match (syntax, field.label, &field.kind) {
        (Syntax::Proto3, Some(Label::Required), _) => Err("proto3 has no required fields"),
        (Syntax::Proto3, _, FieldType::Group(_)) => Err("proto3 has no groups"),
        (_, _, FieldType::Map(_)) => Ok(()),
        (Syntax::Proto2, None, _) if !is_in_oneof => {
            Err("a proto2 field needs a label; add one, or start with syntax = \"proto3\";")
        }
        _ => Ok(()),
    }
}

fn check_enum(enumeration: &Enum, syntax: Syntax) -> Result<(), String> {
    let Enum { values, reserved, options, .. } = enumeration;
    let first = values.first().ok_or("an enum needs a value")?;
    if syntax == Syntax::Proto3 && first.number != 0 {
        return Err("the first value of a proto3 enum must be 0".to_owned());
    }
    check_names(values.iter().map(|it| &it.name), reserved)?;
    let allows_aliases = options.iter().any(|it| it.flag("allow_alias") == Some(true));
    check_numbers(values.iter().map(|it| it.number).collect(), reserved, allows_aliases)
}

fn check_names<'a>(names: impl Iterator<Item = &'a String>, reserved: &[Reserved]) -> Result<(), String> {
    let mut seen = HashSet::new();
    for name in names {
        if !seen.insert(name) {
            return Err(format!("the name {name} is used twice"));
        }
    }
    let used = reserved.iter().flat_map(|it| &it.names).find(|name| seen.contains(name));
    used.map_or(Ok(()), |name| Err(format!("the name {name} is reserved")))
}

fn check_numbers(mut numbers: Vec<i32>, reserved: &[Reserved], allows_aliases: bool) -> Result<(), String> {
    numbers.sort_unstable();
    if !allows_aliases && let Some(pair) = numbers.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(format!("the number {} is used twice", pair[0]));
    }
    let used = reserved.iter().flat_map(|it| &it.ranges).find_map(|range| {
        numbers.get(numbers.partition_point(|it| it < range.start())).filter(|it| range.contains(it))
    });
    used.map_or(Ok(()), |number| Err(format!("the number {number} is reserved")))
}

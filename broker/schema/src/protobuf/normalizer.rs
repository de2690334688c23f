//! Rewrites a resolved file so that equivalent spellings, and its descriptor, all print the same.
//! Messages keep their order, because records select them by index.

use std::collections::HashMap;
use std::mem::take;

use prost_reflect::prost_types::field_descriptor_proto::Label;

use super::ast::{
    Assignment, Extend, ExtensionRanges, FieldType, File, Message, OptionName, Reserved, Syntax, Value,
    group, qualify,
};
use super::lexer::normalized_number;

pub(super) fn normalize(mut file: File) -> File {
    file.syntax.take_if(|syntax| *syntax == Syntax::Proto2);
    file.imports.sort();
    file.imports.dedup();
    message_body("", &mut file.package);
    for service in &mut file.services {
        options(&mut service.options);
        for method in &mut service.methods {
            options(&mut method.options);
            for parameter in [&mut method.request, &mut method.response] {
                parameter.message.written = parameter.message.absolute_name();
            }
        }
    }
    file
}

fn message_body(parent: &str, message: &mut Message) {
    let scope = qualify(parent, &message.name);
    fold_maps(&scope, message);
    message.visit_options(options);
    for field in message.declared_fields_mut() {
        field_type(&scope, &mut field.kind);
        field.default.iter_mut().for_each(value);
    }
    message.extends.iter_mut().for_each(|it| it.extendee.written = it.extendee.absolute_name());
    message.extends = Extend::merge(take(&mut message.extends));
    message.extends.retain(|it| !it.fields.is_empty());
    message.oneofs.retain(|it| !it.fields.is_empty());
    let oneofs = message.oneofs.iter_mut().map(|it| &mut it.fields);
    let extends = message.extends.iter_mut().map(|it| &mut it.fields);
    for fields in oneofs.chain(extends).chain([&mut message.fields]) {
        fields.sort_by_key(|field| field.number);
    }
    message.oneofs.sort_by_key(|oneof| oneof.fields[0].number);
    reserved(&mut message.reserved);
    extension_ranges(&mut message.extension_ranges);
    for enumeration in &mut message.enums {
        reserved(&mut enumeration.reserved);
        // Zero stays ahead of negative numbers, because proto3 requires it to be first.
        enumeration.values.sort_by_cached_key(|it| (it.number != 0, it.number, it.name.clone()));
    }
    message.messages.iter_mut().for_each(|nested| message_body(&scope, nested));
}

/// Turns a descriptor's entry messages back into `map<K, V>`.
fn fold_maps(scope: &str, message: &mut Message) {
    let entries = message.messages.iter().filter(|it| it.is_map_entry());
    let mut unfolded: HashMap<_, _> = entries.map(|it| (it.name.clone(), it.fields.clone())).collect();
    for field in message.fields.iter_mut().filter(|it| it.label == Some(Label::Repeated)) {
        let name = field.entry_name();
        if let FieldType::Named(entry) = &field.kind
            && entry.full_name == qualify(scope, &name)
            && let Some(mut fields) = unfolded.remove(&name)
        {
            fields.sort_by_key(|it| it.number);
            // Invariant: an entry has a key and a value, which `rules` has checked.
            field.kind = FieldType::Map(Box::new([0, 1].map(|index| fields[index].kind.clone())));
            field.label = None;
        }
    }
    message.messages.retain(|it| !it.is_map_entry() || unfolded.contains_key(&it.name));
}

fn field_type(scope: &str, kind: &mut FieldType) {
    match kind {
        FieldType::Scalar(_) => {}
        FieldType::Named(name) => name.written = name.absolute_name(),
        FieldType::Map(types) => types.iter_mut().for_each(|it| field_type(scope, it)),
        FieldType::Group(group) => message_body(scope, group),
    }
}

fn reserved(statements: &mut Vec<Reserved>) {
    let Reserved { mut ranges, mut names } = Reserved::combine(statements);
    ranges.sort_by_key(|range| (*range.start(), *range.end()));
    names.sort();
    *statements = Reserved::separate(ranges.into_iter(), &names);
}

fn extension_ranges(statements: &mut Vec<ExtensionRanges>) {
    let plain = statements.extract_if(.., |it| it.options.is_empty());
    let ranges: Vec<_> = plain.flat_map(|it| it.ranges).collect();
    statements.extend(ranges.into_iter().map(|it| ExtensionRanges { ranges: vec![it], options: Vec::new() }));
    statements.sort_by_key(|it| (*it.ranges[0].start(), it.options.is_empty()));
}

fn options(options: &mut Vec<Assignment>) {
    let mut entries = nest(take(options));
    entries.sort_by(|a, b| a.0.trim_matches(['[', ']']).cmp(b.0.trim_matches(['[', ']'])));
    for (key, mut constant) in entries {
        value(&mut constant);
        options.push(Assignment { name: vec![OptionName::from_key(&key)], value: constant });
    }
}

/// Combines `(a).b = 1` and `(a).c = 2` into `[a]: {b: 1, c: 2}`.
fn nest(options: Vec<Assignment>) -> Vec<(String, Value)> {
    let mut entries = Vec::new();
    for (key, options) in group(options.into_iter().map(|mut it| (it.name.remove(0).key(), it))) {
        let (whole, partial): (Vec<_>, Vec<_>) = options.into_iter().partition(|it| it.name.is_empty());
        entries.extend(whole.into_iter().map(|it| (key.clone(), it.value)));
        if !partial.is_empty() {
            entries.push((key, Value::message(nest(partial))));
        }
    }
    entries
}

fn value(constant: &mut Value) {
    match constant {
        Value::Literal(text) => *text = normalized_number(text),
        Value::String(_) => {}
        Value::List(items) => {
            items.iter_mut().for_each(value);
            if items.len() == 1 {
                *constant = items.remove(0);
            }
        }
        Value::Message(entries) => {
            entries.sort_by(|a, b| a.0.cmp(&b.0));
            entries.iter_mut().for_each(|(_, it)| value(it));
        }
    }
}

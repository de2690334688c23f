//! Emits the function that visits the error codes of a response.

use super::structs::is_nullable;
use super::{condition, field_name, line};
use crate::schema::{Base, Field, Message, Struct};

/// The fields that hold the outcome of a request, resource or partition. Kafka: `TopicConfigErrorCode` of
/// CreateTopics is not counted as an error, because the topic was created.
const ERROR_FIELDS: [&str; 3] = ["ErrorCode", "PartitionErrorCode", "AcknowledgeErrorCode"];

/// Emits nothing for a message that is not a response or has no error code.
pub(super) fn print(out: &mut String, message: &Message, s: &Struct) {
    if !message.name.ends_with("Response") || !s.fields.iter().any(|field| has_errors(message, field)) {
        return;
    }
    let mut body = String::new();
    fields(&mut body, 2, message, s, "self");
    let version = if super::uses_version(&body) { "version" } else { "_version" };
    out.push('\n');
    line(out, 1, &format!("fn for_each_error_code(&self, {version}: i16, mut visit: impl FnMut(i16)) {{"));
    out.push_str(&body);
    line(out, 1, "}");
}

fn fields(out: &mut String, depth: usize, message: &Message, s: &Struct, this: &str) {
    for field in s.fields.iter().filter(|field| has_errors(message, field)) {
        let value = format!("{this}.{}", field_name(field));
        match condition(field.versions, s.versions) {
            None => visit(out, depth, message, field, &value),
            Some(condition) => {
                line(out, depth, &format!("if {condition} {{"));
                visit(out, depth + 1, message, field, &value);
                line(out, depth, "}");
            }
        }
    }
}

fn visit(out: &mut String, depth: usize, message: &Message, field: &Field, value: &str) {
    let Base::Struct(name) = &field.base else { return line(out, depth, &format!("visit({value});")) };
    let opening = match (field.is_array, is_nullable(field)) {
        (true, true) => format!("for it in {value}.iter().flatten() {{"),
        (true, false) => format!("for it in &{value} {{"),
        (false, true) => format!("if let Some(it) = &{value} {{"),
        (false, false) => return fields(out, depth, message, message.find(name), value),
    };
    line(out, depth, &opening);
    fields(out, depth + 1, message, message.find(name), "it");
    line(out, depth, "}");
}

fn has_errors(message: &Message, field: &Field) -> bool {
    match &field.base {
        _ if field.versions.is_empty() || field.is_bare => false,
        Base::Struct(name) => message.find(name).fields.iter().any(|field| has_errors(message, field)),
        _ => ERROR_FIELDS.contains(&field.name.as_str()),
    }
}

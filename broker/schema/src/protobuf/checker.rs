//! Compatibility by the rules of Confluent's registry: messages and oneofs are matched by name, and fields by
//! number. A field that enters or leaves a oneof counts as another field, so its type is not compared.

use std::collections::{HashSet, VecDeque};

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};

use super::model::{Kind, Member, MessageType, Model};
use crate::compatibility::{Direction, Incompatibility};

pub(super) fn check_reads(reader: &Model, writer: &Model, direction: Direction) -> Vec<Incompatibility> {
    let mut checker = Checker {
        reader,
        writer,
        direction,
        pending: VecDeque::new(),
        seen: HashSet::new(),
        found: Vec::new(),
    };
    if reader.package != writer.package {
        checker.report(PACKAGE_CHANGED, "#/");
        return checker.found;
    }
    for written in writer.messages.iter().filter(|it| !it.is_imported && !it.is_map_entry) {
        match reader.find(&written.full_name).filter(|it| !it.is_imported) {
            Some(read) => checker.enqueue(read, written),
            None => checker.report(MESSAGE_REMOVED, &checker.path(written)),
        }
    }
    while let Some((read, written)) = checker.pending.pop_front() {
        checker.check_written_fields(read, written);
        checker.check_added_fields(read, written);
    }
    checker.found
}

struct Checker<'a> {
    reader: &'a Model,
    writer: &'a Model,
    direction: Direction,
    /// Pairs of the reader's and the writer's message. Chains of messages are too long for recursion.
    pending: VecDeque<(&'a MessageType, &'a MessageType)>,
    seen: HashSet<&'a str>,
    found: Vec<Incompatibility>,
}

impl<'a> Checker<'a> {
    fn enqueue(&mut self, read: &'a MessageType, written: &'a MessageType) {
        if self.seen.insert(&written.full_name) {
            self.pending.push_back((read, written));
        }
    }

    fn check_written_fields(&mut self, read: &MessageType, written: &MessageType) {
        let oneofs: HashSet<_> = read.oneofs.iter().collect();
        for old in &written.fields {
            let oneof = old.oneof.map(|index| &written.oneofs[index]);
            let new = read.field(old.number).filter(|it| it.oneof.map(|index| &read.oneofs[index]) == oneof);
            let violation = match (new, oneof) {
                (Some(new), _) => self.compare_fields(new, old),
                (None, Some(oneof)) => oneofs.contains(oneof).then_some(ONEOF_FIELD_REMOVED),
                (None, None) => (old.label == Some(Label::Required)).then_some(REQUIRED_FIELD_REMOVED),
            };
            self.report_field(violation, written, old);
        }
    }

    fn check_added_fields(&mut self, read: &MessageType, written: &MessageType) {
        let (oneofs, mut entered): (HashSet<_>, _) = (written.oneofs.iter().collect(), HashSet::new());
        for new in &read.fields {
            let was_plain = written.field(new.number).is_some_and(|old| old.oneof.is_none());
            let violation = match (new.oneof.map(|index| &read.oneofs[index]), was_plain) {
                (Some(oneof), true) if oneofs.contains(oneof) => Some(MOVED_TO_EXISTING_ONEOF),
                (Some(oneof), true) => (!entered.insert(oneof)).then_some(SEVERAL_MOVED_TO_ONEOF),
                (None, false) => (new.label == Some(Label::Required)).then_some(REQUIRED_FIELD_ADDED),
                _ => None,
            };
            self.report_field(violation, read, new);
        }
    }

    fn compare_fields(&mut self, new: &Member, old: &Member) -> Option<Violation> {
        match (map_entry(self.reader, new), map_entry(self.writer, old)) {
            (Some(new), Some(old)) => new
                .fields
                .iter()
                .zip(&old.fields)
                .find_map(|(new, old)| self.compare_types(new.kind, old.kind)),
            (None, None) => self.compare_types(new.kind, old.kind).or_else(|| {
                let is_numeric = matches!(new.kind, Kind::Scalar(scalar) if encoding(scalar) != Type::Bytes);
                (is_numeric && new.label? != old.label?).then_some(LABEL_CHANGED)
            }),
            _ => Some(KIND_CHANGED),
        }
    }

    fn compare_types(&mut self, new: Kind, old: Kind) -> Option<Violation> {
        match (new, old) {
            (Kind::Scalar(new), Kind::Scalar(old)) => {
                (encoding(new) != encoding(old)).then_some(SCALAR_CHANGED)
            }
            (Kind::Message(new), Kind::Message(old)) | (Kind::Group(new), Kind::Group(old)) => {
                let (read, written) = (&self.reader.messages[new], &self.writer.messages[old]);
                if read.full_name != written.full_name {
                    return Some(NAMED_TYPE_CHANGED);
                }
                self.enqueue(read, written);
                None
            }
            _ => Some(KIND_CHANGED),
        }
    }

    fn path(&self, message: &MessageType) -> String {
        match message.full_name.strip_prefix(&self.writer.package).filter(|_| !message.is_imported) {
            Some(name) => format!("#/{}", name.trim_start_matches('.').replace('.', "/")),
            None => format!("#/{}", message.full_name),
        }
    }

    fn report_field(&mut self, violation: Option<Violation>, message: &MessageType, field: &Member) {
        if let Some(violation) = violation {
            self.report(violation, &format!("{}/{}", self.path(message), field.number));
        }
    }

    fn report(&mut self, Violation(kind, subject, predicate): Violation, path: &str) {
        if self.found.len() < FINDINGS_MAX {
            let (reader, writer) = self.direction.labels();
            let description =
                format!("{subject} at path '{path}' in the {reader} schema {predicate} the {writer} schema");
            self.found.push(Incompatibility { kind, description });
        }
    }
}

fn map_entry<'a>(model: &'a Model, field: &Member) -> Option<&'a MessageType> {
    let Kind::Message(position) = field.kind else { return None };
    Some(&model.messages[position]).filter(|it| it.is_map_entry)
}

/// One representative of the scalars that can read each other.
fn encoding(scalar: Type) -> Type {
    match scalar {
        Type::Int32 | Type::Uint32 | Type::Uint64 | Type::Bool | Type::Enum => Type::Int64,
        Type::Sint32 => Type::Sint64,
        Type::String => Type::Bytes,
        Type::Sfixed32 => Type::Fixed32,
        Type::Sfixed64 => Type::Fixed64,
        other => other,
    }
}

/// The error type, and the subject and the predicate of the description.
#[derive(Clone, Copy)]
struct Violation(&'static str, &'static str, &'static str);

const PACKAGE_CHANGED: Violation = Violation("PACKAGE_CHANGED", "The package", "differs from that of");
const MESSAGE_REMOVED: Violation = Violation("MESSAGE_REMOVED", "The message", "is missing, but exists in");
const KIND_CHANGED: Violation =
    Violation("FIELD_KIND_CHANGED", "The kind of the field", "does not match its kind in");
const SCALAR_CHANGED: Violation =
    Violation("FIELD_SCALAR_KIND_CHANGED", "The kind of a SCALAR field", "does not match its kind in");
const NAMED_TYPE_CHANGED: Violation =
    Violation("FIELD_NAMED_TYPE_CHANGED", "The field", "has another message type than in");
const LABEL_CHANGED: Violation =
    Violation("FIELD_NUMERIC_LABEL_CHANGED", "The numeric field", "has another label than in");
const REQUIRED_FIELD_ADDED: Violation =
    Violation("REQUIRED_FIELD_ADDED", "The required field", "is missing in");
const REQUIRED_FIELD_REMOVED: Violation =
    Violation("REQUIRED_FIELD_REMOVED", "The field", "is missing, but required in");
const ONEOF_FIELD_REMOVED: Violation =
    Violation("ONEOF_FIELD_REMOVED", "The field", "is missing from the oneof that has it in");
const MOVED_TO_EXISTING_ONEOF: Violation =
    Violation("FIELD_MOVED_TO_EXISTING_ONEOF", "The field", "has moved into a oneof that exists in");
const SEVERAL_MOVED_TO_ONEOF: Violation = Violation(
    "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
    "The field",
    "shares a oneof with a field that is independent in",
);
const FINDINGS_MAX: usize = 100;

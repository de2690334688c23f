//! The messages of a schema and of its imports, linked by position, for validation and compatibility checks.

use std::collections::HashMap;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};

use super::ast::{Field, FieldType, File, ImportKind, Message, qualify};
use super::rules::MEMBERS_MAX;
use crate::error::SchemaError;

#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) package: String,
    pub(super) messages: Vec<MessageType>,
    positions: HashMap<String, usize>,
    top_level: Children,
}

#[derive(Debug, Default)]
pub(super) struct MessageType {
    pub(super) full_name: String,
    /// Sorted by number, as are `extensions`.
    pub(super) fields: Vec<Member>,
    pub(super) extensions: Vec<Member>,
    pub(super) oneofs: Vec<String>,
    pub(super) required_count: usize,
    pub(super) is_map_entry: bool,
    pub(super) is_imported: bool,
    children: Children,
}

#[derive(Debug, Default)]
struct Children {
    declared: Vec<usize>,
    /// The number of further messages that maps and groups imply.
    implied_count: usize,
}

#[derive(Debug)]
pub(super) struct Member {
    pub(super) name: String,
    pub(super) number: u32,
    pub(super) label: Option<Label>,
    pub(super) kind: Kind,
    pub(super) oneof: Option<usize>,
    /// Its position among the required fields, below [`MEMBERS_MAX`].
    pub(super) required_index: Option<usize>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    /// Includes enums.
    Scalar(Type),
    Message(usize),
    Group(usize),
}

impl MessageType {
    #[inline]
    pub(super) fn field(&self, number: u32) -> Option<&Member> {
        // Most messages are numbered from 1 without gaps.
        let guess = self.fields.get((number as usize).wrapping_sub(1));
        guess.filter(|it| it.number == number).or_else(|| search(&self.fields, number))
    }

    pub(super) fn extension(&self, number: u32) -> Option<&Member> {
        search(&self.extensions, number)
    }
}

impl Model {
    /// The files must be resolved.
    pub(super) fn new(imports: &[File], file: &File) -> Result<Self, SchemaError> {
        let mut model = Self { package: file.package.name.clone(), ..Self::default() };
        let effective = effective_file(imports, file);
        for (it, is_imported) in imports.iter().map(|it| (it, true)).chain([(file, false)]) {
            let children = model.add_children(&it.package.name, &it.package, is_imported);
            if std::ptr::eq(it, effective) {
                model.top_level = children;
            }
        }
        model.messages.iter().try_for_each(|message| model.check(message))?;
        model.messages.iter_mut().for_each(|it| sort(&mut it.extensions));
        Ok(model)
    }

    pub(super) fn find(&self, full_name: &str) -> Option<&MessageType> {
        self.positions.get(full_name).map(|position| &self.messages[*position])
    }

    /// The messages that a record's indexes can mean, the more likely one first.
    ///
    /// Java's serializer counts the messages in the registered text. Others count those in their descriptor,
    /// which has an entry message for each map. Where the text has `map<K, V>`, it has lost the positions
    /// of these, so the second reading assumes that fields precede nested messages, as they do when printed.
    pub(super) fn select(&self, indexes: &[u32]) -> impl Iterator<Item = &MessageType> {
        let indexes = if indexes.is_empty() { &[0] } else { indexes };
        let (first, second) = (self.follow(indexes, false), self.follow(indexes, true));
        first.into_iter().chain(second.filter(|_| second != first)).map(|position| &self.messages[position])
    }

    /// `name` is a full name, or relative to the package.
    pub(super) fn indexes(&self, name: &str) -> Option<Vec<u32>> {
        let target =
            self.find(name.trim_start_matches('.')).or_else(|| self.find(&qualify(&self.package, name)))?;
        let (mut indexes, mut children) = (Vec::new(), &self.top_level);
        loop {
            let mut declared = (0..).zip(children.declared.iter().map(|position| &self.messages[*position]));
            let (index, ancestor) = declared.find(|(_, it)| {
                let rest = target.full_name.strip_prefix(&it.full_name);
                !it.is_map_entry && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
            })?;
            indexes.push(index);
            if ancestor.full_name == target.full_name {
                return Some(indexes);
            }
            children = &ancestor.children;
        }
    }

    fn follow(&self, indexes: &[u32], counts_implied: bool) -> Option<usize> {
        let (mut children, mut selected) = (&self.top_level, None);
        for index in indexes {
            let skipped = if counts_implied { children.implied_count } else { 0 };
            let position = *children.declared.get((*index as usize).checked_sub(skipped)?)?;
            (children, selected) = (&self.messages[position].children, Some(position));
        }
        selected.filter(|position| !self.messages[*position].is_map_entry)
    }

    fn add_children(&mut self, scope: &str, parent: &Message, is_imported: bool) -> Children {
        let mut declared: Vec<_> =
            parent.children().map(|it| self.add_message(scope, &it, is_imported)).collect();
        for extend in &parent.extends {
            let extendee = self.position(&extend.extendee.full_name);
            for field in &extend.fields {
                let extension = self.member(scope, field, None);
                self.messages[extendee].extensions.push(extension);
            }
        }
        let implied_count = declared.drain(parent.messages.len()..).count();
        Children { declared, implied_count }
    }

    fn add_message(&mut self, parent: &str, message: &Message, is_imported: bool) -> usize {
        let scope = qualify(parent, &message.name);
        let position = self.position(&scope);
        let mut fields: Vec<_> =
            message.members().map(|(it, oneof)| self.member(&scope, it, oneof)).collect();
        sort(&mut fields);
        let mut required_count = 0;
        for field in fields.iter_mut().filter(|it| it.label == Some(Label::Required)).take(MEMBERS_MAX) {
            field.required_index = Some(required_count);
            required_count += 1;
        }
        self.messages[position] = MessageType {
            children: self.add_children(&scope, message, is_imported),
            extensions: std::mem::take(&mut self.messages[position].extensions),
            oneofs: message.oneofs.iter().map(|oneof| oneof.name.clone()).collect(),
            is_map_entry: message.is_map_entry(),
            full_name: scope,
            fields,
            required_count,
            is_imported,
        };
        position
    }

    fn member(&mut self, scope: &str, field: &Field, oneof: Option<usize>) -> Member {
        let kind = match &field.kind {
            FieldType::Scalar(scalar) => Kind::Scalar(*scalar),
            FieldType::Named(name) if name.is_enum => Kind::Scalar(Type::Enum),
            FieldType::Named(name) => Kind::Message(self.position(&name.full_name)),
            FieldType::Map(_) => Kind::Message(self.position(&qualify(scope, &field.entry_name()))),
            FieldType::Group(group) => Kind::Group(self.position(&qualify(scope, &group.name))),
        };
        let label = if let FieldType::Map(_) = field.kind { Some(Label::Repeated) } else { field.label };
        Member {
            name: field.name.clone(),
            number: field.number as u32,
            label,
            kind,
            oneof,
            required_index: None,
        }
    }

    /// A message gets its position when it is first mentioned.
    fn position(&mut self, full_name: &str) -> usize {
        *self.positions.entry(full_name.to_owned()).or_insert_with(|| {
            self.messages.push(MessageType::default());
            self.messages.len() - 1
        })
    }

    /// The rules that span files.
    fn check(&self, message: &MessageType) -> Result<(), SchemaError> {
        let name = &message.full_name;
        if message.extensions.len() > MEMBERS_MAX {
            return Err(SchemaError(format!("{name}: more than {MEMBERS_MAX} extensions")));
        }
        let groups = message.fields.iter().filter(|it| matches!(it.kind, Kind::Group(_)));
        for field in groups.chain(&message.extensions) {
            if matches!(field.kind, Kind::Message(it) | Kind::Group(it) if self.messages[it].is_map_entry) {
                return Err(SchemaError(format!(
                    "{name}.{}: a group or an extension cannot be a map",
                    field.name
                )));
            }
        }
        Ok(())
    }
}

/// Confluent's serializers take a file that consists of one public import for the imported file.
fn effective_file<'a>(imports: &'a [File], file: &'a File) -> &'a File {
    // Each file follows its imports, so one pass finds the end of a chain.
    imports.iter().rev().fold(file, |current, candidate| {
        let mut public = current.imports.iter().filter(|it| it.kind == ImportKind::Public);
        let is_only_import =
            public.next().is_some_and(|it| it.path == candidate.path) && public.next().is_none();
        if is_only_import && current.package.messages.is_empty() { candidate } else { current }
    })
}

/// Other registries store messages that use a number twice. The first use counts.
fn sort(fields: &mut Vec<Member>) {
    fields.sort_by_key(|field| field.number);
    fields.dedup_by_key(|field| field.number);
}

fn search(fields: &[Member], number: u32) -> Option<&Member> {
    fields.binary_search_by_key(&number, |field| field.number).ok().map(|index| &fields[index])
}

//! Finds the fields of a decoded payload by the names that its schema gives them.

use std::collections::BTreeSet;
use std::sync::Arc;

use prost_reflect::MessageDescriptor;

use crate::json_text::{Item, Kind};
use crate::notation::LABEL_MARK;

/// What a schema knows about one value of the readable notation, or about each item of an array. The default
/// is for plain JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Navigator(Shape);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Shape {
    #[default]
    Plain,
    /// The names of all unions' branches, which tell a label from a map's key such as `@id`.
    Avro(Arc<BTreeSet<String>>),
    /// A message, or the entry of a map.
    Protobuf(MessageDescriptor),
}

impl Navigator {
    pub(crate) fn avro(branch_names: Arc<BTreeSet<String>>) -> Self {
        Self(Shape::Avro(branch_names))
    }

    pub(crate) fn protobuf(message: Option<MessageDescriptor>) -> Self {
        Self(message.map_or(Shape::Plain, Shape::Protobuf))
    }

    /// A Protobuf field has its declared name and its JSON name. An Avro union's label is optional.
    pub fn member<'a>(&self, item: Item<'a>, name: &str) -> Option<(Item<'a>, Self)> {
        let Shape::Protobuf(message) = &self.0 else {
            return Some((member(item, name).or_else(|| member(self.content(item), name))?, self.clone()));
        };
        let message = packed_type(message, item).unwrap_or_else(|| message.clone());
        let (found, field) = if message.is_map_entry() {
            (member(item, name)?, message.get_field_by_name("value"))
        } else {
            let field = message.get_field_by_json_name(name).or_else(|| message.get_field_by_name(name));
            (member(item, name).or_else(|| member(item, field.as_ref()?.json_name()))?, field)
        };
        Some((found, Self::protobuf(field.and_then(|it| it.kind().as_message().cloned()))))
    }

    /// The value without the label of its union.
    pub fn content<'a>(&self, item: Item<'a>) -> Item<'a> {
        let Shape::Avro(branch_names) = &self.0 else { return item };
        if item.kind() != Kind::Object || item.child_count() != 1 {
            return item;
        }
        let is_label = |key: &str| {
            let name = key.strip_prefix(LABEL_MARK).and_then(|it| it.rsplit('.').next());
            name.is_some_and(|it| branch_names.contains(it))
        };
        item.members().find(|(key, _)| is_label(&key.string())).map_or(item, |(_, value)| value)
    }
}

fn member<'a>(item: Item<'a>, name: &str) -> Option<Item<'a>> {
    let members = (item.kind() == Kind::Object).then(|| item.members())?;
    members.filter(|(key, _)| key.string() == name).last().map(|(_, value)| value)
}

fn packed_type(message: &MessageDescriptor, item: Item<'_>) -> Option<MessageDescriptor> {
    if message.full_name() != "google.protobuf.Any" {
        return None;
    }
    let url = member(item, "@type").filter(|it| it.kind() == Kind::String)?.string();
    message.parent_pool().get_message_by_name(url.rsplit('/').next()?)
}

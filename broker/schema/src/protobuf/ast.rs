//! The syntax tree of a `.proto` file. Unlike a descriptor, it keeps names, numbers and options as written.

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::RangeInclusive;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};

#[derive(Clone, Debug, Default)]
pub(super) struct File {
    /// The path by which it was imported.
    pub(super) path: String,
    pub(super) syntax: Option<Syntax>,
    pub(super) imports: Vec<Import>,
    /// The top-level scope, as a message without fields that is named after the package.
    pub(super) package: Message,
    pub(super) services: Vec<Service>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syntax {
    Proto2,
    Proto3,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Import {
    pub(super) kind: ImportKind,
    pub(super) path: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ImportKind {
    Plain,
    Public,
    Weak,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Message {
    pub(super) name: String,
    pub(super) reserved: Vec<Reserved>,
    pub(super) options: Vec<Assignment>,
    pub(super) fields: Vec<Field>,
    pub(super) oneofs: Vec<Oneof>,
    pub(super) extension_ranges: Vec<ExtensionRanges>,
    pub(super) messages: Vec<Self>,
    pub(super) enums: Vec<Enum>,
    pub(super) extends: Vec<Extend>,
}

impl Message {
    pub(super) fn is_map_entry(&self) -> bool {
        self.options.iter().any(|option| option.flag("map_entry") == Some(true))
    }

    /// The fields, including those in oneofs, each with the index of its oneof.
    pub(super) fn members(&self) -> impl Iterator<Item = (&Field, Option<usize>)> {
        let oneofs = self.oneofs.iter().enumerate();
        let in_oneofs =
            oneofs.flat_map(|(index, oneof)| oneof.fields.iter().map(move |it| (it, Some(index))));
        self.fields.iter().map(|field| (field, None)).chain(in_oneofs)
    }

    /// The members, and the extensions that are declared in this scope.
    pub(super) fn declared_fields(&self) -> impl Iterator<Item = &Field> {
        self.members().map(|(field, _)| field).chain(self.extends.iter().flat_map(|it| &it.fields))
    }

    pub(super) fn declared_fields_mut(&mut self) -> impl Iterator<Item = &mut Field> {
        let in_oneofs = self.oneofs.iter_mut().flat_map(|it| &mut it.fields);
        self.fields.iter_mut().chain(in_oneofs).chain(self.extends.iter_mut().flat_map(|it| &mut it.fields))
    }

    /// The nested messages, followed by those that maps and groups imply.
    pub(super) fn children(&self) -> impl Iterator<Item = Cow<'_, Self>> {
        let implied = self.declared_fields().filter_map(|field| match &field.kind {
            FieldType::Map(types) => Some(Cow::Owned(Self::map_entry(field, types))),
            FieldType::Group(group) => Some(Cow::Borrowed(&**group)),
            FieldType::Scalar(_) | FieldType::Named(_) => None,
        });
        self.messages.iter().map(Cow::Borrowed).chain(implied)
    }

    /// The option lists in this scope, except those of nested messages.
    pub(super) fn visit_options(&mut self, mut visit: impl FnMut(&mut Vec<Assignment>)) {
        visit(&mut self.options);
        self.declared_fields_mut().for_each(|field| visit(&mut field.options));
        self.oneofs.iter_mut().for_each(|oneof| visit(&mut oneof.options));
        for enumeration in &mut self.enums {
            visit(&mut enumeration.options);
            enumeration.values.iter_mut().for_each(|value| visit(&mut value.options));
        }
    }

    fn map_entry(map: &Field, [key, value]: &[FieldType; 2]) -> Self {
        let name = vec![OptionName::Field("map_entry".to_owned())];
        Self {
            name: map.entry_name(),
            options: vec![Assignment { name, value: Value::Literal("true".to_owned()) }],
            fields: vec![Field::new(key.clone(), "key", 1), Field::new(value.clone(), "value", 2)],
            ..Self::default()
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Field {
    pub(super) label: Option<Label>,
    pub(super) kind: FieldType,
    pub(super) name: String,
    pub(super) number: i32,
    pub(super) options: Vec<Assignment>,
    pub(super) default: Option<Value>,
    pub(super) json_name: Option<Value>,
}

impl Field {
    pub(super) fn new(kind: FieldType, name: &str, number: i32) -> Self {
        let name = name.to_owned();
        Self { label: None, kind, name, number, options: Vec::new(), default: None, json_name: None }
    }

    /// The name of a map's entry message: `BySkuEntry` for `by_sku`.
    pub(super) fn entry_name(&self) -> String {
        let words = self.name.split('_').filter_map(|word| word.split_at_checked(1));
        words.map(|(first, rest)| first.to_ascii_uppercase() + rest).collect::<String>() + "Entry"
    }
}

#[derive(Clone, Debug)]
pub(super) enum FieldType {
    Scalar(Type),
    Named(Reference),
    /// The types of the key and the value.
    Map(Box<[Self; 2]>),
    Group(Box<Message>),
}

/// A use of a name.
#[derive(Clone, Debug)]
pub(super) struct Reference {
    pub(super) written: String,
    /// Without a leading dot. Set by the resolver, as is `is_enum`.
    pub(super) full_name: String,
    pub(super) is_enum: bool,
}

impl Reference {
    pub(super) fn new(written: &str) -> Self {
        let full_name = written.trim_start_matches('.').to_owned();
        Self { written: written.to_owned(), full_name, is_enum: false }
    }

    pub(super) fn absolute_name(&self) -> String {
        format!(".{}", self.full_name)
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Oneof {
    pub(super) name: String,
    pub(super) options: Vec<Assignment>,
    pub(super) fields: Vec<Field>,
}

/// One `reserved` statement.
#[derive(Clone, Debug, Default)]
pub(super) struct Reserved {
    pub(super) ranges: Vec<RangeInclusive<i32>>,
    pub(super) names: Vec<String>,
}

impl Reserved {
    /// One statement for each range and each name.
    pub(super) fn separate(ranges: impl Iterator<Item = RangeInclusive<i32>>, names: &[String]) -> Vec<Self> {
        let names = names.iter().map(|name| Self { names: vec![name.clone()], ..Self::default() });
        ranges.map(|range| Self { ranges: vec![range], ..Self::default() }).chain(names).collect()
    }

    pub(super) fn combine(statements: &[Self]) -> Self {
        Self {
            ranges: statements.iter().flat_map(|it| it.ranges.iter().cloned()).collect(),
            names: statements.iter().flat_map(|it| it.names.iter().cloned()).collect(),
        }
    }
}

/// One `extensions` statement.
#[derive(Clone, Debug)]
pub(super) struct ExtensionRanges {
    pub(super) ranges: Vec<RangeInclusive<i32>>,
    pub(super) options: Vec<Assignment>,
}

#[derive(Clone, Debug)]
pub(super) struct Extend {
    pub(super) extendee: Reference,
    pub(super) fields: Vec<Field>,
}

impl Extend {
    /// Leaves one block for each extended message.
    pub(super) fn merge(blocks: Vec<Self>) -> Vec<Self> {
        let groups = group(blocks.into_iter().map(|block| (block.extendee.written, block.fields)));
        groups
            .into_iter()
            .map(|(name, fields)| Self { extendee: Reference::new(&name), fields: fields.concat() })
            .collect()
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Enum {
    pub(super) name: String,
    pub(super) reserved: Vec<Reserved>,
    pub(super) options: Vec<Assignment>,
    pub(super) values: Vec<EnumValue>,
}

#[derive(Clone, Debug)]
pub(super) struct EnumValue {
    pub(super) name: String,
    pub(super) number: i32,
    pub(super) options: Vec<Assignment>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Service {
    pub(super) name: String,
    pub(super) options: Vec<Assignment>,
    pub(super) methods: Vec<Method>,
}

#[derive(Clone, Debug)]
pub(super) struct Method {
    pub(super) name: String,
    pub(super) request: Parameter,
    pub(super) response: Parameter,
    pub(super) options: Vec<Assignment>,
}

#[derive(Clone, Debug)]
pub(super) struct Parameter {
    pub(super) message: Reference,
    pub(super) is_stream: bool,
}

/// An option with its value, such as `(rules).length = 3`. The name has at least one part.
#[derive(Clone, Debug)]
pub(super) struct Assignment {
    pub(super) name: Vec<OptionName>,
    pub(super) value: Value,
}

impl Assignment {
    pub(super) fn is_named(&self, name: &str) -> bool {
        matches!(&self.name[..], [OptionName::Field(own)] if own == name)
    }

    /// The value, if this is the standard boolean option `name`.
    pub(super) fn flag(&self, name: &str) -> Option<bool> {
        match &self.value {
            Value::Literal(text) if self.is_named(name) => text.parse().ok(),
            _ => None,
        }
    }

    /// The value of the name's first part: `{length: 3}` for `(rules).length = 3`.
    pub(super) fn nested_value(&self) -> Value {
        let inner_parts = self.name[1..].iter().rev();
        inner_parts.fold(self.value.clone(), |value, part| Value::Message(vec![(part.key(), value)]))
    }
}

#[derive(Clone, Debug)]
pub(super) enum OptionName {
    Field(String),
    Extension(Reference),
}

impl OptionName {
    /// The spelling in a message value.
    pub(super) fn key(&self) -> String {
        match self {
            Self::Field(name) => name.clone(),
            Self::Extension(name) => format!("[{}]", name.full_name),
        }
    }

    pub(super) fn from_key(key: &str) -> Self {
        match key.strip_prefix('[') {
            Some(name) => Self::Extension(Reference::new(name.trim_end_matches(']'))),
            None => Self::Field(key.to_owned()),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) enum Value {
    /// A number or an identifier.
    Literal(String),
    String(Vec<u8>),
    /// Its items are not lists.
    List(Vec<Self>),
    Message(Vec<(String, Self)>),
}

impl Value {
    /// A message in which the values of a repeated key form a list.
    pub(super) fn message(entries: Vec<(String, Self)>) -> Self {
        let merge = |values: Vec<Self>| match <[Self; 1]>::try_from(values) {
            Ok([only]) => only,
            Err(values) => Self::List(values.into_iter().flat_map(Self::into_items).collect()),
        };
        Self::Message(group(entries).into_iter().map(|(key, values)| (key, merge(values))).collect())
    }

    pub(super) fn into_items(self) -> Vec<Self> {
        if let Self::List(items) = self { items } else { vec![self] }
    }
}

/// Groups values by key, in the order of the keys' first appearance.
pub(super) fn group<T>(entries: impl IntoIterator<Item = (String, T)>) -> Vec<(String, Vec<T>)> {
    let (mut positions, mut groups) = (HashMap::new(), Vec::new());
    for (key, value) in entries {
        let position = *positions.entry(key).or_insert_with_key(|key| {
            groups.push((key.clone(), Vec::new()));
            groups.len() - 1
        });
        groups[position].1.push(value);
    }
    groups
}

/// The default JSON name of a field.
pub(super) fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let first = words.next().unwrap_or_default().to_owned();
    let capitalized = words.filter_map(|word| word.split_at_checked(1));
    capitalized.fold(first, |text, (initial, rest)| text + &initial.to_ascii_uppercase() + rest)
}

pub(super) fn qualify(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") }
}

pub(super) fn scalar_name(scalar: Type) -> String {
    scalar.as_str_name().trim_start_matches("TYPE_").to_ascii_lowercase()
}

pub(super) fn parse_scalar(name: &str) -> Option<Type> {
    let scalar = Type::from_str_name(&format!("TYPE_{}", name.to_ascii_uppercase()))?;
    (scalar_name(scalar) == name && !matches!(scalar, Type::Message | Type::Enum | Type::Group))
        .then_some(scalar)
}

pub(super) const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;
/// The nesting of messages, as in `protoc`, and separately that of an option's value.
pub(super) const NESTING_MAX: usize = 32;
/// The size of any name, also of a full one.
pub(super) const NAME_BYTES_MAX: usize = 512;

//! Turns a resolved syntax tree into a descriptor.

use std::collections::HashSet;
use std::ops::RangeInclusive;

use prost::Message as _;
use prost_reflect::DescriptorPool;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};

use super::messages::{
    EnumProto, EnumValueProto, FieldProto, FileProto, MessageProto, MethodProto, OneofProto, RangeProto,
    ServiceProto,
};
use super::options;
use crate::protobuf::ast::{
    Assignment, Enum, Field, FieldType, File, ImportKind, Message, Reference, Reserved, Service, Syntax,
    Value,
};
use crate::protobuf::{lexer, printer};

/// The descriptor that clients get. `pool` defines the options.
pub(in crate::protobuf) fn serialize(file: &File, pool: &DescriptorPool) -> Vec<u8> {
    Writer { file, pool, detail: Detail::AsWritten }.write().encode_to_vec()
}

pub(super) struct Writer<'a> {
    pub(super) file: &'a File,
    pub(super) pool: &'a DescriptorPool,
    pub(super) detail: Detail,
}

#[derive(Clone, Copy)]
pub(super) enum Detail {
    AsWritten,
    /// Absolute names, and of the options only these boolean ones.
    Resolved(&'static [&'static str]),
}

impl Writer<'_> {
    pub(super) fn write(&self) -> FileProto {
        let File { imports, package, services, .. } = self.file;
        let indexes = |kind| (0..).zip(imports).filter(|(_, it)| it.kind == kind).map(|it| it.0).collect();
        let scope = self.message(package);
        FileProto {
            // A schema has no file name. This one is what Confluent's registry uses.
            name: "default".to_owned(),
            package: scope.name,
            dependency: imports.iter().map(|import| import.path.clone()).collect(),
            message_type: scope.nested_type,
            enum_type: scope.enum_type,
            service: services.iter().map(|it| self.service(it)).collect(),
            extension: scope.extension,
            options: self.options("File", &package.options),
            public_dependency: indexes(ImportKind::Public),
            weak_dependency: indexes(ImportKind::Weak),
            syntax: if self.is_proto3() { "proto3" } else { "" }.to_owned(),
        }
    }

    fn message(&self, message: &Message) -> MessageProto {
        let reserved = Reserved::combine(&message.reserved);
        let extensions = message.extends.iter().flat_map(|extend| {
            extend
                .fields
                .iter()
                .map(|it| FieldProto { extendee: self.name(&extend.extendee), ..self.field(it, None) })
        });
        let oneofs = message.oneofs.iter();
        let oneofs = oneofs
            .map(|it| OneofProto { name: it.name.clone(), options: self.options("Oneof", &it.options) });
        let mut proto = MessageProto {
            name: message.name.clone(),
            field: message.members().map(|(field, oneof)| self.field(field, oneof)).collect(),
            nested_type: message.children().map(|it| self.message(&it)).collect(),
            enum_type: message.enums.iter().map(|it| self.enumeration(it)).collect(),
            extension_range: message
                .extension_ranges
                .iter()
                .flat_map(|it| &it.ranges)
                .map(exclusive)
                .collect(),
            extension: extensions.collect(),
            options: self.options("Message", &message.options),
            oneof_decl: oneofs.collect(),
            reserved_range: reserved.ranges.iter().map(exclusive).collect(),
            reserved_name: reserved.names,
        };
        add_synthetic_oneofs(&mut proto);
        proto
    }

    fn field(&self, field: &Field, oneof: Option<usize>) -> FieldProto {
        let label = field.label.unwrap_or(Label::Optional);
        let (label, kind, type_name) = match &field.kind {
            FieldType::Scalar(scalar) => (label, *scalar, String::new()),
            FieldType::Named(name) if name.is_enum => (label, Type::Enum, self.name(name)),
            FieldType::Named(name) => (label, Type::Message, self.name(name)),
            FieldType::Map(_) => (Label::Repeated, Type::Message, field.entry_name()),
            FieldType::Group(group) => (label, Type::Group, group.name.clone()),
        };
        FieldProto {
            name: field.name.clone(),
            extendee: String::new(),
            number: field.number,
            label: label.into(),
            kind: kind.into(),
            type_name,
            default_value: field.default.as_ref().and_then(|it| scalar_text(it, kind)),
            options: self.options("Field", &field.options),
            oneof_index: oneof.map(|index| index as i32),
            json_name: field.json_name.as_ref().and_then(|it| scalar_text(it, Type::String)),
            proto3_optional: self.is_proto3() && field.label == Some(Label::Optional),
        }
    }

    fn enumeration(&self, enumeration: &Enum) -> EnumProto {
        let Reserved { ranges, names } = Reserved::combine(&enumeration.reserved);
        let values = enumeration.values.iter().map(|value| EnumValueProto {
            name: value.name.clone(),
            number: value.number,
            options: self.options("EnumValue", &value.options),
        });
        EnumProto {
            name: enumeration.name.clone(),
            value: values.collect(),
            options: self.options("Enum", &enumeration.options),
            reserved_range: ranges
                .iter()
                .map(|it| RangeProto { start: *it.start(), end: *it.end() })
                .collect(),
            reserved_name: names,
        }
    }

    fn service(&self, service: &Service) -> ServiceProto {
        let methods = service.methods.iter().map(|method| MethodProto {
            name: method.name.clone(),
            input_type: self.name(&method.request.message),
            output_type: self.name(&method.response.message),
            options: self.options("Method", &method.options),
            client_streaming: method.request.is_stream,
            server_streaming: method.response.is_stream,
        });
        let options = self.options("Service", &service.options);
        ServiceProto { name: service.name.clone(), method: methods.collect(), options }
    }

    /// Concatenating encoded messages merges them.
    fn options(&self, element: &str, options: &[Assignment]) -> Vec<u8> {
        let wanted = options.iter().filter(|option| match self.detail {
            Detail::AsWritten => true,
            Detail::Resolved(flags) => flags.iter().any(|name| option.flag(name).is_some()),
        });
        wanted.filter_map(|option| options::encode(self.pool, element, option)).flatten().collect()
    }

    fn name(&self, name: &Reference) -> String {
        match self.detail {
            Detail::AsWritten => name.written.clone(),
            Detail::Resolved(_) => name.absolute_name(),
        }
    }

    fn is_proto3(&self) -> bool {
        self.file.syntax == Some(Syntax::Proto3)
    }
}

/// In a descriptor, each optional field of proto3 is in a oneof of its own.
fn add_synthetic_oneofs(message: &mut MessageProto) {
    let names = message.field.iter().map(|it| &it.name).chain(message.oneof_decl.iter().map(|it| &it.name));
    let mut taken: HashSet<_> = names.cloned().collect();
    for field in message.field.iter_mut().filter(|field| field.proto3_optional) {
        let mut name = format!("_{}", field.name);
        while !taken.insert(name.clone()) {
            // The index ends the search even if a stored schema gives all its fields one name.
            name = format!("X{}{name}", message.oneof_decl.len());
        }
        field.oneof_index = Some(message.oneof_decl.len() as i32);
        message.oneof_decl.push(OneofProto { name, options: Vec::new() });
    }
}

fn scalar_text(value: &Value, kind: Type) -> Option<String> {
    match value {
        Value::Literal(text) => Some(lexer::decimal(text)),
        Value::String(bytes) if kind == Type::Bytes => Some(printer::escape(bytes)),
        Value::String(bytes) => Some(String::from_utf8_lossy(bytes).into_owned()),
        Value::List(_) | Value::Message(_) => None,
    }
}

fn exclusive(range: &RangeInclusive<i32>) -> RangeProto {
    RangeProto { start: *range.start(), end: range.end().saturating_add(1) }
}

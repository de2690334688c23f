//! Turns a descriptor into a syntax tree. Map entries stay nested messages, so message indexes keep their
//! meaning.

use std::collections::{HashMap, HashSet};
use std::ops::RangeInclusive;

use prost::Message as _;
use prost_reflect::DescriptorPool;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};

use super::messages::{EnumProto, FieldProto, FileProto, MessageProto, RangeProto, ServiceProto};
use super::options;
use crate::error::SchemaError;
use crate::limits::SCHEMA_BYTES_MAX;
use crate::protobuf::ast::{
    Assignment, Enum, EnumValue, Extend, ExtensionRanges, Field, FieldType, File, Import, ImportKind,
    Message, Method, NESTING_MAX, Oneof, Parameter, Reference, Reserved, Service, Syntax, Value,
};
use crate::protobuf::lexer::Lexer;
use crate::protobuf::{parser, printer};

/// `pool` defines the options.
pub(in crate::protobuf) fn read(bytes: &[u8], pool: &DescriptorPool) -> Result<File, SchemaError> {
    let read = || {
        let proto = FileProto::decode(bytes).map_err(|error| SchemaError(error.to_string()))?;
        let syntax = match proto.syntax.as_str() {
            "" | "proto2" => None,
            "proto3" => Some(Syntax::Proto3),
            _ => return Err(SchemaError(parser::UNSUPPORTED_SYNTAX.to_owned())),
        };
        let file = Reader { pool, syntax, option_budget_bytes: SCHEMA_BYTES_MAX }.file(proto)?;
        // A descriptor is stored as text, so only what that text means counts.
        parser::parse(&printer::print(&file))
    };
    read().map_err(|error| SchemaError(format!("invalid base64 FileDescriptorProto: {error}")))
}

struct Reader<'a> {
    pool: &'a DescriptorPool,
    syntax: Option<Syntax>,
    option_budget_bytes: usize,
}

impl Reader<'_> {
    fn file(&mut self, proto: FileProto) -> Result<File, SchemaError> {
        let imports = proto.dependency.into_iter().map(|path| Import { kind: ImportKind::Plain, path });
        let mut imports: Vec<_> = imports.collect();
        for (kind, indexes) in
            [(ImportKind::Public, proto.public_dependency), (ImportKind::Weak, proto.weak_dependency)]
        {
            for index in indexes {
                imports.get_mut(index as usize).ok_or_else(|| invalid("import index"))?.kind = kind;
            }
        }
        let package = MessageProto {
            name: proto.package,
            nested_type: proto.message_type,
            enum_type: proto.enum_type,
            extension: proto.extension,
            ..MessageProto::default()
        };
        Ok(File {
            path: String::new(),
            syntax: self.syntax,
            imports,
            package: Message { options: self.options("File", &proto.options)?, ..self.message(&package, 0)? },
            services: proto.service.iter().map(|it| self.service(it)).collect::<Result<_, _>>()?,
        })
    }

    fn message(&mut self, proto: &MessageProto, depth: usize) -> Result<Message, SchemaError> {
        if depth > NESTING_MAX {
            return Err(SchemaError(format!("messages are nested more than {NESTING_MAX} levels deep")));
        }
        let statement = |range| ExtensionRanges { ranges: vec![inclusive(range)], options: Vec::new() };
        let mut message = Message {
            name: proto.name.clone(),
            reserved: Reserved::separate(proto.reserved_range.iter().map(inclusive), &proto.reserved_name),
            options: self.options("Message", &proto.options)?,
            extension_ranges: proto.extension_range.iter().map(statement).collect(),
            enums: proto.enum_type.iter().map(|it| self.enumeration(it)).collect::<Result<_, _>>()?,
            ..Message::default()
        };
        for nested in &proto.nested_type {
            message.messages.push(self.message(nested, depth + 1)?);
        }
        self.add_fields(proto, &mut message)?;
        Ok(message)
    }

    fn add_fields(&mut self, proto: &MessageProto, message: &mut Message) -> Result<(), SchemaError> {
        let names: HashSet<_> = proto.field.iter().chain(&proto.extension).filter_map(group_name).collect();
        let groups = message.messages.extract_if(.., |it| names.contains(it.name.as_str()));
        let mut groups = groups.map(|group| (group.name.clone(), group)).collect();
        for oneof in &proto.oneof_decl {
            let options = self.options("Oneof", &oneof.options)?;
            message.oneofs.push(Oneof { name: oneof.name.clone(), options, fields: Vec::new() });
        }
        for proto in &proto.field {
            let field = self.field(proto, &mut groups)?;
            match proto.oneof_index.filter(|_| !proto.proto3_optional) {
                Some(index) => {
                    let oneof =
                        message.oneofs.get_mut(index as usize).ok_or_else(|| invalid("oneof index"))?;
                    oneof.fields.push(Field { label: None, ..field });
                }
                None => message.fields.push(field),
            }
        }
        message.oneofs.retain(|oneof| !oneof.fields.is_empty());
        let blocks = proto.extension.iter().map(|it| {
            Ok(Extend { extendee: Reference::new(&it.extendee), fields: vec![self.field(it, &mut groups)?] })
        });
        message.extends = Extend::merge(blocks.collect::<Result<_, SchemaError>>()?);
        Ok(())
    }

    fn field(
        &mut self,
        proto: &FieldProto,
        groups: &mut HashMap<String, Message>,
    ) -> Result<Field, SchemaError> {
        let kind = if let Some(name) = group_name(proto) {
            FieldType::Group(Box::new(groups.remove(name).ok_or_else(|| invalid("group"))?))
        } else if proto.type_name.is_empty() {
            FieldType::Scalar(Type::try_from(proto.kind).map_err(|_| invalid("field type"))?)
        } else {
            FieldType::Named(Reference::new(&proto.type_name))
        };
        let label = Label::try_from(proto.label).unwrap_or(Label::Optional);
        let is_implicit =
            label == Label::Optional && self.syntax == Some(Syntax::Proto3) && !proto.proto3_optional;
        let default = proto.default_value.clone().map(|text| match kind {
            FieldType::Scalar(Type::String) => Ok(Value::String(text.into_bytes())),
            FieldType::Scalar(Type::Bytes) => Lexer::new(&format!("\"{text}\"")).bytes().map(Value::String),
            _ => Ok(Value::Literal(text)),
        });
        Ok(Field {
            label: (!is_implicit).then_some(label),
            options: self.options("Field", &proto.options)?,
            default: default.transpose()?,
            json_name: proto.json_name.clone().map(|name| Value::String(name.into_bytes())),
            ..Field::new(kind, &proto.name, proto.number)
        })
    }

    fn enumeration(&mut self, proto: &EnumProto) -> Result<Enum, SchemaError> {
        let mut values = Vec::new();
        for value in &proto.value {
            let options = self.options("EnumValue", &value.options)?;
            values.push(EnumValue { name: value.name.clone(), number: value.number, options });
        }
        let reserved =
            Reserved::separate(proto.reserved_range.iter().map(|it| it.start..=it.end), &proto.reserved_name);
        Ok(Enum {
            name: proto.name.clone(),
            reserved,
            options: self.options("Enum", &proto.options)?,
            values,
        })
    }

    fn service(&mut self, proto: &ServiceProto) -> Result<Service, SchemaError> {
        let parameter = |name: &str, is_stream| Parameter { message: Reference::new(name), is_stream };
        let mut methods = Vec::new();
        for method in &proto.method {
            methods.push(Method {
                name: method.name.clone(),
                request: parameter(&method.input_type, method.client_streaming),
                response: parameter(&method.output_type, method.server_streaming),
                options: self.options("Method", &method.options)?,
            });
        }
        Ok(Service { name: proto.name.clone(), options: self.options("Service", &proto.options)?, methods })
    }

    fn options(&mut self, element: &str, bytes: &[u8]) -> Result<Vec<Assignment>, SchemaError> {
        options::decode(self.pool, element, bytes, &mut self.option_budget_bytes)
    }
}

fn group_name(field: &FieldProto) -> Option<&str> {
    field.type_name.rsplit('.').next().filter(|_| field.kind == Type::Group as i32)
}

fn inclusive(range: &RangeProto) -> RangeInclusive<i32> {
    range.start..=range.end.saturating_sub(1)
}

fn invalid(what: &str) -> SchemaError {
    SchemaError(format!("invalid {what}"))
}

//! Builds the descriptor pools of `prost_reflect`. The library trusts its descriptors, so it only gets
//! checked ones, reduced to what affects the encoding.

use std::collections::HashSet;

use prost::Message as _;
use prost_reflect::DescriptorPool;

use super::messages::{EnumProto, FieldProto, MessageProto};
use super::writer::{Detail, Writer};
use crate::error::SchemaError;
use crate::protobuf::ast::{File, camel_case};
use crate::protobuf::model::Model;

/// The file that defines the options messages.
pub(in crate::protobuf) const DESCRIPTOR_PATH: &str = "google/protobuf/descriptor.proto";

pub(in crate::protobuf) fn for_payloads(
    imports: &[File],
    file: &File,
    model: &Model,
) -> Result<DescriptorPool, SchemaError> {
    // The library decodes options with the pool's own definitions, and panics if those are unusual.
    let defines = |element| model.find(&format!("google.protobuf.{element}Options")).is_some();
    if !has_descriptor_file(imports) && ["Message", "Field", "Enum"].iter().any(defines) {
        return Err(SchemaError(format!("the schema redefines messages of {DESCRIPTOR_PATH}")));
    }
    build(imports, file, &["allow_alias", "map_entry", "packed"])
}

/// The pool that defines the file's custom options, if it can have any. Its maps are plain lists, so that
/// their entries keep their order.
pub(in crate::protobuf) fn for_options(imports: &[File], file: &File) -> Option<DescriptorPool> {
    has_descriptor_file(imports).then(|| build(imports, file, &["allow_alias"]))?.ok()
}

fn has_descriptor_file(imports: &[File]) -> bool {
    imports.iter().any(|file| file.path == DESCRIPTOR_PATH)
}

fn build(
    imports: &[File],
    file: &File,
    flags: &'static [&'static str],
) -> Result<DescriptorPool, SchemaError> {
    let (standard, mut file_set) = (DescriptorPool::global(), Vec::new());
    let mut extension_numbers = HashSet::new();
    for (index, file) in imports.iter().chain([file]).enumerate() {
        let mut proto = Writer { file, pool: &standard, detail: Detail::Resolved(flags) }.write();
        // As in the resolver, a file sees all files before it.
        proto.name = index.to_string();
        proto.dependency = (0..index).map(|earlier| earlier.to_string()).collect();
        proto.public_dependency.clear();
        proto.weak_dependency.clear();
        proto.service.clear();
        reduce(&mut proto.message_type, &mut proto.enum_type, &mut proto.extension, &mut extension_numbers);
        file_set.push(FILE_TAG);
        file_set.extend(proto.encode_length_delimited_to_vec());
    }
    DescriptorPool::decode(&file_set[..]).map_err(|error| SchemaError(error.to_string()))
}

/// Removes reserved ranges and defaults, which the library checks in quadratic time, and repeated numbers.
/// A field whose JSON name is taken, as proto2 allows, gets its own name instead.
fn reduce(
    messages: &mut [MessageProto],
    enums: &mut [EnumProto],
    extensions: &mut Vec<FieldProto>,
    extension_numbers: &mut HashSet<(String, i32)>,
) {
    enums.iter_mut().for_each(|it| it.reserved_range.clear());
    // The library would accept two extensions with one number, and then panic on their values.
    extensions.retain(|it| extension_numbers.insert((it.extendee.clone(), it.number)));
    extensions.iter_mut().for_each(|it| it.default_value = None);
    for message in messages {
        let mut numbers = HashSet::new();
        message.field.retain(|it| numbers.insert(it.number));
        message.field.iter_mut().for_each(|it| it.default_value = None);
        let mut json_names = HashSet::new();
        for field in &mut message.field {
            if !json_names.insert(field.json_name.clone().unwrap_or_else(|| camel_case(&field.name))) {
                field.json_name = Some(field.name.clone());
            }
        }
        message.reserved_range.clear();
        reduce(&mut message.nested_type, &mut message.enum_type, &mut message.extension, extension_numbers);
    }
}

/// The tag of `FileDescriptorSet.file`.
const FILE_TAG: u8 = 0x0a;

//! Protobuf. The package `conformance` compares generated schemas with another compiler.

mod payloads;
mod readable;
mod texts;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use schema::{Format, Origin, Schema, SchemaError, Source};

use crate::cases;

const EVERYTHING: &str = include_str!("../fixtures/everything.proto");

fn try_parse(text: &str) -> Result<Schema, SchemaError> {
    cases::parse(Format::Protobuf, text, &[])
}

fn parse(text: &str) -> Schema {
    try_parse(text).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

fn parse_stored(text: &str) -> Schema {
    let source = Source { format: Format::Protobuf, text, dependencies: &[], origin: Origin::Stored };
    Schema::parse(&source).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

fn proto3(body: &str) -> String {
    format!("syntax = \"proto3\"; {body}")
}

fn serialized(schema: &Schema) -> String {
    schema.formatted_text("serialized").unwrap()
}

/// A length-delimited field.
fn delimited(number: u32, value: &[u8]) -> Vec<u8> {
    let mut field = Vec::new();
    prost::encoding::bytes::encode(number, &value.to_vec(), &mut field);
    field
}

/// Runs a test with the stack that `limits` promises to be enough.
fn on_small_stack(test: fn()) {
    std::thread::Builder::new().stack_size(1 << 20).spawn(test).unwrap().join().unwrap();
}

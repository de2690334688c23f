//! Generated and mutated Protobuf schemas and payloads. `protox`, an independent compiler, is the second
//! opinion.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor};
use protox::file::{File, FileResolver, GoogleFileResolver};
use schema::{Direction, Format, Origin, Policy, Schema, SchemaError, Source};
use test_support::random::Random;

const EVERYTHING: &str = include_str!("../../../schema/tests/fixtures/everything.proto");

#[test]
fn every_form_of_a_schema_means_the_same_to_another_compiler() {
    let generated = (0..60).map(|seed| {
        proto3(&format!(
            "package a.b; enum E {{ Z = 0; N = -1; }} {}",
            message(&mut Random::new(seed), "Top", 2)
        ))
    });
    for text in generated.chain([EVERYTHING.to_owned()]) {
        let (schema, expected) = (parse(&text), parse_descriptor(&compile(&text)));
        check_printing(&schema);
        assert_eq!(parse(&serialized(&schema)).normalized_text(), schema.normalized_text());
        let mut pool = DescriptorPool::global();
        pool.decode_file_descriptor_proto(&BASE64_STANDARD.decode(serialized(&schema)).unwrap()[..]).unwrap();
        let ours = pool.get_file_by_name("default").unwrap();
        for file in [ours, compile(&schema.canonical_text()), compile(&schema.normalized_text())] {
            assert_eq!(parse_descriptor(&file).normalized_text(), expected.normalized_text());
        }
        for direction in [Direction::Backward, Direction::Forward] {
            assert_eq!(schema.incompatibilities(&expected, direction, Policy::Strict), [], "{text}");
        }
    }
}

#[test]
fn a_mutated_schema_is_refused_or_printed_stably() {
    let descriptor = BASE64_STANDARD.decode(serialized(&parse(EVERYTHING))).unwrap();
    let mut accepted = 0;
    for seed in 0..300 {
        let text = String::from_utf8_lossy(&Random::new(seed).mutate(EVERYTHING.as_bytes())).into_owned();
        for schema in [text, BASE64_STANDARD.encode(Random::new(seed).mutate(&descriptor))]
            .iter()
            .flat_map(|it| try_parse(it))
        {
            check_printing(&schema);
            assert!(!serialized(&schema).is_empty());
            assert!(schema.decode(&[], b"").ok().is_none_or(|json| json.starts_with('{')), "seed {seed}");
            accepted += 1;
        }
    }
    assert!(accepted > 20, "{accepted}");
}

#[test]
fn the_validator_agrees_with_a_decoder_on_mutated_payloads() {
    let text = EVERYTHING.replace("required", "optional");
    let (schema, order) = (parse(&text), compile(&text).messages().nth(1).unwrap());
    let json = r#"{"id":"é","blob":"AAE=","counts":[1,-1],"R":1.5,"note":[{"text":"a"},{}],"card":7,"[shop.v1.Order.Line.line]":{}}"#;
    let (mut payload, mut accepted) = (Vec::new(), 0);
    schema.encode(&[1], json, &mut payload).unwrap();
    payload.extend(delimited(5, &delimited(2, &payload)));
    for seed in 0..5000 {
        let mutated = Random::new(seed).mutate(&payload);
        let (ours, theirs) =
            (schema.validate(&[1], &mutated), DynamicMessage::decode(order.clone(), &mutated[..]));
        assert_eq!(ours.is_ok(), theirs.is_ok(), "seed {seed}: {ours:?}, {:?}", theirs.as_ref().err());
        accepted += usize::from(ours.is_ok());
    }
    assert!((200..4800).contains(&accepted), "{accepted}");
}

#[test]
fn mutated_well_known_types_are_refused_or_converted() {
    let imports = ["any", "duration", "field_mask", "struct", "timestamp"]
        .map(|it| format!("import 'google/protobuf/{it}.proto';"));
    let body = "package google.protobuf; message M { Any a = 1; Duration d = 2; FieldMask f = 3; Struct s = 4; Timestamp t = 5; }";
    let schema = parse(&proto3(&(imports.concat() + body)));
    let json = r#"{"a":{"@type":"type.googleapis.com/google.protobuf.M"},"d":"-315576000000.5s","f":"aB.c,d","s":{"k":[1,null]},"t":"0001-01-02T03:04:05.6+01:00"}"#;
    let encode = |json: &str| {
        let mut payload = Vec::new();
        schema.encode(&[], json, &mut payload).map(|()| payload)
    };
    let (payload, mut accepted) = (encode(json).unwrap(), 0);
    for seed in 0..2000 {
        let from_json = encode(&String::from_utf8_lossy(&Random::new(seed).mutate(json.as_bytes())));
        let payloads = from_json.into_iter().chain([Random::new(seed).mutate(&payload)]);
        for encoded in payloads.flat_map(|it| encode(&schema.decode(&[], &it)?)) {
            assert!(schema.decode(&[], &encoded).is_ok(), "seed {seed}");
            accepted += 1;
        }
    }
    assert!(accepted > 100, "{accepted}");
    let most_negative = b"\x08\x80\x80\x80\x80\x80\x80\x80\x80\x80\x01";
    for number in [2, 5] {
        assert!(schema.decode(&[], &delimited(number, most_negative)).unwrap_err().reason.contains("range"));
    }
}

#[test]
fn indexes_may_count_map_entries() {
    let text = proto3(
        "package p; message A { map<bool, A> m = 1; message B { int32 b = 1; } message C { string c = 1; } }",
    );
    let descriptor = parse(&parse_descriptor(&compile(&text)).canonical_text());
    assert_eq!(descriptor.message_indexes("p.A.B"), Some(vec![0, 1]));
    assert_eq!(descriptor.record_name(&[0, 1]).unwrap(), "p.A.B");
    assert_eq!(descriptor.record_name(&[0, 0]), None);

    let normalized = parse(&descriptor.normalized_text());
    assert_eq!(normalized.message_indexes("A.B"), Some(vec![0, 0]));
    assert_eq!(normalized.message_indexes("A.MEntry"), None);
    for entries in [0, 1] {
        assert_eq!(normalized.decode(&[0, entries], b"\x08\x01").unwrap(), r#"{"b":1}"#);
        assert_eq!(normalized.decode(&[0, entries + 1], b"\x0a\x01x").unwrap(), r#"{"c":"x"}"#);
    }
}

fn check_printing(schema: &Schema) {
    let (canonical, normalized) = (schema.canonical_text(), schema.normalized_text());
    let stored = parse_stored(&canonical);
    assert_eq!(stored.canonical_text(), canonical);
    assert_eq!(stored.normalized_text(), normalized);
    assert_eq!(parse_stored(&normalized).normalized_text(), normalized);
    assert_eq!(stored.incompatibilities(schema, Direction::Backward, Policy::Strict), []);
}

fn message(random: &mut Random, name: &str, depth: usize) -> String {
    let types =
        ["int32", "sint64", "fixed32", "double", "bool", "string", "bytes", "E", "b.Top", ".a.b.E", name];
    let mut statements = Vec::new();
    for n in 1..=random.below(9) {
        let kind = random.pick(&types);
        let options = random.pick(&["", "", "[deprecated = true]", "[deprecated = false, ctype = CORD]"]);
        let statement = match random.below(7) {
            0 if depth > 0 => message(random, &format!("M{n}"), depth - 1),
            1 => format!("map<string, {kind}> by_key{n} = {n} {options};"),
            2 => format!("oneof o{n} {{ bool g{n} = 10{n}; {kind} f{n} = {n} {options}; }}"),
            3 => format!("reserved {n}000 to {n}005, {n}; /* and */ reserved 'f{n}';"),
            _ => format!("{} {kind} f{n} = {n} {options};", random.pick(&["", "optional", "repeated"])),
        };
        statements.insert(random.below(n), statement);
    }
    format!("message {name} {{ {} }}", statements.join("\n"))
}

fn try_parse(text: &str) -> Result<Schema, SchemaError> {
    Schema::parse(&Source { format: Format::Protobuf, text, dependencies: &[], origin: Origin::New })
}

fn compile(text: &str) -> FileDescriptor {
    struct OneFile(String);
    impl FileResolver for OneFile {
        fn open_file(&self, name: &str) -> Result<File, protox::Error> {
            GoogleFileResolver::new().open_file(name).or_else(|_| File::from_source(name, &self.0))
        }
    }
    let mut compiler = protox::Compiler::with_file_resolver(OneFile(text.to_owned()));
    compiler.open_file("default").unwrap_or_else(|error| panic!("{error:?}\n{text}"));
    compiler.descriptor_pool().get_file_by_name("default").unwrap()
}

fn parse_descriptor(file: &FileDescriptor) -> Schema {
    parse(&BASE64_STANDARD.encode(file.encode_to_vec()))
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

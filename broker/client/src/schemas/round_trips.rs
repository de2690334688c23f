//! Whatever is shown of a random record can be produced again to the same bytes, and found by a filter.

mod avro;
mod protobuf;

use fastrand::Rng;
use schema::framing::SchemaId;
use schema::json_text::{Document, Item, Kind, Quoted};
use schema::limits::PAYLOAD_DEPTH_MAX;
use schema::{Cancellation, Format, Notation, Origin, PayloadError, Schema, Source};

use crate::deserializer::tests::with_record;
use crate::deserializer::{Content, Decoding};
use crate::expression::{Candidate, Expression};

#[test]
#[ignore = "slow"]
fn shown_avro_is_produced_and_found() {
    for seed in 0..4000 {
        let sample = avro::sample(&mut Rng::with_seed(seed), 0);
        let schema = parse(Format::Avro, &sample.schema.to_string());
        let payload = produce(&schema, Some(Notation::Standard), &sample.value.to_string()).unwrap();
        check(&schema, &payload, seed);
        assert_eq!(
            produce(&schema, None, &schema.decode(&[], &payload).unwrap()),
            Ok(payload),
            "seed {seed}"
        );
    }
}

#[test]
fn shown_protobuf_is_produced_and_found() {
    let schema = parse(Format::Protobuf, protobuf::SCHEMA);
    for seed in 0..150 {
        let payload = protobuf::sample(&mut Rng::with_seed(seed), 0);
        let shown = check(&schema, &payload, seed);
        if let Some(standard) = schema.decode(&[], &payload).ok().filter(|it| !it.contains(r#""ratio":null"#))
        {
            assert_eq!(shown, standard, "where the JSON mapping loses nothing, the notations agree");
        }
    }
}

#[test]
fn shown_json_is_produced_and_found() {
    let schema = parse(Format::Json, "{}");
    for seed in 0..300 {
        check(&schema, json_sample(&mut Rng::with_seed(seed), 0).as_bytes(), seed);
    }
}

/// Returns what is shown.
fn check(schema: &Schema, payload: &[u8], seed: u64) -> String {
    let shown = schema.decode_as(Notation::Readable, &[], payload, &Cancellation::never()).unwrap();
    let named = produce(schema, Some(Notation::Readable), &shown);
    assert_eq!(named.as_deref(), Ok(payload), "seed {seed}: {shown}");
    match produce(schema, None, &shown) {
        Ok(unnamed) => assert_eq!(unnamed, payload, "seed {seed}: {shown}"),
        Err(error) => assert!(error.reason.contains("name the notation"), "seed {seed}: {error}"),
    }
    let document = Document::parse(&shown, PAYLOAD_DEPTH_MAX).unwrap();
    // An expression's length is limited.
    for (path, text) in scalars("value", document.root()).into_iter().filter(|(_, it)| it.len() < 900) {
        let filter = format!("{path} == {text} and {path} != 'other'");
        assert!(is_found(schema, payload, &shown, &filter), "seed {seed}: {filter} in {shown}");
    }
    shown
}

fn parse(format: Format, text: &str) -> Schema {
    Schema::parse(&Source { format, text, dependencies: &[], origin: Origin::New }).unwrap()
}

fn produce(schema: &Schema, notation: Option<Notation>, json: &str) -> Result<Vec<u8>, PayloadError> {
    let mut payload = Vec::new();
    let ambiguity = schema.encode_as(notation, &[], json, &mut payload, &Cancellation::never())?;
    assert!(ambiguity.is_none(), "a pipe would refuse {json}");
    Ok(payload)
}

/// The path and the text of each value that contains no others.
fn scalars<'a>(path: &str, item: Item<'a>) -> Vec<(String, &'a str)> {
    match item.kind() {
        Kind::Array => item
            .children()
            .enumerate()
            .flat_map(|(index, it)| scalars(&format!("{path}[{index}]"), it))
            .collect(),
        Kind::Object => item.members().flat_map(|(key, it)| scalars(&format!("{path}[{key}]"), it)).collect(),
        _ => vec![(path.to_owned(), item.text())],
    }
}

fn is_found(schema: &Schema, payload: &[u8], shown: &str, filter: &str) -> bool {
    let decoding = || Decoding {
        schema_id: Some(SchemaId::Number(1)),
        content: Ok(Content::Json(shown.to_owned())),
        navigator: schema.navigator(&[], payload),
    };
    with_record(None, Some(payload), &[], |record| {
        let candidate = Candidate { partition: 0, offset: 0, timestamp: 0, record };
        Expression::parse(filter).and_then(|mut it| it.test(&candidate, &mut |_, _| Some(decoding())))
            == Ok(true)
    })
}

fn json_sample(rng: &mut Rng, depth: usize) -> String {
    match rng.usize(if depth < 3 { 0..5 } else { 2..5 }) {
        0 => format!("[{},{}]", json_sample(rng, depth + 1), json_sample(rng, depth + 1)),
        1 => format!("{{{}:{}}}", Quoted(pick(rng, TEXTS)), json_sample(rng, depth + 1)),
        2 => Quoted(pick(rng, TEXTS)).to_string(),
        3 => format!("{}{}", integer(rng), pick(rng, &["", ".50", "e400", ".000000000000000000001"])),
        _ => pick(rng, &["null", "true", "{}", "-0"]).to_owned(),
    }
}

fn pick<T: Copy>(rng: &mut Rng, items: &[T]) -> T {
    items[rng.usize(..items.len())]
}

/// Every magnitude is equally likely.
fn integer(rng: &mut Rng) -> i64 {
    if rng.u8(..10) == 0 { pick(rng, &[i64::MIN, i64::MAX]) } else { rng.i64(..) >> rng.u32(..64) }
}

const TEXTS: &[&str] = &[
    "",
    "A",
    "NaN",
    "12.50",
    "7",
    "@long",
    "\0\"\\\nÿ",
    "2026-01-02",
    "09:00:00",
    "2026-01-02T09:00:00Z",
    "2026-01-02 09:00:00",
];

//! Properties of random schemas and values, and of their mutations.

use schema::{Format, Schema};
use serde_json::{Value, json};
use test_support::random::Random;

use super::{encode, findings, parse, record};
use crate::cases;

/// Returns a schema that is not a union, its label in a union, and one of its values.
fn sample(random: &mut Random, depth: usize) -> (Value, String, Value) {
    let name = format!("{}.N{}", random.pick(&["a", "a.b"]), random.bits());
    let number = random.bits() as i64 >> random.below(64);
    let primitive = |keyword: &str, value| (json!(keyword), keyword.to_owned(), value);
    match if depth < 2 { 9 + random.below(5) } else { random.below(if depth < 4 { 12 } else { 9 }) } {
        0 => primitive("boolean", json!(number < 0)),
        1 => primitive("int", json!(number as i32)),
        2 => primitive("long", json!(number)),
        3 => primitive("float", json!(f64::from(number as i16) / 4.0)),
        4 => primitive("double", json!(f64::from(number as i32) / 8.0)),
        5 => primitive("bytes", json!("\0ÿ".repeat(random.below(4)))),
        6 => primitive("string", json!(random.pick(&["a", "\"\n", "é😀"]).repeat(random.below(40)))),
        7 => (
            json!({"type": "fixed", "name": name, "size": 2, "z": 1.5, "aliases": ["Z", "c.A"]}),
            name,
            json!("é["),
        ),
        8 => (
            json!({"type": "enum", "name": name, "symbols": ["A", "B"]}),
            name,
            json!(random.pick(&["A", "B"])),
        ),
        9 => {
            let (items, value) = member(random, depth);
            (json!({"type": "array", "items": items}), "array".into(), json!(vec![value; random.below(4)]))
        }
        10 => {
            let (values, value) = member(random, depth);
            (json!({"type": "map", "values": values}), "map".into(), json!({"k": value, "é": value}))
        }
        _ => {
            let (types, values): (Vec<_>, Vec<_>) =
                (0..random.below(5)).map(|_| member(random, depth)).unzip();
            let members = values.into_iter().enumerate().map(|(index, it)| (format!("f{index}"), it));
            (record(&name, &types), name, members.collect())
        }
    }
}

fn member(random: &mut Random, depth: usize) -> (Value, Value) {
    let (schema, label, value) = sample(random, depth + 1);
    match random.below(5) {
        0 => (json!([schema, "null"]), json!(null)),
        1 => (json!(["null", schema]), json!({ label: value })),
        _ => (schema, value),
    }
}

fn check_printing(schema: &Schema) {
    for print in [Schema::canonical_text, Schema::normalized_text] {
        let text = print(schema);
        let again = cases::parse(Format::Avro, &text, &[]).unwrap();
        assert_eq!(print(&again), text);
        assert!(findings(schema, &again).is_empty() && findings(&again, schema).is_empty(), "{text}");
    }
}

#[test]
#[ignore = "slow"]
fn printing_is_stable_and_keeps_the_meaning() {
    for seed in 0..200 {
        let mut random = Random::new(seed);
        let (schema, ..) = sample(&mut random, 0);
        check_printing(&parse(&schema));
        for _ in 0..20 {
            let text = random.mutate(schema.to_string().as_bytes());
            cases::parse(Format::Avro, &String::from_utf8_lossy(&text), &[]).iter().for_each(check_printing);
        }
    }
}

#[test]
fn valid_payloads_survive_both_conversions() {
    let read = |json: &str| serde_json::from_str::<Value>(json).unwrap();
    for seed in 0..500 {
        let mut random = Random::new(seed);
        let (schema, label, value) = sample(&mut random, 0);
        let schema = parse(&schema);
        let bytes = encode(&schema, &value.to_string()).unwrap();
        assert_eq!(read(&schema.decode(&[], &bytes).unwrap()), value, "seed {seed}");
        let is_valid = |end| schema.validate(&[], &bytes[..end]).is_ok();
        assert!((0..bytes.len()).all(|end| is_valid(end) == (label == "bytes")), "seed {seed}");
        for bytes in (0..20).map(|_| random.mutate(&bytes)).filter(|it| schema.validate(&[], it).is_ok()) {
            let json = schema.decode(&[], &bytes).unwrap();
            let again = schema.decode(&[], &encode(&schema, &json).unwrap()).unwrap();
            assert_eq!(read(&again), read(&json), "seed {seed}");
        }
    }
}

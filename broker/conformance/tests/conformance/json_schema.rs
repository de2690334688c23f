//! Generated and mutated JSON schemas. The `jsonschema` crate is the second opinion.

use schema::{Direction, Format, Origin, Policy, Schema, SchemaError, Source};
use serde_json::{Value, json};
use test_support::random::Random;

const DRAFT_7: &str = "http://json-schema.org/draft-07/schema#";
const DRAFT_2020: &str = "https://json-schema.org/draft/2020-12/schema";
const SAMPLES: &str = include_str!("../../../schema/tests/fixtures/json.jsonl");

/// The keywords for which a compatible verdict is a guarantee. The rules for the others are lax.
const EXACT: &str =
    "type enum const minimum maxLength maxItems uniqueItems items properties additionalProperties anyOf";
const OTHERS: &str = "allOf oneOf not if then else required pattern patternProperties propertyNames contains \
    minContains prefixItems dependentSchemas dependentRequired unevaluatedItems unevaluatedProperties";
const NAMES: [&str; 3] = ["a", "b", "ab"];

fn schema(random: &mut Random, keywords: &[&str], depth: usize) -> Value {
    if depth == 0 {
        return random
            .pick(&[
                json!(true),
                json!(false),
                json!({"type": "integer"}),
                json!({"type": "array", "items": {"$ref": "#"}}),
            ])
            .clone();
    }
    // Without `type`, the checker infers one from the other keywords, which is lax.
    let mut members = if keywords.contains(&"not") {
        json!({})
    } else {
        json!({"type": random.pick(&["object", "array"])})
    };
    for _ in 0..=random.below(4) {
        let (keyword, name) = (*random.pick(keywords), *random.pick(&NAMES));
        let mut child = || schema(random, keywords, depth - 1);
        members[keyword] = match keyword {
            "type" => {
                json!([random.pick(&["object", "integer"]), random.pick(&["array", "string", "number"])])
            }
            "enum" => json!([value(random, 1), "b"]),
            "const" => value(random, 1),
            "minimum" | "maxLength" | "maxItems" | "minContains" => json!(random.below(3)),
            "uniqueItems" => json!(true),
            "pattern" => json!(name),
            "required" => json!([name]),
            "dependentRequired" => json!({"a": [name]}),
            "properties" | "patternProperties" | "dependentSchemas" => json!({name: child()}),
            "allOf" | "anyOf" | "oneOf" | "prefixItems" => json!([child(), child()]),
            _ => child(),
        };
    }
    members
}

fn value(random: &mut Random, depth: usize) -> Value {
    match random.below(if depth == 0 { 1 } else { 3 }) {
        0 => random.pick(&[json!(null), json!(0), json!(2), json!(1.5), json!("a"), json!("ab")]).clone(),
        1 => (0..random.below(4)).map(|_| value(random, depth - 1)).collect(),
        _ => (0..random.below(4)).map(|_| (*random.pick(&NAMES), value(random, depth - 1))).collect(),
    }
}

#[test]
fn validation_agrees_with_the_library_and_every_schema_reads_itself() {
    let keywords: Vec<_> = EXACT.split(' ').chain(OTHERS.split(' ')).collect();
    for seed in 0..600 {
        let mut random = Random::new(seed);
        let mut text = schema(&mut random, &keywords, 1 + seed as usize % 3);
        text["$schema"] = json!(random.pick(&[DRAFT_7, DRAFT_2020]));
        let (ours, library) = (parse(&text), jsonschema::options().offline().build(&text).unwrap());
        for payload in (0..20).map(|_| value(&mut random, 3)) {
            assert_eq!(violation(&ours, &payload).is_empty(), library.is_valid(&payload), "{text} {payload}");
        }
        assert_eq!(kinds(&ours, &ours).first(), None, "{text}");
    }
}

#[test]
fn a_compatible_reader_accepts_what_the_writer_does() {
    let (keywords, mut random) = (EXACT.split(' ').collect::<Vec<_>>(), Random::new(1));
    let payloads: Vec<_> = (0..80).map(|_| value(&mut random, 2)).collect();
    let samples = (0..120).map(|index| {
        let schema = parse(&schema(&mut random, &keywords, 1 + index % 2));
        (payloads.iter().map(|it| violation(&schema, it).is_empty()).collect::<Vec<_>>(), schema)
    });
    let (samples, mut compatible) = (samples.collect::<Vec<_>>(), 0);
    for (written, writer) in &samples {
        for (read, reader) in samples.iter().filter(|(_, reader)| kinds(writer, reader).is_empty()) {
            compatible += 1;
            let lost = payloads.iter().enumerate().find(|(index, _)| written[*index] && !read[*index]);
            assert_eq!(lost, None, "{} to {}", writer.canonical_text(), reader.canonical_text());
        }
    }
    assert!(compatible > 2 * samples.len(), "{compatible}");
}

/// Replaces or removes one keyword, at any depth.
fn edit(random: &mut Random, keywords: &[&str], text: &mut Value) {
    let mut children: Vec<&mut Value> = Vec::new();
    for (keyword, value) in text.as_object_mut().into_iter().flatten() {
        match (keyword.as_str(), value) {
            ("properties" | "patternProperties" | "dependentSchemas", Value::Object(members)) => {
                children.extend(members.values_mut());
            }
            ("allOf" | "anyOf" | "oneOf" | "prefixItems", Value::Array(branches)) => {
                children.extend(branches)
            }
            ("const" | "dependentRequired", _) => {}
            (_, value) => children.push(value),
        }
    }
    children.retain(|it| it.is_object());
    if !children.is_empty() && random.below(3) > 0 {
        let index = random.below(children.len());
        return edit(random, keywords, children[index]);
    }
    let members = text.as_object_mut().unwrap();
    if !members.is_empty() && random.below(2) == 0 {
        let keyword = members.keys().nth(random.below(members.len())).unwrap().clone();
        members.remove(&keyword);
    } else {
        members.extend(schema(random, keywords, 1).as_object().cloned().into_iter().flatten().take(1));
    }
}

/// Confluent's lax rules do not apply below `then`, which it does not analyze.
#[test]
fn below_an_unanalyzed_keyword_a_compatible_verdict_is_a_guarantee() {
    let (keywords, mut random) =
        (EXACT.split(' ').chain(OTHERS.split(' ')).collect::<Vec<_>>(), Random::new(1));
    let evaluating = "properties patternProperties prefixItems items contains allOf anyOf oneOf not \
        if then else dependentSchemas unevaluatedItems unevaluatedProperties";
    let evaluating: Vec<_> = evaluating.split(' ').collect();
    let payloads: Vec<_> = (0..60).map(|_| value(&mut random, 2)).collect();
    let (rounds, mut compatible) = (600, 0);
    for round in 0..rounds {
        let keywords = if round % 2 == 0 { &keywords } else { &evaluating };
        let mut texts = vec![schema(&mut random, keywords, 1 + round / 2 % 3); 2];
        edit(&mut random, keywords, &mut texts[1]);
        let [one, other] =
            [0, 1].map(|it| parse(&json!({"$schema": DRAFT_2020, "if": true, "then": texts[it]})));
        for (old, new) in
            [(&one, &other), (&other, &one)].into_iter().filter(|it| kinds(it.0, it.1).is_empty())
        {
            compatible += 1;
            let lost =
                payloads.iter().find(|it| violation(old, it).is_empty() && !violation(new, it).is_empty());
            assert_eq!(lost, None, "{} to {}", old.canonical_text(), new.canonical_text());
        }
    }
    assert!(compatible > rounds / 2, "{compatible}");
}

#[test]
fn a_mutated_schema_is_refused_or_equals_its_printed_text() {
    let samples: Vec<Value> = SAMPLES.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let mut accepted = 0;
    for seed in 0..5000 {
        let mut random = Random::new(seed);
        let sample = random.pick(&samples)["new"].as_str().unwrap();
        let text = String::from_utf8_lossy(&random.mutate(sample.as_bytes())).into_owned();
        let Ok(schema) = try_parse(&text) else { continue };
        accepted += 1;
        let again = try_parse(&schema.normalized_text()).unwrap();
        assert_eq!(again.canonical_text(), schema.normalized_text());
        assert!(kinds(&schema, &again).is_empty(), "{text}");
        let payload = value(&mut random, 2).to_string();
        let payload = random.mutate(payload.as_bytes());
        assert_eq!(schema.validate(&[], &payload), again.validate(&[], &payload), "{text}");
    }
    assert!(accepted > 200, "{accepted}");
}

fn try_parse(text: &str) -> Result<Schema, SchemaError> {
    Schema::parse(&Source { format: Format::Json, text, dependencies: &[], origin: Origin::New })
}

fn parse(schema: &Value) -> Schema {
    try_parse(&schema.to_string()).unwrap()
}

/// Empty if the payload is valid.
fn violation(schema: &Schema, payload: &Value) -> String {
    schema.validate(&[], payload.to_string().as_bytes()).err().map(|it| it.to_string()).unwrap_or_default()
}

fn kinds(old: &Schema, new: &Schema) -> Vec<&'static str> {
    new.incompatibilities(old, Direction::Backward, Policy::Strict).iter().map(|it| it.kind).collect()
}

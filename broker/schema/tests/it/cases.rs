//! Runs files of recorded cases, with one JSON object per line. Those in `fixtures` are model-written
//! schemas, with the texts and verdicts that Confluent Schema Registry 8.3.1 returned for them.

use std::path::Path;

use schema::{Dependency, Direction, Format, Origin, Policy, Schema, SchemaError, Source};
use serde_json::Value;

pub(crate) fn fixture(file: &str) -> Vec<Value> {
    read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(file))
}

/// Another project's cases, from the directory in `SCHEMA_CASES`.
pub(crate) fn external(file: &str) -> Vec<Value> {
    read(&Path::new(&std::env::var("SCHEMA_CASES").expect("SCHEMA_CASES names a directory")).join(file))
}

/// Parses a new schema. `references` are names and texts.
pub(crate) fn parse(format: Format, text: &str, references: &[(&str, &str)]) -> Result<Schema, SchemaError> {
    let dependencies: Vec<_> = references.iter().map(|(name, text)| Dependency { name, text }).collect();
    Schema::parse(&Source { format, text, dependencies: &dependencies, origin: Origin::New })
}

/// `unanalyzed` has the names and directions of the cases that Confluent accepts only because it ignores the
/// change, and that are incompatible here.
pub(crate) fn check_compatibility(format: Format, cases: &[Value], unanalyzed: &[&str]) {
    let mut wrong = Vec::new();
    for case in cases {
        let [old, new] = ["old", "new"].map(|key| schema_of(format, case, key, &format!("{key}_references")));
        for (key, direction) in [("backward", Direction::Backward), ("forward", Direction::Forward)] {
            let found = new.incompatibilities(&old, direction, Policy::Strict);
            let name = format!("{}, {key}", case["name"].as_str().unwrap());
            if case[key].as_bool().is_some_and(|it| it != found.is_empty()) != unanalyzed.contains(&&*name) {
                wrong.push(format!("{name}: {found:?}"));
            }
        }
    }
    assert!(!cases.is_empty() && wrong.is_empty(), "{wrong:#?}");
}

/// Checks the format's cases in `canonical.jsonl`.
pub(crate) fn check_canonical(format: Format) {
    let mut cases = fixture("canonical.jsonl");
    cases.retain(|case| case["type"] == format.name());
    assert!(!cases.is_empty());
    for case in cases {
        let schema = schema_of(format, &case, "sent", "references");
        assert_eq!(schema.canonical_text(), case["stored"].as_str().unwrap(), "{}", case["name"]);
        if let Some(normalized) = case["normalized"].as_str() {
            assert_eq!(schema.normalized_text(), normalized, "{}, normalized", case["name"]);
        }
    }
}

fn read(path: &Path) -> Vec<Value> {
    std::fs::read_to_string(path).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn schema_of(format: Format, case: &Value, text_key: &str, references_key: &str) -> Schema {
    let references = case[references_key].as_object().into_iter().flatten();
    let references: Vec<_> = references.map(|(name, text)| (name.as_str(), text.as_str().unwrap())).collect();
    parse(format, case[text_key].as_str().unwrap(), &references)
        .unwrap_or_else(|error| panic!("{} {text_key}: {error}", case["name"]))
}

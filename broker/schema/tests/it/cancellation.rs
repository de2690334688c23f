//! Work whose time is not linear in the payload stops when it is cancelled.

use std::cell::Cell;

use schema::{Cancellation, Direction, Format, Policy};
use serde_json::{Value, json};

use crate::cases;

/// Runs `work` until its third check, which it must reach and heed.
fn assert_stops(what: &str, work: impl Fn(&Cancellation<'_>) -> bool) {
    let checks = Cell::new(0);
    let should_stop = || checks.replace(checks.get() + 1) == 2;
    let cancellation = Cancellation::when(&should_stop);
    assert!(!work(&cancellation) && cancellation.is_cancelled() && checks.get() == 3, "{what}");
}

#[test]
fn json_validation_and_comparison_stop() {
    let options: Value = (0..500).map(|it| json!({"const": it})).collect();
    for (schema, payload) in [
        (json!({"items": {"oneOf": options}}), json!(vec![7; 1000])),
        (json!({"not": {"pattern": "(a|ab){2000}c"}}), json!("a".repeat(2000))),
        (json!({"not": {"pattern": "^(a|aa)+\\1[^a]"}}), json!("a".repeat(50))),
        (json!({"allOf": vec![json!({"uniqueItems": true}); 100]}), (0..1000).collect()),
    ] {
        let (parsed, payload) =
            (cases::parse(Format::Json, &schema.to_string(), &[]).unwrap(), payload.to_string());
        assert_stops(&format!("{:.60}", schema.to_string()), |it| {
            parsed.validate_until(&[], payload.as_bytes(), it).is_ok()
        });
    }
    let [old, new] = [
        json!({"patternProperties": {"(a|ab){2000}c": false}}),
        json!({"properties": {"a".repeat(2000): {}}}),
    ]
    .map(|it| cases::parse(Format::Json, &it.to_string(), &[]).unwrap());
    assert_stops("comparison", |it| {
        new.incompatibilities_until(&old, Direction::Backward, Policy::Strict, it).is_empty()
    });
}

#[test]
fn avro_values_without_bytes_count_as_work() {
    let item = json!({"type": "record", "name": "R", "fields": [{"name": "a", "type": "null"}]});
    let schema =
        cases::parse(Format::Avro, &json!({"type": "array", "items": item}).to_string(), &[]).unwrap();
    // 32,768 items.
    let payload = [0x80, 0x80, 0x04, 0];
    assert_eq!(schema.validate(&[], &payload), Ok(()));
    assert_stops("validation", |it| schema.validate_until(&[], &payload, it).is_ok());
    assert_stops("decoding", |it| schema.decode_until(&[], &payload, it).is_ok());
}

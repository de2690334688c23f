//! Schemas and payloads that are built to exhaust the stack, the time or the memory.

use json::testing::{RESERVED_KEY, stack_overflow};
use schema::limits::{PAYLOAD_DEPTH_MAX, SCHEMA_DEPTH_MAX};
use schema::{Format, Origin, Schema, Source};
use serde_json::{Value, json};

use super::{DRAFT_2020, kinds, parse, violation};
use crate::cases;

/// Definitions of which each refers to the next.
fn chain(length: usize, link: fn(Value) -> Value, last_type: &str) -> Schema {
    let links = (1..=length).map(|next| link(json!({"$ref": format!("#/d/{next}")})));
    stored(&json!({"$ref": "#/d/0", "d": links.chain([json!({"type": last_type})]).collect::<Value>()}))
}

/// As an earlier version or another registry has accepted it.
fn stored(schema: &Value) -> Schema {
    let text = &schema.to_string();
    Schema::parse(&Source { format: Format::Json, text, dependencies: &[], origin: Origin::Stored }).unwrap()
}

fn nested(depth: usize, key: &str) -> Value {
    (1..depth).fold(json!({}), |inner, _| json!({key: inner}))
}

#[test]
fn a_repeated_key_cannot_evade_a_condition() {
    let schema =
        stored(&json!({"if": {"properties": {"kind": {"const": "card"}}}, "then": {"required": ["number"]}}));
    let payloads =
        [r#"{"kind":"x","kind":"card"}"#, r#"{"kind":"card","kind":"x"}"#, r#"{"kind":"x","a":{"kind":1}}"#];
    assert_eq!(payloads.map(|it| schema.validate(&[], it.as_bytes()).is_ok()), [false, false, true]);
    assert!(stored(&json!({"const": {"a": 1}})).validate(&[], br#"{"a":2,"a":1}"#).is_err());
    assert!(stored(&json!({"uniqueItems": true})).validate(&[], br#"[{"a":1,"a":2},{"a":1}]"#).is_err());
}

#[test]
fn a_stored_schema_may_exceed_the_limits_of_a_new_one_and_parsing_can_be_cancelled() {
    let text = &json!({"pattern": "^(\\w+ ){0,20000}$"}).to_string();
    let source = |origin| Source { format: Format::Json, text, dependencies: &[], origin };
    assert!(Schema::parse(&source(Origin::New)).is_err());
    Schema::parse(&source(Origin::Stored)).unwrap().validate(&[], br#""a ""#).unwrap();
    assert!(Schema::parse_until(&source(Origin::Stored), &schema::Cancellation::when(&|| true)).is_err());
}

#[test]
fn recursion_fits_in_a_stack_of_one_mebibyte() {
    let test = || {
        let cycle = |keyword: &str, value| {
            stored(&json!({"$schema": DRAFT_2020, keyword: value, "unevaluatedProperties": false}))
        };
        let deep_union = (0..45)
            .fold(json!({"$ref": "#"}), |it, _| json!({"anyOf": [it], "unevaluatedProperties": false}));
        let long = chain(5000, |next| next, "number");
        assert_eq!(kinds(&long, &chain(3000, |next| next, "integer")), ["TYPE_NARROWED"]);
        for schema in [cycle("$ref", json!("#")), cycle("not", deep_union), long] {
            assert!(violation(&schema, &json!({})).contains("nested more than"));
            assert!(kinds(&schema, &schema).is_empty());
        }
        let list = parse(&json!({"properties": {"next": {"$ref": "#"}}}));
        assert_eq!(violation(&list, &nested(PAYLOAD_DEPTH_MAX, "next")), "");
        assert!(violation(&list, &nested(PAYLOAD_DEPTH_MAX + 1, "next")).contains("nested more than"));
        assert!(list.validate(&[], &[b'['; 100_000]).is_err());
        assert_ne!(violation(&parse(&nested(SCHEMA_DEPTH_MAX, "not")), &json!(1)), "");
        assert!(cases::parse(Format::Json, &nested(SCHEMA_DEPTH_MAX + 1, "not").to_string(), &[]).is_err());
        let groups = parse(&json!({"pattern": format!("{}a{}", "(b|c".repeat(62), ")+".repeat(62))}));
        assert_eq!(violation(&groups, &json!("b")), "");
    };
    std::thread::Builder::new().stack_size(1 << 20).spawn(test).unwrap().join().unwrap();
}

#[test]
fn a_subschema_is_not_applied_once_for_each_path_to_it() {
    let [old, new] = ["integer", "number"].map(|it| chain(60, |next| json!({"anyOf": [next, next]}), it));
    assert_eq!(violation(&old, &json!("")), "the value matches none of the alternatives");
    assert_eq!(violation(&chain(60, |next| json!({"allOf": [next, next]}), "integer"), &json!(1)), "");
    assert!(kinds(&old, &new).is_empty() && kinds(&new, &old).contains(&"TYPE_NARROWED"));
}

#[test]
fn a_recursive_tagged_union_is_not_exponential() {
    let branches =
        [1, 2, 3].map(|tag| json!({"properties": {"child": {"$ref": "#"}, "tag": {"const": tag}}}));
    let tree = (0..50).fold(json!({"tag": 1}), |child, _| json!({"child": child, "tag": 3}));
    assert_eq!(violation(&parse(&json!({"oneOf": branches})), &tree), "");
}

#[test]
#[ignore = "slow"]
fn a_wide_union_may_gain_a_branch() {
    let union =
        |first| parse(&json!({"oneOf": (first..5000).map(|it| json!({"const": it})).collect::<Value>()}));
    assert!(kinds(&union(1), &union(0)).is_empty());
}

#[test]
#[ignore = "slow"]
fn a_comparison_has_a_work_limit() {
    // Cycles of coprime lengths pair every definition with every other.
    let names: Vec<_> = (0..800).map(|it| it.to_string()).collect();
    let cycle = |length: usize| {
        let link = |it| json!({"items": {"$ref": format!("#/d/{}", (it + 1) % length)}, "required": names});
        parse(&json!({"$ref": "#/d/0", "d": (0..length).map(link).collect::<Value>()}))
    };
    assert_eq!(kinds(&cycle(80), &cycle(81)), ["SCHEMA_TOO_COMPLEX"]);
}

#[test]
fn matching_is_bounded() {
    for (pattern, length, expected) in [
        ("^(a+)+b$", 20_000, None),
        ("^[a-z]{1,5000}$", 5000, Some("under \"not\"")),
        ("^(?!\\s*$).+$", 20_000, Some("under \"not\"")),
        ("^(a|aa)+\\1[^a]", 50, Some("backtracking limit")),
        ("^(a)\\1*+$", 20_000, Some("under \"not\"")),
        ("^((?=.*$).)*b", 20_000, None),
        ("a[ab]{5000}c", 20_000, None),
    ] {
        // Under `not`, a match that was abandoned must not count as one that failed.
        let found = violation(&parse(&json!({"not": {"pattern": pattern}})), &json!("a".repeat(length)));
        assert!(expected.map_or(found.is_empty(), |it| found.contains(it)), "{pattern}: {found}");
    }
}

#[test]
fn the_values_of_a_payload_are_limited() {
    let (schema, zeros) = (parse(&json!({})), "0,".repeat(schema::limits::JSON_VALUES_MAX));
    assert!(schema.validate(&[], format!("[{zeros}0]").as_bytes()).unwrap_err().reason.contains("values"));
    assert_eq!(violation(&schema, &json!(zeros)), "");
}

#[test]
#[ignore = "slow"]
fn items_that_differ_only_in_nesting_are_not_compared_in_pairs() {
    let schema = parse(&json!({"uniqueItems": true}));
    let item =
        |it: u32| (0..15).map(|bit| if it >> bit & 1 == 0 { json!([]) } else { json!([[]]) }).collect();
    assert_eq!(violation(&schema, &Value::Array((0..20_000).map(item).collect())), "");
    assert!(violation(&schema, &json!([[1e16], 0, [10_u64.pow(16)]])).contains("non-unique"));
}

#[test]
fn a_schema_that_cannot_be_validated_is_refused() {
    let links = (1..=300).map(|next| json!({"$ref": format!("#/d/{next}")})).chain([json!({})]);
    for (schema, reason) in [
        (json!({"pattern": "(((?=a|)){99999}){99999}b"}), "too large"),
        (json!({"pattern": "((){99999}){99999}"}), "too large"),
        (json!({"pattern": "((a{1000}){1000}){1000}"}), "too large"),
        (json!({"pattern": "\\p{Nonsense}"}), "invalid"),
        (json!({"anyOf": [{"type": "string"}, {"$ref": "#"}]}), "cycle"),
        (json!({"$ref": "#/d/0", "d": links.collect::<Value>()}), "200 deep"),
    ] {
        let error = cases::parse(Format::Json, &schema.to_string(), &[]).unwrap_err();
        assert!(error.0.contains(reason), "{error}");
    }
}

#[test]
fn a_valid_payload_is_not_refused_for_its_cost() {
    let letters = |max: u32| json!({"pattern": format!(r"^[\p{{L}} .'-]{{1,{max}}}$")});
    let codes: Value = (0..300).map(|it| json!({"const": it})).collect();
    for (schema, payload) in [
        (json!({"pattern": ".{1,4096}$"}), json!("A note. ".repeat(1000))),
        (json!({"pattern": r"^(.|\n){1,2000}$"}), json!("A note.\n".repeat(250))),
        (json!({"allOf": (80..100).map(letters).collect::<Value>()}), json!("Zoë")),
        (json!({"items": {"oneOf": codes}}), json!(vec![7; 500])),
    ] {
        assert_eq!(violation(&parse(&schema), &payload), "");
    }
}

#[test]
fn the_key_that_serde_json_reserves_is_an_ordinary_property() {
    let (order, disguised) = (parse(&json!({"required": ["id"]})), json!({RESERVED_KEY: r#"{"id":1}"#}));
    let missing = violation(&order, &json!({}));
    assert_ne!(missing, "");
    assert_eq!(violation(&order, &disguised), missing);
    assert_eq!(order.validate(&[], stack_overflow().as_bytes()).unwrap_err().to_string(), missing);
    let holder = parse(&json!({"required": [RESERVED_KEY], "additionalProperties": {"type": "string"}}));
    assert_eq!(violation(&holder, &disguised), "");
    holder.validate(&[], stack_overflow().as_bytes()).unwrap();
}

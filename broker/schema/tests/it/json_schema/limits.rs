//! Schemas and payloads that are built to exhaust the stack, the time or the memory.

use json::testing::{RESERVED_KEY, stack_overflow};
use schema::limits::{PAYLOAD_DEPTH_MAX, SCHEMA_DEPTH_MAX};
use schema::{Format, Schema};
use serde_json::{Value, json};

use super::{DRAFT_2020, kinds, parse, violation};
use crate::cases;

/// Definitions of which each refers to the next.
fn chain(length: usize, link: fn(Value) -> Value, last_type: &str) -> Schema {
    let links = (1..=length).map(|next| link(json!({"$ref": format!("#/d/{next}")})));
    parse(&json!({"$ref": "#/d/0", "d": links.chain([json!({"type": last_type})]).collect::<Value>()}))
}

fn nested(depth: usize, key: &str) -> Value {
    (1..depth).fold(json!({}), |inner, _| json!({key: inner}))
}

#[test]
fn recursion_fits_in_a_stack_of_one_mebibyte() {
    let test = || {
        let cycle = |keyword: &str, value| {
            parse(&json!({"$schema": DRAFT_2020, keyword: value, "unevaluatedProperties": false}))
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
fn an_exponential_schema_is_compared_but_not_applied() {
    let [old, new] = ["integer", "number"].map(|it| chain(60, |next| json!({"anyOf": [next, next]}), it));
    assert!(violation(&old, &json!("")).contains("work limit"));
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
fn a_wide_union_may_gain_a_branch() {
    let union =
        |first| parse(&json!({"oneOf": (first..5000).map(|it| json!({"const": it})).collect::<Value>()}));
    assert!(kinds(&union(1), &union(0)).is_empty());
}

#[test]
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
        ("^(?!\\s*$).+$", 1000, Some("under \"not\"")),
        ("^(a|aa)+\\1[^a]", 50, Some("backtracking limit")),
        ("^((?=.*$).)*b", 20_000, Some("work limit")),
        ("a[ab]{5000}c", 20_000, Some("work limit")),
        ("((a{1000}){1000}){1000}", 0, Some("too large")),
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
fn items_that_differ_only_in_nesting_are_not_compared_in_pairs() {
    let schema = parse(&json!({"uniqueItems": true}));
    let item =
        |it: u32| (0..15).map(|bit| if it >> bit & 1 == 0 { json!([]) } else { json!([[]]) }).collect();
    assert_eq!(violation(&schema, &Value::Array((0..20_000).map(item).collect())), "");
    assert!(violation(&schema, &json!([[1e16], 0, [10_u64.pow(16)]])).contains("non-unique"));
}

#[test]
fn backtracking_counts_as_work() {
    let schema = parse(&json!({"items": {"not": {"pattern": "^(a|aa)+\\1[^a]"}}}));
    let strings = |count| json!(vec!["a".repeat(13); count]);
    assert_eq!(violation(&schema, &strings(1)), "");
    assert!(violation(&schema, &strings(100)).contains("work limit"));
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

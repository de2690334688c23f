//! Avro schemas: parsing, printing and compatibility.

mod limits;
mod notations;
mod payloads;
mod properties;

use schema::{Direction, Format, Origin, Policy, Schema, Source};
use serde_json::{Value, json};

use crate::cases;

fn parse(schema: &Value) -> Schema {
    cases::parse(Format::Avro, &schema.to_string(), &[]).unwrap_or_else(|error| panic!("{schema}: {error}"))
}

fn rejection(schema: &Value) -> String {
    cases::parse(Format::Avro, &schema.to_string(), &[]).unwrap_err().0
}

/// A record whose fields are named `f0`, `f1` and so on.
fn record(name: &str, types: &[Value]) -> Value {
    let fields = types.iter().enumerate().map(|(index, it)| json!({"name": format!("f{index}"), "type": it}));
    json!({"type": "record", "name": name, "fields": fields.collect::<Value>()})
}

fn with_default(field_type: Value, default: Value) -> Value {
    json!({"type": "record", "name": "D", "fields": [{"name": "d", "type": field_type, "default": default}]})
}

fn encode(schema: &Schema, json: &str) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    schema.encode(&[], json, &mut bytes).map(|()| bytes).map_err(|error| error.to_string())
}

fn findings(reader: &Schema, writer: &Schema) -> Vec<&'static str> {
    reader.incompatibilities(writer, Direction::Backward, Policy::Strict).iter().map(|it| it.kind).collect()
}

#[test]
fn texts_are_those_recorded() {
    cases::check_canonical(Format::Avro);
}

#[test]
fn verdicts_are_those_recorded() {
    cases::check_compatibility(Format::Avro, &cases::fixture("avro.jsonl"), &[]);
}

#[test]
#[ignore = "needs SCHEMA_CASES"]
fn on_demand_verdicts_are_those_of_apache_avro() {
    cases::check_compatibility(Format::Avro, &cases::external("avro-apache.jsonl"), &[]);
}

#[test]
fn only_unusable_schemas_are_rejected_once_stored() {
    for (schema, reason, is_usable) in [
        (record("a-b", &[]), "the name \"a-b\"", true),
        (with_default(json!("string"), json!(null)), "field d: the default is not of its type", true),
        (with_default(json!("int"), json!(1u64 << 31)), "the default", true),
        (with_default(record("R", &[json!("int")]), json!({})), "the default", true),
        (json!({"type": "enum", "name": "E", "symbols": ["A"], "default": "B"}), "the default", true),
        (json!({"type": "enum", "name": "E", "symbols": ["A", "A"]}), "`A` occurs twice", false),
        (json!({"type": "fixed", "name": "F", "size": -1}), "`size`", false),
        (record("a.R", &[json!("Line")]), "`a.Line` is not defined", false),
        (record("R", &[json!({"type": "map"})]), "record R: field f0: `values` is missing", false),
        (record("R", &[record("R", &[])]), "two different definitions", false),
        (record("int", &[]), "primitive", false),
        (record(&"n".repeat(1025), &[]), "exceeds 1024 bytes", false),
        (json!(["int", {"type": "int", "logicalType": "date"}]), "`int` twice", false),
        (json!(["int", []]), "contain a union", false),
    ] {
        assert!(rejection(&schema).contains(reason), "{}", rejection(&schema));
        let text = &schema.to_string();
        let stored = Source { format: Format::Avro, text, dependencies: &[], origin: Origin::Stored };
        assert_eq!(Schema::parse(&stored).is_ok(), is_usable, "{schema}");
    }
}

#[test]
fn a_type_is_printed_once_at_its_first_use() {
    let (line, name) = (record("a.Line", &[json!("int")]), json!("a.Line"));
    let order = |first: &Value, second: &Value| record("b.Order", &[first.clone(), second.clone()]);
    let expected = parse(&order(&line, &name)).canonical_text();
    assert_eq!(parse(&order(&name, &line)).canonical_text(), expected);
    assert_eq!(parse(&order(&line, &line)).canonical_text(), expected);
    let text = order(&name, &name).to_string();
    let referrer = cases::parse(Format::Avro, &text, &[("a.Line", &line.to_string())]).unwrap();
    assert_eq!(referrer.formatted_text("resolved").unwrap(), expected);
    assert_eq!(referrer.record_name(&[]).unwrap(), "b.Order");
}

#[test]
fn a_finding_inside_a_union_names_the_field() {
    let order = |types| parse(&record("Order", &[json!(["null", record("Line", types)])]));
    let types = [json!("int")];
    let found = order(&[]).incompatibilities(&order(&types), Direction::Forward, Policy::Strict);
    assert_eq!(
        found[0].description,
        "The field 'f0' at path '/fields/0/type/1/fields/0' in the old schema has no default value and is \
         missing in the new schema"
    );
}

#[test]
fn a_branch_that_was_passed_over_is_still_incompatible_elsewhere() {
    let writer = parse(&record("R", &[record("L", &[]), json!("L")]));
    let branches = json!([record("a.L", &[json!("int")]), record("b.L", &[])]);
    let reader = |second| parse(&record("R", &[branches.clone(), second]));
    assert!(findings(&reader(json!("b.L")), &writer).is_empty());
    assert_eq!(findings(&reader(json!("a.L")), &writer), ["TYPE_MISMATCH"]);
}

#[test]
fn a_field_may_not_match_two_of_the_writer() {
    let user = |fields: Value| parse(&json!({"type": "record", "name": "User", "fields": fields}));
    let old = user(json!([{"name": "name", "type": "string"}, {"name": "full_name", "type": "string"}]));
    let new = user(json!([{"name": "full_name", "type": "string", "aliases": ["name", "full_name"]}]));
    assert_eq!(findings(&new, &old), ["READER_FIELD_MATCHES_MULTIPLE_FIELDS"]);
    assert!(findings(&new, &new).is_empty());
}

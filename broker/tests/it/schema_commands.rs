//! `millstream schema`, and `produce`, `consume` and `acl` with schemas.

use schema::framing::Guid;
use serde_json::{Value, json};
use test_broker::commands::{Outcome, fails};
use test_broker::server::Server;

const LINE: &str = r#"{"type":"record","name":"Line","fields":[{"name":"sku","type":"string"}]}"#;
const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"line","type":"Line"}]}"#;

fn run(broker: &Server, line: &str, input: impl AsRef<[u8]>) -> Outcome {
    broker.run(&line.split(' ').collect::<Vec<_>>(), input.as_ref())
}

#[track_caller]
fn out(broker: &Server, line: &str, input: impl AsRef<[u8]>) -> String {
    let outcome = run(broker, line, input);
    assert_eq!(outcome.code, 0, "{outcome:?}");
    outcome.out
}

fn json_of(broker: &Server, line: &str, input: &str) -> Value {
    serde_json::from_str(&out(broker, &format!("{line} --json"), input)).unwrap()
}

#[test]
#[ignore = "slow"]
fn subjects_are_registered_checked_and_deleted() {
    let broker = &Server::start("schema-commands", &[]);
    let windows = format!("\u{feff}{LINE}\r\n");
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [windows.as_bytes(), &utf16] {
        assert_eq!(out(broker, "schema register a/é -", bytes), "a/é version 1 has id 1\n");
    }
    let guid = json_of(broker, "schema get a/é", "")["schema"]["guid"].take();
    for selection in ["a/é 1", "--id 1", &format!("--id {}", guid.as_str().unwrap())] {
        assert_eq!(out(broker, &format!("schema get {selection}"), "").trim_end(), LINE);
    }
    fails(&run(broker, "schema get other", ""), 1, "millstream schema list");
    fails(&run(broker, "schema register other -", r#"{"type":"string"}"#), 2, "--type");
    fails(&run(broker, "schema check other -", ORDER), 1, "`Line` is not defined");
    fails(&run(broker, "schema check other -", LINE), 1, "no versions");
    out(broker, "schema check other - --allow-new-subject", LINE);

    let renamed = LINE.replace("sku", "code");
    for line in ["schema check a/é -", "schema check a/é - --against 1", "schema register a/é -"] {
        fails(&run(broker, line, &renamed), 1, "with a/é\n  The field 'code'");
    }
    assert_eq!(out(broker, "schema level a/é --set none", ""), "a/é: NONE\n");
    assert_eq!(out(broker, "schema level", ""), "default: BACKWARD\n");
    assert_eq!(json_of(broker, "schema check a/é -", &renamed)["compatible"], true);
    out(broker, "schema register a/é -", &renamed);
    assert_eq!(out(broker, "schema level a/é --reset", ""), "a/é: BACKWARD\n");

    fails(&run(broker, "schema register b - --type json", r#"{"schema": "{}"}"#), 2, "not a schema");
    fails(&run(broker, "schema register b -", b"\"caf\xe9\""), 1, "save it as UTF-8");

    fails(&run(broker, "schema delete a/é --permanent", ""), 2, "--yes");
    assert_eq!(json_of(broker, "schema delete a/é --permanent --dry-run", "")["versions"], json!([1, 2]));
    assert_eq!(out(broker, "schema list", ""), "SUBJECT\tVERSION\tID\tTYPE\na/é\t2\t2\tAVRO\n");
    assert_eq!(out(broker, "schema rm a/é latest --permanent -y", ""), "a/é version 2 permanently deleted\n");
    assert_eq!(out(broker, "schema delete a/é", ""), "a/é version 1 soft-deleted\n");
    assert!(out(broker, "schema list a/é --deleted", "").ends_with("DELETED\na/é\t1\t1\tAVRO\tyes\n"));
    out(broker, "schema delete a/é --permanent --yes", "");
    assert_eq!(json_of(broker, "schema list --deleted", "")["schemas"], json!([]));
}

#[test]
#[ignore = "slow"]
fn records_are_encoded_and_decoded_in_every_format() {
    let broker = &Server::start("schema-formats", &[]);
    let proto = [
        r#"syntax = "proto3"; message Line { string sku = 1; }"#,
        r#"syntax = "proto3"; import "line.proto"; message Other {} message Order { Line line = 1; }"#,
    ];
    let json =
        [r#"{"properties":{"sku":{"type":"string"}}}"#, r#"{"properties":{"line":{"$ref":"line.json"}}}"#];
    let input = "{\"sku\":\"k\"}|{\"line\":{\"sku\":\"é\"}}\n{\"sku\":\"k\"}|\n";
    for (topic, name, [line, order], options) in [
        ("avro", "Line", [LINE, ORDER], "--schema 2"),
        ("proto", "line.proto", proto, "--schema latest --message-type Order"),
        ("json", "line.json", json, "--schema json-value@1"),
    ] {
        out(broker, &format!("schema register {topic}-key -"), line);
        out(broker, &format!("schema register {topic}-value - -r {name}={topic}-key"), order);
        let produce = format!("produce {topic} -K | -Z --key-schema latest {options}");
        let outcome = run(broker, &produce, [input, r#"|{"line":{"sku":[]}}"#].concat());
        fails(&outcome, 1, "line 3: the value does not match schema");
        assert_eq!(out(broker, &format!("consume --decode {topic} -e -K |"), ""), input);
    }
    assert_eq!(out(broker, "consume avro -n 1", ""), "\0\0\0\0\x02\x04é\n");
    assert_eq!(out(broker, "consume avro -n 1 --decode=value -f %k", ""), "\0\0\0\0\x01\x02k");
    fails(&run(broker, "produce missing --schema latest", "1"), 1, "missing-value");
    assert!(!out(broker, "topic list", "").contains("missing"));
}

#[test]
fn a_guid_header_is_decoded_in_its_context_and_dropped_from_a_copy() {
    use base64::prelude::{BASE64_STANDARD, Engine};

    let broker = &Server::start("schema-header", &[]);
    out(broker, "schema register :.team:Line -", LINE);
    let registered = json_of(broker, "schema register :.team:copy-value - -r Line", ORDER);
    let guid = Guid::parse(registered["schema"]["guid"].as_str().unwrap()).unwrap();
    let header = json!({ "base64": BASE64_STANDARD.encode([&[1][..], &guid.0].concat()) });
    let record = json!({ "payload": "\x02a", "headers": ["__value_schema_id", header] });
    out(broker, "produce orders --json", record.to_string());
    let decoded = out(broker, "consume orders -e --decode -J", "");
    out(broker, "produce copy --json --schema :.team:copy-value", decoded);
    assert_eq!(out(broker, "consume copy -e --decode -f %h%s", ""), r#"{"line":{"sku":"a"}}"#);
}

#[test]
fn a_group_stops_at_an_undecodable_record_unless_it_is_skipped() {
    let settings = ["--set", "group.initial.rebalance.delay.ms=0", "--set", "offsets.topic.num.partitions=1"];
    let broker = &Server::start("schema-undecodable", &settings);
    out(broker, "schema register t-value -", "\"int\"");
    out(broker, "produce t", "plain\n\0\0\0\0\x01\n\0\0\0\0\x07unknown\n");
    out(broker, "produce t --schema latest", "5\r\n\r\n");
    for (flag, code, printed) in [("", 1, "plain\n"), ("", 1, ""), (" --skip-undecodable", 0, "5\n")] {
        let outcome = run(broker, &format!("consume t -g g -e --decode{flag}"), "");
        fails(&outcome, code, "cannot decode the value at offset 1 of t-0");
        assert_eq!(outcome.out, printed);
    }
    let small_integer = "\0\0\0\0\0\0\0A\n";
    out(broker, "produce numbers", small_integer);
    assert_eq!(out(broker, "consume numbers -e --decode", ""), small_integer);
}

#[test]
fn acls_name_subjects() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let settings = ["--set", authorizer, "--set", "allow.everyone.if.no.acl.found=true"];
    let broker = &Server::start("schema-acls", &settings);
    out(broker, "acl add --allow-principal User:other --subject *", "");
    fails(&run(broker, "schema register t-value -", LINE), 1, "acl add --subject");
    out(broker, "acl add --allow-principal User:ANONYMOUS --producer --topic t --subject t-value", "");
    out(broker, "schema register t-value -", LINE);
    out(broker, "produce t --schema latest", r#"{"sku":"a"}"#);
    fails(&run(broker, "schema delete t-value", ""), 1, "acl add --subject");
    fails(&run(broker, "acl add --deny-principal User:other --subject :.:*", ""), 2, "prefixed");
    out(broker, "acl remove --subject * --yes", "");
    out(broker, "schema register other -", LINE);
}

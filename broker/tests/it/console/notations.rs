//! How `/v1` and `produce` choose the notation of typed records.

use serde_json::json;
use test_broker::commands::fails;
use test_broker::http::Http;
use test_broker::server::Server;

use super::calls::writable;

const AMOUNT: &str = r#"{"type": "record", "name": "Amount", "fields": [
    {"name": "n", "type": {"type": "bytes", "logicalType": "decimal", "precision": 18, "scale": 2}}]}"#;
const TYPED_AMOUNTS: [&str; 8] = [
    r#""1200""#,
    r#""-5""#,
    r#"".5""#,
    r#""$1200""#,
    r#""12.50""#,
    r#""12,50""#,
    r#""S/ 12.50""#,
    r#""\u00a312.50 ""#,
];
const MESSAGES: &str = "/v1/topics/t/messages";

fn start(name: &str, schema: &str) -> (Server, Http) {
    let (broker, api) = writable(name, &["schema_registry=true"]);
    broker.stdout_of(&["topic", "create", "t"], "");
    broker.stdout_of(&["schema", "register", "t-value", "-"], schema);
    (broker, api)
}

fn amounts(broker: &Server) -> Vec<String> {
    let shown = broker.stdout_of(&["consume", "t", "-e", "--readable"], "");
    shown.lines().map(|it| it.trim_start_matches(r#"{"n":"#).trim_end_matches('}').to_owned()).collect()
}

#[test]
fn the_api_refuses_a_decimal_with_two_meanings() {
    let (broker, api) = start("notation-api", AMOUNT);
    let body = |amount: &str, readable: Option<bool>| {
        let mut body = json!({"value": format!(r#"{{"n":{amount}}}"#), "value_schema": {}});
        if let Some(readable) = readable {
            body["readable"] = readable.into();
        }
        body
    };
    for amount in TYPED_AMOUNTS {
        api.fails("POST", MESSAGES, &body(amount, None), 400, "to false for the second");
    }
    api.fails("POST", MESSAGES, &body("12.50", Some(false)), 400, "expected bytes");
    for (amount, readable) in [("12.50", None), (r#""12.50""#, Some(true)), (r#""12.50""#, Some(false))] {
        api.ok("POST", MESSAGES, &body(amount, readable));
    }
    assert_eq!(amounts(&broker), ["12.50", "12.50", "2112952865.76"]);
}

#[test]
fn produce_refuses_a_decimal_with_two_meanings() {
    let (broker, _) = start("notation-command", AMOUNT);
    let produce = |flags: &[&str], input: &str| {
        broker.run(&[&["produce", "t", "--schema", "latest"], flags].concat(), input.as_bytes())
    };
    fails(&produce(&[], r#"{"n": "12.50"}"#), 1, "could be 12.50, or 2112952865.76");
    for amount in TYPED_AMOUNTS {
        fails(&produce(&[], &format!(r#"{{"n":{amount}}}"#)), 1, "--standard-json");
    }

    for (flags, input) in [
        (&[][..], r#"{"n":12.50}"#),
        (&["--readable"], r#"{"n":"-5"}"#),
        (&["--standard-json"], r#"{"n": "-5"}"#),
        (&[], r#"{"n":0.49}"#),
    ] {
        let outcome = produce(flags, input);
        assert_eq!((outcome.code, outcome.err.as_str()), (0, ""));
    }
    let copied = produce(&[], &broker.stdout_of(&["consume", "t", "-e", "--decode"], ""));
    assert_eq!((copied.code, copied.err.as_str()), (0, ""));
    assert_eq!(amounts(&broker), ["12.50", "-5.00", "115.73", "0.49"].repeat(2));
}

#[test]
fn decoded_bytes_that_read_as_an_amount_are_produced_again() {
    let (broker, api) = start("notation-pipe", AMOUNT);
    let produce = ["produce", "t", "--schema", "t-value", "--key-schema", "t-value", "--json"];
    let record = json!({"key": r#"{"n":"1,5"}"#, "payload": r#"{"n":"1.5"}"#});
    broker.stdout_of(&[&produce[..], &["--standard-json"]].concat(), &record.to_string());
    let value = broker.stdout_of(&["consume", "t", "-e", "--decode"], "");
    assert_eq!(value.trim_end(), r#"{"n":"\u0031.5"}"#);
    broker.stdout_of(&produce, &broker.stdout_of(&["consume", "t", "-e", "--decode", "-J"], ""));
    broker.stdout_of(&produce[..4], &value);
    api.ok("POST", MESSAGES, &json!({"value": value, "value_schema": {}}));
    assert_eq!(amounts(&broker), ["32230.93"; 4]);
    assert!(api.bytes("/v1/topics/t/partitions/0/messages/1/key").ends_with(b"1,5"));
}

#[test]
fn an_unknown_any_is_shown_and_produced_again() {
    let schema =
        r#"syntax = "proto3"; import "google/protobuf/any.proto"; message M { google.protobuf.Any a = 1; }"#;
    let (broker, api) = start("notation-any", schema);
    let stored = "\0\0\0\0\x01\0\x0a\x08\x0a\x03a/B\x12\x01x";
    api.ok("POST", MESSAGES, &json!({"value": stored}));
    for (offset, flag, readable) in [(1, "--readable", true), (2, "--decode", false)] {
        let shown = broker.stdout_of(&["consume", "t", "-e", "-n", "1", flag], "");
        api.ok("POST", MESSAGES, &json!({"value": shown, "value_schema": {}, "readable": readable}));
        let copy = api.bytes(&format!("/v1/topics/t/partitions/0/messages/{offset}/value"));
        assert_eq!(copy, stored.as_bytes());
    }
}

#[test]
fn scripts_get_the_labels_of_readable_unions_only_on_request() {
    let schema = r#"{"type": "record", "name": "R", "fields": [{"name": "n", "type": ["int", "long"]}]}"#;
    let (broker, api) = start("notation-labels", schema);
    let (plain, labeled) = (r#"{"n":5}"#, r#"{"n":{"@long":5}}"#);
    let produce = ["produce", "t", "--schema", "latest", "--readable"];
    fails(&broker.run(&produce, plain.as_bytes()), 1, "it could be int or long");
    broker.stdout_of(&produce, labeled);
    for (flags, query, expected) in
        [(&[][..], "", plain), (&["--union-labels"], "&union_labels=true", labeled)]
    {
        let consume = [&["consume", "t", "-e", "--readable", "--filter", "value.n == 5"], flags].concat();
        assert_eq!(broker.stdout_of(&consume, "").trim_end(), expected);
        let page = api.json(&format!("{MESSAGES}?filter=value.n%3D%3D5{query}"));
        assert_eq!(page["items"][0]["decoded_value"]["json"]["data"], expected);
    }
}

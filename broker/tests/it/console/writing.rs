//! The routes that produce with a schema, resend, register schemas and empty topics.

use std::sync::Barrier;
use std::thread;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use test_broker::http::Http;
use test_broker::server::Server;
use test_broker::test_records::{TestRecord, varied};
use test_broker::topics::{consume, create, produce};
use test_support::polling::wait_until;

use super::TIMEOUT;
use super::access::start_secured;
use super::calls::{items, writable};
use super::cluster::{start_three_nodes_with, until};
use super::{WRITES, column};

const REGISTRY: &str = "schema_registry=true";
const REGISTER: &str = "/v1/subject/version";

fn run(broker: &Server, line: &str, input: &str) -> String {
    broker.stdout_of(&line.split(' ').collect::<Vec<_>>(), input)
}

fn order(fields: Value) -> String {
    json!({"type": "record", "name": "Order", "fields": fields}).to_string()
}

fn resend_path(topic: &str, partition: i32, offset: usize) -> String {
    format!("/v1/topics/{topic}/partitions/{partition}/messages/{offset}/resend")
}

/// Returns the path that resends the message.
fn write(api: &Http, topic: &str, value: Option<&str>, headers: &[(&str, &[u8])]) -> String {
    let header = |(key, value): &(_, _)| json!({"key": key, "value": STANDARD.encode(value), "value_encoding": "base64"});
    let body = json!({"partition": 0, "value": value, "headers": Vec::from_iter(headers.iter().map(header))});
    let produced = api.ok("POST", &format!("/v1/topics/{topic}/messages"), &body);
    resend_path(topic, 0, produced["offset"].as_u64().unwrap() as usize)
}

/// The headers of a share group's dead letter from partition 0 of `topic`.
fn from_queue<'a>(topic: &'a str, offset: &'a str) -> [(&'a str, &'a [u8]); 3] {
    [
        ("__dlq.errors.topic", topic.as_bytes()),
        ("__dlq.errors.partition", b"0"),
        ("__dlq.errors.offset", offset.as_bytes()),
    ]
}

/// Previews emptying a topic, and returns the number of records and the request that deletes them.
fn plan(api: &Http, topic: &str) -> (Value, Value) {
    let plan = api.ok("POST", &format!("/v1/topics/{topic}/empty"), &json!({"preview": true}));
    (plan["records"].clone(), json!({"topic_id": plan["topic_id"], "partitions": plan["partitions"]}))
}

#[test]
fn settings_and_quotas_take_the_units_of_the_commands() {
    let (_broker, api) = writable("console-units", &[]);
    let value = |name: &str| format!("/v1/topics/t/configs?q={name}");
    let has = |name: &str, expected: &str| {
        until(&api, &value(name), |page| {
            page["items"].as_array().unwrap().iter().any(|it| it["name"] == name && it["value"] == expected)
        })
    };
    api.ok("POST", "/v1/topics", &json!({"name": "t", "configs": {"retention.ms": "7d"}}));
    has("retention.ms", "604800000");
    api.ok(
        "PATCH",
        "/v1/topics/t/configs",
        &json!({"configs": {"retention.ms": "-1", "segment.bytes": "512MiB"}}),
    );
    has("segment.bytes", "536870912");
    has("retention.ms", "-1");
    let months = json!({"retention.ms": "6M"});
    api.fails("PATCH", "/v1/topics/t/configs", &json!({"configs": months}), 400, "`6M` is not a duration");
    api.fails("POST", "/v1/topics", &json!({"name": "u", "configs": months}), 400, "`6M` is not a duration");
    let quota = |value| json!({"user": "u", "name": "producer_byte_rate", "value": value});
    api.ok("POST", "/v1/quotas", &quota("10MB/s"));
    until(&api, "/v1/quotas", |it| items(it, "value") == json!([1e7]));
    api.fails("POST", "/v1/quotas", &quota("NaN"), 400, "not a number");
}

#[test]
fn json_is_encoded_by_the_chosen_schema() {
    let (broker, api) = writable("console-encode", &[REGISTRY]);
    run(&broker, "topic create t", "");
    let proto = "syntax = \"proto3\"; message A { int32 a = 1; } message B { string b = 1; }";
    for body in [
        json!({"name": "t-key", "schema": "\"string\""}),
        json!({"name": "t-value", "schema": order(json!([{"name": "n", "type": "int"}]))}),
        json!({"name": "t-value", "schema": order(json!([{"name": "n", "type": "long"}])), "latest_id": 2}),
        json!({"name": "proto", "schema": proto, "schema_type": "PROTOBUF"}),
    ] {
        api.ok("POST", REGISTER, &body);
    }
    let messages = "/v1/topics/t/messages";
    for (part, json, schema, expected) in [
        ("key", "\"k\"", json!({}), &b"\0\0\0\0\x01\x02k"[..]),
        ("value", r#"{"n": 3}"#, json!({"version": 1}), b"\0\0\0\0\x02\x06"),
        ("value", r#"{"n": 9007199254740993}"#, json!({}), b"\0\0\0\0\x03\x82\x80\x80\x80\x80\x80\x80\x20"),
        (
            "value",
            r#"{"b": "x"}"#,
            json!({"subject": "proto", "message": "B"}),
            b"\0\0\0\0\x04\x02\x02\x0a\x01x",
        ),
    ] {
        let offset =
            &api.ok("POST", messages, &json!({part: json, format!("{part}_schema"): schema}))["offset"];
        assert_eq!(api.bytes(&format!("/v1/topics/t/partitions/0/messages/{offset}/{part}")), expected);
    }
    for (body, status, why) in [
        (
            json!({"value": r#"{"n": "x"}"#, "value_schema": {}}),
            400,
            "the value does not match version 2 of t-value: field n",
        ),
        (json!({"key": "1", "key_schema": {"version": 7}}), 404, "the schema of the key"),
        (
            json!({"value": "{}", "value_schema": {"subject": "proto", "message": "C"}}),
            400,
            "no Protobuf message C",
        ),
        (json!({"value": "{}", "value_schema": {"verison": 1}}), 400, "verison"),
        (json!({"value": "e30=", "value_schema": {}, "value_encoding": "base64"}), 400, "excludes"),
    ] {
        api.fails("POST", messages, &body, status, why);
    }
    assert_eq!(api.json("/v1/topics/t")["records"], 4);
}

#[test]
#[ignore = "slow"]
fn a_message_is_resent_byte_for_byte() {
    let (broker, api) = writable("console-resend", &[]);
    create(&broker, "t", 2, &[("retention.ms", "-1"), ("max.message.bytes", "8000000")]);
    let mut records = varied(2, 20);
    let large = (0..900_000).map(|it| (it % 251) as u8).collect();
    records[1][19] = TestRecord { value: Some(large), ..records[1][19].clone() };
    produce(&broker, "t", "zstd", &records);
    assert!(api.ok("POST", &resend_path("t", 1, 0), &json!({"preview": true}))["produced"].is_null());
    for offset in 0..20 {
        let produced = &api.ok("POST", &resend_path("t", 1, offset), &json!({}))["produced"];
        let (timestamp_ms, original) =
            (produced["timestamp_ms"].as_i64().unwrap(), records[1][offset].clone());
        assert_ne!(timestamp_ms, original.timestamp_ms);
        records[1].push(TestRecord { timestamp_ms, ..original });
    }
    assert!(consume(&broker, "t", records.len()) == records);
    for (partition, offset) in [(1, 40), (1, 41), (2, 0)] {
        api.fails("POST", &resend_path("t", partition, offset), &json!({}), 404, "there is no message");
    }
}

#[test]
#[ignore = "slow"]
fn a_dead_letter_returns_to_the_topic_that_was_named() {
    let (broker, api) = writable("console-dead-letters", &[REGISTRY]);
    run(&broker, "topic create jobs dlq --partitions 2", "");
    write(&api, "jobs", Some("job"), &[("trace", b"1")]);
    let (own, to_jobs) = (("own", &b"2"[..]), json!({"origin": "jobs"}));
    let connect = [own, ("__connect.errors.topic", b"jobs"), ("__connect.errors.partition", b"1")];
    let streams = [own, ("__streams.errors.topic", b"jobs"), ("__streams.errors.partition", b"1")];
    let spring = [
        ("kafka_dlt-original-topic", &b"jobs"[..]),
        ("kafka_dlt-original-partition", b"\0\0\0\x01"),
        own,
        ("kafka_dlt-exception-fqcn", b"E"),
    ];
    for (value, headers, expected, lacks_headers) in [
        (None, &from_queue("jobs", "0")[..], "0 job trace=1", false),
        (Some("job"), &from_queue("jobs", "0"), "0 job trace=1", false),
        (Some("other"), &from_queue("jobs", "0"), "0 other ", true),
        (Some("gone"), &from_queue("jobs", "99"), "0 gone ", true),
        (Some("connect"), &connect, "1 connect own=2", false),
        (Some("streams"), &streams, "1 streams own=2", false),
        (Some("spring"), &spring, "1 spring own=2", false),
    ] {
        let resent = api.ok("POST", &write(&api, "dlq", value, headers), &to_jobs);
        let [partition, offset] = ["partition", "offset"].map(|it| resent["produced"][it].to_string());
        let consume = ["consume", "jobs", "-p", &partition, "-o", &offset, "-n", "1", "-f", "%p %s %h"];
        assert_eq!(
            (&*broker.stdout_of(&consume, ""), &resent["lacks_headers"]),
            (expected, &json!(lacks_headers))
        );
    }
    let letter = write(&api, "dlq", None, &from_queue("jobs", "0"));
    let unnamed = api.ok("POST", &letter, &json!({}));
    assert_eq!(
        ["topic", "origin", "header_count"].map(|it| &unnamed[it]),
        [&json!("dlq"), &json!("jobs"), &json!(3)]
    );
    api.fails("POST", &letter, &json!({"origin": "dlq"}), 409, "not a dead letter from dlq");
    run(&broker, "topic delete-records jobs --all --yes", "");
    api.fails("POST", &letter, &to_jobs, 409, "jobs no longer has its record");
    run(&broker, "topic delete jobs --yes", "");
    run(&broker, "topic create jobs", "");
    write(&api, "jobs", Some("unrelated"), &[]);
    api.fails("POST", &letter, &to_jobs, 409, "may have been created again");
    api.ok("POST", REGISTER, &json!({"name": "s", "schema": "\"int\""}));
    run(&broker, "group reset-offsets g --topic jobs --to end --execute", "");
    for (origin, status, why) in
        [("_schemas", 409, "internal"), ("__consumer_offsets", 409, "internal"), ("absent", 404, "absent")]
    {
        let forged = write(&api, "dlq", Some("forged"), &from_queue(origin, "0"));
        api.fails("POST", &forged, &json!({"origin": origin}), status, why);
    }
}

#[test]
fn a_schema_is_registered_only_after_the_version_that_was_previewed() {
    let (broker, api) = writable("console-register", &[REGISTRY]);
    let (name, total) = (":.team:a/b", json!({"name": "total", "type": "Money"}));
    let money = json!({"type": "fixed", "name": "Money", "size": 8}).to_string();
    api.ok("POST", REGISTER, &json!({"name": ":.team:money", "schema": money}));
    let references = json!([{"name": "Money", "subject": "money", "version": 1}]);
    let first = json!({"name": name, "schema": order(json!([total])), "references": references});
    let latest_id = api.ok("POST", REGISTER, &first)["id"].clone();
    api.fails("POST", REGISTER, &first, 409, "not the one in the preview");
    let shown = api.json(&format!("{REGISTER}?name={name}"));
    let same =
        json!({"name": name, "schema": shown["schema"], "references": shown["references"], "preview": true});
    assert_eq!(api.ok("POST", REGISTER, &same)["existing_version"], 1);

    let edit = |field: Value, preview| json!({"name": name, "schema": order(json!([total, field])), "preview": preview, "latest_id": latest_id});
    let required = json!({"name": "coupon", "type": "string"});
    let verdict = api.ok("POST", REGISTER, &edit(required.clone(), true));
    assert!(verdict["incompatibilities"][0].as_str().unwrap().contains("coupon"), "{verdict}");
    assert_eq!((&verdict["latest"], &verdict["compatibility"]), (&shown, &json!("BACKWARD")));
    api.fails("POST", REGISTER, &edit(required, false), 409, "coupon");
    api.fails("POST", REGISTER, &edit(json!({"name": "x", "type": "Absent"}), true), 400, "Absent");

    let barrier = Barrier::new(4);
    let save = |default| {
        barrier.wait();
        api.post(REGISTER, &edit(json!({"name": "n", "type": "int", "default": default}), false)).status
    };
    let mut statuses = thread::scope(|scope| {
        [1, 2, 3, 4].map(|it| scope.spawn(move || save(it))).map(|it| it.join().unwrap())
    });
    statuses.sort();
    assert_eq!(statuses, [200, 409, 409, 409]);
    let saved = api.json(&format!("{REGISTER}?name={name}"));
    assert_eq!((&saved["version"], &saved["references"]), (&json!(2), &shown["references"]));

    run(&broker, &format!("schema delete {name} 2 --yes"), "");
    let after_deletion = edit(json!({"name": "m", "type": "int", "default": 0}), false);
    assert_eq!(api.ok("POST", REGISTER, &after_deletion)["version"], 3);
}

#[test]
fn a_topic_is_emptied_up_to_the_offsets_of_the_preview() {
    let (broker, api) = writable("console-empty", &[]);
    run(&broker, "topic create t --partitions 3", "");
    run(&broker, "topic create table -c cleanup.policy=compact", "");
    run(&broker, "produce t -p 0", "a\nb\nc\n");
    run(&broker, "produce t -p 2", "d\n");
    run(&broker, "topic delete-records t:0 --before-offset 1 --yes", "");
    run(&broker, "group reset-offsets g --topic t --to end --execute", "");
    let ((records, request), path) = (plan(&api, "t"), "/v1/topics/t/empty");
    assert_eq!((records, column(&request["partitions"], "partition")), (json!(3), json!([0, 2])));
    run(&broker, "produce t -p 0", "late\n");
    let to_end = json!({"topic_id": request["topic_id"], "partitions": [{"partition": 0, "end_offset": -1}]});
    api.fails("POST", path, &to_end, 400, "offsets from 0");
    api.fails("POST", path, &json!({}), 400, "of a preview");
    api.ok("POST", path, &request);
    assert_eq!(run(&broker, "consume t -e", ""), "late\n");
    for (topic, why) in [("table", "cleanup.policy"), ("__consumer_offsets", "internal topic")] {
        api.fails("POST", &format!("/v1/topics/{topic}/empty"), &json!({"preview": true}), 409, why);
    }
    api.ok("DELETE", "/v1/topics/t", &Value::Null);
    api.ok("POST", "/v1/topics", &json!({"name": "t", "partitions": 3}));
    api.fails("POST", path, &request, 409, "created again");
}

#[test]
#[ignore = "slow"]
fn a_partition_that_was_not_emptied_is_reported() {
    let mut servers = start_three_nodes_with(&[WRITES]);
    let api = Http::of(&mut servers[0]);
    until(&api, "/v1/cluster", |it| column(&it["brokers"], "state") == json!(["up", "up", "up"]));
    run(&servers[0], "topic create t --replica-assignment 1,2,3 -c retention.ms=-1", "");
    produce(&servers[0], "t", "none", &varied(3, 4));
    let (_, request) = plan(&api, "t");
    servers[2].kill();
    api.fails("POST", "/v1/topics/t/empty", &request, 503, "emptied 2 of 3 partitions, but not 2: ");
    until(&api, "/v1/topics/t/partitions", |it| items(it, "start_offset") == json!([4, 4, null]));
    api.fails("POST", "/v1/topics/t/empty", &json!({"preview": true}), 503, "cannot count all records");
}

#[test]
#[ignore = "slow"]
fn writing_needs_the_permissions_of_the_user() {
    let (broker, http) = start_secured("console-writing-acls", "SASL_PLAINTEXT", &[REGISTRY]);
    let (admin, bob) = (http.as_user("admin", "secret"), http.as_user("bob", "secret"));
    let allow =
        |grant: &str| run(&broker, &format!("acl add --allow-principal User:bob --operation {grant}"), "");
    run(&broker, "topic create dlq jobs", "");
    run(&broker, "topic create table -c cleanup.policy=compact", "");
    run(&broker, "produce table --key-delimiter =", "k=v\n");
    admin.ok("POST", REGISTER, &json!({"name": "jobs-value", "schema": "\"int\""}));
    let job = write(&admin, "jobs", Some("job"), &[("secret", b"1")]);
    let [bare, copy] = [None, Some("job")].map(|value| write(&admin, "dlq", value, &from_queue("jobs", "0")));
    for grant in
        ["read --topic dlq", "describe --topic jobs", "delete --topic table", "read --subject jobs-value"]
    {
        allow(grant);
    }
    let (to_jobs, denied) = (json!({"origin": "jobs"}), "topic_authorization_failed");
    bob.fails("POST", &copy, &to_jobs, 403, denied);
    bob.fails("POST", "/v1/topics/jobs/empty", &plan(&bob, "jobs").1, 403, denied);
    bob.fails("POST", "/v1/topics/table/empty", &plan(&bob, "table").1, 409, "cleanup.policy");
    let edit = json!({"name": "jobs-value", "schema": "\"long\"", "latest_id": 1});
    bob.fails("POST", REGISTER, &edit, 403, "subject_authorization_failed");
    for request in ["Produce", "DeleteRecords", "SchemaRegistry"] {
        let is_denial = |line: &str| {
            line.contains("User:bob is Denied") && line.contains(&format!("request = {request}"))
        };
        wait_until(TIMEOUT, request, || broker.log().lines().any(is_denial));
    }

    allow("write --topic jobs");
    bob.fails("POST", &job, &json!({}), 403, denied);
    bob.fails("POST", &bare, &to_jobs, 403, denied);
    let hidden = json!({"value": "1", "value_schema": {"subject": "hidden"}});
    bob.fails("POST", "/v1/topics/jobs/messages", &hidden, 403, "subject_authorization_failed");
    assert_eq!(bob.ok("POST", &copy, &to_jobs)["header_count"], 0);
    assert_eq!(run(&broker, "consume jobs -e", ""), "job\njob\n");
}

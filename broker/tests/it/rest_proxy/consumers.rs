//! The consumer instances of one node.

use protocol::messages::{ListTransactionsRequest, ListTransactionsResponse};
use serde_json::{Value, json};
use test_support::polling::wait_until;
use test_support::wire::Wire;

use super::{Instance, TIMEOUT, at_offset, code, column, first_partition, produce, start};

#[test]
fn auto_commit_covers_only_the_records_that_the_client_has_confirmed() {
    let (_server, http) = start("rest-auto-commit", &[]);
    let first = Instance::subscribed(&http, json!({"name": "a/b c"}));
    assert_eq!(first.poll("max_bytes=2"), json!([0, 1]));
    assert_eq!(first.poll("max_bytes=2"), json!([2, 3]));
    assert_eq!(first.poll("max_bytes=1&retry=true"), json!([2]));
    wait_until(TIMEOUT, "the first poll is committed", || first.committed()["offset"] == 2);
    assert_eq!([first.delete(), first.delete()], [204, 40403]);

    let abandoned =
        Instance::subscribed(&http, json!({"name": "a/b c", "consumer.instance.timeout.ms": "4000"}));
    assert_eq!(abandoned.poll(""), json!([3, 4]));
    // A malformed request does not count as a use.
    wait_until(TIMEOUT, "the instance expires", || code(abandoned.get("/unknown")) == 40403);
    assert_eq!(Instance::subscribed(&http, json!({})).poll(""), json!([3, 4]));
}

#[test]
fn partitions_are_given_up_only_within_a_poll() {
    let (server, http) = start("rest-rebalance", &[]);
    produce(&server, 1, "0\n1\n2\n3\n4\n");
    let manual = json!({"auto.commit.enable": false, "fetch.min.bytes": 10});
    let first = Instance::subscribed(&http, manual.clone());
    assert_eq!(first.poll("").as_array().unwrap().len(), 10);
    let second = Instance::subscribed(&http, manual);
    assert_eq!(second.get("/records?timeout=5000").json(), json!([]));
    assert_eq!((first.post("/offsets", Value::Null), &first.committed()["offset"]), (200, &json!(5)));
    let assigned = |instance: &Instance| {
        assert_eq!(instance.get("/records?timeout=100").json(), json!([]));
        column(&instance.get("/assignments").json()["partitions"], "partition")
    };
    wait_until(TIMEOUT, "each has one", || [&first, &second].map(|it| assigned(it)[0].is_i64()) == [true; 2]);
    let lost = json!({"offsets": [{"topic": "t", "partition": assigned(&second)[0], "offset": 0}]});
    assert_eq!(first.post("/offsets", lost), 40903);
    assert_eq!(second.delete(), 204);
    wait_until(TIMEOUT, "the first has both again", || assigned(&first) == json!([0, 1]));
}

#[test]
fn a_pattern_follows_topics_as_they_come_and_go() {
    let (server, http) = start("rest-pattern", &[]);
    let instance = Instance::create(&http, json!({}));
    assert_eq!(instance.post("/subscription", json!({"topic_pattern": "("})), 422);
    assert_eq!(instance.post("/subscription", json!({"topic_pattern": "log-.*"})), 204);
    assert_eq!(instance.post("/subscription", json!({"topics": ["t"]})), 40903);
    for topic in ["log-1", "log-2"] {
        server.stdout_of(&["produce", topic], "7\n");
        assert_eq!(instance.poll(""), json!([7]));
        assert_eq!(instance.get("/subscription").json(), json!({"topics": [topic]}));
        assert_eq!(code(http.delete(&format!("{}/topics/{topic}", super::cluster_path(&http)))), 204);
    }
    assert_eq!(code(http.delete(&format!("{}/subscription", instance.path))), 204);
    assert_eq!(code(instance.get("/records")), 40903);
}

#[test]
fn the_deepest_pattern_fits_in_the_stack_of_a_consumer_and_of_a_core() {
    let (server, http) = start("rest-deep-pattern", &[]);
    let instance = Instance::create(&http, json!({}));
    // An empty quotation lets one repetition apply to another.
    let pattern = |depth| format!("t{}", r"+\Q\E".repeat(depth));
    assert_eq!(instance.post("/subscription", json!({"topic_pattern": pattern(251)})), 422);
    assert_eq!(instance.post("/subscription", json!({"topic_pattern": pattern(245)})), 204);
    let request =
        ListTransactionsRequest { transactional_id_pattern: Some(pattern(245)), ..Default::default() };
    let response: ListTransactionsResponse = Wire::connect(server.address()).call(2, &request);
    assert_eq!(response.error_code, 0);
}

#[test]
fn assigned_partitions_are_positioned_and_committed_by_the_client() {
    let (server, http) = start("rest-assigned", &[]);
    let instance = Instance::create(&http, json!({"auto.offset.reset": null, "auto.commit.enable": "false"}));
    assert_eq!(instance.post("/positions", at_offset(0)), 40903);
    assert_eq!(instance.post("/assignments", json!({"partitions": [{"topic": "t", "partition": 2}]})), 40402);
    assert_eq!(instance.post("/assignments", first_partition()), 204);
    produce(&server, 0, "5\nnot JSON\n7\n");
    assert_eq!(instance.poll(""), json!([5]));
    let stuck = instance.get("/records");
    assert!(stuck.text().contains("value at offset 6 of t [0]") && code(stuck) == 40801);
    assert_eq!((instance.post("/positions", at_offset(7)), instance.poll("")), (204, json!([7])));
    assert_eq!(instance.committed(), Value::Null);
    assert_eq!((instance.post("/offsets", Value::Null), &instance.committed()["offset"]), (200, &json!(8)));

    let noted = |offset| json!({"topic": "t", "partition": 0, "offset": offset, "metadata": "note"});
    assert_eq!(
        (instance.post("/offsets", json!({"offsets": [noted(1)]})), instance.committed()),
        (200, noted(2))
    );
    assert_eq!(instance.post("/offsets", json!({"offset": [noted(1)]})), 422);
    let by_time =
        json!({"timestamps": [{"topic": "t", "partition": 0, "timestamp": "2001-01-01T00:00:00Z"}]});
    for (resource, body) in [("/positions/beginning", first_partition()), ("/positions", by_time)] {
        assert_eq!((instance.post(resource, body), instance.poll("max_bytes=1")), (204, json!([0])));
    }
    assert_eq!(instance.post("/positions/end", json!({"partitions": []})), 204);
    assert_eq!(instance.get("/records?timeout=0").json(), json!([]));
    assert_eq!(code(http.delete(&format!("/consumers/g/instances/{}", "x".repeat(40_000)))), 40403);
    for options in [json!({"format": "xml"}), json!({"name": ".."}), json!({"auto.offset.reset": "first"})] {
        assert_eq!(code(http.post("/consumers/g", &options)), 42204);
    }
}

#[test]
fn numbers_may_be_quoted() {
    let (_server, http) = start("rest-quoted", &[]);
    let entry = json!({"id": "1", "partition_id": "0", "value": {"type": "JSON", "data": 5}});
    let path = format!("{}/topics/t/records:batch", super::cluster_path(&http));
    assert!(http.post(&path, &json!({"entries": [entry]})).text().contains("\"offset\":5"));
    let instance = Instance::create(&http, json!({}));
    assert_eq!(instance.post("/assignments", json!({"partitions": [{"topic": "t", "partition": "0"}]})), 204);
    let at = |offset: Value| json!({"offsets": [{"topic": "t", "partition": "0", "offset": offset}]});
    assert_eq!((instance.post("/positions", at(json!("4"))), instance.poll("")), (204, json!([4, 5])));
    for invalid in [json!("four"), json!([4]), json!(4.5), Value::Null] {
        assert_eq!(instance.post("/offsets", at(invalid)), 422);
    }
    let by_time = json!({"timestamps": [{"topic": "t", "partition": 0, "timestamp": 1000}]});
    assert_eq!((instance.post("/positions", by_time), instance.poll("max_bytes=1")), (204, json!([0])));
}

#[test]
fn small_polls_serve_every_partition_in_turn() {
    let (server, http) = start("rest-fair", &[]);
    produce(&server, 1, "5\n5\n5\n5\n5\n");
    server.stdout_of(&["produce", "u", "-p", "0"], "6\n6\n6\n6\n6\n");
    let instance = Instance::create(&http, json!({}));
    let partitions =
        [("t", 0), ("t", 1), ("u", 0)].map(|(topic, it)| json!({"topic": topic, "partition": it}));
    assert_eq!(instance.post("/assignments", json!({"partitions": partitions})), 204);
    let mut values = [(); 3].map(|()| instance.poll("max_bytes=1")[0].as_i64().unwrap());
    values.sort_unstable();
    assert_eq!((values, instance.poll("").as_array().unwrap().len()), ([0, 5, 6], 12));
}

#[test]
fn values_with_a_schema_are_decoded_beside_string_keys_and_headers() {
    let (_server, http) = start("rest-formats", &["log.retention.ms=-1"]);
    let cluster = super::cluster_path(&http);
    for (format, schema) in [
        ("avro", r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"string"}]}"#),
        ("protobuf", r#"syntax = "proto3"; message Order { string id = 1; }"#),
        ("jsonschema", r#"{"type":"object"}"#),
    ] {
        let topic = json!({"topic_name": format, "partitions_count": 1});
        assert_eq!(code(http.post(&format!("{cluster}/topics"), &topic)), 201);
        let (value, headers) = (json!({"id": "x"}), json!([{"name": "h", "value": "MQ=="}]));
        let entry = json!({
            "id": "1", "headers": headers, "timestamp": "1970-01-01T00:00:07Z", "key": {"type": "STRING", "data": "k"},
            "value": {"type": format.to_uppercase(), "schema": schema, "data": value},
        });
        let produced =
            http.post(&format!("{cluster}/topics/{format}/records:batch"), &json!({"entries": [entry]}));
        assert!(produced.text().contains("\"offset\":0"), "{}", produced.text());
        let poll = |options| {
            let instance = Instance::create(&http, options);
            instance.post("/assignments", json!({"partitions": [{"topic": format, "partition": 0}]}));
            instance
                .through(&http.with("Accept", &format!("application/vnd.kafka.{format}.v2+json")))
                .get("/records?timeout=30000")
        };
        assert_eq!(code(poll(json!({"format": format}))), 40801);
        let options = json!({"format": format, "key.format": "string", "include.headers": true, "include.timestamp": true});
        let expected = json!({
            "topic": format, "partition": 0, "offset": 0, "key": "k", "value": value, "headers": headers, "timestamp": 7000,
        });
        assert_eq!(poll(options).json(), json!([expected]));
    }
    assert_eq!(Instance::subscribed(&http, json!({"format": null})).poll("max_bytes=1"), json!(["MA=="]));
}

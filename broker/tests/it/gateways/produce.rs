//! Requests with records that have no schema.

use super::*;

#[test]
fn v2_writes_each_format_and_places_keys_like_other_clients() {
    let it = Gateways::start("rest-v2", &[]);
    let headers = json!([{"name": "h", "value": "MQ=="}]);
    it.v2("binary", "t", &json!({"records": [{"key": "aw", "value": "dg==", "headers": headers}]})).json();
    it.v2("json", "t/partitions/0/", &json!({"records": [{"key": "k", "value": {"a": [1]}}]})).json();
    it.v2("json", "t", &json!({"key_format": "string", "records": [{"key": "\"é", "value": null}]})).json();
    for (format, topic, body, expected) in [
        ("binary", "t", json!({"records": [{"value": "dg=="}, {"value": "*"}]}), 400),
        ("json", "t", json!({"records": [{"value": 1}, {"partition": 1}]}), 40402),
        ("json", "t", json!({"records": [{"valeu": 1}]}), 422),
        ("json", "t", json!({"records": []}), 422),
        ("json", "t", json!({"value_schema_id": 1, "records": [{"value": 1}]}), 422),
        ("avro", "t", json!({"records": [{"key": 1}]}), 42201),
        ("xml", "t", json!({"records": [{}]}), 415),
        ("json", "a%20b", json!({"records": [{}]}), 40002),
    ] {
        assert_eq!(code(it.v2(format, topic, &body)), expected, "{body}");
    }
    assert_eq!(it.run("consume t -e -f %k|%s|%h;"), r#"k|v|h=1;"k"|{"a":[1]}|;"é||;"#);

    it.run("topic create wide --partitions 7");
    let records: Vec<_> = (0..20).map(|key| json!({"key": key})).collect();
    let offsets = &it.v2("json", "wide", &json!({"records": records})).json()["offsets"];
    let expected = (0..20).map(|key| protocol::partitioner::partition_of_key(key.to_string().as_bytes(), 7));
    assert_eq!(column(offsets, "partition"), Value::from_iter(expected));
}

#[test]
fn a_record_that_the_broker_refuses_fails_alone() {
    let it = Gateways::start("rest-refused", &[]);
    it.run("topic create t -c max.message.bytes=200 -c cleanup.policy=compact");
    let mut records: Vec<_> = (0..100).map(|key| json!({"key": key, "value": 0})).collect();
    (records[0]["key"], records[70]["key"]) = (Value::Null, Value::Null);
    records[35]["value"] = "x".repeat(200).into();
    let offsets = &it.v2("json", "t", &json!({"records": records})).json()["offsets"];
    assert_eq!(
        column(offsets, "error_code"),
        Value::from_iter((0..100).map(|at| (at % 35 == 0).then_some(50002)))
    );
    let written = (0..100).filter(|at| at % 35 != 0).map(|at| format!("{}={at};", offsets[at]["offset"]));
    assert_eq!(it.run("consume t -e -f %o=%k;"), written.collect::<String>());
}

#[test]
fn v3_reports_times_and_the_entries_of_a_batch() {
    let it = Gateways::start("rest-v3", &[]);
    let record = json!({"timestamp": "2025-01-31T13:00:00.25+01:00", "value": string("é")});
    let report = it.v3("t", &record);
    assert_eq!(report["timestamp"], "2025-01-31T12:00:00.250Z");
    assert_eq!(report["value"], json!({"type": "STRING", "size": 2}));
    assert_eq!(it.run("consume t -e -f %T=%s"), "1738324800250=é");
    it.run("topic create stamped -c message.timestamp.type=LogAppendTime");
    assert!(it.v3("stamped", &record)["timestamp"].as_str() > report["timestamp"].as_str());
    it.run("topic delete t --yes");
    assert_eq!(it.v3("t", &record)["offset"], 0);

    let batch =
        |entries| it.rest.post(&(records_path(&it.server, "t") + ":batch"), &json!({"entries": entries}));
    let response =
        batch(json!([{"id": "a", "partition_id": 9}, {"id": "b"}, {"id": "c", "timestamp": "soon"}]));
    let body: Value = serde_json::from_slice(&response.body).unwrap();
    assert_eq!((response.status, column(&body["successes"], "id")), (207, json!(["b"])));
    assert_eq!(column(&body["failures"], "error_code"), json!([40402, 400]));
    assert_eq!(code(batch(json!([{"id": "a"}, {"id": "a"}]))), 400);
    assert_eq!(code(it.rest.post("/v3/clusters/other/topics/t/records", &record)), 404);
    let with_padded_id = records_path(&it.server, "t").replace("/topics", "==/topics");
    assert_eq!(it.rest.post(&with_padded_id, &record).json()["error_code"], 200);
    assert_eq!(it.rest.get(with_padded_id.trim_end_matches("/records")).status, 200);
}

#[test]
fn a_producer_far_beyond_its_quota_is_refused() {
    let it = Gateways::start("rest-quota", &[]);
    it.run("quota set --client millstream-rest producer_byte_rate=1000");
    let record = json!({"value": "x".repeat(900_000)});
    let offsets = &it.v2("json", "t", &json!({"records": [record, record]})).json()["offsets"];
    assert_eq!(column(offsets, "error_code"), json!([null, 50003]));
    assert_eq!(it.v3("t", &json!({}))["error_code"], 429);
    assert_eq!(it.rest.get("/").status, 200);
}

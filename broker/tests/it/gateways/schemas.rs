//! The registry's port, and records with schemas.

use super::streams::Stream;
use super::*;

const AVRO: &str = r#"{"type":"record","name":"shop.Order","fields":[{"name":"sku","type":"string"}]}"#;
const PROTOBUF: &str = "syntax = \"proto3\"; message Order { string sku = 1; }";
const JSON: &str = r#"{"type":"object","properties":{"sku":{"type":"string"}}}"#;

/// Compares an empty registry's responses with those recorded from Confluent's.
pub(crate) fn replay_registry_exchanges(registry: &Http) {
    for line in include_str!("../../../registry/tests/fixtures/registry-exchanges.jsonl").lines() {
        let mut exchange: Value = serde_json::from_str(line).unwrap();
        let [method, path] = ["method", "path"].map(|field| exchange[field].as_str().unwrap());
        let response = registry.send(method, path, &exchange["body"]);
        let mut body = match exchange["response"].is_string() {
            true => response.text().into(),
            false => serde_json::from_slice(&response.body).unwrap_or_default(),
        };
        remove_times_and_wording(&mut body);
        remove_times_and_wording(&mut exchange);
        assert_eq!((&json!(response.status), &body), (&exchange["status"], &exchange["response"]), "{line}");
    }
}

fn remove_times_and_wording(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_times_and_wording),
        Value::Object(fields) => {
            fields.retain(|name, _| !matches!(name.as_str(), "ts" | "message" | "messages"));
            fields.values_mut().for_each(remove_times_and_wording);
        }
        _ => {}
    }
}

#[test]
fn the_registry_negotiates_media_types_and_limits_bodies() {
    let Gateways { server: _server, registry, .. } = Gateways::start("registry-port", &[]);
    replay_registry_exchanges(&registry);
    for (accept, expected) in [
        ("", "application/vnd.schemaregistry.v1+json"),
        ("text/html, *; q=.2, */*; q=.2", "application/vnd.schemaregistry.v1+json"),
        ("application/json, text/plain, */*", "application/json"),
    ] {
        assert_eq!(registry.with("Accept", accept).get("/subjects").header("content-type"), Some(expected));
    }
    assert_eq!(code(registry.with("Accept", "text/xml").get("/subjects")), 406);
    assert_eq!(registry.send("HEAD", "/subjects", &Value::Null).status, 200);
    let register = |content_type, schema: &str| {
        code(
            registry
                .with("Content-Type", content_type)
                .post("/subjects/s/versions", &json!({"schema": schema})),
        )
    };
    assert_eq!(register("Application/JSON; charset=utf-8", AVRO), 200);
    assert_eq!(register("text/plain", AVRO), 415);
    let mut oversized = registry.connect();
    oversized.write_all(registry.head("POST", "/subjects/s/versions", 5 << 20).as_bytes()).unwrap();
    assert_eq!(code(Response::read(oversized)), 413);
}

#[test]
fn each_format_is_encoded_by_text_id_or_version() {
    let it = Gateways::start("rest-schemas", &[]);
    let order = json!({"sku": "x"});
    for (id, format, schema, bytes) in [
        (1, "avro", AVRO, "\0\0\0\0\x01\x02x"),
        (2, "protobuf", PROTOBUF, "\0\0\0\0\x02\0\n\x01x"),
        (3, "jsonschema", JSON, "\0\0\0\0\x03{\"sku\":\"x\"}"),
    ] {
        let body = json!({"value_schema": schema, "key_format": "string", "records": [{"key": "k", "value": order}]});
        assert_eq!(it.v2(format, format, &body).json()["value_schema_id"], id);
        assert_eq!(
            code(it.v2(format, format, &json!({"value_schema_id": id, "records": [{"value": 7}]}))),
            400
        );
        let (name, subject) = (format.to_uppercase(), format!("{format}-value"));
        let expected = json!({"type": name, "subject": subject, "schema_id": id, "schema_version": 1, "size": bytes.len()});
        for mut value in [
            json!({}),
            json!({"schema_id": id}),
            json!({"schema_version": 1}),
            json!({"type": name, "schema": schema}),
        ] {
            value["data"] = order.clone();
            assert_eq!(it.v3(format, &json!({"key": string("k"), "value": value}))["value"], expected);
        }
        assert_eq!(it.run(&format!("consume {format} -e -f %k%s")), format!("k{bytes}").repeat(5));
    }
    for id in [2, 99] {
        assert_eq!(code(it.v2("avro", "avro", &json!({"value_schema_id": id, "records": [{}]}))), 42205);
    }
    let key =
        json!({"type": "AVRO", "schema": AVRO, "subject_name_strategy": "TOPIC_RECORD_NAME", "data": order});
    assert_eq!(it.v3("avro", &json!({"key": key}))["key"]["subject"], "avro-shop.Order");
}

#[test]
fn a_record_that_fails_the_brokers_validation_fails_alone() {
    let it = Gateways::start("rest-validation", &[]);
    it.registry.post("/subjects/t-value/versions", &json!({"schema": "\"int\""})).json();
    it.run("topic create t -c confluent.value.schema.validation=true");
    let mut stream = Stream::open(&it.rest, &records_path(&it.server, "t"));
    let (valid, invalid) = (json!({"value": {"data": 1}}), json!({"value": string("no schema")}));
    stream.send(&format!("{valid}{invalid}{valid}{invalid}{valid}"));
    let reports = stream.finish();
    assert_eq!(column(&reports, "error_code"), json!([200, 40002, 200, 40002, 200]));
    assert_eq!(column(&reports, "offset"), json!([0, null, 1, null, 2]));
}

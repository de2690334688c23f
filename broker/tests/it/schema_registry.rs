//! The schema registry on a real broker, through the request SchemaRegistry. The simulator checks clusters.

use std::net::Ipv4Addr;
use std::thread;
use std::time::Duration;

use cluster::access::Operation;
use protocol::error_code::ErrorCode;
use protocol::messages::*;
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use protocol::records::compression::Codec;
use serde_json::{Value, json};
use test_broker::commands::fails;
use test_broker::server::Server;
use test_support::metrics_page::MetricsPage;
use test_support::polling::wait_until;
use test_support::wire::Wire;

const TOPIC: &str = "_schemas";
const ENABLED: &[&str] = &["--set", "schema_registry=true", "--http", "127.0.0.1:0"];
const RECORDED_TOPIC: &str = include_str!("../../registry/tests/fixtures/schemas-topic.jsonl");

fn send(wire: &mut Wire, method: &str, target: &str, body: &Value) -> SchemaRegistryResponse {
    let (method, target, body) = (method.to_owned(), target.to_owned(), body.to_string().into());
    wire.call(0, &SchemaRegistryRequest { method, target, body, timeout_ms: 60_000 })
}

fn get(wire: &mut Wire, target: &str) -> SchemaRegistryResponse {
    send(wire, "GET", target, &json!({}))
}

/// Registers a schema that is named after its subject.
fn register(wire: &mut Wire, subject: &str) -> SchemaRegistryResponse {
    let schema = json!({"type": "fixed", "name": subject, "size": 1}).to_string();
    send(wire, "POST", &format!("/subjects/{subject}/versions"), &json!({"schema": schema}))
}

#[track_caller]
fn ok(response: SchemaRegistryResponse) -> Value {
    assert_eq!(response.status, 200, "{response:?}");
    serde_json::from_slice(&response.body).unwrap()
}

#[track_caller]
fn assert_refused(response: SchemaRegistryResponse, code: ErrorCode, why: &str) {
    assert_eq!(ErrorCode(response.error_code), code, "{response:?}");
    assert!(response.error_message.as_ref().unwrap().contains(why), "{response:?}");
}

fn delete_topic(wire: &mut Wire) -> ErrorCode {
    let request =
        DeleteTopicsRequest { topic_names: vec![TOPIC.to_owned()], timeout_ms: 10_000, ..Default::default() };
    ErrorCode(wire.call::<_, DeleteTopicsResponse>(5, &request).responses[0].error_code)
}

fn alter_policy(wire: &mut Wire, config_operation: i8, policy: &str) -> ErrorCode {
    use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let configs = vec![AlterableConfig {
        name: "cleanup.policy".to_owned(),
        config_operation,
        value: Some(policy.to_owned()),
    }];
    let resources = vec![AlterConfigsResource { resource_type: 2, resource_name: TOPIC.to_owned(), configs }];
    let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
    ErrorCode(wire.call::<_, IncrementalAlterConfigsResponse>(1, &request).responses[0].error_code)
}

fn produce<'a>(wire: &mut Wire, codec: Codec, records: impl IntoIterator<Item = (&'a str, Option<&'a str>)>) {
    let mut batch = BatchBuilder::new(BatchHeader { codec, ..BatchHeader::default() });
    for (key, value) in records {
        batch.append(1, Some(key.as_bytes()), value.map(str::as_bytes), &[]).unwrap();
    }
    assert_eq!(wire.produce(TOPIC, 0, &batch.build().unwrap()).error_code, 0);
}

#[test]
fn concurrent_registrations_get_distinct_ids_that_survive_a_kill() {
    let mut server = Server::start("schemas", ENABLED);
    let address = server.address();
    let register_five = |client| {
        let (mut wire, subjects) = (Wire::connect(address), (0..5).map(move |at| format!("s{client}_{at}")));
        thread::spawn(move || {
            Vec::from_iter(subjects.map(|it| (ok(register(&mut wire, &it))["id"].clone(), it)))
        })
    };
    let registered = [0, 1, 2, 3].map(register_five).map(|client| client.join().unwrap()).concat();
    server.until_banner();
    MetricsPage::parse(&server.metrics().1).assert_values(&[
        ("schema_registry_subjects", 20),
        ("schema_registry_schemas", 20),
        ("schema_registry_writes_total", 20),
    ]);
    server.kill();
    server.start_again();
    let wire = &mut Wire::connect(address);
    for (id, subject) in registered {
        assert!(ok(get(wire, &format!("/schemas/ids/{id}")))["schema"].as_str().unwrap().contains(&subject));
    }
    assert_eq!(ok(register(wire, "next"))["id"], 21);
    server.shut_down();
}

#[test]
fn a_recorded_topic_is_taken_over_and_later_records_of_others_count() {
    let server = Server::start("schemas", &[]);
    let wire = &mut Wire::connect(server.address());
    wire.create_topic(TOPIC, 1);
    assert_eq!(alter_policy(wire, 0, "compact"), ErrorCode::NONE);
    let records: Vec<Value> =
        RECORDED_TOPIC.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    for (records, codec) in records.chunks(10).zip([Codec::None, Codec::Gzip, Codec::Zstd]) {
        produce(wire, codec, records.iter().map(|it| (it["key"].as_str().unwrap(), it["value"].as_str())));
    }
    let version = ok(get(wire, "/subjects/carts-value/versions/1"));
    assert_eq!(
        (&version["id"], &version["guid"]),
        (&json!(4), &json!("fe99c3fc-4d73-3a26-d737-3703c83cfc57"))
    );

    let key = r#"{"keytype":"SCHEMA","subject":"other","version":1,"magic":1}"#;
    let value = r#"{"subject":"other","version":1,"id":70000,"schema":"\"int\"","deleted":false}"#;
    produce(wire, Codec::None, [("not JSON", None), (key, Some(value))]);
    assert_eq!(ok(register(wire, "next"))["id"], 70001);
    // With only `--dev`, a topic that another registry created is not protected.
    assert_eq!(delete_topic(wire), ErrorCode::NONE);
    assert_eq!(get(wire, "/schemas/ids/4").status, 404);
}

#[test]
fn the_topic_is_created_by_the_first_change_and_protected_until_the_registry_is_disabled() {
    let mut server = Server::start("schemas", &[]);
    let wire = &mut Wire::connect(server.address());
    assert_eq!(ok(get(wire, "/subjects")), json!([]));
    assert_eq!(delete_topic(wire), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    ok(register(wire, "orders"));

    assert_eq!(delete_topic(wire), ErrorCode::POLICY_VIOLATION);
    fails(&server.run(&["topic", "add-partitions", TOPIC, "--num", "1"], b""), 1, "schema_registry=false");
    for (operation, policy) in [(0, "delete"), (0, "compact,delete"), (1, ""), (2, "delete")] {
        assert_eq!(
            alter_policy(wire, operation, policy),
            ErrorCode::POLICY_VIOLATION,
            "{operation} {policy}"
        );
    }
    let resource = alter_configs_request::AlterConfigsResource {
        resource_type: 2,
        resource_name: TOPIC.to_owned(),
        configs: Vec::new(),
    };
    let reset: AlterConfigsResponse =
        wire.call(2, &AlterConfigsRequest { resources: vec![resource], validate_only: false });
    assert_eq!(ErrorCode(reset.responses[0].error_code), ErrorCode::POLICY_VIOLATION);

    server.stop();
    server.set_arguments(&["--set", "schema_registry=false"]);
    server.start_again();
    let wire = &mut Wire::connect(server.address());
    assert_refused(get(wire, "/subjects"), ErrorCode::POLICY_VIOLATION, "schema_registry=true");
    assert_eq!(delete_topic(wire), ErrorCode::NONE);
}

#[test]
fn an_unsuitable_topic_is_refused_until_it_is_fixed() {
    let mut server = Server::start("schemas", ENABLED);
    server.until_banner();
    let failures = || MetricsPage::parse(&server.metrics().1).get("schema_registry_read_failures_total");
    assert!(failures() < 1.0);
    let wire = &mut Wire::connect(server.address());
    wire.create_topic(TOPIC, 3);
    assert_refused(get(wire, "/subjects"), ErrorCode::INVALID_CONFIG, "has 3 partitions");
    assert!(failures() >= 1.0);
    assert_eq!(delete_topic(wire), ErrorCode::NONE);

    wire.create_topic(TOPIC, 1);
    assert_refused(register(wire, "orders"), ErrorCode::INVALID_CONFIG, "set cleanup.policy=compact");
    let partitions = vec![delete_records_request::DeleteRecordsPartition { partition_index: 0, offset: -1 }];
    let topics = vec![delete_records_request::DeleteRecordsTopic { name: TOPIC.to_owned(), partitions }];
    let deleted: DeleteRecordsResponse = wire.call(2, &DeleteRecordsRequest { topics, timeout_ms: 10_000 });
    assert_eq!(ErrorCode(deleted.topics[0].partitions[0].error_code), ErrorCode::POLICY_VIOLATION);
    assert_eq!(alter_policy(wire, 0, "compact"), ErrorCode::NONE);
    assert_eq!(ok(register(wire, "orders"))["id"], 1);
}

#[test]
fn automatic_creation_uses_the_registrys_definition() {
    let server = Server::start("schemas", &[ENABLED, &["--set", "num.partitions=3"]].concat());
    let wire = &mut Wire::connect(server.address());
    let topic = metadata_request::MetadataRequestTopic { name: Some(TOPIC.to_owned()), ..Default::default() };
    let request =
        MetadataRequest { topics: Some(vec![topic]), allow_auto_topic_creation: true, ..Default::default() };
    wait_until(Duration::from_secs(60), "the topic", || {
        wire.call::<_, MetadataResponse>(9, &request).topics[0].error_code == 0
    });
    assert_eq!(ok(register(wire, "orders"))["id"], 1);
}

#[test]
fn acls_apply_per_subject_and_those_of_the_topic_cannot_be_bypassed() {
    const CLUSTER: &str = "kafka-cluster";
    const DENY: i8 = 2;
    const ALLOW: i8 = 3;
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let server =
        Server::start("schemas", &["--set", authorizer, "--set", "allow.everyone.if.no.acl.found=true"]);
    let add_acl = |host: &str, permission_type, operation: Operation, name: &str| {
        let creations = vec![create_acls_request::AclCreation {
            resource_type: if name == CLUSTER { 4 } else { 2 },
            resource_name: name.to_owned(),
            principal: "User:*".to_owned(),
            host: host.to_owned(),
            operation: operation.code(),
            permission_type,
            ..Default::default()
        }];
        let created: CreateAclsResponse =
            Wire::connect(server.address()).call(3, &CreateAclsRequest { creations });
        assert_eq!(created.results[0].error_code, 0);
    };
    let wire = &mut Wire::connect_from(Ipv4Addr::new(127, 0, 0, 2), server.address());
    ok(register(wire, "orders"));
    ok(register(wire, "salaries"));
    let visible = |wire: &mut Wire| {
        (ok(get(wire, "/subjects")), [1, 2].map(|id| get(wire, &format!("/schemas/ids/{id}")).status == 200))
    };
    assert_eq!(visible(wire), (json!(["orders", "salaries"]), [true, true]));

    add_acl("127.0.0.1", ALLOW, Operation::All, CLUSTER);
    add_acl("127.0.0.1", ALLOW, Operation::All, TOPIC);
    assert_eq!(visible(wire), (json!([]), [false, false]));
    assert_eq!(delete_topic(wire), ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    add_acl("127.0.0.2", ALLOW, Operation::All, "_schemas/orders");
    assert_eq!(visible(wire), (json!(["orders"]), [true, false]));
    assert_eq!([register(wire, "orders").status, register(wire, "other").status], [200, 403]);
    assert_eq!(send(wire, "PUT", "/config", &json!({"compatibility": "NONE"})).status, 403);
    add_acl("127.0.0.2", DENY, Operation::Read, TOPIC);
    assert_eq!(visible(wire), (json!([]), [false, false]));

    for line in [
        "User:ANONYMOUS changed the schema registry from host = 127.0.0.2 by POST /subjects/orders/versions",
        "Denied operation = WRITE from host = 127.0.0.2 on resource = Topic:LITERAL:_schemas/other for",
    ] {
        wait_until(Duration::from_secs(60), line, || server.log().contains(line));
    }
}

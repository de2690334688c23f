//! The routes for topics, their partitions and their settings.

use serde_json::{Value, json};
use test_broker::test_records::varied;
use test_broker::topics::{create, produce};
use test_support::polling::wait_until;

use super::TIMEOUT;
use super::calls::{items, writable};

#[test]
fn topics_are_created_changed_and_deleted() {
    let (broker, api) = writable("console-topic-changes", &[]);
    let orders = json!({"name": "orders", "partitions": 2, "configs": {"retention.ms": "1m"}});
    assert_eq!(api.ok("POST", "/v1/topics", &orders), json!({"name": "orders", "partitions": 2}));
    api.fails("POST", "/v1/topics", &orders, 409, "already exists");
    api.fails("POST", "/v1/topics", &json!({"name": "a b"}), 400, "a b");
    api.fails(
        "POST",
        "/v1/topics",
        &json!({"name": "x", "replication_factor": 2}),
        400,
        "replication factor",
    );

    api.ok("POST", "/v1/topics/orders/partitions", &json!({"count": 5}));
    api.fails("POST", "/v1/topics/orders/partitions", &json!({"count": 3}), 400, "cannot add partitions");
    assert_eq!(broker.client().topics().unwrap()[0].partitions.len(), 5);

    let setting = |name: &str| {
        let all = api.json("/v1/topics/orders/configs?limit=1000");
        let found = all["items"].as_array().unwrap().iter().find(|it| it["name"] == name).unwrap().clone();
        json!([found["value"], found["source"]])
    };
    assert_eq!(setting("retention.ms"), json!(["60000", "topic"]));
    let change = json!({"configs": {"retention.ms": null, "cleanup.policy": "compact", "segment.ms": "7d"}});
    api.ok("PATCH", "/v1/topics/orders/configs", &change);
    let invalid = json!({"configs": {"cleanup.policy": "delete", "segment.bytes": "many"}});
    api.fails("PATCH", "/v1/topics/orders/configs", &invalid, 400, "segment.bytes");
    assert_eq!(setting("retention.ms"), json!(["604800000", "default"]));
    assert_eq!(setting("segment.ms"), json!(["604800000", "topic"]));
    assert_eq!(setting("cleanup.policy"), json!(["compact", "topic"]));

    api.ok("DELETE", "/v1/topics/orders", &Value::Null);
    for path in ["", "/partitions", "/configs", "/messages", "/partitions/0/messages/0"] {
        api.fails("GET", &format!("/v1/topics/orders{path}"), &Value::Null, 404, "there is no topic orders");
    }
    api.fails("POST", "/v1/topics/orders/messages", &json!({"value": "v"}), 404, "there is no topic orders");
    assert!(broker.client().topics().unwrap().is_empty(), "no request created the topic again");
}

#[test]
fn sizes_offsets_cores_and_rates_are_those_of_the_broker() {
    let (broker, api) = writable("console-topic-figures", &[]);
    for (name, partitions) in [("small", 1), ("large", 3), ("unused", 2)] {
        create(&broker, name, partitions, &[]);
    }
    produce(&broker, "small", "none", &varied(1, 2));
    produce(&broker, "large", "none", &varied(3, 40));
    broker.client().delete_records(1, "large", &[(1, 15)]).unwrap();
    let dirs = broker.client().log_dirs_of(1, None).unwrap();
    let large = dirs[0].topics.iter().find(|it| it.name == "large").unwrap();
    let size = |index| large.partitions.iter().find(|it| it.partition_index == index).unwrap().partition_size;

    let page = api.json("/v1/topics?sort=size_bytes&order=desc&limit=2");
    assert_eq!((items(&page, "name"), &page["total"]), (json!(["large", "small"]), &json!(3)));
    assert_eq!(page["items"][0]["size_bytes"], size(0) + size(1) + size(2));
    assert_eq!(items(&api.json("/v1/topics?q=L&offset=1"), "name"), json!(["small"]));
    let topic = api.json("/v1/topics/large");
    assert_eq!((&topic["records"], &topic["size_bytes"]), (&json!(105), &page["items"][0]["size_bytes"]));
    assert_eq!((&topic["under_replicated_partitions"], &topic["missing_brokers"]), (&json!(0), &json!([])));

    let partitions = api.json("/v1/topics/large/partitions?offset=1");
    assert_eq!(items(&partitions, "start_offset"), json!([15, 0]));
    assert_eq!(items(&partitions, "end_offset"), json!([40, 40]));
    assert_eq!(items(&partitions, "size_bytes"), json!([size(1), size(2)]));
    assert_eq!(items(&partitions, "isr"), json!([[1], [1]]));
    let request =
        protocol::messages::DescribeActivityRequest { partition_topics: None, ..Default::default() };
    let replicas = broker.client().activity_of(1, &request).unwrap().partitions;
    let core = |index| replicas.iter().find(|it| it.topic == "large" && it.partition == index).unwrap().core;
    assert_eq!(items(&partitions, "core"), json!([core(1), core(2)]));

    wait_until(TIMEOUT, "only the topic under load has a rate", || {
        api.ok("POST", "/v1/topics/small/messages", &json!({"value": "v"}));
        let page = api.json("/v1/topics?sort=records_in_rate&order=desc");
        let rates = items(&page, "records_in_rate");
        page["items"][0]["name"] == "small" && rates[0].as_f64() > Some(0.0) && rates[1] == 0.0
    });
}

//! Three nodes behind a load balancer without sticky sessions.

use std::collections::BTreeMap;
use std::thread;

use serde_json::{Value, json};
use test_broker::http::Http;
use test_support::polling::wait_until;

use super::admin::crawl;
use super::reads::Events;
use super::{Instance, SETTINGS, TIMEOUT, cluster_path, code, column, produce};
use crate::console::cluster::{start_three_nodes_with, until};

#[test]
#[ignore = "slow"]
fn any_node_serves_an_instance_and_a_lost_one_can_be_replaced() {
    let mut servers = start_three_nodes_with(&SETTINGS);
    let nodes = servers.each_mut().map(|server| Http::at(server, "rest"));
    nodes.iter().for_each(|node| drop(until(node, "/brokers", |it| it["brokers"] == json!([1, 2, 3]))));
    let cluster = cluster_path(&nodes[0]);
    let replicas =
        json!([{"partition_id": 0, "broker_ids": [3, 1]}, {"partition_id": 1, "broker_ids": [1, 2]}]);
    let topic = json!({"topic_name": "t", "replicas_assignments": replicas});
    assert_eq!(code(nodes[0].post(&format!("{cluster}/topics"), &topic)), 201);
    produce(&servers[0], 0, "0\n1\n2\n3\n4\n5\n");

    let options = json!({"name": "one", "auto.commit.enable": false, "session.timeout.ms": 6000});
    let instance = Instance::create(&nodes[2], options.clone());
    let mut turns = nodes.iter().cycle();
    let mut next = || instance.through(turns.next().unwrap());
    assert_eq!(nodes.each_ref().map(|node| code(node.post("/consumers/g", &options))), [40902; 3]);
    assert_eq!(next().post("/subscription", json!({"topics": ["t"]})), 204);
    for value in 0..5 {
        assert_eq!((next().poll("max_bytes=1"), next().post("/offsets", Value::Null)), (json!([value]), 200));
    }
    assert_eq!(crawl(&nodes[0])["KafkaBrokerConfigList"].len(), 3);
    check_names(&nodes);

    let mut events = Events::open(&nodes[0], "offset=latest");
    servers[2].kill();
    let instance = instance.through(&nodes[0]);
    wait_until(TIMEOUT, "the instance is gone", || code(instance.get("/records")) == 40403);
    Instance::subscribed(&nodes[1], options);
    assert_eq!(instance.poll(""), json!([5]));
    produce(&servers[0], 0, "6\n");
    assert_eq!(events.data()["value"], 6);

    let target = BTreeMap::from([(("t".to_owned(), 1), Some(vec![1, 3]))]);
    assert!(servers[0].client().reassign(&target).unwrap().is_empty());
    let moves = nodes[0].get(&format!("{cluster}/topics/-/partitions/-/reassignment")).json();
    assert_eq!(column(&moves["data"], "adding_replicas"), json!([[3]]));
}

/// A name exists once in the cluster, and is found wherever it is created next.
fn check_names(nodes: &[Http; 3]) {
    for holder in &nodes[1..] {
        let moved = Instance::create(holder, json!({"name": "moving"})).through(&nodes[0]);
        assert_eq!([code(moved.get("/subscription")), moved.delete()], [200, 204]);
    }
    let outcomes = thread::scope(|scope| {
        let create = |node: &Http| code(node.post("/consumers/g", &json!({"name": "contested"})));
        nodes.each_ref().map(|node| scope.spawn(move || create(node))).map(|it| it.join().unwrap())
    });
    assert!(outcomes.iter().filter(|it| **it == 40902).count() >= 2, "{outcomes:?}");
}

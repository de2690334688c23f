//! The administration routes of v3.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use test_broker::http::Http;

use super::{Instance, at_offset, cluster_path, code, column, path_of, start};

/// Follows every link from the list of clusters. Returns the bodies by kind.
pub(super) fn crawl(http: &Http) -> BTreeMap<String, Vec<Value>> {
    let (mut pending, mut seen, mut bodies) =
        (vec!["/v3/clusters".to_owned()], BTreeSet::new(), BTreeMap::new());
    while let Some(path) = pending.pop() {
        if seen.insert(path.clone()) {
            let response = http.get(&path);
            assert_eq!(response.status, 200, "{path}: {}", response.text());
            let body = response.json();
            assert_eq!(path_of(&body["metadata"]["self"]), path);
            collect_links(&body, &mut pending);
            bodies.entry(body["kind"].as_str().unwrap().to_owned()).or_insert_with(Vec::new).push(body);
        }
    }
    bodies
}

/// A broker has hundreds of configs, so only the start of a list is followed.
fn collect_links(value: &Value, paths: &mut Vec<String>) {
    paths.extend(value.get("self").or(value.get("related")).map(path_of));
    let fields = value.as_object().into_iter().flat_map(|it| it.values());
    fields.chain(value.as_array().into_iter().flatten().take(4)).for_each(|it| collect_links(it, paths));
}

fn fields<const N: usize>(object: &Value, names: [&str; N]) -> Value {
    names.into_iter().map(|name| object[name].clone()).collect()
}

#[test]
#[ignore = "slow"]
fn every_link_resolves_and_groups_show_their_lag() {
    let (server, http) = start("rest-links", &[]);
    server.stdout_of(&["consume", "t", "-g", "z/ü?", "-n", "1"], "");
    let instance = Instance::subscribed(&http, json!({"auto.commit.enable": false}));
    assert_eq!(instance.post("/offsets", at_offset(1)), 200);
    let (cluster, found) = (cluster_path(&http), crawl(&http));
    let kinds = ["ConsumerGroup", "Consumer", "ConsumerAssignment", "ConsumerLag", "Replica", "Reassignment"];
    assert_eq!(kinds.map(|kind| found[&format!("Kafka{kind}")].len()), [2, 1, 2, 2, 2, 2]);
    assert_eq!(column(&found["KafkaConsumerGroupList"][0]["data"], "state"), json!(["STABLE", "EMPTY"]));

    let get = |path: &str| http.get(&format!("{cluster}/{path}"));
    let (lags, consumer) = (get("consumer-groups/g/lags").json(), &found["KafkaConsumer"][0]["consumer_id"]);
    let columns = ["current_offset", "log_end_offset", "lag", "consumer_id"];
    assert_eq!(fields(&lags["data"][0], columns), json!([2, 5, 3, consumer]));
    let summary = |group: &str| {
        fields(
            &get(&format!("consumer-groups/{group}/lag-summary")).json(),
            ["total_lag", "max_lag_partition_id", "max_lag_consumer_id"],
        )
    };
    assert_eq!(["g", "z%2F%C3%BC%3F"].map(summary), [json!([3, 0, consumer]), json!([4, 0, ""])]);
    for path in [
        "brokers/77",
        "brokers/x",
        "consumer-groups/none",
        "consumer-groups/none/lags",
        "consumer-groups/g/consumers/none/assignments",
        "topics/t/partitions/2/reassignment",
        "topics/t/configs/none",
        "topics/none/configs",
    ] {
        assert_eq!(get(path).status, 404, "{path}");
    }
    assert_eq!(code(http.get("/v3/clusters/other/topics")), 404);
}

#[test]
fn topics_and_configs_are_changed_or_only_validated() {
    let (_server, http) = start("rest-configs", &["node.id=1"]);
    let cluster = cluster_path(&http);
    let send = |method, path: &str, body| code(http.send(method, &format!("{cluster}/{path}"), &body));
    let get = |path: &str| http.get(&format!("{cluster}/{path}")).json();
    let retention = || fields(&get("topics/t/configs/retention.bytes"), ["value", "source"]);
    for (value, path, source) in [
        (1_000_001, "broker-configs/log.retention.bytes", "DYNAMIC_DEFAULT_BROKER_CONFIG"),
        (1_000_002, "brokers/1/configs/log.retention.bytes", "DYNAMIC_BROKER_CONFIG"),
        (1_000_003, "topics/t/configs/retention.bytes", "DYNAMIC_TOPIC_CONFIG"),
    ] {
        assert_eq!(send("PUT", path, json!({"value": value})), 204);
        assert_eq!((retention(), &get(path)["source"]), (json!([value.to_string(), source]), &json!(source)));
    }
    assert_eq!(http.get("/topics/t").json()["configs"]["retention.bytes"], "1000003");
    for (path, value) in [
        ("topics/-/configs", "1000003"),
        ("brokers/-/configs", "1000002"),
        ("topics/u/default-configs", "1000002"),
    ] {
        assert!(column(&get(path)["data"], "value").as_array().unwrap().contains(&json!(value)), "{path}");
    }
    assert_eq!(send("DELETE", "topics/t/configs/retention.bytes", Value::Null), 204);
    for (validate_only, value) in [(true, "1000002"), (false, "1000001")] {
        let data = json!([{"name": "log.retention.bytes", "operation": "DELETE"}]);
        assert_eq!(
            send("POST", "brokers/1/configs:alter", json!({"data": data, "validate_only": validate_only})),
            204
        );
        assert_eq!(retention()[0], value);
    }
    assert_eq!(send("POST", "topics", json!({"topic_name": "u", "validate_only": true})), 200);
    assert_eq!(send("POST", "topics", json!({"topic_name": "a b"})), 42206);
    assert_eq!(send("POST", "topics", json!({"topic_name": "v", "replicas_assignments": {"0": [1]}})), 201);
    assert_eq!(send("PATCH", "topics/t", json!({"partitions_count": 1})), 40002);
    assert_eq!(http.get("/topics").json(), json!(["t", "v"]));
}

#[test]
fn a_misspelled_or_unsupported_dry_run_is_refused() {
    let (_server, http) = start("rest-dry-run", &[]);
    let topics = format!("{}/topics", cluster_path(&http));
    let data = json!([{"name": "retention.ms", "value": 1}]);
    for (method, path, body) in [
        ("POST", "", json!({"topic_name": "u", "validateOnly": true})),
        ("PATCH", "/t", json!({"partitions_count": 9, "validate_only": true})),
        ("POST", "/t/configs:alter", json!({"data": data, "validateOnly": true})),
    ] {
        assert_eq!(code(http.send(method, &format!("{topics}{path}"), &body)), 422, "{body}");
    }
}

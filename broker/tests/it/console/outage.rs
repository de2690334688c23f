//! Topics, messages and groups in a read-only console of a cluster, before and after a broker fails.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use test_broker::group_member::GroupMember;
use test_broker::http::Http;
use test_broker::test_records::varied;
use test_broker::topics::produce;

use super::calls::items;
use super::cluster::{start_three_nodes, until};
use super::column;

#[test]
#[ignore = "slow"]
fn a_broker_that_is_down_is_named_and_the_rest_is_shown() {
    let mut servers = start_three_nodes();
    let api = Http::of(&mut servers[0]);
    until(&api, "/v1/cluster", |it| column(&it["brokers"], "state") == json!(["up", "up", "up"]));
    for (topic, replicas) in [("spread", "1,2,3"), ("mirrored", "1:3"), ("moving", "1")] {
        servers[0].stdout_of(
            &["topic", "create", topic, "--replica-assignment", replicas, "-c", "retention.ms=-1"],
            "",
        );
    }
    produce(&servers[0], "spread", "none", &varied(3, 4));
    GroupMember::new(&servers[0], "g", "classic").commit("spread", &[1, 1, 1]);
    let size = api.json("/v1/topics/spread")["size_bytes"].clone();
    let sizes = items(&api.json("/v1/topics/spread/partitions"), "size_bytes");
    let size_of =
        |count| sizes.as_array().unwrap()[..count].iter().map(|it| it.as_i64().unwrap()).sum::<i64>();
    assert_eq!(size, size_of(3));
    assert_eq!(items(&api.json("/v1/topics/spread/messages?limit=3"), "offset"), json!([3, 3, 3]));
    assert_eq!(items(&api.json("/v1/groups"), "lag"), json!([9]));
    let reset = |preview: bool| json!({"id": "g", "to": "latest", "preview": preview});
    assert_eq!(
        column(&api.ok("POST", "/v1/group/reset", &reset(true))["partitions"], "after"),
        json!([4, 4, 4])
    );
    api.fails("POST", "/v1/group/reset", &reset(false), 403, "read_only");

    servers[2].kill();
    until(&api, "/v1/topics/spread", |it| it["offline_partitions"] == 1);
    let target = BTreeMap::from([(("moving".to_owned(), 0), Some(vec![3]))]);
    assert!(servers[0].client().reassign(&target).unwrap().is_empty());
    until(&api, "/v1/topics/moving/partitions", |it| items(it, "adding_replicas") == json!([[3]]));
    let topics = until(&api, "/v1/topics", |it| items(it, "missing_brokers") == json!([[3], [3], [3]]));
    assert_eq!(items(&topics, "name"), json!(["mirrored", "moving", "spread"]));
    until(&api, "/v1/topics?q=m", |it| items(it, "under_replicated_partitions") == json!([1, 0]));
    let spread = api.json("/v1/topics/spread");
    assert_eq!((&spread["size_bytes"], &spread["records"]), (&json!(size_of(2)), &Value::Null));

    api.fails("GET", "/v1/topics/spread/messages", &Value::Null, 503, "partial=true");
    let messages = api.json("/v1/topics/spread/messages?partial=true");
    assert_eq!(messages["items"].as_array().unwrap().len(), 8);
    assert!(messages["warnings"][0].as_str().unwrap().contains("spread [2]"), "{messages}");
    api.fails("GET", "/v1/topics/spread/messages?partitions=2", &Value::Null, 503, "spread [2]");
    // The list of groups and their lag are cached separately.
    let is_named = |groups: &Value| groups["warnings"].to_string().contains("broker 3 is down");
    let groups = until(&api, "/v1/groups", |it| items(it, "lag") == json!([6]) && is_named(it));
    assert_eq!(items(&groups, "is_lag_partial"), json!([true]));
}

//! The routes for groups.

use std::time::Instant;

use client::admin::transactions::now_ms;
use serde_json::{Value, json};
use test_broker::group_member::GroupMember;
use test_broker::server::Server;
use test_broker::test_records::TestRecord;
use test_broker::topics::{create, produce};
use test_broker::transactional_producer::TransactionalProducer;
use test_support::metrics_page::MetricsPage;
use test_support::polling::wait_until;

use super::TIMEOUT;
use super::calls::{items, writable};

/// Creates a topic whose partitions have ten records each, a minute apart. Returns the first timestamp.
pub(super) fn fill(broker: &Server, topic: &str, partitions: usize) -> i64 {
    let first_ms = now_ms() - 600_000;
    let record = |at: i64| TestRecord {
        key: None,
        value: Some(vec![1]),
        headers: Vec::new(),
        timestamp_ms: first_ms + at * 60_000,
    };
    create(broker, topic, partitions as i32, &[]);
    produce(broker, topic, "gzip", &vec![(0..10).map(record).collect(); partitions]);
    first_ms
}

#[test]
fn members_and_lag_are_shown_for_both_protocols() {
    let (broker, api) = writable("console-lag", &[]);
    let first_ms = fill(&broker, "orders", 3);
    broker.client().delete_records(1, "orders", &[(1, 6)]).unwrap();
    for protocol in ["classic", "consumer"] {
        let mut member = GroupMember::new(&broker, protocol, protocol);
        member.join("orders");
        member.commit("orders", &[3, 2, 10]);
        let (before_ms, group, after_ms) =
            (now_ms(), api.json(&format!("/v1/group?id={protocol}")), now_ms());
        assert_eq!(
            (&group["kind"], &group["lag"], &group["warnings"]),
            (&json!(protocol), &json!(15), &json!([]))
        );
        assert_eq!(items(&group["partitions"], "lag"), json!([7, 8, 0]));
        let seconds = items(&group["partitions"], "lag_seconds");
        // The second partition's age is that of its first record that still exists.
        for (index, offset) in [(0, 3), (1, 6)] {
            let measured_ms =
                first_ms + offset * 60_000 + (seconds[index].as_f64().unwrap() * 1e3).round() as i64;
            assert!((before_ms..=after_ms).contains(&measured_ms), "{seconds}");
        }
        assert_eq!((&seconds[2], &group["lag_seconds"]), (&json!(0.0), &seconds[0]));
        let described = &group["members"][0];
        assert_eq!(described["assignment"], json!([{"topic": "orders", "partitions": [0, 1, 2]}]));
        assert_eq!((&described["client_id"], &described["lag"]), (&json!("millstream"), &json!(15)));
        let metrics = MetricsPage::parse(&broker.metrics().1);
        assert_eq!(metrics.get(&format!("group_lag group={protocol}")), 15.0);

        let listed = api.json("/v1/groups?state=stable");
        assert_eq!((items(&listed, "id"), items(&listed, "member_count")), (json!([protocol]), json!([1])));
        assert_eq!((items(&listed, "kind"), items(&listed, "lag")), (json!([protocol]), json!([15])));
        let reset = json!({"id": protocol, "to": "earliest"});
        api.fails("POST", "/v1/group/reset", &reset, 409, "has members");
        api.fails("DELETE", &format!("/v1/group?id={protocol}"), &Value::Null, 409, "cannot delete");
        member.leave();
    }
    api.fails("GET", "/v1/group?id=nobody", &Value::Null, 404, "there is no group");
    api.fails("DELETE", "/v1/topics/__consumer_offsets", &Value::Null, 409, "internal topic");
}

#[test]
fn a_marker_is_no_lag_in_seconds_and_an_offset_beyond_the_end_is_no_lag_at_all() {
    let (broker, api) = writable("console-lag-edges", &[]);
    create(&broker, "t", 1, &[]);
    let mut producer = TransactionalProducer::new(&broker, "writer");
    producer.send("t", 0, "v");
    producer.commit().unwrap();
    GroupMember::new(&broker, "../done <b>", "classic").commit("t", &[1]);
    GroupMember::new(&broker, "beyond", "classic").commit("t", &[99]);
    wait_until(TIMEOUT, "the marker is written", || api.json("/v1/topics/t")["records"] == 2);
    let groups = api.json("/v1/groups");
    assert_eq!(items(&groups, "lag"), json!([1, null]));
    assert_eq!(items(&groups, "lag_seconds"), json!([0.0, null]));
    assert_eq!(items(&groups, "trend"), json!(["caught_up", null]));
    api.ok("DELETE", "/v1/group?id=..%2Fdone%20%3Cb%3E", &Value::Null);
    assert_eq!(broker.client().groups().unwrap().len(), 1);
}

#[test]
fn rates_and_the_time_to_catch_up_follow_from_the_samples() {
    let (broker, api) = writable("console-trend", &[]);
    fill(&broker, "t", 1);
    let mut groups = ["behind", "catching", "stalled"].map(|id| GroupMember::new(&broker, id, "classic"));
    groups.iter_mut().for_each(|group| group.commit("t", &[0]));
    let started = Instant::now();
    assert_eq!(items(&api.json("/v1/groups"), "trend"), json!([null, null, null]));
    // A write by the same user must not drop the samples.
    for _ in 0..2 {
        api.ok("POST", "/v1/topics/t/messages", &json!({"value": "v"}));
    }
    groups[0].commit("t", &[1]);
    groups[1].commit("t", &[8]);
    wait_until(TIMEOUT, "the samples span ten seconds", || {
        !api.json("/v1/group?id=stalled")["trend"].is_null()
    });
    let page = api.json("/v1/groups");
    assert_eq!(items(&page, "trend"), json!(["falling_behind", "catching_up", "stalled"]));
    let figure = |name: &str| page["items"][1][name].as_f64().unwrap();
    let span = 8.0 / figure("consume_rate");
    assert!((10.0..started.elapsed().as_secs_f64() + 0.01).contains(&span), "{page}");
    assert!((figure("produce_rate") * span - 2.0).abs() < 1e-6, "{page}");
    assert!((figure("catch_up_seconds") - span * 4.0 / 6.0).abs() < 1e-6, "{page}");
    assert!(page["items"][0]["catch_up_seconds"].is_null() && page["items"][2]["catch_up_seconds"].is_null());
    let history = api.json("/v1/group?id=catching")["history"].clone();
    assert_eq!((&history[0]["lag"], &history[1]["lag"]), (&json!(10), &json!(4)));
}

#[test]
fn offsets_are_previewed_and_reset() {
    let (broker, api) = writable("console-reset", &[]);
    let first_ms = fill(&broker, "t", 3);
    broker.client().delete_records(1, "t", &[(0, 2)]).unwrap();
    GroupMember::new(&broker, "g", "classic").commit("t", &[5, 8]);
    let committed = || json!(broker.client().committed("g").unwrap()["t"].values().collect::<Vec<_>>());
    let reset = |mut body: Value, preview: bool| {
        (body["id"], body["preview"]) = (json!("g"), json!(preview));
        json!({"items": api.ok("POST", "/v1/group/reset", &body)["partitions"]})
    };
    for (body, after) in [
        (json!({"to": "earliest"}), json!([2, 0])),
        (json!({"to": "latest", "topic": "t"}), json!([10, 10, 10])),
        (json!({"to": "offset", "value": 1, "topic": "t", "partitions": [2, 0]}), json!([2, 1])),
        (json!({"to": "time", "value": first_ms + 150_000}), json!([3, 3])),
        (json!({"to": "time", "value": now_ms()}), json!([10, 10])),
        (json!({"to": "shift", "value": -2, "topic": "t"}), json!([3, 6])),
    ] {
        assert_eq!(items(&reset(body.clone(), true), "after"), after, "{body}");
    }
    assert_eq!(committed(), json!([5, 8]), "a preview commits nothing");
    let effect =
        api.ok("POST", "/v1/group/reset", &json!({"id": "g", "to": "offset", "value": 6, "preview": true}));
    assert_eq!((&effect["skipped_records"], &effect["repeated_records"]), (&json!(1), &json!(2)));
    let executed = reset(json!({"to": "shift", "value": 3}), false);
    assert_eq!(
        (items(&executed, "is_clamped"), items(&executed, "lag_after")),
        (json!([false, true]), json!([2, 0]))
    );
    assert_eq!((items(&executed, "before"), committed()), (json!([5, 8]), json!([8, 10])));
    for (body, status, why) in [
        (json!({"id": "g", "to": "offset"}), 400, "`value` is required"),
        (json!({"id": "g", "to": "time", "value": now_ms() / 1_000}), 400, "implausible"),
        (json!({"id": "g", "to": "time", "value": 20_261_222_113_859_i64}), 400, "in the future"),
        (
            json!({"id": "g", "to": "shift", "value": 1, "topic": "t", "partitions": [2]}),
            400,
            "no committed offset",
        ),
        (json!({"id": "g", "to": "latest", "topic": "t", "partitions": [3]}), 400, "no partition 3"),
        (json!({"id": "other", "to": "latest", "topic": "t"}), 404, "there is no group"),
    ] {
        api.fails("POST", "/v1/group/reset", &body, status, why);
    }
}

#[test]
#[ignore = "slow"]
fn the_number_of_kafka_requests_does_not_grow_with_the_cluster() {
    let (broker, api) = writable("console-requests", &[]);
    fill(&broker, "hot", 2);
    let mut client = broker.client();
    let mut commit = |group: &str, topic: &str, offset| {
        client.retry(|it| it.commit(group, &[(topic.to_owned(), [(0, offset)].into())].into())).unwrap()
    };
    commit("a", "hot", 9);
    commit("b", "hot", 4);
    for number in 0..300 {
        let topic = format!("other-{}", number % 30);
        if number < 30 {
            api.ok("POST", "/v1/topics", &json!({"name": topic, "partitions": 10}));
        }
        commit(&format!("other-{number}"), &topic, 0);
    }
    let requests = |path: &str| {
        let mut page = None;
        // On a busy machine, the console may give up on the broker.
        wait_until(TIMEOUT, path, || {
            // Opens the connections.
            api.get("/v1/topics/hot");
            let before = MetricsPage::parse(&broker.metrics().1);
            let response = api.get(path);
            let requests = MetricsPage::parse(&broker.metrics().1).since(&before).get("requests_total");
            page = (response.status != 503).then(|| (response.json(), requests));
            page.is_some()
        });
        let (page, requests) = page.unwrap();
        assert!(requests <= 20.0, "{path} took {requests} requests");
        page
    };
    assert_eq!(requests("/v1/topics?sort=size_bytes&limit=1000")["total"], 31);
    assert_eq!(requests("/v1/groups?limit=1000")["total"], 302);
    assert_eq!(items(&requests("/v1/groups?topic=hot"), "lag"), json!([1, 6]));
    assert_eq!(requests("/v1/groups?topic=other-7")["total"], 10);
    assert_eq!(items(&requests("/v1/groups?sort=lag&order=desc&limit=2"), "id"), json!(["b", "a"]));
}

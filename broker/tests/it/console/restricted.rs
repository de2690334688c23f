//! Topics, messages and groups as a user sees them who may read only some topics.

use serde_json::{Value, json};
use test_broker::group_member::GroupMember;
use test_support::polling::wait_until;

use super::TIMEOUT;
use super::access::start_secured;
use super::calls::items;
use super::groups::fill;

#[test]
#[ignore = "slow"]
fn a_user_sees_and_changes_only_what_the_acls_allow() {
    let (broker, http) = start_secured("console-restricted", "SASL_PLAINTEXT", &[]);
    let (admin, bob) = (http.as_user("admin", "secret"), http.as_user("bob", "secret"));
    for topic in ["readable", "visible", "secret"] {
        fill(&broker, topic, 1);
        for group in ["shared", "private"] {
            GroupMember::new(&broker, group, "classic").commit(topic, &[4]);
        }
    }
    let mut member = GroupMember::new(&broker, "shared", "classic");
    member.join("secret");
    for grant in ["read --topic readable", "describe --topic visible", "describe --group shared"] {
        let command = format!("acl add --allow-principal User:bob --operation {grant}");
        broker.stdout_of(&command.split(' ').collect::<Vec<_>>(), "");
    }
    wait_until(TIMEOUT, "the administrator has a history", || {
        admin.json("/v1/group?id=shared")["history"].as_array().unwrap().len() > 1
    });
    assert_eq!(items(&admin.json("/v1/groups?sort=lag"), "lag"), json!([18, 18]));
    assert_eq!(admin.json("/v1/topics?sort=size_bytes")["total"], 3);

    let denials = || broker.log().lines().filter(|line| line.to_lowercase().contains("denied")).count();
    let before = denials();
    assert_eq!(items(&bob.json("/v1/topics?internal=true"), "name"), json!(["readable", "visible"]));
    assert_eq!(bob.json("/v1/topics/readable")["operations"], json!(["describe", "read"]));
    let partitions = bob.json("/v1/topics/visible/partitions");
    assert_eq!(
        (items(&partitions, "end_offset"), items(&partitions, "size_bytes")),
        (json!([10]), json!([null]))
    );
    assert_eq!(items(&bob.json("/v1/topics/readable/messages?limit=2"), "offset"), json!([9, 8]));
    let (groups, group) = (bob.json("/v1/groups?sort=lag"), bob.json("/v1/group?id=shared"));
    assert_eq!((items(&groups, "id"), items(&groups, "lag")), (json!(["shared"]), json!([12])));
    assert!(!format!("{groups}{group}").contains("secret"), "{groups}{group}");
    let seconds = items(&group["partitions"], "lag_seconds");
    assert!(
        seconds[0].as_f64() >= Some(360.0) && seconds[1].is_null() && group["is_lag_seconds_partial"] == true
    );
    assert!(group["history"].as_array().unwrap().iter().all(|it| it["lag"] == 12), "{group}");
    assert_eq!(denials(), before, "polling writes no denial to the audit log: {}", broker.log());

    let cursor = admin.json("/v1/topics/visible/messages?limit=1")["cursor"].clone();
    for (method, path, body) in [
        ("GET", "/v1/topics/secret", Value::Null),
        ("GET", "/v1/topics/absent", Value::Null),
        ("GET", "/v1/groups?topic=secret", Value::Null),
        ("GET", "/v1/group?id=private", Value::Null),
        ("GET", "/v1/topics/readable/configs", Value::Null),
        ("GET", "/v1/topics/visible/messages?from=end", Value::Null),
        ("GET", &format!("/v1/topics/visible/messages?cursor={}", cursor.as_str().unwrap()), Value::Null),
        ("GET", "/v1/topics/visible/partitions/0/messages/0/value", Value::Null),
        ("POST", "/v1/topics", json!({"name": "new"})),
        ("POST", "/v1/topics/readable/messages", json!({"value": "v"})),
        ("POST", "/v1/topics/readable/partitions", json!({"count": 2})),
        ("PATCH", "/v1/topics/readable/configs", json!({"configs": {"retention.ms": "1"}})),
        ("DELETE", "/v1/topics/readable", Value::Null),
        ("DELETE", "/v1/group?id=shared", Value::Null),
    ] {
        bob.fails(method, path, &body, 403, "_authorization_failed");
    }
    wait_until(TIMEOUT, "a denial is logged", || denials() > before);
    member.leave();
    wait_until(TIMEOUT, "the member has left", || bob.json("/v1/group?id=shared")["member_count"] == 0);
    bob.fails(
        "POST",
        "/v1/group/reset",
        &json!({"id": "shared", "to": "latest"}),
        403,
        "group_authorization_failed",
    );
    assert_eq!(broker.client().committed("shared").unwrap()["readable"][&0], 4);
}

#[test]
fn a_consumer_group_with_a_hidden_topic_shows_the_lag_of_its_other_topics() {
    let (broker, http) = start_secured("console-hidden-topic", "SASL_PLAINTEXT", &[]);
    let mut member = GroupMember::new(&broker, "shared", "consumer");
    for topic in ["readable", "secret"] {
        fill(&broker, topic, 1);
        member.commit(topic, &[4]);
    }
    member.join("secret");
    for grant in ["read --topic readable", "describe --group shared"] {
        let command = format!("acl add --allow-principal User:bob --operation {grant}");
        broker.stdout_of(&command.split(' ').collect::<Vec<_>>(), "");
    }
    let bob = http.as_user("bob", "secret");
    let (groups, group) = (bob.json("/v1/groups?topic=readable"), bob.json("/v1/group?id=shared"));
    for summary in [&groups["items"][0], &group] {
        assert_eq!((&summary["lag"], &summary["member_count"]), (&json!(6), &Value::Null), "{summary}");
    }
    assert!(group["warnings"][0].as_str().unwrap().contains("not authorized"), "{group}");
    assert!(!format!("{groups}{group}").contains("secret"), "{groups}{group}");
}

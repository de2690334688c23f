//! Commands and routes report what their results lack, and put the worst problem first.

use serde_json::{Value, json};
use test_broker::commands::{Outcome, fails, run};
use test_broker::http::Http;

use super::access::start_secured;
use super::cluster::{start_three_nodes, until};
use super::column;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Returns the JSON document of a command that must be incomplete for `reason`.
#[track_caller]
fn incomplete(outcome: &Outcome, reason: &str, why: &str) -> Value {
    fails(outcome, 1, "millstream: incomplete: ");
    let document: Value = serde_json::from_str(&outcome.out).unwrap();
    assert_omits(&document, reason, why);
    document
}

#[track_caller]
fn assert_omits(document: &Value, reason: &str, why: &str) {
    let is_wanted = |it: &Value| it["reason"] == reason && it["message"].as_str().unwrap().contains(why);
    assert!(document["omissions"].as_array().is_some_and(|all| all.iter().any(is_wanted)), "{document}");
}

#[test]
#[ignore = "slow"]
fn with_a_broker_down_results_are_partial_and_the_worst_comes_first() {
    let mut servers = start_three_nodes();
    let api = Http::of(&mut servers[0]);
    until(&api, "/v1/cluster", |it| column(&it["brokers"], "state") == json!(["up", "up", "up"]));
    for topic in [
        "a --replica-assignment 1:2:3",
        "b --replica-assignment 1:3 -c min.insync.replicas=2",
        "c --replica-assignment 3",
    ] {
        servers[0].stdout_of(&words(&format!("topic create {topic}")), "");
    }
    until(&api, "/v1/topics", |it| it["total"] == 3 && it["omissions"] == json!([]));
    servers[2].kill();
    // One response may combine the brokers from before the fencing with the partitions from after it.
    let is_settled = |it: &Value| {
        it["counts"]["without_leader"] == 1 && it["quorum"].is_object() && it["brokers"][2]["state"] == "down"
    };
    let cluster = until(&api, "/v1/cluster", is_settled);
    assert_eq!(column(&cluster["unhealthy_partitions"], "topic"), json!(["c", "b", "a"]));
    let codes = column(&cluster["problems"], "code");
    assert_eq!(codes.as_array().unwrap()[..3], ["without_leader", "under_min_isr", "broker_down"]);

    let command = |line: &str| servers[0].run(&words(&format!("{line} --json")), b"");
    let status: Value = serde_json::from_str(&command("cluster status").out).unwrap();
    assert_eq!(column(&status["partitions"], "topic"), json!(["c", "b", "a"]));
    assert_eq!(status["wrong"][0], "1 partition without leader");
    for line in ["log dirs", "partition list", "cluster api-versions", "top groups"] {
        incomplete(&command(line), "unavailable", "broker 3 is down");
    }
    for line in ["topic describe", "topic offsets", "topic producers c", "transaction list --hanging"] {
        incomplete(&command(line), "unavailable", "c [0]");
    }

    let topics = until(&api, "/v1/topics", |it| it["items"][2]["offline_partitions"] == 1);
    assert_eq!(column(&topics["items"], "under_min_isr_partitions"), json!([0, 1, 1]));
    for path in [
        "topics",
        "topics/a",
        "activity",
        "history",
        "memory",
        "slow-requests",
        "core-events",
        "transactions",
    ] {
        assert_omits(&api.json(&format!("/v1/{path}")), "unavailable", "broker 3");
    }
    assert_omits(&api.json("/v1/topics/c/partitions"), "unavailable", "c [0]");
    assert_omits(&api.json("/v1/transactions/hanging"), "unavailable", "1 of 3 partitions");
    // A CSV file is refused only if it may lack rows.
    for path in ["groups", "transactions", "transactions/hanging"] {
        api.fails("GET", &format!("/v1/{path}?format=csv"), &Value::Null, 409, "would be incomplete");
    }
    assert_eq!(api.get("/v1/topics?format=csv").text().matches(",[3]").count(), 3);
}

#[test]
fn a_verdict_names_what_the_acls_hide() {
    let (broker, http) = start_secured("console-partial", "SASL_PLAINTEXT", &[]);
    broker.stdout_of(&words("topic create visible secret"), "");
    broker.stdout_of(&["produce", "secret"], "a\n");
    broker.stdout_of(
        &words("acl add --allow-principal User:bob --operation describe --cluster --topic visible"),
        "",
    );
    let bob = format!(
        "--json -b {} -X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-256 -X sasl.username=bob \
         -X sasl.password=secret",
        broker.listening()[1]
    );
    let command = |line: &str| run(&words(&format!("{line} {bob}")), b"");
    let status = incomplete(&command("cluster status"), "denied", "1 topic that you may not describe");
    assert_omits(&status, "denied", "full disk");
    let described = incomplete(&command("topic describe"), "denied", "visible");
    assert_eq!(described["topics"][0]["partitions"][0]["end"], 0);
    fails(&command("cluster decommission 1 --dry-run"), 1, "1 topic that you may not describe");

    let api = http.as_user("bob", "secret");
    assert_omits(&api.json("/v1/cluster"), "denied", "reserve_bytes");
    assert_omits(&api.json("/v1/transactions/hanging"), "denied", "1 of 1 partitions");
    assert!(api.bytes("/v1/transactions/hanging?format=csv").ends_with(b"\r\n"));

    // Bob may list this group, but not describe it.
    broker.stdout_of(&words("group reset-offsets billing -t secret --to 0 --execute"), "");
    for (line, code) in [("top groups", 0), ("group describe --all", 0), ("group describe billing other", 1)]
    {
        fails(&command(line), code, "GROUP_AUTHORIZATION_FAILED");
    }
}

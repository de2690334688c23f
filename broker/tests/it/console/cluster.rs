//! A cluster as each of its nodes shows it, also while a node is frozen or down.

use protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use protocol::messages::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use test_broker::commands::binary;
use test_broker::http::Http;
use test_broker::ports::free_address;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;
use test_support::wire::Wire;

use super::{TIMEOUT, column};

pub(super) fn start_three_nodes() -> [Server; 3] {
    start_three_nodes_with(&[])
}

pub(crate) fn start_three_nodes_with(more: &[&str]) -> [Server; 3] {
    let nodes = [1, 2, 3].map(|id| (id, free_address()));
    let voters = nodes.map(|(id, address)| format!("{id}@{address}")).join(",");
    let mut servers = nodes.map(|(id, controller)| {
        let directory = TestDir::new(&format!("console-cluster-{id}"));
        let settings = format!(
            "process.roles=broker,controller node.id={id} cluster_id=MkU3OEVBNTcwNTJENDM2Qg cores=1 \
             listeners=PLAINTEXT://{},CONTROLLER://{controller} controller.listener.names=CONTROLLER \
             controller.quorum.voters={voters} pinning=off console=true http_listen=127.0.0.1:0 \
             broker.heartbeat.interval.ms=100 broker.session.timeout.ms=60000",
            free_address()
        );
        let data = directory.data().display().to_string();
        let settings = settings.split(' ').chain(more.iter().copied()).flat_map(|it| ["--set", it]);
        Server::new(&directory, [binary(), "start", "--data-dir", &data].into_iter().chain(settings))
    });
    servers.iter_mut().for_each(Server::spawn);
    servers.iter_mut().for_each(Server::until_banner);
    servers
}

pub(crate) fn until(http: &Http, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
    let mut value = Value::Null;
    wait_until(TIMEOUT, path, || {
        value = http.get(path).json();
        condition(&value)
    });
    value
}

/// A replica that is being added on a broker that is down is a stalled move, and no under-replication.
fn check_stalled_move(server: &Server, http: &Http, down: i32) {
    server.stdout_of(&["topic", "create", "single", "--replication-factor", "1"], "");
    let partitions = vec![ReassignablePartition { partition_index: 0, replicas: Some(vec![down]) }];
    let topics = vec![ReassignableTopic { name: "single".to_owned(), partitions }];
    let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
    let _: AlterPartitionReassignmentsResponse = Wire::connect(server.address()).call(0, &request);
    let is_stalled =
        |it: &Value| column(&it["problems"], "code").as_array().unwrap().contains(&json!("stalled_move"));
    let counts = &until(http, "/v1/cluster", is_stalled)["counts"];
    assert_eq!((&counts["reassigning"], &counts["under_replicated"]), (&json!(1), &json!(6)));
}

#[test]
#[ignore = "slow"]
fn every_node_shows_the_whole_cluster_and_names_a_missing_broker() {
    let mut servers = start_three_nodes();
    let consoles = servers.each_mut().map(Http::of);
    until(&consoles[0], "/v1/cluster", |it| column(&it["brokers"], "state") == json!(["up", "up", "up"]));
    servers[0]
        .stdout_of(&["topic", "create", "orders", "--partitions", "6", "--replication-factor", "3"], "");
    let mut leader = 0;
    for http in &consoles {
        let cluster =
            until(http, "/v1/cluster", |it| it["counts"]["partitions"] == 6 && it["quorum"].is_object());
        assert_eq!(column(&cluster["brokers"], "leaders"), json!([2, 2, 2]));
        assert_eq!(column(&cluster["quorum"]["voters"], "id"), json!([1, 2, 3]));
        until(http, "/v1/activity", |it| column(&it["cores"], "broker") == json!([1, 2, 3]));
        leader = cluster["quorum"]["leader"].as_u64().unwrap() as usize - 1;
    }

    // A frozen broker accepts connections and stays in the metadata.
    let (failing, id) = ((leader + 1) % 3, (leader + 1) % 3 + 1);
    kill_process(Pid::from_raw(servers[failing].pid().cast_signed()).unwrap(), Signal::STOP).unwrap();
    let activity =
        until(&consoles[leader], "/v1/activity", |it| column(&it["missing"], "broker") == json!([id]));
    assert_eq!(activity["missing"][0]["code"], "timed_out");
    assert_eq!(activity["cores"].as_array().unwrap().len(), 2);
    until(&consoles[leader], "/v1/cluster", |it| it["brokers"][failing]["state"] == "unresponsive");
    assert_eq!(consoles[leader].get("/v1/transactions/hanging").json()["skipped_partitions"], 2);

    servers[failing].kill();
    for http in [&consoles[leader], &consoles[(leader + 2) % 3]] {
        let is_settled =
            |it: &Value| it["brokers"][failing]["state"] == "down" && it["counts"]["under_replicated"] == 6;
        let messages = column(&until(http, "/v1/cluster", is_settled)["problems"], "message");
        for expected in [&format!("broker {id} is down"), "6 partitions under-replicated"] {
            assert!(messages.as_array().unwrap().contains(&json!(expected)), "{messages}");
        }
        for path in ["/v1/activity", "/v1/history", "/v1/transactions"] {
            let missing = json!([{"broker": id, "code": "down", "message": format!("broker {id} is down")}]);
            until(http, path, |it| it["missing"] == missing);
        }
    }

    check_stalled_move(&servers[leader], &consoles[leader], id as i32);

    servers[(leader + 2) % 3].kill();
    let cluster = until(&consoles[leader], "/v1/cluster", |it| it["quorum"].is_null());
    assert!(column(&cluster["problems"], "code").as_array().unwrap().contains(&json!("quorum_unavailable")));
}

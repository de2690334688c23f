//! `millstream cluster grow`, `restart-check` and `decommission` on real processes.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use test_broker::commands::{Outcome, binary, fails};
use test_broker::ports::free_address;
use test_broker::server::Server;
use test_broker::transactional_producer::TransactionalProducer;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;

const TIMEOUT: Duration = Duration::from_secs(60);

struct Node {
    server: Server,
    controller: SocketAddr,
    http: SocketAddr,
}

impl Node {
    fn spawn(id: i32, settings: &str) -> Self {
        let (clients, controller, http) = (free_address(), free_address(), free_address());
        let settings = format!(
            "node.id = {id}\nlisteners = 'PLAINTEXT://{clients},CONTROLLER://{controller}'\n\
             http_listen = '{http}'\ncores = 1\noffsets.topic.num.partitions = 3\n\
             transaction.state.log.num.partitions = 3\n{settings}"
        );
        let mut server = Server::prepare_config(binary().as_ref(), &TestDir::new("growth"), &settings);
        server.spawn();
        Self { server, controller, http }
    }

    fn single(settings: &str) -> Self {
        let mut node = Self::spawn(1, settings);
        node.server.until_ready();
        node
    }

    /// Starts the nodes 2 and 3 next to this one.
    fn join_two(&self) -> [Self; 2] {
        let settings = format!(
            "process.roles = 'broker,controller'\ncluster_id = {}\n\
             controller.quorum.bootstrap.servers = '{}'\n",
            self.json("cluster status")["cluster_id"],
            self.controller
        );
        let mut nodes = [2, 3].map(|id| Self::spawn(id, &settings));
        nodes.iter_mut().for_each(|node| node.server.until_ready());
        nodes
    }

    fn run(&self, command: &str) -> Outcome {
        self.server.run(&Vec::from_iter(command.split(' ')), b"")
    }

    #[track_caller]
    fn ok(&self, command: &str) -> String {
        self.server.stdout_of(&Vec::from_iter(command.split(' ')), "")
    }

    /// Returns the output whatever the exit code is.
    #[track_caller]
    fn json(&self, command: &str) -> Value {
        let outcome = self.run(&format!("{command} --json"));
        serde_json::from_str(&outcome.out).unwrap_or_else(|_| panic!("{command}: {outcome:?}"))
    }

    /// Returns a field of each broker, from `cluster status`.
    fn brokers(&self, field: &str) -> Value {
        self.json("cluster status")["brokers"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| it[field].clone())
            .collect()
    }

    fn voters(&self) -> Vec<i64> {
        let quorum = self.json("cluster quorum");
        let voters = quorum["replicas"].as_array().unwrap().iter().filter(|it| it["role"] != "observer");
        let mut ids: Vec<i64> = voters.map(|it| it["id"].as_i64().unwrap()).collect();
        ids.sort_unstable();
        ids
    }

    /// Returns the status code and the body.
    fn get(&self, path: &str) -> (u16, String) {
        let (mut stream, mut response) = (TcpStream::connect(self.http).unwrap(), String::new());
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
        stream.read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), body.trim_end().to_owned())
    }

    fn committed_records(&self) -> Vec<String> {
        let consumed = self.ok("consume orders -o beginning -e --isolation read_committed");
        let mut lines: Vec<String> = consumed.lines().map(str::to_owned).collect();
        lines.sort();
        lines
    }

    /// Creates the topic `orders` with three partitions, each with one record.
    fn fill(&self) {
        self.ok("topic create orders --partitions 3");
        for partition in ["0", "1", "2"] {
            self.server.stdout_of(&["produce", "orders", "-p", partition], &format!("plain {partition}\n"));
        }
    }
}

fn send(producer: &mut TransactionalProducer, text: &str) {
    for partition in 0..3 {
        producer.send("orders", partition, &format!("{text} {partition}"));
    }
}

#[test]
#[ignore = "slow"]
fn a_single_node_grows_to_three_and_can_then_be_lost() {
    let mut first = Node::single("share.coordinator.state.topic.num.partitions = 3\n");
    first.fill();
    first.ok("group reset-offsets billing --topic orders --to 1 --execute");
    first.ok("group reset-offsets workers --share --to-group billing --execute");
    let mut producer = TransactionalProducer::new(&first.server, "open");
    send(&mut producer, "before");
    fails(&first.run("cluster grow --yes"), 1, "no other node has joined");
    fails(&first.run("cluster restart-check 1"), 1, "12 partitions would have no leader");
    assert_eq!((first.get("/readyz").0, first.get("/readyz?restart").0), (200, 503));

    let [second, third] = first.join_two();
    let plan = first.json("cluster grow --replicas 3");
    assert_eq!((&plan["new_voters"], plan["moves"].as_array().unwrap().len()), (&json!([2, 3]), 12));
    fails(&first.run("cluster grow"), 2, "add --yes");
    assert_eq!(first.voters(), [1]);
    let grown = first.ok("cluster grow --throttle 10MB/s --yes");
    assert!(grown.contains("nodes 1,2,3: default.replication.factor=3"), "{grown}");
    assert_eq!(first.voters(), [1, 2, 3]);
    wait_until(TIMEOUT, "the leaders are spread", || second.brokers("leads") == json!([4, 4, 4]));
    assert_eq!(second.brokers("holds"), json!([12, 12, 12]));
    for topic in ["orders", "__transaction_state", "__share_group_state"] {
        let settings = || first.ok(&format!("config get topic {topic}"));
        wait_until(TIMEOUT, "the minimum is raised", || settings().contains("min.insync.replicas\t2"));
        assert!(!settings().contains("throttled"));
    }
    assert_eq!(first.ok("cluster grow --dry-run").lines().next(), Some("There is nothing to do."));
    let lower = "cluster move orders --to 1 --replicas 1 --dry-run";
    fails(&first.run(lower), 1, "fewer replicas (1) than its min.insync.replicas (2)");
    first.ok(&format!("{lower} --allow-below-min-isr"));
    fails(&first.run("cluster decommission 3 --yes"), 1, "needs 3 brokers");
    first.ok("topic create later --partitions 1");
    wait_until(TIMEOUT, "the new topic has three replicas", || first.brokers("holds") == json!([13, 13, 13]));
    first.ok("topic delete later --yes");
    wait_until(TIMEOUT, "it is deleted", || second.brokers("holds") == json!([12, 12, 12]));

    send(&mut producer, "after");
    producer.commit().unwrap();
    drop(producer);
    assert_eq!(second.ok("cluster restart-check 1 --wait 20s"), "Node 1 can be stopped.\n");
    first.server.kill();
    thread::scope(|scope| {
        wait_until(TIMEOUT, "node 1 is fenced", || second.brokers("is_fenced")[0] == true);
        let over_http = scope.spawn(|| second.get("/readyz?restart"));
        let refused = scope.spawn(|| third.run("cluster restart-check 2"));
        let forced = scope.spawn(|| third.run("cluster quorum remove-controller 2 --force --yes"));
        let expected = ["after", "before", "plain"].map(|text| [0, 1, 2].map(|it| format!("{text} {it}")));
        wait_until(TIMEOUT, "all records are read", || second.committed_records() == expected.concat());
        let offsets = second.ok("group reset-offsets billing --to-current --export");
        assert_eq!(offsets, "orders,0,1\norders,1,1\norders,2,1\n");
        assert_eq!(second.ok("group reset-offsets workers --to-current --export"), offsets);
        let (status, reason) = over_http.join().unwrap();
        assert!(status == 503 && reason.contains("1 of the 2 caught-up voters"), "{reason}");
        assert!(reason.contains("12 partitions would be under min.insync.replicas"), "{reason}");
        fails(&refused.join().unwrap(), 1, &reason);
        fails(&forced.join().unwrap(), 1, "too few voters are running");
    });
    assert_eq!((second.get("/readyz").0, third.get("/readyz").0), (200, 200));
}

#[test]
#[ignore = "slow"]
fn a_running_active_controller_is_decommissioned() {
    let first = Node::single("min.insync.replicas = 2\n");
    first.fill();
    let [second, third] = first.join_two();
    // As a single node of an earlier version has stored it.
    first.ok("config set broker all min.insync.replicas=1");
    assert_eq!(second.ok("cluster quorum add-controller 2"), "controller 2 added\n");
    fails(&second.run("cluster quorum add-controller 4"), 1, "node 4 is not an observer");
    let warning = "min.insync.replicas=2 in the configuration of node 1 has no effect";
    assert!(second.run("cluster grow --replicas 2 --dry-run").err.contains(warning));
    let raised = second.run("cluster grow --replicas 3 --dry-run");
    assert!(raised.code == 0 && !raised.err.contains(warning), "{raised:?}");
    second.ok("cluster grow --replicas 2 --yes");
    assert_eq!(third.get("/readyz?restart"), (200, "ok".to_owned()));
    fails(&third.run("config set broker 3 cordoned.log.dirs=/nowhere"), 1, "/nowhere is not in log.dirs");

    first.ok("config set broker 1 cordoned.log.dirs=*");
    wait_until(TIMEOUT, "it is cordoned", || second.brokers("is_cordoned") == json!([true, false, false]));
    second.ok("topic create fresh --partitions 2 --replication-factor 2");
    assert_eq!(second.json("cluster decommission 1")["moves"].as_array().unwrap().len(), 2);

    assert!(second.run("cluster decommission 1 --dry-run").err.contains("a quorum of two voters"));
    second.ok("cluster decommission 1 --yes");
    wait_until(TIMEOUT, "it is unregistered", || second.brokers("id") == json!([2, 3]));
    assert_eq!((second.voters(), second.brokers("holds")), (vec![2, 3], json!([5, 5])));
    drop(first);
    assert_eq!(third.committed_records(), ["plain 0", "plain 1", "plain 2"]);
    fails(&third.run("cluster decommission 1 --yes"), 1, "there is no broker or voter 1");
}

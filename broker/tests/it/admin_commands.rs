//! The admin commands, each checked by its effect: what it changed is read back with plain requests.

use std::fs;
use std::process::Stdio;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use protocol::api_key::ApiKey;
use protocol::messages::join_group_request::JoinGroupRequestProtocol;
use protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::*;
use serde_json::{Value, json};
use test_broker::commands::{Outcome, binary, command, fails, run};
use test_broker::ports::free_address;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;
use test_support::wire::Wire;

const MINUTE_MS: i64 = 60_000;

/// A broker, and a connection for reading back what the commands did.
pub(crate) struct Operator {
    pub(crate) broker: Server,
    wire: Wire,
}

impl Operator {
    pub(crate) fn start(name: &str, settings: &[&str]) -> Self {
        let common = ["offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0"];
        let settings = common.iter().chain(settings).flat_map(|setting| ["--set", setting]);
        let broker = Server::start(name, &["--shards", "1"].into_iter().chain(settings).collect::<Vec<_>>());
        Self { wire: Wire::connect(broker.address()), broker }
    }

    pub(crate) fn run(&self, line: &str) -> Outcome {
        self.broker.run(&words(line), b"")
    }

    #[track_caller]
    pub(crate) fn ok(&self, line: &str) -> String {
        self.broker.stdout_of(&words(line), "")
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} --json"))).unwrap()
    }

    fn file(&self, name: &str, content: &str) -> String {
        let path = self.broker.directory().join(name);
        fs::write(&path, content).unwrap();
        path.display().to_string()
    }

    /// Writes four records to each of two partitions, 40, 30, 20 and 10 minutes old, in one batch.
    pub(crate) fn fill(&self, topic: &str) {
        self.ok(&format!("topic create {topic} -p 2 -r 1"));
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64;
        let record =
            |minutes: i64| format!("{}\n", json!({"payload": "x", "ts": now_ms - minutes * MINUTE_MS}));
        for partition in ["0", "1"] {
            let records = [40, 30, 20, 10].map(record).concat();
            self.broker.stdout_of(&["produce", topic, "--json", "-p", partition], &records);
        }
    }

    fn partition_count(&mut self, topic: &str) -> Option<usize> {
        let response: MetadataResponse =
            self.wire.call(12, &MetadataRequest { topics: None, ..Default::default() });
        response.topics.iter().find(|it| it.name.as_deref() == Some(topic)).map(|it| it.partitions.len())
    }

    pub(crate) fn starts(&mut self, topic: &str) -> [i64; 2] {
        [0, 1].map(|index| self.wire.fetch(topic, index, 4, 1).log_start_offset)
    }

    pub(crate) fn committed(&mut self, group: &str) -> Vec<(i32, i64)> {
        let request = OffsetFetchRequest { group_id: group.to_owned(), topics: None, ..Default::default() };
        let response: OffsetFetchResponse = self.wire.call(7, &request);
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let mut offsets: Vec<_> = partitions.map(|it| (it.partition_index, it.committed_offset)).collect();
        offsets.sort_unstable();
        offsets
    }

    fn feature(&mut self, name: &str) -> i16 {
        let response: ApiVersionsResponse = self.wire.call(3, &client::connection::api_versions_request());
        response.finalized_features.iter().find(|it| it.name == name).map_or(0, |it| it.max_version_level)
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn column(rows: &Value, key: &str) -> Value {
    rows.as_array().unwrap().iter().map(|row| row[key].clone()).collect()
}

#[test]
fn topics_get_partitions_settings_with_units_and_are_deleted_by_pattern() {
    let mut it = Operator::start("admin-topics", &[]);
    it.ok("topic create --topic orders -p 3 -r 1 -c retention.ms=2d -c min.insync.replicas=2");
    it.ok("topic create test-1 test-22 --replica-assignment 1,1");
    assert_eq!((it.partition_count("orders"), it.partition_count("test-1")), (Some(3), Some(2)));
    assert!(it.ok("config get topic orders retention.ms").contains("\t172800000\t"));
    fails(&it.run("topic create far --replica-assignment 7"), 1, "INVALID_REPLICA_ASSIGNMENT");

    it.ok("topic add-partitions orders -n 2 --dry-run");
    assert_eq!(it.partition_count("orders"), Some(3));
    assert_eq!(it.ok("topic add-partitions orders -n 2"), "orders now has 5 partitions, up from 3\n");
    fails(
        &it.run("topic add-partitions orders -n 1 --replica-assignment 7"),
        1,
        "INVALID_REPLICA_ASSIGNMENT",
    );
    fails(&it.run("topic add-partitions orders -n 1 --replica-assignment 1,1"), 2, "the 1 new ones or all 6");
    let partly = it.run("topic alter orders test-1 --partitions 4 --replica-assignment 7,7,1,1");
    fails(&partly, 1, "topic orders already has 5 partitions");
    assert_eq!(partly.out, "test-1 now has 4 partitions, up from 2\n");
    assert_eq!((it.partition_count("orders"), it.partition_count("test-1")), (Some(5), Some(4)));

    assert_eq!(column(&it.json("topic describe --under-min-isr")["topics"], "name"), json!(["orders"]));
    assert_eq!(it.json("topic describe --under-replicated --unavailable")["topics"], json!([]));
    fails(&it.run("topic rm --regex est-.* --yes"), 1, "no topic matches est-.*");
    assert_eq!(it.ok(r"topic rm -r test-\d --dry-run"), "test-1 would be deleted\n");
    assert_eq!(it.ok(r"topic rm -r test-\d --yes"), "test-1 deleted\n");
    assert_eq!((it.partition_count("test-1"), it.partition_count("test-22")), (None, Some(2)));
    fails(&it.run("log dirs --topic ordres"), 1, "there is no topic ordres");
    assert_eq!(
        column(&it.json("topic describe --topics-with-overrides")["topics"], "name"),
        json!(["orders"])
    );
    assert_eq!(it.ok("topic list --exclude-internal"), it.ok("topic list"));

    // Nobody reads the output, as after `| head -1`.
    let (_, closed) = std::io::pipe().unwrap();
    let line = format!("topic create new orders -b {}", it.broker.address());
    let status = command(binary()).args(words(&line)).stdout(closed).stderr(Stdio::null()).status().unwrap();
    assert_eq!((status.code(), it.partition_count("new")), (Some(1), Some(1)));
}

#[test]
fn records_are_deleted_by_offset_time_or_file() {
    let mut it = Operator::start("admin-records", &[]);
    it.fill("orders");
    let offsets = it.ok("topic offsets orders -p 1 --time -25m");
    assert_eq!(offsets, "TOPIC\tPARTITION\tSTART\tEND\tAT TIME\norders\t1\t0\t4\t2\n");
    assert_eq!(column(&it.json("topic offsets --time now")["partitions"], "offset"), json!([null, null]));
    assert_eq!(column(&it.json("topic producers orders")["producers"], "last_sequence"), json!([3, 3]));

    fails(&it.run("topic delete-records orders --all"), 2, "deleting up to 8 records of orders cannot");
    it.ok("topic delete-records orders --all --dry-run");
    let entry = |partition, offset| json!({"topic": "orders", "partition": partition, "offset": offset});
    let beyond = it.file("beyond.json", &json!({"partitions": [entry(0, 1), entry(1, 5)]}).to_string());
    fails(&it.run(&format!("topic delete-records --offset-json-file {beyond} -y")), 1, "nothing was deleted");
    fails(&it.run("topic delete-records orders:2 --all -y"), 1, "topic orders has no partition 2");
    assert_eq!(it.starts("orders"), [0, 0]);

    let deleted = it.ok("topic delete-records orders -p 1 --before-offset 1 -y");
    assert_eq!(deleted, "PARTITION\tSTART BEFORE\tSTART AFTER\norders [1]\t0\t1\n");
    assert_eq!(it.starts("orders"), [0, 1]);
    it.ok("topic delete-records orders --before-time -25m -y");
    assert_eq!(it.starts("orders"), [2, 2]);
    assert_eq!(it.json("topic delete-records orders -o 1 -y")["executed"], false);
    let listed = json!({"version": 1, "partitions": [entry(0, -1), entry(1, 3)]});
    it.ok(&format!("topic delete-records --offset-json-file {} -y", it.file("ok.json", &listed.to_string())));
    assert_eq!(it.starts("orders"), [4, 3]);

    it.ok("topic create users -c cleanup.policy=compact");
    it.broker.stdout_of(&["produce", "users", "-K", ":"], "a:1\n");
    let partly = it.run("topic delete-records orders users --all -y");
    fails(&partly, 1, "cannot delete records of users [0]: POLICY_VIOLATION");
    assert!(partly.out.ends_with("orders [1]\t3\t4\n"), "{partly:?}");
    assert_eq!(it.starts("orders"), [4, 4]);
}

#[test]
#[ignore = "slow"]
fn group_offsets_are_reset_exported_and_deleted() {
    let mut it = Operator::start("admin-offsets", &[]);
    it.fill("orders");
    fails(&it.run("group reset-offsets -g billing -t orders --by-duration PT25M --execute"), 0, "creates it");
    assert_eq!(it.committed("billing"), [(0, 2), (1, 2)]);
    fails(&it.run("group reset-offsets biling --to beginning --execute"), 1, "there is no group biling");
    fails(&it.run("group reset-offsets biling -t orders --shift 1 --execute"), 1, "nothing is committed");
    let beyond = "group reset-offsets billing -t orders:1 --to 9 --execute";
    fails(&it.run(beyond), 1, "add --nearest-offset");
    fails(&it.run(&format!("{beyond} --nearest-offset")), 0, "outside the log");
    assert_eq!(it.committed("billing"), [(0, 2), (1, 4)]);

    let group = &it.json("group describe billing")["groups"][0];
    assert_eq!((&group["lag"], &group["partitions"][1]["lag_seconds"]), (&json!(2), &json!(0)));
    let seconds = group["partitions"][0]["lag_seconds"].as_i64().unwrap();
    assert!((1_200..1_500).contains(&seconds), "the third record is 20 minutes old, not {seconds} s");

    let exported = it.ok("group reset-offsets billing --to-current --export");
    assert_eq!(exported, "orders,0,2\norders,1,4\n");
    it.ok("group seek billing --to-datetime 2020-01-01T00:00:00.000 --execute");
    assert_eq!(it.committed("billing"), [(0, 0), (1, 0)]);
    it.ok(&format!("group reset-offsets billing --from-file {} --execute", it.file("saved.csv", &exported)));
    it.ok("group reset-offsets copy --to-group billing --execute");
    assert_eq!(it.committed("copy"), [(0, 2), (1, 4)]);

    fails(&it.run("group delete-offsets biling -t orders -y"), 1, "there is no group biling");
    fails(&it.run("group delete-offsets billing -t ordres -y"), 1, "nothing is committed for topic ordres");
    fails(&it.run("group delete-offsets billing -t orders"), 2, "add --yes");
    it.ok("group delete-offsets billing -t orders --dry-run");
    assert_eq!(
        it.ok("group delete-offsets billing -t orders:1 -y"),
        "PARTITION\tDELETED OFFSET\norders [1]\t4\n"
    );
    assert_eq!(it.committed("billing"), [(0, 2)]);
    fails(&it.run("group delete-offsets billing -t orders:1 -y"), 1, "nothing is committed for orders [1]");

    let partitions = vec![OffsetCommitRequestPartition { committed_offset: 99, ..Default::default() }];
    let topics =
        vec![OffsetCommitRequestTopic { name: "orders".to_owned(), partitions, ..Default::default() }];
    let request = OffsetCommitRequest { group_id: "billing".to_owned(), topics, ..Default::default() };
    let _: OffsetCommitResponse = it.wire.call(8, &request);
    let beyond = it.run("group describe billing");
    fails(&beyond, 0, "unknown in orders [0]: its committed offset is beyond the end");
    assert!(
        beyond.out.contains("\nlag\t?\n") && beyond.out.contains("orders [0]\t99\t4\t?\t-\t?\n"),
        "{beyond:?}"
    );

    it.ok("group reset-offsets a\tb\n\u{1b}[2J -t orders --to-latest --execute");
    assert_eq!(it.ok("group ls").lines().nth(1), Some("a\\tb\\n\\u{1b}[2J\tclassic\t\tEmpty\t1"));
    fails(&it.run("group describe \u{1b}[1m"), 1, "there is no group \\u{1b}[1m\n");
    fails(&it.run("group list --state emtpy"), 2, "Empty");

    static_members_are_removed(&mut it);
}

#[test]
#[ignore = "slow"]
fn all_groups_are_exported_reset_and_restored() {
    let mut it = Operator::start("admin-all-groups", &[]);
    it.fill("orders");
    it.ok("topic create other");
    for line in ["a -t orders --to 1", "b -t orders:1 --to 3", "c -t other --to 0"] {
        it.ok(&format!("group reset-offsets {line} --execute"));
    }
    let exported = it.ok("group reset-offsets --all-groups --all-topics --to-current --export");
    assert_eq!(exported, "a,orders,0,1\na,orders,1,1\nb,orders,1,3\nc,other,0,0\n");
    let reset = it.json("group reset-offsets --all-groups -t orders --shift -1 --execute");
    assert_eq!(column(&reset["groups"], "group"), json!(["a", "b"]));
    assert_eq!((it.committed("a"), it.committed("b")), (vec![(0, 0), (1, 0)], vec![(1, 2)]));
    it.ok("group delete b --yes");
    it.ok(&format!("group seek --all-groups --from-file {} --execute", it.file("all.csv", &exported)));
    fails(&it.run("group seek --all-groups -t ordres --to end"), 1, "no group has such committed offsets");
    fails(&it.run("group seek a --to 1700000000000 --execute"), 1, "use --to @1700000000000");
    assert_eq!((it.committed("a"), it.committed("b")), (vec![(0, 1), (1, 1)], vec![(1, 3)]));

    it.ok("topic delete-records orders --all -y");
    assert_eq!(it.ok("group reset-offsets b --to-current --export"), "orders,1,3\n");
    let partly = it.run("group describe nobody a --members --verbose");
    fails(&partly, 1, "there is no group nobody");
    assert!(partly.out.starts_with("GROUP\ta\n"), "{partly:?}");
    assert_eq!(it.ok("group list --state"), it.ok("group list"));
}

fn static_members_are_removed(it: &mut Operator) {
    let join = JoinGroupRequest {
        group_id: "copy".to_owned(),
        session_timeout_ms: 600_000,
        rebalance_timeout_ms: 600_000,
        group_instance_id: Some("copy-1".to_owned()),
        protocol_type: "test".to_owned(),
        protocols: vec![JoinGroupRequestProtocol { name: "any".to_owned(), metadata: Bytes::new() }],
        ..Default::default()
    };
    assert_eq!(it.wire.call::<_, JoinGroupResponse>(5, &join).error_code, 0);
    fails(
        &it.run("group reset-offsets copy --to-earliest --execute"),
        1,
        "group copy has 1 member; no offset",
    );
    fails(&it.run("group remove-members copy --member copy-2"), 1, "group copy has no member copy-2");
    assert_eq!(it.ok("group remove-members copy --member copy-1"), "copy-1 removed\n");
    let request = DescribeGroupsRequest { groups: vec!["copy".to_owned()], ..Default::default() };
    assert_eq!(it.wire.call::<_, DescribeGroupsResponse>(5, &request).groups[0].members.len(), 0);
    fails(&it.run("group remove-members copy --all"), 1, "group copy has no members");
}

#[test]
fn features_change_and_the_cluster_is_described() {
    let mut it = Operator::start("admin-cluster", &[]);
    assert!(it.ok("cluster features").contains("\nmetadata.version\t30 (4.3-IV0)\t7 (3.3-IV3)\t"));
    it.ok("cluster features downgrade --feature transaction.version=1 --dry-run");
    fails(&it.run("cluster features upgrade --feature transaction.version=1"), 1, "no feature was changed");
    fails(
        &it.run("cluster features disable --feature shares.version"),
        1,
        "there is no feature shares.version",
    );
    assert_eq!(it.feature("transaction.version"), 2);
    let lowered = it.ok("cluster features downgrade --feature transaction.version=1");
    assert_eq!(
        (lowered.as_str(), it.feature("transaction.version")),
        ("transaction.version changed from 2 to 1\n", 1)
    );
    it.ok("cluster features disable --feature share.version");
    fails(&it.run("cluster features upgrade --release-version 4.4"), 2, "add --yes");
    assert_eq!(it.feature("share.version"), 0);
    it.ok("cluster features upgrade --release-version 4.4 --yes");
    assert_eq!(
        ["metadata.version", "share.version", "transaction.version"].map(|name| it.feature(name)),
        [33, 2, 2]
    );

    let versions: ApiVersionsResponse = it.wire.call(3, &client::connection::api_versions_request());
    let apis = &it.json("cluster api-versions")["brokers"][0]["apis"];
    let of_kafka = versions.api_keys.iter().filter(|api| api.api_key < ApiKey::DescribeActivity.as_i16());
    assert_eq!(column(apis, "max"), of_kafka.map(|api| api.max_version).collect::<Value>());
    fails(&it.run("cluster api-versions --broker 2"), 1, "there is no running broker 2");

    let before = it.json("cluster quorum")["high_watermark"].as_i64().unwrap();
    it.wire.create_topic("orders", 2);
    let quorum = it.json("cluster quorum describe --status");
    assert_eq!(quorum["high_watermark"], before + 3, "one record for the topic and one for each partition");
    assert_eq!((&quorum["leader"], column(&quorum["replicas"], "role")), (&json!(1), json!(["leader"])));
    fails(&it.run("cluster quorum remove-controller 2 -y"), 1, "node 2 is not a voter");

    assert_eq!(it.ok("cluster elect-leaders --all"), "2 partitions needed no election.\n");
    let file = it.file("elect.json", r#"{"partitions": [{"topic": "orders", "partition": 2}]}"#);
    fails(&it.run(&format!("cluster elect-leaders --path-to-json-file {file}")), 1, "has no partition 2");
    fails(&it.run("cluster unregister 1 -y"), 1, "broker 1 is running");
    fails(&it.run("cluster unregister 2 -y"), 1, "BROKER_ID_NOT_REGISTERED");
}

#[test]
fn tokens_authenticate_until_they_are_expired() {
    let address = free_address();
    let settings = format!(
        "listeners = 'PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://{address}'\n\
         'sasl.enabled.mechanisms' = 'SCRAM-SHA-256'\n'delegation.token.secret.key' = 'test'\n"
    );
    let server = Server::with_config(&TestDir::new("admin-tokens"), &settings);
    let it = Operator { wire: Wire::connect(server.address()), broker: server };
    it.broker.stdout_of(&["user", "add", "alice"], "a\n");
    let credentials = |user: &str, password: &str, more: &str| {
        let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
        let jaas = format!("{module} required username=\"{user}\" password=\"{password}\"{more};");
        let text = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config={jaas}"
        );
        it.file(&format!("{user}.properties"), &text)
    };
    let with =
        |file: &str, line: &str| run(&words(&format!("{line} -b {address} --command-config {file}")), b"");
    let alice = credentials("alice", "a", "");
    let tokens =
        |line: &str| serde_json::from_str::<Value>(&with(&alice, line).out).unwrap()["tokens"].take();

    fails(&it.run("token create"), 1, "authenticate with --command-config");
    let token = tokens("token create --renewer User:bob --max-life-time 2d --json")[0].take();
    let number = |token: &Value, key: &str| token[key].as_i64().unwrap();
    assert_eq!(number(&token, "max_ms") - number(&token, "issued_ms"), 2 * 24 * 60 * MINUTE_MS);
    let (id, hmac) = (token["id"].as_str().unwrap(), token["hmac"].as_str().unwrap());
    let bearer = credentials(id, hmac, " tokenauth=\"true\"");
    assert_eq!(with(&bearer, "topic list").code, 0);

    assert_eq!(with(&alice, &format!("token renew --hmac {hmac} --period 1h")).code, 0);
    let listed = tokens("token list --json")[0].take();
    assert_eq!((&listed["hmac"], &listed["renewers"]), (&Value::Null, &json!(["User:bob"])));
    assert!((60..65).contains(&((number(&listed, "expires_ms") - number(&token, "issued_ms")) / MINUTE_MS)));
    fails(&with(&alice, "token expire other -y"), 1, "there is no token other");
    assert_eq!(with(&alice, &format!("token expire {id} -y")).out, format!("{id} expired\n"));
    wait_until(Duration::from_secs(60), "the token is rejected", || with(&bearer, "topic list").code != 0);

    let removed = it.ok("user rm alice --mechanism SCRAM-SHA-512");
    assert_eq!(removed, "alice removed for this mechanism, but still has another\n");
}

#[test]
fn commands_report_only_what_they_did() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let settings = [authorizer, "super.users=User:ANONYMOUS", "transaction.state.log.num.partitions=1"];
    let mut it = Operator::start("admin-reports", &settings);
    it.ok("acl add --allow-principal User:a --operation read --operation write --topic orders");
    let partly = it.run("acl remove --operation read --topic orders --topic ordres --yes");
    fails(&partly, 1, "there is no such ACL: any principal, READ, TOPIC:ordres");
    assert_eq!(partly.out, "removed ALLOW User:a READ on TOPIC:LITERAL:orders\n");
    assert_eq!(column(&it.json("acl ls")["acls"], "operation"), json!(["WRITE"]));
    assert_eq!(
        it.json("acl test --principal User:a --operation write --topic orders")["decisions"][0]["allowed"],
        true
    );

    let roles = "--allow-principal User:b --topic orders --group g";
    it.ok(&format!("acl add --producer --consumer {roles}"));
    it.ok(&format!("acl remove --producer {roles} --force"));
    fails(&it.run(&format!("acl remove --consumer {roles}")), 0, "no such ACL: User:b, DESCRIBE");
    fails(&it.run(&format!("acl remove --consumer {roles}")), 1, "no such ACL: User:b, READ");

    let find = FindCoordinatorRequest { key: "idle".to_owned(), key_type: 1, ..Default::default() };
    let init = InitProducerIdRequest {
        transactional_id: Some("idle".to_owned()),
        transaction_timeout_ms: 1_500,
        ..Default::default()
    };
    wait_until(Duration::from_secs(60), "the coordinator is ready", || {
        it.wire.call::<_, FindCoordinatorResponse>(3, &find).error_code == 0
            && it.wire.call::<_, InitProducerIdResponse>(4, &init).error_code == 0
    });
    assert_eq!(column(&it.json("transaction list --state empty")["transactions"], "id"), json!(["idle"]));
    assert!(it.ok("transaction describe idle").contains("\ntimeout\t1.5 s\n"));
    assert!(it.ok("transaction abort idle").starts_with("idle had no open transaction"));
    fails(&it.run("transaction abort --hanging"), 0, "no hanging transaction was found");
    fails(&it.run("topic add-partitions __transaction_state -n 1"), 1, "the internal topic");
}

//! `millstream tier restore` and `tier verify`, on the directory store.

mod branches;
mod credentials;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::{Value, json};
use storage::checkpoint::EpochStart;
use storage::leader_epochs::LeaderEpochs;
use test_broker::commands::{Outcome, binary, fails, run};
use test_broker::ports::free_address;
use test_broker::server::Server;
use test_broker::transactional_producer::TransactionalProducer;
use test_support::polling::wait_until;
use test_support::test_dir::{TestDir, copy_dir};
use tiering::backup::PartitionState;
use tiering::segment::RemotePartition;
use tiering::store::memory::MemoryStore;
use tiering::store::service::block_on;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Every batch starts a segment, so all but the last are copied.
const TIERED: &str = "-c remote.storage.enable=true -c segment.ms=1";
const AUTHORIZER: &str = "authorizer.class.name = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'\n\
    super.users = 'User:ANONYMOUS'\n";
const BACKUP_KEY: &str = "c2l4dGVlbiBieXRlcyBhbmQgc2l4dGVlbiBtb3JlISE=";

struct Node {
    server: Server,
    controller: SocketAddr,
}

impl Node {
    /// Configures a node with two log directories.
    fn new(id: i32, bucket: &TestDir, settings: &str) -> Self {
        let (dir, clients, controller) = (TestDir::new("restore"), free_address(), free_address());
        let (root, data) = (bucket.path().display(), dir.path().display());
        let settings = format!(
            "node.id = {id}\nlisteners = 'PLAINTEXT://{clients},CONTROLLER://{controller}'\ncores = 2\n\
             http_listen = '127.0.0.1:0'\nlog.dirs = '{data}/a,{data}/b'\noffsets.topic.num.partitions = 2\n\
             transaction.state.log.num.partitions = 1\nremote.log.storage.system.enable = true\n\
             rsm.config.storage.root = '{root}'\nrlmm.config.remote.log.metadata.topic.num.partitions = 2\n\
             remote.log.manager.task.interval.ms = 100\ntier_backup_interval_ms = 200\n\
             tier_upload_interval_ms = 0\n{settings}"
        );
        Self { server: Server::prepare_config(binary().as_ref(), &dir, &settings), controller }
    }

    fn started(self) -> Self {
        Self { server: self.server.started(), ..self }
    }

    /// Starts the nodes 2 and 3 next to this one.
    fn join_two(&self, bucket: &TestDir) -> [Self; 2] {
        let settings = format!(
            "process.roles = 'broker,controller'\ncluster_id = {}\ncontroller.quorum.bootstrap.servers = '{}'\n",
            self.json("cluster status")["cluster_id"],
            self.controller
        );
        let mut nodes = [2, 3].map(|id| Self::new(id, bucket, &settings));
        nodes.iter_mut().for_each(|node| node.server.spawn());
        nodes.iter_mut().for_each(|node| node.server.until_ready());
        nodes
    }

    fn path(&self, name: &str) -> PathBuf {
        self.server.directory().join(name)
    }

    fn tier(&self, command: &str) -> Outcome {
        let config = self.path("broker.toml");
        let words = ["tier"].into_iter().chain(command.split_whitespace());
        run(&Vec::from_iter(words.chain(["--dev", "--config", config.to_str().unwrap()])), b"")
    }

    #[track_caller]
    fn restore(&self, flags: &str) -> String {
        let outcome = self.tier(&format!("restore --yes {flags}"));
        assert_eq!(outcome.code, 0, "{outcome:?}");
        outcome.out
    }

    /// Waits until a dry run prints all of `texts`.
    fn await_plan(&self, texts: &[&str]) {
        wait_until(TIMEOUT, &format!("the plan has {texts:?}"), || {
            let plan = self.tier("restore --dry-run").out;
            texts.iter().all(|text| plan.contains(text))
        });
    }

    /// Returns the kinds of the problems, and the number of orphans.
    #[track_caller]
    fn verify(&self, flags: &str) -> (Value, usize) {
        let outcome = self.tier(&format!("verify --json -b {} {flags}", self.server.bootstrap()));
        let report: Value = serde_json::from_str(&outcome.out).unwrap_or_else(|_| panic!("{outcome:?}"));
        let [problems, orphans] = ["problems", "orphans"].map(|key| report[key].as_array().unwrap());
        assert_eq!(outcome.code, i32::from(!problems.is_empty()));
        (problems.iter().map(|it| it["kind"].clone()).collect(), orphans.len())
    }

    #[track_caller]
    fn feed(&self, command: &str, input: &str) -> String {
        self.server.stdout_of(&Vec::from_iter(command.split(' ')), input)
    }

    #[track_caller]
    fn ok(&self, command: &str) -> String {
        self.feed(command, "")
    }

    #[track_caller]
    fn json(&self, command: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{command} --json"))).unwrap()
    }

    fn produce(&self, topic: &str, values: &str) {
        for value in values.split(' ') {
            pass_segment_ms();
            self.feed(&format!("produce {topic} -p 0"), value);
        }
    }

    #[track_caller]
    fn committed_values(&self, source: &str) -> String {
        self.ok(&format!("consume {source} -o beginning -e --isolation read_committed")).replace('\n', " ")
    }

    fn commit_transaction(&self, value: &str) {
        let mut producer = TransactionalProducer::new(&self.server, "t");
        producer.send("orders", 0, value);
        pass_segment_ms();
        producer.commit().unwrap();
    }
}

fn pass_segment_ms() {
    sleep(Duration::from_millis(3));
}

fn bucket_of_kafka() -> TestDir {
    let bucket = TestDir::new("bucket");
    copy_dir(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("tiering/tests/fixtures/kafka-4.4/tier"),
        bucket.path(),
    );
    bucket
}

/// Adds the state of `orders-0` to [`bucket_of_kafka`].
fn store_state(bucket: &TestDir, state: &PartitionState) {
    let topic_id = "I83y81ajTqa6GTtLHfcobA".parse().unwrap();
    let (store, partition) =
        (MemoryStore::new(), RemotePartition { topic_id, index: 0, topic: "orders".into() });
    block_on(state.write(&store, &partition, None)).unwrap();
    let key = store.keys().remove(0);
    fs::create_dir_all(bucket.join(&key).parent().unwrap()).unwrap();
    fs::write(bucket.join(&key), store.contents(&key).unwrap()).unwrap();
}

/// An object of the segment of `orders-0` that starts at `offset`.
fn object(bucket: &TestDir, offset: i64, suffix: &str) -> PathBuf {
    let find = |dir: &Path, prefix: &str| {
        let mut entries = fs::read_dir(dir).unwrap().map(Result::unwrap);
        entries.find(|it| it.file_name().to_string_lossy().starts_with(prefix)).unwrap().path()
    };
    find(&find(bucket.path(), "orders").join("0"), &format!("{offset:020}")).with_extension(suffix)
}

#[test]
#[ignore = "slow"]
fn a_cluster_is_restored_with_everything_that_was_copied_or_backed_up() {
    let bucket = TestDir::new("bucket");
    let settings = format!("{AUTHORIZER}tier_backup_key = '{BACKUP_KEY}'\n");
    let old = Node::new(1, &bucket, &settings).started();
    let new = Node::new(7, &bucket, &settings);
    old.ok(&format!("topic create orders gone -p 2 {TIERED}"));
    old.ok("topic create plain");
    // Backups start before the first copy.
    new.await_plan(&["3 topics"]);
    old.produce("gone", "x y");
    old.produce("orders", "deleted a b");
    old.commit_transaction("unfinished");
    new.await_plan(&["gone\t0\t0\t1\t", "orders\t0\t0\t4\t"]);
    old.ok("topic delete gone --yes");
    old.ok("topic delete-records orders:0 --before-offset 1 --yes");
    old.ok("group reset-offsets behind --topic orders:0 --to 2 --execute");
    old.ok("group reset-offsets ahead --topic orders:0 --to 5 --execute");
    old.feed("schema register orders-value -", r#"{"type":"record","name":"Order","fields":[]}"#);
    old.feed("user add alice", "alice-secret");
    old.ok("quota set --user alice producer_byte_rate=1000");
    old.ok("acl add --allow-principal User:alice --operation read --topic orders");
    new.await_plan(&["orders\t0\t1\t4\t", "2 topics, 2 committed offsets, 1 schema", "1 user, 1 ACL"]);
    assert_eq!(old.verify("--deep").0, json!([]));
    fails(&old.tier("restore --yes"), 1, "is the data directory of a cluster");
    fails(&new.tier("restore"), 2, "add --yes");
    let permissive = "restore --set allow.everyone.if.no.acl.found=true";
    fails(&new.tier(&format!("{permissive} --yes --force")), 1, "--allow-weaker-authorization");
    let more_users = new.tier("restore --yes --set super.users=User:ANONYMOUS;User:alice");
    fails(&more_users, 1, "--allow-weaker-authorization");
    assert_eq!(new.tier(&format!("{permissive} --dry-run --allow-weaker-authorization")).code, 0);
    assert!(!new.path("a").exists());

    let report = new.restore("");
    for text in ["not tiered: plain\n", "1 transaction open at END", "1 committed offset beyond END"] {
        assert!(report.contains(text) && !report.contains("gone"), "{report}");
    }
    assert!(!report.contains("ALREADY") && new.tier("restore --dry-run").out.contains("ALREADY RESTORED"));
    let second = format!("restore --yes --set log.dirs={}", new.path("second").display());
    fails(&new.tier(&second), 1, "let this node join that cluster");
    let mut new = new.started();
    assert_eq!(old.verify("orders").0, json!(["owner"]));
    for command in ["acl list", "user list", "quota list", "schema list", "topic list"] {
        assert_eq!(new.ok(command), old.ok(command));
    }
    new.produce("orders", "c d");
    for (group, first) in [("behind", "b\n"), ("ahead", "c\n")] {
        assert_eq!(new.ok(&format!("consume orders -g {group} -n 1 --isolation read_committed")), first);
    }
    new.server.kill();
    new.server.start_again();
    assert_eq!(new.committed_values("orders"), "a b c d ");

    let third = Node::new(1, &bucket, &settings);
    third.await_plan(&["orders\t0\t1\t6\t"]);
    new.server.kill();
    third.restore("");
    assert_eq!(third.started().committed_values("orders"), "a b c ");
}

#[test]
fn a_bucket_of_kafka_is_restored_and_verified() {
    let bucket = bucket_of_kafka();
    let node = Node::new(1, &bucket, "");
    let report = node.restore("");
    for text in ["orders\t0\t0\t30\t3\t", "orders\t1\t10\t30\t2\t", "NO BACKUP", "NO ACLs"] {
        assert!(report.contains(text), "{report}");
    }
    let node = node.started();
    assert_eq!(node.committed_values("orders"), "committed ".repeat(32));
    assert_eq!(node.verify("--deep"), (json!([]), 0));

    let log = object(&bucket, 0, "log");
    let mut bytes = fs::read(&log).unwrap();
    bytes[70] ^= 1;
    fs::write(&log, bytes).unwrap();
    fs::write(log.with_file_name("00000000000000000030-MkU3OEVBNTcwNTJENDM2Qg.log"), "x").unwrap();
    fs::remove_file(object(&bucket, 10, "indexes")).unwrap();
    assert_eq!(node.verify(""), (json!(["missing"]), 1));
    assert_eq!(node.verify("--deep"), (json!(["corrupt", "missing"]), 1));
}

#[test]
#[ignore = "slow"]
fn a_gap_must_be_accepted_and_an_interrupted_restore_repeated() {
    let bucket = bucket_of_kafka();
    fs::remove_file(object(&bucket, 10, "rsm-manifest")).unwrap();
    let mut node = Node::new(1, &bucket, "");
    fails(&node.tier("restore --yes --set rsm.config.key.prefix=other/"), 1, "neither segments nor a backup");
    let refused = node.tier("restore --yes");
    assert!(refused.code == 1 && refused.out.contains("no segment has the offsets 10 to 19"), "{refused:?}");

    // A file in this place makes the takeover fail, after all logs are written.
    fs::write(bucket.join("_millstream"), "").unwrap();
    assert_eq!(node.tier("restore --yes --force").code, 1);
    assert!(node.server.expect_refusal().contains("a restore was interrupted"));
    fs::remove_file(bucket.join("_millstream")).unwrap();
    node.restore("--force");
    let node = node.started();
    assert_eq!(node.verify(""), (json!(["gap"]), 2));
    node.ok("topic delete-records orders:0 --before-offset 20 --yes");
    assert_eq!(node.committed_values("orders -p 0"), "committed ".repeat(8));
}

#[test]
#[ignore = "slow"]
fn a_backup_of_the_disks_waits_for_a_decision_that_can_be_undone() {
    let bucket = TestDir::new("bucket");
    let (mut node, other) = (Node::new(1, &bucket, "").started(), Node::new(1, &bucket, ""));
    fails(&other.tier("resume --yes --set rsm.config.key.prefix=other/"), 1, "no cluster has used");
    node.ok(&format!("topic create orders {TIERED}"));
    node.produce("orders", "a b");
    other.await_plan(&["orders\t0\t0\t1\t"]);
    node.server.kill();
    ["a", "b"].iter().for_each(|dir| copy_dir(&node.path(dir), &node.path(&format!("{dir}.backup"))));
    node.server.start_again();
    node.produce("orders", "c d e f g");
    other.await_plan(&["orders\t0\t0\t6\t"]);
    node.server.kill();
    for dir in ["a", "b"] {
        fs::remove_dir_all(node.path(dir)).unwrap();
        fs::rename(node.path(&format!("{dir}.backup")), node.path(dir)).unwrap();
    }
    node.server.start_again();
    wait_until(TIMEOUT, "the node refuses", || node.ok("topic describe orders").contains("tier resume"));
    assert_eq!(node.verify("").0, json!(["ahead"]));
    node.produce("orders", "x y");
    let before_ms = cli::time::now_ms();

    fails(&node.tier("resume"), 2, "add --yes");
    assert_eq!(node.tier("resume --yes").code, 0);
    other.await_plan(&["orders\t0\t0\t3\t", "4 segments that an operator gave up"]);
    assert_eq!(node.verify("--deep").0, json!([]));
    node.server.kill();
    fails(&other.tier("restore --yes --as-of 2020-01-01"), 1, "--as-of");
    for _ in 0..3 {
        let repeated = Node::new(1, &bucket, "");
        assert!(repeated.restore("--force").contains("orders\t0\t0\t3\t"));
    }
    assert!(other.restore(&format!("--force --as-of {before_ms}")).contains("undoes that"));
    let other = other.started();
    assert_eq!(other.committed_values("orders"), "a b c d e f ");
    other.await_plan(&["orders\t0\t0\t6\t"]);
    assert_eq!(other.verify("").0, json!([]));
}

#[test]
#[ignore = "slow"]
fn what_a_restore_ignores_as_too_late_does_not_count_afterwards() {
    let bucket = TestDir::new("bucket");
    let (mut old, new) = (Node::new(1, &bucket, "").started(), Node::new(1, &bucket, ""));
    old.ok(&format!("topic create deleted empty {TIERED}"));
    old.produce("deleted", "a b");
    new.await_plan(&["deleted\t0\t0\t1\t", "2 topics"]);
    // The next backups prune these, which are only seconds older.
    old.server.kill();
    let snapshot = TestDir::new("snapshot");
    copy_dir(&bucket.join("_millstream/backup/cluster"), snapshot.path());
    old.server.start_again();
    old.ok("topic delete deleted --yes");
    old.produce("empty", "x y z");
    new.await_plan(&["empty\t0\t0\t2\t", "1 topic,"]);
    old.server.kill();
    for entry in fs::read_dir(snapshot.path()).unwrap().map(Result::unwrap) {
        let path = bucket.join("_millstream/backup/cluster").join(entry.file_name());
        fs::copy(entry.path(), &path).unwrap();
        fs::File::open(path).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(1_600_000_000)).unwrap();
    }
    new.restore("--as-of 2021-01-01");
    let new = new.started();
    new.produce("deleted", "c d");
    new.await_plan(&[
        "deleted\t0\t0\t1\t",
        "empty\t0\t0\t0\t",
        "empty-0: 2 segments that an operator gave up",
    ]);
    assert_eq!([new.committed_values("deleted"), new.committed_values("empty")], ["c d ", ""]);
}

#[test]
fn a_leading_gap_is_explained_and_needs_force() {
    let bucket = bucket_of_kafka();
    let history = LeaderEpochs::new([EpochStart { epoch: 0, start_offset: 0 }]);
    store_state(&bucket, &PartitionState { leader_epoch: 9, start_offset: 0, history });
    fs::remove_file(object(&bucket, 0, "rsm-manifest")).unwrap();
    let node = Node::new(1, &bucket, "");
    assert_eq!(node.tier("restore --yes").code, 1);
    let report = node.restore("--force");
    for text in ["orders\t0\t10\t30\t", "0 to 9; they are lost, or have expired while the bucket was full"] {
        assert!(report.contains(text), "{report}");
    }
}

#[test]
fn a_branch_that_the_last_leader_lacked_needs_a_choice() {
    let bucket = bucket_of_kafka();
    let node = Node::new(1, &bucket, "");
    // As an earlier version stored it for a partition that had lost its disk.
    let history = LeaderEpochs::new([EpochStart { epoch: 9, start_offset: 0 }]);
    store_state(&bucket, &PartitionState { leader_epoch: 9, start_offset: 0, history });

    let refused = node.tier("restore --yes --force");
    assert!(
        refused.out.contains("orders-0: 3 segments of another branch, within the offsets 0 to 29"),
        "{refused:?}"
    );
    assert!(refused.code == 1 && refused.err.contains("--branch longest"), "{refused:?}");
    assert!(node.tier("restore --dry-run --branch latest").out.contains("orders\t0\t0\t0\t"));
    node.restore("--branch longest");
    assert_eq!(node.started().committed_values("orders"), "committed ".repeat(32));
}

#[test]
#[ignore = "slow"]
fn a_restored_node_grows_to_the_old_replicas() {
    let bucket = TestDir::new("bucket");
    let (old, new) = (Node::new(1, &bucket, "").started(), Node::new(1, &bucket, ""));
    let old_peers = old.join_two(&bucket);
    old.ok(&format!("topic create orders --replica-assignment 2:3:1 -c min.insync.replicas=2 {TIERED}"));
    old.ok("topic create plain --replica-assignment 3:1");
    old.produce("orders", "a b lost");
    new.await_plan(&["orders\t0\t0\t2\t", "2 topics"]);
    drop((old, old_peers));

    assert!(new.restore("").contains("add the nodes [2, 3]"));
    let new = new.started();
    let [second, _third] = new.join_two(&bucket);
    new.ok("cluster grow --replicas 1 --yes");
    new.ok(&format!("cluster reassign --file {} --yes", new.path("a/restored-assignment.json").display()));
    for (topic, replicas) in [("orders", json!([2, 3, 1])), ("plain", json!([3, 1]))] {
        assert_eq!(
            new.json(&format!("topic describe {topic}"))["topics"][0]["partitions"][0]["replicas"],
            replicas
        );
    }
    new.ok("config set topic __remote_log_metadata min.insync.replicas=1");
    wait_until(TIMEOUT, "growing raises it", || {
        new.ok("cluster grow --dry-run").contains("__remote_log_metadata")
    });
    drop(new);
    second.produce("orders", "c");
    assert_eq!(second.committed_values("orders"), "a b c ");
}

#[test]
#[ignore = "slow"]
fn an_offline_partition_without_remote_segments_does_not_stop_a_verification() {
    let bucket = TestDir::new("bucket");
    let node = Node::new(1, &bucket, "").started();
    node.ok(&format!("topic create orders {TIERED}"));
    node.produce("orders", "a b");
    node.await_plan(&["orders\t0\t0\t1\t"]);
    let [_second, third] = node.join_two(&bucket);
    node.ok("topic create plain --replica-assignment 3");
    third.server.shut_down();
    fs::remove_file(object(&bucket, 0, "log")).unwrap();
    assert_eq!(node.verify("").0, json!(["missing"]));
}

#[test]
fn an_unusable_credentials_file_is_reported_before_the_start() {
    let dir = TestDir::new("store-check");
    fs::write(dir.path().join("empty"), "").unwrap();
    for (name, reason) in [("absent", "No such file"), ("empty", "`aws.access.key.id` is missing")] {
        let file = format!("aws.credentials.file={}", dir.path().join(name).display());
        let flags = ["s3.bucket.name=b", "s3.endpoint.url=http://127.0.0.1:1", &file]
            .map(|it| format!("--set=rsm.config.storage.{it}"));
        let data = dir.path().join("data");
        let mut words =
            vec!["config", "check", "--dev", "--set=remote.log.storage.system.enable=true", "--json"];
        words.extend(["--data-dir", data.to_str().unwrap()]);
        words.extend(flags.iter().map(String::as_str));
        let outcome = run(&words, b"");
        assert!(outcome.out.contains(&format!("{name}: {reason}")), "{outcome:?}");
    }
}

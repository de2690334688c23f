//! `consume --share`, and share and streams groups in `millstream group` and under `/v1`.

use std::fs::File;
use std::io::Read;
use std::process::Child;
use std::thread;
use std::time::Duration;

use protocol::messages::streams_group_heartbeat_request::{Subtopology, Topology};
use protocol::messages::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use test_broker::commands::{Outcome, binary, command, fails, offline};
use test_broker::http::Http;
use test_broker::server::Server;
use test_broker::transactional_producer::TransactionalProducer;
use test_support::polling::wait_until;
use test_support::wire::Wire;

use crate::console::{column, start};

/// In these tests a queue's topic and its share group have the same name.
struct Fixture {
    broker: Server,
    api: Http,
}

const TIMEOUT: Duration = Duration::from_secs(60);
/// Records of 100 bytes, several times as many as a pipe holds.
const RECORDS: usize = 3000;
/// The records that the reader of a blocked worker has taken.
const READ: usize = 10;
const LOCK_MS: u64 = 6000;

#[test]
fn a_worker_accepts_only_what_has_left_its_pipe() {
    let it = Fixture::start("queue-worker");
    thread::scope(|scope| {
        scope.spawn(|| a_blocked_worker_keeps_its_locks_and_releases_them_at_a_signal(&it));
        a_killed_worker_and_a_closed_pipe_lose_nothing(&it);
        a_failed_write_accepts_nothing(&it);
        workers_share_partitions_and_take_no_surplus(&it);
        markers_are_gaps_and_undecodable_records_are_dead_letters(&it);
    });
}

fn a_blocked_worker_keeps_its_locks_and_releases_them_at_a_signal(it: &Fixture) {
    it.ok(&format!("config set group blocked share.record.lock.duration.ms={LOCK_MS}"));
    let mut worker = it.blocked_worker("blocked");
    thread::sleep(Duration::from_millis(LOCK_MS + 1000));
    let held = it.partition("blocked")["deliveries"]["in_flight"].as_u64().unwrap() as usize;
    kill_process(Pid::from_child(&worker), Signal::TERM).unwrap();
    assert_eq!(worker.wait().unwrap().code(), Some(0));
    assert!(held > 0, "the locks have expired");
    assert_eq!(it.group("blocked")["lag"], RECORDS - READ);
    assert_eq!(it.group("blocked")["members"], json!([]));
    assert!(lines(READ) + &it.ok("consume blocked --share blocked -e") == lines(RECORDS));
    assert_eq!(it.partition("blocked")["deliveries"]["redeliveries"], held);
}

fn a_killed_worker_and_a_closed_pipe_lose_nothing(it: &Fixture) {
    let mut worker = it.blocked_worker("killed");
    worker.kill().unwrap();
    worker.wait().unwrap();
    fails(&it.run("group reset-offsets killed --to end --execute"), 1, "has 1 member");
    it.ok("group remove-members killed --all");
    assert_eq!(it.group("killed")["state"], "Empty");
    assert!(sorted(&it.ok("consume killed --share killed -e")).into_iter().eq(READ..RECORDS));

    let mut worker = it.blocked_worker("closed");
    drop(worker.stdout.take());
    assert_eq!(worker.wait().unwrap().code(), Some(0));
    assert_eq!(it.group("closed")["lag"], RECORDS - READ);
}

fn a_failed_write_accepts_nothing(it: &Fixture) {
    it.fill("full", 1, "a\nb\n");
    let run = |out: File| {
        let arguments =
            ["consume", "full", "--share", "full", "-e", "-f", "%s#%d ", "-b", &it.broker.bootstrap()];
        command(binary()).args(arguments).stdout(out).output().unwrap().status.code()
    };
    assert_eq!(run(File::options().write(true).open("/dev/full").unwrap()), Some(1));
    let path = it.broker.data().with_file_name("printed");
    assert_eq!(run(File::create(&path).unwrap()), Some(0));
    assert_eq!(std::fs::read_to_string(path).unwrap(), "a#2 b#2 ");
}

fn workers_share_partitions_and_take_no_surplus(it: &Fixture) {
    it.fill("wide", 3, &lines(300));
    let mut printed = it.ok("consume wide --share wide -n 2");
    assert_eq!((printed.lines().count(), &it.group("wide")["lag"]), (2, &json!(298)));
    thread::scope(|scope| {
        let workers =
            [(); 2].map(|()| scope.spawn(|| it.ok("consume wide --share wide -n 149 --prefetch 20")));
        printed.extend(workers.map(|worker| worker.join().unwrap()));
    });
    assert!(sorted(&printed).into_iter().eq(0..300));
    assert_eq!(it.api.get("/v1/group?id=wide").json()["deliveries"]["redeliveries"], 0);
}

fn markers_are_gaps_and_undecodable_records_are_dead_letters(it: &Fixture) {
    it.ok("cluster features upgrade --feature share.version=2");
    it.ok("topic create dlq.mixed -c errors.deadletterqueue.group.enable=true");
    it.ok("config set group mixed errors.deadletterqueue.topic.name=dlq.mixed share.isolation.level=read_committed");
    it.fill("mixed", 1, "a\n\0\0\0\0\x07unknown schema\n");
    let mut producer = TransactionalProducer::new(&it.broker, "writer");
    producer.send("mixed", 0, "b");
    producer.commit().unwrap();
    wait_until(TIMEOUT, "the marker is written", || it.partition("mixed")["end"] == 4);

    let stopped = it.run("consume mixed --share mixed -e --decode");
    fails(&stopped, 1, "cannot decode the value at offset 1");
    assert_eq!(stopped.out, "a\n");
    assert_eq!(it.ok("consume mixed --share mixed -e --decode --skip-undecodable"), "b\n");
    wait_until(TIMEOUT, "all records are settled", || it.group("mixed")["lag"] == 0);
    let counts = it.api.get("/v1/group?id=mixed").json()["deliveries"].clone();
    assert_eq!(["in_flight", "discarded", "dead_letters"].map(|name| counts[name].clone()), [0, 1, 1]);
    assert_eq!(it.partition("mixed")["deliveries"], counts);
    assert!(it.ok("consume dlq.mixed -e -f %h").contains("__dlq.errors.offset=1"));
}

#[test]
#[ignore = "slow"]
fn share_and_streams_groups_are_administered_like_others() {
    let mut it = Fixture::start("queue-groups");
    share_offsets_are_reset_and_deleted(&it);
    mistakes_are_explained(&it);
    partitions_without_a_start_offset_are_not_moved_to_the_end(&it);
    streams_groups_show_their_tasks(&it);
    commands_need_only_the_permissions_of_their_requests(&it);
    assert!(it.broker.stop().success());
    for (decoder, directory, expected) in [
        (
            "--share-group-state-decoder",
            "__share_group_state-0",
            "payload: Update(ShareKey { group: \"jobs\"",
        ),
        ("--offsets-decoder", "__consumer_offsets-0", "ShareGroupMetadataKey { group_id: \"jobs\""),
        ("--offsets-decoder", "__consumer_offsets-0", "StreamsGroupTopologyKey { group_id: \"app\""),
    ] {
        let dump = offline(&["log", "dump", decoder], &it.broker.data().join(directory)).out;
        assert!(dump.contains(expected) && !dump.contains("unreadable"), "{dump}");
    }
}

fn share_offsets_are_reset_and_deleted(it: &Fixture) {
    it.fill("jobs", 2, &lines(10));
    it.ok("group reset-offsets plain -t jobs --to 4 --execute");
    assert_eq!(it.ok("consume jobs --share jobs -n 3").lines().count(), 3);
    let listed = it.api.get("/v1/groups?kind=share&topic=jobs").json();
    assert_eq!(
        (column(&listed["items"], "id"), column(&listed["items"], "lag")),
        (json!(["jobs"]), json!([7]))
    );
    assert!(it.ok("group list --type share").ends_with("\njobs\tshare\tshare\tEmpty\t1\n"));
    assert!(it.ok("group describe jobs").contains("lag\t7\n\nPARTITION\tSTART\tEND\tLAG"));

    it.ok("group reset-offsets jobs --to-group plain --execute");
    let export = "group reset-offsets --all-groups --to-current --export";
    assert_eq!(it.ok(export), "plain,jobs,0,4\nplain,jobs,1,4\n");
    assert_eq!(it.ok(&format!("{export} --share")), "jobs,jobs,0,4\njobs,jobs,1,4\n");
    assert_eq!(it.ok("consume jobs --share jobs -e -f %o#%d,"), "4#1,4#1,");
    let reset =
        it.api.send("POST", "/v1/group/reset", &json!({"id": "jobs", "to": "shift", "value": -2})).json();
    assert_eq!(column(&reset["partitions"], "after"), json!([3, 3]));
    assert_eq!(sorted(&it.ok("consume jobs --share jobs -e")), [6, 7, 8, 9]);

    fails(&it.run("group delete-offsets jobs -t jobs:0 --yes"), 2, "only for whole topics");
    it.ok("group delete-offsets jobs -t jobs --yes");
    assert_eq!(it.group("jobs")["partitions"], json!([]));
    it.ok("group delete jobs");
    fails(&it.run("group describe jobs"), 1, "there is no group jobs");
}

fn mistakes_are_explained(it: &Fixture) {
    for (line, code, why) in [
        ("consume jobs --share new -e", 0, "starts with the records that arrive from now on"),
        ("consume jobs --group new", 1, "use --share for a share group"),
        ("consume jobs --share plain", 1, "a group of another type has this name"),
        ("consume jobs --share new --from-beginning", 2, "group reset-offsets"),
        ("consume jobs --share new --isolation read_committed", 2, "cannot be used with"),
        ("consume jobs --share new -X group.id=other", 2, "cannot be used with"),
        ("consume missing --share new", 1, "there is no topic missing"),
        ("group reset-offsets plain --share --to end", 1, "not a share group"),
    ] {
        fails(&it.run(line), code, why);
    }
}

fn partitions_without_a_start_offset_are_not_moved_to_the_end(it: &Fixture) {
    let request = ShareGroupHeartbeatRequest {
        group_id: "idle".to_owned(),
        member_id: "member".to_owned(),
        subscribed_topic_names: Some(vec!["jobs".to_owned()]),
        ..Default::default()
    };
    let _: ShareGroupHeartbeatResponse = Wire::connect(it.broker.address()).call(1, &request);
    wait_until(TIMEOUT, "the group has partitions", || it.group("idle")["partitions"][1].is_object());
    it.ok("group remove-members idle --all");
    fails(&it.run("group reset-offsets idle --shift -1"), 1, "has no committed offsets");
    it.ok("group reset-offsets idle -t jobs:0 --to 2 --execute");
    for (line, expected) in [
        ("idle --to-current", "jobs,0,2\n"),
        ("idle --shift -1", "jobs,0,1\n"),
        ("copy --to-group idle", "jobs,0,2\n"),
        ("idle --to beginning", "jobs,0,0\njobs,1,0\n"),
    ] {
        assert_eq!(it.ok(&format!("group reset-offsets {line} --export")), expected, "{line}");
    }
}

fn commands_need_only_the_permissions_of_their_requests(it: &Fixture) {
    it.fill("guarded", 1, "a\n");
    it.ok("acl add --allow-principal User:other --operation all --topic guarded --group guarded --group app");
    let allow = |what| it.ok(&format!("acl add --allow-principal User:ANONYMOUS --operation {what}"));
    let is_denied = |line, resource| {
        let outcome = it.run(line);
        fails(&outcome, 1, &format!("{resource}_AUTHORIZATION_FAILED"));
        fails(&outcome, 1, "an administrator must");
        assert_eq!(outcome.err.matches("AUTHORIZATION_FAILED").count(), 1, "{}", outcome.err);
    };
    let consume = "consume guarded --share guarded -e";
    let reset = "group reset-offsets guarded --to beginning --execute";
    let deletions =
        ["group delete-offsets guarded -t guarded --yes", "group delete guarded", "group delete app"];

    is_denied("group describe guarded", "GROUP");
    is_denied("group describe app", "GROUP");
    allow("describe --group guarded --group app");
    assert_eq!(it.group("app")["type"], "streams");
    assert_eq!(it.group("guarded")["partitions"], json!([]));
    allow("describe --topic guarded");
    assert_eq!(it.group("guarded")["lag"], 1);
    for (resource, permission) in [("GROUP", "read --group guarded"), ("TOPIC", "read --topic guarded")] {
        is_denied(consume, resource);
        is_denied(reset, resource);
        allow(permission);
    }
    assert_eq!(it.ok(consume), "a\n");
    it.ok(reset);
    deletions.into_iter().for_each(|line| is_denied(line, "GROUP"));
    allow("delete --group guarded --group app");
    deletions.into_iter().for_each(|line| drop(it.ok(line)));
}

fn streams_groups_show_their_tasks(it: &Fixture) {
    it.ok("topic create narrow");
    let source_topics = vec!["jobs".to_owned(), "narrow".to_owned()];
    let subtopology = Subtopology { subtopology_id: "0".to_owned(), source_topics, ..Default::default() };
    let mut request = StreamsGroupHeartbeatRequest {
        group_id: "app".to_owned(),
        member_id: "thread".to_owned(),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some("process".to_owned()),
        ..Default::default()
    };
    let mut wire = Wire::connect(it.broker.address());
    wait_until(TIMEOUT, "the member has tasks", || {
        let response: StreamsGroupHeartbeatResponse = wire.call(0, &request);
        assert_eq!(response.error_code, 0, "{response:?}");
        (request.member_epoch, request.topology) = (response.member_epoch, None);
        response.active_tasks.is_some_and(|tasks| !tasks.is_empty())
    });
    assert!(it.run("group describe app").out.ends_with("thread\tprocess\t0_0,0_1\t-\n"));
    let member = &it.api.get("/v1/group?id=app").json()["members"][0];
    assert_eq!(member["tasks"], json!({"process_id": "process", "active": ["0_0", "0_1"], "standby": []}));
    assert_eq!(column(&member["assignment"], "partitions"), json!([[0, 1], [0]]));
    let reset = "group reset-offsets app -t jobs --to 1 --execute";
    fails(&it.run(reset), 1, "has 1 member");
    it.ok("group remove-members app --all");
    it.ok(reset);
    let group = it.group("app");
    assert_eq!((&group["type"], &group["lag"]), (&json!("streams"), &json!(8)));
}

impl Fixture {
    fn start(name: &str) -> Self {
        let settings = [
            "console_writes=true",
            "schema_registry=true",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "allow.everyone.if.no.acl.found=true",
            "offsets.topic.num.partitions=1",
            "transaction.state.log.num.partitions=1",
            "share.coordinator.state.topic.num.partitions=1",
            "group.share.min.record.lock.duration.ms=1000",
            "group.share.min.heartbeat.interval.ms=100",
            "group.share.heartbeat.interval.ms=100",
            "group.share.assignment.interval.ms=0",
            "group.streams.initial.rebalance.delay.ms=0",
        ];
        let (broker, api) = start(name, &settings);
        Self { broker, api }
    }

    fn run(&self, line: &str) -> Outcome {
        self.broker.run(&Vec::from_iter(line.split(' ')), b"")
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let outcome = self.run(line);
        assert_eq!(outcome.code, 0, "{line}: {}", outcome.err);
        outcome.out
    }

    fn fill(&self, queue: &str, partitions: u32, lines: &str) {
        self.ok(&format!("topic create {queue} --partitions {partitions}"));
        self.broker.stdout_of(&["produce", queue], lines);
        self.ok(&format!("group reset-offsets {queue} --share -t {queue} --to beginning --execute"));
    }

    /// Starts a worker that holds more records than its pipe takes.
    fn blocked_worker(&self, queue: &str) -> Child {
        self.fill(queue, 1, &lines(RECORDS));
        let mut worker =
            self.broker.spawn_command(&["consume", queue, "--share", queue, "--prefetch", "1000"]);
        worker.stdout.as_mut().unwrap().read_exact(&mut [0; READ * 100 + 50]).unwrap();
        wait_until(TIMEOUT, "the first records are accepted", || self.group(queue)["lag"] != RECORDS);
        worker
    }

    fn group(&self, name: &str) -> Value {
        let listing: Value =
            serde_json::from_str(&self.run(&format!("group describe {name} --json")).out).unwrap();
        listing["groups"][0].clone()
    }

    fn partition(&self, queue: &str) -> Value {
        self.group(queue)["partitions"][0].clone()
    }
}

fn lines(count: usize) -> String {
    (0..count).map(|it| format!("{it:099}\n")).collect()
}

fn sorted(printed: &str) -> Vec<usize> {
    let mut numbers: Vec<usize> = printed.lines().map(|line| line.parse().unwrap()).collect();
    numbers.sort_unstable();
    numbers
}

//! Property and limit tests for the group coordinator, and tests against a log that Apache Kafka wrote.

// Outside #[test] functions clippy does not see that these are tests.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::support::groups_under_test::GroupsUnderTest;
use crate::support::random::{Random, pick};
use cluster::groups::{
    Client, Command, CoordinatorRecord, CoordinatorReply, FetchOffsets, GroupCoordinator, GroupRecord,
    IncomingRequest, Reply,
};
use cluster::machine::{Machine, Moment, Ticket};
use cluster::metadata::Image;
use protocol::ids::Uuid;
use protocol::messages::ListGroupsRequest;
use protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use test_support::seeds::seeds;

/// A random command that may or may not be valid.
fn random_command(random: &mut Random) -> String {
    let group = pick(random, &["g", "g", "h", "i"]);
    let client = pick(random, &["a", "b", "c"]);
    let instance = if client == "c" { " instance=i" } else { "" };
    let id = format!("{}-{}", if client == "c" { "i" } else { client }, 1 + random.below(4));
    let generation = 1 + random.below(8);
    let member = format!("as={id} gen={generation}{instance}");
    match random.below(20) {
        0..=4 => {
            let known = if random.below(3) > 0 { format!(" as={id}") } else { String::new() };
            let protocols =
                pick(random, &["range:[t]", "range:[t] sticky:[t]", "sticky:[u] range:[u]", "range:x"]);
            let version = if instance.is_empty() { pick(random, &["", " v=3", " v=8"]) } else { "" };
            let times = pick(random, &["", " session=30", " rebalance=8"]);
            format!("{client} join {group} {protocols}{known}{instance}{version}{times}")
        }
        5..=8 => format!("{client} sync {group} {member} a-1:1 b-1:2 i-1:3"),
        9 | 10 => format!("{client} heartbeat {group} {member}"),
        11 => format!("{client} leave {group} {id} @i"),
        12 => format!("{client} leave {group} {id}"),
        13 => format!("{client} commit {group} t-{}={} {member}", random.below(4), random.below(100)),
        14 => format!("{client} commit {group} u-0={}/m t#7-1=1", random.below(100)),
        15 => format!("{client} delete-offsets {group} t-{} u-0", random.below(4)),
        16 => format!("{client} delete {group}"),
        17 if random.below(8) == 0 => {
            pick(random, &["restart", "restart max-size=2", "delete-topics t#7 u"]).to_owned()
        }
        _ => format!("+{}", pick(random, &["0.5", "2", "3", "3", "9", "40", "400"])),
    }
}

/// The logged state of each group, as far as it is visible from outside: offsets always, members unless the
/// group is rebalancing. Groups that never wrote a record are omitted.
fn logged_state(
    groups: &mut GroupCoordinator,
    image: &Image,
    now: Moment,
) -> BTreeMap<String, (String, String)> {
    let mut send = |command: fn(IncomingRequest<String>) -> Command, group: &str| {
        let incoming = IncomingRequest {
            ticket: Ticket(0),
            version: 6,
            client: Client::default(),
            fresh_id: Uuid::ZERO,
            request: group.to_owned(),
        };
        let decision = groups.decide(command(incoming).into(), image, now);
        assert_eq!(decision.records, []);
        let CoordinatorReply::Group(reply) = &decision.reply[0].reply else { panic!("{decision:?}") };
        reply.clone()
    };
    let list = |it: IncomingRequest<String>| {
        let IncomingRequest { ticket, version, client, fresh_id, .. } = it;
        Command::ListGroups(IncomingRequest {
            ticket,
            version,
            client,
            fresh_id,
            request: ListGroupsRequest::default(),
        })
    };
    let fetch = |it: IncomingRequest<String>| {
        let IncomingRequest { ticket, version, client, fresh_id, request } = it;
        let group = OffsetFetchRequestGroup { group_id: request, topics: None, ..Default::default() };
        let request = FetchOffsets { group, require_stable: false };
        Command::OffsetFetch(IncomingRequest { ticket, version, client, fresh_id, request })
    };
    let Reply::ListGroups(listed) = send(list, "") else { panic!("expected a ListGroups reply") };
    let mut logged_state = BTreeMap::new();
    for group in listed {
        let offsets = format!("{:?}", send(fetch, &group.group_id));
        let members = match &*group.group_state {
            "Empty" | "Stable" => format!("{:?}", send(Command::DescribeGroup, &group.group_id)),
            _ => String::new(),
        };
        let is_written = !group.protocol_type.is_empty() || offsets.contains("committed_offset");
        if is_written {
            logged_state.insert(group.group_id, (offsets, members));
        }
    }
    logged_state
}

fn replayed(history: &[CoordinatorRecord]) -> GroupCoordinator {
    let mut groups = GroupCoordinator::new(Arc::default());
    history.iter().for_each(|record| groups.apply(record));
    groups
}

#[test]
#[ignore = "slow"]
fn replay_gives_the_state_that_deciding_did() {
    let mut compared = 0;
    for seed in 0..300 {
        let mut random = Random::new(seed);
        let mut groups = GroupsUnderTest::new();
        for step in 0..120 {
            let command = random_command(&mut random);
            groups.command(&command);
            let (mut again, now) = (replayed(&groups.history), groups.moment());
            let ours = logged_state(&mut groups.groups, &groups.image, now);
            let theirs = logged_state(&mut again, &groups.image, now);
            for (group, (offsets, members)) in &ours {
                // A group that has never settled has no logged state yet.
                let Some((replayed_offsets, replayed_members)) = theirs.get(group) else {
                    assert!(
                        members.is_empty(),
                        "seed {seed} step {step}: {command}: {group} is missing from the log"
                    );
                    continue;
                };
                assert_eq!(replayed_offsets, offsets, "seed {seed} step {step}: {command}");
                if !members.is_empty() {
                    assert_eq!(replayed_members, members, "seed {seed} step {step}: {command}");
                    compared += 1;
                }
            }
            for group in theirs.keys() {
                assert!(ours.contains_key(group), "seed {seed} step {step}: {command}: {group} came back");
            }
            assert_eq!(groups.groups.counts().offsets, again.counts().offsets, "seed {seed} step {step}");
        }
    }
    assert!(compared > 10_000, "the commands produced too few comparisons: {compared}");
}

#[test]
fn every_request_gets_a_reply_and_all_groups_expire() {
    for seed in seeds(100) {
        let mut random = Random::new(seed);
        let mut groups = GroupsUnderTest::new();
        for _ in 0..150 {
            groups.command(&random_command(&mut random));
        }
        groups.command("+3600");
        assert!(groups.pending.is_empty(), "seed {seed}: {:?}", groups.pending);
        assert_eq!(groups.groups.counts().members, 0, "seed {seed}");
        groups.command("+700000");
        assert_eq!(groups.command("x list"), [""; 0], "seed {seed}");
        assert_eq!(replayed(&groups.history).counts().groups, BTreeMap::new(), "seed {seed}");
    }
}

fn kafkas_log() -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
    let bytes = |hex: &str| {
        let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        (0..hex.len()).step_by(2).map(byte).collect::<Vec<u8>>()
    };
    let line = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        let value = Some(words[2]).filter(|value| *value != "-").map(bytes);
        (bytes(words[1]), value)
    };
    include_str!("../fixtures/kafka_group_log.txt")
        .lines()
        .filter(|text| !text.starts_with('#'))
        .map(line)
        .collect()
}

#[test]
fn kafkas_records_round_trip() {
    for (key, value) in kafkas_log() {
        let record = GroupRecord::from_bytes(&key, value.as_deref()).unwrap();
        let again = record.to_bytes().unwrap();
        assert_eq!((&*again.key, again.value.as_deref()), (&*key, value.as_deref()), "{record:?}");
    }
}

#[test]
fn kafkas_log_is_read() {
    let mut groups = GroupCoordinator::new(Arc::default());
    let mut offsets = BTreeMap::new();
    for (key, value) in kafkas_log() {
        let record = GroupRecord::from_bytes(&key, value.as_deref()).unwrap();
        groups.apply(&record.clone().into());
        if let GroupRecord::OffsetCommit(entry) = record {
            let key = (entry.key.group, entry.key.topic, entry.key.partition);
            match entry.value {
                Some(value) => offsets.insert(key, value.offset),
                None => offsets.remove(&key),
            };
        }
    }
    let read =
        groups.committed().map(|it| ((it.group.to_owned(), it.topic.to_owned(), it.partition), it.offset));
    assert_eq!(read.collect::<BTreeMap<_, _>>(), offsets);
    assert!(offsets.len() > 10);
    assert!(groups.counts().members > 0, "{:?}", groups.counts());
}

fn output(groups: &mut GroupsUnderTest, command: &str) -> String {
    groups.command(command).join("\n")
}

#[test]
fn strings_too_long_for_a_record_are_rejected() {
    let mut groups = GroupsUnderTest::new();
    let long = "x".repeat(32_768);
    for command in [
        format!("a join {long} range:x"),
        format!("a join g {long}:x"),
        format!("a join g range:x type={long}"),
        format!("a join g range:x instance={}", &long[..32_740]),
        format!("{} join g range:x", &long[..32_740]),
        format!("a commit {long} t-0=1"),
    ] {
        let output = output(&mut groups, &command);
        assert!(
            output.ends_with("INVALID_REQUEST") || output.ends_with("INVALID_REQUEST as -"),
            "{}",
            &output[..90]
        );
    }
    assert_eq!(groups.history.len(), 0);
    assert_eq!(groups.groups.counts().groups, BTreeMap::new());
}

#[test]
fn requests_too_large_for_a_batch_are_rejected() {
    let mut groups = GroupsUnderTest::new();
    let long = "x".repeat(32_000);
    let partitions: String = (0..2_000).map(|partition| format!(" t-{partition}=1")).collect();
    assert!(
        output(&mut groups, &format!("a commit {long}{partitions}")).contains("INVALID_COMMIT_OFFSET_SIZE")
    );
    for part in 0..4 {
        let partitions: String =
            (0..500).map(|partition| format!(" t-{}=1", part * 500 + partition)).collect();
        assert!(!output(&mut groups, &format!("a commit {long}{partitions}")).contains("INVALID"));
    }
    let partitions: String = (0..2_000).map(|partition| format!(" t-{partition}")).collect();
    assert_eq!(
        output(&mut groups, &format!("a delete-offsets {long}{partitions}")),
        "a deleted offsets: UNKNOWN_SERVER_ERROR"
    );
}

/// A group with that many offsets, more than are deleted at once.
fn large_group(groups: &mut GroupsUnderTest, count: usize) {
    for part in (0..count).collect::<Vec<_>>().chunks(10_000) {
        let partitions: String = part.iter().map(|partition| format!(" t-{partition}=1")).collect();
        assert!(!output(groups, &format!("a commit g{partitions}")).contains("INVALID"));
    }
}

#[test]
#[ignore = "slow"]
fn large_group_is_deleted_in_parts_while_its_requests_wait() {
    const COUNT: usize = 400_000;
    let mut groups = GroupsUnderTest::new();
    large_group(&mut groups, COUNT);
    let first = groups.send("a delete g");
    assert!(first.len() > 5_000 && first.len() < 50_000, "{}", first.len());
    assert!(first.iter().all(|line| line.starts_with("+ ")), "no response before all offsets are deleted");
    assert_eq!(groups.groups.counts().offsets, COUNT - first.len());
    // Commands for this group wait; those for other groups do not.
    assert_eq!(groups.send("b commit g t-0=5"), [""; 0]);
    assert_eq!(groups.send("c delete g"), [""; 0]);
    assert_eq!(groups.send("d fetch g t-0"), [""; 0]);
    assert!(!groups.send("e commit other t-0=5").is_empty());
    let after = groups.command("+0");
    let at = |line: &str| {
        after.iter().position(|found| found.starts_with(line)).unwrap_or_else(|| panic!("{line}"))
    };
    let end = at("a deleted: NONE");
    assert_eq!(first.len() + after[..end].iter().filter(|line| line.starts_with("+ ")).count(), COUNT + 1);
    assert!(end < at("b commit") && at("b commit") < at("c deleted: NONE"), "replies come in request order");
    assert!(at("c deleted: NONE") < at("d fetched: NONE [t-0 = -1]"));
    assert_eq!(groups.groups.counts().offsets, 1);
    assert_eq!(output(&mut groups, "a delete g"), "a deleted: GROUP_ID_NOT_FOUND");
}

#[test]
#[ignore = "slow"]
fn crash_in_the_middle_of_a_deletion_leaves_a_smaller_group() {
    const COUNT: usize = 40_000;
    let mut groups = GroupsUnderTest::new();
    large_group(&mut groups, COUNT);
    let first = groups.send("a delete g").len();
    groups.command("restart");
    let left = groups.groups.counts();
    assert_eq!((left.groups.len(), left.offsets), (1, COUNT - first));
    // The remaining offsets are intact, and the deletion can be retried.
    assert!(output(&mut groups, "b fetch g t-0").contains("t-0 = 1"));
    groups.send("b delete g");
    assert!(groups.command("+0").contains(&"b deleted: NONE".to_owned()));
    assert_eq!(groups.groups.counts().groups.len(), 0);
    groups.command("restart");
    assert_eq!(groups.groups.counts().groups.len(), 0);
}

#[test]
fn group_metadata_is_limited_to_what_the_log_can_hold() {
    let mut groups = GroupsUnderTest::new();
    let large = "x".repeat(6 << 20);
    for client in ["a", "b"] {
        assert_eq!(
            output(&mut groups, &format!("{client} join g range:{large} v=3")).matches("joined").count(),
            0
        );
    }
    assert_eq!(
        output(&mut groups, &format!("c join g range:{large} v=3")),
        "c not joined: GROUP_MAX_SIZE_REACHED as -"
    );
    groups.command("+6");
    groups.command("b sync g as=b-1 gen=1");
    // The leader's assignment is too large to write, so the group rebalances again.
    let assigned = format!("a sync g as=a-1 gen=1 a-1:{large} b-1:{large} c-1:{large}");
    let expected = "b not synced: UNKNOWN_SERVER_ERROR\na not synced: UNKNOWN_SERVER_ERROR";
    let mut outputs: Vec<String> = groups.command(&assigned);
    outputs.sort();
    let mut expected: Vec<&str> = expected.lines().collect();
    expected.sort_unstable();
    assert_eq!(outputs, expected);
    assert_eq!(output(&mut groups, "a heartbeat g as=a-1 gen=1"), "a heartbeat: REBALANCE_IN_PROGRESS");
}

#[test]
fn pending_member_ids_are_limited() {
    let mut groups = GroupsUnderTest::new();
    for _ in 0..10_000 {
        assert!(output(&mut groups, "a join g range:x").contains("MEMBER_ID_REQUIRED"));
    }
    assert_eq!(output(&mut groups, "a join g range:x"), "a not joined: GROUP_MAX_SIZE_REACHED as -");
    groups.command("+11");
    assert!(output(&mut groups, "a join g range:x").contains("MEMBER_ID_REQUIRED"));
}

#[test]
fn large_cleanups_are_split_into_batches() {
    for forgotten in [false, true] {
        let mut groups = GroupsUnderTest::new();
        groups.command("restart retention=100 check=10");
        let partitions: String = (0..5_000).map(|partition| format!(" t#7-{partition}=1")).collect();
        groups.command(&format!("a commit g{partitions}"));
        groups.command("a commit h t#7-0=1 u-0=1");
        let before = groups.history.len();
        if forgotten {
            assert_eq!(groups.command("delete-topics t#7").len(), 2_000);
            groups.command("+0");
            assert_eq!(groups.command("a fetch h"), ["a fetched: NONE [u-0 = 1]"]);
            assert_eq!(groups.history.len() - before, 5_001);
        }
        let happened = groups.command("+200");
        assert!(happened.iter().any(|line| line == "+ group g gone"));
        // The output is a time, followed by the records written at that time.
        let batch_sizes = happened.split(|line| !line.starts_with('+')).map(<[String]>::len);
        assert!(batch_sizes.max().unwrap() <= 2_001);
        assert_eq!(output(&mut groups, "x list"), "");
        assert_eq!(groups.history.len() - before, 5_002 + 2);
    }
}

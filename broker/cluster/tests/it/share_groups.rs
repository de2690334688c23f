//! Share groups under random requests, failures and restarts.

use std::collections::BTreeSet;

use cluster::groups::{CoordinatorRecord, ShareRecord};
use protocol::ids::Uuid;
use test_support::seeds::seeds;

use crate::support::groups_under_test::GroupsUnderTest;
use crate::support::random::{Random, pick};

fn random_command(random: &mut Random) -> String {
    let (client, topic) = (pick(random, &["a", "b"]), pick(random, &["t", "u"]));
    match random.below(16) {
        0..=2 => format!("{client} share-join g topics={}", pick(random, &["t", "u", "t,u"])),
        3..=5 => format!("{client} share-leave g"),
        6 => format!("x share-alter g {topic}-{}=5", random.below(3)),
        7 => format!("x share-delete-offsets g {topic}"),
        8 => "x delete g".to_owned(),
        9..=11 => "state g".to_owned(),
        12 => format!("state g {topic}-{}", random.below(2)),
        13 => format!("topic {topic} {}", 1 + random.below(4)),
        _ => pick(random, &["restart", "+1", "+1", "+50"]).to_owned(),
    }
}

/// The partitions that the log lists as initialized.
fn initialized(groups: &GroupsUnderTest) -> BTreeSet<(Uuid, i32)> {
    let last = groups.history.iter().rev().find_map(|record| match record {
        CoordinatorRecord::Share(ShareRecord::StatePartitions(it)) => Some(it.value.as_ref()),
        _ => None,
    });
    let topics = last.flatten().into_iter().flat_map(|it| &it.initialized_topics);
    topics.flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index))).collect()
}

/// The partitions that these records assign to members.
fn assigned(records: &[CoordinatorRecord]) -> BTreeSet<(Uuid, i32)> {
    let values = records.iter().filter_map(|record| match record {
        CoordinatorRecord::Share(ShareRecord::CurrentAssignment(it)) => it.value.as_ref(),
        _ => None,
    });
    let topics = values.flat_map(|it| &it.assigned_partitions);
    topics.flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index))).collect()
}

#[test]
fn assigned_partitions_have_state_and_no_state_is_orphaned() {
    for seed in seeds(300) {
        let (mut random, mut groups) = (Random::new(seed), GroupsUnderTest::new());
        groups.command("topic t 2");
        for step in 0..100 {
            let before = groups.history.len();
            groups.command(&random_command(&mut random));
            let stored = groups.share_state("g");
            assert!(initialized(&groups).is_subset(&stored), "seed {seed} step {step}");
            assert!(assigned(&groups.history[before..]).is_subset(&stored), "seed {seed} step {step}");
        }
        for _ in 0..20 {
            groups.command("+50");
            groups.command("state g");
        }
        assert!(groups.pending.is_empty(), "seed {seed}");
        assert_eq!(initialized(&groups), groups.share_state("g"), "seed {seed}");
        for command in ["topic t 4", "c share-join g topics=t", "state g", "+1"] {
            groups.command(command);
        }
        let response = groups.command("c share-join g topics=t").pop().unwrap();
        assert!(response.ends_with("has t:0,1,2,3"), "seed {seed}: {response}");
    }
}

#[test]
fn strings_too_long_for_a_record_are_rejected() {
    let (mut groups, long) = (GroupsUnderTest::new(), "x".repeat(32_768));
    for command in [
        format!("a share-join {long} topics=t"),
        format!("a share-join g topics={long}"),
        format!("a share-join g topics=t rack={long}"),
        format!("a share-alter {long} t-0=0"),
    ] {
        assert!(groups.command(&command)[0].starts_with("a INVALID_"));
    }
    assert_eq!(groups.history, []);
}

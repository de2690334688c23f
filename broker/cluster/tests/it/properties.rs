//! Property tests for the controller.

use std::collections::BTreeSet;

use cluster::controller::{
    AlterConfigs, ApiError, Change, Command, Controller, ResourceChanges, UnfenceBroker,
};
use cluster::metadata::{Image, MetadataRecord, NO_LEADER};
use cluster::quota::Mutations;
use test_support::seeds::seeds;

use crate::support::cluster_under_test::{ClusterUnderTest, settings};
use crate::support::random::{Random, pick};

/// A random command that may or may not be valid.
fn random_command(random: &mut Random) -> String {
    let names = ["a", "b.c", "b_c", "d", "e", "x/y", ""];
    let name = pick(random, &names);
    let number = random.below(4) as i64 - 1;
    let broker = random.below(4);
    match random.below(16) {
        0..=3 => {
            let config = pick(random, &["", " retention.ms=5", " min.insync.replicas=2", " nope=1"]);
            let manual = pick(random, &["", "", " a=0:1,2;1:2,1"]);
            let counts =
                if manual.is_empty() { format!(" p={number} r={}", random.below(4)) } else { String::new() };
            format!("create {name}{counts}{manual}{config} | other{}", random.below(3))
        }
        4 => format!("delete {name} #other{}", random.below(3)),
        5 | 6 => format!("grow {}={} other1=2", pick(random, &["a", "d", "e"]), random.below(6)),
        7 | 8 => format!(
            "broker {broker} incarnation={} rack={} dir={}",
            random.below(3),
            pick(random, &["x", "y"]),
            broker + 1
        ),
        9 => format!("unfence {broker}{}", pick(random, &["", " new-epochs"])),
        10 => format!("ids {broker} {}", random.below(20)),
        11..=14 => random_change(random, name),
        _ => "ids 1 9".to_owned(),
    }
}

fn random_change(random: &mut Random, topic: &str) -> String {
    let verb = pick(random, &["alter", "alter", "replace"]);
    let topics =
        ["retention.ms=7", "cleanup.policy=compact", "min.insync.replicas=2", "segment.ms=8", "nope=1"];
    let lists =
        ["cleanup.policy+=delete", "cleanup.policy-=compact", "-retention.ms", "-min.insync.replicas"];
    let resources = [
        ("topic", if topic.is_empty() { "a" } else { topic }, pick(random, &topics), pick(random, &lists)),
        ("group", "g", "consumer.session.timeout.ms=50000", "-consumer.heartbeat.interval.ms"),
        ("group", "h", "-consumer.session.timeout.ms", "consumer.heartbeat.interval.ms=6000"),
        ("broker", "1", "message.max.bytes=5", "-log.segment.bytes"),
        (
            "broker",
            "\"\"",
            "min.insync.replicas=1",
            pick(random, &["-message.max.bytes", "message.max.bytes=9"]),
        ),
    ];
    let (kind, name, one, other) = resources[random.below(resources.len() as u64) as usize];
    match verb {
        "replace" => format!("replace {kind} {name} {}", one.replace("-consumer.session.timeout.ms", "")),
        verb => format!("{verb} {kind} {name} {one} {other} | group i consumer.session.timeout.ms=45001"),
    }
    .trim_end()
    .to_owned()
}

#[test]
fn replay_gives_the_state_that_deciding_did() {
    for seed in seeds(200) {
        let mut random = Random::new(seed);
        let mut cluster = ClusterUnderTest::new();
        cluster.command("broker 1");
        cluster.command("unfence 1");
        for _ in 0..60 {
            cluster.command(&random_command(&mut random));
        }
        assert!(cluster.history.len() > 20, "seed {seed} does nothing");
        let decided = cluster.controller.image();
        let mut replayed = Controller::new(decided.cluster_id.clone(), settings());
        for (offset, record) in (0..).zip(&cluster.history) {
            let record = MetadataRecord::from_bytes(&record.to_bytes()).unwrap();
            replayed.replay(&record, offset).unwrap();
        }
        assert_eq!(replayed.image(), decided, "seed {seed}");
        assert_eq!(format!("{replayed:?}"), format!("{:?}", cluster.controller), "seed {seed}");
        let mut loaded = Image::new(decided.cluster_id.clone());
        for record in decided.records() {
            loaded.apply(&record, decided.offset).unwrap();
        }
        assert_eq!(&loaded, decided, "seed {seed}");
        check_topics(decided, seed);
    }
}

fn check_topics(image: &Image, seed: u64) {
    for topic in image.topics.iter() {
        assert_eq!(image.topics.by_id(topic.id).unwrap().name, topic.name, "seed {seed}");
        assert!(!topic.partitions().is_empty(), "seed {seed}");
        for (index, partition) in (0..).zip(topic.partitions()) {
            assert_eq!(partition.index, index, "seed {seed}");
            let replicas: BTreeSet<&i32> = partition.replicas.iter().collect();
            assert_eq!(replicas.len(), partition.replicas.len(), "seed {seed}");
            assert!(partition.isr.iter().all(|id| replicas.contains(id)), "seed {seed}");
            // A partition is leaderless only if no ISR member can lead, because a broker came back with
            // another data directory.
            let may_lead =
                |id: &i32| image.brokers[id].is_active() && image.brokers[id].has_replica(partition);
            let has_leader = partition.isr.contains(&partition.leader);
            assert!(
                has_leader || partition.leader == NO_LEADER && !partition.isr.iter().any(may_lead),
                "seed {seed}"
            );
            assert_eq!(partition.directories.len(), partition.replicas.len(), "seed {seed}");
        }
    }
    let partitions: usize = image.topics.iter().map(|topic| topic.partitions().len()).sum();
    assert_eq!(image.topics.partition_count(), partitions, "seed {seed}");
}

/// After a Kafka broker stops cleanly and restarts, the elections equal those that Kafka wrote.
#[test]
fn leaders_come_back_as_in_kafkas_own_log() {
    const UNFENCED: i64 = 194;
    const LAST_ELECTION: i64 = 209;
    let log = include_str!("../fixtures/kafka_metadata_log.txt");
    let mut controller = Controller::new("c", settings());
    let mut expected = Vec::new();
    for line in log.lines().filter(|line| !line.starts_with('#')) {
        let (offset, hex) = line.split_once(' ').unwrap();
        let offset: i64 = offset.parse().unwrap();
        let bytes: Vec<u8> =
            (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect();
        let record = MetadataRecord::from_bytes(&bytes).unwrap();
        match offset {
            ..UNFENCED => controller.replay(&record, offset).unwrap(),
            UNFENCED..=LAST_ELECTION => expected.push(format!("{record:?}")),
            _ => break,
        }
    }
    let unfence = UnfenceBroker { broker_id: 1, broker_epoch: 192, new_leader_epochs: true };
    let decision = controller.decide(Command::UnfenceBroker(unfence), &mut Mutations::unlimited());
    let mut decided: Vec<String> = decision.records.iter().map(|record| format!("{record:?}")).collect();
    // Kafka goes through topics in the order of their ids' hashes.
    decided.sort();
    expected.sort();
    assert_eq!(decided, expected);
}

#[test]
#[ignore = "slow"]
fn config_changes_per_request_are_limited() {
    let cluster = ClusterUnderTest::new();
    let alter = |groups: usize, value: &str| {
        let change = |name: &str| Change { name: name.into(), operation: 0, value: Some(value.to_owned()) };
        let group = |at: usize| ResourceChanges {
            kind: 32,
            name: format!("group-{at}"),
            changes: vec![change("consumer.session.timeout.ms"), change("share.session.timeout.ms")],
            replaces_all: false,
        };
        let mut resources: Vec<ResourceChanges> = (0..groups).map(group).collect();
        resources.push(ResourceChanges {
            kind: 99,
            name: String::new(),
            changes: Vec::new(),
            replaces_all: false,
        });
        let decided = cluster.controller.alter_configs(&AlterConfigs { resources, validate_only: true });
        assert!(decided.records.is_empty(), "validate_only writes no records");
        let code =
            |outcome: &Result<(), ApiError>| outcome.as_ref().map_err(|rejected| rejected.code.0).err();
        let codes: BTreeSet<Option<i16>> = decided.reply.iter().map(code).collect();
        (decided.reply.len(), codes)
    };
    assert_eq!(alter(5_000, "45000"), (5_001, BTreeSet::from([None, Some(42)])));
    // A resource that is invalid anyway keeps its own error.
    assert_eq!(alter(5_001, "45000"), (5_002, BTreeSet::from([Some(42), Some(44)])));
    let long = " ".repeat(30_000) + "45000";
    assert_eq!(alter(200, &long), (201, BTreeSet::from([Some(42), Some(44)])));
}

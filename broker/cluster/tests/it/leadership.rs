//! Properties of partition leadership in a cluster, under random failures and administration.

use std::collections::{BTreeMap, BTreeSet};

use cluster::controller::Controller;
use cluster::metadata::features::{ELIGIBLE_LEADER_REPLICAS, FEATURES};
use cluster::metadata::topics::LeaderRecovery;
use cluster::metadata::{
    Image, MetadataRecord, NO_LEADER, Overrides, Partition, ResourceKind, Topic, bootstrap,
};

use crate::support::cluster_under_test::{ClusterUnderTest, settings};
use crate::support::random::{Random, pick};

const PARTITIONS: [(&str, i32); 4] = [("t", 0), ("t", 1), ("u", 0), ("v", 0)];

/// Follows the log one record at a time, because a controller failover may commit any prefix of a decision.
struct Checker {
    image: Image,
    /// For each partition, the brokers that have every record below the high watermark.
    complete: BTreeMap<(String, i32), BTreeSet<i32>>,
    unclean_elections: usize,
    elr_elections: usize,
}

impl Checker {
    fn follow(&mut self, history: &[MetadataRecord], command: &str) {
        for record in &history[(self.image.offset + 1) as usize..] {
            let before = self.image.clone();
            self.image.apply(record, before.offset + 1).unwrap();
            if let MetadataRecord::PartitionChange(change) = record {
                let topic = before.topics.by_id(change.topic_id).unwrap();
                self.check_change(topic, topic.partition(change.partition_id).unwrap(), command);
            }
            self.check_partitions();
        }
    }

    fn check_change(&mut self, topic: &Topic, before: &Partition, command: &str) {
        let after = self.image.topics.by_id(topic.id).unwrap().partition(before.index).unwrap();
        let complete = self.complete.get_mut(&(topic.name.to_string(), before.index)).unwrap();
        if after.leader != before.leader || before.replicas.iter().any(|id| !after.replicas.contains(id)) {
            assert_eq!(after.leader_epoch, before.leader_epoch + 1, "{after:?}");
        }
        if command.starts_with("isr") {
            // A leader adds only followers that have caught up.
            complete.extend(after.isr.iter().filter(|id| !before.isr.contains(id)));
        }
        complete.retain(|id| after.replicas.contains(id));
        let is_eligible = |id: &i32| before.isr.contains(id) || before.elr().contains(id);
        if !after.isr.iter().all(|id| is_eligible(id) || command.starts_with("isr")) {
            let config = self.image.topic_config(&topic.name, 1, &Overrides::default());
            let has_crashed =
                |id: &i32| ["member", "assign"].iter().any(|it| command.starts_with(&format!("{it} {id} ")));
            let is_last_leader =
                before.elr().iter().all(has_crashed) && before.last_known_elr() == [after.leader];
            let is_requested = command.starts_with("elect unclean");
            assert!(config.unclean_leader_election_enable || is_requested || is_last_leader, "{after:?}");
            assert!(after.leader == NO_LEADER || after.recovery == LeaderRecovery::Recovering, "{after:?}");
            *complete = after.isr.iter().copied().collect();
            self.unclean_elections += 1;
        }
        self.elr_elections += usize::from(before.elr().contains(&after.leader));
    }

    fn check_partitions(&mut self) {
        let image = &self.image;
        let mut leaders = BTreeMap::<i32, usize>::new();
        for (topic, it) in image.topics.iter().flat_map(|t| t.partitions().iter().map(move |it| (t, it))) {
            *leaders.entry(it.leader).or_default() += 1;
            let replicas: BTreeSet<i32> = it.replicas.iter().copied().collect();
            assert_eq!(replicas.len(), it.replicas.len(), "{it:?}");
            assert_eq!(it.directories.len(), if image.names_directories() { replicas.len() } else { 0 });
            let lists =
                [&it.isr[..], it.elr(), it.last_known_elr(), it.adding_replicas(), it.removing_replicas()];
            assert!(lists.concat().iter().all(|id| replicas.contains(id)), "{it:?}");
            assert!(!it.elr().iter().any(|id| it.isr.contains(id)), "{it:?}");
            assert!(!it.adding_replicas().iter().any(|id| it.removing_replicas().contains(id)), "{it:?}");
            assert!(!it.isr.is_empty() || image.feature(ELIGIBLE_LEADER_REPLICAS) > 0, "{it:?}");
            let complete = self.complete.entry((topic.name.to_string(), it.index)).or_insert(replicas);
            assert!(it.isr.iter().chain(it.elr()).all(|id| complete.contains(id)), "{it:?} {complete:?}");
            if it.leader != NO_LEADER {
                assert!(it.isr.contains(&it.leader), "{it:?}");
                let leader = &image.brokers[&it.leader];
                assert!(!leader.is_fenced && leader.has_replica(it), "{it:?}");
            }
        }
        assert!((NO_LEADER..=4).all(|id| image.topics.led_by(id) == leaders.get(&id).copied().unwrap_or(0)));
    }

    /// Between decisions, every partition that can have a leader has one, and producers write to it.
    fn produce(&mut self) {
        let image = &self.image;
        for (name, index) in PARTITIONS {
            let it = image.topics.by_name(name).unwrap().partition(index).unwrap();
            let may_lead =
                |id: &i32| image.brokers.get(id).is_some_and(|b| b.is_active() && b.has_replica(it));
            if it.leader == NO_LEADER {
                let eligible = if it.isr.is_empty() { it.elr() } else { &it.isr };
                assert!(!eligible.iter().any(may_lead), "{it:?}");
                continue;
            }
            assert!(may_lead(&it.leader), "{it:?}");
            let min_isr = image.topic_config(name, 1, &Overrides::default()).min_insync_replicas as usize;
            if it.isr.len() >= min_isr.min(it.replicas.len()) {
                self.complete.insert((name.to_owned(), index), it.isr.iter().copied().collect());
            }
        }
    }

    /// A broker that registered after a crash may have lost records. Only the ELR protects against that.
    fn lose_records(&mut self, broker: i32) {
        if self.image.feature(ELIGIBLE_LEADER_REPLICAS) > 0 {
            self.complete.values_mut().for_each(|complete| _ = complete.remove(&broker));
            self.check_partitions();
        }
    }
}

fn list(ids: impl IntoIterator<Item = i32>) -> String {
    ids.into_iter().map(|id| id.to_string()).collect::<Vec<_>>().join(",")
}

fn random_command(random: &mut Random, image: &Image, broker: i32, step: usize) -> String {
    let (name, index) = PARTITIONS[random.below(4) as usize];
    let partition = image.topics.by_name(name).unwrap().partition(index).unwrap();
    let epoch = image.brokers.get(&broker).map_or(-1, |it| it.epoch);
    let register = format!("member {broker} incarnation={} dir={broker}1,{broker}2", step + 2);
    match random.below(26) {
        0 | 1 => format!("fence {broker}"),
        2 => format!("shutdown {broker}"),
        3 => register,
        4 => format!("{register} clean"),
        5..=9 => format!("unfence {broker}"),
        10..=16 => {
            let is_active = |id: &i32| image.brokers.get(id).is_some_and(|it| it.is_active());
            let live = partition.replicas.iter().copied().filter(is_active);
            let isr = list(live.filter(|id| *id == partition.leader || random.below(4) > 0));
            format!("isr {} {name}-{index}={isr}", partition.leader)
        }
        17 | 18 => {
            let target = list((0..=random.below(3) as i32).map(|at| (broker + at) % 4 + 1));
            format!("reassign {name}-{index}={target}")
        }
        19 => format!("reassign {name}-{index}=~"),
        20 => pick(random, &["timer preferred", "timer unclean", "elect preferred", "elect unclean"]).into(),
        21 => format!("alter topic {name} min.insync.replicas={}", random.below(3) + 1),
        22 | 23 => {
            let dir = pick(random, &["1", "2", "2", "9"]);
            format!("assign {broker} {epoch} {broker}{dir}:{name}-{index}")
        }
        24 => format!("offline {broker} {broker}1"),
        _ => format!("{} {broker}", pick(random, &["unregister", "controller", "cordon"])),
    }
}

#[test]
#[ignore = "slow"]
fn only_complete_replicas_are_elected_cleanly() {
    let (mut unclean_elections, mut elr_elections) = (0, 0);
    for seed in 0..100 {
        let mut random = Random::new(seed);
        let mut cluster = ClusterUnderTest::new();
        if seed % 4 == 0 {
            cluster.command(pick(&mut random, &["metadata.version 7", "metadata.version 21"]));
        }
        (1..=4).for_each(|id| _ = cluster.command(&format!("join {id} dir={id}1,{id}2")));
        cluster.command("create t p=2 r=3 min.insync.replicas=2 | u r=1");
        cluster.command("create v r=2 unclean.leader.election.enable=true");
        let image = cluster.controller.image().clone();
        let mut checker = Checker { image, complete: BTreeMap::new(), unclean_elections, elr_elections };
        checker.check_partitions();
        for step in 0..150 {
            let broker = random.below(4) as i32 + 1;
            let command = random_command(&mut random, &checker.image, broker, step);
            println!("seed {seed}: {command}");
            cluster.command(&command);
            checker.follow(&cluster.history, &command);
            if command.starts_with("member") && !command.ends_with("clean") {
                checker.lose_records(broker);
            }
            checker.produce();
        }
        let mut loaded = Image::new(checker.image.cluster_id.clone());
        checker.image.records().for_each(|record| loaded.apply(&record, checker.image.offset).unwrap());
        assert_eq!(loaded, checker.image, "seed {seed}");
        (unclean_elections, elr_elections) = (checker.unclean_elections, checker.elr_elections);
    }
    assert!(unclean_elections > 50 && elr_elections > 50, "{unclean_elections} {elr_elections}");
}

#[test]
fn periodic_elections_are_bounded() {
    let mut cluster = ClusterUnderTest::new();
    for command in ["join 1", "join 2", "create t p=2400 r=2", "fence 1", "unfence 1"] {
        cluster.command(command);
    }
    assert!(!cluster.controller.has_leaderships(1));
    let isrs: Vec<String> = (0..2400).map(|index| format!("t-{index}=1,2")).collect();
    isrs.chunks(20).for_each(|isrs| _ = cluster.command(&format!("isr 2 {}", isrs.join(" "))));
    for (elections, reply) in [(1000, "more"), (200, "done"), (0, "done")] {
        let mut lines = cluster.command("timer preferred");
        assert_eq!((lines.pop().unwrap().as_str(), lines.len()), (reply, elections));
    }
    assert_eq!(cluster.controller.image().topics.led_by(1), 1200);
}

#[test]
fn broker_must_apply_its_registration_to_be_caught_up() {
    let mut cluster = ClusterUnderTest::new();
    for command in ["join 1", "join 2", "create t p=3 r=2", "member 2 incarnation=2"] {
        cluster.command(command);
    }
    let epoch = cluster.controller.image().brokers[&2].epoch;
    assert_eq!(cluster.controller.registration_offset(2), Some(epoch + 3));
    assert_eq!(cluster.controller.registration_offset(3), None);
}

#[test]
fn oversized_registration_is_rejected() {
    let mut cluster = ClusterUnderTest::new();
    let reply = cluster.command(&format!("member 2 rack={}", "x".repeat(40_000)));
    assert_eq!(reply, ["refused 119 The names in the registration are longer than 32767 bytes in total"]);
}

#[test]
fn new_cluster_takes_the_static_min_insync_replicas() {
    let mut records = bootstrap::records(FEATURES);
    bootstrap::set_min_insync_replicas(&mut records, &Overrides::from_iter([("min.insync.replicas", "2")]));
    let mut controller = Controller::new("c", settings());
    (0..).zip(&records).for_each(|(offset, record)| controller.apply(record, offset));
    let defaults = controller.image().configs.of(ResourceKind::Broker, "").unwrap();
    assert_eq!(defaults.get("min.insync.replicas"), Some("2"));
}

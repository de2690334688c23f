//! The balancer against a real controller, with brokers that catch up on command.

use std::collections::BTreeSet;

use protocol::ids::Uuid;
use protocol::messages::*;

use super::*;
use crate::controller::Settings;
use crate::metadata::Overrides;
use crate::metadata::topics::directory;

mod load;

const RATE: u64 = 5_000_000;

struct Cluster {
    controller: Controller,
    balancer: Balancer,
    now: Uptime,
}

impl Cluster {
    /// Brokers 1 to 3 in the racks 1, 2 and 0 have `partitions` partitions of the topic `t`, with two
    /// replicas each. Broker 4 has joined in rack 1.
    fn grown(partitions: i32) -> Self {
        let settings = Settings {
            node_id: 1,
            num_partitions: 1,
            default_replication_factor: Some(1),
            delete_topic_enable: true,
            statics: Overrides::default(),
        };
        let (controller, now) = (Controller::new("cluster", settings), Uptime(0));
        let mut cluster = Self { controller, balancer: Balancer::new(Some(RATE), now), now };
        (1..=4).for_each(|id| cluster.register(id, false));
        cluster.apply(MetadataRecord::Topic(TopicRecord { name: "t".to_owned(), topic_id: Uuid::ONE }));
        for index in 0..partitions {
            let replicas = vec![1 + index % 3, 1 + (index + 1) % 3];
            cluster.apply(MetadataRecord::Partition(PartitionRecord {
                partition_id: index,
                topic_id: Uuid::ONE,
                leader: replicas[0],
                isr: replicas.clone(),
                directories: vec![directory::UNASSIGNED; 2],
                replicas,
                ..Default::default()
            }));
        }
        cluster
    }

    fn apply(&mut self, record: MetadataRecord) {
        self.controller.replay(&record, self.controller.image().offset + 1).unwrap();
    }

    fn register(&mut self, id: i32, fenced: bool) {
        let rack = Some((id % 3).to_string());
        let record =
            RegisterBrokerRecord { broker_id: id, broker_epoch: 1, rack, fenced, ..Default::default() };
        self.apply(MetadataRecord::RegisterBroker(record));
    }

    fn configure(&mut self, kind: ResourceKind, resource: &str, name: &str, value: &str) {
        self.apply(MetadataRecord::Config(ConfigRecord {
            resource_type: kind.code(),
            resource_name: resource.to_owned(),
            name: name.to_owned(),
            value: Some(value.to_owned()),
        }));
    }

    fn change(&mut self, change: PartitionChangeRecord) {
        self.apply(MetadataRecord::PartitionChange(PartitionChangeRecord { topic_id: Uuid::ONE, ..change }));
    }

    fn partitions(&self) -> &[Partition] {
        self.controller.image().topics.by_name("t").unwrap().partitions()
    }

    fn configs(&self) -> Vec<String> {
        let all = self.controller.image().configs.iter();
        all.flat_map(|(_, resource, set)| {
            set.iter().map(move |(name, value)| format!("{resource}/{name}={value}"))
        })
        .collect()
    }

    /// Lets a second pass. A new plan is reported as `Idle`.
    fn tick(&mut self) -> Step {
        self.now.0 += 1000;
        self.apply(MetadataRecord::NoOp(NoOpRecord::default()));
        let Decision { records, reply } = self.balancer.decide(&self.controller, self.now);
        records.into_iter().for_each(|record| self.apply(record));
        let Step::Unbalanced(imbalance) = reply else { return reply };
        self.balancer.accept(imbalance.plan());
        Step::Idle
    }

    /// Returns the first step of the next minute that is not idle.
    fn next_step(&mut self) -> Option<Step> {
        (0..60).map(|_| self.tick()).find(|step| !matches!(step, Step::Idle))
    }

    /// Completes the reassignments in progress, and returns their number.
    fn catch_up(&mut self) -> usize {
        let moving: Vec<Partition> =
            self.partitions().iter().filter(|it| it.is_being_reassigned()).cloned().collect();
        for it in &moving {
            let target: Vec<i32> =
                it.replicas.iter().copied().filter(|id| !it.removing_replicas().contains(id)).collect();
            self.change(PartitionChangeRecord {
                partition_id: it.index,
                leader: if target.contains(&it.leader) { it.leader } else { target[1] },
                isr: Some(target.clone()),
                directories: Some(vec![directory::UNASSIGNED; target.len()]),
                replicas: Some(target),
                adding_replicas: Some(Vec::new()),
                removing_replicas: Some(Vec::new()),
                ..Default::default()
            });
        }
        moving.len()
    }

    /// Runs until nothing is left to do, and returns the number of replicas that were copied.
    fn balance(&mut self) -> usize {
        let mut copies = 0;
        while self.next_step().is_some() {
            for it in self.partitions().iter().filter(|it| it.is_being_reassigned()) {
                let lists = self.controller.image().configs.of(ResourceKind::Topic, "t").unwrap();
                let (list, entry) = (
                    lists.get(THROTTLED_REPLICAS[1]).unwrap(),
                    format!("{}:{}", it.index, it.adding_replicas()[0]),
                );
                assert!(list == "*" || list.split(',').any(|it| it == entry), "{entry} is not in {list}");
            }
            let batch = self.catch_up();
            assert!(batch <= batch::COPIES_MAX);
            copies += batch;
        }
        copies
    }

    /// The replicas and the leaderships of the brokers 1 to 4.
    fn counts(&self) -> [[usize; 4]; 2] {
        let count = |has: &dyn Fn(&Partition) -> bool| self.partitions().iter().filter(|it| has(it)).count();
        let ids = [1, 2, 3, 4];
        [ids.map(|id| count(&|it| it.replicas.contains(&id))), ids.map(|id| count(&|it| it.leader == id))]
    }

    fn start_first_batch(&mut self) {
        let step = self.next_step();
        assert!(matches!(step, Some(Step::Started { .. })), "{step:?}");
    }
}

#[test]
fn a_new_broker_gets_its_share_in_throttled_batches() {
    let mut cluster = Cluster::grown(60);
    cluster.start_first_batch();
    assert!(cluster.now.0 > SETTLING_TIME_MS);
    for name in THROTTLED_RATES {
        assert!(cluster.configs().contains(&format!("/{name}={RATE}")));
    }
    assert!((0..100).all(|_| matches!(cluster.tick(), Step::Waiting)));
    assert_eq!(cluster.catch_up() + cluster.balance(), 30);
    assert_eq!(cluster.counts(), [[30; 4], [15; 4]]);
    let racks = |it: &Partition| it.replicas.iter().map(|id| id % 3).collect::<BTreeSet<_>>().len();
    assert!(cluster.partitions().iter().all(|it| racks(it) == 2));
    assert_eq!(cluster.configs(), [""; 0]);
}

#[test]
fn a_balanced_cluster_is_examined_only_after_a_change() {
    let mut cluster = Cluster::grown(12);
    cluster.balance();
    assert!((0..1000).all(|_| matches!(cluster.tick(), Step::Idle)));
    cluster.configure(ResourceKind::Topic, "t", "retention.ms", "1");
    assert!(matches!(cluster.tick(), Step::Balanced));
    assert!(cluster.next_step().is_none());
}

#[test]
fn the_next_controller_completes_the_batch_even_if_its_balancing_is_off() {
    for throttle in [None, Some(RATE + 1)] {
        let mut cluster = Cluster::grown(60);
        cluster.start_first_batch();
        cluster.balancer = Balancer::new(throttle, cluster.now);
        assert!(cluster.balancer.is_needed(cluster.controller.image()));
        cluster.balance();
        assert_eq!(cluster.configs(), [""; 0]);
        assert_eq!(cluster.balancer.is_needed(cluster.controller.image()), throttle.is_some());
        assert_eq!(cluster.counts()[0][3], if throttle.is_some() { 30 } else { batch::COPIES_MAX });
    }
}

#[test]
fn throttles_of_an_operator_stay() {
    let mut cluster = Cluster::grown(12);
    cluster.configure(ResourceKind::Topic, "t", THROTTLED_REPLICAS[1], "*");
    cluster.start_first_batch();
    cluster.configure(ResourceKind::Broker, "", THROTTLED_RATES[0], "7");
    cluster.balance();
    let expected = ["t/follower.replication.throttled.replicas=*", "/leader.replication.throttled.rate=7"];
    assert_eq!(cluster.configs(), expected);
    assert_eq!(cluster.counts(), [[6; 4], [3; 4]]);
}

#[test]
fn obstacles_stop_a_plan_before_its_first_and_its_next_batch() {
    type Cause = fn(&mut Cluster);
    let cases: [(Cause, Obstacle); 5] = [
        (|it| it.register(5, true), Obstacle::BrokerDown(5)),
        (|it| it.configure(ResourceKind::Broker, "2", CORDONED_LOG_DIRS, "*"), Obstacle::Draining(2)),
        (
            |it| {
                it.change(PartitionChangeRecord {
                    partition_id: 59,
                    isr: Some(vec![3]),
                    ..Default::default()
                })
            },
            Obstacle::UnderReplicated("t".into(), 59),
        ),
        (
            |it| {
                it.change(PartitionChangeRecord {
                    partition_id: 59,
                    removing_replicas: Some(vec![3]),
                    ..Default::default()
                })
            },
            Obstacle::Reassignment("t".into(), 59),
        ),
        (
            |it| it.configure(ResourceKind::Topic, "t", THROTTLED_REPLICAS[0], "0:1"),
            Obstacle::Throttle("t".into()),
        ),
    ];
    for (cause, expected) in cases {
        for has_started in [false, true] {
            let mut cluster = Cluster::grown(60);
            if has_started {
                cluster.start_first_batch();
                cluster.catch_up();
                assert!(matches!(cluster.tick(), Step::Finished));
            }
            cause(&mut cluster);
            let step = cluster.next_step();
            assert!(matches!(&step, Some(Step::Paused(found)) if *found == expected), "{step:?}");
            assert!((0..100).all(|_| matches!(cluster.tick(), Step::Idle | Step::Paused(_))));
        }
    }
}

#[test]
fn an_emptied_cordoned_broker_is_not_refilled() {
    let mut cluster = Cluster::grown(60);
    cluster.configure(ResourceKind::Broker, "4", CORDONED_LOG_DIRS, "*");
    assert_eq!(cluster.balance(), 0);
    assert_eq!(cluster.counts(), [[40, 40, 40, 0], [20, 20, 20, 0]]);
}

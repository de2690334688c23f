use cluster::metadata::MetadataRecord;
use protocol::messages::{PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord};

use super::*;

/// One broker's view of a cluster.
struct Broker {
    image: Image,
    planner: Planner,
    assignments: Assignments,
}

impl Broker {
    fn new(node_id: i32, brokers: i32, cores: usize) -> Self {
        let planner = Planner::new(node_id, cores);
        let mut broker = Self { image: Image::new("c"), planner, assignments: Assignments::default() };
        for broker_id in 0..brokers {
            broker.apply(MetadataRecord::RegisterBroker(RegisterBrokerRecord {
                broker_id,
                ..Default::default()
            }));
        }
        broker
    }

    fn apply(&mut self, record: MetadataRecord) {
        self.image.apply(&record, self.image.offset + 1).unwrap();
    }

    fn plan(&mut self, topic: Uuid) {
        let planned = self.planner.plan(&self.image, &self.assignments, topic, &mut Vec::new());
        self.assignments.set(topic, planned);
    }

    /// Places up to three replicas round-robin, with followers that shift in every round.
    fn create(&mut self, partitions: i32) -> Uuid {
        let (number, brokers) = (self.image.topics.len() as i32, self.image.brokers.len() as i32);
        let topic_id =
            Uuid::from_u64_pair((number as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 7, 1000);
        self.apply(MetadataRecord::Topic(TopicRecord { name: format!("t{number}"), topic_id }));
        for partition_id in 0..partitions {
            let (leader, round) = ((partition_id + number) % brokers, (partition_id + number) / brokers);
            let followers =
                (0..(brokers - 1).min(2)).map(|at| (leader + 1 + (round + at) % (brokers - 1)) % brokers);
            let replicas = [leader].into_iter().chain(followers).collect();
            self.apply(MetadataRecord::Partition(PartitionRecord {
                topic_id,
                partition_id,
                replicas,
                ..Default::default()
            }));
        }
        self.plan(topic_id);
        topic_id
    }

    /// Counts by core this broker's replicas whose replica lists match.
    fn count(&self, matches: impl Fn(&[i32]) -> bool) -> Vec<usize> {
        let mut counts = vec![0; self.planner.cores];
        for topic in self.image.topics.iter() {
            let own = topic.partitions().iter().filter(|it| it.replicas.contains(&self.planner.node_id));
            for partition in own.filter(|it| matches(&it.replicas)) {
                counts[self.core_of(topic.id, partition.index).unwrap()] += 1;
            }
        }
        counts
    }

    fn core_of(&self, topic: Uuid, index: i32) -> Option<usize> {
        self.assignments.core_of(PartitionId { topic, index })
    }
}

/// The busiest core has at most 1.5 times the mean, rounded up.
#[track_caller]
fn assert_even(counts: &[usize], what: impl std::fmt::Debug) {
    let (busiest, total) = (*counts.iter().max().unwrap(), counts.iter().sum::<usize>());
    assert!(busiest <= (total * 3).div_ceil(2 * counts.len()), "{what:?}: {counts:?}");
}

const SHAPES: [(i32, usize); 10] =
    [(1, 4), (2, 2), (3, 3), (3, 64), (4, 8), (5, 7), (6, 16), (8, 8), (8, 64), (30, 64)];

#[test]
fn a_topics_leaders_and_followers_are_even_also_after_a_failover() {
    for (brokers, cores) in SHAPES {
        for per_core in [1, 2, 5] {
            let (mut broker, shape) = (Broker::new(0, brokers, cores), (brokers, cores, per_core));
            broker.create(per_core * brokers * cores as i32);
            let leaders = broker.count(|it| it[0] == 0);
            assert!(leaders.iter().all(|it| *it <= per_core as usize * 3 / 2), "{shape:?}: {leaders:?}");
            assert_even(&broker.count(|it| it[0] != 0), ("followers", shape));
            for failed in (1..brokers).filter(|_| per_core > 1) {
                assert_even(&broker.count(|it| it[0] == 0 || it[..2] == [failed, 0]), ("failover", shape));
            }
        }
    }
}

#[test]
fn many_small_topics_are_even() {
    for (brokers, cores) in SHAPES {
        let mut broker = Broker::new(0, brokers, cores);
        (0..brokers * cores as i32).for_each(|at| _ = broker.create(1 + at % 3));
        assert_even(&broker.count(|it| it[0] == 0), ("leaders", brokers, cores));
        assert_even(&broker.count(|it| it[0] != 0), ("followers", brokers, cores));
    }
}

#[test]
fn equal_brokers_put_a_partition_on_the_same_core() {
    let cores = |node_id| {
        let mut broker = Broker::new(node_id, 3, 8);
        let topics = [48, 1, 3, 1, 6, 1, 1, 29, 3, 6].repeat(3).into_iter().map(|it| (broker.create(it), it));
        let ids: Vec<_> = topics.flat_map(|(topic, count)| (0..count).map(move |it| (topic, it))).collect();
        ids.into_iter().map(|(topic, index)| broker.core_of(topic, index).unwrap()).collect::<Vec<_>>()
    };
    assert_eq!([cores(1), cores(2)], [cores(0), cores(0)]);
}

#[test]
fn a_large_cluster_needs_a_few_connections_per_core_and_spares_core_zero() {
    let mut broker = Broker::new(0, 30, 64);
    broker.create(30 * 64 * 10);
    (0..300).for_each(|_| _ = broker.create(7));
    let fetchers = |leader| broker.count(|it| it[0] == leader).iter().filter(|it| **it > 0).count();
    assert!((1..30).map(fetchers).sum::<usize>() <= 5 * 64);
    let all = broker.count(|_| true);
    assert!(all[0] * 64 * 10 <= all.iter().sum::<usize>() * 6, "{all:?}");
}

#[test]
fn a_new_broker_spreads_what_is_reassigned_to_it_and_keeps_the_cores() {
    let mut broker = Broker::new(4, 4, 8);
    let topic_id = broker.create(320);
    let mut known = Vec::new();
    for partition_id in (0..320).step_by(8) {
        let change = PartitionChangeRecord {
            topic_id,
            partition_id,
            replicas: Some(vec![4, 0]),
            ..Default::default()
        };
        broker.apply(MetadataRecord::PartitionChange(change));
        broker.plan(topic_id);
        known.push(broker.core_of(topic_id, partition_id));
    }
    assert_eq!(broker.count(|_| true), [5; 8]);
    assert_eq!((0..320).step_by(8).map(|index| broker.core_of(topic_id, index)).collect::<Vec<_>>(), known);
}

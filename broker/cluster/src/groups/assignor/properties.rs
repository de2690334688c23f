//! Property tests for both assignors.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use protocol::ids::Uuid;
use storage::disk::memory::Random;
use test_support::seeds::seeds;

use super::super::assignment::Assignment;
use super::{Assignor, Subscriber, TopicSize};

struct Member {
    id: String,
    instance: Option<String>,
    topics: Vec<Uuid>,
    has: Assignment,
}

#[derive(Default)]
struct World {
    topics: BTreeMap<Uuid, i32>,
    members: Vec<Member>,
    members_created: u64,
}

impl World {
    fn change(&mut self, random: &mut Random, homogeneous: bool) {
        let topic = Uuid::from_u64_pair(7, random.below(8));
        match random.below(6) {
            0 => drop(self.topics.insert(topic, 1 + random.below(20) as i32)),
            1 if self.topics.len() > 1 => {
                self.topics.remove(&topic);
                self.members.iter_mut().for_each(|member| member.topics.retain(|it| *it != topic));
            }
            2 if self.members.len() > 1 => {
                self.members.remove(random.below(self.members.len() as u64) as usize);
            }
            3 if !self.members.is_empty() => {
                let at = random.below(self.members.len() as u64) as usize;
                self.members[at].topics = self.some_topics(random);
            }
            _ => {
                self.members_created += 1;
                let id = format!("{:02}-{}", random.below(100), self.members_created);
                let instance = (random.below(3) == 0).then(|| format!("i{}", self.members_created));
                let topics = self.some_topics(random);
                self.members.push(Member { id, instance, topics, has: Assignment::default() });
                self.members.sort_by(|a, b| a.id.cmp(&b.id));
            }
        }
        if homogeneous {
            let all: Vec<Uuid> = self.topics.keys().copied().collect();
            self.members.iter_mut().for_each(|member| member.topics.clone_from(&all));
        }
    }

    fn some_topics(&self, random: &mut Random) -> Vec<Uuid> {
        self.topics.keys().copied().filter(|_| random.below(3) > 0).collect()
    }

    fn assign(&mut self, assignor: Assignor) {
        let topics: Vec<TopicSize> = self.topics.iter().map(|(id, partitions)| (*id, *partitions)).collect();
        let subscriber =
            |it: &'_ Member| -> (String, Option<String>) { (it.id.clone(), it.instance.clone()) };
        let names: Vec<_> = self.members.iter().map(subscriber).collect();
        let subscribers: Vec<Subscriber<'_>> = self
            .members
            .iter()
            .zip(&names)
            .map(|(it, (id, instance))| Subscriber {
                member_id: id,
                instance_id: instance.as_deref(),
                topics: &it.topics,
                has: &it.has,
            })
            .collect();
        let assigned = assignor.assign(&topics, &subscribers);
        assert_eq!(assigned.len(), self.members.len());
        self.members.iter_mut().zip(assigned).for_each(|(member, assigned)| member.has = assigned);
    }

    /// Every subscribed partition has exactly one owner, which subscribes to its topic.
    fn check_owners(&self, seed: u64) {
        let mut owned = BTreeSet::new();
        for member in &self.members {
            for (topic, partitions) in member.has.iter() {
                assert!(member.topics.contains(&topic), "seed {seed}");
                for partition in partitions {
                    assert!((0..self.topics[&topic]).contains(partition), "seed {seed}");
                    assert!(owned.insert((topic, *partition)), "seed {seed}: two owners");
                }
            }
        }
        let wanted: BTreeSet<Uuid> = self.members.iter().flat_map(|it| it.topics.iter().copied()).collect();
        let partitions: i32 = wanted.iter().map(|topic| self.topics[topic]).sum();
        assert_eq!(owned.len(), partitions as usize, "seed {seed}: partitions without owner");
    }

    /// No single move would improve the balance between two members.
    fn check_balance(&self, seed: u64) {
        for giver in &self.members {
            for (topic, _) in giver.has.iter() {
                for taker in self.members.iter().filter(|it| it.topics.contains(&topic)) {
                    let (most, least) = (giver.has.partition_count(), taker.has.partition_count());
                    assert!(most <= least + 1, "seed {seed}: {} has {most}, {} {least}", giver.id, taker.id);
                }
            }
        }
    }

    /// For each topic, the partition counts of its subscribers differ by at most one.
    fn check_ranges(&self, seed: u64) {
        for topic in self.topics.keys() {
            let subscribers = self.members.iter().filter(|it| it.topics.contains(topic));
            let counts: Vec<usize> = subscribers.map(|it| it.has.of(*topic).len()).collect();
            let (least, most) = (counts.iter().min(), counts.iter().max());
            assert!(least.zip(most).is_none_or(|(least, most)| most - least <= 1), "seed {seed}: {counts:?}");
        }
    }

    fn all(&self) -> Vec<Assignment> {
        self.members.iter().map(|it| it.has.clone()).collect()
    }
}

fn worlds(homogeneous: bool, mut check: impl FnMut(&mut World, u64)) {
    for seed in seeds(150) {
        let mut random = Random::new(seed);
        let mut world = World::default();
        for _ in 0..60 {
            world.change(&mut random, homogeneous);
            check(&mut world, seed);
        }
    }
}

#[test]
fn uniform_assigns_each_partition_once_and_evenly() {
    for homogeneous in [true, false] {
        worlds(homogeneous, |world, seed| {
            world.assign(Assignor::Uniform);
            world.check_owners(seed);
            world.check_balance(seed);
            let before = world.all();
            world.assign(Assignor::Uniform);
            assert_eq!(world.all(), before, "seed {seed}: partitions moved unnecessarily");
        });
    }
}

#[test]
fn range_assigns_each_partition_once_and_each_topic_evenly() {
    for homogeneous in [true, false] {
        worlds(homogeneous, |world, seed| {
            world.assign(Assignor::Range);
            world.check_owners(seed);
            world.check_ranges(seed);
        });
    }
}

/// With identical subscriptions, a member loses only the partitions above its new quota.
#[test]
fn uniform_moves_no_more_than_it_must() {
    worlds(true, |world, seed| {
        let before: BTreeMap<String, Assignment> =
            world.members.iter().map(|it| (it.id.clone(), it.has.clone())).collect();
        let there = world.topics.clone();
        world.assign(Assignor::Uniform);
        for member in &world.members {
            let had = &before[&member.id];
            let still_there = had.iter().flat_map(|(topic, list)| {
                let count = there.get(&topic).copied().unwrap_or(0);
                list.iter().filter(move |it| **it < count).map(move |it| (topic, *it))
            });
            let still_there: Vec<_> = still_there.collect();
            let kept = still_there.iter().filter(|(topic, it)| member.has.contains(*topic, *it)).count();
            let lost = still_there.len() - kept;
            assert!(
                lost == 0 || kept == member.has.partition_count(),
                "seed {seed}: {} lost {lost} and got others",
                member.id
            );
        }
    });
}

/// Does not measure time, because a timed test fails on a busy host.
#[test]
fn large_group_is_fully_assigned() {
    let topics: Vec<TopicSize> = (0..100).map(|at| (Uuid::from_u64_pair(1, at), 100)).collect();
    let ids: Vec<Uuid> = topics.iter().map(|(id, _)| *id).collect();
    let names: Vec<String> = (0..100).map(|at| format!("m{at:03}")).collect();
    let mut has = vec![Assignment::default(); names.len()];
    for assignor in [Assignor::Uniform, Assignor::Range] {
        for gone in [0, 10] {
            let subscribers: Vec<Subscriber<'_>> = names
                .iter()
                .zip(&has)
                .skip(gone)
                .map(|(member_id, has)| Subscriber { member_id, instance_id: None, topics: &ids, has })
                .collect();
            let assigned = assignor.assign(&topics, &subscribers);
            let total: usize = assigned.iter().map(Assignment::partition_count).sum();
            assert_eq!(total, 10_000);
            has.splice(gone.., assigned);
        }
    }
}

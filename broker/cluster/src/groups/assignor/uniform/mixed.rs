//! The `uniform` assignor for heterogeneous subscriptions. Unowned partitions go to the least loaded members,
//! starting with the topics that leave the least choice. Then partitions move from the most to the least
//! loaded member, topic by topic, until no move helps.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use super::super::super::assignment::Assignment;
use super::super::{Subscriber, TopicSize, topic_indexes};
use super::Ownership;

/// With heavily overlapping subscriptions the last moves could take very long. Each round roughly halves the
/// imbalance.
const ROUNDS_MAX: usize = 16;

pub(super) fn assign(topics: &[TopicSize], subscribers: &[Subscriber<'_>]) -> Vec<Assignment> {
    let mut ownership = Ownership::new(topics);
    let mut balancer = Balancer::new(topics, subscribers);
    for (at, subscriber) in (0u32..).zip(subscribers) {
        for (topic_index, partition) in ownership.keep(at, subscriber) {
            balancer.give(topic_index, at, partition);
        }
    }
    let mut free: Vec<Vec<i32>> = vec![Vec::new(); topics.len()];
    ownership.free().into_iter().for_each(|(topic_index, partition)| free[topic_index].push(partition));
    let order = balancer.order();
    for &topic_index in &order {
        balancer.assign_free(topic_index, &free[topic_index]);
    }
    balancer.balance(&order);
    balancer.into_assignments()
}

struct Balancer<'a> {
    topics: &'a [TopicSize],
    /// For each topic, its subscribers in ascending order with their partitions. The last partition added is
    /// moved first.
    shares: Vec<Vec<(u32, Vec<i32>)>>,
    /// Each subscriber's partition count over all topics.
    loads: Vec<usize>,
}

impl<'a> Balancer<'a> {
    fn new(topics: &'a [TopicSize], subscribers: &[Subscriber<'_>]) -> Self {
        let mut shares = vec![Vec::new(); topics.len()];
        for (at, subscriber) in (0..).zip(subscribers) {
            topic_indexes(topics, subscriber.topics)
                .for_each(|topic_index| shares[topic_index].push((at, Vec::new())));
        }
        Self { topics, shares, loads: vec![0; subscribers.len()] }
    }

    /// Topics with the most partitions per subscriber come first, because they leave the least choice.
    fn order(&self) -> Vec<usize> {
        let wanted = |topic_index: &usize| !self.shares[*topic_index].is_empty();
        let mut order: Vec<usize> = (0..self.topics.len()).filter(wanted).collect();
        order.sort_by(|&a, &b| {
            let (of_a, of_b) = (self.shares[a].len(), self.shares[b].len());
            let per_subscriber =
                |topic_index: usize, others: usize| i64::from(self.topics[topic_index].1) * others as i64;
            match per_subscriber(b, of_a).cmp(&per_subscriber(a, of_b)) {
                Ordering::Equal => of_a.cmp(&of_b),
                unequal => unequal,
            }
        });
        order
    }

    fn give(&mut self, topic_index: usize, subscriber: u32, partition: i32) {
        let at = self.share_of(topic_index, subscriber);
        self.shares[topic_index][at].1.push(partition);
        self.loads[subscriber as usize] += 1;
    }

    fn take(&mut self, topic_index: usize, subscriber: u32) -> i32 {
        let at = self.share_of(topic_index, subscriber);
        self.loads[subscriber as usize] -= 1;
        self.shares[topic_index][at].1.pop().expect("the subscriber has a partition of the topic")
    }

    fn share_of(&self, topic_index: usize, subscriber: u32) -> usize {
        let found = self.shares[topic_index].binary_search_by_key(&subscriber, |(at, _)| *at);
        found.expect("only subscribers have partitions of a topic")
    }

    fn assign_free(&mut self, topic_index: usize, free: &[i32]) {
        let mut least = self.by_load(topic_index, |_| true);
        for &partition in free {
            let (load, subscriber) = least.pop_first().expect("the topic has subscribers");
            self.give(topic_index, subscriber, partition);
            least.insert((load + 1, subscriber));
        }
    }

    fn balance(&mut self, order: &[usize]) {
        // Stop after a full round without a move, counted from the last topic that moved.
        let mut unmoved = 0;
        for &topic_index in order.iter().cycle().take(order.len() * ROUNDS_MAX) {
            let moved = self.balance_topic(topic_index);
            unmoved = if moved { 0 } else { unmoved + 1 };
            if unmoved == order.len() {
                return;
            }
        }
    }

    /// Returns true if a partition moved.
    fn balance_topic(&mut self, topic_index: usize) -> bool {
        let mut takers = self.by_load(topic_index, |_| true);
        let mut givers = self.by_load(topic_index, |partitions| !partitions.is_empty());
        let mut moved = false;
        while let (Some(&(least, taker)), Some(&(most, giver))) = (takers.first(), givers.last()) {
            if most <= least + 1 {
                break;
            }
            let partition = self.take(topic_index, giver);
            self.give(topic_index, taker, partition);
            takers.remove(&(least, taker));
            takers.remove(&(most, giver));
            givers.remove(&(most, giver));
            givers.remove(&(least, taker));
            takers.extend([(least + 1, taker), (most - 1, giver)]);
            givers.insert((least + 1, taker));
            if !self.shares[topic_index][self.share_of(topic_index, giver)].1.is_empty() {
                givers.insert((most - 1, giver));
            }
            moved = true;
        }
        moved
    }

    fn by_load(&self, topic_index: usize, wanted: impl Fn(&[i32]) -> bool) -> BTreeSet<(usize, u32)> {
        let shares = self.shares[topic_index].iter().filter(|(_, partitions)| wanted(partitions));
        shares.map(|(at, _)| (self.loads[*at as usize], *at)).collect()
    }

    fn into_assignments(self) -> Vec<Assignment> {
        let mut parts = vec![Vec::new(); self.loads.len()];
        for ((topic, _), shares) in self.topics.iter().zip(self.shares) {
            for (at, partitions) in shares {
                parts[at as usize].push((*topic, partitions));
            }
        }
        parts.into_iter().map(Assignment::from_iter).collect()
    }
}

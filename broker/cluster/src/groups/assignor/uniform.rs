//! The `uniform` assignor: balances partition counts as far as subscriptions allow, and within that keeps as
//! much of the previous assignment as possible.

mod mixed;

use protocol::ids::Uuid;

use super::super::assignment::Assignment;
use super::{Subscriber, TopicSize, topic_indexes};

pub(super) fn assign(topics: &[TopicSize], subscribers: &[Subscriber<'_>]) -> Vec<Assignment> {
    let Some((first, others)) = subscribers.split_first() else { return Vec::new() };
    if others.iter().all(|other| other.topics == first.topics) {
        let subscribed: Vec<TopicSize> =
            topic_indexes(topics, first.topics).map(|topic_index| topics[topic_index]).collect();
        assign_homogeneous(&subscribed, subscribers)
    } else {
        mixed::assign(topics, subscribers)
    }
}

/// Assigns for members that all have the same subscription.
fn assign_homogeneous(topics: &[TopicSize], subscribers: &[Subscriber<'_>]) -> Vec<Assignment> {
    let mut ownership = Ownership::new(topics);
    let mut shares: Vec<Vec<(usize, i32)>> =
        (0..).zip(subscribers).map(|(at, it)| ownership.keep(at, it)).collect();
    let total: usize = ownership.owners.iter().map(Vec::len).sum();
    let (least, mut extra) = (total / subscribers.len(), total % subscribers.len());
    let mut free = ownership.free();
    // Members that had more than the minimum keep one extra partition, while extras remain.
    let mut quotas = vec![least; shares.len()];
    for (quota, share) in quotas.iter_mut().zip(&mut shares) {
        if share.len() > least && extra > 0 {
            *quota += 1;
            extra -= 1;
        }
        free.extend(share.drain((*quota).min(share.len())..));
    }
    let rest = quotas.iter_mut().rev().filter(|quota| **quota == least);
    rest.take(extra).for_each(|quota| *quota += 1);
    let mut free = free.into_iter();
    for (quota, share) in quotas.iter().zip(&mut shares) {
        share.extend(free.by_ref().take(quota - share.len()));
    }
    assert!(free.next().is_none(), "the quotas add up to all partitions");
    shares.into_iter().map(|share| assignment(topics, share)).collect()
}

const NO_OWNER: u32 = u32::MAX;

/// The owner of each partition, by topic index.
struct Ownership<'a> {
    topics: &'a [TopicSize],
    owners: Vec<Vec<u32>>,
}

impl<'a> Ownership<'a> {
    fn new(topics: &'a [TopicSize]) -> Self {
        let unowned = |(_, partitions): &TopicSize| vec![NO_OWNER; usize::try_from(*partitions).unwrap_or(0)];
        Self { topics, owners: topics.iter().map(unowned).collect() }
    }

    /// Claims the subscriber's previous partitions that still exist, are still subscribed to and are unowned.
    fn keep(&mut self, owner: u32, subscriber: &Subscriber<'_>) -> Vec<(usize, i32)> {
        let mut share = Vec::with_capacity(subscriber.has.partition_count());
        for (topic, partitions) in subscriber.has.iter() {
            if subscriber.topics.binary_search(&topic).is_err() {
                continue;
            }
            let Ok(topic_index) = self.topics.binary_search_by_key(&topic, |(id, _)| *id) else { continue };
            for &partition in partitions {
                let slot =
                    usize::try_from(partition).ok().and_then(|at| self.owners[topic_index].get_mut(at));
                if let Some(slot) = slot.filter(|slot| **slot == NO_OWNER) {
                    *slot = owner;
                    share.push((topic_index, partition));
                }
            }
        }
        share
    }

    /// The unowned partitions.
    fn free(&self) -> Vec<(usize, i32)> {
        let topics = self.owners.iter().enumerate();
        let free = topics.flat_map(|(topic_index, owners)| {
            let partitions = (0..).zip(owners).filter(|(_, owner)| **owner == NO_OWNER);
            partitions.map(move |(partition, _)| (topic_index, partition))
        });
        free.collect()
    }
}

fn assignment(topics: &[TopicSize], mut share: Vec<(usize, i32)>) -> Assignment {
    share.sort_unstable();
    let of_topic = |part: &[(usize, i32)]| -> (Uuid, Vec<i32>) {
        (topics[part[0].0].0, part.iter().map(|(_, partition)| *partition).collect())
    };
    share.chunk_by(|a, b| a.0 == b.0).map(of_topic).collect()
}

//! Steers an unclean election to the replica with the most complete log.
//!
//! A controller knows no logs, and elects the first running replica. So the best one is moved to the front of
//! the assignment for the duration of the election.

use std::collections::BTreeMap;

use client::Client;
use client::admin::Partition;
use client::admin::cluster::{LogEnd, TopicPartition};
use client::error::ClientError;

/// The assignments of the partitions whose first running replica is not the best, with and without the best
/// in front.
#[derive(Default)]
pub(super) struct Reordering {
    temporary: Assignments,
    original: Assignments,
    /// The partitions whose election may pass over a more complete log, with the reason.
    doubts: BTreeMap<TopicPartition, String>,
}

type Assignments = BTreeMap<TopicPartition, Option<Vec<i32>>>;

impl Reordering {
    /// Compares the replicas of the leaderless partitions.
    pub(super) fn plan(client: &mut Client, partitions: &[(String, Partition)]) -> Self {
        let leaderless = Vec::from_iter(partitions.iter().filter(|(_, it)| it.leader.is_none()));
        let mut hosted: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
        for (topic, it) in &leaderless {
            running(it).for_each(|id| hosted.entry(id).or_default().push((topic.clone(), it.index)));
        }
        let mut log_ends =
            |id, hosted| client.retry(|client| client.log_ends(id, hosted)).unwrap_or_default();
        Self::of(&leaderless, &hosted.iter().map(|(id, it)| (*id, log_ends(*id, it))).collect())
    }

    fn of(
        leaderless: &[&(String, Partition)],
        ends: &BTreeMap<i32, BTreeMap<TopicPartition, LogEnd>>,
    ) -> Self {
        let mut plan = Self::default();
        for (topic, it) in leaderless {
            let key = (topic.clone(), it.index);
            let logs: Vec<_> = running(it).filter_map(|id| Some((id, *ends[&id].get(&key)?))).collect();
            let silent = running(it).find(|id| !ends[id].contains_key(&key));
            if let Some(id) = silent.filter(|_| running(it).count() > 1) {
                plan.doubts.insert(key.clone(), format!("broker {id} did not report the end of its log"));
            }
            if let Some(best) = best(&logs, it.leader_epoch).filter(|id| running(it).next() != Some(*id)) {
                let others = it.replicas.iter().copied().filter(|id| *id != best);
                plan.temporary.insert(key.clone(), Some(std::iter::once(best).chain(others).collect()));
                plan.original.insert(key, Some(it.replicas.clone()));
            }
        }
        plan
    }

    pub(super) fn apply(&mut self, client: &mut Client) -> Result<(), ClientError> {
        if self.temporary.is_empty() {
            return Ok(());
        }
        // A new order would replace the target of a reassignment.
        let moving = client.retry(Client::reassignments)?;
        for key in moving.keys().filter(|key| self.temporary.remove(*key).is_some()) {
            self.original.remove(key);
            self.doubts.insert(key.clone(), "it is being reassigned".to_owned());
        }
        for (key, error) in client.reassign(&self.temporary)? {
            self.original.remove(&key);
            self.doubts.insert(key, error.to_string());
        }
        Ok(())
    }

    pub(super) fn doubt(&self, partition: &TopicPartition) -> Option<&String> {
        self.doubts.get(partition)
    }

    pub(super) fn revert(&self, client: &mut Client) -> Vec<ClientError> {
        if self.original.is_empty() {
            return Vec::new();
        }
        match client.reassign(&self.original) {
            Ok(failed) => failed.into_iter().map(|(_, error)| error).collect(),
            Err(error) => vec![error],
        }
    }
}

fn running(partition: &Partition) -> impl Iterator<Item = i32> {
    partition.replicas.iter().copied().filter(|id| !partition.offline.contains(id))
}

/// The latest epoch wins, because a former leader's longer log ends with records that were never committed.
/// Apache Kafka reports the partition's current epoch instead of its log's, which leaves only the length.
fn best(logs: &[(i32, LogEnd)], current_epoch: i32) -> Option<i32> {
    let filled = || logs.iter().filter(|(_, end)| end.offset > 0);
    let has_epochs = filled().all(|(_, end)| end.epoch != current_epoch);
    // Reversed, so that the first of equal replicas wins.
    filled().rev().max_by_key(|(_, end)| (has_epochs.then_some(end.epoch), end.offset)).map(|(id, _)| *id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_replica_is_a_doubt_only_if_there_is_a_choice() {
        let key = ("t".to_owned(), 0);
        let has_doubt = |offline: &[i32], reporting: &[i32]| {
            let partition = Partition {
                index: 0,
                leader: None,
                leader_epoch: 9,
                replicas: vec![1, 2],
                isr: Vec::new(),
                offline: offline.to_vec(),
            };
            let end = |id| reporting.contains(&id).then(|| (key.clone(), LogEnd { epoch: 3, offset: 5 }));
            let ends = [1, 2].map(|id| (id, BTreeMap::from_iter(end(id))));
            Reordering::of(&[&(key.0.clone(), partition)], &ends.into()).doubt(&key).is_some()
        };
        assert!(has_doubt(&[], &[1]));
        assert!(!has_doubt(&[], &[1, 2]) && !has_doubt(&[2], &[1]) && !has_doubt(&[2], &[]));
    }

    #[test]
    fn latest_epoch_wins_and_then_the_longest_log() {
        let best_of = |ends: &[(i32, i64)]| {
            let logs = ends.iter().map(|&(epoch, offset)| LogEnd { epoch, offset });
            best(&(1..).zip(logs).collect::<Vec<_>>(), 9)
        };
        assert_eq!(best_of(&[(3, 10), (3, 12), (3, 12)]), Some(2));
        assert_eq!(best_of(&[(3, 50), (4, 12)]), Some(2));
        assert_eq!(best_of(&[(9, 0), (3, 50), (4, 12)]), Some(3), "an empty log has no epoch");
        assert_eq!(best_of(&[(9, 10), (3, 12)]), Some(2), "Apache Kafka's epoch is not its log's");
        assert_eq!(best_of(&[(9, 0), (9, 0)]), None);
    }
}

//! The assignors that a member runs when it leads its group. Their results equal those of Kafka's clients,
//! so partitions stay where they are when another client becomes the leader.

use std::collections::BTreeMap;

use crate::admin::groups::PartitionsByTopic;

/// The number of partitions of each topic that exists.
pub(crate) type PartitionCounts = BTreeMap<String, i32>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Assignor {
    Range,
    RoundRobin,
}

impl Assignor {
    /// In order of preference.
    pub(super) const ALL: [Self; 2] = [Self::Range, Self::RoundRobin];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::RoundRobin => "roundrobin",
        }
    }

    /// Takes the topics of each member, and returns the members' partitions in the same order.
    pub(super) fn assign(self, members: &[&[String]], counts: &PartitionCounts) -> Vec<PartitionsByTopic> {
        let mut assigned = vec![PartitionsByTopic::new(); members.len()];
        let mut next_in_turn = 0;
        for (topic, &count) in counts {
            let subscribers: Vec<usize> =
                (0..members.len()).filter(|at| members[*at].contains(topic)).collect();
            if subscribers.is_empty() {
                continue;
            }
            for partition in 0..count {
                let owner = match self {
                    Self::Range => {
                        subscribers[range_of(partition as usize, count as usize, subscribers.len())]
                    }
                    Self::RoundRobin => {
                        *subscribers.iter().find(|at| **at >= next_in_turn).unwrap_or(&subscribers[0])
                    }
                };
                next_in_turn = owner + 1;
                assigned[owner].entry(topic.clone()).or_default().push(partition);
            }
        }
        assigned
    }
}

/// Returns which of `ranges` consecutive ranges contains a partition. The first ranges take the remainder.
fn range_of(partition: usize, partitions: usize, ranges: usize) -> usize {
    let (short, long_ranges) = (partitions / ranges, partitions % ranges);
    match partition.checked_sub(long_ranges * (short + 1)) {
        None => partition / (short + 1),
        Some(rest) => long_ranges + rest / short,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Topics are single letters, and a result such as `a0 b1` lists one member's partitions.
    fn check(assignor: Assignor, members: &[&str], counts: &[(&str, i32)], expected: &[&str]) {
        let topics: Vec<Vec<String>> =
            members.iter().map(|it| it.chars().map(String::from).collect()).collect();
        let members: Vec<&[String]> = topics.iter().map(Vec::as_slice).collect();
        let counts = counts.iter().map(|(topic, count)| ((*topic).to_owned(), *count)).collect();
        let describe = |assigned: &PartitionsByTopic| {
            let all =
                assigned.iter().flat_map(|(topic, all)| all.iter().map(move |it| format!("{topic}{it}")));
            all.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(assignor.assign(&members, &counts).iter().map(describe).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn range_divides_each_topic_among_its_subscribers() {
        check(Assignor::Range, &["ab", "ab"], &[("a", 3), ("b", 3)], &["a0 a1 b0 b1", "a2 b2"]);
        check(Assignor::Range, &["a", "a", "a"], &[("a", 2)], &["a0", "a1", ""]);
        check(Assignor::Range, &["a", "a", "a"], &[("a", 7)], &["a0 a1 a2", "a3 a4", "a5 a6"]);
        check(Assignor::Range, &["ax", "b"], &[("a", 1), ("b", 2), ("c", 1)], &["a0", "b0 b1"]);
    }

    #[test]
    fn round_robin_continues_across_topics() {
        check(Assignor::RoundRobin, &["ab", "ab"], &[("a", 3), ("b", 3)], &["a0 a2 b1", "a1 b0 b2"]);
        let counts = [("a", 1), ("b", 2), ("c", 3)];
        check(Assignor::RoundRobin, &["a", "ab", "abc"], &counts, &["a0", "b0", "b1 c0 c1 c2"]);
    }
}

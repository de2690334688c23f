//! The value of `--replica-assignment`.

use std::str::FromStr;

/// The brokers of each partition, in Kafka's syntax: `1:2,2:3` is two partitions with two replicas each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Assignment(pub(super) Vec<Vec<i32>>);

impl FromStr for Assignment {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let replicas = |partition: &str| -> Option<Vec<i32>> {
            partition.split(':').map(|id| id.trim().parse().ok()).collect()
        };
        let partitions: Option<Vec<Vec<i32>>> = text.split(',').map(replicas).collect();
        partitions.map(Self).ok_or("expected broker IDs with `:` between replicas and `,` between partitions")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_separate_partitions_and_colons_separate_replicas() {
        assert_eq!("1:2, 2:3,3:1".parse(), Ok(Assignment(vec![vec![1, 2], vec![2, 3], vec![3, 1]])));
        for text in ["", "1,", "1::2", "a"] {
            assert!(text.parse::<Assignment>().is_err(), "{text}");
        }
    }
}

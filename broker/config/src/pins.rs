//! The partitions that the `[[core]]` tables pin to their cores. A pin names a topic and not its id, so it
//! also applies to a topic that is created, or created again, later.

use std::collections::{BTreeMap, BTreeSet};

use cluster::controller::{invalid_topic_name, is_internal_topic};

use super::keys::*;
use super::values::{Problem, Values};

/// The pins, by topic name.
#[derive(Clone, Debug, Default)]
pub struct Pins(BTreeMap<String, TopicPins>);

/// The core of each pinned partition. The key `None` stands for all partitions of the topic.
type TopicPins = BTreeMap<Option<i32>, usize>;

impl Pins {
    /// Reads the pins of each core's table. The result is incomplete if there is a problem.
    pub(crate) fn read(cores: &[Values], problems: &mut Vec<Problem>) -> Self {
        let mut pins = Self::default();
        for (core, values) in cores.iter().enumerate() {
            for text in &values.get(PARTITIONS) {
                let added = parse(text).and_then(|(topic, partition)| pins.add(topic, partition, core));
                let problem = |why| values.problem(PARTITIONS, format!("cannot pin `{text}`: {why}"));
                problems.extend(added.err().map(problem));
            }
        }
        pins
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The cores that have a pin.
    pub fn cores(&self) -> BTreeSet<usize> {
        self.0.values().flat_map(BTreeMap::values).copied().collect()
    }

    pub fn core_of(&self, topic: &str, partition: i32) -> Option<usize> {
        let pins = self.0.get(topic)?;
        pins.get(&Some(partition)).or_else(|| pins.get(&None)).copied()
    }

    /// Returns the pins, as they are written, whose topic or partition does not exist.
    pub fn unmatched(&self, exists: impl Fn(&str, i32) -> bool) -> Vec<String> {
        let all = self.0.iter().flat_map(|(topic, pins)| pins.keys().map(move |it| (topic, *it)));
        let missing = all.filter(|(topic, partition)| !exists(topic, partition.unwrap_or(0)));
        missing.map(|(topic, partition)| format_pin(topic, partition)).collect()
    }

    fn add(&mut self, topic: &str, partition: Option<i32>, core: usize) -> Result<(), String> {
        let pins = self.0.entry(topic.to_owned()).or_default();
        let overlaps = |other: Option<i32>| other.is_none() || partition.is_none() || other == partition;
        if let Some((other, owner)) = pins.iter().find(|(other, owner)| **owner != core && overlaps(**other))
        {
            let other = format_pin(topic, *other);
            return Err(format!("core {owner} has `{other}`, and a partition can be on only one core"));
        }
        pins.insert(partition, core);
        Ok(())
    }
}

fn parse(text: &str) -> Result<(&str, Option<i32>), String> {
    let malformed =
        || "write TOPIC-PARTITION, such as `orders-0`, or `orders-*` for a whole topic".to_owned();
    let (topic, partition) = text.rsplit_once('-').ok_or_else(malformed)?;
    let partition = match partition {
        "*" => None,
        digits if digits.bytes().all(|it| it.is_ascii_digit()) => {
            Some(digits.parse().map_err(|_| malformed())?)
        }
        _ => return Err(malformed()),
    };
    if invalid_topic_name(topic).is_some() {
        return Err(format!("`{topic}` is not a topic name; `*` can stand only for the partition number"));
    }
    if is_internal_topic(topic) || topic == "__cluster_metadata" {
        return Err("the partitions of internal topics stay on their default cores".to_owned());
    }
    Ok((topic, partition))
}

fn format_pin(topic: &str, partition: Option<i32>) -> String {
    partition.map_or_else(|| format!("{topic}-*"), |partition| format!("{topic}-{partition}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::Origin;

    fn read(lists: &[&str]) -> (Pins, Vec<String>) {
        let table = |(line, list): (usize, &&str)| {
            let mut values = Values::default();
            values
                .set_for_core(PARTITIONS.name, list, Origin::File { path: "f".into(), line, column: 1 })
                .unwrap();
            values
        };
        let mut problems = Vec::new();
        let pins = Pins::read(&(1..).zip(lists).map(table).collect::<Vec<_>>(), &mut problems);
        (pins, problems.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn a_pin_covers_one_partition_or_one_topic() {
        let (pins, problems) = read(&["", "orders-0, eu-1-2", "clicks-*, clicks-3, orders-1"]);
        assert_eq!(problems, [""; 0]);
        for (topic, partition, core) in [
            ("orders", 0, Some(1)),
            ("orders", 1, Some(2)),
            ("orders", 2, None),
            ("eu-1", 2, Some(1)),
            ("eu", 1, None),
            ("clicks", 77, Some(2)),
            ("clicks-old", 0, None),
        ] {
            assert_eq!(pins.core_of(topic, partition), core, "{topic}-{partition}");
        }
        let exists = |topic: &str, partition| topic != "clicks" && partition != 1;
        assert_eq!(pins.unmatched(exists), ["clicks-*", "clicks-3", "orders-1"]);
    }

    #[test]
    fn a_partition_on_two_cores_is_an_error() {
        for (first, second) in
            [("a-0", "a-0"), ("a-0", "a-00"), ("a-*", "a-5"), ("a-5", "a-*"), ("a-*", "a-*")]
        {
            let why = format!("core 0 has `{first}`, and a partition can be on only one core");
            assert_eq!(read(&[first, second]).1, [format!("f:2:1: cannot pin `{second}`: {why}")]);
        }
    }

    #[test]
    fn malformed_pins_and_internal_topics_are_errors() {
        for (text, why) in [
            ("orders", "write TOPIC-PARTITION"),
            ("orders-", "write TOPIC-PARTITION"),
            ("orders-+1", "write TOPIC-PARTITION"),
            ("orders-2147483648", "write TOPIC-PARTITION"),
            ("-1", "is not a topic name"),
            ("ord*-0", "is not a topic name"),
            ("__consumer_offsets-*", "internal topics"),
            ("__transaction_state-3", "internal topics"),
            ("__cluster_metadata-0", "internal topics"),
        ] {
            let (pins, problems) = read(&[text]);
            assert!(pins.is_empty() && problems[0].contains(why), "{text}: {problems:?}");
        }
    }
}

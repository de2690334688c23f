//! Arguments that select topics, partitions and brokers, and their resolution against the cluster's metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::str::FromStr;

use client::Client;
use client::admin::{IfMissing, Topic};
use protocol::node::IDS_PER_BROKER;
use regex::bytes::RegexBuilder;

use crate::failure::Failure;
use crate::text_file;

/// Topics by name or by pattern.
#[derive(clap::Args)]
pub(crate) struct TopicSelection {
    /// The topics
    #[arg(value_name = "TOPIC")]
    names: Vec<String>,
    /// A topic, as in Kafka's scripts; may be repeated
    #[arg(short, long, value_name = "TOPIC")]
    topic: Vec<String>,
    /// Treat each TOPIC as a regular expression for the whole name
    #[arg(short, long)]
    regex: bool,
}

/// `TOPIC` or `TOPIC:PARTITION,...`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartitionSelection {
    pub(crate) topic: String,
    /// Empty means that no partition was named.
    pub(crate) partitions: Vec<i32>,
}

impl TopicSelection {
    pub(crate) fn names(&self) -> Vec<String> {
        distinct(self.names.iter().chain(&self.topic))
    }

    pub(crate) fn is_regex(&self) -> bool {
        self.regex
    }

    /// Returns the selected topics, or all topics if none is named. Internal topics are included if they are
    /// named or `with_internal` is set. Fails if a name or a pattern matches nothing.
    pub(crate) fn resolve(&self, client: &mut Client, with_internal: bool) -> Result<Vec<Topic>, Failure> {
        let names = self.names();
        if !self.regex && !names.is_empty() {
            return names.iter().map(|name| Ok(client.topic(name, IfMissing::Fail)?)).collect();
        }
        let mut topics = client.retry(Client::topics)?;
        topics.retain(|topic| with_internal || !topic.is_internal);
        if names.is_empty() {
            return Ok(topics);
        }
        let mut matched = BTreeSet::new();
        for pattern in &names {
            let found = matching(pattern, &topics)?;
            if found.is_empty() {
                let failure = Failure::failed(format!("no topic matches {pattern}"));
                return Err(failure.hint("list the topics with `millstream topic list`"));
            }
            matched.extend(found);
        }
        topics.retain(|topic| matched.contains(&topic.name));
        Ok(topics)
    }

    /// Returns the names of the topics that the patterns match, except internal ones. There may be none.
    pub(crate) fn matches(&self, client: &mut Client) -> Result<Vec<String>, Failure> {
        let mut topics = client.retry(Client::topics)?;
        topics.retain(|topic| !topic.is_internal);
        let mut matched = BTreeSet::new();
        for pattern in self.names() {
            matched.extend(matching(&pattern, &topics)?);
        }
        Ok(matched.into_iter().collect())
    }
}

fn matching(pattern: &str, topics: &[Topic]) -> Result<Vec<String>, Failure> {
    // Topic names are ASCII.
    let regex = RegexBuilder::new(&format!("^(?:{pattern})$")).unicode(false).build();
    let regex = regex.map_err(|error| Failure::usage(format!("invalid pattern {pattern}: {error}")))?;
    Ok(topics
        .iter()
        .map(|topic| &topic.name)
        .filter(|name| regex.is_match(name.as_bytes()))
        .cloned()
        .collect())
}

impl FromStr for PartitionSelection {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (topic, partitions) = match text.split_once(':') {
            Some((topic, list)) => (topic, list.split(',').map(|it| it.trim().parse().ok()).collect()),
            None => (text, Some(Vec::new())),
        };
        match partitions {
            Some(partitions) if !topic.is_empty() => Ok(Self { topic: topic.to_owned(), partitions }),
            _ => Err("expected TOPIC or TOPIC:PARTITION,..., such as orders:0,3".to_owned()),
        }
    }
}

impl PartitionSelection {
    /// Merges selections by topic. `default` applies to those that name no partition. An empty list in the
    /// result means the whole topic.
    pub(crate) fn by_topic<'s>(
        selections: impl IntoIterator<Item = &'s Self>,
        default: &[i32],
    ) -> BTreeMap<String, Vec<i32>> {
        let (mut merged, mut whole) = (BTreeMap::<String, Vec<i32>>::new(), Vec::new());
        for selection in selections {
            let named = if selection.partitions.is_empty() { default } else { &selection.partitions };
            merged.entry(selection.topic.clone()).or_default().extend(named);
            if named.is_empty() {
                whole.push((selection.topic.clone(), Vec::new()));
            }
        }
        merged.extend(whole);
        merged
    }
}

/// Returns the named partitions in order, or all partitions if none is named.
pub(crate) fn partitions_of(topic: &Topic, named: &[i32]) -> Result<Vec<i32>, Failure> {
    if named.is_empty() {
        return Ok(topic.indexes());
    }
    match named.iter().find(|index| topic.partition(**index).is_none()) {
        Some(index) => Err(Failure::failed(format!("topic {} has no partition {index}", topic.name))),
        None => Ok(named.iter().copied().collect::<BTreeSet<_>>().into_iter().collect()),
    }
}

/// Returns the IDs of the running brokers, or only `named`, which must be one of them.
pub(crate) fn running_brokers(client: &mut Client, named: Option<i32>) -> Result<Vec<i32>, Failure> {
    client.retry(Client::refresh_brokers)?;
    let running = client.broker_ids();
    match named {
        Some(id) if running.contains(&id) => Ok(vec![id]),
        Some(id) => Err(Failure::failed(format!("there is no running broker {id}"))
            .hint("list the brokers with `millstream cluster status`")),
        None => Ok(running),
    }
}

/// Returns the node ID under which a running broker is reached. With `core_nodes` that is its first core's.
pub(crate) fn node_of_broker(client: &mut Client, id: i32) -> Result<i32, Failure> {
    let running = running_brokers(client, None)?;
    match id.checked_mul(IDS_PER_BROKER) {
        Some(first_core) if !running.contains(&id) && running.contains(&first_core) => Ok(first_core),
        _ => running_brokers(client, Some(id)).map(|_| id),
    }
}

/// The failure for a broker that does not have Millstream's requests about cores.
pub(crate) fn without_cores(node: i32) -> Failure {
    Failure::failed(no_cores(node))
}

pub(crate) fn no_cores(node: i32) -> String {
    format!("broker {node} reports no cores: it is Apache Kafka or an older Millstream")
}

/// Returns the names in their order, without repetitions.
pub(crate) fn distinct<'n>(names: impl Iterator<Item = &'n String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    names.filter(|name| seen.insert(*name)).cloned().collect()
}

/// Reads a text file that lists partitions. `-` is standard input.
pub(crate) fn read_file(path: &Path) -> Result<String, Failure> {
    text_file::read(path, text_file::LIST_BYTES_MAX)
        .map_err(|error| Failure::failed(format!("cannot read {}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selections_merge_by_topic() {
        let merged = |given: &[&str], default: &[i32]| {
            let given: Vec<PartitionSelection> = given.iter().map(|text| text.parse().unwrap()).collect();
            format!("{:?}", PartitionSelection::by_topic(&given, default))
        };
        assert_eq!(merged(&["a:0,3", "b", "a:5"], &[]), r#"{"a": [0, 3, 5], "b": []}"#);
        assert_eq!(merged(&["a", "a:5"], &[]), r#"{"a": []}"#);
        assert_eq!(merged(&["a:1", "b"], &[7]), r#"{"a": [1], "b": [7]}"#);
        for text in ["", ":1", "a:", "a:x", "a:1,"] {
            assert!(text.parse::<PartitionSelection>().is_err(), "{text}");
        }
    }
}

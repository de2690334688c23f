//! The replication throttle for reassignments, which leaves network bandwidth for clients.

use std::collections::{BTreeMap, BTreeSet};

use client::Client;
use client::admin::survey::Survey;
use client::admin::{Alteration, Operation, Resource, ResourceKind};
use client::error::ClientError;
use cluster::balance::{THROTTLED_RATES, THROTTLED_REPLICAS};

use super::moves::Move;
use super::{ids, note, with_details};
use crate::failure::Failure;

/// The brokers and topics whose settings are changed during the reassignment.
#[derive(Default)]
pub(super) struct Throttle {
    brokers: Vec<i32>,
    topics: BTreeSet<String>,
}

/// Parses the value of `--throttle`.
pub(super) fn rate(text: &str) -> Result<u64, String> {
    match settings::units::parse_byte_rate(text)? {
        0 => Err("a throttle of 0 would stop the reassignment".to_owned()),
        rate => Ok(rate),
    }
}

/// Returns the topics that have throttled replicas.
pub(super) fn throttled_topics(client: &mut Client, survey: &Survey) -> Result<Vec<String>, ClientError> {
    let topics: BTreeSet<&String> = survey.partitions.keys().map(|(topic, _)| topic).collect();
    let mut throttled = Vec::new();
    for setting in THROTTLED_REPLICAS {
        let values = client.retry(|client| client.topic_setting(setting, topics.iter().copied().cloned()))?;
        throttled.extend(values.into_iter().filter(|(_, value)| !value.is_empty()).map(|(topic, _)| topic));
    }
    Ok(throttled)
}

/// Removes what an interrupted run of a command with `--throttle` has left.
pub(super) fn clear_leftovers(
    client: &mut Client,
    survey: &Survey,
    rate: Option<u64>,
) -> Result<(), Failure> {
    let topics = if rate.is_some() { throttled_topics(client, survey)? } else { Vec::new() };
    if topics.is_empty() {
        Ok(())
    } else {
        Throttle::for_topics(survey, topics.into_iter()).clear(client, survey)
    }
}

impl Throttle {
    /// Covers the given topics and all brokers that are up. A broker that is not involved has no replicas to
    /// throttle, and one that is down cannot be configured.
    pub(super) fn for_topics(survey: &Survey, topics: impl Iterator<Item = String>) -> Self {
        let up = survey.brokers.iter().filter(|broker| !broker.node.is_fenced);
        Self { brokers: up.map(|it| it.node.id).collect(), topics: topics.collect() }
    }

    pub(super) fn set(&self, client: &mut Client, moves: &[Move], rate: u64) -> Result<(), ClientError> {
        // Per topic: the current replicas are throttled as leaders, the new replicas as followers.
        let mut listed: BTreeMap<&str, [Vec<String>; 2]> = BTreeMap::new();
        for it in moves {
            let [senders, fetchers] = listed.entry(&it.topic).or_default();
            senders.extend(it.before.iter().map(|id| format!("{}:{id}", it.partition)));
            fetchers.extend(it.added_brokers().map(|id| format!("{}:{id}", it.partition)));
        }
        for id in &self.brokers {
            alter(client, ResourceKind::Broker, id.to_string(), [(); 2].map(|()| Some(rate.to_string())))?;
        }
        for (topic, replicas) in listed {
            alter(client, ResourceKind::Topic, topic.to_owned(), replicas.map(|it| Some(it.join(","))))?;
        }
        Ok(())
    }

    /// Removes the throttle, or returns the part that is left. Reports errors and continues, because a
    /// forgotten throttle would keep slowing down replication.
    pub(super) fn remove(&self, client: &mut Client) -> Result<(), Self> {
        let mut is_left = |kind, name| match alter(client, kind, name, [None, None]) {
            // A topic that was deleted in the meantime has no settings left to remove.
            Ok(()) | Err(ClientError::NoSuchTopic(_)) => false,
            Err(error) => {
                Failure::from(error).print();
                true
            }
        };
        let mut left = Self::default();
        left.brokers.extend(self.brokers.iter().filter(|id| is_left(ResourceKind::Broker, id.to_string())));
        left.topics
            .extend(self.topics.iter().filter(|it| is_left(ResourceKind::Topic, (*it).clone())).cloned());
        if left.brokers.is_empty() && left.topics.is_empty() { Ok(()) } else { Err(left) }
    }

    /// Removes a throttle that an earlier command may have set.
    pub(super) fn clear(&self, client: &mut Client, survey: &Survey) -> Result<(), Failure> {
        for id in survey.brokers.iter().filter(|broker| broker.node.is_fenced).map(|broker| broker.node.id) {
            note(format_args!("warning: broker {id} is down, so it keeps any throttle rate that it has"));
        }
        let failure = Failure::failed("cannot remove all throttles");
        self.remove(client).map_err(|left| with_details(failure, &[left.still_set()]))
    }

    pub(super) fn still_set(&self) -> String {
        let command = "millstream cluster reassign --clear-throttles";
        format!("throttles are still set on {}; `{command}` removes them", self.resources())
    }

    /// Names the brokers and topics.
    pub(super) fn resources(&self) -> String {
        let topics = Vec::from_iter(self.topics.iter().map(String::as_str)).join(",");
        let named = |noun: &str, count: usize, names: String| match count {
            0 => None,
            1 => Some(format!("{noun} {names}")),
            _ => Some(format!("{noun}s {names}")),
        };
        let brokers = named("broker", self.brokers.len(), ids(&self.brokers));
        Vec::from_iter(brokers.into_iter().chain(named("topic", self.topics.len(), topics))).join(" and ")
    }
}

/// Sets the leader's and the follower's setting of a broker or topic, or deletes them for `None`.
fn alter(
    client: &mut Client,
    kind: ResourceKind,
    name: String,
    values: [Option<String>; 2],
) -> Result<(), ClientError> {
    let names = if kind == ResourceKind::Broker { THROTTLED_RATES } else { THROTTLED_REPLICAS };
    let changes = names.iter().zip(values).map(|(name, value)| Alteration {
        name: (*name).to_owned(),
        operation: if value.is_some() { Operation::Set } else { Operation::Delete },
        value,
    });
    client.alter_configs(&Resource { kind, name }, &changes.collect::<Vec<_>>(), false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_takes_units_and_is_positive() {
        assert_eq!(["50MB/s", "50000000", "1 MiB"].map(rate), [Ok(50_000_000), Ok(50_000_000), Ok(1 << 20)]);
        assert!(rate("0").is_err() && rate("fast").is_err());
    }
}

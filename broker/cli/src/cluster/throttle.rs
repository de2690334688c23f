//! The replication throttle for reassignments, which leaves network bandwidth for clients.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::{Alteration, Client, Operation, Resource, ResourceKind};
use client::error::ClientError;

use super::moves::Move;
use super::survey::Survey;

/// Kafka's throttle settings: the rates are set per broker, and the throttled replicas per topic.
const RATES: [&str; 2] = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
const REPLICAS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// The brokers and topics whose settings are changed during the reassignment.
pub(super) struct Throttle {
    resources: Vec<(Resource, [&'static str; 2])>,
}

impl Throttle {
    /// Covers the given topics and all brokers that are up. A broker that is not involved has no replicas to
    /// throttle, and one that is down cannot be configured.
    pub(super) fn for_topics(survey: &Survey, topics: impl Iterator<Item = String>) -> Self {
        let up = survey.brokers.iter().filter(|broker| !broker.node.is_fenced);
        let brokers =
            up.map(|it| (Resource { kind: ResourceKind::Broker, name: it.node.id.to_string() }, RATES));
        let topics: BTreeSet<String> = topics.collect();
        let topics = topics.into_iter().map(|name| (Resource { kind: ResourceKind::Topic, name }, REPLICAS));
        Self { resources: brokers.chain(topics).collect() }
    }

    pub(super) fn set(&self, client: &mut Client, moves: &[Move], rate: u64) -> Result<(), ClientError> {
        // Per topic: the current replicas are throttled as leaders, the new replicas as followers.
        let mut listed: BTreeMap<&str, [Vec<String>; 2]> = BTreeMap::new();
        for it in moves {
            let [senders, fetchers] = listed.entry(&it.topic).or_default();
            senders.extend(it.before.iter().map(|id| format!("{}:{id}", it.partition)));
            fetchers.extend(it.added_brokers().map(|id| format!("{}:{id}", it.partition)));
        }
        for (resource, names) in &self.resources {
            let values = match listed.get(resource.name.as_str()) {
                Some(replicas) if resource.kind == ResourceKind::Topic => {
                    replicas.each_ref().map(|it| it.join(","))
                }
                _ => [rate.to_string(), rate.to_string()],
            };
            let changes = names.iter().zip(values).map(|(name, value)| Alteration {
                name: (*name).to_owned(),
                operation: Operation::Set,
                value: Some(value),
            });
            client.alter_configs(resource, &changes.collect::<Vec<_>>(), false)?;
        }
        Ok(())
    }

    /// Removes the throttle. Continues after a failure, because a forgotten throttle would keep slowing down
    /// replication.
    pub(super) fn remove(&self, client: &mut Client) -> Vec<ClientError> {
        let remove = |(resource, names): &(Resource, [&str; 2])| {
            let delete = |name: &&str| Alteration {
                name: (*name).to_owned(),
                operation: Operation::Delete,
                value: None,
            };
            let changes: Vec<Alteration> = names.iter().map(delete).collect();
            client.alter_configs(resource, &changes, false).err()
        };
        // A topic that was deleted in the meantime has no settings left to remove.
        let failed = self.resources.iter().filter_map(remove);
        failed.filter(|error| !matches!(error, ClientError::NoSuchTopic(_))).collect()
    }
}

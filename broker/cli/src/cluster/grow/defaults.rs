//! The settings that a grown cluster needs: `min.insync.replicas`, which is dynamic, and the replication
//! factors of new topics, which are not.

use std::collections::BTreeMap;

use client::Client;
use client::admin::survey::Survey;
use client::admin::{Alteration, Operation, Resource, ResourceKind};
use client::error::ClientError;
use cluster::share_state::SHARE_STATE_TOPIC;
use cluster::transactions::TRANSACTIONS_TOPIC;
use serde::Serialize;

use crate::cluster::{ids, note};
use crate::failure::Failure;
use crate::output::Output;

const MIN_ISR: &str = "min.insync.replicas";
const REMOTE_METADATA_TOPIC: &str = "__remote_log_metadata";
const DEFAULT_FACTOR: &str = "default.replication.factor";
const BOOTSTRAP: &str = "controller.quorum.bootstrap.servers";
const STATIC_VOTERS: &str = "controller.quorum.voters";
/// Each applies only when its topic is created.
const INTERNAL_FACTORS: [(&str, &str); 3] = [
    ("offsets.topic.replication.factor", "__consumer_offsets"),
    ("transaction.state.log.replication.factor", TRANSACTIONS_TOPIC),
    ("share.coordinator.state.topic.replication.factor", SHARE_STATE_TOPIC),
];

#[derive(Serialize)]
pub(super) struct MinIsrChange {
    value: usize,
    is_cluster_wide: bool,
    /// These topics are created with values of their own. Other topics' own values are their owners' choice.
    includes_transaction_state: bool,
    includes_share_state: bool,
    includes_remote_log_metadata: bool,
}

/// A static setting that some brokers have to change.
#[derive(Serialize)]
pub(super) struct StaticSetting {
    name: &'static str,
    value: String,
    brokers: Vec<i32>,
}

impl MinIsrChange {
    /// Returns `None` if the values are high enough.
    pub(super) fn plan(
        client: &mut Client,
        survey: &Survey,
        replicas: usize,
        wanted: Option<u8>,
    ) -> Result<Option<Self>, Failure> {
        let value = wanted.map_or(if replicas >= 3 { 2 } else { 1 }, usize::from);
        if value > replicas {
            return Err(Failure::usage(format!(
                "--min-insync-replicas {value} is more than the {replicas} replicas"
            )));
        }
        let mut is_cluster_wide = false;
        for id in survey.brokers.iter().map(|it| it.node.id) {
            let current = describe(client, id, &[MIN_ISR])?.get(MIN_ISR).and_then(|it| it.parse().ok());
            is_cluster_wide |= current.is_some_and(|it| it < value);
            warn_if_overridden(client, id, current.unwrap_or(value).max(value))?;
        }
        let topics = [TRANSACTIONS_TOPIC, SHARE_STATE_TOPIC, REMOTE_METADATA_TOPIC];
        let existing = topics.into_iter().filter(|it| has_topic(survey, it)).map(str::to_owned);
        let current = client.retry(|client| client.min_insync_replicas(existing.clone()))?;
        let [includes_transaction_state, includes_share_state, includes_remote_log_metadata] =
            topics.map(|topic| current.get(topic).is_some_and(|it| *it < value));
        let change = Self {
            value,
            is_cluster_wide,
            includes_transaction_state,
            includes_share_state,
            includes_remote_log_metadata,
        };
        Ok(Some(change).filter(|it| it.resources().next().is_some()))
    }

    pub(super) fn describe(&self) -> String {
        let names =
            self.resources().map(|it| if it.name.is_empty() { "the cluster".to_owned() } else { it.name });
        format!("raise {MIN_ISR} to {} for {}", self.value, names.collect::<Vec<_>>().join(" and "))
    }

    pub(super) fn apply(&self, client: &mut Client) -> Result<(), Failure> {
        let value = Some(self.value.to_string());
        let change = [Alteration { name: MIN_ISR.to_owned(), operation: Operation::Set, value }];
        Ok(self.resources().try_for_each(|it| client.alter_configs(&it, &change, false))?)
    }

    fn resources(&self) -> impl Iterator<Item = Resource> {
        let all = [
            (self.is_cluster_wide, ResourceKind::Broker, ""),
            (self.includes_transaction_state, ResourceKind::Topic, TRANSACTIONS_TOPIC),
            (self.includes_share_state, ResourceKind::Topic, SHARE_STATE_TOPIC),
            (self.includes_remote_log_metadata, ResourceKind::Topic, REMOTE_METADATA_TOPIC),
        ];
        all.into_iter().filter(|it| it.0).map(|(_, kind, name)| Resource { kind, name: name.to_owned() })
    }
}

/// A cluster that began as a single node has a cluster-wide value of 1, whatever its file sets.
fn warn_if_overridden(client: &mut Client, id: i32, effective: usize) -> Result<(), ClientError> {
    let configured = client.static_value(id, MIN_ISR)?.and_then(|it| it.trim().parse::<usize>().ok());
    if let Some(configured) = configured.filter(|it| *it > effective) {
        note(format_args!(
            "warning: {MIN_ISR}={configured} in the configuration of node {id} has no effect, because the \
             cluster-wide value of {effective} overrides it; --min-insync-replicas raises that"
        ));
    }
    Ok(())
}

/// Returns the settings that would give a topic fewer than `replicas` replicas, or that name too few
/// controllers. `voters` are the addresses of all voters.
pub(super) fn static_settings(
    client: &mut Client,
    survey: &Survey,
    replicas: usize,
    voters: &[String],
) -> Result<Vec<StaticSetting>, ClientError> {
    let internal = INTERNAL_FACTORS.iter().filter(|(_, topic)| !has_topic(survey, topic)).map(|it| it.0);
    let factors: Vec<&'static str> = [DEFAULT_FACTOR].into_iter().chain(internal).collect();
    let mut outdated: BTreeMap<&'static str, Vec<i32>> = BTreeMap::new();
    for id in survey.brokers.iter().map(|it| it.node.id) {
        let values = describe(client, id, &[&factors[..], &[BOOTSTRAP, STATIC_VOTERS]].concat())?;
        let names_all = |name: &str| values.get(name).is_some_and(|it| it.split(',').count() >= voters.len());
        let bootstrap =
            (voters.len() > 1 && !names_all(BOOTSTRAP) && !names_all(STATIC_VOTERS)).then_some(BOOTSTRAP);
        let too_low = factors.iter().copied().filter(|name| is_below(values.get(*name), replicas));
        too_low.chain(bootstrap).for_each(|name| outdated.entry(name).or_default().push(id));
    }
    let setting = |(name, brokers)| {
        let value = if name == BOOTSTRAP { voters.join(",") } else { replicas.to_string() };
        StaticSetting { name, value, brokers }
    };
    Ok(outdated.into_iter().map(setting).collect())
}

pub(super) fn print(output: &mut Output<'_>, settings: &[StaticSetting]) -> Result<(), Failure> {
    if settings.is_empty() {
        return Ok(());
    }
    output.line(
        "\nThese settings cannot be changed at runtime. Put them in the configuration files, and restart \
         one node at a time,\neach after `millstream cluster restart-check`:",
    )?;
    for it in settings {
        let s = if it.brokers.len() == 1 { "" } else { "s" };
        output.line(&format!("  node{s} {}: {}={}", ids(&it.brokers), it.name, it.value))?;
    }
    Ok(())
}

fn has_topic(survey: &Survey, name: &str) -> bool {
    survey.partitions.contains_key(&(name.to_owned(), 0))
}

fn is_below(value: Option<&String>, minimum: usize) -> bool {
    value.and_then(|it| it.parse::<usize>().ok()).is_some_and(|it| it < minimum)
}

/// Returns the effective values of a broker's settings.
fn describe(client: &mut Client, id: i32, names: &[&str]) -> Result<BTreeMap<String, String>, ClientError> {
    let broker = Resource { kind: ResourceKind::Broker, name: id.to_string() };
    let names: Vec<String> = names.iter().map(|it| (*it).to_owned()).collect();
    let settings = client.describe_configs(&broker, &names)?;
    Ok(settings.into_iter().filter_map(|it| Some((it.name, it.value?))).collect())
}

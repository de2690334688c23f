//! The conditions without which a figure says little. Every summary, table and plot states them.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::figure::Figure;
use crate::number;
use crate::result::{ClusterFacts, RunResult, TargetFacts};
use crate::variant::name_of;
use crate::workload::{Keys, Partitioner, Workload};

pub(crate) mod fixed;
pub(crate) mod isr_watch;

/// `None` means unknown, as in older result files.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Conditions {
    /// `None` if the run only consumed.
    pub(crate) keys: Option<Keys>,
    pub(crate) partitioner: Partitioner,
    /// The mean of each run.
    pub(crate) records_per_batch: Option<Figure>,
    pub(crate) replicas: Option<u32>,
    /// The smallest ISR, if it lacked a replica.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) shrunken_isr: Option<u32>,
    pub(crate) brokers: Option<u32>,
    /// The number of brokers whose cost was measured, if the cluster has more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) measured_brokers: Option<u32>,
    pub(crate) fsync: Option<String>,
    /// `None` for a single one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) generators: Option<u32>,
}

impl Conditions {
    pub(crate) fn of(result: &RunResult) -> Self {
        let planned = Self::planned(&result.workload, &result.target);
        Self {
            records_per_batch: Figure::of(result.records_per_batch()),
            replicas: result.cluster.map(|it| it.replicas).or(planned.replicas),
            shrunken_isr: result.cluster.and_then(ClusterFacts::shrunken_isr),
            brokers: result.cluster.map(|it| it.brokers),
            measured_brokers: result.broker.as_ref().and_then(|it| it.partial_count(result.cluster)),
            generators: result.generator.count.filter(|count| *count > 1),
            ..planned
        }
    }

    /// What is known without a run's result.
    pub(crate) fn planned(workload: &Workload, target: &TargetFacts) -> Self {
        Self {
            keys: (workload.produce.producers > 0).then(|| workload.records.keys.clone()),
            partitioner: workload.produce.partitioner,
            records_per_batch: None,
            replicas: u32::try_from(workload.topics.replication_factor).ok(),
            shrunken_isr: None,
            brokers: None,
            measured_brokers: None,
            fsync: target.fsync.clone(),
            generators: None,
        }
    }

    /// The conditions of several runs of one target and workload; `None` without a run.
    pub(crate) fn of_runs<'r>(runs: impl IntoIterator<Item = &'r RunResult>) -> Option<Self> {
        Self::combined(runs.into_iter().map(Self::of))
    }

    /// The first conditions, with the batch sizes and the smallest ISR of all.
    pub(crate) fn combined(all: impl IntoIterator<Item = Self>) -> Option<Self> {
        let all: Vec<Self> = all.into_iter().collect();
        let sizes = all.iter().flat_map(|it| &it.records_per_batch).flat_map(|it| &it.values);
        let shrunken_isr = all.iter().filter_map(|it| it.shrunken_isr).min();
        Some(Self { records_per_batch: Figure::of(sizes.copied()), shrunken_isr, ..all.into_iter().next()? })
    }

    /// Whether two runs may share a median. What was measured in them may differ.
    pub(crate) fn is_same_setup(&self, other: &Self) -> bool {
        let setup = |it: &Self| Self {
            records_per_batch: None,
            shrunken_isr: None,
            measured_brokers: None,
            ..it.clone()
        };
        setup(self) == setup(other)
    }

    /// For use next to a target's title, which has the fsync policy.
    pub(crate) fn without_fsync(&self) -> String {
        let mut parts = vec![self.describe_keys()];
        if self.keys.is_some() {
            parts.extend([name_of(self.partitioner), self.describe_batches()]);
        }
        parts.extend(self.generators.map(|count| number::with_noun(count, "generator")));
        parts.push(describe_cluster(self.replicas, self.shrunken_isr, self.brokers));
        let partial =
            self.measured_brokers.map(|it| format!(" (only {it} measured, so no cost is compared)"));
        parts.join(", ") + &partial.unwrap_or_default()
    }

    pub(crate) fn describe_keys(&self) -> String {
        match self.keys {
            None => "consumers only".to_owned(),
            Some(Keys::None) => "no keys".to_owned(),
            Some(Keys::Uniform { count }) => format!("{} keys", number::integer(count)),
            Some(Keys::Zipf { count, exponent }) => {
                format!("{} keys (zipf {exponent})", number::integer(count))
            }
        }
    }

    fn describe_batches(&self) -> String {
        let Some(sizes) = &self.records_per_batch else { return "records per batch unknown".to_owned() };
        let (min, max) = (number::plain(sizes.min), number::plain(sizes.max));
        if min == max {
            format!("{min} records per batch")
        } else {
            format!("{min} to {max} records per batch")
        }
    }
}

/// Explains why some of these targets yield no ratio, if their fsync policies are the reason.
pub(crate) fn fsync_warning<'t>(
    targets: impl Iterator<Item = &'t TargetFacts> + Clone,
) -> Option<&'static str> {
    let differs = |one: &TargetFacts| targets.clone().any(|it| it.has_unintended_difference(one));
    targets.clone().any(differs).then_some(
        "The targets differ in fsync, so there is no ratio. If that is intended, state each one's policy with \
         fsync= or --fsync.",
    )
}

fn describe_cluster(replicas: Option<u32>, shrunken_isr: Option<u32>, brokers: Option<u32>) -> String {
    let counted = |count: Option<u32>, noun: &str| {
        count.map_or_else(|| format!("{noun}s unknown"), |count| number::with_noun(count, noun))
    };
    let in_sync = shrunken_isr.map(|isr| format!(" (as few as {isr} in sync)")).unwrap_or_default();
    format!("{}{in_sync}, {}", counted(replicas, "replica"), counted(brokers, "broker"))
}

impl fmt::Display for Conditions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, fsync: {}", self.without_fsync(), self.fsync.as_deref().unwrap_or("unknown"))
    }
}

//! Counts the cluster's partitions, and finds the unhealthy ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::admin::health::{ProblemCounts, UnhealthyPartition, unchecked_min_isr};
use client::admin::move_progress::{Progress, WATCH_MAX, Watch};
use client::admin::survey::Survey;
use client::omissions::{OmissionReason, Omissions};
use schemars::JsonSchema;
use serde::Serialize;

use crate::caller::Caller;
use crate::error::ApiError;

const UNHEALTHY_SHOWN: usize = 100;
const MOVES_KEY: &str = "watched moves";
const MOVES_LIFETIME: Duration = Duration::from_secs(120);

pub(super) struct PartitionSummary {
    pub(super) counts: PartitionCounts,
    pub(super) problems: ProblemCounts,
    pub(super) unhealthy: Vec<Unhealthy>,
    /// The numbers of leaders and of replicas.
    pub(super) by_broker: BTreeMap<i32, (usize, usize)>,
    pub(super) omissions: Omissions,
}

#[derive(Clone, Serialize, JsonSchema)]
pub(super) struct PartitionCounts {
    /// Including internal topics.
    topics: usize,
    partitions: usize,
    without_leader: usize,
    /// A replica that a reassignment is adding does not count as missing.
    under_replicated: usize,
    under_min_isr: usize,
    reassigning: usize,
}

#[derive(Clone, Serialize, JsonSchema)]
#[schemars(rename = "UnhealthyPartition")]
pub(super) struct Unhealthy {
    topic: String,
    partition: i32,
    leader: Option<i32>,
    replicas: Vec<i32>,
    isr: Vec<i32>,
    /// Replicas that are corrupt or in a failed log directory, on brokers that are up.
    offline: Vec<i32>,
    is_under_replicated: bool,
    is_under_min_isr: bool,
}

/// Reassignments are observed from one request to a later one, instead of making a request wait.
struct WatchedMoves {
    watch: Watch,
    started: Instant,
    /// The result of the previous observation.
    stalled: usize,
}

pub(super) fn summarize(caller: &mut Caller<'_>, has_quorum: bool) -> Result<PartitionSummary, ApiError> {
    // If the quorum fails just now, the next request reports that.
    let reassignments = has_quorum.then(|| caller.quick_client().reassignments().ok()).flatten();
    let survey = Survey::collect_metadata(caller.client, reassignments.unwrap_or_default())?;
    let unhealthy = caller.client.unhealthy_partitions(&survey)?;
    let problems = ProblemCounts::of(&unhealthy, count_stalled_moves(caller, &survey));
    let mut by_broker: BTreeMap<i32, (usize, usize)> = BTreeMap::new();
    for partition in survey.partitions.values() {
        for replica in &partition.replicas {
            let (leaders, replicas) = by_broker.entry(*replica).or_default();
            *leaders += usize::from(partition.leader == Some(*replica));
            *replicas += 1;
        }
    }
    let counts = PartitionCounts {
        topics: survey.partitions.keys().map(|(topic, _)| topic).collect::<BTreeSet<_>>().len(),
        partitions: survey.partitions.len(),
        without_leader: problems.without_leader,
        under_replicated: problems.under_replicated,
        under_min_isr: problems.under_min_isr,
        reassigning: survey.reassignments.len(),
    };
    let mut omissions = unchecked_min_isr(&unhealthy);
    if unhealthy.len() > UNHEALTHY_SHOWN {
        let message =
            format!("only the worst {UNHEALTHY_SHOWN} of {} partitions are listed", unhealthy.len());
        omissions.add(OmissionReason::Limit, message);
    }
    let unhealthy = unhealthy.into_iter().take(UNHEALTHY_SHOWN).map(Unhealthy::of).collect();
    Ok(PartitionSummary { counts, problems, unhealthy, by_broker, omissions })
}

fn count_stalled_moves(caller: &mut Caller<'_>, survey: &Survey) -> usize {
    if survey.reassignments.is_empty() {
        return 0;
    }
    let stalled = match caller.cache.get::<WatchedMoves>(MOVES_KEY) {
        Some(moves) if moves.started.elapsed() < WATCH_MAX => return moves.stalled,
        Some(moves) => {
            moves.watch.finish(caller.client, survey).values().filter(|it| **it == Progress::Stalled).count()
        }
        None => 0,
    };
    let moves = WatchedMoves { watch: Watch::start(caller.client, survey), started: Instant::now(), stalled };
    caller.cache.keep(MOVES_KEY, Arc::new(moves), MOVES_LIFETIME);
    stalled
}

impl Unhealthy {
    fn of(it: UnhealthyPartition) -> Self {
        Self {
            topic: it.topic,
            partition: it.partition.index,
            leader: it.partition.leader,
            replicas: it.partition.replicas,
            isr: it.partition.isr,
            offline: it.partition.offline,
            is_under_replicated: it.is_under_replicated,
            is_under_min_isr: it.is_under_min_isr,
        }
    }
}

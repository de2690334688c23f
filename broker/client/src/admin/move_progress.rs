//! Detects whether reassignments make progress. No API reports this, so their new replicas are sampled for a
//! few seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::balance::THROTTLED_REPLICAS;

use crate::Client;
use crate::admin::Retries;
use crate::admin::cluster::TopicPartition;
use crate::admin::survey::Survey;
use crate::error::ClientError;

/// Several rounds of a follower's fetch and its backoff. Only a move without progress takes this long.
pub const WATCH_MAX: Duration = Duration::from_secs(6);

/// From best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Progress {
    Copying,
    /// No progress, but a throttle or other partitions between the same brokers may explain that.
    Waiting,
    Stalled,
}

impl Progress {
    pub fn name(self) -> &'static str {
        match self {
            Self::Copying => "copying",
            Self::Waiting => "waiting",
            Self::Stalled => "stalled",
        }
    }
}

/// A first sample, for a caller that returns after [`WATCH_MAX`] instead of waiting.
pub struct Watch(Vec<Watched>);

impl Watch {
    pub fn start(client: &mut Client, survey: &Survey) -> Self {
        let mut watched = new_replicas(survey, &throttled_topics(client, survey));
        sample(client, survey, &mut watched);
        Self(watched)
    }

    /// Returns the progress since the start, of the reassignments that are still in `survey`.
    pub fn finish(&self, client: &mut Client, survey: &Survey) -> BTreeMap<TopicPartition, Progress> {
        let mut watched = self.0.clone();
        watched.retain(|it| survey.reassignments.contains_key(&it.topic_partition));
        sample(client, survey, &mut watched);
        classify(&watched)
    }
}

/// A new replica that is not in the ISR.
#[derive(Clone, Debug)]
struct Watched {
    topic_partition: TopicPartition,
    broker: i32,
    leader: Option<i32>,
    is_throttled: bool,
    /// The highest log end offset seen. A replica that starts over again and again gains nothing.
    end_offset: Option<i64>,
    has_advanced: bool,
}

/// Returns the progress of each reassigned partition that has a new replica outside the ISR.
pub fn watch(
    client: &mut Client,
    survey: &Survey,
) -> Result<BTreeMap<TopicPartition, Progress>, ClientError> {
    let mut watched = new_replicas(survey, &throttled_topics(client, survey));
    let mut retries = Retries::new(WATCH_MAX);
    loop {
        sample(client, survey, &mut watched);
        if watched.iter().all(|it| it.has_advanced) || !retries.wait() {
            return Ok(classify(&watched));
        }
        let in_progress = client.retry(Client::reassignments)?;
        for it in watched.iter_mut().filter(|it| !in_progress.contains_key(&it.topic_partition)) {
            it.has_advanced = true;
        }
    }
}

fn throttled_topics(client: &mut Client, survey: &Survey) -> BTreeSet<String> {
    let topics: BTreeSet<&String> = survey.reassignments.keys().map(|(topic, _)| topic).collect();
    let mut throttled = BTreeSet::new();
    for setting in THROTTLED_REPLICAS.into_iter().filter(|_| !topics.is_empty()) {
        // Without permission to describe configs, no topic is treated as throttled.
        let values = client.topic_setting(setting, topics.iter().copied().cloned()).unwrap_or_default();
        throttled.extend(values.into_iter().filter(|(_, value)| !value.is_empty()).map(|(topic, _)| topic));
    }
    throttled
}

fn new_replicas(survey: &Survey, throttled: &BTreeSet<String>) -> Vec<Watched> {
    let mut watched = Vec::new();
    for (topic_partition, reassignment) in &survey.reassignments {
        let Some(partition) = survey.partitions.get(topic_partition) else { continue };
        watched.extend(reassignment.adding.iter().filter(|id| !partition.isr.contains(id)).map(|id| {
            Watched {
                topic_partition: topic_partition.clone(),
                broker: *id,
                leader: partition.leader,
                is_throttled: throttled.contains(&topic_partition.0),
                end_offset: None,
                has_advanced: false,
            }
        }));
    }
    watched
}

fn sample(client: &mut Client, survey: &Survey, watched: &mut [Watched]) {
    // Skip brokers that did not respond to the survey, because each sample would wait for a timeout.
    for broker in survey.brokers.iter().filter(|it| !it.node.is_fenced && it.trouble.is_none()) {
        let needs_sample = |it: &Watched| it.broker == broker.node.id && !it.has_advanced;
        let topic_partitions: Vec<TopicPartition> =
            watched.iter().filter(|it| needs_sample(it)).map(|it| it.topic_partition.clone()).collect();
        if topic_partitions.is_empty() {
            continue;
        }
        let ends = client.log_end_offsets(broker.node.id, &topic_partitions).unwrap_or_default();
        for it in watched.iter_mut().filter(|it| needs_sample(it)) {
            let Some(end_offset) = ends.get(&it.topic_partition).copied() else { continue };
            it.has_advanced = it.end_offset.is_some_and(|before| end_offset > before);
            it.end_offset = it.end_offset.max(Some(end_offset));
        }
    }
}

fn classify(watched: &[Watched]) -> BTreeMap<TopicPartition, Progress> {
    let busy: BTreeSet<_> =
        watched.iter().filter(|it| it.has_advanced).map(|it| (it.leader, it.broker)).collect();
    let mut classified = BTreeMap::new();
    for it in watched {
        let progress = if it.has_advanced {
            Progress::Copying
        } else if it.end_offset.is_some() && (it.is_throttled || busy.contains(&(it.leader, it.broker))) {
            Progress::Waiting
        } else {
            Progress::Stalled
        };
        let worst = classified.entry(it.topic_partition.clone()).or_insert(progress);
        *worst = progress.max(*worst);
    }
    classified
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn move_without_progress_is_stalled_unless_something_explains_it() {
        let replica = |index, broker, has_advanced| Watched {
            topic_partition: ("orders".to_owned(), index),
            broker,
            leader: Some(1),
            is_throttled: false,
            end_offset: Some(15),
            has_advanced,
        };
        let check = |watched: &[Watched], expected: &[Progress]| {
            assert_eq!(classify(watched).into_values().collect::<Vec<_>>(), expected, "{watched:?}");
        };
        check(&[replica(0, 2, false)], &[Progress::Stalled]);
        check(&[replica(0, 2, true), replica(0, 3, false)], &[Progress::Stalled]);
        check(&[replica(0, 2, true), replica(1, 2, false)], &[Progress::Copying, Progress::Waiting]);
        let throttled = || Watched { is_throttled: true, ..replica(0, 2, false) };
        check(&[throttled()], &[Progress::Waiting]);
        check(&[Watched { end_offset: None, ..throttled() }], &[Progress::Stalled]);
    }
}

//! Measures the lag of groups. A partition is queried once, however many groups read it.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::{Isolation, Topic};
use client::lag::{GroupLag, PartitionLag};
use client::omissions::OmissionReason;
use cluster::access::Operation;

use super::ages;
use crate::brokers::{Brokers, Log};
use crate::error::ApiError;

/// Whether to measure the lag in seconds, which reads records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ages {
    Measure,
    Skip,
}

/// Fills in the log offsets and the lag of the groups' partitions.
pub(crate) fn measure(
    brokers: &mut Brokers<'_, '_>,
    groups: Vec<&mut GroupLag>,
    ages: Ages,
) -> Result<(), ApiError> {
    let (topics, unreadable) = topics(brokers, &groups.iter().flat_map(|it| it.topics()).collect())?;
    let mut by_log: BTreeMap<(&str, i32), Vec<&mut PartitionLag>> = BTreeMap::new();
    for group in groups {
        group.complete(&topics);
        for partition in &mut group.partitions {
            let Some(topic) = topics.get(&partition.topic) else { continue };
            by_log.entry((&topic.name, partition.partition)).or_default().push(partition);
        }
    }
    let logs: Vec<Log<'_>> = by_log.keys().map(|(name, index)| (&topics[*name], *index)).collect();
    let ranges = brokers.ranges(&logs, Isolation::ReadUncommitted);
    let mut lagging = Vec::new();
    for ((log, range), mut partitions) in logs.into_iter().zip(ranges).zip(by_log.into_values()) {
        let Some(range) = range else { continue };
        partitions.iter_mut().for_each(|it| it.measure(&range));
        if ages == Ages::Skip || partitions.iter().all(|it| it.first_unread().is_none()) {
            continue;
        }
        if unreadable.contains(&log.0.name) {
            let why = format!("the lag in seconds requires permission to read topic {}", log.0.name);
            brokers.omit(OmissionReason::Denied, why);
        } else {
            lagging.push((log, range.end, partitions));
        }
    }
    ages::measure(brokers, lagging);
    Ok(())
}

/// Returns the topics by name, and the names of those that the caller may not read.
fn topics(
    brokers: &mut Brokers<'_, '_>,
    names: &BTreeSet<&str>,
) -> Result<(BTreeMap<String, Topic>, BTreeSet<String>), ApiError> {
    let (mut topics, mut unreadable) = (BTreeMap::new(), BTreeSet::new());
    if names.is_empty() {
        return Ok((topics, unreadable));
    }
    for result in brokers.caller.client.retry(|client| client.topics_named(names.iter().copied()))? {
        match result {
            Ok((topic, operations)) => {
                unreadable.extend((!operations.allow(Operation::Read)).then(|| topic.name.clone()));
                topics.insert(topic.name.clone(), topic);
            }
            Err(error) => brokers.report(error),
        }
    }
    Ok((topics, unreadable))
}

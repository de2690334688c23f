//! Measures the lag of groups. A partition is queried once, however many groups read it.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::lag::records_behind;
use client::admin::transactions::now_ms;
use client::admin::{Isolation, Topic};
use cluster::access::Operation;

use super::ages::{self, NextRecord, Search};
use super::model::GroupPartition;
use super::snapshot::Snapshot;
use crate::brokers::{Brokers, Log};
use crate::error::ApiError;

/// Whether to measure the lag in seconds, which reads records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ages {
    Measure,
    Skip,
}

/// Fills in the log offsets and the lag of the groups' partitions.
pub(super) fn measure(
    brokers: &mut Brokers<'_, '_>,
    snapshots: &mut [Snapshot],
    ages: Ages,
) -> Result<(), ApiError> {
    let (topics, unreadable) = topics(brokers, snapshots)?;
    let mut by_log: BTreeMap<(&str, i32), Vec<&mut GroupPartition>> = BTreeMap::new();
    for partition in snapshots.iter_mut().flat_map(|it| &mut it.partitions) {
        if let Some(topic) = topics.get(&partition.topic) {
            by_log.entry((&topic.name, partition.partition)).or_default().push(partition);
        }
    }
    let logs: Vec<Log<'_>> = by_log.keys().map(|(name, index)| (&topics[*name], *index)).collect();
    let ranges = brokers.ranges(&logs, Isolation::ReadUncommitted);
    let (mut searches, mut searched) = (Vec::new(), Vec::new());
    for ((log, range), mut partitions) in logs.into_iter().zip(ranges).zip(by_log.into_values()) {
        let Some(range) = range else { continue };
        for it in &mut partitions {
            (it.start_offset, it.end_offset) = (Some(range.start), Some(range.end));
            // A share group's lag has come with its offsets.
            it.lag = it.lag.or_else(|| records_behind(it.committed_offset?, &range));
            it.lag_seconds = (it.lag.is_some() && first_unread(it).is_none()).then_some(0.0);
        }
        let offsets: BTreeSet<i64> = partitions.iter().filter_map(|it| first_unread(it)).collect();
        if ages == Ages::Skip || offsets.is_empty() {
            continue;
        }
        if unreadable.contains(&log.0.name) {
            brokers.omit(
                client::omissions::OmissionReason::Denied,
                format!("the lag in seconds requires permission to read topic {}", log.0.name),
            );
        } else {
            searches.push(Search::new(log, offsets, range.end));
            searched.push(partitions);
        }
    }
    ages::find(brokers, &mut searches);
    let now_ms = now_ms();
    for (search, partitions) in searches.iter().zip(searched) {
        for it in partitions {
            it.lag_seconds = match first_unread(it).and_then(|offset| search.result(offset)) {
                Some(NextRecord::None) => Some(0.0),
                // An age of 0 is reserved for a group that has consumed everything.
                Some(NextRecord::Timestamp(time_ms @ 0..)) => Some((now_ms - time_ms).max(1) as f64 / 1e3),
                Some(NextRecord::Timestamp(_)) | None => it.lag_seconds,
            };
        }
    }
    Ok(())
}

/// Returns the sum of the known lags, and whether any is unknown. An unknown lag is never shown as 0.
pub(super) fn total(partitions: &[GroupPartition]) -> (Option<i64>, bool) {
    let is_partial = partitions.iter().any(|it| it.lag.is_none() && !is_unused(it));
    let sum = partitions.iter().filter_map(|it| it.lag).fold(0, i64::saturating_add);
    ((sum > 0 || !(is_partial || partitions.is_empty())).then_some(sum), is_partial)
}

/// Like [`total`], for the highest lag in seconds.
pub(super) fn oldest(partitions: &[GroupPartition]) -> (Option<f64>, bool) {
    let is_partial = partitions.iter().any(|it| it.lag_seconds.is_none() && !is_unused(it));
    let age = partitions.iter().filter_map(|it| it.lag_seconds).fold(0.0, f64::max);
    ((age > 0.0 || !(is_partial || partitions.is_empty())).then_some(age), is_partial)
}

/// Consumers commit no offset for an empty partition.
fn is_unused(it: &GroupPartition) -> bool {
    it.committed_offset.is_none() && it.end_offset.is_some() && it.start_offset == it.end_offset
}

/// Retention may have deleted the record at the committed offset.
fn first_unread(it: &GroupPartition) -> Option<i64> {
    let first = it.committed_offset?.max(it.start_offset?);
    (first < it.end_offset? && it.lag != Some(0)).then_some(first)
}

/// Returns the groups' topics by name, and the names of those that the caller may not read.
fn topics(
    brokers: &mut Brokers<'_, '_>,
    snapshots: &[Snapshot],
) -> Result<(BTreeMap<String, Topic>, BTreeSet<String>), ApiError> {
    let names: BTreeSet<&str> =
        snapshots.iter().flat_map(|it| &it.partitions).map(|it| it.topic.as_str()).collect();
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_lag_makes_a_total_a_lower_bound_and_never_zero() {
        let known = |lag: i64| GroupPartition {
            committed_offset: Some(5),
            lag: Some(lag),
            lag_seconds: Some(lag as f64),
            ..Default::default()
        };
        let uncommitted =
            |end| GroupPartition { start_offset: Some(3), end_offset: Some(end), ..Default::default() };
        for (partitions, lag, seconds, is_partial) in [
            (vec![], None, None, false),
            (vec![known(2), known(5), uncommitted(3)], Some(7), Some(5.0), false),
            (vec![known(0), uncommitted(3)], Some(0), Some(0.0), false),
            (vec![known(2), uncommitted(4)], Some(2), Some(2.0), true),
            (vec![known(0), GroupPartition::default()], None, None, true),
        ] {
            assert_eq!((total(&partitions), oldest(&partitions)), ((lag, is_partial), (seconds, is_partial)));
        }
    }
}

//! Merges the generators' latency histograms, for the entire run and for each second.

use std::collections::BTreeMap;

use super::window_s;
use crate::latency::{self, Histogram};
use crate::result::{Latencies, Percentiles, RunResult, Second};
use crate::share::SecondHistograms;

/// Returns `None` if any generator has no latencies.
pub(super) fn total(parts: &[RunResult]) -> Result<Option<Latencies>, String> {
    let all: Vec<&Latencies> =
        parts.iter().map(|it| it.latency.as_ref()).collect::<Option<_>>().unwrap_or_default();
    let end_to_end = percentiles(all.iter().filter_map(|it| it.end_to_end.as_ref()))?;
    Ok(percentiles(all.iter().map(|it| &it.ack))?.map(|ack| Latencies { ack, end_to_end }))
}

pub(super) fn percentiles<'a>(
    all: impl Iterator<Item = &'a Percentiles>,
) -> Result<Option<Percentiles>, String> {
    let mut all = all.peekable();
    if all.peek().is_none() {
        return Ok(None);
    }
    Ok(Some(latency::percentiles(&sum(all.filter(|it| it.count > 0).map(|it| &it.histogram))?)))
}

/// Only shares have a histogram for each second. Other runs get the highest of their percentiles, which is an
/// upper bound.
pub(super) fn seconds(parts: &[RunResult]) -> Result<Vec<Second>, String> {
    let mut by_time: BTreeMap<i64, (Second, Vec<&SecondHistograms>)> = BTreeMap::new();
    for part in parts {
        let start_s = window_s(part, &parts[0]).start;
        for (at, second) in part.seconds.iter().enumerate() {
            let (merged, histograms) = by_time.entry((start_s + second.at_s).round() as i64).or_default();
            add(merged, second);
            histograms.extend(part.share.as_ref().and_then(|share| share.seconds.get(at)));
        }
    }
    let mut seconds = Vec::new();
    for (at, (mut second, histograms)) in by_time {
        second.at_s = at as f64;
        if !histograms.is_empty() {
            let us = |it: Histogram| [0.5, 0.99].map(|at| latency::microseconds(it.value_at_quantile(at)));
            [second.ack_p50_us, second.ack_p99_us] = us(sum(histograms.iter().map(|it| &it.ack))?);
            [second.end_to_end_p50_us, second.end_to_end_p99_us] =
                us(sum(histograms.iter().map(|it| &it.end_to_end))?);
        }
        seconds.push(second);
    }
    Ok(seconds)
}

fn add(into: &mut Second, other: &Second) {
    into.sent += other.sent;
    into.acked += other.acked;
    into.delivered += other.delivered;
    into.ack_p50_us = into.ack_p50_us.max(other.ack_p50_us);
    into.ack_p99_us = into.ack_p99_us.max(other.ack_p99_us);
    into.ack_max_us = into.ack_max_us.max(other.ack_max_us);
    into.end_to_end_p50_us = into.end_to_end_p50_us.max(other.end_to_end_p50_us);
    into.end_to_end_p99_us = into.end_to_end_p99_us.max(other.end_to_end_p99_us);
    into.end_to_end_max_us = into.end_to_end_max_us.max(other.end_to_end_max_us);
    into.lag_max_us = into.lag_max_us.max(other.lag_max_us);
}

fn sum<'a>(encoded: impl Iterator<Item = &'a String>) -> Result<Histogram, String> {
    let mut sum = latency::histogram();
    for text in encoded {
        sum.add(latency::decode(text)?)
            .map_err(|error| format!("its histogram cannot be merged: {error}"))?;
    }
    Ok(sum)
}

//! The medians in the result files, for scripts.

use serde_json::{Value, json};

use super::{ACKED, BUSY, Findings, METRICS, P99, Point};
use crate::caveat::Caveat;

/// An entry of `points` in `partitions.json`.
pub(super) fn of_partitions(point: &Point<'_>) -> Value {
    let mut entry = json!({
        "target": point.target,
        "partitions": point.count.value(),
        "pace": point.pace,
        "runs": point.samples.len(),
        "counted": point.counted().count(),
        "late": point.runs_with(Caveat::LateGenerator),
    });
    for (name, metric) in METRICS {
        entry[name] = json!(point.figure(metric));
    }
    entry
}

/// An entry of `points` in `cores.json`.
pub(super) fn of_cores(findings: &Findings, peak: &Point<'_>, paced: &Point<'_>) -> Value {
    json!({
        "target": peak.target,
        "cores": peak.count.value(),
        "runs": peak.samples.len() + paced.samples.len(),
        "counted": peak.counted().count() + paced.counted().count(),
        "peak_per_s": peak.figure(ACKED),
        "efficiency": findings.efficiency(peak),
        "broker_busy": peak.figure(BUSY),
        "saturated": peak.runs_with(Caveat::SaturatedGenerator),
        "undelivered": peak.undelivered(),
        "rate": paced.rate(),
        "acked_per_s": paced.figure(ACKED),
        "ack_p99_us": paced.figure(P99),
        "late": paced.runs_with(Caveat::LateGenerator),
    })
}

//! Decides whether a run is valid, and builds its result.

use std::collections::BTreeMap;

use super::plan::Plan;
use super::tally::{Counts, Interval, Measured};
use super::{Client, Options};
use crate::accounts::Verdict;
use crate::clock::{self, CpuTime, NS_PER_MS};
use crate::latency::{self, Histogram};
use crate::machine::Busy;
use crate::result::{Accounts, FORMAT, Generator, Latencies, Outcome, PartitionAccounts, RunResult, Second};

/// A higher p99 generator lag invalidates the run, unless it is a small share of the measured latency.
const LAG_P99_MAX_NS: u64 = NS_PER_MS as u64;
/// A single stall of the load generator is tolerated up to this length.
const LAG_MAX_NS: u64 = 100 * NS_PER_MS as u64;
/// The load generator may cause up to one part in this many of a measured latency.
const OWN_SHARE: u64 = 10;

/// Everything that was measured in a run.
#[derive(Debug)]
pub(super) struct Findings {
    pub(super) began_ms: i64,
    pub(super) measured_ns: i64,
    pub(super) is_cold: Option<bool>,
    pub(super) totals: Counts,
    pub(super) measured: Measured,
    /// Records that were rejected, never acknowledged, or never sent.
    pub(super) failed: u64,
    /// The failed records that the load generator did not send in time.
    pub(super) unsent: u64,
    pub(super) retried: u64,
    /// The nice value of the sender threads.
    pub(super) nice: i32,
    pub(super) refusal: Option<String>,
    pub(super) incomplete: Option<String>,
    /// Consumers reached the end of every partition.
    pub(super) is_read: bool,
    /// Partitions in which retention deleted unread records, counted per consumer.
    pub(super) overtaken: usize,
    pub(super) verdicts: BTreeMap<u32, Verdict>,
    pub(super) total: Interval,
    pub(super) seconds: Vec<Second>,
    /// Seconds in which the readers were saturated.
    pub(super) overrun_s: u64,
    pub(super) cpu: CpuTime,
    pub(super) all_cpus: Option<Busy>,
}

pub(super) fn result(plan: &Plan, options: &Options, findings: Findings) -> RunResult {
    let records = accounts(plan, &findings);
    let faults = faults(plan, &findings, &records);
    // Records that were due at the very end and not sent appear in `faults`, but only mean that the generator
    // was late.
    let is_sound = faults.len() == usize::from(findings.unsent > 0) && findings.incomplete.is_none();
    let outcome = judge(plan, &findings, faults);
    let is_only_late = is_sound && outcome != Outcome::Valid;
    let has_latency = records.lost == 0 && records.corrupted == 0;
    let consumes = plan.workload.consume.consumers > 0;
    let latency = has_latency.then(|| Latencies {
        ack: latency::percentiles(&findings.total.ack),
        end_to_end: consumes.then(|| latency::percentiles(&findings.total.end_to_end)),
    });
    let is_scheduled = plan.workload.produce.rate.is_some();
    let handled = findings.measured.acked + findings.measured.delivered;
    let cpu = findings.cpu;
    let mut target = options.target.clone();
    target.bootstrap.clone_from(&plan.bootstrap);
    RunResult {
        format: FORMAT,
        harness: env!("CARGO_PKG_VERSION").to_owned(),
        command: options.command.clone(),
        began_ms: findings.began_ms,
        outcome,
        target,
        workload: plan.workload.clone(),
        machine: serde_json::Value::Null,
        records,
        latency,
        seconds: findings.seconds,
        generator: Generator {
            client: client_name(plan.client),
            threads: plan.sender_threads + plan.reader_threads,
            user_s: cpu.user_s,
            system_s: cpu.system_s,
            records_per_cpu_s: if cpu.total_s() > 0.0 { handled as f64 / cpu.total_s() } else { 0.0 },
            lag: is_scheduled.then(|| latency::percentiles(&findings.total.lag)),
            reading_lag: (consumes && plan.client == Client::Own)
                .then(|| latency::percentiles(&findings.total.reading_lag)),
            overrun_s: findings.overrun_s,
            nice: findings.nice,
            is_only_late,
        },
        all_cpus: findings.all_cpus,
        broker: None,
    }
}

fn client_name(client: Client) -> String {
    match client {
        #[cfg(feature = "librdkafka")]
        Client::Librdkafka => super::librdkafka::name(),
        _ => "millstream-bench".to_owned(),
    }
}

fn accounts(plan: &Plan, findings: &Findings) -> Accounts {
    let sum = |of: fn(&Verdict) -> u64| findings.verdicts.values().map(of).sum::<u64>();
    let seconds = clock::seconds(findings.measured_ns);
    let per_s = |count: u64| if seconds > 0.0 { count as f64 / seconds } else { 0.0 };
    let measured = &findings.measured;
    let by_partition = findings.verdicts.iter().map(|(slot, verdict)| PartitionAccounts {
        topic: plan.topics.name(*slot).to_owned(),
        partition: plan.topics.partition(*slot),
        lost: verdict.lost,
        duplicated: verdict.duplicated,
        reordered: verdict.reordered,
        corrupted: verdict.corrupted,
    });
    Accounts {
        sent: findings.totals.sent,
        acked: findings.totals.acked,
        failed: findings.failed,
        retried: findings.retried,
        delivered: findings.totals.delivered,
        lost: sum(|verdict| verdict.lost),
        duplicated: sum(|verdict| verdict.duplicated),
        reordered: sum(|verdict| verdict.reordered),
        corrupted: sum(|verdict| verdict.corrupted),
        acked_per_s: per_s(measured.acked),
        acked_mib_per_s: per_s(measured.acked_bytes) / f64::from(1 << 20),
        delivered_per_s: per_s(measured.delivered),
        measured_acked: measured.acked,
        measured_acked_bytes: measured.acked_bytes,
        measured_delivered: measured.delivered,
        is_cold: findings.is_cold,
        by_partition: by_partition.collect(),
    }
}

/// Describes each kind of record fault that invalidates the run.
fn faults(plan: &Plan, findings: &Findings, records: &Accounts) -> Vec<String> {
    let refusal = || findings.refusal.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
    let faults = [
        (records.lost > 0).then(|| format!("{} records were acknowledged and are lost", records.lost)),
        (records.corrupted > 0).then(|| format!("{} records were corrupt when consumed", records.corrupted)),
        (plan.workload.produce.idempotent && records.reordered > 0).then(|| {
            format!("{} records were reordered although the producers are idempotent", records.reordered)
        }),
        (findings.unsent > 0)
            .then(|| format!("the load generator failed to send {} scheduled records in time", findings.unsent)),
        (records.failed > findings.unsent).then(|| {
            let failed = records.failed - findings.unsent;
            format!("{failed} records were rejected or not acknowledged in time{}", refusal())
        }),
        (!findings.is_read).then(|| {
            let limit = plan.drain.as_secs();
            format!("consumers did not reach the end offsets within {limit} s after the load stopped{}", refusal())
        }),
        (records.measured_acked == 0).then(|| "nothing was acknowledged".to_owned()),
        (findings.overtaken > 0).then(|| {
            format!(
                "records of {} partitions were deleted before consumers had read them",
                findings.overtaken
            )
        }),
    ];
    faults.into_iter().flatten().collect()
}

fn judge(plan: &Plan, findings: &Findings, faults: Vec<String>) -> Outcome {
    if let Some(why) = &findings.incomplete {
        return Outcome::Incomplete { why: why.clone() };
    }
    // Without a schedule the generator cannot lag; such a run measures the generator and the broker together.
    let own = if plan.workload.produce.rate.is_some() {
        own_faults(&findings.total, findings.overrun_s, findings.seconds.len() as u64)
    } else {
        Vec::new()
    };
    let why: Vec<String> = faults.into_iter().chain(own).collect();
    if why.is_empty() { Outcome::Valid } else { Outcome::Invalid { why: why.join("; ") } }
}

/// Describes the ways in which the load generator itself was too slow.
fn own_faults(total: &Interval, overrun_s: u64, all_s: u64) -> Vec<String> {
    let Interval { ack, end_to_end, lag, reading_lag, .. } = total;
    let faults = [
        fell_behind(lag, ack).map(|(own, whole)| match own {
            Own::Usual => format!("the load generator fell behind its schedule: {whole} for acknowledgements"),
            Own::Worst => format!("the load generator stalled for {whole}"),
        }),
        fell_behind(reading_lag, end_to_end).map(|(own, whole)| match own {
            Own::Usual => format!("the load generator fell behind in reading: {whole} end to end"),
            Own::Worst => format!("the load generator stopped reading for {whole}"),
        }),
        (overrun_s * OWN_SHARE > all_s).then(|| {
            format!("the load generator's readers were saturated in {overrun_s} of {all_s} seconds")
        }),
    ];
    faults.into_iter().flatten().collect()
}

/// Which statistic of the generator's lag is too high.
enum Own {
    Usual,
    Worst,
}

/// Checks whether the generator's lag is large enough to distort `latency`, and describes it if so.
fn fell_behind(lag: &Histogram, whole: &Histogram) -> Option<(Own, String)> {
    let (lag_p99, whole_p99) = (lag.value_at_quantile(0.99), whole.value_at_quantile(0.99));
    let told = |ns: u64| clock::in_words(ns as i64);
    if lag_p99 > LAG_P99_MAX_NS && lag_p99 > whole_p99 / OWN_SHARE {
        let compared = format!("its p99 lag is {}, against a p99 latency of {}", told(lag_p99), told(whole_p99));
        return Some((Own::Usual, compared));
    }
    let is_worst = lag.max() > LAG_MAX_NS && lag.max() > whole.max() / 2;
    is_worst.then(|| (Own::Worst, format!("{}, against a maximum latency of {}", told(lag.max()), told(whole.max()))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(values_ms: &[(i64, usize)]) -> Histogram {
        let mut histogram = latency::histogram();
        for (ms, count) in values_ms {
            (0..*count).for_each(|_| latency::record(&mut histogram, ms * NS_PER_MS));
        }
        histogram
    }

    #[test]
    fn a_generator_that_is_late_by_itself_is_not_believed() {
        assert!(fell_behind(&of(&[(0, 1_000)]), &of(&[(1, 1_000)])).is_none());
        assert!(fell_behind(&of(&[(5, 1_000)]), &of(&[(6, 1_000)])).is_some());
        // The generator lags, but the broker's latency dominates.
        assert!(fell_behind(&of(&[(5, 1_000)]), &of(&[(500, 1_000)])).is_none());
        // A short stall is tolerated.
        assert!(fell_behind(&of(&[(0, 10_000), (50, 1)]), &of(&[(1, 10_000)])).is_none());
        // This stall accounts for the maximum latency.
        assert!(fell_behind(&of(&[(0, 10_000), (400, 1)]), &of(&[(1, 9_999), (401, 1)])).is_some());
        assert!(fell_behind(&of(&[(0, 10_000), (200, 1)]), &of(&[(1, 9_999), (1_000, 1)])).is_none());
    }
    #[test]
    fn a_generator_that_reads_too_slowly_is_not_believed() {
        let of = |own: &[(i64, usize)], end_to_end: &[(i64, usize)]| Interval {
            reading_lag: of(own),
            end_to_end: of(end_to_end),
            ..Interval::new()
        };
        let quick = of(&[(0, 1_000)], &[(1, 1_000)]);
        assert_eq!(own_faults(&quick, 3, 30), [""; 0]);
        // A backlog after a broker stall is not the generator's fault.
        assert_eq!(own_faults(&of(&[(0, 980), (90, 20)], &[(0, 980), (2_000, 20)]), 1, 30), [""; 0]);
        let [why] = &own_faults(&of(&[(4, 1_000)], &[(8, 1_000)]), 0, 30)[..] else { panic!("one fault") };
        assert!(why.contains("fell behind in reading"), "{why}");
        let [why] = &own_faults(&quick, 4, 30)[..] else { panic!("one fault") };
        assert!(why.contains("saturated in 4 of 30 seconds"), "{why}");
    }
}

//! Decides whether a run is valid, and builds its result.

use std::collections::BTreeMap;

use super::plan::Plan;
use super::reader::ReaderReport;
use super::sender::SenderReport;
use super::tally::{Counts, Interval, Side, WindowCounts};
use super::{Client, Options};
use crate::accounts::{PartitionFaults, RecordSet};
use crate::clock::{self, CpuTime, NS_PER_MS};
use crate::latency::{self, Histogram};
use crate::machine::CpuUtilization;
use crate::result::{
    ClusterFacts, FORMAT, Generator, Latencies, Outcome, PartitionCounts, RecordCounts, RunResult, Second,
    Traffic,
};
use crate::share::Share;

/// A higher p99 generator lag invalidates the run, unless it is a small share of the measured latency.
const LAG_P99_MAX_NS: u64 = NS_PER_MS as u64;
/// A single stall of the load generator is tolerated up to this length.
const LAG_MAX_NS: u64 = 100 * NS_PER_MS as u64;
/// The load generator may cause up to one part in this many of a measured latency.
const LAG_SHARE_DIVISOR: u64 = 10;

/// Everything that was measured in a run.
#[derive(Debug, Default)]
pub(super) struct Measurements {
    pub(super) began_ms: i64,
    pub(super) measured_ns: i64,
    pub(super) acknowledged: RecordSet,
    /// Whether the page cache was dropped; `None` if the workload did not request that.
    pub(super) is_cold: Option<bool>,
    pub(super) totals: Counts,
    pub(super) share: Option<Share>,
    pub(super) traffic: Option<Traffic>,
    pub(super) measured: WindowCounts,
    /// Records that were rejected, never acknowledged, or never sent.
    pub(super) failed: u64,
    /// The failed records that the load generator did not send in time.
    pub(super) unsent: u64,
    pub(super) retried: u64,
    /// The nice value of the sender threads.
    pub(super) nice: i32,
    /// The time that the busiest sender thread spent waiting in the measurement window.
    pub(super) sender_idle_ns: Option<i64>,
    pub(super) first_error: Option<String>,
    pub(super) incomplete: Option<String>,
    /// Consumers reached the end of every partition.
    pub(super) is_read: bool,
    /// Partitions in which retention deleted unread records, counted per consumer.
    pub(super) overtaken: usize,
    /// Extra copies of records in the log, according to the reader that found the most.
    pub(super) stored_duplicates: u64,
    pub(super) verdicts: BTreeMap<u32, PartitionFaults>,
    pub(super) total: Interval,
    pub(super) seconds: Vec<Second>,
    /// Seconds in which the readers were saturated.
    pub(super) overrun_s: u64,
    pub(super) cpu: CpuTime,
    pub(super) all_cpus: Option<CpuUtilization>,
    pub(super) isr_min: Option<u32>,
}

impl Measurements {
    pub(super) fn add_sender(&mut self, report: &SenderReport) {
        self.totals += report.totals;
        self.measured.acked += report.measured.acked;
        self.measured.acked_bytes += report.measured.acked_bytes;
        self.failed += report.rejected + report.unacknowledged + report.unsent;
        self.unsent += report.unsent;
        self.retried += report.retried;
        self.nice = report.nice;
        self.sender_idle_ns = self.sender_idle_ns.into_iter().chain(report.idle_ns).min();
        self.traffic = Some(self.traffic.unwrap_or_default().merge(report.traffic));
        for (stream, numbers) in &report.acknowledged {
            self.acknowledged.add(*stream, numbers);
        }
    }

    pub(super) fn add_reader(&mut self, report: &ReaderReport) {
        self.totals += report.totals;
        self.measured.delivered += report.measured.delivered;
        if report.measured.fetch_throttled_ms > 0 {
            self.traffic.get_or_insert_default().throttled_ms += report.measured.fetch_throttled_ms;
        }
    }
}

pub(super) fn result(plan: &Plan, options: &Options, run: Measurements) -> RunResult {
    let records = accounts(plan, &run);
    let faults = faults(plan, &run, &records);
    // Records that were due at the very end and not sent appear in `faults`, but only mean that the generator
    // was late.
    let has_no_other_faults = faults.len() == usize::from(run.unsent > 0) && run.incomplete.is_none();
    let outcome = validate(plan, &run, faults);
    let is_only_late = has_no_other_faults && outcome != Outcome::Valid;
    let has_latency = plan.has_producers() && records.lost == 0 && records.corrupted == 0;
    let consumes = !plan.readers.is_empty();
    let latency = has_latency.then(|| Latencies {
        ack: latency::percentiles(&run.total.ack),
        end_to_end: (consumes && records.unread == 0).then(|| latency::percentiles(&run.total.end_to_end)),
    });
    let is_scheduled = plan.has_producers() && plan.workload.produce.rate.is_some();
    let handled = run.measured.acked + run.measured.delivered;
    let cpu = run.cpu;
    RunResult {
        format: FORMAT,
        harness: env!("CARGO_PKG_VERSION").to_owned(),
        command: options.command.clone(),
        session: None,
        began_ms: run.began_ms,
        outcome,
        target: plan.target.clone(),
        workload: plan.workload.clone(),
        machine: serde_json::Value::Null,
        records,
        latency,
        seconds: run.seconds,
        generator: Generator {
            client: client_name(plan.client),
            count: None,
            cpus: std::thread::available_parallelism().ok().map(|it| it.get() as u32),
            threads: plan.sender_threads + plan.readers.len() as u32,
            user_s: cpu.user_s,
            system_s: cpu.system_s,
            records_per_cpu_s: if cpu.total_s() > 0.0 { handled as f64 / cpu.total_s() } else { 0.0 },
            lag: is_scheduled.then(|| latency::percentiles(&run.total.lag)),
            reading_lag: (consumes && plan.has_producers() && plan.client == Client::Own)
                .then(|| latency::percentiles(&run.total.reading_lag)),
            overrun_s: run.overrun_s,
            nice: run.nice,
            is_only_late,
            sender_busy: run
                .sender_idle_ns
                .map(|idle_ns| 1.0 - idle_ns as f64 / run.measured_ns.max(1) as f64),
        },
        all_cpus: run.all_cpus,
        broker: None,
        traffic: run.traffic,
        cluster: plan.cluster.map(|it| ClusterFacts { isr_min: run.isr_min, ..it }),
        share: run.share,
        clock_error_us: None,
    }
}

fn client_name(client: Client) -> String {
    match client {
        #[cfg(feature = "librdkafka")]
        Client::Librdkafka => super::librdkafka::name(),
        _ => "millstream-bench".to_owned(),
    }
}

fn accounts(plan: &Plan, run: &Measurements) -> RecordCounts {
    let sum = |of: fn(&PartitionFaults) -> u64| run.verdicts.values().map(of).sum::<u64>();
    let seconds = clock::seconds(run.measured_ns);
    let per_s = |count: u64| if seconds > 0.0 { count as f64 / seconds } else { 0.0 };
    let measured = &run.measured;
    let faulty =
        run.verdicts.iter().filter(|(_, it)| it.lost + it.duplicated + it.reordered + it.corrupted > 0);
    let by_partition = faulty.map(|(slot, verdict)| PartitionCounts {
        topic: plan.topics.name(*slot).to_owned(),
        partition: plan.topics.partition(*slot),
        lost: verdict.lost,
        duplicated: verdict.duplicated,
        reordered: verdict.reordered,
        corrupted: verdict.corrupted,
    });
    RecordCounts {
        sent: run.totals.sent,
        acked: run.totals.acked,
        failed: run.failed,
        retried: run.retried,
        delivered: run.totals.delivered,
        lost: sum(|verdict| verdict.lost),
        unread: sum(|verdict| verdict.unread),
        duplicated: sum(|verdict| verdict.duplicated),
        reordered: sum(|verdict| verdict.reordered),
        corrupted: sum(|verdict| verdict.corrupted),
        acked_per_s: per_s(measured.acked),
        acked_mib_per_s: per_s(measured.acked_bytes) / f64::from(1 << 20),
        delivered_per_s: per_s(measured.delivered),
        measured_acked: measured.acked,
        measured_acked_bytes: measured.acked_bytes,
        measured_delivered: measured.delivered,
        is_cold: run.is_cold,
        by_partition: by_partition.collect(),
    }
}

/// Describes each kind of record fault that invalidates the run.
fn faults(plan: &Plan, run: &Measurements, records: &RecordCounts) -> Vec<String> {
    let first_error = || run.first_error.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
    let faults = [
        (records.lost > 0).then(|| format!("{} records were acknowledged and are lost", records.lost)),
        (records.corrupted > 0).then(|| format!("{} records were corrupt when consumed", records.corrupted)),
        (plan.workload.produce.idempotent && records.reordered > 0).then(|| {
            format!("{} records were reordered although the producers are idempotent", records.reordered)
        }),
        (plan.workload.produce.idempotent && run.stored_duplicates > 0).then(|| {
            format!("{} records were duplicated although the producers are idempotent", run.stored_duplicates)
        }),
        (run.unsent > 0)
            .then(|| format!("the load generator failed to send {} scheduled records in time", run.unsent)),
        (records.failed > run.unsent).then(|| {
            let failed = records.failed - run.unsent;
            format!("{failed} records were rejected or not acknowledged in time{}", first_error())
        }),
        (!run.is_read).then(|| {
            let limit = plan.drain.as_secs();
            format!(
                "consumers did not reach the end offsets within {limit} s after the load stopped{}",
                first_error()
            )
        }),
        (!plan.has_producers() && records.measured_delivered == 0)
            .then(|| "nothing was delivered".to_owned()),
        (plan.has_producers() && records.measured_acked == 0).then(|| "nothing was acknowledged".to_owned()),
        (run.overtaken > 0).then(|| {
            format!("records of {} partitions were deleted before consumers had read them", run.overtaken)
        }),
    ];
    faults.into_iter().flatten().collect()
}

fn validate(plan: &Plan, run: &Measurements, faults: Vec<String>) -> Outcome {
    if let Some(why) = &run.incomplete {
        return Outcome::Incomplete { why: why.clone() };
    }
    // Without a schedule the generator cannot lag; such a run measures the generator and the broker together.
    let own = if plan.has_producers() && plan.workload.produce.rate.is_some() {
        generator_faults(&run.total, run.overrun_s, run.seconds.len() as u64)
    } else {
        Vec::new()
    };
    let why: Vec<String> = faults.into_iter().chain(own).collect();
    if why.is_empty() { Outcome::Valid } else { Outcome::Invalid { why: why.join("; ") } }
}

/// Describes the ways in which the load generator itself was too slow.
fn generator_faults(total: &Interval, overrun_s: u64, all_s: u64) -> Vec<String> {
    let Interval { ack, end_to_end, lag, reading_lag, .. } = total;
    let faults = [
        fell_behind(Side::Sender, lag, ack),
        fell_behind(Side::Reader, reading_lag, end_to_end),
        (overrun_s * LAG_SHARE_DIVISOR > all_s).then(|| {
            format!("the load generator's readers were saturated in {overrun_s} of {all_s} seconds")
        }),
    ];
    faults.into_iter().flatten().collect()
}

/// Checks whether the generator's lag is large enough to distort `latency`, and describes it if so.
fn fell_behind(side: Side, lag: &Histogram, latency: &Histogram) -> Option<String> {
    let (behind, until, stalled) = match side {
        Side::Sender => ("fell behind its schedule", "for acknowledgements", "stalled"),
        Side::Reader => ("fell behind in reading", "end to end", "stopped reading"),
    };
    let (lag_p99, latency_p99) = (lag.value_at_quantile(0.99), latency.value_at_quantile(0.99));
    let duration = |ns: u64| clock::format_duration(ns as i64);
    if lag_p99 > LAG_P99_MAX_NS && lag_p99 > latency_p99 / LAG_SHARE_DIVISOR {
        let [lag, latency] = [lag_p99, latency_p99].map(duration);
        return Some(format!(
            "the load generator {behind}: its p99 lag is {lag}, against a p99 latency of {latency} {until}"
        ));
    }
    let is_worst = lag.max() > LAG_MAX_NS && lag.max() > latency.max() / 2;
    let [lag, latency] = [lag.max(), latency.max()].map(duration);
    is_worst
        .then(|| format!("the load generator {stalled} for {lag}, against a maximum latency of {latency}"))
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
    fn generator_lag_invalidates_the_run() {
        let fell_behind = |lag: &Histogram, latency: &Histogram| fell_behind(Side::Sender, lag, latency);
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
    fn reader_lag_invalidates_the_run() {
        let of = |own: &[(i64, usize)], end_to_end: &[(i64, usize)]| Interval {
            reading_lag: of(own),
            end_to_end: of(end_to_end),
            ..Interval::default()
        };
        let quick = of(&[(0, 1_000)], &[(1, 1_000)]);
        assert_eq!(generator_faults(&quick, 3, 30), [""; 0]);
        // A backlog after a broker stall is not the generator's fault.
        assert_eq!(generator_faults(&of(&[(0, 980), (90, 20)], &[(0, 980), (2_000, 20)]), 1, 30), [""; 0]);
        let [why] = &generator_faults(&of(&[(4, 1_000)], &[(8, 1_000)]), 0, 30)[..] else {
            panic!("one fault")
        };
        assert!(why.contains("fell behind in reading"), "{why}");
        let [why] = &generator_faults(&quick, 4, 30)[..] else { panic!("one fault") };
        assert!(why.contains("saturated in 4 of 30 seconds"), "{why}");
    }
}

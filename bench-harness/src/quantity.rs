//! The metrics by which runs are compared. All tables use these lists.

use crate::result::{BrokerCost, CostSource, RunResult};

/// One metric of a run. The commands without a workload file extract theirs from other results.
pub(crate) struct Quantity<Of = fn(&RunResult) -> Option<f64>> {
    pub(crate) name: &'static str,
    pub(crate) unit: &'static str,
    /// The CSV column name, which includes the unit.
    pub(crate) column: &'static str,
    /// `None` if neither direction is better.
    pub(crate) lower_is_better: Option<bool>,
    pub(crate) of: Of,
}

/// A metric in which neither direction counts as better.
pub(crate) const fn metric<Of>(
    name: &'static str,
    unit: &'static str,
    column: &'static str,
    of: Of,
) -> Quantity<Of> {
    Quantity { name, unit, column, lower_is_better: None, of }
}

const fn quantity(
    name: &'static str,
    unit: &'static str,
    column: &'static str,
    lower_is_better: Option<bool>,
    of: fn(&RunResult) -> Option<f64>,
) -> Quantity {
    Quantity { name, unit, column, lower_is_better, of }
}

const LOWER_IS_BETTER: Option<bool> = Some(true);
const HIGHER_IS_BETTER: Option<bool> = Some(false);
const MIB: f64 = 1_048_576.0;

/// The main metrics, in table order.
pub(crate) const QUANTITIES: &[Quantity] = &[
    quantity("acknowledged", "records/s", "acked_per_s", HIGHER_IS_BETTER, |r| Some(r.records.acked_per_s)),
    quantity("acknowledged", "MiB/s", "acked_mib_per_s", HIGHER_IS_BETTER, |r| {
        Some(r.records.acked_mib_per_s)
    }),
    quantity("delivered", "records/s", "delivered_per_s", HIGHER_IS_BETTER, |r| {
        (r.workload.consume.consumers > 0).then_some(r.records.delivered_per_s)
    }),
    quantity(
        "delivered until caught up",
        "records/s",
        "caught_up_per_s",
        HIGHER_IS_BETTER,
        RunResult::caught_up_per_s,
    ),
    quantity("ack p50", "µs", "ack_p50_us", LOWER_IS_BETTER, |r| Some(r.ack()?.p50_us)),
    quantity("ack p90", "µs", "ack_p90_us", LOWER_IS_BETTER, |r| Some(r.ack()?.p90_us)),
    quantity("ack p99", "µs", "ack_p99_us", LOWER_IS_BETTER, |r| Some(r.ack()?.p99_us)),
    quantity("ack p99.9", "µs", "ack_p99_9_us", LOWER_IS_BETTER, |r| Some(r.ack()?.p99_9_us)),
    quantity("ack p99.99", "µs", "ack_p99_99_us", LOWER_IS_BETTER, |r| Some(r.ack()?.p99_99_us)),
    quantity("ack max", "µs", "ack_max_us", LOWER_IS_BETTER, |r| Some(r.ack()?.max_us)),
    quantity("end to end p50", "µs", "end_to_end_p50_us", LOWER_IS_BETTER, |r| Some(r.end_to_end()?.p50_us)),
    quantity("end to end p99", "µs", "end_to_end_p99_us", LOWER_IS_BETTER, |r| Some(r.end_to_end()?.p99_us)),
    quantity("end to end p99.9", "µs", "end_to_end_p99_9_us", LOWER_IS_BETTER, |r| {
        Some(r.end_to_end()?.p99_9_us)
    }),
    quantity("end to end max", "µs", "end_to_end_max_us", LOWER_IS_BETTER, |r| Some(r.end_to_end()?.max_us)),
    quantity("broker CPU", "µs/record", "cpu_us_per_record", LOWER_IS_BETTER, |r| {
        r.cost().map(|it| it.cpu_us_per_record).filter(|_| r.workload.produce.producers > 0)
    }),
    quantity("broker CPU", "s/GiB", "cpu_s_per_gib", LOWER_IS_BETTER, |r| {
        r.cost().map(|it| it.cpu_s_per_gib).filter(|_| r.workload.produce.producers > 0)
    }),
    quantity("broker CPU, user", "s", "cpu_user_s", LOWER_IS_BETTER, |r| local_cost(r).map(|it| it.user_s)),
    quantity("broker CPU, system", "s", "cpu_system_s", LOWER_IS_BETTER, |r| {
        local_cost(r).map(|it| it.system_s)
    }),
    quantity("context switches", "per record", "context_switches_per_record", LOWER_IS_BETTER, |r| {
        let acked = r.records.measured_acked as f64;
        local_cost(r).filter(|_| acked > 0.0).map(|it| it.context_switches as f64 / acked)
    }),
    quantity("memory", "MiB", "resident_mib", LOWER_IS_BETTER, |r| {
        r.cost().map(|it| it.resident_bytes as f64 / MIB)
    }),
    quantity("peak memory", "MiB", "peak_resident_mib", LOWER_IS_BETTER, |r| {
        local_cost(r).map(|it| it.peak_resident_bytes as f64 / MIB)
    }),
    quantity("written by process", "bytes/byte acked", "write_amplification", LOWER_IS_BETTER, |r| {
        r.cost().and_then(|it| it.write_amplification)
    }),
    quantity("written to disk", "bytes/byte acked", "disk_write_amplification", LOWER_IS_BETTER, |r| {
        r.cost().and_then(|it| it.disk_write_amplification)
    }),
    quantity("start-up", "ms", "start_up_ms", LOWER_IS_BETTER, |r| {
        r.target.start_up_us.map(|us| us as f64 / 1e3)
    }),
    quantity("generator, for a second of its CPU", "records", "generator_records_per_cpu_s", None, |r| {
        Some(r.generator.records_per_cpu_s).filter(|rate| *rate > 0.0)
    }),
    quantity("all CPUs busy", "%", "all_cpus_busy_percent", None, |r| r.all_cpus.map(|it| it.busy * 100.0)),
    quantity("CPU time stolen", "%", "all_cpus_stolen_percent", None, |r| {
        r.all_cpus.map(|it| it.steal * 100.0)
    }),
];

/// Further metrics. In output that scripts read, they follow everything else, so add new ones at the end.
pub(crate) const DETAILS: &[Quantity] = &[
    quantity("batch size", "records", "records_per_batch", None, RunResult::records_per_batch),
    quantity("Produce", "requests/s", "requests_per_s", None, |r| {
        r.traffic.filter(|it| it.requests > 0).map(|it| it.requests as f64 / r.workload.duration_s)
    }),
    quantity("longest pause", "ms", "longest_pause_ms", LOWER_IS_BETTER, |r| {
        r.traffic.map(|it| it.longest_pause_ms).filter(|ms| *ms > 0.0)
    }),
    quantity("end to end clock error", "µs", "clock_error_us", None, |r| r.clock_error_us),
    quantity("memory with page cache", "MiB", "memory_with_page_cache_mib", LOWER_IS_BETTER, |r| {
        r.cost().and_then(|it| Some((it.resident_bytes + it.page_cache_bytes?) as f64 / MIB))
    }),
    quantity("read from disk", "bytes/byte acked", "disk_read_amplification", LOWER_IS_BETTER, |r| {
        r.disk_per_byte(|it| it.disk_read_bytes)
    }),
    quantity("write operations", "per MiB acked", "disk_writes_per_mib", LOWER_IS_BETTER, |r| {
        r.disk_per_byte(|it| it.disk_writes).map(|it| it * MIB)
    }),
    quantity("read operations", "per MiB acked", "disk_reads_per_mib", LOWER_IS_BETTER, |r| {
        r.disk_per_byte(|it| it.disk_reads).map(|it| it * MIB)
    }),
    quantity("metrics from", "brokers", "scraped_brokers", None, |r| {
        r.broker.as_ref()?.scraped_brokers.map(f64::from)
    }),
    quantity("metrics from", "cores", "scraped_cores", None, |r| r.broker.as_ref()?.cores.map(f64::from)),
    quantity("smallest ISR", "replicas", "isr_min", None, |r| r.cluster?.isr_min.map(f64::from)),
];

pub(crate) fn all() -> impl Iterator<Item = &'static Quantity> {
    QUANTITIES.iter().chain(DETAILS)
}

pub(crate) fn by_column(column: &str) -> Option<&'static Quantity> {
    all().find(|it| it.column == column)
}

/// The cost, if it has the figures that only `/proc` provides.
fn local_cost(result: &RunResult) -> Option<&BrokerCost> {
    result.cost().filter(|it| it.source == CostSource::Proc)
}

//! The result file: one JSON document per run. Field names include their units.
//!
//! Readers reject documents of another `format`. Adding an optional field does not change the format.

use serde::{Deserialize, Serialize};

pub(crate) use self::target::{Limit, TargetFacts};
use crate::machine::CpuUtilization;
use crate::share::Share;
use crate::workload::Workload;

mod target;

/// The version of a run's JSON file, whose field names include their units. `report` rejects any other.
pub(crate) const FORMAT: u32 = 1;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RunResult {
    pub(crate) format: u32,
    /// The version of `millstream-bench`.
    pub(crate) harness: String,
    pub(crate) command: Vec<String>,
    /// An ID that the runs of one comparison or sweep share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) session: Option<String>,
    /// The start time, in milliseconds since the Unix epoch.
    pub(crate) began_ms: i64,
    pub(crate) outcome: Outcome,
    pub(crate) target: TargetFacts,
    pub(crate) workload: Workload,
    pub(crate) machine: serde_json::Value,
    pub(crate) records: RecordCounts,
    /// `None` if records were lost or corrupt, because their latency is unknown.
    pub(crate) latency: Option<Latencies>,
    pub(crate) seconds: Vec<Second>,
    pub(crate) generator: Generator,
    /// The CPU utilization of the load generator's host in the measurement window; `None` if unavailable.
    pub(crate) all_cpus: Option<CpuUtilization>,
    /// `None` if the broker's process is on another host or unknown.
    pub(crate) broker: Option<BrokerCost>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) traffic: Option<Traffic>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cluster: Option<ClusterFacts>,
    /// This generator's part of a workload that several ran together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) share: Option<Share>,
    /// The bound on the error of end-to-end latency, if it was measured with the clocks of several hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) clock_error_us: Option<f64>,
}

/// The Produce requests of the measurement window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Traffic {
    pub(crate) requests: u64,
    pub(crate) batches: u64,
    pub(crate) records: u64,
    /// The sum of the throttle times in the Produce and Fetch responses.
    pub(crate) throttled_ms: u64,
    /// The longest time for which any partition had records waiting and no acknowledgement.
    pub(crate) longest_pause_ms: f64,
}

impl Traffic {
    /// Adds up the traffic of threads or generators that ran at the same time.
    pub(crate) fn merge(self, other: Self) -> Self {
        Self {
            requests: self.requests + other.requests,
            batches: self.batches + other.batches,
            records: self.records + other.records,
            throttled_ms: self.throttled_ms + other.throttled_ms,
            longest_pause_ms: self.longest_pause_ms.max(other.longest_pause_ms),
        }
    }
}

/// The cluster that a run found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterFacts {
    pub(crate) brokers: u32,
    /// The replication factor of the run's topics.
    pub(crate) replicas: u32,
    /// The smallest ISR of any of their partitions that was seen in the measurement window.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) isr_min: Option<u32>,
}

impl ClusterFacts {
    /// The smallest ISR, if it lacked a replica.
    pub(crate) fn shrunken_isr(self) -> Option<u32> {
        self.isr_min.filter(|isr| *isr < self.replicas)
    }
}

/// Whether the run is valid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub(crate) enum Outcome {
    Valid,
    /// For example, the load generator fell behind its schedule or records were lost.
    Invalid {
        why: String,
    },
    /// The run stopped early; the partial results are kept.
    Incomplete {
        why: String,
    },
}

/// Record counts for the entire run, including warm-up and backlog, with `sent = acked + failed`. Rates use
/// the separate `measured_*` counts of events within the measurement window.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RecordCounts {
    pub(crate) sent: u64,
    pub(crate) acked: u64,
    /// Records that were rejected or timed out, with no further retry.
    pub(crate) failed: u64,
    /// Records that were resent after a retriable error or a missing response.
    #[serde(default)]
    pub(crate) retried: u64,
    /// First deliveries, summed over all consumers.
    pub(crate) delivered: u64,
    pub(crate) lost: u64,
    /// Acknowledged records that a reader had not reached when the run ended, and that the log may hold.
    #[serde(default)]
    pub(crate) unread: u64,
    pub(crate) duplicated: u64,
    pub(crate) reordered: u64,
    pub(crate) corrupted: u64,
    /// Rates in the measurement window, which excludes the warm-up.
    pub(crate) acked_per_s: f64,
    pub(crate) acked_mib_per_s: f64,
    pub(crate) delivered_per_s: f64,
    /// Records acknowledged in the measurement window.
    #[serde(default)]
    pub(crate) measured_acked: u64,
    /// Key and value bytes acknowledged in the measurement window.
    #[serde(default)]
    pub(crate) measured_acked_bytes: u64,
    /// First deliveries in the measurement window.
    #[serde(default)]
    pub(crate) measured_delivered: u64,
    /// Whether the page cache was dropped before the consumers started; `None` if that was not requested.
    pub(crate) is_cold: Option<bool>,
    /// The partitions that had faults.
    #[serde(default)]
    pub(crate) by_partition: Vec<PartitionCounts>,
}

impl RunResult {
    /// `None` without a sample.
    pub(crate) fn ack(&self) -> Option<&Percentiles> {
        self.latency.as_ref().map(|latency| &latency.ack).filter(|it| it.count > 0)
    }

    pub(crate) fn end_to_end(&self) -> Option<&Percentiles> {
        self.latency.as_ref()?.end_to_end.as_ref().filter(|it| it.count > 0)
    }

    pub(crate) fn records_per_batch(&self) -> Option<f64> {
        self.traffic.filter(|it| it.batches > 0).map(|it| it.records as f64 / it.batches as f64)
    }

    /// The cost to compare. A sum that lacks a broker is left out, because it would look like a low cost.
    pub(crate) fn cost(&self) -> Option<&BrokerCost> {
        self.broker.as_ref().filter(|cost| cost.partial_count(self.cluster).is_none())
    }

    pub(crate) fn drop_end_to_end_latency(&mut self) {
        if let Some(latency) = &mut self.latency {
            latency.end_to_end = None;
        }
    }

    /// One of the disk's counters per acknowledged byte. Both cover the entire run.
    pub(crate) fn disk_per_byte(&self, counter: fn(&BrokerCost) -> Option<u64>) -> Option<f64> {
        let records = &self.records;
        let count = counter(self.cost()?).filter(|_| records.measured_acked_bytes > 0)?;
        let record_bytes = records.measured_acked_bytes as f64 / records.measured_acked as f64;
        Some(count as f64 / (records.acked as f64 * record_bytes))
    }

    /// The delivery rate until the consumers had caught up with the backlog; `None` without a backlog.
    pub(crate) fn caught_up_per_s(&self) -> Option<f64> {
        let consume = &self.workload.consume;
        let readers = u64::from(consume.subscribers());
        let before = self.records.acked.saturating_sub(self.records.measured_acked);
        let (mut available, mut delivered, mut seconds) = (readers * before, 0, 0);
        for second in &self.seconds {
            seconds += 1;
            delivered += second.delivered;
            // Records produced in the current second count as in flight, not as backlog.
            if delivered >= available {
                break;
            }
            available += readers * second.acked;
        }
        (consume.backlog_records > 0 && seconds > 0).then(|| delivered as f64 / f64::from(seconds))
    }

    /// Explains reordered records if the likely cause is known: without idempotence, a retried record ends up
    /// behind those that were in flight with it. Kafka's own producer behaves the same.
    pub(crate) fn why_reordered(&self) -> &'static str {
        let produce = &self.workload.produce;
        let may_overtake = !produce.idempotent && produce.in_flight > 1 && self.records.retried > 0;
        if self.records.reordered > 0 && may_overtake {
            " (retries were overtaken by later requests in flight, as expected of producers that are not \
             idempotent)"
        } else {
            ""
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PartitionCounts {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) lost: u64,
    pub(crate) duplicated: u64,
    pub(crate) reordered: u64,
    pub(crate) corrupted: u64,
}

/// Latencies, measured from each record's scheduled send time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Latencies {
    pub(crate) ack: Percentiles,
    /// `None` without consumers, and with unread records, which would have been the slowest.
    pub(crate) end_to_end: Option<Percentiles>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Percentiles {
    pub(crate) count: u64,
    pub(crate) min_us: f64,
    pub(crate) mean_us: f64,
    pub(crate) p50_us: f64,
    pub(crate) p90_us: f64,
    pub(crate) p99_us: f64,
    pub(crate) p99_9_us: f64,
    pub(crate) p99_99_us: f64,
    pub(crate) max_us: f64,
    /// The full HdrHistogram in nanoseconds: compressed V2 format in base64, as in an .hlog file.
    pub(crate) histogram: String,
}

/// The statistics of one second of the measurement window.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Second {
    pub(crate) at_s: f64,
    pub(crate) sent: u64,
    pub(crate) acked: u64,
    pub(crate) delivered: u64,
    pub(crate) ack_p50_us: f64,
    pub(crate) ack_p99_us: f64,
    pub(crate) ack_max_us: f64,
    pub(crate) end_to_end_p50_us: f64,
    pub(crate) end_to_end_p99_us: f64,
    pub(crate) end_to_end_max_us: f64,
    /// The load generator's maximum lag.
    pub(crate) lag_max_us: f64,
}

/// The load generator's CPU usage and lag.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Generator {
    pub(crate) client: String,
    pub(crate) threads: u32,
    pub(crate) user_s: f64,
    pub(crate) system_s: f64,
    pub(crate) records_per_cpu_s: f64,
    /// The delay from a record's scheduled send time until it was submitted to the client.
    pub(crate) lag: Option<Percentiles>,
    /// An upper bound on the delay that consumers added, by fetching late and by reading responses late.
    pub(crate) reading_lag: Option<Percentiles>,
    /// Seconds of the measurement window in which consumers were saturated and left records unread on the
    /// broker.
    #[serde(default)]
    pub(crate) overrun_s: u64,
    /// The nice value of the sender threads. With a schedule, they take priority over a broker on the same
    /// CPU, if permitted.
    #[serde(default)]
    pub(crate) nice: i32,
    /// The run is invalid only because of the generator's lag, which its latencies include.
    #[serde(default)]
    pub(crate) is_only_late: bool,
    /// The fraction of the measurement window in which the busiest sender thread was not waiting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sender_busy: Option<f64>,
    /// The number of CPUs that the generator could use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cpus: Option<u32>,
    /// The number of generators whose results were merged into this one; `None` for a single one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) count: Option<u32>,
}

/// The resource usage of the broker's process in the measurement window.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct BrokerCost {
    pub(crate) user_s: f64,
    pub(crate) system_s: f64,
    pub(crate) cpu_us_per_record: f64,
    pub(crate) cpu_s_per_gib: f64,
    pub(crate) context_switches: u64,
    pub(crate) resident_bytes: u64,
    pub(crate) peak_resident_bytes: u64,
    /// The process's `write_bytes`; `None` if the kernel does not report it.
    pub(crate) device_written_bytes: Option<u64>,
    /// `device_written_bytes` per acknowledged byte.
    pub(crate) write_amplification: Option<f64>,
    /// Bytes written to the data directory's disk by any process, from before the warm-up until the final
    /// sync. Includes the file system's journal; excludes data that was never written back.
    pub(crate) disk_written_bytes: Option<u64>,
    /// `disk_written_bytes` per byte acknowledged in that time.
    pub(crate) disk_write_amplification: Option<f64>,
    /// Bytes read from that disk in the same time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) disk_read_bytes: Option<u64>,
    /// Read operations of that disk in the same time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) disk_reads: Option<u64>,
    /// Write operations of that disk in the same time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) disk_writes: Option<u64>,
    /// The page cache that the broker's files occupy, in addition to `resident_bytes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) page_cache_bytes: Option<u64>,
    #[serde(default)]
    pub(crate) source: CostSource,
    /// The number of processes on this host whose usage was added up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) processes: Option<u32>,
    /// The number of brokers whose metrics were added up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) scraped_brokers: Option<u32>,
    /// Their total number of cores, if the metrics of all have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cores: Option<u32>,
}

impl BrokerCost {
    /// The number of brokers that were measured, if the cluster has more.
    pub(crate) fn partial_count(&self, cluster: Option<ClusterFacts>) -> Option<u32> {
        let measured = self.scraped_brokers.or(self.processes)?;
        (measured < cluster?.brokers).then_some(measured)
    }
}

/// Where a [`BrokerCost`] was read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum CostSource {
    /// The `/proc` of the generator's host.
    #[default]
    Proc,
    /// The brokers' metrics. They have only resident memory and the total CPU time, which is in `user_s`.
    Metrics,
}

#[cfg(test)]
pub(crate) mod tests;

//! Generates the load with librdkafka instead of the built-in client, to check that results do not depend on
//! the client. Schedule, payloads and accounting are the same, but librdkafka partitions and lingers by its
//! own rules. The cargo feature is off by default because it needs a C compiler.
//!
//! librdkafka runs its own threads, so it uses more CPU and adds queueing delay. Latencies end when its
//! callback runs, and the reading lag is unknown.

use rdkafka::ClientConfig;

use super::plan::Plan;

pub(super) mod reader;
pub(super) mod sender;

/// Queue limits per instance, high enough to accept everything that the built-in client accepts.
const QUEUE_KIB: usize = 1 << 20;
const QUEUE_MESSAGES: usize = 10_000_000;
const BATCH_MESSAGES_MAX: usize = 1_000_000;
/// The size of a request in addition to its records.
const OVERHEAD_BYTES: usize = 64 << 10;
/// Batches are counted from statistics, so the edges of their window are only this precise.
const STATISTICS_INTERVAL_MS: u32 = 500;

/// The client name recorded in the result.
pub(super) fn name() -> String {
    format!("librdkafka {}", rdkafka::util::get_rdkafka_version().1)
}

fn producer_config(plan: &Plan) -> ClientConfig {
    let produce = &plan.workload.produce;
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", &plan.bootstrap)
        .set("acks", produce.acks.to_string())
        .set("enable.idempotence", produce.idempotent.to_string())
        .set("compression.codec", &produce.codec)
        .set("linger.ms", produce.linger_ms.to_string())
        // Java's hash of keys, so that a consumer can check the partition.
        .set("partitioner", "murmur2_random")
        .set("statistics.interval.ms", STATISTICS_INTERVAL_MS.to_string())
        .set("batch.size", plan.batch_bytes().to_string())
        .set("batch.num.messages", BATCH_MESSAGES_MAX.to_string())
        .set("message.max.bytes", (plan.batch_bytes().max(plan.record_bytes()) + OVERHEAD_BYTES).to_string())
        .set("max.in.flight.requests.per.connection", produce.in_flight.to_string())
        .set("message.timeout.ms", plan.outage_timeout.as_millis().to_string())
        .set("queue.buffering.max.kbytes", QUEUE_KIB.to_string())
        .set("queue.buffering.max.messages", QUEUE_MESSAGES.to_string());
    config
}

fn consumer_config(plan: &Plan) -> ClientConfig {
    let consume = &plan.workload.consume;
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", &plan.bootstrap)
        .set("group.id", format!("bench-{:08x}", plan.run))
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest")
        .set("check.crcs", "true")
        .set("fetch.min.bytes", consume.min_bytes.max(1).to_string())
        .set("fetch.wait.max.ms", consume.max_wait_ms.to_string());
    config
}

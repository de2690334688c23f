//! A workload in words.

use crate::number;
use crate::workload::{Arrivals, From, Keys, Workload};

/// The load in one sentence, with what its kind of arrivals means for the figures.
pub(super) fn what_was_asked(workload: &Workload) -> String {
    let (topics, records, produce) = (&workload.topics, &workload.records, &workload.produce);
    let arrivals = match produce.arrivals {
        Arrivals::Fixed => "open loop at an even pace",
        Arrivals::Poisson => "open loop with random (Poisson) arrivals",
        Arrivals::Closed => "closed loop: the latency of a lone caller that waits, not of a service",
        Arrivals::Max => "as fast as records are taken: throughput; latency says how deep queues are",
    };
    let keys = match records.keys {
        Keys::None => "no keys".to_owned(),
        Keys::Uniform { count } => format!("{count} keys"),
        Keys::Zipf { count, exponent } => format!("{count} keys, zipf {exponent}"),
    };
    let from = if workload.consume.from == From::Beginning { " from the beginning" } else { "" };
    let burst = produce.burst.map_or_else(String::new, |burst| {
        format!(", in bursts of {} s every {} s", burst.lasts_s, burst.every_s)
    });
    let acks = if produce.acks == -1 { "all".to_owned() } else { produce.acks.to_string() };
    let idempotent = if produce.idempotent { ", idempotent" } else { "" };
    format!(
        "{arrivals}{burst}; {}, acks {acks}, linger {} ms, batches of up to {} bytes, codec {}{idempotent}; values of \
         {} bytes, {keys}; {} of {}; {}{from}; {} s measured after {} s of warm-up.",
        number::of(produce.producers, "producer"),
        produce.linger_ms,
        number::whole(produce.batch_bytes.into()),
        produce.codec,
        number::whole(records.bytes.into()),
        number::of(topics.count, "topic"),
        number::of(topics.partitions, "partition"),
        number::of(workload.consume.consumers, "consumer"),
        workload.duration_s,
        workload.warm_up_s
    )
}

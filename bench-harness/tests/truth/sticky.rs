//! Tests of the requests that the default partitioner sends. Nothing lingers to its end here, so that the counts
//! do not depend on timing. `smoke/calibrate.py` compares lingering with Java's.

use std::collections::BTreeSet;
use std::sync::PoisonError;
use std::time::Duration;

use super::broker::{Behavior, FakeBroker, ReceivedBatch};
use super::{MACHINE, Run, run};

const WORKLOAD: &str = "duration_s = 1\nwarm_up_s = 0\n[topics]\npartitions = 100\n[consume]\nconsumers = 0\n\
                        [produce]\nrate = 200\nlinger_ms = 60000\nbatch_bytes = 16384\n";
const KEYS: &str = "records.keys={ kind = 'uniform', count = 1000000 }";
/// The records of 1 KiB in a full batch.
const FULL: u64 = 15;

fn requests_of(name: &str, behavior: Behavior, changes: &[&str]) -> (Run, Vec<Vec<ReceivedBatch>>) {
    let _machine = MACHINE.read().unwrap_or_else(PoisonError::into_inner);
    let broker = FakeBroker::start(behavior);
    let arguments: Vec<&str> = changes.iter().flat_map(|change| ["--set", change]).collect();
    let run = run(name, &broker.address.to_string(), WORKLOAD, &arguments);
    let requests = broker.requests();
    assert_eq!(requests.iter().flatten().map(|batch| batch.records).sum::<u64>(), run.count("acked"));
    assert_eq!(run.count("sent"), run.count("acked") + run.count("failed"));
    (run, requests)
}

fn slow() -> Behavior {
    Behavior { delays: vec![Duration::from_millis(300)], ..Default::default() }
}

#[test]
fn every_kind_of_arrivals_stays_on_a_partition_for_a_batch() {
    for (behavior, changes) in [
        (Behavior::default(), &[][..]),
        (slow(), &["produce.arrivals=max", "produce.in_flight=1"]),
        (Behavior::default(), &["produce.arrivals=closed", "produce.linger_ms=2"]),
    ] {
        let (run, requests) = requests_of("sticky", behavior, changes);
        let mut partitions: Vec<i32> = requests.iter().flatten().map(|batch| batch.partition).collect();
        partitions.dedup();
        let (switches, records) = (partitions.len() as u64 - 1, run.count("acked"));
        // A full batch takes the start of the next partition's along, and the order in a request is by partition.
        assert!((records / (4 * FULL)..=records / 4).contains(&switches), "{changes:?}: {partitions:?}");
    }
}

#[test]
fn a_full_batch_takes_those_of_other_partitions_along() {
    let (_, requests) = requests_of("along", Behavior::default(), &[KEYS, "topics.partitions=4"]);
    assert_eq!(requests[0].len(), 4);
    assert!(requests[0].iter().any(|batch| batch.records == FULL), "{:?}", requests[0]);
}

#[test]
fn a_peak_fills_requests_with_one_batch_per_partition() {
    let (run, requests) = requests_of(
        "peak",
        slow(),
        &[KEYS, "produce.arrivals=max", "produce.in_flight=1", "topics.partitions=200"],
    );
    assert_eq!(run.count("failed"), 0);
    assert!(!requests.is_empty());
    for request in &requests {
        assert_eq!(request.iter().map(|batch| batch.partition).collect::<BTreeSet<_>>().len(), request.len());
        let bytes: usize = request.iter().map(|batch| batch.bytes).sum();
        assert!(((1 << 20) - 16_384..=1 << 20).contains(&bytes), "{bytes}");
    }
    // A peak sends nothing after the window, so these are all of its requests.
    let traffic = &run.result["traffic"];
    assert_eq!(traffic["requests"], requests.len());
    assert_eq!(traffic["batches"], requests.iter().flatten().count());
    assert_eq!(traffic["records"], run.count("acked"));
}

#[test]
fn producers_can_keep_to_one_topic_each() {
    let changes =
        ["topics.count=3", "produce.producers=6", "produce.per_topic=true", "produce.idempotent=true"];
    let (_, requests) = requests_of("per-topic", Behavior::default(), &changes);
    let pairs: BTreeSet<_> =
        requests.iter().flatten().map(|batch| (&batch.topic, batch.producer_id)).collect();
    assert_eq!((pairs.len(), pairs.iter().map(|pair| pair.0).collect::<BTreeSet<_>>().len()), (6, 3));
}

#[test]
fn a_throttled_producer_waits_and_reports_it() {
    let behavior = Behavior { throttle_ms: 2_000, ..Default::default() };
    let changes = ["duration_s=2", "produce.arrivals=closed", "produce.linger_ms=0"];
    let (run, requests) = requests_of("throttled", behavior, &changes);
    assert_eq!(requests.len(), 2);
    assert_eq!(run.result["traffic"]["throttled_ms"], 2_000);
}

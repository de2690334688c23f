//! Tests of the requests that keyed workloads send with the round-robin partitioner.

use std::time::Duration;

use super::broker::{Behavior, FakeBroker};
use super::{ensure, run, run_exclusively};

const KEYED: &str = "duration_s = 1\nwarm_up_s = 0.5\n[topics]\npartitions = 512\n[consume]\nconsumers = 0\n\
                     [records]\nkeys = { kind = 'uniform', count = 1000000 }\n[produce]\nproducers = 2\n\
                     partitioner = 'round_robin'\n";

/// Each producer gets 20 records in a linger, nearly all for different partitions.
#[test]
fn a_shared_linger_puts_many_partitions_in_a_request() {
    for (is_shared, expected) in [(true, 18..=22), (false, 1..=2)] {
        let workload = format!("{KEYED}rate = 400\nlinger_ms = 100\nshared_linger = {is_shared}\n");
        run_exclusively(|| {
            let broker = FakeBroker::start(Behavior::default());
            let run = run("linger", &broker.address.to_string(), &workload, &["--threads", "1"]);
            run.assert_no_record_faults();
            let batches = broker.batches_per_request();
            ensure(expected.contains(&batches), || format!("{batches} batches in a request"))
        });
    }
}

/// A request has 60 records at peak. The broker is slow, so the generator mostly waits.
#[test]
fn a_peak_run_sends_small_batches_and_reports_a_waiting_generator() {
    let workload = format!("{KEYED}arrivals = 'max'\nbatch_bytes = 16384\n");
    run_exclusively(|| {
        let delays = vec![Duration::from_millis(200)];
        let broker = FakeBroker::start(Behavior { delays, ..Default::default() });
        let run = run("keyed-peak", &broker.address.to_string(), &workload, &["--threads", "1"]);
        run.is_valid()?;
        let batches = broker.batches_per_request();
        assert!((54..=60).contains(&batches), "{batches} batches in a request");
        let busy = run.result["generator"]["sender_busy"].as_f64().unwrap();
        ensure(busy > 0.0 && busy < 0.5, || format!("the sender was busy for {busy} of the run"))
    });
}

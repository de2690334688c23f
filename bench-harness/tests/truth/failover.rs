//! Tests that senders follow leaders, with the part of the fake broker that makes them move.

use std::net::SocketAddr;
use std::sync::PoisonError;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use super::broker::{Behavior, FakeBroker};
use super::{MACHINE, run};

/// Node 1 fails at this Produce request.
const FATAL_REQUEST: u32 = 3;
/// A cluster takes time to notice a failure: this many lookups still name node 1.
const STALE_LOOKUPS: u32 = 6;

const WORKLOAD: &str = "duration_s = 1\nwarm_up_s = 0\n[topics]\npartitions = 4\n[consume]\nconsumers = 0\n\
                        [records]\nbytes = 100\nkeys = { kind = 'uniform', count = 1000 }\n\
                        [produce]\nproducers = 3\nrate = 300\nidempotent = true\nbatch_bytes = 400\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    Kill,
    /// Connections stay open, and new ones are accepted.
    Freeze,
}

pub(crate) struct Failover {
    failure: Failure,
    /// The address of node 2.
    pub(crate) standby: SocketAddr,
    requests: AtomicU32,
    lookups: AtomicU32,
}

impl Failover {
    pub(crate) fn new(failure: Failure, standby: SocketAddr) -> Self {
        Self { failure, standby, requests: AtomicU32::new(0), lookups: AtomicU32::new(0) }
    }

    pub(crate) fn count_request(&self) {
        self.requests.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn failure_of(&self, node: SocketAddr) -> Option<Failure> {
        (node != self.standby && self.has_failed()).then_some(self.failure)
    }

    pub(crate) fn look_up_leader(&self) -> i32 {
        if self.has_failed() && self.lookups.fetch_add(1, Ordering::Relaxed) >= STALE_LOOKUPS { 2 } else { 1 }
    }

    fn has_failed(&self) -> bool {
        self.requests.load(Ordering::Relaxed) >= FATAL_REQUEST
    }
}

/// The only bootstrap address is that of the node that fails.
fn check_each_record_is_stored_once(name: &str, behavior: Behavior) {
    let _machine = MACHINE.read().unwrap_or_else(PoisonError::into_inner);
    let broker = FakeBroker::start(behavior);
    let run = run(name, &broker.address.to_string(), WORKLOAD, &["--threads", "1"]);
    // On a busy host, the last records may stay unsent, and all acknowledgements may come after the one second.
    let is_harmless = |why: &str| why.starts_with("the load generator") || why == "nothing was acknowledged";
    let why = run.result["outcome"]["why"].as_str();
    assert!(why.is_none_or(|why| why.split("; ").all(is_harmless)), "{why:?}");
    assert_eq!(run.count("acked") + run.count("failed"), 300);
    assert!(run.count("acked") >= 150, "the senders gave up: {}", run.result["records"]);
    assert_eq!(broker.end_offsets().iter().sum::<i64>() as u64, run.count("acked"));
    assert!(!run.errors().contains("failed to delete"), "{}", run.errors());
    assert!(run.count("retried") > 0);
    // Every retry backs off for this long.
    assert!(run.result["traffic"]["longest_pause_ms"].as_f64().unwrap() >= 100.0);
}

#[test]
fn senders_leave_a_killed_leader() {
    check_each_record_is_stored_once(
        "killed",
        Behavior { failure: Some(Failure::Kill), ..Default::default() },
    );
}

#[test]
fn senders_leave_a_frozen_leader() {
    check_each_record_is_stored_once(
        "frozen",
        Behavior { failure: Some(Failure::Freeze), ..Default::default() },
    );
}

/// The responses to the batches behind a rejected one arrive after its backoff has ended.
#[test]
fn an_idempotent_producer_survives_a_rejection_by_a_slow_broker() {
    let behavior =
        Behavior { delays: vec![Duration::from_millis(300)], rejects: vec![0, 4], ..Default::default() };
    check_each_record_is_stored_once("rejected", behavior);
}

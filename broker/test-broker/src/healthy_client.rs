//! A well-behaved client that runs while others misbehave. It produces, fetches its records back, and
//! measures its latency.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use protocol::records::batch::batches;
use protocol::records::compression::Codec;
use test_support::wire::{Wire, batch_of};

const TOPIC: &str = "healthy";
/// Enough partitions for every core to own one.
const PARTITIONS: i32 = 4;
/// The client reconnects after this many rounds, because new connections must be served too.
const ROUNDS_PER_CONNECTION: usize = 10;
const PAUSE: Duration = Duration::from_millis(5);

/// A running client.
pub struct HealthyClient {
    stopping: Arc<AtomicBool>,
    thread: JoinHandle<Latencies>,
}

/// The client's round-trip latencies.
#[derive(Clone, Copy, Debug)]
pub struct Latencies {
    pub rounds: usize,
    pub longest: Duration,
    pub mean: Duration,
}

impl HealthyClient {
    pub fn start(address: SocketAddr) -> Self {
        Wire::connect(address).create_topic(TOPIC, PARTITIONS);
        let stopping = Arc::new(AtomicBool::new(false));
        let flag = stopping.clone();
        Self { stopping, thread: thread::spawn(move || run(address, &flag)) }
    }

    /// # Panics
    /// If the client got a wrong response, or none, or waited longer than `wait_max` for one.
    pub fn stop(self, wait_max: Duration) -> Latencies {
        self.stopping.store(true, Ordering::Relaxed);
        let latencies = self.thread.join().expect("the healthy client got correct responses");
        assert!(latencies.rounds > 0, "the healthy client never got a response");
        assert!(
            latencies.longest <= wait_max,
            "the healthy client was delayed: {latencies:?}, allowed {wait_max:?}"
        );
        latencies
    }
}

fn run(address: SocketAddr, stopping: &AtomicBool) -> Latencies {
    let (mut rounds, mut longest, mut all) = (0, Duration::ZERO, Duration::ZERO);
    let mut wire = None;
    while !stopping.load(Ordering::Relaxed) {
        let started = Instant::now();
        if rounds % ROUNDS_PER_CONNECTION == 0 {
            wire = None;
        }
        let wire = wire.get_or_insert_with(|| Wire::connect(address));
        round(wire, rounds);
        let took = started.elapsed();
        rounds += 1;
        longest = longest.max(took);
        all += took;
        thread::sleep(PAUSE);
    }
    Latencies { rounds, longest, mean: all / rounds.max(1) as u32 }
}

/// Produces one record and fetches it back.
fn round(wire: &mut Wire, number: usize) {
    let index = number as i32 % PARTITIONS;
    let batch = batch_of(Codec::None, format!("round {number} is well").as_bytes());
    let produced = wire.produce(TOPIC, index, &batch);
    assert_eq!(produced.error_code, 0, "the healthy client's batch: {:?}", produced.error_message);
    let fetched = wire.fetch(TOPIC, index, produced.base_offset, 1 << 20);
    assert_eq!(fetched.error_code, 0);
    let records = fetched.records.unwrap_or_default();
    let back = batches(&records).next().expect("what was acknowledged can be fetched").expect("a batch");
    assert_eq!(back.base_offset(), produced.base_offset);
    assert_eq!(back.records_bytes(), &batch[61..], "what comes back is what was sent");
}

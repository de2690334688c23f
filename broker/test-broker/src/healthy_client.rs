//! A well-behaved client that runs while others misbehave. It produces, and fetches its records back.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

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
    thread: JoinHandle<()>,
}

impl HealthyClient {
    pub fn start(address: SocketAddr) -> Self {
        Wire::connect(address).create_topic(TOPIC, PARTITIONS);
        let stopping = Arc::new(AtomicBool::new(false));
        let flag = stopping.clone();
        Self { stopping, thread: thread::spawn(move || run(address, &flag)) }
    }

    /// Lets the client finish with a round on each partition, on a new connection.
    ///
    /// # Panics
    /// If the client got a wrong response, or none.
    pub fn stop(self) {
        self.stopping.store(true, Ordering::Relaxed);
        self.thread.join().expect("the healthy client got correct responses");
    }
}

fn run(address: SocketAddr, stopping: &AtomicBool) {
    for first in (0..).step_by(ROUNDS_PER_CONNECTION) {
        let is_last = stopping.load(Ordering::Relaxed);
        let mut wire = Wire::connect(address);
        for number in first..first + ROUNDS_PER_CONNECTION {
            round(&mut wire, number);
            thread::sleep(PAUSE);
        }
        if is_last {
            return;
        }
    }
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

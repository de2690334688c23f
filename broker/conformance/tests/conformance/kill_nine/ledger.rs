//! Tracks what one producer sent and what was acknowledged, and checks the log against it.

use std::sync::Arc;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use protocol::crc32c::crc32c;
use rdkafka::ClientContext;
use rdkafka::producer::{DeliveryResult, ProducerContext};
use storage::disk::memory::Random;

/// Identifies a record: its producer, its partition and its sequence number there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Payload {
    pub(crate) producer: u32,
    pub(crate) index: i32,
    pub(crate) sequence: u64,
}

const CRC_BYTES: usize = 4;
const HEAD_BYTES: usize = CRC_BYTES + 16;

impl Payload {
    /// Writes a checksummed payload. Most are small and some large; half of each is incompressible.
    pub(crate) fn write(self, random: &mut Random, out: &mut Vec<u8>) {
        let bytes = match random.below(100) {
            0..70 => 20 + random.below(200),
            70..97 => 200 + random.below(4_000),
            97..99 => 4_000 + random.below(6_000),
            _ => 10_000 + random.below(100_000),
        } as usize;
        out.clear();
        out.extend_from_slice(&[0; CRC_BYTES]);
        out.extend_from_slice(&self.producer.to_be_bytes());
        out.extend_from_slice(&self.index.to_be_bytes());
        out.extend_from_slice(&self.sequence.to_be_bytes());
        while out.len() < bytes {
            out.extend_from_slice(&random.any().to_be_bytes());
            out.extend_from_slice(b"the same");
        }
        let crc = crc32c(&out[CRC_BYTES..]);
        out[..CRC_BYTES].copy_from_slice(&crc.to_be_bytes());
    }

    pub(crate) fn read(bytes: &[u8]) -> Self {
        assert!(
            bytes.len() >= HEAD_BYTES,
            "a record of {} bytes is too short to be a test payload",
            bytes.len()
        );
        let (crc, body) = bytes.split_first_chunk().expect("long enough");
        assert_eq!(u32::from_be_bytes(*crc), crc32c(body), "a record's bytes are those that were sent");
        let field = |at: usize| -> [u8; 4] { body[at..at + 4].try_into().expect("four bytes") };
        let sequence = u64::from_be_bytes(body[8..16].try_into().expect("eight bytes"));
        Self { producer: u32::from_be_bytes(field(0)), index: i32::from_be_bytes(field(4)), sequence }
    }
}

/// A record's outcome, as far as the producer knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Unknown,
    Acked,
    /// Reported as failed. The record may or may not be in the log, but not twice and not out of order.
    Failed,
}

/// One producer's records by partition.
pub(crate) struct Ledger {
    producer: u32,
    outcomes: Mutex<Vec<Vec<Outcome>>>,
    acked_by_all: Arc<AtomicU64>,
}

impl Ledger {
    pub(crate) fn new(producer: u32, partitions: i32, acked_by_all: Arc<AtomicU64>) -> Self {
        Self { producer, outcomes: Mutex::new(vec![Vec::new(); partitions as usize]), acked_by_all }
    }

    /// The sequence that the partition's next record gets.
    pub(crate) fn next(&self, index: i32) -> u64 {
        self.outcomes.lock().expect("no panic inside")[index as usize].len() as u64
    }

    /// Registers a sent record. Delivery reports come from this thread's polls, so never before this call.
    pub(crate) fn sent(&self, index: i32) {
        self.outcomes.lock().expect("no panic inside")[index as usize].push(Outcome::Unknown);
    }

    /// Packs partition and sequence into the opaque value that a delivery report returns.
    pub(crate) fn opaque(index: i32, sequence: u64) -> usize {
        ((index as usize) << 48) | sequence as usize
    }

    /// Moves the ledger out of a finished producer.
    pub(crate) fn take(&self) -> Self {
        let outcomes = std::mem::take(&mut *self.outcomes.lock().expect("no panic inside"));
        Self {
            producer: self.producer,
            outcomes: Mutex::new(outcomes),
            acked_by_all: self.acked_by_all.clone(),
        }
    }

    pub(crate) fn acked(&self) -> u64 {
        let outcomes = self.outcomes.lock().expect("no panic inside");
        outcomes.iter().flatten().filter(|outcome| **outcome == Outcome::Acked).count() as u64
    }

    /// Checks a record read from the log. `next` is the lowest sequence that is still allowed. Only
    /// unacknowledged records may be missing before it.
    pub(crate) fn check_found(&self, found: Payload, next: &mut u64) {
        let at = format!("producer {} in partition {}", found.producer, found.index);
        assert!(
            found.sequence >= *next,
            "{at}: {} is duplicated or out of order, after {}",
            found.sequence,
            *next - 1
        );
        self.check_left_out(found.index, *next, found.sequence);
        *next = found.sequence + 1;
    }

    /// Checks that no acknowledged record is missing at the end of the partition.
    pub(crate) fn check_end(&self, index: i32, next: u64) {
        let sent = self.next(index);
        assert!(next <= sent, "producer {} never sent {next} to partition {index}", self.producer);
        self.check_left_out(index, next, sent);
    }

    fn check_left_out(&self, index: i32, from: u64, to: u64) {
        let outcomes = &self.outcomes.lock().expect("no panic inside")[index as usize];
        for (sequence, outcome) in (from..to).zip(&outcomes[from as usize..to as usize]) {
            assert_ne!(
                *outcome,
                Outcome::Acked,
                "producer {} in partition {index}: {sequence} was acknowledged and is lost",
                self.producer
            );
        }
    }
}

impl ClientContext for Ledger {}

impl ProducerContext for Ledger {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, opaque: usize) {
        let (index, sequence) = (opaque >> 48, opaque & ((1 << 48) - 1));
        let outcome = &mut self.outcomes.lock().expect("no panic inside")[index][sequence];
        assert_eq!(*outcome, Outcome::Unknown, "a record is reported once");
        *outcome = match result {
            Ok(_) => {
                self.acked_by_all.fetch_add(1, Ordering::Relaxed);
                Outcome::Acked
            }
            Err(_) => Outcome::Failed,
        };
    }
}

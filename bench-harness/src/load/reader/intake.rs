//! Verifies fetched records, enters them in the ledger, and estimates how long the reader itself delayed each
//! one.

use protocol::records::batch::{BatchView, batches};
use protocol::records::compression::Decompressor;
use protocol::records::record::records;

use crate::accounts::{Delivery, Ledger};
use crate::load::plan::Plan;
use crate::load::tally::Tally;
use crate::payload::Stamp;

/// Replaces the previous response time when the gap before a fetch was not the reader's fault.
pub(super) const NO_READER_DELAY: i64 = i64::MAX;
/// The limit on a decompressed batch, far above what the load generator produces.
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

/// The timestamps of one fetch.
#[derive(Clone, Copy, Debug)]
pub(super) struct FetchTimes {
    /// When the previous response arrived, or [`NO_READER_DELAY`].
    pub(super) previous_response_ns: i64,
    pub(super) requested_ns: i64,
    /// The earliest time at which this response can have arrived.
    pub(super) arrived_ns: i64,
    pub(super) now_ns: i64,
}

impl FetchTimes {
    /// An upper bound on how long the reader delayed a record scheduled at `intended_ns`: on the broker until
    /// it was fetched, plus in the socket buffer until it was read.
    fn reader_delay_ns(self, intended_ns: i64) -> i64 {
        let at_the_broker = self.requested_ns - self.previous_response_ns.max(intended_ns);
        let in_the_socket = self.now_ns - self.arrived_ns.max(intended_ns);
        at_the_broker.max(0) + in_the_socket.max(0)
    }
}

/// Processes the fetched records of one partition.
pub(super) struct Intake<'a> {
    pub(super) plan: &'a Plan,
    pub(super) ledger: &'a mut Ledger,
    pub(super) tally: &'a mut Tally,
    pub(super) slot: u32,
    pub(super) offset: &'a mut i64,
    pub(super) times: FetchTimes,
}

impl Intake<'_> {
    pub(super) fn process(&mut self, bytes: &[u8], decompressor: &mut Decompressor) {
        for batch in batches(bytes) {
            match batch {
                Ok(batch) if batch.next_offset() <= *self.offset => {}
                Ok(batch) => self.process_batch(&batch, decompressor),
                Err(_) => {
                    // The start of the next batch is unknown, so skip one offset and fetch again.
                    self.ledger.corrupted(self.slot, 1);
                    *self.offset += 1;
                    return;
                }
            }
        }
    }

    fn process_batch(&mut self, batch: &BatchView<'_>, decompressor: &mut Decompressor) {
        let from = *self.offset;
        *self.offset = batch.next_offset();
        self.ledger.read_offsets(self.slot, from as u64, batch.next_offset() as u64);
        if batch.is_control() {
            return;
        }
        let plain = match (batch.verify_crc(), batch.codec()) {
            (Ok(()), Some(codec)) => {
                decompressor.decompress(codec, batch.records_bytes(), DECOMPRESSED_BYTES_MAX).ok()
            }
            _ => None,
        };
        let Some(plain) = plain else {
            return self.ledger.corrupted(self.slot, batch.count().max(1) as u64);
        };
        let base = batch.base_offset();
        for record in records(plain, batch.count()) {
            match record {
                // A broker returns complete batches, which may start before the fetch offset.
                Ok(record) if base + i64::from(record.offset_delta) < from => {}
                Ok(record) => self.process_record(record.value.and_then(Stamp::read)),
                Err(_) => self.ledger.corrupted(self.slot, 1),
            }
        }
    }

    fn process_record(&mut self, stamp: Option<Stamp>) {
        if !self.plan.owns_topics() && stamp.is_none_or(|stamp| stamp.run != self.plan.run) {
            // Another producer's record has no known send time, so it counts only towards the rate.
            return self.tally.delivered(i64::MIN, self.times.now_ns, None);
        }
        if let (Delivery::First, Some(stamp)) = (self.ledger.deliver(self.slot, stamp.as_ref()), stamp) {
            let intended_ns = self.plan.epoch_ns + stamp.intended_ns;
            self.tally.delivered(
                intended_ns,
                self.times.now_ns,
                Some(self.times.reader_delay_ns(intended_ns)),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reader_delay_covers_broker_and_socket_waits() {
        let times = FetchTimes { previous_response_ns: 100, requested_ns: 130, arrived_ns: 200, now_ns: 205 };
        for (intended_ns, reader_delay_ns) in
            [(0, 35), (100, 35), (120, 15), (130, 5), (190, 5), (203, 2), (205, 0)]
        {
            assert_eq!(times.reader_delay_ns(intended_ns), reader_delay_ns, "{intended_ns}");
        }
        let first = FetchTimes { previous_response_ns: NO_READER_DELAY, ..times };
        assert_eq!(first.reader_delay_ns(0), 5);
    }
}

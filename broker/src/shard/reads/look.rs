//! One read pass over some partitions of a core, within a byte budget. Disk reads run concurrently.

use std::future::poll_fn;
use std::task::Poll;

use protocol::error_code::ErrorCode;
use storage::disk::LocalFuture;

use super::messages::Slot;
use crate::partition::read::{Ask, Found, Outcome};
use crate::partition::subscribers::Subscription;

/// The maximum number of concurrent disk reads of one fetch on one core. Each holds a buffer, however little
/// was requested.
pub(super) const READS_MAX: usize = 16;

pub(super) struct Look {
    found: Vec<(Slot, Found)>,
    running: Vec<Running>,
    bytes_max: usize,
    bytes_left: usize,
    /// Needed because a budget of 0 appears unused no matter what was read.
    has_records: bool,
}

struct Running {
    /// The read's index in [`ReadPass::results`].
    at: usize,
    reserved: usize,
    reading: LocalFuture<'static, Found>,
}

impl Look {
    pub(super) fn new(bytes_max: usize, partitions: usize) -> Self {
        let found = Vec::with_capacity(partitions);
        Self { found, running: Vec::new(), bytes_max, bytes_left: bytes_max, has_records: false }
    }

    pub(super) fn refuse(&mut self, slot: Slot, error: ErrorCode) {
        self.found.push((slot, Found::refused(error)));
    }

    /// Starts a read without waiting for it. The first partition with records returns its entire first batch,
    /// even above the limit.
    pub(super) async fn read(
        &mut self,
        slot: Slot,
        subscription: &Subscription,
        ask: Ask,
        bytes_max: Option<usize>,
    ) {
        let (partition, limit) =
            (subscription.partition(), bytes_max.map(|bytes| bytes.min(self.bytes_left)));
        let outcome = partition.read(ask, limit, self.is_first());
        // Order: arm after the read, which may advance the high watermark and reports that itself, and before
        // any await.
        subscription.arm();
        let found = match outcome {
            Outcome::Now(found) => found,
            Outcome::Later(mut reading) => {
                match poll_fn(|context| Poll::Ready(reading.as_mut().poll(context))).await {
                    Poll::Ready(found) => found,
                    Poll::Pending => {
                        let reserved = partition.bytes_from(ask.offset, limit.unwrap_or(0));
                        self.bytes_left -= reserved;
                        self.running.push(Running { at: self.found.len(), reserved, reading });
                        Found::refused(ErrorCode::NONE)
                    }
                }
            }
        };
        self.bytes_left = self.bytes_left.saturating_sub(found.bytes);
        self.has_records |= found.bytes > 0;
        self.found.push((slot, found));
    }

    /// Whether the next read may exceed its limit in order to return one complete batch.
    fn is_first(&self) -> bool {
        self.bytes_left == self.bytes_max && !self.has_records
    }

    pub(super) async fn until_fewer_than(&mut self, count: usize) {
        if self.running.len() < count {
            return;
        }
        poll_fn(|context| {
            self.running.retain_mut(|Running { at, reserved, reading }| {
                let Poll::Ready(found) = reading.as_mut().poll(context) else { return true };
                self.bytes_left = (self.bytes_left + *reserved).saturating_sub(found.bytes);
                self.has_records |= found.bytes > 0;
                self.found[*at].1 = found;
                false
            });
            if self.running.len() < count { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Waits for all reads and returns their results in call order.
    pub(super) async fn finish(mut self) -> Vec<(Slot, Found)> {
        self.until_fewer_than(1).await;
        self.found
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use storage::disk::memory::Executor;

    use super::*;

    #[test]
    fn a_budget_of_zero_does_not_read_a_batch_of_every_partition() {
        let mut look = Look::new(0, 2);
        for (at, bytes) in [0, 100].into_iter().enumerate() {
            assert!(look.is_first());
            look.refuse(at as Slot, ErrorCode::NONE);
            let reading = Box::pin(ready(Found { bytes, ..Found::refused(ErrorCode::NONE) }));
            look.running.push(Running { at, reserved: 0, reading });
            Executor::new(1).block_on(look.until_fewer_than(1));
        }
        assert!(!look.is_first());
    }
}

//! One read pass over some partitions of a core, within a byte budget. Disk reads run concurrently.

use std::future::poll_fn;
use std::task::{Context, Poll, Waker};

use protocol::error_code::ErrorCode;

use super::messages::{Load, Results, Slot};
use crate::partition::read::{FetchedData, PartitionFetch, Reading};
use crate::partition::subscribers::Subscription;

/// The maximum number of concurrent reads of one fetch on one core, so that fetches take turns at the disk.
pub(super) const CONCURRENT_READS_MAX: usize = 16;

pub(super) struct ReadPass<'a> {
    /// In call order.
    results: &'a mut Results,
    running: Vec<RunningRead>,
    bytes_max: usize,
    bytes_left: usize,
    /// Needed because a budget of 0 appears unused no matter what was read.
    has_records: bool,
    awaited: Option<Slot>,
}

struct RunningRead {
    /// The read's index in [`ReadPass::results`].
    index: usize,
    reserved: usize,
    reading: Reading,
}

impl<'a> ReadPass<'a> {
    pub(super) fn new(bytes_max: usize, results: &'a mut Results) -> Self {
        Self {
            results,
            running: Vec::new(),
            bytes_max,
            bytes_left: bytes_max,
            has_records: false,
            awaited: None,
        }
    }

    pub(super) fn reject(&mut self, slot: Slot, error: ErrorCode) {
        self.results.push((slot, FetchedData::from_error(error)));
    }

    pub(super) fn omit(&mut self, slot: Slot) {
        self.results.push((slot, FetchedData::omitted()));
    }

    pub(super) fn redirect(&mut self, slot: Slot, core: usize) {
        self.results.push((slot, FetchedData::moved(core)));
    }

    /// Starts a read without waiting for it. The first partition with records returns its entire first batch,
    /// even above the limit. A `load` has its own limits.
    #[inline]
    pub(super) fn read(
        &mut self,
        slot: Slot,
        subscription: &Subscription,
        request: &PartitionFetch,
        bytes_max: Option<usize>,
        load: Option<&Load>,
    ) {
        let (limit, is_first) = match load {
            Some(load) => (Some(load.bytes_max), load.is_first),
            None => (bytes_max.map(|bytes| bytes.min(self.bytes_left)), self.is_first()),
        };
        let partition = subscription.partition();
        let index = self.results.len();
        self.results.push((slot, FetchedData::from_error(ErrorCode::NONE)));
        let (_, fetched) = &mut self.results[index];
        let reading = partition.read_within_memory(request, limit, is_first, fetched);
        // Order: arm after the read, which may advance the high watermark and reports that itself, and before
        // any await.
        subscription.arm();
        if let Some(mut reading) = reading {
            // It gets its waker when the pass next waits.
            match reading.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(read) => *fetched = read,
                Poll::Pending => {
                    let reserved = partition.bytes_from(request.offset, limit.unwrap_or(0));
                    self.bytes_left = self.bytes_left.saturating_sub(reserved);
                    partition.count_read(reserved);
                    self.running.push(RunningRead { index, reserved, reading });
                }
            }
        }
        partition.count_read(fetched.bytes);
        self.bytes_left = self.bytes_left.saturating_sub(fetched.bytes);
        self.has_records |= fetched.bytes > 0;
    }

    /// Whether the next read may exceed its limit in order to return one complete batch.
    fn is_first(&self) -> bool {
        self.bytes_left == self.bytes_max && !self.has_records
    }

    pub(super) fn is_running(&self) -> bool {
        !self.running.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.running.len() >= CONCURRENT_READS_MAX
    }

    pub(super) async fn until_fewer_than(&mut self, count: usize) {
        if self.running.len() < count {
            return;
        }
        poll_fn(|context| {
            self.running.retain_mut(|RunningRead { index, reserved, reading }| {
                let Poll::Ready(results) = reading.as_mut().poll(context) else { return true };
                self.bytes_left = (self.bytes_left + *reserved).saturating_sub(results.bytes);
                self.has_records |= results.bytes > 0;
                self.results[*index].1 = results;
                self.awaited = Some(self.results[*index].0);
                false
            });
            if self.running.len() < count { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Returns the partition whose disk read ended last.
    pub(super) fn finish(self) -> Option<Slot> {
        assert!(!self.is_running(), "all reads have ended");
        self.awaited
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use storage::disk::memory::Executor;

    use super::*;

    #[test]
    fn a_budget_of_zero_does_not_read_a_batch_of_every_partition() {
        let mut results = Results::new();
        let mut pass = ReadPass::new(0, &mut results);
        for (index, bytes) in [0, 100].into_iter().enumerate() {
            assert!(pass.is_first());
            pass.reject(index as Slot, ErrorCode::NONE);
            let reading = Box::pin(ready(FetchedData { bytes, ..FetchedData::from_error(ErrorCode::NONE) }));
            pass.running.push(RunningRead { index, reserved: 0, reading });
            Executor::new(1).block_on(pass.until_fewer_than(1));
        }
        assert!(!pass.is_first());
    }
}

//! Keeps consumers' responses within the memory limit where no disk read does: for records that are in memory.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use reactor::timeout::with_deadline;
use storage::log::Pieces;
use storage::read_gate::{Claim, Wait};

use super::Partition;
use super::read::{FetchedData, PartitionFetch, Reading};
use crate::memory::{Lane, Need, SHORT_READ_BYTES};

impl Partition {
    /// Like [`Self::read`]. Responses from the cache do not wait, so they could keep every batch that is ever
    /// written. Once they have overdrawn their lane, large batches take turns.
    pub(crate) fn read_within_memory(
        self: &Rc<Self>,
        fetch: &PartitionFetch,
        bytes_max: Option<usize>,
        first: bool,
        fetched: &mut FetchedData,
    ) -> Option<Reading> {
        if self.is_overdrawn(fetch.claim) {
            return Some(self.read_in_turn(*fetch, bytes_max, first));
        }
        self.read(fetch, bytes_max, first, fetched)
    }

    #[cold]
    fn read_in_turn(
        self: &Rc<Self>,
        fetch: PartitionFetch,
        bytes_max: Option<usize>,
        first: bool,
    ) -> Reading {
        let partition = self.clone();
        let bytes_max = bytes_max.min(Some(SHORT_READ_BYTES));
        Box::pin(async move {
            let fetched = partition.clone().open_and_read(fetch, bytes_max, first).await;
            let bytes = fetched.bytes;
            if bytes <= SHORT_READ_BYTES || !partition.is_overdrawn(fetch.claim) {
                return fetched;
            }
            // Order: hold nothing while waiting.
            let refused = fetched.refused(&fetch);
            match partition.wait_for_turn(fetch.claim, bytes).await {
                true => partition.open_and_read(fetch, bytes_max, first).await,
                false => refused,
            }
        })
    }

    pub(crate) fn is_overdrawn(&self, claim: Claim) -> bool {
        self.log_dir.borrow().memory.is_overdrawn(Lane::of(claim.reader))
    }

    /// For records from the tier or a write cache, which the log does not charge.
    pub(crate) fn charge_records(&self, parts: &mut [Bytes], claim: Claim) {
        for part in parts {
            let charge = self.log_dir.borrow().memory.charge(Lane::of(claim.reader), part.len());
            *part = Arc::new(charge).attach(std::mem::take(part));
        }
    }

    pub(crate) async fn wait_for_turn(&self, claim: Claim, bytes: usize) -> bool {
        let Wait::Until { since_ns, deadline_ns } = claim.wait else { return false };
        let log_dir = self.log_dir();
        let turn = log_dir.memory.acquire(Lane::of(claim.reader), Need::exactly(bytes), since_ns);
        with_deadline(deadline_ns, turn).await.is_some()
    }
}

impl FetchedData {
    pub(super) fn refused(self, fetch: &PartitionFetch) -> Self {
        let aborted = fetch.committed.then(Vec::new);
        Self {
            is_refused: true,
            is_limited: true,
            parts: Pieces::new(),
            bytes: 0,
            next_offset: None,
            aborted,
            ..self
        }
    }
}

//! One partition of a watch: where its reader is, and its subscription.

use std::rc::Rc;

use protocol::error_code::ErrorCode;

use crate::fetch::FetchService;
use crate::fetch::messages::{PartitionRead, Slot};
use crate::partition::read::FetchedData;
use crate::partition::ready_list::ReadyList;
use crate::partition::subscribers::{Subscription, Tally};

/// A partition's place in its watch. An outdated key causes at most a needless visit.
pub(super) type Key = u32;

pub(super) struct WatchedPartition {
    pub(super) slot: Slot,
    pub(super) read: PartitionRead,
    pub(super) order: u64,
    /// Replaces the offset of `read` until the next read command.
    pub(super) assumed_offset: Option<i64>,
    /// `None` before the first visit, and while the partition is not served here.
    pub(super) subscription: Option<Subscription>,
}

impl WatchedPartition {
    pub(super) fn offset(&self) -> i64 {
        self.assumed_offset.unwrap_or(self.read.request.offset)
    }

    /// Where a consumer continues, if `fetched` is all that it can get until the next notification.
    pub(super) fn offset_after_all(&self, fetched: &FetchedData) -> Option<i64> {
        let end = fetched.end_for(&self.read.request);
        let is_all = if fetched.bytes > 0 { !fetched.is_limited } else { self.offset() >= end };
        (is_all && !fetched.is_urgent() && self.read.request.nearer_replica < 0)
            .then(|| end.max(self.offset()))
    }

    pub(super) fn count_after(&self, fetched: &FetchedData) {
        if let Some((subscription, offset)) = self.subscription.as_ref().zip(self.offset_after_all(fetched)) {
            let bytes_left = self.read.bytes_max.unwrap_or(0).saturating_sub(fetched.bytes);
            subscription.count_from(Tally { offset, committed: self.read.request.committed, bytes_left });
        }
    }

    /// Subscribes to the partition if necessary. It may have been removed or replaced since the last visit.
    pub(super) fn subscribe(
        &mut self,
        service: &FetchService,
        ready: &Rc<ReadyList>,
        key: Key,
    ) -> Result<&Subscription, ErrorCode> {
        let is_follower = self.read.request.follower.is_some();
        let subscription = match self.subscription.take().filter(|it| it.partition().is_served()) {
            Some(current) => current,
            None => service.partitions.get(self.read.id)?.subscribe(ready, key, is_follower),
        };
        if !is_follower && service.context.successor(self.read.id).is_some() {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        Ok(self.subscription.insert(subscription))
    }

    /// Whether the result stays the same until the next notification, so that fetches can skip the partition.
    pub(super) fn settle(&self, fetched: &FetchedData) -> bool {
        let (request, Some(subscription)) = (&self.read.request, &self.subscription) else { return false };
        // Stay pending if there is a preferred replica, which can become eligible without a notification.
        if fetched.bytes > 0
            || fetched.is_urgent()
            || request.offset < fetched.end_for(request)
            || request.nearer_replica >= 0
        {
            return false;
        }
        let Some(follower_fetch) = request.follower.filter(|_| !fetched.is_omitted()) else { return true };
        // Each fetch of a follower outside the ISR is an attempt to join it.
        let is_in_isr = subscription.partition().is_settled_in_isr(follower_fetch.replica_id);
        // A pipelining follower may have been sent more than it has stored.
        if is_in_isr && follower_fetch.offset == request.offset {
            subscription.set_caught_up(follower_fetch);
        }
        is_in_isr || subscription.partition().has_left_isr(&follower_fetch)
    }
}

//! The controller mutation quota (KIP-599), which limits how fast a client creates and deletes partitions.

use std::cell::RefCell;
use std::collections::BTreeMap;

use cluster::machine::Uptime;
use cluster::quota::{Holder, Limit, Mutations, TokenBucket, Window};
use reactor::timeout::now_ms;

/// A client's quota for creating and deleting partitions.
#[derive(Clone, Debug)]
pub(crate) struct MutationQuota {
    pub(crate) limit: Limit,
    /// The request's version supports the throttling error.
    pub(crate) is_strict: bool,
}

/// The remaining budget of each quota entity.
pub(super) struct MutationBudgets {
    window: Window,
    buckets: RefCell<BTreeMap<Holder, TokenBucket>>,
}

impl MutationBudgets {
    pub(super) fn new(window: Window) -> Self {
        Self { window, buckets: RefCell::default() }
    }

    /// Takes out the client's remaining budget, just before its command is decided.
    pub(super) fn take(&self, quota: Option<&MutationQuota>) -> Mutations {
        let Some(MutationQuota { limit, is_strict }) = quota else { return Mutations::unlimited() };
        let now = Uptime(now_ms());
        let bucket = self.buckets.borrow_mut().remove(&limit.holder);
        let mut bucket = bucket.unwrap_or_else(|| TokenBucket::new(limit.rate, self.window, now));
        bucket.refill(limit.rate, self.window, now);
        Mutations::limited(bucket, *is_strict)
    }

    /// Stores the remaining budget after the command is decided.
    pub(super) fn store(&self, quota: Option<MutationQuota>, mutations: Mutations) {
        if let (Some(quota), Some(bucket)) = (quota, mutations.into_bucket()) {
            self.buckets.borrow_mut().insert(quota.limit.holder, bucket);
        }
    }

    pub(super) fn remove_idle(&self) {
        let now = Uptime(now_ms());
        self.buckets.borrow_mut().retain(|_, bucket| !bucket.is_full_at(self.window, now));
    }
}

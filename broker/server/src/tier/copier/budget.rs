//! Limits the memory and the rate of a broker's uploads. Core 0 keeps the counts, because one core's share
//! could be less than a part.

use std::rc::Rc;

use config::tiering::TieringConfig;
use tokio::sync::Semaphore;

use crate::context::CoreContext;
use crate::mailbox;
use crate::tier::quota::ByteQuota;

pub(super) struct UploadBudget {
    context: Rc<CoreContext>,
    quota: ByteQuota,
    bytes_max: u32,
    free_bytes: Semaphore,
}

impl UploadBudget {
    pub(super) fn new(context: &Rc<CoreContext>, config: &TieringConfig) -> Self {
        let bytes_max = u32::try_from(config.upload_bytes.max(1)).unwrap_or(u32::MAX);
        let (quota, free_bytes) = (ByteQuota::new(config.copy_window), Semaphore::new(bytes_max as usize));
        Self { context: context.clone(), quota, bytes_max, free_bytes }
    }

    /// Waits, in the order of the calls, until a part may be read. Do not cancel the future, and call
    /// [`Self::release`] afterwards.
    pub(super) async fn reserve(&self, bytes: usize) {
        let reserving = self.context.mailbox.on(0, move |budget: &Rc<Self>| {
            let budget = budget.clone();
            Box::pin(async move {
                budget.quota.take(bytes, || budget.context.live.get().tiering.copy_bytes_per_second).await;
                let permits = budget.free_bytes.acquire_many(budget.charge(bytes)).await;
                permits.expect("the semaphore is never closed").forget();
            })
        });
        reserving.await;
    }

    pub(super) fn release(&self, bytes: usize) {
        let permits = self.charge(bytes) as usize;
        let release = move || mailbox::local::<Self>().free_bytes.add_permits(permits);
        self.context.mailbox.post(0, Box::new(release));
    }

    /// A part that exceeds the budget is uploaded alone.
    fn charge(&self, bytes: usize) -> u32 {
        bytes.min(self.bytes_max as usize) as u32
    }
}

//! Limits how many directories a core deletes at a time. Thousands at once would fill the disk's queue, in
//! which the operations of all other logs wait too.

use std::rc::Rc;

use reactor::host;
use storage::disk::Class;
use storage::log::Removal;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::partition::leftovers;

/// Concurrent deletions share the filesystem's journal commit.
const IN_FLIGHT_MAX: usize = 16;

/// A new log may be waiting for a rename, so renames do not queue behind removals.
pub(crate) struct DeletionTurns {
    renames: Semaphore,
    removals: Rc<Semaphore>,
}

impl DeletionTurns {
    pub(super) fn new() -> Self {
        Self { renames: Semaphore::new(IN_FLIGHT_MAX), removals: Rc::new(Semaphore::new(IN_FLIGHT_MAX)) }
    }

    /// Waits for a turn to rename a directory.
    pub(crate) async fn rename(&self) -> SemaphorePermit<'_> {
        self.renames.acquire().await.expect("the semaphore is never closed")
    }

    pub(crate) fn remove_in_background(&self, removal: Removal) {
        let removals = self.removals.clone();
        let removing = async move {
            let _turn = removals.acquire().await.expect("the semaphore is never closed");
            leftovers::remove(removal).await;
        };
        host().spawn(Class::Background, Box::pin(removing));
    }
}

//! The time budget of a task. Nothing preempts a task, so a loop whose length depends on its input checks the
//! budget and yields.

use storage::disk::Class;

use crate::host::host;

/// How long a task may hold its core. The rest of [`crate::stalls::STALL_NS`] is for its last step.
pub const BUDGET_NS: u64 = 200_000;

/// How long a round of the event loop may serve clients. Shorter rounds would make smaller batches.
pub const ROUND_NS: u64 = 2_000_000;

/// Whether the running task should yield. Reads the clock.
pub fn is_spent() -> bool {
    host().is_budget_spent()
}

/// Lets I/O, messages and the other tasks run, if the budget is spent.
pub async fn yield_if_spent() {
    if is_spent() {
        host().yield_as(Class::Append).await;
    }
}

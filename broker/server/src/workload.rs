//! Keeps work that grows with the number of partitions from stalling a core.
//!
//! Work that can be divided stays on the core and yields, because a helper thread may have to share the
//! core's CPU. Only the rest is offloaded, such as encoding or freeing a large value.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use reactor::offload::offload_to;
use reactor::{Pool, budget, host};

/// Whether some work fits into a task's time slice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Workload {
    /// It runs inline, and no method of this type waits.
    Small,
    Large,
}

impl Workload {
    /// An entry stands for about 0.2 us of work, like one partition in a response.
    pub(crate) fn of(entries: usize) -> Self {
        if entries <= SMALL_ENTRIES_MAX { Self::Small } else { Self::Large }
    }

    pub(crate) async fn yield_if_spent(self) {
        if self == Self::Large {
            budget::yield_if_spent().await;
        }
    }

    /// Runs large work on a helper thread, which also frees what it has captured. It overtakes the work
    /// for clients' requests, which `request::large::run` submits.
    pub(crate) async fn run<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> T {
        match self {
            Self::Small => work(),
            Self::Large => offload_to(Pool::UrgentBulk, work).await,
        }
    }

    /// Frees a large value on a helper thread, without waiting for that.
    pub(crate) fn discard(self, value: impl Send + 'static) {
        if self == Self::Large {
            drop(host().offload_to(Pool::UrgentBulk, Box::new(move || drop(value))));
        }
    }
}

/// Visits a map in order, and yields whenever the budget is spent. An entry that stays in the map meanwhile
/// is visited exactly once.
pub(crate) async fn scan_map<K: Ord + Clone, V>(
    map: &RefCell<BTreeMap<K, V>>,
    visit: &mut dyn FnMut(&K, &V),
) {
    let mut visit_from = |from| {
        let map = map.borrow();
        let mut visited = map.range::<K, _>((from, Unbounded)).inspect(|(key, value)| visit(key, value));
        visited.nth(ENTRIES_PER_CHECK - 1).map(|(key, _)| key.clone())
    };
    let mut from = Unbounded;
    while let Some(last) = visit_from(from) {
        from = Excluded(last);
        budget::yield_if_spent().await;
    }
}

/// How many entries a loop handles between two checks of the budget.
pub(crate) const ENTRIES_PER_CHECK: usize = 64;
const SMALL_ENTRIES_MAX: usize = 1024;

//! Counts and logs, for each group, the records that no consumer has accepted and none will get again.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::rc::Rc;
use std::sync::Arc;

use cluster::share_partition::Tally;
use reactor::host;
use reactor::log_limit::CauseLimit;

/// Beyond this many groups, those without a delivery on the core are forgotten.
const GROUPS_KEPT: usize = 1000;

/// One core's counts.
#[derive(Default)]
pub(super) struct Losses {
    by_group: RefCell<BTreeMap<Arc<str>, Rc<GroupLosses>>>,
}

/// What one delivery has counted.
pub(super) struct Counts {
    totals: Cell<Tally>,
    of_group: Rc<GroupLosses>,
}

struct GroupLosses {
    group: Arc<str>,
    totals: RefCell<Tally>,
    log_limit: CauseLimit,
}

impl Losses {
    /// The group's counts are kept at least as long as the result.
    pub(super) fn counts(&self, group: &Arc<str>, totals: Tally) -> Counts {
        let mut by_group = self.by_group.borrow_mut();
        if !by_group.contains_key(group) && (by_group.len() + 1).is_multiple_of(GROUPS_KEPT) {
            by_group.retain(|_, losses| Rc::strong_count(losses) > 1);
        }
        let new = || GroupLosses {
            group: group.clone(),
            totals: RefCell::default(),
            log_limit: CauseLimit::default(),
        };
        let of_group = by_group.entry(group.clone()).or_insert_with(|| Rc::new(new())).clone();
        Counts { totals: Cell::new(totals), of_group }
    }

    pub(super) fn totals(&self) -> Vec<(Arc<str>, Tally)> {
        self.by_group.borrow().values().map(|it| (it.group.clone(), *it.totals.borrow())).collect()
    }
}

impl Counts {
    pub(super) fn totals(&self) -> Tally {
        self.totals.get()
    }

    pub(super) fn add(&self, tally: Tally, partition: &dyn Display, has_dead_letter_queue: bool) {
        let mut totals = self.totals.get();
        totals.add(tally);
        self.totals.set(totals);
        self.of_group.add(tally, partition, has_dead_letter_queue);
    }
}

impl GroupLosses {
    fn add(&self, tally: Tally, partition: &dyn Display, has_dead_letter_queue: bool) {
        self.totals.borrow_mut().add(tally);
        let (group, totals) = (&self.group, *self.totals.borrow());
        let admits = |cause: &str, records| {
            records > 0 && self.log_limit.admit(cause.to_owned(), host().now_ns()).is_some()
        };
        if admits("deleted", tally.deleted) {
            let (records, total) = (tally.deleted, totals.deleted);
            tracing::warn!(?group, %partition, records, total, "records were deleted before the share group had settled them");
        }
        let (records, total) = (tally.discarded, totals.discarded);
        match (admits("discarded", records), has_dead_letter_queue) {
            (false, _) => {}
            (true, true) => {
                tracing::info!(?group, %partition, records, total, "records were rejected or reached the delivery limit, and go to the dead-letter queue");
            }
            (true, false) => {
                tracing::warn!(?group, %partition, records, total, "records were rejected or reached the delivery limit, and the share group has no dead-letter queue");
            }
        }
    }
}

//! A partition's leader epoch, and since when this broker has had its role.

use std::cell::Cell;

pub(crate) struct LeaderEpoch {
    current: Cell<i32>,
    /// The first of the consecutive epochs up to the current one in which this broker has had its role.
    first_of_role: Cell<i32>,
}

impl LeaderEpoch {
    pub(super) fn new(epoch: i32) -> Self {
        Self { current: Cell::new(epoch), first_of_role: Cell::new(epoch) }
    }

    pub(crate) fn get(&self) -> i32 {
        self.current.get()
    }

    /// Returns whether the epoch is new. Another broker may have led in an epoch that was skipped.
    pub(crate) fn set(&self, epoch: i32, keeps_leadership: bool) -> bool {
        let previous = self.current.replace(epoch);
        if epoch != previous && !(keeps_leadership && epoch == previous + 1) {
            self.first_of_role.set(epoch);
        }
        epoch != previous
    }

    /// Whether this broker has had its role without interruption since `epoch`.
    pub(crate) fn continues(&self, epoch: i32) -> bool {
        self.first_of_role.get() <= epoch
    }
}

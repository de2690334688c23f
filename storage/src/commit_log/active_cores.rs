//! What the host of a shared commit log knows about the cores that use it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// Sharing between fewer active cores saves less than the wakeups cost.
const ACTIVE_CORES_MIN: usize = 3;
/// A core that writes for itself sends one round per tick, so it is active for longer than that.
const ACTIVE_TICKS: u8 = 3;

/// The cores that have committed frames lately, including the host.
#[derive(Default)]
pub(super) struct ActiveCores {
    cores: RefCell<BTreeMap<u32, ActiveCore>>,
    /// The sum over `cores`.
    logs: Cell<usize>,
}

struct ActiveCore {
    logs: usize,
    ticks_left: u8,
}

impl ActiveCores {
    /// Records that a core with this many logs is active.
    pub(super) fn record(&self, core: u32, logs: usize) {
        let before = self.cores.borrow_mut().insert(core, ActiveCore { logs, ticks_left: ACTIVE_TICKS });
        self.logs.update(|sum| sum + logs - before.map_or(0, |it| it.logs));
    }

    pub(super) fn is_worth_sharing(&self) -> bool {
        self.cores.borrow().len() >= ACTIVE_CORES_MIN
    }

    pub(super) fn logs(&self) -> usize {
        self.logs.get()
    }

    pub(super) fn tick(&self) {
        self.cores.borrow_mut().retain(|_, core| {
            core.ticks_left -= 1;
            core.ticks_left > 0
        });
        self.logs.set(self.cores.borrow().values().map(|core| core.logs).sum());
    }
}

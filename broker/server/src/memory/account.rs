//! One core's part of a lane: what it holds, how much more it may take without asking, and who waits.

use std::collections::BTreeMap;

use storage::charge::{Charge, Gauge};
use storage::wait::Promise;

/// A core reports this many waits of a lane in one round.
const REPORTED_WAITS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Need {
    pub(super) bytes_min: usize,
    pub(super) bytes_max: usize,
    /// What the work keeps in the same lane while it waits.
    pub(super) held_bytes: usize,
    /// It is refused instead of waiting for others to release memory.
    pub(super) is_optional: bool,
}

/// A wait's place in line, on all cores: since when it counts as waiting, and a number from its core.
pub(super) type Ticket = (u64, u64);

#[derive(Default)]
pub(super) struct Account {
    used: Gauge,
    limit_bytes: usize,
    state: LaneState,
    waiting: BTreeMap<Ticket, (Need, Promise<Charge>)>,
    waits: u64,
}

/// A lane on all cores together, at the last round.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LaneState {
    /// For one response.
    pub(super) offered_bytes: usize,
    /// Work waits, or should, and the cache can give up no more for it.
    pub(super) is_contended: bool,
    pub(super) is_overdrawn: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct AccountReport {
    pub(super) used_bytes: usize,
    /// The core may fill this until the next allotment reaches it.
    pub(super) limit_bytes: usize,
    /// The part that cannot return before its holders get more.
    pub(super) blocked_bytes: usize,
    pub(super) waiting: Vec<(Ticket, Need)>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct AccountAllotment {
    pub(super) limit_bytes: usize,
    pub(super) grants: Vec<(Ticket, usize)>,
    pub(super) state: LaneState,
}

impl Need {
    pub(crate) fn exactly(bytes: usize) -> Self {
        Self::between(bytes, bytes)
    }

    pub(crate) fn between(bytes_min: usize, bytes_max: usize) -> Self {
        assert!(bytes_min <= bytes_max);
        Self { bytes_min, bytes_max, held_bytes: 0, is_optional: false }
    }

    pub(crate) fn holding(self, held: &Charge) -> Self {
        Self { held_bytes: held.bytes(), ..self }
    }

    pub(crate) fn optional(self) -> Self {
        Self { is_optional: true, ..self }
    }
}

impl Account {
    pub(super) fn used_bytes(&self) -> usize {
        self.used.bytes()
    }

    pub(super) fn blocked_bytes(&self) -> usize {
        self.waiting.values().map(|(need, _)| need.held_bytes).sum()
    }

    pub(super) fn excess_bytes(&self) -> usize {
        self.used.bytes().saturating_sub(self.limit_bytes)
    }

    pub(super) fn state(&self) -> LaneState {
        self.state
    }

    pub(super) fn waits(&self) -> u64 {
        self.waits
    }

    pub(super) fn charge(&self, bytes: usize) -> Charge {
        self.used.charge(bytes)
    }

    pub(super) fn try_acquire(&self, bytes: usize) -> Option<Charge> {
        (self.used.bytes() + bytes <= self.limit_bytes).then(|| self.charge(bytes))
    }

    pub(super) fn enqueue(&mut self, since_ns: u64, need: Need, promise: Promise<Charge>) -> Ticket {
        self.waits += 1;
        self.waiting.insert((since_ns, self.waits), (need, promise));
        (since_ns, self.waits)
    }

    pub(super) fn withdraw(&mut self, ticket: Ticket) -> Option<Promise<Charge>> {
        self.waiting.remove(&ticket).map(|(_, promise)| promise)
    }

    /// While a lane is contended, core 0 starts the rounds by itself.
    pub(super) fn needs_round(&self) -> bool {
        !self.waiting.is_empty() && !self.state.is_contended
    }

    pub(super) fn report(&self) -> AccountReport {
        let first = self.waiting.iter().take(REPORTED_WAITS_MAX);
        AccountReport {
            used_bytes: self.used.bytes(),
            limit_bytes: self.limit_bytes,
            blocked_bytes: self.blocked_bytes(),
            waiting: first.map(|(ticket, (need, _))| (*ticket, *need)).collect(),
        }
    }

    pub(super) fn apply(&mut self, allotment: AccountAllotment) {
        self.limit_bytes = allotment.limit_bytes;
        self.state = allotment.state;
        for (ticket, bytes) in allotment.grants {
            if let Some(promise) = self.withdraw(ticket) {
                promise.fulfil(self.charge(bytes));
            }
        }
        if self.state.is_contended {
            self.waiting.retain(|_, (need, _)| !need.is_optional);
        }
    }
}

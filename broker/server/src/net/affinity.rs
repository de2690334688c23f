//! Decides when a connection migrates to the core that does its work.
//!
//! Work for another core takes one message there and one back. That is nearly free while both cores are busy,
//! but costs two wakeups while they sleep, which dominates a group heartbeat or a producer that waits for
//! each acknowledgement. So a connection whose requests arrive one at a time and each wake the same other
//! core migrates to that core. So does a producer that pipelines small requests for one core, if they often wake
//! it. Busy cores need no wakeup, so under load connections stay where they were assigned.

use crate::mailbox::CoresUsed;

/// Consecutive requests that must wake the same core before the first migration. Each migration doubles the
/// threshold, so a client that alternates between cores soon stops migrating.
const INITIAL_THRESHOLD: u32 = 4;
/// A pipeline has to drain for a migration, so it needs a streak that is this many times as long.
const PIPELINED_FACTOR: u32 = 32;
/// Reading a larger request on another core is worth the wakeups.
pub(super) const SMALL_PRODUCE_BYTES_MAX: usize = 64 << 10;

/// Tracks for how long a connection's requests have gone to the same other core.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Affinity {
    threshold: u32,
    core: usize,
    /// The consecutive requests that arrived one at a time, and woke `core`.
    streak: u32,
    /// The consecutive small Produce requests for `core`, and how many of them woke it.
    produces: u32,
    wakeups: u32,
}

#[derive(Clone, Copy)]
pub(super) struct HandledRequest {
    pub(super) cores: CoresUsed,
    /// No other request of the connection was in flight.
    pub(super) is_alone: bool,
    pub(super) is_small_produce: bool,
    /// Nothing has been read beyond it, which a migration requires.
    pub(super) is_last: bool,
}

impl Affinity {
    pub(crate) fn new() -> Self {
        Self { threshold: INITIAL_THRESHOLD, core: 0, streak: 0, produces: 0, wakeups: 0 }
    }

    /// For a connection to a core's own listener, which never migrates.
    pub(crate) fn pinned() -> Self {
        Self { threshold: u32::MAX, ..Self::new() }
    }

    /// Returns the core to which the connection should migrate, if any.
    pub(super) fn record_request(&mut self, request: HandledRequest) -> Option<usize> {
        let restarted = Self { threshold: self.threshold, ..Self::new() };
        let (CoresUsed::Woken(core) | CoresUsed::Awake(core)) = request.cores else {
            *self = restarted;
            return None;
        };
        if core != self.core {
            *self = Self { core, ..restarted };
        }
        let has_woken = request.cores == CoresUsed::Woken(core);
        self.streak = if has_woken && request.is_alone { self.streak.saturating_add(1) } else { 0 };
        (self.produces, self.wakeups) = match request.is_small_produce {
            true => (self.produces.saturating_add(1), self.wakeups.saturating_add(has_woken.into())),
            false => (0, 0),
        };
        let is_due = request.is_last && (self.judge_produces() || self.streak >= self.threshold);
        (is_due && self.threshold < u32::MAX).then_some(core)
    }

    /// Each full streak is judged once, so that a pipeline that cannot drain is not stopped again at once.
    fn judge_produces(&mut self) -> bool {
        self.produces >= self.threshold.saturating_mul(PIPELINED_FACTOR)
            && std::mem::take(&mut self.wakeups) >= std::mem::take(&mut self.produces) / 4
    }

    /// The initial state on the destination core, with a doubled threshold.
    pub(crate) fn after_migration(self) -> Self {
        Self { threshold: self.threshold.saturating_mul(2), ..Self::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(cores: CoresUsed, is_alone: bool) -> HandledRequest {
        HandledRequest { cores, is_alone, is_small_produce: false, is_last: true }
    }

    fn record_wakeups(affinity: &mut Affinity, cores: &[usize]) -> Vec<Option<usize>> {
        cores.iter().map(|core| affinity.record_request(request(CoresUsed::Woken(*core), true))).collect()
    }

    #[test]
    fn four_requests_in_a_row_for_one_sleeping_core_move_a_connection_there() {
        let mut affinity = Affinity::new();
        assert_eq!(record_wakeups(&mut affinity, &[1, 1, 1, 1]), [None, None, None, Some(1)]);
        let mut affinity = Affinity::new();
        assert_eq!(record_wakeups(&mut affinity, &[0, 0, 0, 0]), [None, None, None, Some(0)]);
    }

    #[test]
    fn mixed_pipelined_and_pinned_connections_stay() {
        let mut affinity = Affinity::new();
        for contacted in [CoresUsed::Woken(2), CoresUsed::Awake(1), CoresUsed::Unused, CoresUsed::Mixed] {
            assert_eq!(record_wakeups(&mut affinity, &[1, 1, 1]), [None; 3]);
            assert_eq!(affinity.record_request(request(contacted, true)), None);
        }
        for _ in 0..200 {
            assert_eq!(
                affinity.record_request(request(CoresUsed::Woken(1), false)),
                None,
                "another request is in flight"
            );
        }
        let mut pinned = Affinity::pinned();
        assert_eq!(record_wakeups(&mut pinned, &[1; 20]), [None; 20]);
    }

    #[test]
    fn a_pipelining_producer_moves_to_its_only_core_unless_that_is_busy() {
        use CoresUsed::{Awake, Woken};
        let moves_at = |cores: fn(usize) -> CoresUsed| {
            let mut affinity = Affinity::new();
            let produce = |at| HandledRequest { is_small_produce: true, ..request(cores(at), false) };
            Vec::from_iter((1..300).filter(|at| affinity.record_request(produce(*at)).is_some()))
        };
        assert_eq!(moves_at(|at| if at % 4 == 1 { Woken(1) } else { Awake(1) }), [128, 256]);
        assert!(moves_at(|at| if at % 5 == 1 { Woken(1) } else { Awake(1) }).is_empty());
        assert!(moves_at(|at| Woken(at / 100)).is_empty());
    }

    #[test]
    fn each_migration_doubles_the_threshold() {
        let mut affinity = Affinity::new().after_migration();
        assert_eq!(record_wakeups(&mut affinity, &[1; 7]), [None; 7]);
        assert_eq!(record_wakeups(&mut affinity, &[1]), [Some(1)]);
        let often = (0..100).fold(affinity, |affinity, _| affinity.after_migration());
        assert_eq!(record_wakeups(&mut often.clone(), &[1; 100]), [None; 100]);
    }
}

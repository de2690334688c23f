//! Decides when a connection migrates to the core that does its work.
//!
//! Work for another core takes one message there and one back. That is nearly free while both cores are busy,
//! but costs two wakeups while they sleep, which dominates a group heartbeat or a producer that waits for
//! each acknowledgement. So a connection whose requests arrive one at a time and each wake the same other
//! core migrates to that core. Busy cores need no wakeup, so under load connections stay where they were
//! assigned.

use crate::mailbox::CoresUsed;

/// Consecutive requests that must wake the same core before the first migration. Each migration doubles the
/// threshold, so a client that alternates between cores soon stops migrating.
const INITIAL_THRESHOLD: u32 = 4;

/// Tracks how many consecutive requests of a connection woke the same other core.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Affinity {
    threshold: u32,
    core: usize,
    streak: u32,
}

impl Affinity {
    pub(crate) fn new() -> Self {
        Self { threshold: INITIAL_THRESHOLD, core: 0, streak: 0 }
    }

    /// For a connection to a core's own listener, which never migrates.
    pub(crate) fn pinned() -> Self {
        Self { threshold: u32::MAX, ..Self::new() }
    }

    /// Records which cores a request used. `is_only_request`: no other request of the connection was in
    /// flight. Returns the core to which the connection should migrate, if any.
    pub(crate) fn record_request(&mut self, contacted: CoresUsed, is_only_request: bool) -> Option<usize> {
        let CoresUsed::Woken(core) = contacted else {
            self.streak = 0;
            return None;
        };
        let continues = is_only_request && core == self.core;
        self.streak = if continues { self.streak.saturating_add(1) } else { u32::from(is_only_request) };
        self.core = core;
        (self.streak >= self.threshold && self.threshold < u32::MAX).then_some(core)
    }

    /// The initial state on the destination core, with a doubled threshold.
    pub(crate) fn after_migration(self) -> Self {
        Self { threshold: self.threshold.saturating_mul(2), ..Self::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record_wakeups(affinity: &mut Affinity, cores: &[usize]) -> Vec<Option<usize>> {
        cores.iter().map(|core| affinity.record_request(CoresUsed::Woken(*core), true)).collect()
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
        for contacted in [CoresUsed::Woken(2), CoresUsed::Unused, CoresUsed::Mixed] {
            assert_eq!(record_wakeups(&mut affinity, &[1, 1, 1]), [None; 3]);
            assert_eq!(affinity.record_request(contacted, true), None);
        }
        for _ in 0..20 {
            assert_eq!(
                affinity.record_request(CoresUsed::Woken(1), false),
                None,
                "another request is in flight"
            );
        }
        let mut pinned = Affinity::pinned();
        assert_eq!(record_wakeups(&mut pinned, &[1; 20]), [None; 20]);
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

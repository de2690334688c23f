//! Whether a broker may rely on its metadata to know which partitions it leads.
//!
//! A broker that is paused may be replaced, and finds its clients' requests before it finds that news. Ticks
//! therefore renew a lease that is shorter than any silence for which a broker is replaced. It expires by the
//! clock, because requests may also run before the late tick does. A broker that expects to be replaced
//! suspends its lease.

use std::time::Duration;

use super::thresholds::{LEASE_TERM, SILENCE_MAX, TICK, VERDICT_DELAY};

/// All times are readings of the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct LeaderLease {
    state: State,
    expires_ns: u64,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Held {
        since_ns: u64,
    },
    /// Until `at_risk_until_ns`, the controller may have had a reason to replace the broker.
    Lapsed {
        since_ns: u64,
        at_risk_until_ns: u64,
    },
}

/// A sign of life from the core that responds to the broker's peers.
#[derive(Clone, Copy, Debug)]
pub struct LeaseTick {
    pub sent_ns: u64,
    /// The broker has applied all that the controller had committed at this time.
    pub metadata_as_of_ns: Option<u64>,
}

/// The lease cannot expire before its first tick, so a single node needs no ticks.
impl Default for LeaderLease {
    fn default() -> Self {
        Self { state: State::Held { since_ns: 0 }, expires_ns: u64::MAX }
    }
}

impl LeaderLease {
    /// How often to call [`Self::renew`].
    pub const TICK: Duration = TICK;

    /// Whether the lease has been held without interruption from `start_ns` until now.
    #[inline]
    pub fn covers(&self, start_ns: u64, now_ns: u64) -> bool {
        now_ns < self.expires_ns && matches!(self.state, State::Held { since_ns } if since_ns <= start_ns)
    }

    /// The time since the lease was found expired or was suspended, unless it has been regained.
    pub fn lapsed_for(&self, now_ns: u64) -> Option<Duration> {
        let State::Lapsed { since_ns, .. } = self.state else { return None };
        Some(Duration::from_nanos(now_ns - since_ns))
    }

    /// Only metadata ends a lapse, because the mere passing of time does not show who leads.
    pub fn renew(&mut self, tick: LeaseTick, now_ns: u64) {
        let has_expired = now_ns >= self.expires_ns;
        self.expires_ns = tick.sent_ns + LEASE_TERM.as_nanos() as u64;
        if has_expired {
            self.lapse(now_ns, now_ns);
        } else if let State::Lapsed { at_risk_until_ns, .. } = self.state
            && tick.metadata_as_of_ns >= Some(at_risk_until_ns + VERDICT_DELAY.as_nanos() as u64)
        {
            self.state = State::Held { since_ns: now_ns };
        }
    }

    /// Call before telling the controller that it may replace this broker, which may take long to arrive.
    pub fn suspend(&mut self, now_ns: u64) {
        self.lapse(now_ns, now_ns + SILENCE_MAX.as_nanos() as u64);
    }

    fn lapse(&mut self, now_ns: u64, until_ns: u64) {
        self.state = match self.state {
            State::Held { .. } => State::Lapsed { since_ns: now_ns, at_risk_until_ns: until_ns },
            State::Lapsed { since_ns, at_risk_until_ns } => {
                State::Lapsed { since_ns, at_risk_until_ns: at_risk_until_ns.max(until_ns) }
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NS_PER_MS: u64 = 1_000_000;

    fn covers(lease: &LeaderLease, start_ms: u64, now_ms: u64) -> bool {
        lease.covers(start_ms * NS_PER_MS, now_ms * NS_PER_MS)
    }

    /// Returns whether the lease is held after a punctual delivery.
    fn tick(lease: &mut LeaderLease, now_ms: u64, as_of_ms: Option<u64>) -> bool {
        let sent_ns = now_ms * NS_PER_MS;
        lease.renew(LeaseTick { sent_ns, metadata_as_of_ns: as_of_ms.map(|it| it * NS_PER_MS) }, sent_ns);
        covers(lease, now_ms, now_ms)
    }

    #[test]
    fn punctual_ticks_need_no_metadata_and_expiry_needs_no_tick() {
        let mut lease = LeaderLease::default();
        assert_eq!([5000, 5100, 5499].map(|now_ms| tick(&mut lease, now_ms, None)), [true; 3]);
        assert!(covers(&lease, 0, 5898));
        assert!(!covers(&lease, 5899, 5899));
    }

    #[test]
    fn a_late_delivery_does_not_extend_the_term() {
        let mut lease = LeaderLease::default();
        lease.renew(LeaseTick { sent_ns: 0, metadata_as_of_ns: None }, 250 * NS_PER_MS);
        assert_eq!([399, 400].map(|now_ms| covers(&lease, 0, now_ms)), [true, false]);
    }

    #[test]
    fn a_pause_does_not_shorten_a_suspension() {
        let mut lease = LeaderLease::default();
        assert!(tick(&mut lease, 0, Some(0)));
        lease.suspend(0);
        assert!(!covers(&lease, 0, 0));
        assert_eq!((500..9000).step_by(100).find(|it| tick(&mut lease, *it, Some(*it))), Some(5000));
    }

    #[test]
    fn a_lapse_ends_only_with_metadata_from_well_after_the_last_pause() {
        for (age_ms, end_ms) in [(0, Some(7000)), (500, Some(7500)), (u64::MAX, None)] {
            let mut lease = LeaderLease::default();
            assert_eq!([0, 1000, 5000].map(|now_ms| tick(&mut lease, now_ms, None)), [true, false, false]);
            assert_eq!(lease.lapsed_for(5000 * NS_PER_MS), Some(Duration::from_secs(4)));
            let mut times_ms = (5100..60_000_u64).step_by(TICK.as_millis() as usize);
            assert_eq!(times_ms.find(|it| tick(&mut lease, *it, it.checked_sub(age_ms))), end_ms);
            assert!(
                !covers(&lease, 0, end_ms.unwrap_or(60_000)),
                "what began before the pause stays in doubt"
            );
        }
    }
}

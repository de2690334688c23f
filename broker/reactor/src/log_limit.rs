//! Rate limits for log lines about repeated or lasting conditions. Times come from [`crate::Host::now_ns`].

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

/// The minimum time between two lines about the same condition.
const INTERVAL_NS: u64 = 30_000_000_000;
/// A failure that a retry resolves within this time is routine, such as a leader election or a restart.
const GRACE_NS: u64 = 2_000_000_000;

/// Limits lines about an event that can occur at any rate, such as a rejected request. The first event is
/// logged, then one per interval.
#[derive(Debug, Default)]
pub struct LogLimit {
    next_ns: Cell<u64>,
    suppressed: Cell<u64>,
}

impl LogLimit {
    /// Returns `Some` if this event should be logged, with the number of events suppressed since the last
    /// line.
    pub fn admit(&self, now_ns: u64) -> Option<u64> {
        if now_ns < self.next_ns.get() {
            self.suppressed.set(self.suppressed.get() + 1);
            return None;
        }
        self.next_ns.set(now_ns + INTERVAL_NS);
        Some(self.suppressed.take())
    }
}

/// A [`LogLimit`] per cause, so that a frequent cause does not hide the others.
#[derive(Debug, Default)]
pub struct CauseLimit {
    /// The limit of each cause, with the time of its last occurrence.
    causes: RefCell<BTreeMap<String, (u64, LogLimit)>>,
    /// The limit shared by the causes that do not fit into the table.
    overflow: LogLimit,
}

/// Peers choose part of a cause's text, so there can be any number of causes.
const CAUSES_MAX: usize = 32;
const CAUSE_KEPT_NS: u64 = 60_000_000_000;

impl CauseLimit {
    /// Like [`LogLimit::admit`], for the events of one cause.
    pub fn admit(&self, cause: String, now_ns: u64) -> Option<u64> {
        let mut causes = self.causes.borrow_mut();
        if !causes.contains_key(&cause) && causes.len() == CAUSES_MAX {
            causes.retain(|_, (last_ns, _)| now_ns < *last_ns + CAUSE_KEPT_NS);
            if causes.len() == CAUSES_MAX {
                return self.overflow.admit(now_ns);
            }
        }
        let (last_ns, limit) = causes.entry(cause).or_default();
        *last_ns = now_ns;
        limit.admit(now_ns)
    }
}

/// Limits lines about an event that normally deserves a line each time, but can affect thousands of
/// partitions at once.
#[derive(Debug, Default)]
pub struct LogBudget {
    renewal_ns: Cell<u64>,
    lines_left: Cell<u32>,
    suppressed: Cell<u64>,
}

impl LogBudget {
    const LINES_PER_INTERVAL: u32 = 50;

    /// Returns `Some` if this event should be logged, with the number of events suppressed since the last
    /// line.
    pub fn admit(&self, now_ns: u64) -> Option<u64> {
        if now_ns >= self.renewal_ns.get() {
            self.renewal_ns.set(now_ns + INTERVAL_NS);
            self.lines_left.set(Self::LINES_PER_INTERVAL);
        }
        let Some(lines_left) = self.lines_left.get().checked_sub(1) else {
            self.suppressed.set(self.suppressed.get() + 1);
            return None;
        };
        self.lines_left.set(lines_left);
        Some(self.suppressed.take())
    }
}

/// Limits lines about a retried operation: a warning after the grace period, then one per interval, and a
/// line when the operation succeeds again.
#[derive(Debug, Default)]
pub struct FailureStreak {
    since_ns: Cell<Option<u64>>,
    warned_ns: Cell<Option<u64>>,
}

impl FailureStreak {
    /// Records a failure. If a warning is due, returns how long the operation has been failing.
    pub fn failed(&self, now_ns: u64) -> Option<Duration> {
        let since_ns = self.since_ns.get().unwrap_or(now_ns);
        self.since_ns.set(Some(since_ns));
        let due_ns = self.warned_ns.get().map_or(since_ns + GRACE_NS, |warned_ns| warned_ns + INTERVAL_NS);
        (now_ns >= due_ns).then(|| {
            self.warned_ns.set(Some(now_ns));
            Duration::from_nanos(now_ns - since_ns)
        })
    }

    /// Records a success. If this ends a streak that was warned about, returns the streak's duration.
    pub fn succeeded(&self, now_ns: u64) -> Option<Duration> {
        let since_ns = self.since_ns.take()?;
        self.warned_ns.take().map(|_| Duration::from_nanos(now_ns - since_ns))
    }

    /// Whether the current streak has outlasted the grace period.
    pub fn is_lasting(&self) -> bool {
        self.warned_ns.get().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_NS: u64 = 1_000_000_000;

    #[test]
    fn one_event_per_interval_is_admitted_with_the_count_of_the_others() {
        let limit = LogLimit::default();
        let admitted: Vec<_> =
            (0..70).filter_map(|second| Some((second, limit.admit(second * SECOND_NS)?))).collect();
        assert_eq!(admitted, [(0, 0), (30, 29), (60, 29)]);
    }

    #[test]
    fn frequent_cause_does_not_hide_another_and_many_causes_do_not_flood_the_log() {
        let log = CauseLimit::default();
        assert_eq!((0..100).filter_map(|now_ns| log.admit("probe".to_owned(), now_ns)).count(), 1);
        assert_eq!(log.admit("expired".to_owned(), 100), Some(0));
        let logged = (0..1000).filter_map(|number| log.admit(format!("name {number}"), 200)).count();
        assert_eq!(logged, CAUSES_MAX - 2 + 1);
        assert_eq!(log.admit("probe".to_owned(), CAUSE_KEPT_NS), Some(99));
        assert_eq!(log.admit("later".to_owned(), 2 * CAUSE_KEPT_NS), Some(0));
    }

    #[test]
    fn lasting_failure_is_reported_after_the_grace_period_and_then_once_per_interval() {
        let streak = FailureStreak::default();
        let warnings: Vec<_> = (10..80).filter_map(|second| streak.failed(second * SECOND_NS)).collect();
        assert_eq!(warnings, [2, 32, 62].map(Duration::from_secs));
        assert!(streak.is_lasting());
        assert_eq!(streak.succeeded(80 * SECOND_NS), Some(Duration::from_secs(70)));
        assert!(!streak.is_lasting());
    }

    #[test]
    fn burst_is_admitted_up_to_the_budget_and_the_rest_is_counted() {
        let budget = LogBudget::default();
        assert_eq!((0..1000).filter_map(|_| budget.admit(SECOND_NS)).count(), 50);
        assert_eq!(budget.admit(30 * SECOND_NS), None);
        assert_eq!(budget.admit(31 * SECOND_NS), Some(951));
    }

    #[test]
    fn brief_failures_are_not_reported() {
        let streak = FailureStreak::default();
        for second in (0..60).step_by(2) {
            assert_eq!(streak.failed(second * SECOND_NS), None);
            assert_eq!(streak.succeeded((second + 1) * SECOND_NS), None);
        }
    }
}

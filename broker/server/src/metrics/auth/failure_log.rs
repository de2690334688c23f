//! Rate limit for logging failed authentications: one line per client address and cause per interval, so that
//! one misconfigured client neither floods the log nor hides another.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;

use reactor::log_limit::LogLimit;

#[derive(Debug, Default)]
pub(super) struct FailureLog {
    limits: RefCell<BTreeMap<(IpAddr, String), LogLimit>>,
    /// The limit shared by all entries that do not fit into the table.
    overflow: LogLimit,
    /// The time from which a full table may be cleared.
    stale_ns: Cell<u64>,
}

impl FailureLog {
    /// Returns `Some` if this failure should be logged, with the number of similar failures suppressed.
    pub(super) fn admit(&self, client: IpAddr, cause: &str, now_ns: u64) -> Option<u64> {
        let mut limits = self.limits.borrow_mut();
        if limits.len() == ENTRIES_MAX && now_ns >= self.stale_ns.get() {
            limits.clear();
        }
        if limits.is_empty() {
            self.stale_ns.set(now_ns + TABLE_LIFETIME_NS);
        }
        let key = (client, cause.to_owned());
        if limits.len() == ENTRIES_MAX && !limits.contains_key(&key) {
            return self.overflow.admit(now_ns);
        }
        limits.entry(key).or_default().admit(now_ns)
    }
}

const ENTRIES_MAX: usize = 64;
const TABLE_LIFETIME_NS: u64 = 60_000_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_clients_cannot_flood_the_log_or_silence_it_for_long() {
        let log = FailureLog::default();
        let logged = |first: u8, now_ns| {
            (0..=255).filter_map(|last| log.admit([10, 0, first, last].into(), "cause", now_ns)).count()
        };
        assert_eq!(logged(0, 0), ENTRIES_MAX + 1);
        assert_eq!(logged(0, 1) + logged(1, 1), 0);
        assert_eq!(logged(2, TABLE_LIFETIME_NS), ENTRIES_MAX + 1);
    }
}

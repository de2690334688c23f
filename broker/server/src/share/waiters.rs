//! The fetches that wait on one share partition, and which of them to wake.
//!
//! A record goes to one consumer, so only one fetch at a time is woken for records: the one that has waited
//! longest. The next is woken once that one has visited or ended, if records are left.

use std::ops::Range;

use super::inbox::FetchId;

/// What a fetch waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// State that was read from the share coordinator at this time or later.
    State {
        since_ns: u64,
    },
    /// A lease that reaches this time. The fetch has found records, and keeps its turn.
    Lease {
        until_ns: u64,
    },
    Records,
    /// Records from the object store.
    Download,
    /// Any change of this backlog, which was not enough for the fetch.
    Change(Range<i64>),
}

#[derive(Default)]
pub(super) struct Waiters(Vec<Waiter>);

struct Waiter {
    fetch: FetchId,
    wait: Wait,
    is_woken: bool,
}

impl Waiters {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Replaces what a fetch waits for.
    pub(super) fn set(&mut self, fetch: FetchId, wait: Option<Wait>) {
        self.0.retain(|waiter| waiter.fetch != fetch);
        self.0.extend(wait.map(|wait| Waiter { fetch, wait, is_woken: false }));
    }

    /// Call at each notification of the partition, which may be that of a download.
    pub(super) fn end_download_waits(&mut self) {
        self.0
            .iter_mut()
            .filter(|waiter| waiter.wait == Wait::Download)
            .for_each(|it| it.wait = Wait::Records);
    }

    /// Chooses the fetches to wake on a partition whose state was read at `read_ns`. `backlog` reaches from
    /// the first deliverable offset to the end of what the group may read.
    pub(super) fn wake(
        &mut self,
        read_ns: u64,
        lease_end_ns: u64,
        backlog: &Range<i64>,
        mut wake: impl FnMut(FetchId),
    ) {
        let mut is_claimed = self.0.iter().any(|waiter| match waiter.wait {
            Wait::Lease { .. } => true,
            Wait::Records => waiter.is_woken,
            Wait::State { .. } | Wait::Download | Wait::Change(_) => false,
        });
        for waiter in self.0.iter_mut().filter(|waiter| !waiter.is_woken) {
            waiter.is_woken = match &waiter.wait {
                Wait::State { since_ns } => read_ns >= *since_ns,
                Wait::Lease { until_ns } => lease_end_ns >= *until_ns,
                Wait::Download => false,
                _ if backlog.is_empty() => false,
                Wait::Records => !std::mem::replace(&mut is_claimed, true),
                Wait::Change(seen) => seen != backlog,
            };
            if waiter.is_woken {
                wake(waiter.fetch);
            }
        }
    }

    pub(super) fn into_fetches(self) -> impl Iterator<Item = FetchId> {
        self.0.into_iter().map(|waiter| waiter.fetch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn woken(waiters: &mut Waiters, backlog: Range<i64>) -> Vec<u64> {
        let mut numbers = Vec::new();
        waiters.wake(7, 7, &backlog, |fetch| numbers.push(fetch.number));
        numbers
    }

    #[test]
    fn records_wake_one_fetch_at_a_time() {
        let (mut waiters, fetch) = (Waiters::default(), |number| FetchId { core: 0, number });
        let state = |since_ns| Wait::State { since_ns };
        let waits = [Wait::Records, Wait::Records, Wait::Change(0..5), state(7), state(8)];
        for (number, wait) in (0..).zip(waits) {
            waiters.set(fetch(number), Some(wait));
        }
        assert_eq!(woken(&mut waiters, 0..0), [3]);
        assert_eq!(woken(&mut waiters, 0..5), [0]);
        assert_eq!(woken(&mut waiters, 0..9), [2]);
        waiters.set(fetch(0), None);
        assert_eq!(woken(&mut waiters, 0..9), [1]);
    }
}

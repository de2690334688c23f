//! An amount of memory, or a number of places, that users share.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use crate::{Name, lock};

/// Clones share their state.
#[derive(Clone, Debug)]
pub struct Budget(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    limit: usize,
    /// The limit for the holder of the overdraft.
    ceiling: usize,
    /// Its holder, and the sum of its reservations that do not count towards `limit`.
    overdraft: Option<(Holder, usize)>,
    used: usize,
    by_user: BTreeMap<Name, usize>,
}

/// A piece of work, which may have several reservations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holder(u64);

/// Part of a budget, until it is dropped.
#[derive(Debug)]
pub struct Reservation {
    budget: Budget,
    user: Option<Name>,
    holder: Holder,
    amount: usize,
    is_overdrawn: bool,
}

impl Holder {
    pub fn unique() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

impl Budget {
    pub fn new(limit: usize) -> Self {
        Self::with_overdraft(limit, limit)
    }

    /// For one holder at a time the limit is `ceiling`, so that a small budget still admits the largest work.
    pub fn with_overdraft(limit: usize, ceiling: usize) -> Self {
        Self(Arc::new(Mutex::new(State {
            limit,
            ceiling,
            overdraft: None,
            used: 0,
            by_user: BTreeMap::new(),
        })))
    }

    /// Returns an empty reservation. Those without a user may take all of the budget.
    pub fn reservation(&self, user: Option<Name>) -> Reservation {
        self.reservation_of(Holder::unique(), user)
    }

    pub fn reservation_of(&self, holder: Holder, user: Option<Name>) -> Reservation {
        Reservation { budget: self.clone(), user, holder, amount: 0, is_overdrawn: false }
    }

    pub fn reserve(&self, user: Option<Name>, amount: usize) -> Option<Reservation> {
        let mut reservation = self.reservation(user);
        reservation.resize(amount).then_some(reservation)
    }

    pub fn used(&self) -> usize {
        lock(&self.0).used
    }
}

impl Reservation {
    pub fn amount(&self) -> usize {
        self.amount
    }

    /// Whether more than half of the budget is used, or more than half of what this user may have.
    pub fn is_scarce(&self) -> bool {
        let state = lock(&self.budget.0);
        let own = self.user.and_then(|user| state.by_user.get(&user).copied()).unwrap_or(0);
        state.used > state.limit / 2 || own > (state.limit - state.used + own) / 4
    }

    /// Returns false, and changes nothing, if the user may not have that much. It does not wait, because
    /// holders that each have a part could wait for each other.
    #[must_use]
    pub fn resize(&mut self, amount: usize) -> bool {
        if amount == self.amount {
            return true;
        }
        let state = &mut *lock(&self.budget.0);
        let resized = |total: usize| (total - self.amount).saturating_add(amount);
        let used = resized(state.used);
        let own = self.user.map_or(0, |user| resized(state.by_user.get(&user).copied().unwrap_or(0)));
        // The last place goes to a user who has none.
        let fits = |limit: usize| limit.checked_sub(used).is_some_and(|free| own <= free + 1);
        let (holder, overdrawn) = state.overdraft.unwrap_or((self.holder, 0));
        let besides = overdrawn - if self.is_overdrawn { self.amount } else { 0 };
        let (grows, exceeds) = (amount > self.amount, !fits(state.limit.saturating_add(besides)));
        if grows && (!fits(state.ceiling) || exceeds && holder != self.holder) {
            return false;
        }
        self.is_overdrawn = exceeds && amount > 0 && (grows || self.is_overdrawn);
        let overdrawn = besides + if self.is_overdrawn { amount } else { 0 };
        state.overdraft = (overdrawn > 0).then_some((holder, overdrawn));
        match self.user {
            Some(user) if own > 0 => state.by_user.insert(user, own),
            Some(user) => state.by_user.remove(&user),
            None => None,
        };
        (state.used, self.amount) = (used, amount);
        true
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        assert!(self.resize(0), "a reservation can always shrink");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lone_user_learns_of_scarcity_before_its_limit() {
        let mut held = Budget::new(16).reservation(Some(Name::of("a")));
        assert_eq!([4, 5, 8].map(|amount| held.resize(amount) && held.is_scarce()), [false, true, true]);
    }

    #[test]
    fn each_greedy_user_gets_half_of_what_is_left() {
        let budget = Budget::new(16);
        let fill = |user| (0..).map_while(|_| budget.reserve(Some(Name::of(user)), 1)).collect::<Vec<_>>();
        let held = ["a", "b", "c", "d", "e", "f"].map(fill);
        assert_eq!(held.each_ref().map(Vec::len), [8, 4, 2, 1, 1, 0]);
        drop(held);
        assert!(lock(&budget.0).by_user.is_empty());
        let mut anonymous = budget.reserve(None, 16).unwrap();
        assert!(!anonymous.resize(17) && !anonymous.resize(usize::MAX) && budget.used() == 16);
    }

    #[test]
    fn one_holder_at_a_time_exceeds_the_limit() {
        let (budget, holder) = (Budget::with_overdraft(4, 16), Holder::unique());
        let _small = budget.reserve(None, 1).unwrap();
        let [mut body, mut records] = [(); 2].map(|()| budget.reservation_of(holder, None));
        assert!(body.resize(5) && body.resize(6) && records.resize(6) && !records.resize(10));
        drop(body);
        assert_eq!([3, 4].map(|it| budget.reserve(None, it).is_some()), [true, false]);
        drop(records);
        assert!(budget.reserve(None, 15).is_some());
    }
}

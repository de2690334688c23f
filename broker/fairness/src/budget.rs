//! An amount of memory, or a number of places, that users share.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use crate::{Name, lock};

/// Clones share their state.
#[derive(Clone, Debug)]
pub struct Budget(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    limit: usize,
    used: usize,
    by_user: BTreeMap<Name, usize>,
}

/// Part of a budget, until it is dropped.
#[derive(Debug)]
pub struct Reservation {
    budget: Budget,
    user: Option<Name>,
    amount: usize,
}

impl Budget {
    pub fn new(limit: usize) -> Self {
        Self(Arc::new(Mutex::new(State { limit, used: 0, by_user: BTreeMap::new() })))
    }

    /// Returns an empty reservation. Those without a user may take all of the budget.
    pub fn reservation(&self, user: Option<Name>) -> Reservation {
        Reservation { budget: self.clone(), user, amount: 0 }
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
        let is_fair = state.limit.checked_sub(used).is_some_and(|free| own <= free + 1);
        if amount > self.amount && !is_fair {
            return false;
        }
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
}

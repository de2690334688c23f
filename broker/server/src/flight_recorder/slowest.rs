//! The few longest items of each recent period. One bad moment cannot displace the record of another.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::VecDeque;

use reactor::stalls::STALL_NS;

const PERIOD_NS: u64 = 10_000_000_000;
const PERIODS: u64 = 60;

pub(super) struct Slowest<T, const ITEMS_PER_PERIOD: usize> {
    /// Oldest first.
    periods: RefCell<VecDeque<Period<T>>>,
}

struct Period<T> {
    number: u64,
    /// With their durations, longest first.
    items: Vec<(u64, T)>,
}

impl<T, const ITEMS_PER_PERIOD: usize> Default for Slowest<T, ITEMS_PER_PERIOD> {
    fn default() -> Self {
        Self { periods: RefCell::default() }
    }
}

impl<T: Clone, const ITEMS_PER_PERIOD: usize> Slowest<T, ITEMS_PER_PERIOD> {
    /// The duration that an item of the time `at_ns` must exceed.
    pub(super) fn threshold_ns(&self, at_ns: u64) -> u64 {
        let (periods, number) = (self.periods.borrow(), at_ns / PERIOD_NS);
        let period = periods.iter().rfind(|it| it.number <= number).filter(|it| it.number == number);
        period
            .and_then(|it| it.items.get(ITEMS_PER_PERIOD - 1))
            .map_or(STALL_NS, |(duration_ns, _)| *duration_ns)
    }

    pub(super) fn insert(&self, at_ns: u64, duration_ns: u64, item: T) {
        if duration_ns <= self.threshold_ns(at_ns) {
            return;
        }
        let (mut periods, number) = (self.periods.borrow_mut(), at_ns / PERIOD_NS);
        periods.retain(|it| it.number + PERIODS > number);
        let index = periods.binary_search_by_key(&number, |it| it.number).unwrap_or_else(|index| {
            periods.insert(index, Period { number, items: Vec::new() });
            index
        });
        let items = &mut periods[index].items;
        items.truncate(ITEMS_PER_PERIOD - 1);
        items.insert(items.partition_point(|(longer_ns, _)| *longer_ns >= duration_ns), (duration_ns, item));
    }

    /// Like [`Self::select`], but returns only the `count` longest items, longest first.
    pub(super) fn longest(&self, count: usize, now_ns: u64, is_wanted: impl Fn(&T) -> bool) -> Vec<T> {
        let periods = self.periods.borrow();
        let recent = periods.iter().filter(|it| it.number + PERIODS > now_ns / PERIOD_NS);
        let mut items: Vec<_> = recent.flat_map(|it| &it.items).filter(|(_, it)| is_wanted(it)).collect();
        items.sort_by_key(|(duration_ns, _)| Reverse(*duration_ns));
        items.into_iter().take(count).map(|(_, item)| item.clone()).collect()
    }

    pub(super) fn select(&self, now_ns: u64, is_wanted: impl Fn(&T) -> bool) -> Vec<T> {
        let periods = self.periods.borrow();
        let recent = periods.iter().filter(|it| it.number + PERIODS > now_ns / PERIOD_NS);
        recent.flat_map(|it| &it.items).map(|(_, item)| item).filter(|it| is_wanted(it)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_period_keeps_its_longest_items_for_ten_minutes() {
        let slowest = Slowest::<u64, 3>::default();
        for (at_s, ms) in [(11, 5), (12, 9), (25, 1), (13, 2), (14, 7), (15, 3), (26, 0), (1, 4)] {
            slowest.insert(at_s * 1_000_000_000, ms * 1_000_000, ms);
        }
        assert_eq!([0, 1, 3].map(|it| slowest.threshold_ns(it * PERIOD_NS)), [STALL_NS, 5_000_000, STALL_NS]);
        assert_eq!(slowest.select(3 * PERIOD_NS, |_| true), [4, 9, 7, 5, 1]);
        assert_eq!(slowest.select(61 * PERIOD_NS, |_| true), [1]);
        (0..10_000).for_each(|second| slowest.insert(second * 1_000_000_000, 1_000_000 + second, second));
        assert_eq!(slowest.select(0, |_| true).len(), 180);
    }
}

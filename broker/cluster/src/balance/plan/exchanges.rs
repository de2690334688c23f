//! Evens out bytes or traffic without making any count less even: a loaded broker gives a heavy partition to
//! a less loaded one, and usually takes a lighter one in return.
//!
//! Two brokers of one rack could trade all their partitions in such exchanges, and the differences in weight
//! would add up to the gap between them. So an exchange that narrows the gap exists as long as the gap is
//! clearly larger than the heaviest partition.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::layout::{Dimension, LEVELS, Layout};
use super::repeat;

/// Returns whether anything moved.
pub(super) fn even_out(layout: &mut Layout<'_>, by: Dimension) -> bool {
    let (share, traffic) = (Share::of(layout, by), Share::of(layout, Dimension::Traffic));
    repeat(|| PASSES.iter().any(|pass| sweep(layout, Goal { by, share, traffic, pass: *pass })))
}

#[derive(Clone, Copy)]
struct Goal {
    by: Dimension,
    share: Share,
    /// The balance that exchanges by bytes must preserve.
    traffic: Share,
    pass: Pass,
}

/// Which exchanges are considered.
#[derive(Clone, Copy)]
struct Pass {
    /// Whether an exchange may take a broker past its fair share.
    may_overshoot: bool,
    /// The weight that an exchange may add to the plan's copies, as a multiple of the weight that it shifts.
    cost_max: i128,
}

/// The load of each broker in a perfect balance, and the tolerated distance from it.
#[derive(Clone, Copy)]
struct Share {
    fair: u64,
    slack: u64,
}

/// A loaded broker and a less loaded one.
struct Pair {
    goal: Goal,
    from: usize,
    to: usize,
    /// By level: what `to` can give in return for a partition of the same group.
    returns: [BTreeSet<Offer>; LEVELS],
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Offer {
    group: usize,
    added_copies: i8,
    weight: u64,
    bytes: u64,
    at: usize,
}

/// Visits each uneven pair of brokers once, the most uneven first.
fn sweep(layout: &mut Layout<'_>, goal: Goal) -> bool {
    let mut order: Vec<usize> = (0..layout.workload.brokers).collect();
    order.sort_by_key(|broker| layout.load(*broker, goal.by));
    let mut has_moved = false;
    for &to in &order {
        for &from in order.iter().rev() {
            has_moved |= Pair { goal, from, to, returns: Default::default() }.exchange(layout);
        }
    }
    has_moved
}

impl Pair {
    fn exchange(mut self, layout: &mut Layout<'_>) -> bool {
        let Some((shift_min, _)) = self.useful_shifts(layout) else { return false };
        let mut offers = self.offers(layout, 0, self.from, self.to);
        offers.retain(|offer| offer.weight >= shift_min);
        if offers.is_empty() {
            return false;
        }
        offers.sort_unstable_by_key(|it| (it.added_copies, Reverse(it.weight), it.bytes, it.at));
        self.returns =
            std::array::from_fn(|level| self.offers(layout, level, self.to, self.from).into_iter().collect());
        let mut has_moved = false;
        for offer in offers {
            let Some(shifts) = self.useful_shifts(layout) else { break };
            let Some(returned) = self.best_return(layout, offer, shifts) else { continue };
            layout.transfer(offer.at, self.from, self.to);
            if let Some(returned) = returned {
                layout.transfer(returned.at, self.to, self.from);
            }
            has_moved = true;
        }
        has_moved
    }

    /// Returns the least and the most weight that an exchange should shift, unless the pair is even enough.
    fn useful_shifts(&self, layout: &Layout<'_>) -> Option<(u64, u64)> {
        let Goal { by, share, pass, .. } = self.goal;
        let (high, low) = (layout.load(self.from, by), layout.load(self.to, by));
        let gap = high.saturating_sub(low);
        let is_tolerated = high <= share.fair + share.slack && low + share.slack >= share.fair;
        if is_tolerated || gap <= share.slack || by == Dimension::Bytes && gap <= BYTES_GAP_MIN {
            return None;
        }
        // All exchanges below this minimum together would not close a quarter of the gap.
        let least = gap / 4 / layout.held_by(self.from).len() as u64 + 1;
        // Above this maximum, the brokers would nearly swap their loads.
        let mut most = gap - gap.div_ceil(4);
        if !pass.may_overshoot {
            most = most.min(high.saturating_sub(share.fair)).min(share.fair.saturating_sub(low));
        }
        (least <= most).then_some((least, most))
    }

    fn offers(&self, layout: &Layout<'_>, level: usize, from: usize, to: usize) -> Vec<Offer> {
        let offer = |&at: &usize| {
            let item = &layout.workload.items[at];
            let (weight, bytes) = (item.weight(self.goal.by), item.weight(Dimension::Bytes));
            let added_copies = layout.added_copies(at, from, to);
            Offer { group: item.groups[level], added_copies, weight, bytes, at }
        };
        layout
            .held_by(from)
            .iter()
            .filter(|at| layout.may_transfer(**at, level, from, to))
            .map(offer)
            .collect()
    }

    /// Finds the exchange for `offer` that copies the least for what it shifts. `Some(None)` is an exchange
    /// with nothing in return.
    fn best_return(
        &mut self,
        layout: &Layout<'_>,
        offer: Offer,
        shifts: (u64, u64),
    ) -> Option<Option<Offer>> {
        let lightest = offer.weight.saturating_sub(shifts.1);
        let heaviest = offer.weight.checked_sub(shifts.0.max(offer.weight / SHIFT_MIN_DIVISOR))?;
        let mut candidates = Vec::new();
        if lightest == 0 && layout.may_transfer(offer.at, LEVELS, self.from, self.to) {
            candidates.push(None);
        }
        for level in 0..LEVELS {
            if lightest > heaviest || !layout.may_transfer(offer.at, level, self.from, self.to) {
                break;
            }
            let group = layout.workload.items[offer.at].groups[level];
            for added_copies in -1..=1 {
                let first = Offer { group, added_copies, weight: lightest, bytes: 0, at: 0 };
                let last = Offer { weight: heaviest, bytes: u64::MAX, at: usize::MAX, ..first };
                candidates.extend(self.lightest_return(layout, level, offer, [first, last]).map(Some));
            }
        }
        let cost = |it: Offer| i128::from(it.added_copies) * i128::from(it.weight);
        let rated = candidates.into_iter().filter_map(|returned| {
            let shift = i128::from(offer.weight - returned.map_or(0, |it| it.weight));
            let cost = cost(offer) + returned.map_or(0, cost);
            let is_allowed =
                cost <= shift * self.goal.pass.cost_max && self.is_harmless(layout, offer, returned);
            is_allowed.then_some((cost * 100 / shift, Reverse(shift), returned))
        });
        rated.min().map(|(_, _, returned)| returned)
    }

    /// Returns the first offer in the range that can be taken. Drops those that earlier exchanges outdated.
    fn lightest_return(
        &mut self,
        layout: &Layout<'_>,
        level: usize,
        offer: Offer,
        [first, last]: [Offer; 2],
    ) -> Option<Offer> {
        loop {
            let is_outdated = |it: &Offer| !layout.may_transfer(it.at, level, self.to, self.from);
            let mut nearest = self.returns[level].range(first..=last).take(RETURNS_TRIED_MAX);
            let found = *nearest.find(|it| is_outdated(it) || self.is_harmless(layout, offer, Some(**it)))?;
            if !is_outdated(&found) {
                return Some(found);
            }
            self.returns[level].remove(&found);
        }
    }

    fn is_harmless(&self, layout: &Layout<'_>, offer: Offer, returned: Option<Offer>) -> bool {
        layout.has_room(offer.at, self.to, returned.map_or(0, |it| it.bytes))
            && returned.is_none_or(|it| layout.has_room(it.at, self.from, offer.bytes))
            && self.keeps_traffic(layout, offer, returned)
    }

    /// Whether the exchange leaves the pair's traffic no further outside of the tolerated range.
    fn keeps_traffic(&self, layout: &Layout<'_>, offer: Offer, returned: Option<Offer>) -> bool {
        let traffic = |it: Offer| layout.workload.items[it.at].weight(Dimension::Traffic);
        let (given, taken) = (traffic(offer), returned.map_or(0, traffic));
        let [from, to] = [self.from, self.to].map(|broker| layout.load(broker, Dimension::Traffic));
        let penalty = |from, to| self.goal.traffic.penalty(from) + self.goal.traffic.penalty(to);
        given == taken || penalty(from + taken - given, to + given - taken) <= penalty(from, to)
    }
}

impl Share {
    fn of(layout: &Layout<'_>, by: Dimension) -> Self {
        let brokers = layout.workload.brokers;
        let fair = (0..brokers).map(|broker| layout.load(broker, by)).sum::<u64>() / brokers.max(1) as u64;
        Self { fair, slack: fair / SLACK_DIVISOR }
    }

    fn penalty(self, load: u64) -> u128 {
        u128::from(load.abs_diff(self.fair).saturating_sub(self.slack)).pow(2)
    }
}

/// A pass runs only if those before it found nothing, so that cheap exchanges are made first.
const PASSES: [Pass; 4] = [
    Pass { may_overshoot: false, cost_max: 1 },
    Pass { may_overshoot: true, cost_max: 1 },
    Pass { may_overshoot: true, cost_max: 3 },
    Pass { may_overshoot: true, cost_max: 2 * SHIFT_MIN_DIVISOR as i128 },
];
/// A broker within this fraction (1/N) of its fair share is left unchanged: more precision is not worth the
/// copying.
const SLACK_DIVISOR: u64 = 10;
/// Partitions whose weights differ by less than this fraction (1/N) are not exchanged.
const SHIFT_MIN_DIVISOR: u64 = 10;
const BYTES_GAP_MIN: u64 = 1 << 20;
/// How many partitions are tried in return for one, if they would upset the balance of traffic or not fit.
const RETURNS_TRIED_MAX: usize = 8;

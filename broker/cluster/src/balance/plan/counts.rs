//! Evens out replica counts with the replicas that are cheapest to move.
//!
//! If a broker has two more of a group's replicas than another in its rack, it also has more of one of the
//! group's topics, and so one that it can give up without making that topic less even. The counts within a
//! rack therefore end up differing by at most one, in every group.

use super::layout::{Dimension, Layout};

/// Makes one pass over the groups. Returns whether any replica moved.
pub(super) fn even_out(layout: &mut Layout<'_>) -> bool {
    let mut has_moved = false;
    for group in 0..layout.workload.groups.len() {
        has_moved |= !layout.is_even(group) && even_out_group(layout, group);
    }
    has_moved
}

/// A broker that may give up replicas.
struct Source {
    broker: usize,
    /// Its partitions, cheapest first.
    offers: Vec<usize>,
    /// By target broker: how many offers were already considered. This keeps a pass linear.
    cursors: Vec<usize>,
}

/// Moves one replica at a time from the broker with the most to the broker with the fewest that can take it.
fn even_out_group(layout: &mut Layout<'_>, group: usize) -> bool {
    let workload = layout.workload;
    let (level, member) = (workload.groups[group].level, workload.groups[group].members[0]);
    let mut sources = sources(layout, group);
    let mut has_moved = false;
    while let Some(fullest) =
        (0..sources.len()).max_by_key(|it| layout.rank(member, level, sources[*it].broker))
    {
        let Source { broker: from, offers, cursors } = &mut sources[fullest];
        let counts = layout.counts(group);
        let targets = (0..workload.brokers)
            .filter(|to| counts[*to] + 2 <= counts[*from] && cursors[*to] < offers.len());
        let Some(to) = targets.min_by_key(|to| layout.rank(member, level, *to)) else {
            sources.swap_remove(fullest);
            continue;
        };
        while let Some(&at) = offers.get(cursors[to]) {
            cursors[to] += 1;
            if layout.may_transfer(at, level, *from, to) && layout.has_room(at, to, 0) {
                layout.transfer(at, *from, to);
                has_moved = true;
                break;
            }
        }
    }
    has_moved
}

fn sources(layout: &Layout<'_>, group: usize) -> Vec<Source> {
    let workload = layout.workload;
    let mut held = vec![Vec::new(); workload.brokers];
    for at in &workload.groups[group].members {
        layout.brokers_of(*at).iter().for_each(|broker| held[*broker].push(*at));
    }
    let source = |(broker, mut offers): (usize, Vec<usize>)| {
        // A replica that the plan already copies can be redirected for free.
        let bytes = |at: usize| workload.items[at].weight(Dimension::Bytes);
        offers.sort_by_cached_key(|at| (!layout.is_new_on(*at, broker), bytes(*at)));
        Source { broker, offers, cursors: vec![0; workload.brokers] }
    };
    held.into_iter().enumerate().filter(|(_, offers)| offers.len() > 1).map(source).collect()
}

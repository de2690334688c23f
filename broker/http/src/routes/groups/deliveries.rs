//! Collects a share group's delivery counts from the leaders of its partitions.

use client::admin::groups::SHARE;
use client::lag::Deliveries;

use super::snapshot::Snapshot;
use crate::brokers::Brokers;

/// Fills in the counts of each partition, and returns their sums.
pub(super) fn count(brokers: &mut Brokers<'_, '_>, snapshot: &mut Snapshot) -> Option<Deliveries> {
    let Snapshot { listing, lag, .. } = snapshot;
    if listing.kind != SHARE {
        return None;
    }
    let reports = brokers.query(brokers.ids(), |client, node| client.share_activity_of(node, &listing.name));
    reports.iter().flat_map(|(_, partitions)| partitions).for_each(|it| lag.set_deliveries(it));
    lag.partitions.iter().filter_map(|it| it.deliveries).reduce(|sum, it| Deliveries {
        in_flight: sum.in_flight.saturating_add(it.in_flight),
        redeliveries: sum.redeliveries.saturating_add(it.redeliveries),
        discarded: sum.discarded.saturating_add(it.discarded),
        dead_letters: sum.dead_letters.saturating_add(it.dead_letters),
        dead_letter_failures: sum.dead_letter_failures.saturating_add(it.dead_letter_failures),
    })
}

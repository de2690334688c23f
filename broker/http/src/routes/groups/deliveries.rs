//! Collects a share group's delivery counts from the leaders of its partitions.

use client::admin::groups::SHARE;

use super::model::Deliveries;
use super::snapshot::Snapshot;
use crate::brokers::Brokers;

/// Fills in the counts of each partition, and returns their sums.
pub(super) fn count(brokers: &mut Brokers<'_, '_>, snapshot: &mut Snapshot) -> Option<Deliveries> {
    let Snapshot { listing, partitions, .. } = snapshot;
    if listing.kind != SHARE {
        return None;
    }
    let reports = brokers.query(brokers.ids(), |client, node| client.share_activity_of(node, &listing.name));
    // With `core_nodes`, every core of a broker reports the same partitions.
    for it in reports.into_iter().flat_map(|(_, partitions)| partitions) {
        if let Ok(at) =
            partitions.binary_search_by_key(&(&it.topic, it.partition), |it| (&it.topic, it.partition))
        {
            partitions[at].deliveries = Some(Deliveries {
                in_flight: it.in_flight,
                redeliveries: it.redeliveries,
                discarded: it.discarded,
                dead_letters: it.dead_letters,
                dead_letter_failures: it.dead_letter_failures,
            });
        }
    }
    partitions.iter().filter_map(|it| it.deliveries).reduce(|sum, it| Deliveries {
        in_flight: sum.in_flight.saturating_add(it.in_flight),
        redeliveries: sum.redeliveries.saturating_add(it.redeliveries),
        discarded: sum.discarded.saturating_add(it.discarded),
        dead_letters: sum.dead_letters.saturating_add(it.dead_letters),
        dead_letter_failures: sum.dead_letter_failures.saturating_add(it.dead_letter_failures),
    })
}

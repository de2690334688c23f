//! Merges state batches. Kafka: where batches overlap, the higher delivery count wins, and then the higher
//! state. The result does not depend on the order of writes, so a write can safely be repeated.

use std::collections::BinaryHeap;

use super::stored::StateBatch;

/// Merges `changed` into `stored`, which is the result of [`combine`], and drops offsets below the start.
pub(super) fn merge(stored: &mut Vec<StateBatch>, changed: &[StateBatch], start_offset: i64) {
    stored.drain(..stored.partition_point(|it| it.last_offset < start_offset));
    if let Some(first) = stored.first_mut() {
        first.first_offset = first.first_offset.max(start_offset);
    }
    let bounds = changed.iter().map(|it| (it.first_offset, it.last_offset));
    let Some((first, last)) = bounds.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))) else { return };
    // Only the batches that overlap or touch the change are combined again.
    let from = stored.partition_point(|it| it.last_offset < first.saturating_sub(1));
    let to = stored.partition_point(|it| it.first_offset <= last.saturating_add(1)).max(from);
    let combined = combine([&stored[from..to], changed].concat(), start_offset);
    let changed = from.saturating_sub(1)..from + combined.len() + 1;
    stored.splice(from..to, combined);
    assert_ordered(&stored[changed.start..changed.end.min(stored.len())], start_offset);
}

/// Returns the fewest sorted, disjoint batches that describe the offsets from `start_offset` on.
pub(super) fn combine(mut batches: Vec<StateBatch>, start_offset: i64) -> Vec<StateBatch> {
    batches.retain_mut(|it| {
        it.first_offset = it.first_offset.max(start_offset);
        it.first_offset <= it.last_offset
    });
    if !batches.is_sorted_by(|a, b| a.last_offset < b.first_offset) {
        batches = resolve_overlaps(batches);
    }
    batches.dedup_by(|next, kept| {
        let continues = kept.last_offset + 1 == next.first_offset && rank(kept) == rank(next);
        if continues {
            kept.last_offset = next.last_offset;
        }
        continues
    });
    assert_ordered(&batches, start_offset);
    batches
}

fn assert_ordered(batches: &[StateBatch], start_offset: i64) {
    assert!(
        batches.iter().all(|it| (start_offset..=it.last_offset).contains(&it.first_offset))
            && batches.is_sorted_by(|a, b| a.last_offset < b.first_offset),
        "state batches are ordered, disjoint and not below the start offset"
    );
}

/// Sweeps over the offsets with a heap of the batches that have begun.
fn resolve_overlaps(mut batches: Vec<StateBatch>) -> Vec<StateBatch> {
    batches.sort_by_key(|it| it.first_offset);
    let (mut resolved, mut open) = (Vec::with_capacity(batches.len()), BinaryHeap::new());
    for (at, batch) in batches.iter().enumerate() {
        open.push((rank(batch), batch.last_offset));
        let next_start = batches.get(at + 1).map(|it| it.first_offset);
        let mut position = Some(batch.first_offset);
        while let Some(first_offset) = position.filter(|_| position != next_start)
            && let Some(&((delivery_count, delivery_state), end)) = open.peek()
        {
            if end < first_offset {
                open.pop();
                continue;
            }
            let last_offset = next_start.map_or(end, |start| end.min(start - 1));
            resolved.push(StateBatch { first_offset, last_offset, delivery_state, delivery_count });
            position = last_offset.checked_add(1);
        }
    }
    resolved
}

fn rank(batch: &StateBatch) -> (i16, i8) {
    (batch.delivery_count, batch.delivery_state)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use storage::disk::memory::Random;

    use super::*;

    fn offsets(batches: &[StateBatch]) -> impl Iterator<Item = (i64, (i16, i8))> {
        batches.iter().flat_map(|it| (it.first_offset..=it.last_offset).map(|offset| (offset, rank(it))))
    }

    #[test]
    fn merging_agrees_with_a_model_of_single_offsets() {
        for seed in 0..300 {
            let mut random = Random::new(seed);
            let base = [0, i64::MIN, i64::MAX - 39][seed as usize % 3];
            let (mut stored, mut model, mut start) = (Vec::new(), BTreeMap::new(), base);
            for _ in 0..10 {
                start += random.below(3) as i64;
                let count = random.below(6);
                let batch = |_| StateBatch {
                    first_offset: base + random.below(40) as i64,
                    last_offset: base + random.below(40) as i64,
                    delivery_state: random.below(3) as i8 * 2,
                    delivery_count: random.below(3) as i16,
                };
                let changed: Vec<_> = (0..count).map(batch).collect();
                merge(&mut stored, &changed, start);
                for (offset, rank) in offsets(&changed) {
                    model.entry(offset).and_modify(|it| *it = rank.max(*it)).or_insert(rank);
                }
                model = model.split_off(&start);
                assert!(offsets(&stored).eq(model.clone()), "seed {seed}");
                let is_minimal =
                    stored.is_sorted_by(|a, b| a.last_offset + 1 < b.first_offset || rank(a) != rank(b));
                assert!(is_minimal, "seed {seed}");
            }
        }
    }
}

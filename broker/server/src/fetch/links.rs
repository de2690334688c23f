//! A fetcher's view of its watch on each core, and the changes that it has yet to send there.

use super::messages::{Changes, Load, PartitionRead, Slot, Threshold};

/// One link per core, indexed by core.
#[derive(Debug)]
pub(super) struct Links(pub(super) Vec<Link>);

#[derive(Debug, Default)]
pub(super) struct Link {
    pub(super) changes: Changes,
    pub(super) loads: Vec<Load>,
    pub(super) partitions: usize,
    /// The sum of the byte limits of the link's partitions.
    pub(super) bytes_wanted: u64,
    /// The sequence number of the last command; 0 while there is no watch.
    pub(super) sequence: u64,
    /// The byte budget of the last command.
    pub(super) bytes_max: usize,
    /// When the fetch started that sent the last read command.
    pub(super) sent_ns: u64,
    /// When the last command that has a reply was sent.
    pub(super) asked_ns: u64,
    pub(super) state: LinkState,
    /// The core has read its partitions since the current fetch started.
    pub(super) is_fresh: bool,
    /// As in the last command.
    pub(super) counts_bytes: bool,
    /// The reads that the watch expects of the next fetch, because it has advanced.
    assumed: Vec<(Slot, PartitionRead)>,
    /// This many of the first reads in `changes` are as the watch assumed, and need no command.
    confirmed: usize,
}

impl Link {
    pub(super) fn assume(&mut self, reads: impl Iterator<Item = (Slot, PartitionRead)>) {
        self.assumed.extend(reads);
        self.assumed.sort_unstable_by_key(|(slot, _)| *slot);
    }

    /// Whether the watch's next push is about the fetch after the current one.
    pub(super) fn is_ahead(&self) -> bool {
        !self.assumed.is_empty()
    }

    /// Call when a fetch starts. Returns false if its changes, or their absence, need a command.
    pub(super) fn confirm_changes(&mut self) -> bool {
        let is_assumed = |(slot, change): &(Slot, Option<(PartitionRead, u64)>)| {
            let found = self.assumed.binary_search_by_key(slot, |it| it.0);
            found.is_ok_and(|at| change.is_some_and(|(read, _)| read == self.assumed[at].1))
        };
        let new = &self.changes.reads[self.confirmed..];
        let is_confirmed = new.len() == self.assumed.len() && new.iter().all(is_assumed);
        self.assumed.clear();
        self.confirmed = self.changes.reads.len();
        is_confirmed && self.confirmed <= self.partitions + HELD_CHANGES_MAX
    }

    /// For a read command.
    pub(super) fn take_changes(&mut self) -> Changes {
        self.assumed.clear();
        self.confirmed = 0;
        std::mem::take(&mut self.changes)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LinkState {
    /// The watch may have pending partitions, and sends nothing until the next command.
    #[default]
    Pending,
    /// Like `Pending`, but the watch pushes the next change.
    Armed,
    /// The watch has reported `bytes` beyond its last results, and may have up to one step more.
    Counting { bytes: usize, step_bytes: usize },
    /// The watch has nothing pending and pushes the next change, so a fetch need not send it a command.
    Idle,
    /// The watch's reply to a read command is outstanding.
    Reading,
}

impl Links {
    pub(super) fn new(cores: usize) -> Self {
        Self((0..cores).map(|_| Link::default()).collect())
    }

    /// Replaces the read of a slot.
    pub(super) fn replace(
        &mut self,
        slot: Slot,
        before: Option<PartitionRead>,
        after: Option<PartitionRead>,
        order: u64,
    ) {
        if before == after {
            return;
        }
        if let Some(before) = before {
            let link = self.link_for(&before);
            link.partitions -= 1;
            link.bytes_wanted -= before.bytes_max.unwrap_or(0) as u64;
            if after.is_none_or(|after| (after.id, after.core) != (before.id, before.core)) {
                link.changes.reads.push((slot, None));
            }
        }
        if let Some(after) = after {
            let link = self.link_for(&after);
            link.partitions += 1;
            link.bytes_wanted += after.bytes_max.unwrap_or(0) as u64;
            link.changes.reads.push((slot, Some((after, order))));
        }
    }

    /// Queues a slot's new position. It is sent with the link's next command but does not trigger one.
    pub(super) fn reorder(&mut self, slot: Slot, read: Option<&PartitionRead>, order: u64) {
        if let Some(read) = read {
            self.link_for(read).changes.orders.push((slot, order));
        }
    }

    /// Drops the queued positions, because every partition is about to get a new one.
    pub(super) fn clear_orders(&mut self) {
        self.0.iter_mut().for_each(|link| link.changes.orders.clear());
    }

    /// The sum of the byte limits of all partitions.
    pub(super) fn bytes_wanted(&self) -> u64 {
        self.0.iter().map(|link| link.bytes_wanted).sum()
    }

    /// The bytes that are known to be readable, and have not been read.
    pub(super) fn counted_bytes(&self) -> usize {
        let counted = |link: &Link| match link.state {
            LinkState::Counting { bytes, .. } => bytes,
            _ => 0,
        };
        self.0.iter().map(counted).sum()
    }

    /// The threshold for the pending watches, and whether those that already count need it too, because the
    /// missing bytes could otherwise arrive unreported. The steps add up to half of these, so they are
    /// renewed only a logarithmic number of times. Idle watches report their first record anyway.
    pub(super) fn threshold(&self, missing_bytes: usize) -> (Threshold, bool) {
        let active = || self.0.iter().filter(|it| it.partitions > 0 && it.state != LinkState::Idle);
        let step_bytes = match active().count() {
            0 | 1 => missing_bytes,
            watches => missing_bytes.div_ceil(2 * watches),
        };
        let unreported_max = |link: &Link| match link.state {
            LinkState::Counting { step_bytes: current, .. } => current - 1,
            _ => step_bytes - 1,
        };
        (
            Threshold { step_bytes, missing_bytes },
            active().map(unreported_max).sum::<usize>() >= missing_bytes,
        )
    }

    fn link_for(&mut self, read: &PartitionRead) -> &mut Link {
        &mut self.0[read.core]
    }
}

/// How much of a response of `bytes_max` a core takes from memory. Small budgets are not divided, so that
/// responses are as full as possible.
pub(super) fn share(bytes_max: usize, wanted: u64, all: u64) -> usize {
    load_share(bytes_max, wanted, all).max(SHARE_MIN).min(bytes_max)
}

/// How much every core can load without any of it being left out of the response.
pub(super) fn load_share(bytes_max: usize, wanted: u64, all: u64) -> usize {
    if all <= bytes_max as u64 {
        return bytes_max;
    }
    let share = bytes_max as u128 * u128::from(wanted) / u128::from(all);
    usize::try_from(share).expect("a share is at most bytes_max")
}

/// Beyond one per partition. It limits the memory of confirmed changes.
const HELD_CHANGES_MAX: usize = 32;
/// The default limit of a partition.
const SHARE_MIN: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cores_share_the_response_size_unless_it_is_small() {
        const MIB: usize = 1 << 20;
        assert_eq!(share(50 * MIB, 8 << 20, 16 << 20), 50 * MIB, "all of it fits");
        assert_eq!(
            [share(8 * MIB, 12 << 20, 16 << 20), share(8 * MIB, 4 << 20, 16 << 20)],
            [6 * MIB, 2 * MIB]
        );
        assert_eq!(share(1000, 1000, 2000), 1000);
        assert_eq!(share(i32::MAX as usize, u64::MAX / 2, u64::MAX), i32::MAX as usize / 2);
    }
}

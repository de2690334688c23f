//! A fetcher's view of its watch on each core, and the changes that it has yet to send there.

use std::ops::{Index, IndexMut};

use storage::read_gate::Reader;

use super::messages::{Changes, Load, PartitionRead, Slot, Threshold};

/// One link per core that has ever had a partition, so that a fetch costs nothing for the others. Sorted and
/// indexed by core.
#[derive(Debug, Default)]
pub(super) struct Links(Vec<Link>);

#[derive(Debug, Default)]
pub(super) struct Link {
    pub(super) core: usize,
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
    pub(super) reader: Reader,
    /// The watch has advanced during the current fetch, so its next push is about the fetch after that.
    pub(super) is_ahead: bool,
    /// The slots past whose records the watch has advanced since the last read command. That withdraws its
    /// assumptions, so it has to repeat their reads.
    pub(super) advanced: Vec<Slot>,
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
    pub(super) fn all(&self) -> &[Link] {
        &self.0
    }

    pub(super) fn all_mut(&mut self) -> &mut [Link] {
        &mut self.0
    }

    /// Replaces the read of a slot.
    pub(super) fn replace(
        &mut self,
        slot: Slot,
        before: Option<PartitionRead>,
        after: Option<PartitionRead>,
        order: u64,
    ) {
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
        let at = self.position(read.core).unwrap_or_else(|at| {
            self.0.insert(at, Link { core: read.core, ..Link::default() });
            at
        });
        &mut self.0[at]
    }

    fn position(&self, core: usize) -> Result<usize, usize> {
        self.0.binary_search_by_key(&core, |link| link.core)
    }
}

impl Index<usize> for Links {
    type Output = Link;

    fn index(&self, core: usize) -> &Link {
        &self.0[self.position(core).expect("the core has had a partition")]
    }
}

impl IndexMut<usize> for Links {
    fn index_mut(&mut self, core: usize) -> &mut Link {
        let at = self.position(core).expect("the core has had a partition");
        &mut self.0[at]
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

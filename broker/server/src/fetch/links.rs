//! A fetcher's view of its watch on each core, and the changes that it has yet to send there.

use super::messages::{Changes, Load, PartitionRead, Slot};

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
    /// When the last command was sent.
    pub(super) sent_ns: u64,
    pub(super) state: LinkState,
    /// The core has read its partitions since the current fetch started.
    pub(super) is_fresh: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LinkState {
    /// The watch may have pending partitions, and sends nothing until the next command.
    #[default]
    Pending,
    /// Like `Pending`, but the watch pushes the next change.
    Armed,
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

//! Whose turn it is: transfers of each class wait here until there is room for them in the device.

use std::collections::VecDeque;

use storage::disk::Class;

#[derive(Default)]
pub(super) struct Lanes([Lane; 3]);

/// Transfers of one class.
#[derive(Default)]
struct Lane {
    under_way: usize,
    /// Of those under way.
    bytes: usize,
    waiting: VecDeque<Waiting>,
}

struct Waiting {
    key: usize,
    bytes: usize,
}

impl Lanes {
    pub(super) fn line_up(&mut self, class: Class, key: usize, bytes: usize) {
        self.0[at(class)].waiting.push_back(Waiting { key, bytes });
    }

    /// The next transfer of a class, if it may begin.
    pub(super) fn begin(&mut self, class: Class) -> Option<usize> {
        let lane = &mut self.0[at(class)];
        let bytes = lane.bytes + lane.waiting.front()?.bytes;
        if lane.under_way == DEPTHS[at(class)] || (lane.under_way > 0 && bytes > BYTES[at(class)]) {
            return None;
        }
        (lane.under_way, lane.bytes) = (lane.under_way + 1, bytes);
        lane.waiting.pop_front().map(|next| next.key)
    }

    pub(super) fn end(&mut self, class: Class, bytes: usize) {
        let lane = &mut self.0[at(class)];
        lane.under_way -= 1;
        lane.bytes -= bytes;
    }

    /// Transfers under way, and waiting for their turn.
    pub(super) fn load(&self) -> (usize, usize) {
        (self.0.iter().map(|lane| lane.under_way).sum(), self.0.iter().map(|lane| lane.waiting.len()).sum())
    }
}

fn at(class: Class) -> usize {
    match class {
        Class::Append => 0,
        Class::Read => 1,
        Class::Background => 2,
    }
}

/// Transfers of each class that may be under way at once: background work leaves the device to appends.
const DEPTHS: [usize; 3] = [128, 32, 4];
/// And their bytes: an append waits in the device behind what is there already. Enough to keep a fast one busy. With a half or a
/// quarter of the reads, producers beside a consumer that catches up were answered no sooner.
const BYTES: [usize; 3] = [usize::MAX, 4 << 20, 4 << 20];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_one_goes_alone_and_others_behind_it_wait() {
        let mut lanes = Lanes::default();
        lanes.line_up(Class::Read, 1, 9 << 20);
        lanes.line_up(Class::Read, 2, 1);
        lanes.line_up(Class::Append, 3, 9 << 20);
        lanes.line_up(Class::Append, 4, 9 << 20);
        assert_eq!((lanes.begin(Class::Read), lanes.begin(Class::Read)), (Some(1), None));
        assert_eq!((lanes.begin(Class::Append), lanes.begin(Class::Append)), (Some(3), Some(4)));
        assert_eq!(lanes.load(), (3, 1));
        lanes.end(Class::Read, 9 << 20);
        assert_eq!((lanes.begin(Class::Read), lanes.begin(Class::Read)), (Some(2), None));
    }

    #[test]
    fn background_work_is_a_few_at_a_time() {
        let mut lanes = Lanes::default();
        (0..10).for_each(|key| lanes.line_up(Class::Background, key, 1));
        let begun = std::iter::from_fn(|| lanes.begin(Class::Background));
        assert_eq!(begun.count(), 4);
    }
}

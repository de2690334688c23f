//! Limits the transfers in flight on a device, with one queue (lane) per data directory and kind of transfer.
//! So a disk that hangs takes no other's share. The cores divide a device's limits, so that its queue does
//! not grow with their number.

use std::collections::VecDeque;

use super::pacing::{Pacing, Start};

/// Reads and writes have one lane per class. Fsyncs have their own, so that no write waits behind a batch of
/// them, and so have large background writes, which are [paced](super::pacing).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Append,
    Read,
    Background,
    Fsync,
    BackgroundWrite,
}

const KINDS: usize = 5;

#[derive(Clone, Copy)]
pub(super) struct Lane {
    /// The index of the data directory.
    pub(super) dir: usize,
    pub(super) kind: Kind,
}

pub(super) struct Lanes {
    queues: Vec<[Queue; KINDS]>,
    /// By data directory.
    pacings: Vec<Pacing>,
    /// The earliest end of a pause for which a write waits.
    resume_ns: Option<u64>,
    /// This core's limits, by kind.
    depths: [usize; KINDS],
    bytes: [usize; KINDS],
    /// In flight and queued, in all lanes.
    transfers: usize,
}

impl Default for Lanes {
    fn default() -> Self {
        Self::new(1)
    }
}

/// The transfers of one lane.
#[derive(Default)]
struct Queue {
    in_flight: usize,
    /// Total size of the transfers in flight.
    bytes: usize,
    waiting: VecDeque<Waiting>,
}

struct Waiting {
    key: usize,
    bytes: usize,
}

impl Lanes {
    pub(super) fn new(cores: usize) -> Self {
        let share = |limit| share(limit, cores);
        Self {
            queues: Vec::new(),
            pacings: Vec::new(),
            resume_ns: None,
            depths: DEPTHS.map(share),
            bytes: BYTES.map(share),
            transfers: 0,
        }
    }

    /// Returns true if the transfer may start at once, and queues it otherwise.
    #[inline]
    pub(super) fn admit(&mut self, lane: Lane, key: usize, bytes: usize) -> bool {
        let queue = self.queues.get_mut(lane.dir).map(|queues| &mut queues[lane.kind as usize]);
        match queue {
            Some(queue)
                if lane.kind != Kind::BackgroundWrite && queue.in_flight == 0 && queue.waiting.is_empty() =>
            {
                (queue.in_flight, queue.bytes) = (1, bytes);
                self.transfers += 1;
                true
            }
            _ => {
                self.enqueue(lane, key, bytes);
                false
            }
        }
    }

    pub(super) fn has_waiting(&self, lane: Lane) -> bool {
        !self.queues[lane.dir][lane.kind as usize].waiting.is_empty()
    }

    fn enqueue(&mut self, lane: Lane, key: usize, bytes: usize) {
        if self.queues.len() <= lane.dir {
            self.queues.resize_with(lane.dir + 1, Default::default);
            self.pacings.resize_with(lane.dir + 1, Default::default);
        }
        self.queues[lane.dir][lane.kind as usize].waiting.push_back(Waiting { key, bytes });
        self.transfers += 1;
    }

    /// Queues the next piece of a transfer in flight, ahead of all others.
    pub(super) fn requeue(&mut self, lane: Lane, key: usize, done_bytes: usize, bytes: usize) {
        self.complete(lane, done_bytes);
        self.enqueue(lane, key, bytes);
        self.queues[lane.dir][lane.kind as usize].waiting.rotate_right(1);
    }

    pub(super) fn pacing(&mut self, dir: usize) -> &mut Pacing {
        &mut self.pacings[dir]
    }

    pub(super) fn resume_ns(&self) -> Option<u64> {
        self.resume_ns
    }

    /// Returns the lanes in which a pause may have ended.
    pub(super) fn resume(&mut self) -> impl Iterator<Item = Lane> + use<> {
        self.resume_ns = None;
        (0..self.queues.len()).map(|dir| Lane { dir, kind: Kind::BackgroundWrite })
    }

    /// Dequeues a lane's next transfer, if the lane's limits allow it to start.
    #[inline]
    pub(super) fn start_next(&mut self, lane: Lane, now_ns: impl FnOnce() -> u64) -> Option<usize> {
        let queue = &mut self.queues[lane.dir][lane.kind as usize];
        let bytes = queue.bytes + queue.waiting.front()?.bytes;
        if queue.in_flight == self.depths[lane.kind as usize]
            || (queue.in_flight > 0 && bytes > self.bytes[lane.kind as usize])
        {
            return None;
        }
        if lane.kind == Kind::BackgroundWrite {
            match self.pacings[lane.dir].start(bytes - queue.bytes, queue.bytes, now_ns()) {
                Start::Now => {}
                Start::At(start_ns) => {
                    self.resume_ns = Some(self.resume_ns.map_or(start_ns, |it| it.min(start_ns)));
                    return None;
                }
                Start::AfterCompletion => return None,
            }
        }
        (queue.in_flight, queue.bytes) = (queue.in_flight + 1, bytes);
        queue.waiting.pop_front().map(|next| next.key)
    }

    pub(super) fn complete(&mut self, lane: Lane, bytes: usize) {
        let queue = &mut self.queues[lane.dir][lane.kind as usize];
        queue.in_flight -= 1;
        queue.bytes -= bytes;
        self.transfers -= 1;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.transfers == 0
    }

    /// Returns the number of transfers in flight and queued.
    pub(super) fn load(&self) -> (usize, usize) {
        (
            self.queues.iter().flatten().map(|queue| queue.in_flight).sum(),
            self.queues.iter().flatten().map(|queue| queue.waiting.len()).sum(),
        )
    }
}

fn share(limit: usize, cores: usize) -> usize {
    (limit / cores.div_ceil(UNDIVIDED_CORES_MAX)).max(1)
}

/// How many background transfers each of this many cores may have in flight on one device. Large writes
/// have as many again, unless they are being paced.
pub fn background_transfers_max(cores: usize) -> usize {
    share(DEPTHS[Kind::Background as usize], cores)
}

/// Up to this many cores each have the full limits.
const UNDIVIDED_CORES_MAX: usize = 8;
/// Maximum transfers in flight per lane. The background limit is low, to leave the device to appends.
const DEPTHS: [usize; KINDS] = [128, 32, 4, FSYNCS_MAX, 4];
/// The most transfers of one data directory that may each occupy a kernel worker thread.
pub(super) const IN_FLIGHT_MAX: usize = DEPTHS[0] + DEPTHS[1] + DEPTHS[2] + DEPTHS[3] + DEPTHS[4];
/// Maximum bytes in flight per lane, since an append waits behind whatever the device has queued. The limits
/// are enough to keep a fast device busy. Halving or quartering the read limit did not improve produce
/// latency next to a catching-up consumer.
const BYTES: [usize; KINDS] = [usize::MAX, 4 << 20, 4 << 20, usize::MAX, 4 << 20];
/// Each fsync occupies a kernel worker thread until it completes.
pub(super) const FSYNCS_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    const APPEND: Lane = Lane { dir: 0, kind: Kind::Append };
    const READ: Lane = Lane { dir: 0, kind: Kind::Read };
    const BACKGROUND: Lane = Lane { dir: 0, kind: Kind::Background };
    const FSYNC: Lane = Lane { dir: 0, kind: Kind::Fsync };

    #[test]
    fn a_full_lane_does_not_delay_another_directory() {
        let (mut lanes, other) = (Lanes::default(), Lane { dir: 2, ..APPEND });
        (0..1000).for_each(|key| lanes.enqueue(APPEND, key, 4096));
        assert_eq!(std::iter::from_fn(|| lanes.start_next(APPEND, || 0)).count(), 128);
        lanes.enqueue(other, 1000, 4096);
        assert_eq!(lanes.start_next(other, || 0), Some(1000));
    }

    #[test]
    fn oversized_transfer_runs_alone_in_its_lane() {
        let mut lanes = Lanes::default();
        lanes.enqueue(READ, 1, 9 << 20);
        lanes.enqueue(READ, 2, 1);
        lanes.enqueue(APPEND, 3, 9 << 20);
        lanes.enqueue(APPEND, 4, 9 << 20);
        assert_eq!((lanes.start_next(READ, || 0), lanes.start_next(READ, || 0)), (Some(1), None));
        assert_eq!((lanes.start_next(APPEND, || 0), lanes.start_next(APPEND, || 0)), (Some(3), Some(4)));
        assert_eq!(lanes.load(), (3, 1));
        lanes.complete(READ, 9 << 20);
        assert_eq!((lanes.start_next(READ, || 0), lanes.start_next(READ, || 0)), (Some(2), None));
    }

    #[test]
    fn background_concurrency_is_limited() {
        let mut lanes = Lanes::default();
        (0..10).for_each(|key| lanes.enqueue(BACKGROUND, key, 1));
        let started = std::iter::from_fn(|| lanes.start_next(BACKGROUND, || 0));
        assert_eq!(started.count(), 4);
    }

    #[test]
    fn many_cores_together_queue_no_more_reads_than_eight() {
        for cores in [8, 16, 64, 128] {
            let mut lanes = Lanes::new(cores);
            (0..100).for_each(|key| lanes.enqueue(READ, key, 256 << 10));
            assert_eq!(cores * std::iter::from_fn(|| lanes.start_next(READ, || 0)).count(), 128);
        }
    }

    #[test]
    fn an_append_does_not_wait_behind_fsyncs() {
        let mut lanes = Lanes::default();
        (0..1000).for_each(|key| lanes.enqueue(FSYNC, key, 0));
        assert_eq!(std::iter::from_fn(|| lanes.start_next(FSYNC, || 0)).count(), FSYNCS_MAX);
        lanes.enqueue(APPEND, 1000, 4096);
        assert_eq!(lanes.start_next(APPEND, || 0), Some(1000));
    }
}

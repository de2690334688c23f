//! How a commit log is sized, and which cores share it.

use std::rc::Rc;

use super::{Clock, CommitMode, Peers};
use crate::config::Durability;

/// With many logs, one tail is written for every this many bytes that are committed.
pub(super) const PACED_WRITE_BYTES: usize = 48 << 10;
/// The live regions must hold a log's frames until it is the turn of its tail, and a quarter of all are free.
const FILE_BYTES_PER_LOG: u64 = 80 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The file grows up to this size as needed. This bounds how much startup has to read after a crash.
    pub file_bytes: u64,
    /// With many logs, `file_bytes` rises up to this, if it is larger.
    pub file_bytes_max: u64,
    /// Memory budget for the tails of all logs.
    pub unwritten_bytes: usize,
    /// With many logs, `unwritten_bytes` rises up to this, if it is larger.
    pub unwritten_bytes_max: usize,
    /// A tail is written to its segment when it approaches this size. Zero means that no batch goes to the
    /// commit log.
    pub segment_write_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            file_bytes: 128 << 20,
            file_bytes_max: 0,
            unwritten_bytes: 24 << 20,
            unwritten_bytes_max: 0,
            segment_write_bytes: 1 << 20,
        }
    }
}

#[derive(Clone)]
pub struct Options {
    /// With [`Durability::Written`], groups are fsynced only after each tick.
    pub durability: Durability,
    /// How many cores write to the disk. They divide the background writes that depend only on time.
    pub cores: usize,
    pub sharing: Option<Sharing>,
    /// Lets the commit log adapt to its device. Without a clock, groups neither overlap nor are spaced.
    pub clock: Option<Clock>,
    /// Keeps the commit log in one mode, whatever its device does.
    pub fixed_mode: Option<CommitMode>,
}

impl Default for Options {
    fn default() -> Self {
        Self { durability: Durability::Synced, cores: 1, sharing: None, clock: None, fixed_mode: None }
    }
}

/// A core's membership in a group of cores with a shared commit log.
#[derive(Clone)]
pub struct Sharing {
    /// The core whose commit log is shared. The others are its forwarders.
    pub host: u32,
    pub peers: Rc<dyn Peers>,
}

impl Options {
    /// This core's part of a limit on writes in flight. Up to eight cores each have all of it, as in the
    /// runtime's queues.
    pub(crate) fn share_of(&self, limit: usize) -> usize {
        (limit / self.cores.div_ceil(8).max(1)).max(1)
    }
}

impl Limits {
    /// The size limit of a file with the frames of this many logs.
    pub(super) fn file_bytes_for(&self, logs: usize) -> u64 {
        (logs as u64 * FILE_BYTES_PER_LOG).min(self.file_bytes_max).max(self.file_bytes)
    }

    /// The budget for the tails of this many logs. Tails that are written in turn are half full on average.
    pub(super) fn unwritten_bytes_for(&self, logs: usize) -> usize {
        (logs * PACED_WRITE_BYTES).min(self.unwritten_bytes_max).max(self.unwritten_bytes)
    }
}

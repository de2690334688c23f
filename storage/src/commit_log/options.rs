//! How a commit log is sized, and which cores share it.

use std::rc::Rc;

use super::Peers;
use crate::config::Durability;

/// With many logs, one tail is written for every this many bytes that are committed.
pub(super) const PACED_WRITE_BYTES: usize = 48 << 10;
/// The live regions must hold a log's frames until it is the turn of its tail, and a quarter of all are free.
const FILE_BYTES_PER_LOG: u64 = 80 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The file grows up to this size as needed. This bounds how much startup has to read after a crash.
    pub file_bytes: u64,
    /// Memory budget for the tails of all logs.
    pub unwritten_bytes: usize,
    /// A tail is written to its segment when it approaches this size. Zero means that no batch goes to the
    /// commit log.
    pub segment_write_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { file_bytes: 128 << 20, unwritten_bytes: 24 << 20, segment_write_bytes: 1 << 20 }
    }
}

#[derive(Clone)]
pub struct Options {
    /// With many logs, [`Limits::file_bytes`] rises up to this, if it is larger.
    pub file_bytes_max: u64,
    /// Likewise for [`Limits::unwritten_bytes`].
    pub unwritten_bytes_max: usize,
    /// With [`Durability::Written`], groups are fsynced only after each tick.
    pub durability: Durability,
    /// How many cores write to the disk. They divide the background writes that depend only on time.
    pub cores: usize,
    pub sharing: Option<Sharing>,
}

impl Default for Options {
    fn default() -> Self {
        let durability = Durability::Synced;
        Self { file_bytes_max: 0, unwritten_bytes_max: 0, durability, cores: 1, sharing: None }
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

    /// The size limit of a file with the frames of this many logs.
    pub(super) fn file_bytes(&self, limits: Limits, logs: usize) -> u64 {
        (logs as u64 * FILE_BYTES_PER_LOG).min(self.file_bytes_max).max(limits.file_bytes)
    }

    /// The budget for the tails of this many logs. Tails that are written in turn are half full on average.
    pub(super) fn unwritten_bytes(&self, limits: Limits, logs: usize) -> usize {
        (logs * PACED_WRITE_BYTES).min(self.unwritten_bytes_max).max(limits.unwritten_bytes)
    }
}

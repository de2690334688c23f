//! Commit logs of versions 1 and 2, which had no leases. A frame without batches revoked earlier frames, so
//! a log's frames count in the order in which they were written. They are held in memory until the replay.

mod format;
mod read;

use std::collections::BTreeMap;

use protocol::ids::Uuid;

pub use self::format::Frame;
pub(crate) use self::format::without_revoked;
pub(super) use self::read::{Content, read};
use crate::lease::LeaseFiles;

/// The frames of one log in one file, in write order.
#[derive(Clone)]
pub(super) struct LegacyFrames {
    /// The index of the file's data directory.
    dir: usize,
    /// The files of one run have the same number. A log revoked all its frames when it left a core, so only
    /// its last core's file ends with batches. That file comes last, or the others' revocations would apply
    /// to it.
    order: (u64, bool),
    salt: u64,
    frames: Vec<Frame>,
}

impl LegacyFrames {
    pub(super) fn by_log(
        (dir, number): (usize, u64),
        salt: u64,
        frames: Vec<Frame>,
    ) -> BTreeMap<(Uuid, i32), Self> {
        let mut logs = BTreeMap::new();
        for frame in frames {
            let new = || Self { dir, order: (number, false), salt, frames: Vec::new() };
            let log = logs.entry((frame.topic_id, frame.partition)).or_insert_with(new);
            log.order.1 = !frame.bytes.is_empty() || (log.order.1 && frame.follows != 0);
            log.frames.push(frame);
        }
        logs
    }

    pub(super) fn dir(&self) -> usize {
        self.dir
    }

    pub(super) fn has_frames(&self) -> bool {
        !self.frames.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.frames = Vec::new();
    }

    /// The frames that a log in the data directory `dir` has not replayed, and the last file's salt if there
    /// are such files.
    pub(super) fn unreplayed(all: &[Self], dir: usize, files: &LeaseFiles) -> (Vec<Frame>, Option<u64>) {
        let mut all: Vec<&Self> = all.iter().collect();
        // A log that moved to another directory revoked the frames that it left behind.
        let last_in = |of: usize| all.iter().filter(|it| it.dir == of).max_by_key(|it| it.order);
        let ends_with_batches: Vec<usize> =
            all.iter().map(|it| it.dir).filter(|of| last_in(*of).is_some_and(|it| it.order.1)).collect();
        all.sort_by_key(|it| (ends_with_batches.contains(&it.dir), it.dir == dir, it.dir, it.order));
        let replayed = all.iter().rposition(|it| files.has_replayed(it.salt)).map_or(0, |at| at + 1);
        let rest = &all[replayed..];
        (rest.iter().flat_map(|it| it.frames.iter().cloned()).collect(), rest.last().map(|it| it.salt))
    }
}

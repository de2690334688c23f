//! What is known of a commit log of an earlier run, once it was read.

use super::region_scan::{AFTER_ALL, Hole};
use crate::Error;
use crate::format::Corruption;
use crate::lease::CommitLogId;

/// A commit log that an earlier run left.
#[derive(Clone, Debug)]
pub struct EarlierFile {
    /// The index of its data directory.
    pub dir: usize,
    pub name: String,
    /// What is wrong with data that had been written completely. It may be in the segments already.
    pub corruption: Vec<Corruption>,
    /// The position of the first write that was incomplete when the run ended.
    pub torn: Option<u64>,
    /// Set if the file could not be read. The logs that need it then cannot be opened.
    pub error: Option<Error>,
    /// The file has version 1 or 2.
    pub is_legacy: bool,
    /// `None` without a valid header.
    pub(super) id: Option<CommitLogId>,
    pub(super) holes: Vec<Hole>,
}

impl EarlierFile {
    pub(super) fn new(dir: usize, name: &str) -> Self {
        let (corruption, torn, error, is_legacy, id, holes) = Default::default();
        Self { dir, name: name.to_owned(), corruption, torn, error, is_legacy, id, holes }
    }

    /// Whether it lacks frames and its version is not known to have leases, so that logs without one may
    /// need it.
    pub fn concerns_all_logs(&self) -> bool {
        self.id.is_none() && (self.error.is_some() || !self.holes.is_empty())
    }

    /// Records that frames of any log may be missing.
    pub(super) fn add_unbounded_corruption(&mut self, corruption: Corruption) {
        self.holes.push(Hole { position: corruption.position, before: AFTER_ALL });
        self.corruption.push(corruption);
    }
}

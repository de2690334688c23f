//! The files that a core keeps open for readers: sealed segments, and indexes.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use crate::disk::File;
use crate::format::SegmentFile;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FileId {
    pub(super) owner: u64,
    pub(super) segment: i64,
    pub(super) file: SegmentFile,
}

pub(crate) struct OpenFile {
    pub(crate) id: FileId,
    pub(crate) file: Rc<dyn File>,
    last_found: Cell<usize>,
}

pub(super) struct OpenFiles {
    /// With the number of each file's last use.
    files: BTreeMap<FileId, (u64, Rc<OpenFile>)>,
    by_use: BTreeMap<u64, FileId>,
    count_max: usize,
    uses: u64,
    uses_at_tick: u64,
    /// Files whose last use is not after this one are to be closed.
    idle_use: u64,
}

impl OpenFile {
    pub(crate) fn new(id: FileId, file: Rc<dyn File>) -> Self {
        Self { id, file, last_found: Cell::new(0) }
    }

    /// The entry at which the last search of this index ended. The next one usually ends nearby.
    pub(crate) fn last_found(&self) -> usize {
        self.last_found.get()
    }

    pub(crate) fn set_last_found(&self, entry: usize) {
        self.last_found.set(entry);
    }
}

impl OpenFiles {
    pub(super) fn new() -> Self {
        let (files, by_use) = Default::default();
        Self { files, by_use, count_max: DEFAULT_COUNT_MAX, uses: 0, uses_at_tick: 0, idle_use: 0 }
    }

    pub(super) fn set_limit(&mut self, count: usize) {
        self.count_max = count;
    }

    pub(super) fn get(&mut self, id: FileId) -> Option<Rc<OpenFile>> {
        let file = Rc::clone(&self.files.get(&id)?.1);
        self.insert(Rc::clone(&file));
        Some(file)
    }

    pub(super) fn insert(&mut self, file: Rc<OpenFile>) {
        self.uses += 1;
        self.by_use.insert(self.uses, file.id);
        if let Some((used, _)) = self.files.insert(file.id, (self.uses, file)) {
            self.by_use.remove(&used);
        }
        self.trim();
    }

    /// Closes the files of the segments with these base offsets.
    pub(super) fn close(&mut self, owner: u64, segments: Range<i64>) {
        let first_of = |segment| FileId { owner, segment, file: SegmentFile::Log };
        let ids = first_of(segments.start)..first_of(segments.end);
        while let Some((&id, &(used, _))) = self.files.range(ids.clone()).next() {
            self.remove(id, used);
        }
    }

    pub(super) fn advance_clock(&mut self) {
        self.idle_use = self.idle_use.max(self.uses_at_tick);
        self.uses_at_tick = self.uses;
    }

    pub(super) fn expire_all(&mut self) {
        self.idle_use = self.uses;
        self.trim();
    }

    /// Closes a few files that are idle or beyond the limit. Returns false if there may be more.
    pub(super) fn trim(&mut self) -> bool {
        for _ in 0..TRIM_STEPS {
            match self.by_use.first_key_value() {
                Some((&used, &id)) if used <= self.idle_use || self.files.len() > self.count_max => {
                    self.remove(id, used);
                }
                _ => return true,
            }
        }
        false
    }

    fn remove(&mut self, id: FileId, used: u64) {
        self.files.remove(&id);
        self.by_use.remove(&used);
        assert_eq!(self.files.len(), self.by_use.len());
    }
}

const DEFAULT_COUNT_MAX: usize = 16;
const TRIM_STEPS: usize = 16;

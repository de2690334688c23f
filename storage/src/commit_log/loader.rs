//! Loads the frames that a core's replays need and that the scan has not kept in memory.
//!
//! The frames of one log are spread over the whole file. So when a log lacks one, a *pass* reads the file in
//! order for many logs at once (`loader/queue.rs`). A replay waits only for passes, never for another log.

mod queue;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use self::queue::{Frames, Queue};
use super::leftover::{Leftover, LogKey, Run};
use super::source::{Place, Source};
use crate::Error;
use crate::disk::Disk;
use crate::wait::Notifier;

/// A data directory's index, and the core and number in a file's name.
type FileKey = (usize, u32, u64);

/// Shares the reads of commit logs among the replays of one core.
#[derive(Default)]
pub struct FrameLoader {
    limit_bytes: Cell<usize>,
    /// Each has its own passes, so that a disk that hangs delays no other.
    files: RefCell<BTreeMap<FileKey, Rc<FileLoader>>>,
}

impl FrameLoader {
    /// Limits the frames that are loaded at a time. A log that waits gets some in any case.
    pub fn set_limit(&self, bytes: usize) {
        self.limit_bytes.set(bytes);
    }

    /// Announces the replay of a log. Replays are expected in the order of their keys.
    pub fn announce(&self, key: LogKey, leftover: &Leftover) {
        for (source, run) in leftover.runs().filter(|(source, run)| !source.uncached(&run.places).is_empty())
        {
            self.file(source).queue.borrow_mut().announce(key, run.clone());
        }
    }

    /// Expects a log before all for which this has not been called yet.
    pub fn hasten(&self, key: LogKey) {
        self.files.borrow().values().for_each(|file| file.queue.borrow_mut().hasten(key));
    }

    /// Withdraws the announcement of a log, and frees its frames.
    pub fn forget(&self, key: LogKey) {
        self.files.borrow().values().for_each(|file| file.queue.borrow_mut().forget(key));
    }

    fn file(&self, source: &Source) -> Rc<FileLoader> {
        Rc::clone(self.files.borrow_mut().entry(file_key(source)).or_default())
    }

    /// Returns frames of a log, among them the first that is `wanted`.
    async fn load(&self, disk: &dyn Disk, source: &Source, key: LogKey, wanted: &[Place]) -> Frames {
        let file = self.file(source);
        loop {
            if let Some(frames) = file.queue.borrow_mut().take_or_request(source, key, wanted) {
                return frames;
            }
            if file.is_loading.get() {
                let passes = file.passes.get();
                file.waiters.until_true(|| file.passes.get() > passes).await;
                continue;
            }
            let _pass = Pass::start(&file);
            let in_use = self.files.borrow().values().filter(|it| !it.queue.borrow().is_empty()).count();
            let plan = file.queue.borrow_mut().plan(source, self.limit_bytes.get() / in_use);
            let places = plan.iter().flat_map(|(_, places)| places).copied().collect();
            let read = source.read_all(disk, places).await;
            file.queue.borrow_mut().complete(plan, read);
        }
    }
}

fn file_key(source: &Source) -> FileKey {
    (source.dir, source.id.core, source.id.number)
}

#[derive(Default)]
struct FileLoader {
    queue: RefCell<Queue>,
    is_loading: Cell<bool>,
    /// How many have ended.
    passes: Cell<u64>,
    waiters: Notifier,
}

/// Ends a pass when dropped, so that a cancelled replay does not block the others.
struct Pass<'a>(&'a FileLoader);

impl<'a> Pass<'a> {
    fn start(file: &'a FileLoader) -> Self {
        assert!(!file.is_loading.replace(true), "a file has one pass at a time");
        Self(file)
    }
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        self.0.is_loading.set(false);
        self.0.passes.update(|passes| passes + 1);
        self.0.waiters.notify_all();
    }
}

/// Reads one log's frames, in the order of their offsets.
pub(crate) struct FrameReader<'a> {
    loader: &'a FrameLoader,
    disks: &'a [Rc<dyn Disk>],
    key: LogKey,
    loaded: BTreeMap<FileKey, Frames>,
}

impl<'a> FrameReader<'a> {
    pub(crate) fn new(loader: &'a FrameLoader, disks: &'a [Rc<dyn Disk>], key: LogKey) -> Self {
        Self { loader, disks, key, loaded: BTreeMap::new() }
    }

    /// Returns the batches of the frame with the index `at` in the first of the log's remaining `runs`.
    pub(crate) async fn read(&mut self, runs: &[(&Source, &Run)], at: usize) -> Result<Vec<u8>, Error> {
        let (source, run) = runs[0];
        let (disk, place) = (&*self.disks[source.dir], run.places[at]);
        if let Some(batches) = source.read_cached(place) {
            return Ok(batches);
        }
        let frames = self.loaded.entry(file_key(source)).or_default();
        if !frames.contains_key(&place.position()) {
            let in_file = runs.iter().filter(|(other, _)| file_key(other) == file_key(source));
            let wanted = queue::portion(in_file.flat_map(|(_, run)| source.uncached(&run.places)).skip(at));
            *frames = self.loader.load(disk, source, self.key, &wanted).await;
        }
        match frames.remove(&place.position()).expect("a pass has tried to read the frame") {
            Some(batches) => Ok(batches),
            None => source.read(disk, place).await,
        }
    }
}

impl Drop for FrameReader<'_> {
    fn drop(&mut self) {
        self.loader.forget(self.key);
    }
}

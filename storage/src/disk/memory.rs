//! An in-memory disk for tests and the simulator, less forgiving than a real one.
//!
//! It is deterministic for a given seed. Each operation yields a random number of times, so that completions
//! interleave. [`MemoryDisk::crash`] independently loses, keeps or tears (at 512-byte sectors) each write
//! that is not durable. Creations, renames and removals are durable only once their directory is fsynced.
//! After a crash, operations on the old handle never complete.

mod content;
mod executor;
mod faults;
mod random;
mod tree;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;

use bytes::Bytes;

use self::content::Content;
pub use self::content::Damage;
pub use self::executor::{Executor, pause};
use self::faults::Faults;
pub use self::faults::{Counters, EIO, ENOSPC, Fault, Operation};
pub use self::random::Random;
use self::tree::{Node, Tree};
use super::{BLOCK_BYTES, Class, Disk, Entry, File, LocalFuture, Mode, Space, Sync};
use crate::buffer::Buffer;
use crate::format::COMMIT_LOG_MAGIC;

/// One data directory. Clones share it.
#[derive(Clone)]
pub struct MemoryDisk {
    state: Rc<RefCell<State>>,
}

struct State {
    tree: Tree,
    files: BTreeMap<Node, Content>,
    /// Open handles per file.
    handles: BTreeMap<Node, u32>,
    writes: BTreeMap<u64, InFlight>,
    next_write: u64,
    faults: Faults,
    capacity_blocks: u64,
    /// At least this many blocks are free. Counting them visits every file.
    free_blocks_min: u64,
    directory_syncs: usize,
    random: Random,
    /// The maximum number of times that an operation yields, both before it takes effect and before it
    /// returns.
    yields_max: u64,
    /// The modification time reported for every file, since this disk has no clock.
    modified_ms: i64,
    has_crashed: bool,
    forces_overlap: bool,
    overtaking_commits: u64,
}

#[derive(Clone)]
struct InFlight {
    node: Node,
    path: Rc<str>,
    position: u64,
    data: Bytes,
    is_durable: bool,
    /// The write's future was dropped. The write still takes effect eventually.
    is_orphan: bool,
}

impl InFlight {
    fn is_group_commit(&self) -> bool {
        self.position > 0 && self.data.starts_with(&COMMIT_LOG_MAGIC)
    }
}

impl MemoryDisk {
    /// Creates an empty disk whose operations complete in an order chosen by `seed`.
    pub fn new(seed: u64) -> Self {
        Self::with(State {
            tree: Tree::default(),
            files: BTreeMap::new(),
            handles: BTreeMap::new(),
            writes: BTreeMap::new(),
            next_write: 0,
            faults: Faults::default(),
            capacity_blocks: DEFAULT_CAPACITY_BYTES / BLOCK_BYTES as u64,
            free_blocks_min: 0,
            directory_syncs: 0,
            random: Random::new(seed),
            yields_max: 4,
            modified_ms: 0,
            forces_overlap: false,
            overtaking_commits: 0,
            has_crashed: false,
        })
    }

    fn with(state: State) -> Self {
        Self { state: Rc::new(RefCell::new(state)) }
    }

    /// Makes every operation complete when first polled.
    pub fn immediate(self) -> Self {
        self.state.borrow_mut().yields_max = 0;
        self
    }

    /// Sets [`Disk::forces_overlap`], which outlasts crashes.
    pub fn force_overlap(&self) {
        self.state.borrow_mut().forces_overlap = true;
    }

    /// How many group commits have reached the disk before an earlier one of their file, in all runs.
    pub fn overtaking_commits(&self) -> u64 {
        self.state.borrow().overtaking_commits
    }

    /// Simulates a power loss and returns the disk as found afterwards. Operations on this handle never
    /// complete again.
    pub fn crash(&self, seed: u64) -> Self {
        let mut random = Random::new(seed);
        let mut state = self.state.borrow_mut();
        state.has_crashed = true;
        let tree = state.tree.after_power_loss(&mut random);
        let live: Vec<Node> = tree.paths().into_iter().map(|(_, node)| node).collect();
        let mut files = BTreeMap::new();
        for (node, content) in state.files.iter().filter(|(node, _)| live.contains(node)) {
            let mut surviving = content.after_power_loss(&mut random);
            for write in state.writes.values().filter(|write| write.node == *node) {
                surviving.after_torn_write(write.position, &write.data, &mut random);
            }
            files.insert(*node, surviving);
        }
        Self::with(state.successor(tree, files, random))
    }

    /// Simulates a process crash. All completed operations are kept, though not yet durable; a write in
    /// flight is kept, torn or lost. Operations on this handle never complete again.
    pub fn kill(&self, seed: u64) -> Self {
        let mut random = Random::new(seed);
        let mut state = self.state.borrow_mut();
        state.has_crashed = true;
        let mut files: BTreeMap<Node, Content> =
            state.files.iter().map(|(node, content)| (*node, content.after_kill())).collect();
        for write in state.writes.values() {
            if let Some(content) = files.get_mut(&write.node) {
                match random.below(3) {
                    0 => {}
                    1 => content.write(write.position, &write.data, false),
                    _ => content.write_some(write.position, &write.data, &mut random),
                }
            }
        }
        let tree = state.tree.clone();
        Self::with(state.successor(tree, files, random))
    }

    pub fn fail(&self, fault: Fault) {
        self.state.borrow_mut().faults.plan(fault);
    }

    /// Clears all injected faults.
    pub fn heal(&self) {
        self.state.borrow_mut().faults.heal();
    }

    /// Sets the disk's capacity, rounded down to a multiple of the block size.
    pub fn set_capacity(&self, bytes: u64) {
        let mut state = self.state.borrow_mut();
        state.capacity_blocks = bytes / BLOCK_BYTES as u64;
        state.free_blocks_min = 0;
    }

    /// Sets the modification time reported for all files.
    pub fn set_modified_ms(&self, modified_ms: i64) {
        self.state.borrow_mut().modified_ms = modified_ms;
    }

    /// Flips one stored bit, to simulate bit rot.
    ///
    /// # Panics
    /// If the file does not exist.
    pub fn flip_bit(&self, path: &str, position: u64, bit: u8) {
        let mut state = self.state.borrow_mut();
        let node = state.tree.find(path).expect("the file to corrupt exists");
        let content = state.files.get_mut(&node).expect("the path to corrupt is a file");
        content.visible.flip_bit(position, bit);
        content.durable.flip_bit(position, bit);
    }

    /// Damages a file in a way that outlasts crashes. Nothing happens if it does not exist.
    pub fn damage(&self, path: &str, damage: Damage) {
        let mut state = self.state.borrow_mut();
        if let Some(content) = state.tree.find(path).ok().and_then(|node| state.files.get_mut(&node)) {
            content.visible.damage(damage);
            content.durable.damage(damage);
        }
    }

    /// Whether the file or one of its sectors fails to be read.
    pub fn is_unreadable(&self, path: &str) -> bool {
        let state = self.state.borrow();
        let content = state.tree.find(path).ok().and_then(|node| state.files.get(&node));
        content.is_some_and(|it| it.visible.lacks_permission || !it.visible.is_readable(0, usize::MAX))
    }

    pub fn counters(&self) -> Counters {
        self.state.borrow().faults.counters.clone()
    }

    /// Makes all completed writes durable, as a [`File::sync`] of every file would.
    pub fn sync_file_system(&self) -> LocalFuture<'_, io::Result<()>> {
        let marks: Vec<_> =
            self.state.borrow_mut().files.iter_mut().map(|(node, file)| (*node, file.sync_mark())).collect();
        self.sync_marks(marks)
    }

    /// The number of open handles.
    pub fn open_files(&self) -> usize {
        self.state.borrow().handles.values().sum::<u32>() as usize
    }

    pub fn reset_counters(&self) {
        self.state.borrow_mut().faults.counters = Counters::default();
    }

    /// Creates a durable file and its parent directories, for test fixtures.
    ///
    /// # Panics
    /// If the path is invalid.
    pub fn put(&self, path: &str, data: &[u8]) {
        let mut state = self.state.borrow_mut();
        let ends = path.match_indices('/').map(|(at, _)| at);
        for end in ends {
            let parent = path[..end].rsplit_once('/').map_or("", |(parent, _)| parent);
            state.tree.create_directory(&path[..end]).expect("the parent path is a valid directory");
            let parent = state.tree.find(parent).expect("the parent directory was just created");
            state.tree.sync(parent);
        }
        let node = match state.tree.find(path) {
            Ok(node) => node,
            Err(_) => state.tree.create_file(path).expect("the path is valid"),
        };
        let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
        let parent = state.tree.find(parent).expect("the parent directory was just created");
        state.tree.sync(parent);
        state.files.insert(node, Content::stable(data));
        state.free_blocks_min = 0;
    }

    /// A file's bytes as readers see them.
    pub fn contents(&self, path: &str) -> Option<Vec<u8>> {
        let state = self.state.borrow();
        let content = state.files.get(&state.tree.find(path).ok()?)?;
        Some(content.visible.read(0, usize::try_from(content.visible.len).ok()?))
    }

    /// Whether both the file's content and its directory entry are on stable storage.
    pub fn is_durable(&self, path: &str) -> bool {
        let state = self.state.borrow();
        let content = state.tree.find(path).ok().and_then(|node| state.files.get(&node));
        state.tree.is_durable(path) && content.is_none_or(Content::is_durable)
    }

    /// Whether the file's content is on stable storage, even if its directory entry is not.
    pub fn is_flushed(&self, path: &str) -> bool {
        let state = self.state.borrow();
        let content = state.tree.find(path).ok().and_then(|node| state.files.get(&node));
        content.is_none_or(Content::is_flushed)
    }

    /// Every path on the disk, sorted.
    pub fn paths(&self) -> Vec<String> {
        self.state.borrow().tree.paths().into_iter().map(|(path, _)| path).collect()
    }

    /// Syncs many files in one operation.
    fn sync_marks(&self, marks: Vec<(Node, u64)>) -> LocalFuture<'static, io::Result<()>> {
        self.run_operation(Operation::Sync, "", move |state| {
            for (node, mark) in marks {
                state.files.get_mut(&node).into_iter().for_each(|file| file.sync(mark));
            }
            Ok(())
        })
    }

    /// Runs one operation: yields, injects a fault or applies `work`, yields again and returns the result.
    fn run_operation<T: 'static>(
        &self,
        operation: Operation,
        path: &str,
        work: impl FnOnce(&mut State) -> io::Result<T> + 'static,
    ) -> LocalFuture<'static, io::Result<T>> {
        let (state, path) = (Rc::clone(&self.state), path.to_owned());
        Box::pin(async move {
            random_delay(&state).await;
            let result = {
                let mut state = state.borrow_mut();
                state.faults.check(operation, &path).and_then(|()| work(&mut state))
            };
            random_delay(&state).await;
            result
        })
    }
}

impl State {
    fn successor(&self, tree: Tree, files: BTreeMap<Node, Content>, random: Random) -> Self {
        Self {
            tree,
            files,
            handles: BTreeMap::new(),
            writes: BTreeMap::new(),
            next_write: 0,
            faults: Faults::default(),
            capacity_blocks: self.capacity_blocks,
            free_blocks_min: 0,
            directory_syncs: 0,
            random,
            yields_max: self.yields_max,
            forces_overlap: self.forces_overlap,
            overtaking_commits: self.overtaking_commits,
            modified_ms: self.modified_ms,
            has_crashed: false,
        }
    }

    fn open(&mut self, path: &str, mode: Mode) -> io::Result<Node> {
        let node = match self.tree.find(path) {
            Ok(node) if self.tree.is_directory(node) => return Err(io::ErrorKind::IsADirectory.into()),
            Ok(node) if self.content(node).visible.lacks_permission => {
                return Err(io::ErrorKind::PermissionDenied.into());
            }
            Ok(node) => node,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if matches!(mode, Mode::Direct | Mode::Buffered) {
                    return Err(error);
                }
                let node = self.tree.create_file(path)?;
                self.files.insert(node, Content::default());
                node
            }
            Err(error) => return Err(error),
        };
        if mode == Mode::BufferedCreate {
            self.content(node).set_len(0);
        }
        *self.handles.entry(node).or_default() += 1;
        Ok(node)
    }

    fn list(&self, path: &str) -> io::Result<Vec<Entry>> {
        let directory = self.tree.find(path)?;
        if !self.tree.is_directory(directory) {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        let entry = |(name, node): (&String, &Node)| Entry {
            name: name.clone(),
            is_dir: self.tree.is_directory(*node),
            bytes: self.files.get(node).map_or(0, |content| content.visible.len),
            modified_ms: self.modified_ms,
        };
        Ok(self.tree.names(directory).map(entry).collect())
    }

    fn sync_dir(&mut self, path: &str) -> io::Result<()> {
        let directory = self.tree.find(path)?;
        self.tree.sync(directory);
        self.directory_syncs += 1;
        if self.directory_syncs * FILES_VISITED_PER_SYNC >= self.files.len() {
            self.directory_syncs = 0;
            let reachable = self.tree.reachable();
            let handles = &self.handles;
            self.files.retain(|node, _| reachable.contains(node) || handles.contains_key(node));
        }
        Ok(())
    }

    fn content(&mut self, node: Node) -> &mut Content {
        self.files.get_mut(&node).expect("an open file keeps its content")
    }

    fn check_capacity(&mut self, node: Node, position: u64, bytes: u64) -> io::Result<()> {
        let wanted = self.content(node).blocks_needed(position, bytes);
        if wanted > self.free_blocks_min {
            self.free_blocks_min = self.free_blocks();
        }
        let left = self.free_blocks_min.checked_sub(wanted);
        self.free_blocks_min = left.ok_or_else(|| io::Error::from_raw_os_error(ENOSPC))?;
        Ok(())
    }

    fn free_blocks(&self) -> u64 {
        let named = self.tree.visible_files();
        let held = |node: &Node| named.contains(node) || self.handles.contains_key(node);
        let used: u64 = self
            .files
            .iter()
            .filter(|(node, _)| held(node))
            .map(|(_, content)| content.allocated_blocks())
            .sum();
        self.capacity_blocks.saturating_sub(used)
    }

    /// Applies a write to the device. An injected fault leaves it partly applied.
    fn perform(&mut self, write: &InFlight) -> io::Result<()> {
        if !self.files.contains_key(&write.node) {
            return Ok(()); // an orphaned write whose file was removed
        }
        if let Err(error) = self.faults.check(Operation::Write, &write.path) {
            let mut random = self.random.fork();
            self.content(write.node).write_some(write.position, &write.data, &mut random);
            self.free_blocks_min = 0;
            return Err(error);
        }
        self.check_capacity(write.node, write.position, write.data.len() as u64)?;
        self.faults.counters.bytes_written += write.data.len() as u64;
        self.faults.counters.durable_writes += u64::from(write.is_durable);
        self.content(write.node).write(write.position, &write.data, write.is_durable);
        Ok(())
    }

    /// Applies a random subset of the writes whose futures were dropped.
    fn apply_some_orphans(&mut self) {
        let orphans: Vec<u64> =
            self.writes.iter().filter(|(_, write)| write.is_orphan).map(|(id, _)| *id).collect();
        for id in orphans {
            if self.random.one_in(4)
                && let Some(write) = self.writes.remove(&id)
            {
                // No caller is left to receive the result.
                let _ = self.perform(&write);
            }
        }
    }
}

impl Disk for MemoryDisk {
    fn buffer(&self, bytes: usize) -> Buffer {
        let mut buffer = Buffer::heap(bytes);
        buffer.poison();
        buffer
    }

    fn forces_overlap(&self) -> bool {
        self.state.borrow().forces_overlap
    }

    fn open(&self, path: &str, mode: Mode) -> LocalFuture<'_, io::Result<Rc<dyn File>>> {
        let (disk, name) = (self.clone(), path.to_owned());
        self.run_operation(Operation::Open, path, move |state| {
            let node = state.open(&name, mode)?;
            let is_direct = matches!(mode, Mode::Direct | Mode::DirectCreate);
            Ok(Rc::new(MemoryFile { disk, node, path: name.into(), is_direct }) as Rc<dyn File>)
        })
    }

    fn list(&self, path: &str) -> LocalFuture<'_, io::Result<Vec<Entry>>> {
        let name = path.to_owned();
        self.run_operation(Operation::List, path, move |state| state.list(&name))
    }

    fn create_dir(&self, path: &str) -> LocalFuture<'_, io::Result<()>> {
        let name = path.to_owned();
        self.run_operation(Operation::CreateDir, path, move |state| state.tree.create_directory(&name))
    }

    fn rename(&self, from: &str, to: &str) -> LocalFuture<'_, io::Result<()>> {
        let (source, target) = (from.to_owned(), to.to_owned());
        self.run_operation(Operation::Rename, from, move |state| state.tree.rename(&source, &target))
    }

    fn remove(&self, path: &str) -> LocalFuture<'_, io::Result<()>> {
        let name = path.to_owned();
        self.run_operation(Operation::Remove, path, move |state| state.tree.remove(&name))
    }

    fn sync_dir(&self, path: &str) -> LocalFuture<'_, io::Result<()>> {
        let name = path.to_owned();
        self.run_operation(Operation::SyncDir, path, move |state| state.sync_dir(&name))
    }

    fn sync_together(&self, paths: Vec<String>) -> LocalFuture<'_, Vec<io::Result<()>>> {
        let mut state = self.state.borrow_mut();
        let nodes: Vec<_> = paths.iter().map(|path| state.tree.find(path)).collect();
        let marks: Vec<_> = nodes.iter().flatten().map(|it| (*it, state.content(*it).sync_mark())).collect();
        let syncing = self.sync_marks(marks);
        Box::pin(async move {
            let errno = syncing.await.map_err(|error| error.raw_os_error().unwrap_or(EIO));
            nodes.into_iter().map(|node| node.and(errno.map_err(io::Error::from_raw_os_error))).collect()
        })
    }

    fn space(&self) -> io::Result<Space> {
        let state = self.state.borrow();
        let block = BLOCK_BYTES as u64;
        Ok(Space { total_bytes: state.capacity_blocks * block, free_bytes: state.free_blocks() * block })
    }
}

struct MemoryFile {
    disk: MemoryDisk,
    node: Node,
    path: Rc<str>,
    is_direct: bool,
}

impl MemoryFile {
    fn run_file_operation<T: 'static>(
        &self,
        operation: Operation,
        work: impl FnOnce(&mut State, Node) -> io::Result<T> + 'static,
    ) -> LocalFuture<'_, io::Result<T>> {
        let node = self.node;
        self.disk.run_operation(operation, &self.path, move |state| work(state, node))
    }
}

impl File for MemoryFile {
    fn read_at(&self, position: u64, bytes: usize, _class: Class) -> LocalFuture<'_, io::Result<Bytes>> {
        self.run_file_operation(Operation::Read, move |state, node| {
            if !state.content(node).visible.is_readable(position, bytes) {
                return Err(io::Error::from_raw_os_error(EIO));
            }
            let data = state.content(node).visible.read(position, bytes);
            state.faults.counters.bytes_read += data.len() as u64;
            Ok(Bytes::from(data))
        })
    }

    fn write_at(
        &self,
        position: u64,
        data: Bytes,
        sync: Sync,
        _class: Class,
    ) -> LocalFuture<'_, io::Result<()>> {
        if self.is_direct {
            assert!(position.is_multiple_of(BLOCK_BYTES as u64), "{}: direct write at {position}", self.path);
            assert!(data.len().is_multiple_of(BLOCK_BYTES), "{}: direct write of {}", self.path, data.len());
            let address = data.as_ptr() as usize;
            assert!(address.is_multiple_of(BLOCK_BYTES), "{}: direct write from unaligned memory", self.path);
        }
        let is_cached = !self.is_direct || sync == Sync::Kernel;
        self.disk.state.borrow_mut().faults.counters.page_cache_writes += u64::from(is_cached);
        let write = InFlight {
            node: self.node,
            path: Rc::clone(&self.path),
            position,
            data,
            is_durable: sync == Sync::Durable,
            is_orphan: false,
        };
        let write = Write::issue(&self.disk.state, write);
        Box::pin(async move {
            random_delay(&write.state).await;
            let result = write.apply();
            random_delay(&write.state).await;
            result
        })
    }

    fn sync(&self) -> LocalFuture<'_, io::Result<()>> {
        let (state, node, path) = (Rc::clone(&self.disk.state), self.node, Rc::clone(&self.path));
        let mark = state.borrow_mut().content(node).sync_mark();
        Box::pin(async move {
            random_delay(&state).await;
            let result = {
                let mut state = state.borrow_mut();
                let result = state.faults.check(Operation::Sync, &path);
                let mut random = state.random.fork();
                let content = state.content(node);
                match result {
                    Ok(()) => content.sync(mark),
                    Err(_) => content.fail_sync(mark, &mut random),
                }
                result
            };
            random_delay(&state).await;
            result
        })
    }

    fn allocate(&self, position: u64, bytes: u64) -> LocalFuture<'_, io::Result<()>> {
        self.run_file_operation(Operation::Allocate, move |state, node| {
            state.check_capacity(node, position, bytes)?;
            state.content(node).allocate(position, bytes);
            Ok(())
        })
    }

    fn truncate(&self, bytes: u64) -> LocalFuture<'_, io::Result<()>> {
        self.run_file_operation(Operation::Truncate, move |state, node| {
            state.content(node).set_len(bytes);
            Ok(())
        })
    }

    fn len(&self) -> LocalFuture<'_, io::Result<u64>> {
        let state = Rc::clone(&self.disk.state);
        let node = self.node;
        Box::pin(async move {
            random_delay(&state).await;
            let len = state.borrow_mut().content(node).visible.len;
            Ok(len)
        })
    }
}

impl Drop for MemoryFile {
    fn drop(&mut self) {
        let mut state = self.disk.state.borrow_mut();
        if let Some(open) = state.handles.get_mut(&self.node) {
            *open -= 1;
            if *open == 0 {
                state.handles.remove(&self.node);
            }
        }
    }
}

/// A write in flight. Dropping it does not cancel the write.
struct Write {
    state: Rc<RefCell<State>>,
    id: u64,
}

impl Write {
    fn issue(state: &Rc<RefCell<State>>, write: InFlight) -> Self {
        let id = {
            let mut state = state.borrow_mut();
            let id = state.next_write;
            state.next_write += 1;
            state.writes.insert(id, write);
            id
        };
        Self { state: Rc::clone(state), id }
    }

    fn apply(&self) -> io::Result<()> {
        let mut state = self.state.borrow_mut();
        let write = state.writes.remove(&self.id).expect("a write is applied only once");
        let overtakes = write.is_group_commit()
            && state.writes.range(..self.id).any(|(_, it)| it.node == write.node && it.is_group_commit());
        state.overtaking_commits += u64::from(overtakes);
        state.perform(&write)
    }
}

impl Drop for Write {
    fn drop(&mut self) {
        if let Some(write) = self.state.borrow_mut().writes.get_mut(&self.id) {
            write.is_orphan = true;
        }
    }
}

/// Yields a random number of times, or forever once the disk has crashed.
async fn random_delay(state: &Rc<RefCell<State>>) {
    let count = {
        let mut state = state.borrow_mut();
        let bound = state.yields_max;
        state.random.below(bound + u64::from(bound > 0))
    };
    pause(count).await;
    if state.borrow().has_crashed {
        std::future::pending::<()>().await;
    }
    state.borrow_mut().apply_some_orphans();
}

const DEFAULT_CAPACITY_BYTES: u64 = 1 << 40;
/// The average cost of freeing removed files. With more files than this, not every directory fsync frees them.
const FILES_VISITED_PER_SYNC: usize = 16;

#[cfg(test)]
mod tests;

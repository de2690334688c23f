//! A core's commit log in one data directory: a write-ahead log that makes the appends of all the core's logs
//! durable in one sequential write. The same batches are written to the segments later, in large writes.
//!
//! Recovery relies on these rules:
//! - At most two groups are in flight, next to each other in one region, and they complete in order. Each
//!   names the last one that had completed when it started. A torn group that is not known to have completed
//!   marks the end of the acknowledged data.
//! - If a group fails, so do all that were staged before its logs learned of that.
//! - The file consists of regions, which are reclaimed oldest first. The logs with batches in a region write
//!   and fsync their segments, then the file header marks the region as no longer live, and only then is the
//!   region reused.
//! - Frames only duplicate batches, with their offsets. A log opened after a crash replays only the batches
//!   beyond its end offset ([`Log::replay`](crate::log::Log::replay)).
//! - A log writes frames only under a [lease](crate::lease), and the file is removed only after all its
//!   leases are released.
//!
//! While its appends are small, a core sends their frames to a commit log that several cores share, so that a
//! device's writes do not grow with the number of cores (`forwarder.rs`).
//!
//! Whenever the commit log cannot accept a flush, the log writes directly to its segment instead. This also
//! provides backpressure when the tails exceed their memory budget.

mod active_cores;
mod backlog;
mod earlier_file;
mod first_use;
mod format;
mod forwarder;
mod group;
mod leftover;
mod legacy;
mod loader;
mod maintenance;
mod members;
mod options;
mod pacing;
mod policy;
mod region_scan;
mod regions;
mod scan;
mod sectors;
mod source;
mod space;
mod sync_back;
mod turns;
mod writer;

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::{Rc, Weak};

use self::active_cores::ActiveCores;
pub(crate) use self::backlog::TailSize;
use self::backlog::{Backlog, Entry};
pub use self::earlier_file::EarlierFile;
pub use self::format::{FrameHeader, KEPT_PREFIX, file_name, parse_file_name};
use self::forwarder::Forwarder;
pub use self::forwarder::{Frames, Peers, Receipt};
pub use self::leftover::{DiscardReason, Leftover, LogKey, Loss, LossCause};
pub use self::legacy::Frame;
pub(crate) use self::legacy::without_revoked;
pub use self::loader::FrameLoader;
pub(crate) use self::loader::FrameReader;
use self::members::Members;
pub use self::options::{Limits, Options, Sharing};
use self::policy::Policy;
pub use self::policy::{Clock, CommitMode};
pub use self::region_scan::FoundFrame;
use self::regions::{Regions, Registration};
pub use self::scan::{Scan, ScanOptions};
use self::space::Space;
pub(crate) use self::sync_back::SyncRecorder;
pub use self::turns::{TurnKind, Turns};
use self::writer::Writer;
pub(crate) use self::writer::{Destination, Round, Staging};
use crate::Error;
use crate::disk::{BLOCK_BYTES, Disk, LocalFuture};
use crate::lease::CommitLogId;
use crate::segment::tail::WRITE_BYTES_MAX;
use crate::wait::Notifier;

/// A directory that exists while commit logs may hold records that are missing from the segments. Apache
/// Kafka refuses to start if it finds a directory that is not named after a partition, and logs that name.
pub const MARKER: &str = "run-millstream-recover-first";

/// The largest [`Limits::segment_write_bytes`].
pub(crate) const SEGMENT_WRITE_BYTES_MAX: usize = WRITE_BYTES_MAX / 2;

/// The number of concurrent segment writes. A group commit queues behind them in the device.
const WRITES_IN_FLIGHT: usize = 4;
/// A log with more pending bytes than this writes directly to its segment, which is just as fast and writes
/// them only once.
const FRAME_BYTES_MAX: usize = 256 << 10;

pub struct CommitLog {
    disk: Rc<dyn Disk>,
    name: String,
    id: CommitLogId,
    salt: u64,
    limits: Limits,
    options: Options,
    /// Set if another core hosts this one's shared commit log.
    forwarder: Option<Forwarder>,
    /// The cores that share this commit log.
    active_cores: ActiveCores,
    /// See [`Disk::forces_overlap`].
    forces_overlap: bool,
    /// None of these cells is borrowed across an await.
    writer: RefCell<Writer>,
    policy: RefCell<Policy>,
    regions: RefCell<Regions>,
    space: RefCell<Space>,
    backlog: RefCell<Backlog>,
    /// Once set, the commit log accepts no more writes.
    failure: RefCell<Option<Error>>,
    members: Members,
    /// Tasks waiting for a group commit or for maintenance to finish.
    waiters: Notifier,
}

/// Write counters since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteStats {
    /// Number of group commits.
    pub rounds: u64,
    /// Number of frames, one per flush of a log.
    pub frames: u64,
    /// Bytes written, including padding to the block size.
    pub bytes: u64,
}

/// The commit log's view of a partition log.
pub(crate) trait Member {
    fn membership(&self) -> &Membership;
    /// Called when the group with this log's oldest frame has completed. Returns the log's durable offset.
    fn complete_commit(&self, outcome: &Result<(), Error>) -> i64;
    /// Called instead if the batches were not written. They are pending again.
    fn abandon_commit(&self);
    /// `None` unless written batches below `offset` await an fsync. Comes with the path of their segment.
    fn sync_recorder(self: Rc<Self>, offset: i64) -> Option<(String, SyncRecorder)>;
    /// Whether [`Self::write_back`] has anything to write.
    fn has_unwritten(&self, offset: i64) -> bool;
    /// Writes the log's durable batches to their segments, unless all those below `offset` are already there.
    fn write_back(self: Rc<Self>, offset: i64) -> LocalFuture<'static, Result<(), Error>>;
    /// As [`Self::write_back`], followed by an fsync.
    fn sync_back(self: Rc<Self>, offset: i64) -> LocalFuture<'static, Result<(), Error>>;
    /// Whether a power loss could lose data from the log's own files that the commit log would restore.
    fn needs_commit_log(&self) -> bool;
}

/// The commit log's bookkeeping for one log.
pub(crate) struct Membership {
    member: Weak<dyn Member>,
    /// By destination.
    regions: [Cell<Registration>; 2],
    backlog: Cell<Entry>,
}

impl Membership {
    pub(crate) fn new(member: Weak<dyn Member>) -> Self {
        Self { member, regions: Default::default(), backlog: Cell::default() }
    }
}

impl CommitLog {
    /// `number` must exceed that of every commit log in the directory, and `salt` must be random. The file is
    /// created only when it is needed.
    pub fn new(
        disk: Rc<dyn Disk>,
        (core, number): (u32, u64),
        salt: u64,
        limits: Limits,
        options: Options,
    ) -> Rc<Self> {
        assert!(limits.segment_write_bytes <= SEGMENT_WRITE_BYTES_MAX, "{limits:?}");
        let sharing = options.sharing.clone().filter(|it| it.host != core);
        Rc::new(Self {
            forces_overlap: disk.forces_overlap(),
            disk,
            name: file_name(core, number),
            id: CommitLogId::new(core, number, salt),
            salt,
            limits,
            writer: RefCell::default(),
            policy: RefCell::new(Policy::new(options.fixed_mode)),
            regions: RefCell::new(Regions::new(limits.file_bytes)),
            space: RefCell::default(),
            backlog: RefCell::new(Backlog::new(limits, options.cores)),
            forwarder: sharing.map(|sharing| Forwarder::new(core, sharing)),
            active_cores: ActiveCores::default(),
            options,
            failure: RefCell::default(),
            members: Members::default(),
            waiters: Notifier::default(),
        })
    }

    pub fn number(&self) -> u64 {
        self.id.number
    }

    pub(crate) fn id(&self) -> CommitLogId {
        self.id
    }

    pub(crate) fn members(&self) -> &Members {
        &self.members
    }

    pub(crate) fn options(&self) -> &Options {
        &self.options
    }

    /// The ids of this commit log and of the shared one.
    pub(crate) fn ids(&self) -> impl Iterator<Item = CommitLogId> {
        [Some(self.id), self.forwarder.as_ref().and_then(Forwarder::file)].into_iter().flatten()
    }

    /// The files to which a log with a lease on them could write frames.
    pub(crate) fn usable_files(&self) -> impl Iterator<Item = CommitLogId> {
        self.ids().filter(|id| *id != self.id || self.is_usable())
    }

    /// The core whose commit log this one may use instead of its own file.
    pub fn shared_host(&self) -> Option<u32> {
        self.options().sharing.as_ref().map(|it| it.host)
    }

    /// The core that must keep its commit log for a log of this one. Call after all logs were closed.
    pub fn needed_host(&self) -> Option<u32> {
        self.forwarder.as_ref()?.file().filter(|_| self.members.needs_file()).map(|file| file.core)
    }

    fn is_usable(&self) -> bool {
        self.failure.borrow().is_none() && self.space.borrow().has_file()
    }

    pub fn written(&self) -> WriteStats {
        self.writer.borrow().written
    }

    /// Memory held by batches that are durable here and not yet in their segments.
    pub fn unwritten_bytes(&self) -> usize {
        self.backlog.borrow().memory_bytes()
    }

    /// The maximum number of bytes that one flush of a log may add to the commit log.
    pub(crate) fn frame_bytes_max(&self) -> usize {
        self.limits.segment_write_bytes.min(FRAME_BYTES_MAX)
    }

    /// The size limit of a tail. A tail keeps growing while it is written, but must fit in one write.
    pub(crate) fn tail_bytes_max(&self) -> usize {
        (2 * self.limits.segment_write_bytes).min(WRITE_BYTES_MAX - BLOCK_BYTES)
    }

    pub(crate) fn track(&self, membership: &Membership, size: TailSize, was_written: bool) {
        self.backlog.borrow_mut().track(membership, size, was_written);
    }

    /// Removes the file after all logs were closed. Returns false and keeps the file if a log has not
    /// released its lease. Do not call it on a [needed host](Self::needed_host).
    pub fn remove(self: &Rc<Self>) -> LocalFuture<'static, Result<bool, Error>> {
        let this = Rc::clone(self);
        Box::pin(async move {
            this.fail(Error::Fenced("the commit log was closed".to_owned()));
            this.waiters.until_true(|| !this.space.borrow().is_running).await;
            if this.members.needs_file() {
                return Ok(false);
            }
            remove_if_exists(&*this.disk, &this.name).await.map(|()| true)
        })
    }

    fn failure(&self) -> Option<Error> {
        self.failure.borrow().clone()
    }

    fn fail(&self, error: Error) {
        self.failure.borrow_mut().get_or_insert(error);
    }
}

/// Durably removes a data directory's [`MARKER`], unless the directory still contains a commit log. Returns
/// whether the marker is absent afterwards. No commit log may be created concurrently.
pub async fn remove_marker(disk: &dyn Disk) -> Result<bool, Error> {
    let failed = |error| Error::io(MARKER, error);
    let entries = disk.list("").await.map_err(failed)?;
    if !entries.iter().any(|entry| entry.name == MARKER) {
        return Ok(true);
    }
    if entries.iter().any(|entry| !entry.is_dir && parse_file_name(&entry.name).is_some()) {
        return Ok(false);
    }
    // Order: fsync the directory first, so that a power loss cannot bring back a commit log without its
    // marker.
    disk.sync_dir("").await.map_err(failed)?;
    remove_if_exists(disk, MARKER).await?;
    disk.sync_dir("").await.map_err(failed).map(|()| true)
}

async fn remove_if_exists(disk: &dyn Disk, name: &str) -> Result<(), Error> {
    match disk.remove(name).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::io(name, error)),
        _ => Ok(()),
    }
}

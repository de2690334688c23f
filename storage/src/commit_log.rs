//! A core's commit log in one data directory: a write-ahead log that makes the appends of all its logs durable in
//! one sequential write. Their segments get the same batches later, in large writes.
//!
//! What recovery relies on:
//! - A group is written when the one before it has completed. So one that is torn ends what was acknowledged.
//! - The file consists of regions, which are reclaimed oldest first: the logs with batches in a region write and
//!   fsync their segments, then the file's head says that the region no longer counts, and only then is it reused.
//! - Frames only repeat batches, with their offsets. A log that is opened after a crash takes what lies behind its
//!   end ([`Log::replay`](crate::log::Log::replay)) and nothing else.
//! - A log that takes appends back, or is truncated, records its new end before others get those offsets: a frame
//!   without batches revokes what earlier frames hold behind that end.
//!
//! Whenever the commit log cannot take a flush, the log writes its segment directly instead. That is also the
//! backpressure when tails use up their memory budget.

mod backlog;
mod group;
mod left;
mod regions;
mod space;
mod upkeep;
mod writer;

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker};

pub(crate) use self::backlog::TailSize;
use self::backlog::{Backlog, Entry};
pub use self::group::Frame;
pub(crate) use self::group::{FrameHead, without_revoked};
pub use self::left::{Left, file_name, parse_file_name};
use self::regions::{Regions, Registration};
use self::space::Space;
use self::writer::Writer;
pub(crate) use self::writer::{GroupId, Staging};
use crate::Error;
use crate::disk::{BLOCK_BYTES, Disk, LocalFuture};
use crate::segment::tail::WRITE_BYTES_MAX;

/// A directory that exists as long as commit logs may hold records that the segments lack. Apache Kafka refuses to
/// start beside a directory that is not named after a partition, and logs its name.
pub const MARKER: &str = "run-millstream-recover-first";

/// The largest [`Limits::segment_write_bytes`].
pub const SEGMENT_WRITE_BYTES_MAX: usize = WRITE_BYTES_MAX / 2;
/// A log with more pending bytes writes them to its segment: that is as fast, and writes them only once.
const FRAME_BYTES_MAX: usize = 256 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The file grows up to this size as needed. It bounds what a start has to read after a crash.
    pub file_bytes: u64,
    /// Memory for the tails of all logs.
    pub unwritten_bytes: usize,
    /// A tail is written to its segment when it approaches this size. With zero no batch goes to the commit log.
    pub segment_write_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { file_bytes: 128 << 20, unwritten_bytes: 24 << 20, segment_write_bytes: 1 << 20 }
    }
}

pub struct CommitLog {
    disk: Rc<dyn Disk>,
    name: String,
    number: u64,
    salt: u64,
    limits: Limits,
    /// None of these is borrowed across an await.
    writer: RefCell<Writer>,
    regions: RefCell<Regions>,
    space: RefCell<Space>,
    backlog: RefCell<Backlog>,
    /// Nothing is written any more.
    failure: RefCell<Option<Error>>,
    /// A log was dropped with batches that only this file holds: the next start needs all of it.
    is_kept: Cell<bool>,
    /// Those who wait for a group or for upkeep to end.
    waiting: RefCell<Vec<Waker>>,
}

/// What was written, since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// Group commits.
    pub rounds: u64,
    /// One per flush of a log.
    pub frames: u64,
    /// Whole blocks.
    pub bytes: u64,
}

/// A log, as the commit log sees it.
pub(crate) trait Member {
    fn membership(&self) -> &Membership;
    /// The group that it was staged in has completed. Returns its durable offset.
    fn complete_commit(&self, outcome: &Result<(), Error>) -> i64;
    /// Writes its durable batches to their segments, unless those below `offset` are there already.
    fn write_back(self: Rc<Self>, offset: i64) -> LocalFuture<'static, Result<(), Error>>;
    /// As [`Self::write_back`], with an fsync.
    fn sync_back(self: Rc<Self>, offset: i64) -> LocalFuture<'static, Result<(), Error>>;
    /// Whether a power cut could take something from its own files that the commit log would bring back.
    fn needs_commit_log(&self) -> bool;
}

/// Where the commit log has noted a log.
pub(crate) struct Membership {
    member: Weak<dyn Member>,
    region: Cell<Registration>,
    backlog: Cell<Entry>,
}

impl Membership {
    pub(crate) fn new(member: Weak<dyn Member>) -> Self {
        Self { member, region: Cell::default(), backlog: Cell::default() }
    }
}

impl CommitLog {
    /// As [`Self::with_limits`], with a file of up to `bytes` and the default limits otherwise.
    pub fn new(disk: Rc<dyn Disk>, core: u32, number: u64, salt: u64, bytes: u64) -> Rc<Self> {
        Self::with_limits(disk, core, number, salt, Limits { file_bytes: bytes, ..Limits::default() })
    }

    /// `number` is above that of every commit log in the directory, and `salt` is random. Nothing is written before
    /// there is use for it.
    pub fn with_limits(disk: Rc<dyn Disk>, core: u32, number: u64, salt: u64, limits: Limits) -> Rc<Self> {
        assert!(limits.segment_write_bytes <= SEGMENT_WRITE_BYTES_MAX, "{limits:?}");
        Rc::new(Self {
            disk,
            name: file_name(core, number),
            number,
            salt,
            limits,
            writer: RefCell::default(),
            regions: RefCell::new(Regions::new(limits.file_bytes)),
            space: RefCell::default(),
            backlog: RefCell::new(Backlog::new(limits)),
            failure: RefCell::default(),
            is_kept: Cell::new(false),
            waiting: RefCell::default(),
        })
    }

    pub fn number(&self) -> u64 {
        self.number
    }

    pub fn written(&self) -> Written {
        self.writer.borrow().written
    }

    /// Memory held by batches that are durable here and not yet in their segments.
    pub fn unwritten_bytes(&self) -> usize {
        self.backlog.borrow().memory_bytes()
    }

    /// The most that one flush of a log puts here.
    pub(crate) fn frame_bytes_max(&self) -> usize {
        self.limits.segment_write_bytes.min(FRAME_BYTES_MAX)
    }

    /// A tail grows while it is being written, but never beyond what one write can take.
    pub(crate) fn tail_bytes_max(&self) -> usize {
        (2 * self.limits.segment_write_bytes).min(WRITE_BYTES_MAX - BLOCK_BYTES)
    }

    pub(crate) fn track(&self, membership: &Membership, size: TailSize, was_written: bool) {
        self.backlog.borrow_mut().track(membership, size, was_written);
    }

    pub(crate) fn keep_all(&self) {
        self.is_kept.set(true);
    }

    /// Removes the file: all logs were closed, and hold everything themselves. False if one does not, and the file
    /// has to stay.
    pub fn remove(self: &Rc<Self>) -> LocalFuture<'static, Result<bool, Error>> {
        let this = Rc::clone(self);
        Box::pin(async move {
            this.fail(Error::Fenced("the commit log was closed".to_owned()));
            this.until(|| !this.space.borrow().is_running).await;
            if this.is_kept.get() || this.regions.borrow().members().any(|log| log.needs_commit_log()) {
                return Ok(false);
            }
            remove_if_there(&*this.disk, &this.name).await.map(|()| true)
        })
    }

    fn failure(&self) -> Option<Error> {
        self.failure.borrow().clone()
    }

    fn fail(&self, error: Error) {
        self.failure.borrow_mut().get_or_insert(error);
    }

    async fn until(&self, is_so: impl Fn() -> bool) {
        poll_fn(|context| {
            if is_so() {
                return Poll::Ready(());
            }
            self.waiting.borrow_mut().push(context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    fn wake_all(&self) {
        self.waiting.take().into_iter().for_each(Waker::wake);
    }
}

/// Removes the [`MARKER`] of a data directory, durably, unless a commit log is left in it. Returns whether there
/// is none now. No commit log may be created meanwhile.
pub async fn remove_marker(disk: &dyn Disk) -> Result<bool, Error> {
    let failed = |error| Error::io(MARKER, error);
    let entries = disk.list("").await.map_err(failed)?;
    if !entries.iter().any(|entry| entry.name == MARKER) {
        return Ok(true);
    }
    if entries.iter().any(|entry| !entry.is_dir && parse_file_name(&entry.name).is_some()) {
        return Ok(false);
    }
    // Order: a power cut must not bring a commit log back without its marker.
    disk.sync_dir("").await.map_err(failed)?;
    remove_if_there(disk, MARKER).await?;
    disk.sync_dir("").await.map_err(failed).map(|()| true)
}

async fn remove_if_there(disk: &dyn Disk, name: &str) -> Result<(), Error> {
    match disk.remove(name).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::io(name, error)),
        _ => Ok(()),
    }
}

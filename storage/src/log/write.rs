//! Writes tails to their segment files with `O_DIRECT`, and fsyncs them.
//!
//! Recovery relies on these rules:
//! - A write starts only after the previous write has completed.
//! - At most [`WRITE_BYTES_MAX`] bytes are written between two fsyncs, so a power loss cannot tear more than
//!   that. Data further beyond a batch in the file therefore proves that the batch had been on stable
//!   storage.
//! - A segment's file is created only after all earlier segments are fsynced and truncated to their content.
//!   Its directory entry is durable before any of its batches.
//! - After the content, the file either ends or holds only zeros.

use std::io;
use std::rc::Rc;

use futures_util::future::join_all;

use super::activity::Activity;
use super::{Durability, Flushed, Log, State};
use crate::Error;
use crate::disk::{BLOCK_BYTES, Class, File, LocalFuture, Sync};
use crate::format::SegmentFile;
use crate::segment::tail::{SegmentWrite, WRITE_BYTES_MAX};
use crate::segment::{Mark, OpenSegment};
use crate::syncer::Syncer;

const STREAM_BYTES: usize = 1 << 20;

/// How much of a tail a write covers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteScope {
    /// Only the batches that are already durable in a commit log. No client waits for the write, and the
    /// fsync comes later.
    Durable,
    /// The pending batches too, which this write makes durable.
    Pending,
}

/// A segment write that is ready to be issued.
struct PreparedWrite {
    write: SegmentWrite,
    file: Rc<dyn File>,
    /// Bytes written to the file earlier and not yet fsynced.
    unsynced_bytes: usize,
    /// The end of the file before this write.
    written: Mark,
    /// The number of pending batches in this write.
    pending_batches: usize,
}

impl Log {
    /// Writes all durable batches to their segments.
    pub(super) async fn write_durable(&self) -> Result<(), Error> {
        self.write_below(self.durable_offset()).await
    }

    /// Ensures that the durable batches below `offset` are written to the segment files.
    pub(super) async fn write_below(&self, offset: i64) -> Result<(), Error> {
        loop {
            let first = self.state.borrow().first_unwritten(offset);
            let Some(base_offset) = first else { return Ok(()) };
            let written = self.write_segment(base_offset, WriteScope::Durable).await;
            match written {
                Ok(_) => {}
                Err(error) if error.is_transient() => {
                    // The batches stay in the tail and in the commit log, which retries the write-back later.
                    self.report_tail(false);
                    return Err(error);
                }
                Err(error) => {
                    self.fence(&error);
                    return Err(error);
                }
            }
        }
    }

    /// Issues one write of a segment's tail. The segment's file must be open.
    pub(super) async fn write_segment(&self, base_offset: i64, scope: WriteScope) -> Result<Flushed, Error> {
        let mut running = self.start(Activity::Write).await?;
        self.fenced().map_or(Ok(()), Err)?;
        let Some(prepared) = self.prepare_write(base_offset, scope) else { return Ok(Flushed::default()) };
        let written = running.critical(self.perform(&prepared, scope)).await;
        let synced = written.map_err(|error| Error::io(&self.path(base_offset, SegmentFile::Log), error))?;
        self.fenced().map_or(Ok(()), Err)?;
        let PreparedWrite { write, pending_batches, .. } = prepared;
        let (mark, bytes) = (write.mark, write.bytes() as u64);
        self.state.borrow_mut().complete_write(base_offset, &write, scope, synced);
        if self.config().keeps_tail {
            write.chunks.into_iter().for_each(|chunk| self.cache.insert_tail(chunk));
        }
        if pending_batches > 0 {
            self.advance_durable(base_offset, mark);
        }
        drop(running);
        self.report_tail(true);
        Ok(Flushed { batches: u32::try_from(pending_batches).expect("the batch count fits in u32"), bytes })
    }

    fn prepare_write(&self, base_offset: i64, scope: WriteScope) -> Option<PreparedWrite> {
        let mut state = self.state.borrow_mut();
        let open = state.open_mut(base_offset)?;
        let limit = if scope == WriteScope::Durable { open.durable.end.position } else { u32::MAX };
        let write = open.tail.next_write(&*self.disk, limit)?;
        let end = write.mark.end;
        assert!(
            end.position >= open.durable.end.position,
            "one write must cover all batches that are only in the commit log"
        );
        let count = |offset| open.tail.batches_from(offset).len();
        let prepared = PreparedWrite {
            file: open.on_disk.file().expect("the segment file is open"),
            unsynced_bytes: open.unsynced_bytes(),
            written: open.tail.written(),
            pending_batches: count(open.durable.end.offset) - count(end.offset),
            write,
        };
        state.end.record_write(end.offset);
        Some(prepared)
    }

    /// Performs the write. Returns up to where it has made the file stable, if at all.
    async fn perform(&self, prepared: &PreparedWrite, scope: WriteScope) -> io::Result<Option<Mark>> {
        let PreparedWrite { write, file, .. } = prepared;
        let must_sync = self.config().durability == Durability::Synced;
        let mut has_unsynced = prepared.unsynced_bytes > 0;
        let mut synced = None;
        if must_sync
            && has_unsynced
            && prepared.unsynced_bytes + write.bytes() + BLOCK_BYTES > WRITE_BYTES_MAX
        {
            // Order: fsync first, because recovery treats a torn range larger than the limit as corruption.
            self.sync_file(&**file).await?;
            (has_unsynced, synced) = (false, Some(prepared.written));
        }
        let is_awaited = scope == WriteScope::Pending;
        let class = if is_awaited { Class::Append } else { Class::Background };
        // A background write goes out in pieces, each of which would cost a flush of its own.
        let syncs = must_sync && is_awaited;
        // An `RWF_DSYNC` write covers only its own range, so earlier unsynced data needs an fsync.
        let sync = if syncs && !has_unsynced { Sync::Durable } else { Sync::Later };
        // A background write has at most one operation in flight per MiB, however small its buffers are.
        let streams = if is_awaited { write.buffers.len() } else { write.bytes().div_ceil(STREAM_BYTES) };
        let writes = write.buffers.chunks(write.buffers.len().div_ceil(streams)).map(|buffers| async move {
            for (at, data) in buffers {
                file.write_at(*at, data.clone(), sync, class).await?;
            }
            Ok(())
        });
        let errors = join_all(writes).await.into_iter().filter_map(Result::err);
        // Report a permanent failure in preference to a full disk.
        if let Some(error) = errors.min_by_key(crate::error::is_shortage) {
            return Err(error);
        }
        if syncs && has_unsynced {
            self.sync_file(&**file).await?;
        }
        Ok(if syncs { Some(write.mark) } else { synced })
    }

    /// Writes and fsyncs all durable batches in the log's own files: those that only a commit log holds so
    /// far, and those written with [`Durability::Written`].
    pub fn sync(self: &Rc<Self>) -> LocalFuture<'static, Result<(), Error>> {
        let log = Rc::clone(self);
        Box::pin(async move { log.sync_durable().await })
    }

    pub(super) async fn sync_durable(&self) -> Result<(), Error> {
        self.sync_below(self.durable_offset()).await
    }

    /// Writes and fsyncs the batches below `offset`. Later batches are left, or a busy log would never
    /// finish.
    pub(super) async fn sync_below(&self, offset: i64) -> Result<(), Error> {
        self.write_below(offset).await?;
        loop {
            let deleted = self.state.borrow().deletions.first_unsynced();
            if let Some((base_offset, file)) = deleted {
                self.sync_segment(base_offset, &*file).await?;
                self.state.borrow_mut().deletions.record_synced(base_offset);
                continue;
            }
            let (next, swaps) = (self.state.borrow().first_unsynced(offset), self.swap_count());
            let Some((base_offset, file, mark)) = next else { return Ok(()) };
            self.sync_segment(base_offset, &*file).await?;
            self.record_sync(base_offset, mark, swaps);
        }
    }

    /// Records a completed fsync, which began after `swaps` swaps.
    pub(super) fn record_sync(&self, base_offset: i64, mark: Mark, swaps: u64) {
        // After a swap the segment may have been truncated, which invalidates `mark`.
        if self.swap_count() == swaps {
            self.state.borrow_mut().set_synced(base_offset, mark);
        }
    }

    async fn sync_segment(&self, base_offset: i64, file: &dyn File) -> Result<(), Error> {
        let synced = self.sync_file(file).await;
        synced.map_err(|error| Error::io(&self.path(base_offset, SegmentFile::Log), error))?;
        self.fenced().map_or(Ok(()), Err)
    }

    /// Truncates a file and fsyncs it.
    pub(super) async fn truncate_and_sync(&self, file: &dyn File, bytes: u32) -> io::Result<()> {
        file.truncate(u64::from(bytes)).await?;
        self.sync_file(file).await
    }

    /// Fsyncs the first segment with written but unsynced batches. There is rarely a second.
    pub(super) async fn sync_written(&self, syncer: &Syncer<'_>) -> Result<(), Error> {
        let (first, swaps) = (self.state.borrow().first_unsynced(i64::MAX), self.swap_count());
        let Some((base_offset, file, mark)) = first else { return Ok(()) };
        let path = self.path(base_offset, SegmentFile::Log);
        self.run_fsync(syncer.sync_file(&*file, &path)).await.map_err(|error| Error::io(&path, error))?;
        self.fenced().map_or(Ok(()), Err)?;
        self.record_sync(base_offset, mark, swaps);
        Ok(())
    }

    async fn sync_file(&self, file: &dyn File) -> io::Result<()> {
        self.run_fsync(async { file.sync().await }).await
    }

    /// Runs the fsync of a segment, which must not start before it is polled. Any error fences the log,
    /// because a later fsync would not report the lost data.
    pub(super) async fn run_fsync(&self, fsync: impl Future<Output = io::Result<()>>) -> io::Result<()> {
        let _running = self.start(Activity::Sync).await.map_err(io::Error::other)?;
        self.fenced().map_or(Ok(()), |fence| Err(io::Error::other(fence)))?;
        fsync.await.map_err(|error| {
            let error = io::Error::other(format!("fsync failed: {error}"));
            // Order: fence the log before the next fsync can start.
            self.fence(&Error::io(&self.dir.directory(), io::Error::other(error.to_string())));
            error
        })
    }
}

impl State {
    fn complete_write(
        &mut self,
        base_offset: i64,
        write: &SegmentWrite,
        scope: WriteScope,
        synced: Option<Mark>,
    ) {
        let open = self.open_mut(base_offset).expect("a segment with a tail stays open");
        open.tail.complete(write, scope == WriteScope::Pending);
        if let Some(mark) = synced {
            self.set_synced(base_offset, mark);
        }
        self.evict_segments_below_start(self.start.moved_ms());
    }

    fn set_synced(&mut self, base_offset: i64, mark: Mark) {
        // A segment sealed meanwhile is already fsynced, and another fsync may have covered more.
        if let Some(open) = self.open_mut(base_offset)
            && open.synced.end.position <= mark.end.position
        {
            open.synced = mark;
        }
        self.undo.drain(..self.undo.partition_point(|undo| undo.last_offset < mark.end.offset));
    }

    fn open_states(&self) -> impl Iterator<Item = (i64, &OpenSegment)> {
        self.open_segments().filter_map(|segment| Some((segment.base_offset, segment.open.as_deref()?)))
    }

    /// The first segment with durable batches below `offset` that are not in its file.
    pub(super) fn first_unwritten(&self, offset: i64) -> Option<i64> {
        let is_behind =
            |open: &OpenSegment| open.unwritten_bytes() > 0 && open.tail.written().end.offset < offset;
        self.open_states().find(|(_, open)| is_behind(open)).map(|(base_offset, _)| base_offset)
    }

    /// The first segment with written but unsynced data below `offset`, with its file and the end of its
    /// written data.
    pub(super) fn first_unsynced(&self, offset: i64) -> Option<(i64, Rc<dyn File>, Mark)> {
        let is_behind = |open: &OpenSegment| open.unsynced_bytes() > 0 && open.synced.end.offset < offset;
        let (base_offset, open) = self.open_states().find(|(_, open)| is_behind(open))?;
        Some((base_offset, open.on_disk.file()?, open.tail.written()))
    }
}

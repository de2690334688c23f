//! A replica's side of repairs: its own (`healing.rs`, `replication/repair.rs`), and those of other replicas.

use std::rc::Rc;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use reactor::host;
use storage::catalogue::Entry;
use storage::format::{SegmentFile, parse_segment_file_name, segment_file_name};
use storage::log::{Log, ReadOutcome, ReadRequest};
use storage::repair::salvage;
use storage::verify::LogLayout;
use storage::{Error, retention};

use super::history::Replaced;
use super::old_log::OldLog;
use super::{Partition, State, error_code, leftovers};

/// How much one request of a repair asks for.
pub(crate) const SUPPLY_BYTES: usize = 1 << 20;

/// Changes whenever files of a log are replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct FilesVersion {
    generation: Option<u64>,
    pub(crate) swaps: u64,
}

/// The base offset of the segment that has the damaged, missing or inaccessible file, if that is the cause of `error`.
pub(crate) fn damaged_segment(error: &Error) -> Option<i64> {
    parse_segment_file_name(error.damaged_file()?).map(|(base_offset, ..)| base_offset)
}

async fn read_supply(log: &Rc<Log>, offset: i64) -> Result<Bytes, Error> {
    let slices = match log.read(ReadRequest::new(offset, SUPPLY_BYTES, i64::MAX, true)) {
        ReadOutcome::Now(read) => read?,
        ReadOutcome::Later(reading) => reading.await?,
    };
    Ok(slices.parts.concat().into())
}

impl Partition {
    /// Has a segment examined after any read error but a shortage.
    pub(crate) fn repair_if_corrupt(self: &Rc<Self>, error: &Error) {
        match damaged_segment(error) {
            Some(base_offset) => self.suspect(base_offset),
            None if matches!(error, Error::Corrupt { .. }) => self.replace(Replaced::Damaged),
            None => {}
        }
    }

    pub(super) fn suspect(&self, base_offset: i64) {
        self.log_dir().cluster().suspect(self.id(), base_offset);
    }

    /// Has missing and shortened segments repaired. Fails if the last is one, because appends need it.
    pub(crate) async fn check_files(&self, log: &Log) -> Result<(), Error> {
        for (base_offset, error) in log.find_lost_files().await? {
            self.suspect(base_offset);
            if base_offset == log.active_base_offset() {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Like [`Self::check_files`], but returns the error of any segment, and where the last of them ends.
    pub(super) async fn find_lost_file(&self, log: &Log) -> Option<(i64, Error)> {
        let lost = match log.find_lost_files().await {
            Ok(lost) => lost,
            Err(error) => return Some((i64::MAX, error)),
        };
        lost.iter().for_each(|(base_offset, _)| self.suspect(*base_offset));
        let (base_offset, error) = lost.into_iter().next_back()?;
        let segment = log.layout().segment(base_offset).filter(|it| it.is_sealed);
        Some((segment.map_or(i64::MAX, |it| it.next_offset), error))
    }

    pub(crate) fn files_version(&self) -> FilesVersion {
        FilesVersion {
            generation: self.history.generation(),
            swaps: self.log().map_or(0, |it| it.swap_count()),
        }
    }

    pub(crate) fn layout_of(&self, log: &Log) -> LogLayout {
        LogLayout { was_compacted: self.cleaner_checkpoint() > 0, ..log.layout() }
    }

    /// Call after files of the open log were replaced.
    pub(crate) async fn record_repair(self: &Rc<Self>, log: &Rc<Log>) {
        self.log_dir().catalogue.hasten();
        self.maintain(log);
        if self.lacks_segments() && log.check_files().await.is_ok() {
            self.follower.forget_missing_start();
        }
        self.notify_all();
    }

    /// Why the log could not be opened, if its files are the cause.
    pub(crate) fn open_error(&self) -> Option<Error> {
        match &*self.state.borrow() {
            State::Offline(error) if error.damaged_file().is_some() => Some(error.clone()),
            _ => None,
        }
    }

    /// Whether the directory holds segments that nothing shows to be this topic's. They may be those of a deleted
    /// topic of the same name, whose offsets and leader epochs can be the same too.
    pub(crate) async fn has_unidentified_segments(&self) -> bool {
        let log_dir = self.log_dir();
        let is_identified = self.log().is_some()
            || log_dir.catalogue.entry(&self.dir).is_some_and(|it| !it.segments.is_empty())
            || log_dir.commit_logs.leftovers.has_frames(self.id())
            || leftovers::owner(&*log_dir.disk, &self.dir)
                .await
                .is_ok_and(|it| it == Some(self.dir.topic_id));
        !is_identified && leftovers::holds_segments(&*log_dir.disk, &self.dir).await.unwrap_or(true)
    }

    /// The catalogued end of a log that has lost the end of its last segment after a crash. A repair restores
    /// no more than that, but the log may have been longer.
    pub(crate) async fn doubtful_end(&self) -> Option<i64> {
        let log_dir = self.log_dir();
        let known = log_dir.catalogue.entry(&self.dir).filter(|it| !it.is_clean)?;
        let last = known.segments.last()?;
        let name = segment_file_name(last.base_offset, SegmentFile::Log);
        let files = log_dir.disk.list(&self.dir.directory()).await.unwrap_or_default();
        let is_whole = files.iter().any(|it| it.name == name && it.bytes >= last.bytes.into());
        (!is_whole).then_some(known.recovery.offset)
    }

    /// Tries again to open a log whose files were repaired.
    pub(crate) async fn reopen(self: &Rc<Self>) -> Result<Rc<Log>, Error> {
        if self.open_error().is_some() {
            *self.state.borrow_mut() = State::Closed(self.log_dir().catalogue.entry(&self.dir));
        }
        self.opened().await
    }

    /// Intact batches from `offset` on, for the repair of another replica. They come from the log, or else from
    /// whatever is left of its files or of the old log.
    pub(crate) async fn supply(self: &Rc<Self>, offset: i64) -> Result<Bytes, ErrorCode> {
        if let Some(log) = self.log() {
            match read_supply(&log, offset).await {
                Ok(batches) if !batches.is_empty() => return Ok(batches),
                Err(error) => self.repair_if_corrupt(&error),
                Ok(_) => {}
            }
        }
        // An empty response would claim that this replica lacks the records.
        if self.has_unidentified_segments().await {
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        let log_dir = self.log_dir();
        let mut readable = Ok(());
        for directory in [self.dir.directory(), self.old_log().name().to_owned()] {
            match salvage(&*log_dir.disk, &directory, self.dir.topic_id, offset, SUPPLY_BYTES).await {
                Ok(batches) if batches.is_empty() => {}
                Ok(batches) => return Ok(batches.into()),
                Err(error) => readable = Err(error_code(&error)),
            }
        }
        readable?;
        // A gap that all replicas share is accepted, so each has to show its own.
        match self.log().and_then(|log| log.refused_gap().filter(|it| it.contains(&offset)).zip(Some(log))) {
            Some((gap, log)) => Ok(read_supply(&log, gap.end).await.unwrap_or_default()),
            None => Ok(Bytes::new()),
        }
    }

    /// Keeps missing files from advancing the start of a log that was just opened, because followers delete
    /// what is below their leader's start. Returns the offset at which the missing records end.
    pub(super) async fn hold_log_start(&self, log: &Log, known: Option<Entry>) -> Result<Option<i64>, Error> {
        if !self.follower.has_peers() {
            return Ok(None);
        }
        let known = known.unwrap_or_else(|| Entry { topic_id: self.dir.topic_id.0, ..Entry::default() });
        let expired_offset = self.start_after_retention(&known);
        let missing =
            log.reinstate_missing_start(&known, expired_offset, self.log_config().is_compacted).await?;
        let Some(missing) = missing else { return Ok(None) };
        tracing::error!(partition = %self.dir, first_offset = missing.start, last_offset = missing.end - 1, "the oldest segment files are missing");
        Ok(Some(missing.end))
    }

    /// A log with missing segments must be recovered again, because it would not open from a clean entry.
    pub(crate) async fn close_log(&self, log: &Rc<Log>) -> Result<Entry, Error> {
        let mut entry = log.close().await?;
        entry.is_clean &= self.missing_offsets(log).is_none();
        Ok(entry)
    }

    /// Sets the log aside as the old log, so that it is recreated empty when it is next opened. Unidentified
    /// segments become an ordinary stray instead, because the old log supplies repairs.
    pub(crate) async fn recreate(self: &Rc<Self>) -> Result<(), Error> {
        let is_unidentified = self.has_unidentified_segments().await;
        if let Some(log) = self.log() {
            // The newest records may be only in the commit log. A failed log is kept as it is.
            let _ = log.sync().await;
        }
        let log = self.stop_log().await;
        let log_dir = self.log_dir();
        let _turn = log_dir.deletion_turns.rename().await;
        if is_unidentified {
            leftovers::set_aside(&*log_dir.disk, &self.dir, "unknown").await?;
        } else {
            self.old_log().keep().await?;
        }
        self.delete_directory(log).await?;
        self.forget_offsets_from(0);
        log_dir.discard(&self.dir);
        *self.state.borrow_mut() = State::Closed(None);
        Ok(())
    }

    pub(crate) fn old_log(&self) -> OldLog {
        OldLog::of(self.log_dir(), self.dir.clone())
    }

    /// The highest log start offset that retention explains. A full disk may delete without recording it.
    fn start_after_retention(&self, known: &Entry) -> i64 {
        let now_ms = host().wall_ms();
        let mut segments: Vec<_> = known.segment_infos().collect();
        segments.iter_mut().filter(|it| it.max_timestamp < 0).for_each(|it| it.max_timestamp = now_ms);
        let limits = self.settings.borrow().retention_limits();
        retention::deletable_segments(&segments, known.log_start_offset, i64::MAX, &limits, now_ms)
            .start_offset
    }
}

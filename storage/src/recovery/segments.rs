//! Recovers the segments in order, reading only as much of each as necessary.

use std::io;
use std::rc::Rc;

use protocol::records::batch::{HEADER_BYTES, NO_TIMESTAMP};

use super::Recovery;
use super::blank::{content_end, is_blank};
use super::listing::Listing;
use super::report::{TruncatedRange, TruncationReason};
use super::scan::{
    ExpectedOffset, LastRead, ScanResult, ScanStart, first_timestamp, leader_epoch, max_timestamp, scan,
};
use super::tail::{TailVerdict, after_stale_sector, classify_tail, is_incomplete};
use crate::Error;
use crate::catalogue;
use crate::disk::{BLOCK_BYTES, Class, File, Mode, Sync};
use crate::format::{Corruption, SEGMENT_BYTES_MAX, SegmentFile};
use crate::segment::aborted_index::AbortedDigest;
use crate::segment::index_files::{IndexFiles, read_aborted};
use crate::segment::reader::SCAN_BYTES;
use crate::segment::tail::{BatchBoundary, WRITE_BYTES_MAX};
use crate::segment::{Indexes, Mark, MaxTimestamp, OnDisk, Segment};
use crate::verify::is_hole;

/// A segment file found in the directory listing.
#[derive(Clone, Copy)]
struct ListedSegment {
    base_offset: i64,
    len: u64,
    /// The base offset of the next segment, or `None` for the last.
    next: Option<i64>,
}

impl Recovery<'_> {
    /// Checks that the files still match the catalogue, by sampling the ends of those that were written to.
    /// If they do not, the files win.
    pub(super) async fn check_catalogue(&mut self, listing: &Listing<'_>) -> Result<(), Error> {
        let Some(last) = self.catalogued_segments().last().copied() else { return Ok(()) };
        for segment in self.catalogued_segments().to_vec() {
            let Some(len) = listing.logs.get(&segment.base_offset).copied() else { continue };
            let is_last = segment.base_offset == last.base_offset;
            // A file that is too short is detected and reported later.
            if segment.bytes == 0
                || len < u64::from(segment.bytes)
                || (!is_last && len == u64::from(segment.bytes))
            {
                continue;
            }
            let path = self.path(segment.base_offset, SegmentFile::Log);
            let file = self.open(&path).await?;
            let matches = match is_last {
                true => !ends_in_zeros(&*file, &path, segment.bytes).await?,
                // Only preallocated space may follow the catalogued content.
                false => is_blank(&*file, &path, segment.bytes).await?,
            };
            if !matches {
                self.trusts_catalogue = false;
                return Ok(());
            }
        }
        Ok(())
    }

    pub(super) async fn read_segments(&mut self, listing: &Listing<'_>) -> Result<(), Error> {
        self.segments.clear();
        self.holes = listing.lost.iter().map(|it| (*it, 0..0)).collect();
        self.has_passed_hole = false;
        self.epochs.clear();
        self.scanned_offset = 0;
        let nexts = listing.logs.keys().skip(1).copied().map(Some).chain([None]);
        for ((base_offset, len), next) in listing.logs.iter().zip(nexts) {
            let listed = ListedSegment { base_offset: *base_offset, len: *len, next };
            let catalogued = self.catalogued_segments();
            let at = catalogued.binary_search_by_key(base_offset, |segment| segment.base_offset).ok();
            match at.filter(|at| at + 1 < catalogued.len()) {
                Some(at) => {
                    let is_indexed = listing.indexed.contains(base_offset);
                    self.recover_from_catalogue(catalogued[at], listed, is_indexed).await?;
                }
                None => self.read_segment(listed, listing).await?,
            }
        }
        Ok(())
    }

    /// Recovers a segment entirely below the recovery point from its catalogue entry, without scanning it.
    async fn recover_from_catalogue(
        &mut self,
        segment: catalogue::Segment,
        listed: ListedSegment,
        is_indexed: bool,
    ) -> Result<(), Error> {
        let path = self.path(listed.base_offset, SegmentFile::Log);
        let bytes = segment.bytes;
        check_length(listed, bytes, &path)?;
        let latest =
            MaxTimestamp { timestamp: segment.max_timestamp, offset: segment.offset_of_max_timestamp };
        // A reader rebuilds a missing offset index. Sealing again would vouch for a damaged transaction index.
        let is_sealed = is_indexed || segment.aborted_index_entries > 0;
        if is_sealed && !segment.was_open() && listed.len == u64::from(bytes) {
            self.segments.push(Segment::of_entry(&segment));
            return Ok(());
        }
        // The segment was not yet sealed when the catalogue was written.
        let file = self.open(&path).await?;
        self.truncate_and_sync(&*file, &path, bytes).await?;
        let indexes = self.known_indexes(listed.base_offset, segment.next_offset).await?;
        let end = BatchBoundary { position: bytes, offset: segment.next_offset };
        let scanned = ScanResult { end, latest, indexes, stop: None, last_read: LastRead::default() };
        let mut segment = self.opened(listed, scanned, segment.first_timestamp, file);
        segment.open.as_mut().expect("a recovered segment is open").gap = Some(end);
        self.segments.push(segment);
        Ok(())
    }

    async fn read_segment(&mut self, listed: ListedSegment, listing: &Listing<'_>) -> Result<(), Error> {
        let path = self.path(listed.base_offset, SegmentFile::Log);
        let len = u32::try_from(listed.len).ok().filter(|len| u64::from(*len) <= SEGMENT_BYTES_MAX + 1);
        let len = len.ok_or_else(|| {
            Corruption::new(0, format!("the file has {} bytes, more than a segment can hold", listed.len))
                .at(&path)
        })?;
        let file = self.open(&path).await?;
        // Snapshot the producer state before this segment's first batch, if it is known.
        let is_known = self.knows_producers_at(listed.base_offset, listing).await?;
        let snapshot = is_known.then(|| Box::new(self.producers.clone()));
        let (mut scanned, is_indexed) = self.scan(&file, &path, listed, len).await?;
        match listed.next {
            Some(next) => {
                self.check_end(&*file, &path, &scanned, next).await?;
                if is_hole(&(scanned.end.offset..next)) && !self.config.is_compacted {
                    self.holes.insert(listed.base_offset, scanned.end.offset..next);
                }
            }
            None => {
                let truncation = self.classify_end(&file, &path, &scanned, len).await?;
                // A second scan with an older producer snapshot ends at the same position; report it only
                // once.
                let is_reported = |truncation: &TruncatedRange| {
                    self.truncations.iter().any(|reported| reported.position == truncation.position)
                };
                let truncation = truncation.filter(|truncation| !is_reported(truncation));
                self.truncations.extend(truncation);
                // Order: before other transactions take the offsets of lost abort markers.
                let stored = listing.aborted_counts.get(&listed.base_offset);
                if stored.is_some_and(|count| *count > scanned.indexes.aborted.entries().len()) {
                    self.index_files(listed.base_offset).cut_aborted(scanned.end.offset).await?;
                }
            }
        }
        let needs_truncation = scanned.end.position < len;
        let header = scanned.last_read.part(0, HEADER_BYTES.min(scanned.end.position as usize));
        let scanned_timestamp = (header.len() == HEADER_BYTES).then(|| max_timestamp(header));
        if listed.next.is_none() && self.is_reload() && !needs_truncation {
            self.index_files(listed.base_offset).cut_to(&scanned.indexes).await?;
        } else if listed.next.is_none() {
            let last_read = std::mem::take(&mut scanned.last_read);
            self.rewrite_unsynced(&*file, &path, last_read, scanned.end.position, listed).await?;
            // Order: before new batches take the place of any that the files still describe.
            self.index_files(listed.base_offset).cut_to(&scanned.indexes).await?;
            match self.is_short_of_space() {
                true => self.erase_after(&*file, &path, scanned.end.position, len).await?,
                false => self.truncate_and_sync(&*file, &path, scanned.end.position).await?,
            }
        } else if needs_truncation {
            self.truncate_and_sync(&*file, &path, scanned.end.position).await?;
        } else if !self.is_reload() {
            file.sync().await.map_err(|error| Error::io(&path, error))?;
        }
        if listed.next.is_some() && !needs_truncation && is_indexed {
            let mut segment = Segment::sealed(listed.base_offset, scanned.end.position, scanned.latest);
            let found = || AbortedDigest::default().extended(scanned.indexes.aborted.entries());
            segment.aborted = self.sealed_digest(&segment).unwrap_or_else(found);
            self.segments.push(segment);
            return Ok(());
        }
        let first_timestamp = match scanned_timestamp {
            Some(timestamp) => timestamp,
            None => first_timestamp(&*file, &path).await?,
        };
        let gap = self
            .recovery_point_segment(listed)
            .map(|last| BatchBoundary { position: last.bytes, offset: last.next_offset });
        let mut segment = self.opened(listed, scanned, first_timestamp, file);
        let open = segment.open.as_mut().expect("a recovered segment is open");
        open.snapshot = snapshot;
        open.gap = gap.filter(|gap| gap.position > 0);
        self.segments.push(segment);
        Ok(())
    }

    /// A catalogue that is otherwise outdated still vouches for the transaction index of an unchanged segment.
    fn sealed_digest(&self, segment: &Segment) -> Option<AbortedDigest> {
        let known = &self.known?.segments;
        let known = &known[known.binary_search_by_key(&segment.base_offset, |it| it.base_offset).ok()?];
        (known.bytes == segment.bytes && !known.was_open()).then(|| AbortedDigest::of_segment(known))
    }

    fn opened(
        &self,
        listed: ListedSegment,
        scanned: ScanResult,
        first_timestamp: i64,
        file: Rc<dyn File>,
    ) -> Segment {
        let mut segment = Segment::fresh(listed.base_offset, self.config, self.now_ms);
        segment.bytes = scanned.end.position;
        segment.latest = scanned.latest;
        let open = segment.open.as_mut().expect("a new segment is open");
        open.continue_at(listed.base_offset, Mark { end: scanned.end, latest: scanned.latest });
        open.indexes = scanned.indexes;
        open.indexes.release_saved();
        open.age.set_first_timestamp(first_timestamp);
        open.on_disk = OnDisk::Ready(file);
        segment
    }

    /// The catalogue's entry for this segment, if it contains the recovery point.
    fn recovery_point_segment(&self, listed: ListedSegment) -> Option<catalogue::Segment> {
        self.catalogued_segments().last().filter(|last| last.base_offset == listed.base_offset).copied()
    }

    pub(super) fn index_files(&self, base_offset: i64) -> IndexFiles<'_> {
        IndexFiles::new(self.disk, self.directory.clone(), base_offset)
    }

    /// Continues the index files after their last batch below the offset `below`.
    async fn known_indexes(&self, base_offset: i64, below: i64) -> Result<Indexes, Error> {
        let ends = self.index_files(base_offset).read_ends(below, self.config).await?;
        let mut indexes = match ends.and_then(|ends| ScanStart::from_index(ends.indexes, below)) {
            Some(start) => start.indexes,
            None => {
                let aborted = read_aborted(self.disk, &self.directory, base_offset).await?;
                Indexes { aborted, ..Indexes::new(base_offset, self.config) }
            }
        };
        indexes.truncate(below);
        Ok(indexes)
    }

    /// Scans the part of a segment that is not known to be valid. Also returns whether the index files are
    /// those of a sealed segment.
    async fn scan(
        &mut self,
        file: &Rc<dyn File>,
        path: &str,
        listed: ListedSegment,
        len: u32,
    ) -> Result<(ScanResult, bool), Error> {
        if let Some(last) = self.recovery_point_segment(listed) {
            check_length(listed, last.bytes, path)?;
            let latest = MaxTimestamp { timestamp: last.max_timestamp, offset: last.offset_of_max_timestamp };
            let indexes = self.known_indexes(listed.base_offset, last.next_offset).await?;
            let expected = ExpectedOffset::From(last.next_offset);
            let start = ScanStart { position: last.bytes, expected, latest, indexes };
            return Ok((self.scan_from(file, path, listed, len, start).await?, false));
        }
        let offset = self.trusted_offset(listed).min(self.replay_from);
        let ends = self.index_files(listed.base_offset).read_ends(offset, self.config).await?;
        let indexed = ends.as_ref().filter(|ends| ends.is_whole).map(|ends| {
            (ends.indexes.offsets.len(), ends.indexes.times.last().map_or(NO_TIMESTAMP, |(it, _)| it))
        });
        let start = ends.and_then(|ends| ScanStart::from_index(ends.indexes, offset));
        if let Some(mut start) = start.filter(|start| start.position < len)
            && self.knows_epoch_at(&**file, path, start.position).await?
        {
            start.indexes.aborted.truncate(self.replay_from);
            let start_position = start.position;
            let scanned = self.scan_from(file, path, listed, len, start).await?;
            if scanned.end.position > start_position {
                let is_indexed = indexed == Some((scanned.indexes.offsets.len(), scanned.latest.timestamp));
                return Ok((scanned, is_indexed));
            }
            // The index does not match the batches, so scan from the start.
        }
        let mut start = ScanStart::at_the_beginning(listed.base_offset, self.config);
        start.indexes.aborted = read_aborted(self.disk, &self.directory, listed.base_offset).await?;
        start.indexes.aborted.truncate(self.replay_from);
        Ok((self.scan_from(file, path, listed, len, start).await?, false))
    }

    /// Whether the start of this batch's leader epoch is known. If not, it is in the range that starting from
    /// the index would skip.
    async fn knows_epoch_at(&self, file: &dyn File, path: &str, position: u32) -> Result<bool, Error> {
        let (offset, epoch) = leader_epoch(file, path, position).await?;
        Ok(epoch < 0 || self.saved_epochs.epoch_at(offset) == Some(epoch))
    }

    async fn scan_from(
        &mut self,
        file: &Rc<dyn File>,
        path: &str,
        listed: ListedSegment,
        len: u32,
        start: ScanStart,
    ) -> Result<ScanResult, Error> {
        let (recovery_offset, now_ms) = (self.recovery_offset(), self.now_ms);
        let (producers, epochs, replay_from) = (&mut self.producers, &mut self.epochs, self.replay_from);
        let (saved_epochs, scanned_offset) = (&self.saved_epochs, self.scanned_offset);
        let mut is_first = true;
        let scanned = scan(Rc::clone(file), listed.base_offset, start, len, |batch, aborted| {
            if batch.base_offset >= replay_from {
                batch.apply(producers, aborted);
                if let Some(id) = batch.origin.producer_id()
                    && batch.base_offset >= recovery_offset
                {
                    producers.record_write(id, now_ms);
                }
            }
            if std::mem::take(&mut is_first) {
                // Use saved epochs only up to the first scanned batch, since later ones may describe data
                // that the log has lost.
                epochs.extend_from(saved_epochs, scanned_offset, batch.base_offset);
            }
            // Legacy messages have no leader epoch.
            if batch.leader_epoch >= 0 && epochs.latest().is_none_or(|latest| latest < batch.leader_epoch) {
                epochs.assign(batch.leader_epoch, batch.base_offset);
            }
        });
        let scanned = scanned.await.map_err(|error| Error::io(path, error))?;
        if !is_first {
            self.scanned_offset = scanned.end.offset;
        }
        Ok(scanned)
    }

    /// The offset below which this segment is known to be valid. Without a recovery point, all segments but
    /// the last are trusted.
    fn trusted_offset(&self, listed: ListedSegment) -> i64 {
        let recovery_offset = self.recovery_offset();
        let is_below = listed.next.is_some_and(|next| next <= recovery_offset || recovery_offset == 0);
        if is_below { i64::MAX } else { recovery_offset }
    }

    /// Checks the end of a segment other than the last, which was durable up to its last byte.
    async fn check_end(
        &self,
        file: &dyn File,
        path: &str,
        scanned: &ScanResult,
        next: i64,
    ) -> Result<(), Error> {
        let end = scanned.end;
        if let Some(stop) = &scanned.stop
            && !is_blank(file, path, end.position).await?
        {
            return Err(Corruption::new(end.position as usize, stop.clone()).at(path));
        }
        // Without a catalogue to confirm that no batch is missing, a gap may come from compaction.
        let may_have_gaps = self.config.is_compacted || self.catalogued_segments().is_empty();
        if next < end.offset || (is_hole(&(end.offset..next)) && !may_have_gaps) {
            let message =
                format!("the segment ends at offset {}, but the next segment begins at {next}", end.offset);
            return Err(Corruption::new(end.position as usize, message).at(path));
        }
        Ok(())
    }

    /// Classifies what follows, or is missing after, the log's last valid batch. Fails on corruption;
    /// otherwise the caller truncates the file.
    async fn classify_end(
        &self,
        file: &Rc<dyn File>,
        path: &str,
        scanned: &ScanResult,
        len: u32,
    ) -> Result<Option<TruncatedRange>, Error> {
        let (end, expected) = (scanned.end, self.recovery_offset());
        let failed = |error| Error::io(path, error);
        if end.offset >= expected && seems_blank(&**file, scanned, len).await.map_err(failed)? {
            return Ok(None);
        }
        let content = content_end(&**file, path, end.position).await?;
        let problem = scanned.stop.clone().unwrap_or_else(|| "unexpected end of file".to_owned());
        let corrupt = |problem: String| Corruption::new(end.position as usize, problem).at(path);
        let overtaken = after_stale_sector(file, end, len).await.map_err(failed)?;
        let (reason, last_offset) = if let Some(last) = overtaken {
            (TruncationReason::Doubtful, last.max(expected - 1))
        } else if end.offset < expected {
            if !is_incomplete(&**file, end.position, content, len).await.map_err(failed)? {
                return Err(corrupt(format!(
                    "{problem}; everything below offset {expected} was flushed to stable storage"
                )));
            }
            (TruncationReason::Missing, expected - 1)
        } else {
            match classify_tail(file, end, len, &problem, self.config).await.map_err(failed)? {
                TailVerdict::Torn { last_whole: None } => (TruncationReason::Torn, end.offset),
                TailVerdict::Torn { last_whole: Some(last) } => (TruncationReason::Doubtful, last),
                TailVerdict::Damaged(problem) => return Err(corrupt(problem)),
            }
        };
        let (path, bytes) = (path.to_owned(), content - end.position);
        let (first_offset, position) = (end.offset, end.position);
        Ok(Some(TruncatedRange { first_offset, last_offset, path, position, bytes, reason, found: problem }))
    }

    /// Rewrites the end of the segment. An fsync alone does not make the data that was read durable: after a
    /// failed fsync, a later one may report success for lost data. Only the last writes can be affected. The
    /// caller truncates and fsyncs the file.
    async fn rewrite_unsynced(
        &self,
        file: &dyn File,
        path: &str,
        last_read: LastRead,
        end: u32,
        listed: ListedSegment,
    ) -> Result<(), Error> {
        let failed = |error| Error::io(path, error);
        let flushed = self.recovery_point_segment(listed).map_or(0, |last| last.bytes);
        let mut from = flushed.max(end.saturating_sub(WRITE_BYTES_MAX as u32));
        from -= from % BLOCK_BYTES as u32;
        while from < end {
            let bytes = ((end - from) as usize).min(SCAN_BYTES);
            let read = last_read.read(file, from, bytes).await.map_err(failed)?;
            let mut buffer = self.disk.buffer(bytes);
            buffer.extend(&read);
            buffer.pad_to_block();
            let data = buffer.freeze();
            file.write_at(u64::from(from), data, Sync::Later, Class::Background).await.map_err(failed)?;
            from += bytes as u32;
        }
        Ok(())
    }

    fn is_short_of_space(&self) -> bool {
        self.disk.space().is_ok_and(|it| it.total_bytes > 0 && it.free_bytes < AMPLE_FREE_BYTES)
    }

    /// As [`Self::truncate_and_sync`], but keeps the preallocated space, which the replay may need. It is slower,
    /// because all that space is read. The block at `end` has been rewritten already.
    async fn erase_after(&self, file: &dyn File, path: &str, end: u32, len: u32) -> Result<(), Error> {
        let (from, failed) = (end.next_multiple_of(BLOCK_BYTES as u32), |error| Error::io(path, error));
        let bytes = (content_end(file, path, from).await? - from) as usize;
        if bytes > WRITE_BYTES_MAX {
            return self.truncate_and_sync(file, path, end).await;
        }
        if bytes > 0 {
            let mut zeros = self.disk.buffer(bytes);
            zeros.extend(&vec![0; bytes]);
            zeros.pad_to_block();
            file.write_at(from.into(), zeros.freeze(), Sync::Later, Class::Background)
                .await
                .map_err(failed)?;
        }
        // The length is set again, because it may come from a change whose fsync failed.
        self.truncate_and_sync(file, path, len).await
    }

    /// Truncates the file to its content and fsyncs it, so that the removed data cannot reappear when the
    /// file grows.
    async fn truncate_and_sync(&self, file: &dyn File, path: &str, bytes: u32) -> Result<(), Error> {
        let (syncer, failed) = (self.syncer().await, |error| Error::io(path, error));
        file.truncate(u64::from(bytes)).await.map_err(failed)?;
        syncer.sync_file(file, path).await.map_err(failed)
    }

    pub(super) async fn open(&self, path: &str) -> Result<Rc<dyn File>, Error> {
        self.disk.open(path, Mode::Direct).await.map_err(|error| Error::opening(path, error))
    }
}

fn check_length(listed: ListedSegment, bytes: u32, path: &str) -> Result<(), Error> {
    if listed.len >= u64::from(bytes) {
        return Ok(());
    }
    let len = usize::try_from(listed.len).expect("the length is below a segment's size");
    Err(Corruption::new(len, format!("the file is shorter than the {bytes} bytes that were flushed"))
        .at(path))
}

/// As [`is_blank`], but by sampling. The preallocated space may be large, and only the next write can have
/// touched it.
async fn seems_blank(file: &dyn File, scanned: &ScanResult, len: u32) -> io::Result<bool> {
    let (mut from, mut bytes) = (scanned.end.position, SAMPLE_FIRST_BYTES);
    while from < len {
        let known = scanned.last_read.part(from, bytes);
        let rest = scanned.last_read.read(file, from + known.len() as u32, bytes - known.len()).await?;
        if [known, &rest].iter().any(|part| part.iter().any(|byte| *byte != 0)) {
            return Ok(false);
        }
        from = (from - from % SAMPLE_EVERY_BYTES).saturating_add(SAMPLE_EVERY_BYTES);
        bytes = BLOCK_BYTES;
    }
    Ok(true)
}

/// With this much free space, another program cannot take all of it between recovery and replay.
const AMPLE_FREE_BYTES: u64 = 1 << 30;
const SAMPLE_FIRST_BYTES: usize = 64 << 10;
const SAMPLE_EVERY_BYTES: u32 = 512 << 10;

/// Whether the last batch in the first `bytes` appears to be missing or incomplete. A valid batch may also
/// end in zeros; the log is then merely scanned instead of trusted.
async fn ends_in_zeros(file: &dyn File, path: &str, bytes: u32) -> Result<bool, Error> {
    let from = bytes.saturating_sub(HEADER_BYTES as u32);
    let read = file.read_at(u64::from(from), (bytes - from) as usize, Class::Background).await;
    let last = read.map_err(|error| Error::io(path, error))?;
    let in_last_block = (bytes - 1) % BLOCK_BYTES as u32 + 1;
    let in_last_block = last.len().saturating_sub(in_last_block as usize);
    Ok(last[in_last_block..].iter().all(|byte| *byte == 0))
}

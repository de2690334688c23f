//! Exports a sealed segment with everything that another replica needs to continue after it.

use std::rc::Rc;

use bytes::Bytes;

use super::activity::Activity;
use super::{Log, SegmentInfo, has_timestamp};
use crate::Error;
use crate::checkpoint::{EpochStart, read_small_file, write_atomically};
use crate::disk::{Class, File, Mode};
use crate::format::{Corruption, SNAPSHOT_BYTES_MAX, SegmentFile};
use crate::producers::{Producers, decode_snapshot};
use crate::recovery::scan::{ScanStart, scan};
use crate::segment::reader::read_charged;
use crate::span::Span;
use crate::verify::StreamVerifier;

/// A sealed segment, with its auxiliary files in Kafka's formats.
pub struct ExportedSegment {
    /// Kafka: if no record has a timestamp, `max_timestamp` is the file's modification time.
    pub info: SegmentInfo,
    pub offset_index: Vec<u8>,
    pub time_index: Vec<u8>,
    /// Empty if the segment has no abort marker.
    pub aborted_index: Vec<u8>,
    /// The producer state at the segment's end.
    pub producer_snapshot: Vec<u8>,
    /// The leader epochs from the log start offset to the segment's end.
    pub epochs: Vec<EpochStart>,
    log: Rc<Log>,
    file: Rc<dyn File>,
    swaps: u64,
}

impl ExportedSegment {
    /// Reads `bytes` of the segment's batches, or those up to its end, without verifying them. Fails if the
    /// log has been truncated or compacted since the export.
    pub async fn read(&self, position: u64, bytes: usize) -> Result<Bytes, Error> {
        let path = self.log.path(self.info.base_offset, SegmentFile::Log);
        let bytes = u64::from(self.info.bytes).saturating_sub(position).min(bytes as u64) as usize;
        let read = read_charged(&*self.file, position, bytes, Class::Background, &mut None).await;
        self.log.check_unswapped(self.swaps)?;
        let read = read.map_err(|error| Error::io(&path, error))?;
        if read.len() < bytes {
            return Err(Corruption::new(position as usize + read.len(), "unexpected end of file").at(&path));
        }
        Ok(read)
    }

    /// It has the log's whole epoch history, as a survey does, so a repair finds whatever it refuses.
    pub fn verifier(&self) -> StreamVerifier {
        let SegmentInfo { base_offset, next_offset, bytes, .. } = self.info;
        StreamVerifier::new(base_offset..next_offset, bytes as usize, self.log.leader_epochs())
    }

    /// Call between parts, so that `verifier` does not buffer the rest of the segment because of a damaged length.
    pub async fn confirm_length(&self, verifier: &StreamVerifier) -> Result<(), Error> {
        let Some(end) = verifier.unconfirmed_end() else { return Ok(()) };
        let following = self.read(end as u64, Span::HEADER_BYTES).await?;
        verifier
            .confirm(end, &following)
            .map_err(|it| it.at(&self.log.path(self.info.base_offset, SegmentFile::Log)))
    }

    /// Fails if records are missing from `offset`, where its batches end, up to the next segment.
    pub async fn check_end(&self, offset: i64) -> Result<(), Error> {
        self.log.check_gap(self.info.base_offset, self.info.bytes, offset..self.info.next_offset).await
    }
}

impl Log {
    /// All segments below this offset are sealed.
    pub fn sealed_offset(&self) -> i64 {
        self.state.borrow().sealed_end()
    }

    /// Exports the segment at `base_offset`. Fails with [`Error::OutOfRange`] if the log has no such segment
    /// below [`Self::sealed_offset`].
    pub async fn export(self: &Rc<Self>, base_offset: i64) -> Result<ExportedSegment, Error> {
        let swaps = self.swap_count();
        let exported = self.read_export(self.sealed_segment(base_offset)?, swaps).await;
        // The missing files of a deleted segment would look like an empty aborted transaction index.
        self.sealed_segment(base_offset)?;
        self.check_unswapped(swaps)?;
        exported
    }

    fn sealed_segment(&self, base_offset: i64) -> Result<SegmentInfo, Error> {
        let (start, end) = (self.local_start_offset(), self.sealed_offset());
        let found = self.segments().into_iter().find(|it| it.base_offset == base_offset && base_offset < end);
        found.ok_or(Error::OutOfRange { offset: base_offset, start, end })
    }

    fn check_unswapped(&self, swaps: u64) -> Result<(), Error> {
        if !self.is_unswapped(swaps) {
            return Err(Error::Fenced("the log was truncated or compacted during the export".to_owned()));
        }
        Ok(())
    }

    async fn read_export(
        self: &Rc<Self>,
        mut info: SegmentInfo,
        swaps: u64,
    ) -> Result<ExportedSegment, Error> {
        let (path, file) = self.open_sealed(info.base_offset).await?;
        let mut indexes = match self.index_files(info.base_offset).read_whole(&self.config()).await? {
            Some(indexes) => indexes,
            None => self.indexes_from_batches(&file, &path, info.base_offset, info.bytes).await?,
        };
        if let Some(segment) = self.state.borrow().segment(info.base_offset) {
            let aborted_path = self.path(info.base_offset, SegmentFile::AbortedIndex);
            segment.aborted.check(&indexes.aborted).map_err(|it| it.at(&aborted_path))?;
            // A rebuilt time index may lack the entry that sealing adds.
            indexes.times.append_last(segment.latest.timestamp, segment.latest.offset);
        }
        if !has_timestamp(info.max_timestamp) {
            let times = self.list_modification_times().await?;
            info.max_timestamp = times.get(&info.base_offset).copied().unwrap_or(info.max_timestamp);
        }
        let producer_snapshot = self.snapshot_at(info.next_offset, swaps).await?;
        let mut epochs = self.leader_epochs();
        epochs.truncate_end(info.next_offset);
        Ok(ExportedSegment {
            info,
            offset_index: indexes.offsets.encode(),
            time_index: indexes.times.encode(),
            aborted_index: indexes.aborted.encode(),
            producer_snapshot,
            epochs: epochs.entries().to_vec(),
            log: Rc::clone(self),
            file,
            swaps,
        })
    }

    async fn open_sealed(&self, base_offset: i64) -> Result<(String, Rc<dyn File>), Error> {
        let path = self.path(base_offset, SegmentFile::Log);
        let file = self.disk.open(&path, Mode::Direct).await.map_err(|error| Error::opening(&path, error))?;
        Ok((path, file))
    }

    async fn snapshot_at(&self, offset: i64, swaps: u64) -> Result<Vec<u8>, Error> {
        if let Some(snapshot) = self.stored_snapshot(offset).await? {
            return Ok(snapshot);
        }
        let snapshot = self.rebuild_snapshot(offset).await?;
        let _running = self.start(Activity::Maintenance).await?;
        self.check_unswapped(swaps)?;
        // The file only shortens the next rebuild, and a full disk must not stop the export that frees it.
        match self.write_snapshot(offset, snapshot.clone()).await {
            Err(error) if !error.is_transient() => Err(error),
            _ => Ok(snapshot),
        }
    }

    /// The producer snapshot for a segment's base offset, unless it is missing or corrupt.
    pub(super) async fn stored_snapshot(&self, offset: i64) -> Result<Option<Vec<u8>>, Error> {
        let unsaved = self.state.borrow().segment(offset).and_then(|it| it.open.as_ref()?.snapshot.clone());
        if let Some(producers) = unsaved {
            return Ok(Some(producers.to_snapshot()));
        }
        match read_small_file(&*self.disk, &self.path(offset, SegmentFile::Snapshot), SNAPSHOT_BYTES_MAX)
            .await
        {
            Err(Error::Corrupt { .. }) => Ok(None),
            read => Ok(read?.filter(|bytes| decode_snapshot(bytes).is_ok()).map(|bytes| bytes.to_vec())),
        }
    }

    /// Replays the sealed segments below `offset`, from the latest snapshot or else from the first segment.
    pub(super) async fn rebuild_snapshot(&self, offset: i64) -> Result<Vec<u8>, Error> {
        let (mut producers, mut replayed) = (Producers::default(), Vec::new());
        for segment in self.segments().into_iter().rev().filter(|it| it.base_offset < offset) {
            replayed.push(segment);
            let snapshot = self.stored_snapshot(segment.base_offset).await?;
            if let Some(entries) = snapshot.and_then(|bytes| decode_snapshot(&bytes).ok()) {
                producers = Producers::from_snapshot(&entries, 0, i64::MAX);
                break;
            }
        }
        if replayed.is_empty() {
            return Err(Error::OutOfRange {
                offset,
                start: self.local_start_offset(),
                end: self.end_offset(),
            });
        }
        for SegmentInfo { base_offset, next_offset, bytes, .. } in replayed.into_iter().rev() {
            let (path, file) = self.open_sealed(base_offset).await?;
            let start = ScanStart::at_the_beginning(base_offset, &self.config());
            let scanning = scan(file, base_offset, start, bytes, |batch, it| batch.apply(&mut producers, it));
            let scanned = scanning.await.map_err(|error| Error::io(&path, error))?;
            if let Some(found) = scanned.stop {
                return Err(Corruption::new(scanned.end.position as usize, found).at(&path));
            }
            producers.replicated_up_to(next_offset);
        }
        Ok(producers.to_snapshot())
    }

    pub(super) async fn write_snapshot(&self, offset: i64, snapshot: Vec<u8>) -> Result<(), Error> {
        write_atomically(&*self.disk, &self.path(offset, SegmentFile::Snapshot), snapshot).await
    }
}

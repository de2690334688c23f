//! Reads a whole segment and the files that describe it, and lists all damage.

use protocol::records::batch::BatchView;

use super::indexes::{IndexChecks, MISSING};
use super::surplus::{find_strays, has_surplus};
use super::{
    Damage, Found, LogLayout, Observer, OpenTransactions, SegmentLayout, Walker, is_gap_accepted, is_hole,
};
use crate::Error;
use crate::batch_info::BatchInfo;
use crate::checkpoint::{parse_epochs, parse_partition_metadata, read_small_file};
use crate::disk::{Disk, Mode};
use crate::format::{Corruption, LEADER_EPOCHS, PARTITION_METADATA, SegmentFile, segment_file_name};
use crate::recovery::{BatchBoundary, TEXT_BYTES_MAX};
use crate::segment::{Indexes, MaxTimestamp};

pub struct Survey {
    pub segment: SegmentLayout,
    /// In the order of the file. It leaves out what is below the log start offset.
    pub damage: Vec<Damage>,
    /// The faults of files that can be rebuilt. Those of the whole log come with its first segment.
    pub faults: Vec<FileFault>,
    /// Why the segment's file cannot be read at all, although it exists. All of it then counts as damage.
    pub file_error: Option<Error>,
    /// The base offsets of segment files that the layout lacks. They come with the log's first segment.
    pub strays: Vec<i64>,
    /// The first intact batch whose leader epoch differs from the log's history.
    pub epoch_conflict: Option<Corruption>,
    /// The end of the last intact batch.
    pub end: BatchBoundary,
    /// A gap follows the segment, and only its own batches show that it was compacted.
    pub explains_gap: bool,
    pub(crate) has_transactions: bool,
    pub(crate) latest: MaxTimestamp,
    /// Built from the intact batches.
    pub(crate) indexes: Indexes,
    is_compacted: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileFault {
    /// The file's name in the log's directory.
    pub name: String,
    pub corruption: Corruption,
}

impl FileFault {
    pub fn is_missing(&self) -> bool {
        self.corruption.found == MISSING
    }
}

impl Survey {
    /// Fails only for a reason that is not damage, such as a lack of file descriptors.
    pub async fn of(
        disk: &dyn Disk,
        layout: &LogLayout,
        segment: SegmentLayout,
        observer: &dyn Observer,
    ) -> Result<Self, Error> {
        // Order: first, before the log rolls another segment.
        let is_listed = layout.is_exact && layout.is_first(segment);
        let strays = if is_listed { find_strays(disk, layout).await? } else { Vec::new() };
        let open = OpenTransactions::of_snapshot(disk, layout, segment).await?;
        let snapshot = layout.path(segment.base_offset, SegmentFile::Snapshot);
        let is_snapshot_damaged = open.is_none() && disk.open(&snapshot, Mode::Buffered).await.is_ok();
        let path = layout.path(segment.base_offset, SegmentFile::Log);
        let mut survey =
            Self::of_file(disk, path.clone(), layout, segment, open.unwrap_or_default(), observer).await?;
        survey.strays = strays;
        // The repair of any damage also cuts the file to its size.
        if layout.is_exact && segment.is_sealed && survey.damage.is_empty() {
            survey.check_surplus(disk, &path).await?;
        }
        // Its caller may keep the result for long.
        survey.indexes = Indexes::new(segment.base_offset, &layout.config);
        if is_snapshot_damaged {
            survey.add_fault(SegmentFile::Snapshot, Corruption::new(0, "the producer snapshot is invalid"));
        }
        if layout.is_first(segment) {
            survey.check_log_files(disk, layout).await?;
        }
        Ok(survey)
    }

    pub fn is_intact(&self) -> bool {
        self.damage.is_empty() && self.faults.is_empty() && self.strays.is_empty()
    }

    /// Whether any damage is a failure to read, which may end by itself.
    pub fn has_read_error(&self) -> bool {
        self.damage.iter().any(|it| !it.is_readable)
    }

    pub(crate) fn has_fault(&self, name: &str) -> bool {
        self.faults.iter().any(|it| it.name == name)
    }

    /// Surveys the segment or a copy of it, given the transactions that are open at its start.
    pub(crate) async fn of_file(
        disk: &dyn Disk,
        path: String,
        layout: &LogLayout,
        segment: SegmentLayout,
        mut open: OpenTransactions,
        observer: &dyn Observer,
    ) -> Result<Self, Error> {
        let mut survey = Self::new(layout, segment);
        let may_have_gaps = layout.may_have_gaps(disk).await?;
        // The cleaner removes a transaction's first records, and its entry once none are in earlier segments.
        let (first_kept, exact_from) = if may_have_gaps {
            (segment.base_offset, i64::MAX)
        } else {
            (0, open.exact_from(layout, segment))
        };
        let mut checks = None;
        if segment.is_sealed && segment.bytes > 0 {
            checks = Some(IndexChecks::read(disk, layout, segment, exact_from).await?);
        }
        let walking = async {
            let mut walker = Walker::open(disk, path, layout, segment, observer).await?;
            while let Some(found) = walker.next().await? {
                match found {
                    Found::Batch { position, info, bytes } => {
                        survey.record_batch(layout, position, &info, bytes);
                        let aborted = open.apply(&info).inspect(|it| _ = survey.indexes.aborted.append(*it));
                        let aborted =
                            aborted.filter(|it| it.first_offset >= first_kept && survey.damage.is_empty());
                        checks.iter_mut().for_each(|it| it.check_batch(position, &info, aborted));
                    }
                    Found::Damage(damage) if damage.is_blank && !layout.is_exact => {}
                    Found::Damage(damage) => {
                        checks.iter_mut().for_each(|it| it.skip_to(damage.positions.end, damage.offsets.end));
                        survey.damage.push(damage);
                    }
                }
            }
            Ok(())
        };
        let walked = walking.await;
        walked.or_else(|error| survey.record_file_error(error))?;
        // Compaction leaves no gap before the recovery point at the end of a log.
        let is_end_known = !may_have_gaps || layout.end_offset_max(segment) == i64::MAX;
        if survey.damage.last().is_none_or(|it| it.positions.end <= survey.end.position) && is_end_known {
            survey.check_end(disk, layout).await?;
        }
        checks.iter_mut().filter(|_| !survey.damage.is_empty()).for_each(|it| it.skip_to(u32::MAX, i64::MAX));
        for (file, corruption) in checks.into_iter().flat_map(|it| it.finish(segment.bytes)) {
            survey.add_fault(file, corruption);
        }
        survey.damage.retain(|it| it.offsets.is_empty() || it.offsets.end > layout.start_offset);
        Ok(survey)
    }

    fn new(layout: &LogLayout, segment: SegmentLayout) -> Self {
        Self {
            segment,
            damage: Vec::new(),
            faults: Vec::new(),
            file_error: None,
            strays: Vec::new(),
            epoch_conflict: None,
            end: BatchBoundary { position: 0, offset: segment.base_offset },
            explains_gap: false,
            has_transactions: false,
            latest: MaxTimestamp::NONE,
            indexes: Indexes::new(segment.base_offset, &layout.config),
            is_compacted: false,
        }
    }

    fn record_batch(&mut self, layout: &LogLayout, position: u32, batch: &BatchInfo, bytes: &[u8]) {
        // An empty batch without a producer stands for a lost write cache.
        let is_thinned = BatchView::parse(bytes)
            .is_ok_and(|it| it.count() <= it.last_offset_delta() && (it.count() > 0 || it.has_producer_id()));
        self.is_compacted |=
            is_thinned || (position == self.end.position && batch.base_offset > self.end.offset);
        let (epoch, known) = (batch.leader_epoch, layout.epochs.epoch_at(batch.base_offset));
        if let Some(known) = known.filter(|it| *it != epoch && epoch >= 0 && self.epoch_conflict.is_none()) {
            let found = format!("leader epoch {epoch}, but the checkpoint has {known}");
            self.epoch_conflict = Some(Corruption::new(position as usize, found));
        }
        self.has_transactions |= BatchView::parse(bytes).is_ok_and(|it| it.is_transactional());
        self.latest.record_batch(batch);
        self.indexes.record_batch(batch, position, self.latest);
        self.end = BatchBoundary { position: position + batch.bytes, offset: batch.last_offset + 1 };
    }

    /// Fails if the error is a shortage or a cancellation.
    fn record_file_error(&mut self, error: Error) -> Result<(), Error> {
        let found = match &error {
            Error::Io { source, .. } if error.damaged_file().is_some() => {
                format!("the file cannot be read: {source}")
            }
            _ => return Err(error),
        };
        let SegmentLayout { base_offset, next_offset, bytes, .. } = self.segment;
        let (positions, offsets) = (0..bytes, base_offset..next_offset);
        let damage =
            Damage { positions, offsets, found, is_blank: false, is_readable: false, next_epoch: None };
        (self.damage, self.file_error) = (Vec::from_iter((bytes > 0).then_some(damage)), Some(error));
        self.end = BatchBoundary { position: 0, offset: base_offset };
        Ok(())
    }

    /// A gap inside a file is never damage, but one at its end is what a truncated or missing file leaves.
    async fn check_end(&mut self, disk: &dyn Disk, layout: &LogLayout) -> Result<(), Error> {
        let (position, offsets) = (self.end.position, self.end.offset..self.segment.next_offset);
        self.explains_gap = is_hole(&offsets) && self.is_compacted;
        if is_hole(&offsets)
            && !self.is_compacted
            && !is_gap_accepted(disk, &layout.directory, &offsets).await?
        {
            let (first, last) = (offsets.start, offsets.end - 1);
            let found =
                format!("offsets {first} to {last} are missing; normal only where compaction once ran");
            self.damage.push(Damage {
                positions: position..position,
                offsets,
                found,
                is_blank: true,
                is_readable: true,
                next_epoch: None,
            });
        }
        Ok(())
    }

    async fn check_surplus(&mut self, disk: &dyn Disk, path: &str) -> Result<(), Error> {
        let bytes = self.segment.bytes;
        match has_surplus(disk, path, bytes).await {
            Ok(true) => {
                let found = "the file continues after the segment's end";
                self.add_fault(SegmentFile::Log, Corruption::new(bytes as usize, found));
            }
            // Its batches were just read, unless it has none that count.
            Err(error) if error.damaged_file().is_none() => return Err(error),
            _ => {}
        }
        Ok(())
    }

    async fn check_log_files(&mut self, disk: &dyn Disk, layout: &LogLayout) -> Result<(), Error> {
        for name in [LEADER_EPOCHS, PARTITION_METADATA] {
            let read = read_small_file(disk, &format!("{}/{name}", layout.directory), TEXT_BYTES_MAX).await;
            let checked = match read {
                Ok(None) => Ok(()),
                Ok(Some(bytes)) if name == LEADER_EPOCHS => parse_epochs(&bytes).map(drop),
                Ok(Some(bytes)) => check_topic_id(&bytes, layout),
                Err(error) => Err(Corruption::of_rebuildable(error)?),
            };
            self.faults
                .extend(checked.err().map(|corruption| FileFault { name: name.to_owned(), corruption }));
        }
        Ok(())
    }

    fn add_fault(&mut self, file: SegmentFile, corruption: Corruption) {
        self.faults.push(FileFault { name: segment_file_name(self.segment.base_offset, file), corruption });
    }
}

/// An id that differs in one character is damaged. Any other is that of another topic, and not to be rewritten.
fn check_topic_id(bytes: &[u8], layout: &LogLayout) -> Result<(), Corruption> {
    let (found, expected) = (parse_partition_metadata(bytes)?.to_string(), layout.topic_id.to_string());
    match found.bytes().zip(expected.bytes()).filter(|(a, b)| a != b).count() {
        1 => Err(Corruption::new(0, format!("the directory has topic id {found}, expected {expected}"))),
        _ => Ok(()),
    }
}

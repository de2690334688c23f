//! Surveys one segment, and decides which findings are damage and which an unclean shutdown explains.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use cli::DECOMPRESSED_BYTES_MAX;
use cli::failure::Failure;
use cli::progress::Progress;
use protocol::records::compression::Decompressor;
use protocol::records::legacy::Entry;
use storage::disk::{File, LocalFuture};
use storage::format::{SegmentFile, parse_segment_file_name, segment_file_name};
use storage::recovery::{BatchBoundary, TailVerdict, classify_tail};
use storage::verify::{Damage, LogLayout, Observer, SegmentLayout, Survey};

use super::durability::Durability;
use super::{Findings, Severity, unreadable};
use crate::offline::plain_disk::{PlainDisk, PlainFile, poll_ready};

pub(super) struct Segment<'a> {
    dir: &'a Path,
    path: PathBuf,
    layout: &'a LogLayout,
    durability: &'a Durability,
    is_last: bool,
    survey: Survey,
    /// The positions of intact batches with invalid records, and what is wrong with them.
    invalid: Vec<(u32, String)>,
}

/// Advances the progress bar, and checks the records if it has a decompressor.
struct Inspector<'a> {
    progress: RefCell<&'a mut Progress>,
    decompressor: Option<RefCell<Decompressor>>,
    invalid: RefCell<Vec<(u32, String)>>,
}

impl<'a> Segment<'a> {
    /// `layout` has paths relative to `dir`.
    pub(super) fn read(
        dir: &'a Path,
        (layout, segment): (&'a LogLayout, SegmentLayout),
        durability: &'a Durability,
        is_deep: bool,
        progress: &mut Progress,
    ) -> Result<Self, Failure> {
        let inspector = Inspector {
            progress: RefCell::new(progress),
            decompressor: is_deep.then(|| RefCell::new(Decompressor::new())),
            invalid: RefCell::default(),
        };
        let path = dir.join(segment_file_name(segment.base_offset, SegmentFile::Log));
        let survey = poll_ready(Survey::of(&PlainDisk(dir), layout, segment, &inspector));
        // A file that cannot be opened is not known to be corrupt.
        let survey = survey.and_then(|it| it.file_error.clone().map_or(Ok(it), Err));
        let survey = survey.map_err(|error| unreadable(&path, &std::io::Error::other(error)))?;
        let is_last = layout.segments.last() == Some(&segment);
        Ok(Self { dir, path, layout, durability, is_last, survey, invalid: inspector.invalid.into_inner() })
    }

    /// Whether its batches show that the log was compacted.
    pub(super) fn explains_gap(&self) -> bool {
        self.survey.explains_gap
    }

    pub(super) fn report(&self, findings: &mut Findings<'_>) -> Result<(), Failure> {
        let torn_at = self.report_damage(findings)?;
        for (position, what) in self.invalid.iter().filter(|it| torn_at.is_none_or(|torn| it.0 < torn)) {
            findings.report_corruption(&self.path, Some((*position).into()), what)?;
        }
        self.report_contradictions(findings)?;
        let has_damaged_end = self.survey.damage.iter().any(|it| it.positions.end > self.survey.end.position);
        let is_deleted = !self.is_last && self.survey.segment.next_offset <= self.layout.start_offset;
        if has_damaged_end || is_deleted { Ok(()) } else { self.report_end(findings) }
    }

    /// Returns the position of a torn append, after which nothing counts.
    fn report_damage(&self, findings: &mut Findings<'_>) -> Result<Option<u32>, Failure> {
        for damage in self.survey.damage.iter().filter(|it| !it.positions.is_empty()) {
            let at = Some(damage.positions.start.into());
            match self.classify(damage)? {
                TailVerdict::Damaged(what) => {
                    findings.report_corruption(&self.path, at, &format!("{what}; {}", self.loss(damage)))?;
                }
                TailVerdict::Torn { .. } => {
                    findings.report_note(&self.path, at, &format!("{}: {TORN_APPEND}", damage.found))?;
                    return Ok(Some(damage.positions.start));
                }
            }
        }
        Ok(None)
    }

    /// Classifies damage as recovery would. An append can be torn only at the end of the log, after the
    /// durable offset.
    fn classify(&self, damage: &Damage) -> Result<TailVerdict, Failure> {
        let end = BatchBoundary { position: damage.positions.start, offset: damage.offsets.start };
        if !self.is_last || self.durability.covers(end.offset + 1) {
            return Ok(TailVerdict::Damaged(damage.found.clone()));
        }
        let failed = |error| unreadable(&self.path, &error);
        let file: Rc<dyn File> = Rc::new(PlainFile::open(&self.path).map_err(failed)?);
        let bytes = self.survey.segment.bytes;
        poll_ready(classify_tail(&file, end, bytes, &damage.found, &self.layout.config)).map_err(failed)
    }

    fn loss(&self, damage: &Damage) -> String {
        let (first, mut end) = (damage.offsets.start, damage.offsets.end);
        if self.is_last && damage.positions.end == self.survey.segment.bytes {
            if !self.durability.is_clean {
                return format!("offsets from {first} on cannot be read");
            }
            end = end.max(self.durability.recovery_point);
        }
        match end > first {
            true => format!("offsets {first} to {} cannot be read", end - 1),
            false => format!("{} bytes cannot be read", damage.positions.len()),
        }
    }

    /// Reports indexes and leader epochs that differ from the batches. Above the recovery point their files
    /// may be torn or outdated, and the next start rebuilds them.
    fn report_contradictions(&self, findings: &mut Findings<'_>) -> Result<(), Failure> {
        let severity =
            self.durability.severity(if self.is_last { i64::MAX } else { self.survey.segment.next_offset });
        if let Some(conflict) = &self.survey.epoch_conflict {
            findings.report(severity, &self.path, Some(conflict.position), &conflict.found)?;
        }
        for fault in &self.survey.faults {
            let kind = match parse_segment_file_name(&fault.name) {
                Some((_, SegmentFile::OffsetIndex, _)) => "offset",
                Some((_, SegmentFile::TimeIndex, _)) => "time",
                Some((_, SegmentFile::AbortedIndex, _)) => "transaction",
                // The partition reports its other files, also those that belong to no segment.
                _ => continue,
            };
            if !fault.is_missing() {
                let (path, corruption) = (self.dir.join(&fault.name), &fault.corruption);
                findings.report(severity, &path, Some(corruption.position), &corruption.found)?;
            } else if !self.is_last {
                let what = format!("has no {kind} index; the next start rebuilds it");
                findings.report_note(&self.path, None, &what)?;
            }
        }
        Ok(())
    }

    /// Reports what is missing after the last batch, which nothing or only zeros follow.
    fn report_end(&self, findings: &mut Findings<'_>) -> Result<(), Failure> {
        let (segment, end, durability) = (self.survey.segment, self.survey.end, self.durability);
        let (zeros, at) = (segment.bytes - end.position, Some(end.position.into()));
        let hole = self.survey.damage.iter().find(|it| it.positions.is_empty() && !self.is_last);
        if self.is_last && end.offset < durability.recovery_point {
            let last = durability.recovery_point - 1;
            let what = format!("ends at offset {}, but {last} was on stable storage", end.offset);
            findings.report_corruption(&self.path, None, &what)
        } else if zeros > 0 && !self.is_last && end.offset < segment.next_offset {
            let (first, last) = (end.offset, segment.next_offset - 1);
            let what = format!("{zeros} zero bytes; offsets {first} to {last} cannot be read");
            // After compaction, they may be preallocated space before a gap.
            let is_certain = hole.is_some() || durability.covers(segment.next_offset);
            let severity = if is_certain { Severity::Corruption } else { Severity::Note };
            findings.report(severity, &self.path, at, &what)
        } else if let Some(hole) = hole {
            let severity = if durability.lacks_checkpoints { Severity::Note } else { Severity::Corruption };
            findings.report(severity, &self.path, at, &hole.found)
        } else if zeros > 0 && durability.is_clean {
            // A clean shutdown truncates it, though not with every broker.
            findings.report_note(&self.path, at, &format!("{zeros} zero bytes of preallocated space"))
        } else {
            Ok(())
        }
    }
}

impl Observer for Inspector<'_> {
    fn after_read(&self, bytes: usize) -> LocalFuture<'_, bool> {
        self.progress.borrow_mut().advance(bytes as u64);
        Box::pin(std::future::ready(true))
    }

    fn on_intact_batch(&self, position: u32, batch: &[u8]) {
        if let Some(decompressor) = &self.decompressor
            && let Err(what) = check_records(batch, &mut decompressor.borrow_mut())
        {
            self.invalid.borrow_mut().push((position, what));
        }
    }
}

fn check_records(bytes: &[u8], decompressor: &mut Decompressor) -> Result<(), String> {
    let entry = Entry::parse(bytes).map_err(|error| error.to_string())?;
    let (batch, mut next_delta) = (entry.batch(), 0);
    for record in batch.records(decompressor, DECOMPRESSED_BYTES_MAX).map_err(|error| error.to_string())? {
        let record = record.map_err(|error| error.to_string())?;
        if record.offset_delta < next_delta || record.offset_delta > batch.last_offset_delta() {
            return Err(format!(
                "record offset {} is out of order or outside its batch",
                batch.offset_of(&record)
            ));
        }
        next_delta = record.offset_delta.saturating_add(1);
    }
    Ok(())
}

const TORN_APPEND: &str = "a torn append; the next start removes it";

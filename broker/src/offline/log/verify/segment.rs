//! Verifies one segment: every batch in order, together with its indexes.

use std::rc::Rc;

use cli::DECOMPRESSED_BYTES_MAX;
use cli::failure::Failure;
use protocol::records::batch::BatchView;
use protocol::records::compression::Decompressor;
use storage::disk::File;
use storage::leader_epochs::LeaderEpochs;
use storage::log::LogConfig;
use storage::recovery::{BatchBoundary, TailVerdict, classify_tail};

use super::durability::Durability;
use super::indexes::Indexes;
use super::segment_files::SegmentFiles;
use super::{Findings, Severity, unreadable};
use crate::offline::batch_file::{BatchFile, Next, Stopped};
use crate::offline::plain_disk::{PlainFile, poll_ready};

/// The state carried from segment to segment while a partition is scanned.
pub(super) struct Scan {
    durability: Durability,
    epochs: Option<LeaderEpochs>,
    is_deep: bool,
    decompressor: Decompressor,
    /// The next expected offset. `None` before the first batch and after unreadable data.
    next_offset: Option<i64>,
    epoch: i32,
}

const TORN_APPEND: &str = "a torn append; the next start removes it";

impl Scan {
    pub(super) fn new(durability: Durability, epochs: Option<LeaderEpochs>, is_deep: bool) -> Self {
        Self { durability, epochs, is_deep, decompressor: Decompressor::new(), next_offset: None, epoch: -1 }
    }

    /// Returns the offset after the last batch, if the end of the log was readable.
    pub(super) fn end_offset(&self) -> Option<i64> {
        self.next_offset
    }
}

impl SegmentFiles<'_> {
    pub(super) fn verify(&self, scan: &mut Scan, findings: &mut Findings<'_>) -> Result<(), Failure> {
        let failed = |error| unreadable(self.log, &error);
        let mut indexes = Indexes::open(self, &scan.durability, findings)?;
        let mut file = BatchFile::open(self.log).map_err(failed)?;
        if scan.next_offset.is_some_and(|next| next > self.base_offset) {
            let what = format!("starts at offset {}, which overlaps the previous segment", self.base_offset);
            findings.report_corruption(self.log, None, &what)?;
        }
        scan.next_offset = scan.next_offset.or(Some(self.base_offset));
        loop {
            match file.next().map_err(failed)? {
                Next::Batch(position, entry) => {
                    let batch = entry.batch();
                    findings.progress.advance(entry.stored().len() as u64);
                    if let Err(error) = batch.verify_crc() {
                        match self.verdict(position, &error.to_string(), scan)? {
                            TailVerdict::Damaged(what) => {
                                findings.report_corruption(self.log, Some(position), &what)?
                            }
                            TailVerdict::Torn { .. } => {
                                findings.report_note(
                                    self.log,
                                    Some(position),
                                    &format!("{error}: {TORN_APPEND}"),
                                )?;
                                break;
                            }
                        }
                        // The batch's contents cannot be trusted, but its length still leads to the next
                        // batch.
                        scan.next_offset = None;
                    } else {
                        self.check_batch(position, &batch, scan, findings)?;
                        scan.next_offset = Some(batch.next_offset());
                    }
                    indexes.check_batch(position, &batch, findings)?;
                }
                Next::End => break,
                Next::Stopped(stopped) => {
                    findings.progress.advance(stopped.bytes_left);
                    self.check_trailing_bytes(&stopped, scan, findings)?;
                    break;
                }
            }
        }
        indexes.finish(file.position(), findings)
    }

    fn check_batch(
        &self,
        position: u64,
        batch: &BatchView<'_>,
        scan: &mut Scan,
        findings: &mut Findings<'_>,
    ) -> Result<(), Failure> {
        let report_corruption = |what: &str, findings: &mut Findings<'_>| {
            findings.report_corruption(self.log, Some(position), what)
        };
        let base_offset = batch.base_offset();
        if let Some(next) = scan.next_offset {
            if base_offset < next {
                report_corruption(&format!("offset {base_offset} where {next} comes next"), findings)?;
            } else if base_offset > next && base_offset > scan.durability.cleaned_before {
                let last = base_offset - 1;
                let what =
                    format!("offsets {next} to {last} are missing; normal only where compaction once ran");
                let severity =
                    if scan.durability.lacks_checkpoints { Severity::Note } else { Severity::Corruption };
                findings.report(severity, self.log, Some(position), &what)?;
            }
        }
        if batch.last_offset() < base_offset {
            report_corruption("the batch's last offset is lower than its base offset", findings)?;
        }
        self.check_epoch(position, batch, scan, findings)?;
        match check_records(batch, scan) {
            Ok(()) => Ok(()),
            Err(what) => report_corruption(&what, findings),
        }
    }

    fn check_epoch(
        &self,
        position: u64,
        batch: &BatchView<'_>,
        scan: &mut Scan,
        findings: &mut Findings<'_>,
    ) -> Result<(), Failure> {
        let epoch = batch.leader_epoch();
        if epoch < scan.epoch {
            let what = format!("leader epoch {epoch} after {}", scan.epoch);
            findings.report_corruption(self.log, Some(position), &what)?;
        }
        scan.epoch = scan.epoch.max(epoch);
        let checkpointed = scan.epochs.as_ref().and_then(|epochs| epochs.epoch_at(batch.base_offset()));
        match checkpointed {
            Some(checkpointed) if checkpointed != epoch && epoch >= 0 => {
                let what = format!("leader epoch {epoch}, but the checkpoint has {checkpointed}");
                let severity = scan.durability.severity(batch.next_offset());
                findings.report(severity, self.log, Some(position), &what)
            }
            _ => Ok(()),
        }
    }

    /// Handles trailing bytes that are not a batch.
    fn check_trailing_bytes(
        &self,
        stopped: &Stopped,
        scan: &mut Scan,
        findings: &mut Findings<'_>,
    ) -> Result<(), Failure> {
        let (bytes, at) = (stopped.bytes_left, Some(stopped.position));
        let next = scan.next_offset.unwrap_or(self.base_offset);
        // Whether a batch is expected at this position.
        let expects_more = self.next_base_offset.is_some_and(|base| base > next)
            || (scan.durability.covers(next + 1) && !scan.durability.is_clean);
        if stopped.is_zero && !expects_more {
            // Preallocated space. A clean shutdown truncates it, though not with every broker.
            return match scan.durability.is_clean {
                true => {
                    findings.report_note(self.log, at, &format!("{bytes} zero bytes of preallocated space"))
                }
                false => Ok(()),
            };
        }
        let why = format!("{}; {bytes} bytes cannot be read", stopped.why);
        match self.verdict(stopped.position, &why, scan)? {
            TailVerdict::Torn { .. } => findings.report_note(self.log, at, &format!("{why}: {TORN_APPEND}")),
            TailVerdict::Damaged(what) => {
                scan.next_offset = None;
                findings.report_corruption(self.log, at, &what)
            }
        }
    }

    /// Classifies invalid data as recovery would. An append can be torn only at the end of the log, after the
    /// durable offset.
    fn verdict(&self, position: u64, why: &str, scan: &Scan) -> Result<TailVerdict, Failure> {
        let failed = |error| unreadable(self.log, &error);
        let offset = scan.next_offset.unwrap_or(self.base_offset);
        if self.next_base_offset.is_some() || scan.durability.covers(offset + 1) {
            return Ok(TailVerdict::Damaged(why.to_owned()));
        }
        let bytes = self.log.metadata().map_err(failed)?.len();
        let (Ok(position), Ok(bytes)) = (u32::try_from(position), u32::try_from(bytes)) else {
            return Ok(TailVerdict::Damaged(format!("{why}; the file is larger than a segment can be")));
        };
        let file: Rc<dyn File> = Rc::new(PlainFile::open(self.log).map_err(failed)?);
        let end = BatchBoundary { position, offset };
        poll_ready(classify_tail(&file, end, bytes, why, &LogConfig::default())).map_err(failed)
    }
}

fn check_records(batch: &BatchView<'_>, scan: &mut Scan) -> Result<(), String> {
    let mut next_delta = 0;
    if !scan.is_deep {
        return Ok(());
    }
    for record in
        batch.records(&mut scan.decompressor, DECOMPRESSED_BYTES_MAX).map_err(|error| error.to_string())?
    {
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

//! Repairs the files that keep a log from opening.

use std::rc::Rc;

use storage::Error;
use storage::repair::{Outcome, accept_gap};
use storage::verify::{LogLayout, SegmentLayout, Survey};

use super::cases::Cases;
use super::{Healer, findings, on};
use crate::partition::Partition;
use crate::partition::repair::damaged_segment;

impl Healer {
    /// Repairs the segment or file that `cause` names. Returns whether it has changed anything.
    pub(crate) async fn repair_offline(
        &self,
        partition: &Rc<Partition>,
        cause: &Error,
    ) -> Result<bool, Error> {
        if partition.has_unidentified_segments().await {
            return Ok(false);
        }
        let (log_dir, dir) = (partition.log_dir(), partition.dir());
        let disk = &*log_dir.disk;
        let known =
            log_dir.catalogue.entry(dir).or_else(|| log_dir.checkpoints.get(partition.id()).entry(dir));
        let config = Rc::new(partition.log_config());
        let layout = LogLayout::of_files(disk, &dir.directory(), dir.topic_id, known, config).await?;
        let layout = LogLayout { was_compacted: partition.cleaner_checkpoint() > 0, ..layout };
        let Some(segment) = named_segment(&layout, cause) else { return Ok(false) };
        let mut survey = Survey::of(disk, &layout, segment, &()).await?;
        if damaged_segment(cause).is_none() {
            // Recovery has not reached the batches yet, and may find only a torn write.
            survey.damage.clear();
            survey.faults.retain(|it| cause.damaged_file() == Some(&it.name));
        }
        if survey.is_intact() {
            return Ok(false);
        }
        let sources = self.sources(partition, None);
        let repair = sources.repair(disk, &layout);
        if let Some(offsets) = repair.find_shared_gap(&survey).await {
            return accept_gap(disk, &layout, &offsets).await.map(|()| true);
        }
        let Outcome::Replacement(replacement) = repair.prepare(&survey).await? else { return Ok(false) };
        replacement.install(disk).await?;
        let findings = findings::of_repair(dir, &survey, &replacement);
        on(&self.context, 0, async |cases: Rc<Cases>| cases.record_repair(findings)).await;
        Ok(true)
    }
}

/// The first segment stands for the files of the whole log. Without a catalogue, or in a compacted log, the
/// segment before a missing one stands for that.
fn named_segment(layout: &LogLayout, cause: &Error) -> Option<SegmentLayout> {
    let base_offset = damaged_segment(cause).unwrap_or(0);
    layout.segments.iter().rfind(|it| it.base_offset <= base_offset).or(layout.segments.first()).copied()
}

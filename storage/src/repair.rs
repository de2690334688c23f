//! Replaces the damaged parts of a segment with batches of other replicas, and rebuilds its indexes.
//!
//! An offset and a leader epoch identify a batch on every replica, so any may supply it, in sync or not. The
//! intact batches keep their positions, and what is supplied must fill the space between them exactly. The
//! result is therefore the file as it was written, and installing it takes only renames: a crash leaves either
//! file with either's indexes.

mod patch;
mod replacement;
mod salvage;

use std::ops::Range;

use bytes::Bytes;
use protocol::records::batch::HEADER_BYTES;

use self::patch::Patch;
pub use self::replacement::Replacement;
pub use self::salvage::salvage;
use crate::Error;
use crate::batch_info::BatchInfo;
use crate::checkpoint::write_atomically;
use crate::disk::{Disk, LocalFuture, Mode};
use crate::format::{GAPS, LEADER_EPOCHS, SEGMENT_BYTES_MAX, SegmentFile, gap_file_name, segment_file_name};
use crate::leader_epochs::LeaderEpochs;
use crate::segment::reader::batches_in;
use crate::verify::{
    Damage, LogLayout, SegmentLayout, Survey, Verifier, holds_other_records, read_tolerantly,
};

/// Asks one source for its batches from an offset on. It yields none if the source lacks them, and `None` if it
/// does not respond. The batches may start later only if its files have a gap there.
pub type Source<'a> = Box<dyn Fn(i64) -> LocalFuture<'a, Option<Bytes>> + 'a>;

pub enum Outcome {
    /// It fixes all faults of the survey, and all or some of its damage. If there are none, it sets the strays aside.
    Replacement(Box<Replacement>),
    /// No source has the damaged batches now.
    Unavailable,
    /// The segment can only be replaced whole, and no source has this offset now.
    Lacks(i64),
    /// The sources' batches do not fit, as when they were compacted differently, or the files have records that
    /// the layout lacks.
    Misfit,
}

pub struct Repair<'a, 's> {
    pub disk: &'a dyn Disk,
    pub layout: &'a LogLayout,
    pub sources: &'a [Source<'s>],
    /// This many of them, at the start, have all committed records and no others in their place.
    pub sources_in_sync: usize,
    /// The index of the one that is not a replica.
    pub tier: Option<usize>,
}

/// What the sources have from one offset on.
struct Supply {
    /// Verified batches within the damage, of the source that continues first.
    batches: Vec<(BatchInfo, Bytes)>,
    /// A source continues beyond the damage.
    has_skipped: bool,
    /// Every replica continues after the wanted offset.
    is_gap: bool,
    have_all_responded: bool,
}

/// The sources' batches cannot take the place of the damaged ones.
struct Misfit;

impl Repair<'_, '_> {
    /// Writes and verifies the new files beside those in use, which it does not change.
    pub async fn prepare(&self, survey: &Survey) -> Result<Outcome, Error> {
        let prepared = self.write_replacement(survey).await;
        if matches!(prepared, Err(_) | Ok(Outcome::Misfit | Outcome::Lacks(_))) {
            Replacement::discard(self.disk, self.layout).await;
        }
        prepared
    }

    /// The offsets that are missing after the segment, if all other replicas lack them too.
    pub async fn find_shared_gap(&self, survey: &Survey) -> Option<Range<i64>> {
        let hole = survey.damage.last().filter(|it| it.is_hole())?;
        let supply = self.fetch(survey.segment, hole, hole.offsets.start).await;
        (supply.is_gap && supply.batches.is_empty()).then(|| hole.offsets.clone())
    }

    async fn write_replacement(&self, survey: &Survey) -> Result<Outcome, Error> {
        // Without a catalogue, only the leader epochs tell deleted segments from missing ones.
        let is_start_unknown =
            self.layout.epochs.entries().is_empty() && survey.segment.base_offset > self.layout.start_offset;
        if is_start_unknown && survey.has_fault(LEADER_EPOCHS) {
            return Ok(Outcome::Misfit);
        }
        if self.would_drop_records(survey).await? {
            return Ok(Outcome::Misfit);
        }
        if survey.damage.is_empty() && survey.faults.is_empty() {
            return Ok(Outcome::Replacement(Replacement::of_strays(self.disk, self.layout, survey).await?));
        }
        let may_have_gaps = self.layout.may_have_gaps(self.disk).await?;
        let mut patch = Patch::new(self.disk, self.layout, survey.segment);
        for damage in &survey.damage {
            let filled = match damage {
                // The last batch of a log that was not closed has no known end offset.
                _ if damage.offsets.is_empty() => match self.fetch_twin(survey.segment, damage).await {
                    Some(batch) => Ok(patch.write_at(damage.positions.start, &batch).await?),
                    None if self.torn_end(survey) == Some(damage.positions.start) => Ok(()),
                    None => Err(Misfit),
                },
                _ if damage.is_hole() => self.fill_hole(&mut patch, damage).await?,
                _ => self.fill_space(&mut patch, damage, may_have_gaps).await?,
            };
            if filled.is_err() {
                return Ok(Outcome::Misfit);
            }
        }
        let patched = patch.finish().await?;
        if patched.is_none() && !survey.damage.is_empty() {
            return Ok(Outcome::Unavailable);
        }
        let replacement = Replacement::write(self.disk, self.layout, survey, patched).await?;
        let is_better = self.is_better(survey, &replacement, may_have_gaps);
        let fits = patched.is_none() || (is_better && !replacement.reveals_transactions);
        // A file of which nothing can be read may be intact, and have the only copy of what the sources lack.
        let may_be_intact = survey.end.position == 0 && survey.has_read_error();
        Ok(match replacement.damage.first() {
            _ if !fits => Outcome::Misfit,
            Some(left) if may_be_intact => Outcome::Lacks(left.offsets.start),
            _ => Outcome::Replacement(replacement),
        })
    }

    /// Whether what the repair would cut off, replace or set aside may have records that the layout does not show.
    async fn would_drop_records(&self, survey: &Survey) -> Result<bool, Error> {
        let SegmentLayout { base_offset, bytes, .. } = survey.segment;
        if !survey.damage.is_empty() {
            return Ok(survey.file_error.is_some() && self.awaits_recovery(survey));
        }
        let has_surplus = survey.has_fault(&segment_file_name(base_offset, SegmentFile::Log));
        let strays = survey.strays.iter().filter(|_| survey.faults.is_empty()).map(|it| (*it, 0));
        for (base_offset, position) in strays.chain(has_surplus.then_some((base_offset, bytes))) {
            if holds_other_records(self.disk, self.layout, base_offset, position).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a patched copy may replace the segment, given the damage that it still has.
    fn is_better(&self, survey: &Survey, replacement: &Replacement, may_have_gaps: bool) -> bool {
        let left = &replacement.damage;
        if let Some(torn_end) = self.torn_end(survey) {
            // Recovery might cut the log at any earlier damage that is left.
            return left.iter().all(|it| it.positions.start >= torn_end);
        }
        // Records of two compactions must not mix, because one may have dropped a tombstone that the other needs.
        let may_be_partial = match survey.damage.last() {
            Some(last) if last.is_hole() => !may_have_gaps || survey.damage.len() == 1,
            _ => !may_have_gaps && replacement.segment.bytes == survey.segment.bytes,
        };
        // The copy has zeros for an unreadable block, which recovery would take for a torn write.
        let is_left = |old: &Damage| {
            left.iter().any(|it| it.offsets.start < old.offsets.end && old.offsets.start < it.offsets.end)
        };
        let looks_torn =
            self.awaits_recovery(survey) && survey.damage.iter().any(|it| !it.is_readable && is_left(it));
        left.is_empty() || (may_be_partial && is_narrower(left, &survey.damage) && !looks_torn)
    }

    /// Where a write may have been torn, after other damage. Recovery judges the rest once that is repaired.
    fn torn_end(&self, survey: &Survey) -> Option<u32> {
        let [_, .., last] = &survey.damage[..] else { return None };
        let is_unbounded = last.offsets.is_empty() && last.positions.end == survey.segment.bytes;
        (is_unbounded && last.is_readable && self.awaits_recovery(survey)).then_some(last.positions.start)
    }

    /// Whether this is the last segment of a log that is not open.
    fn awaits_recovery(&self, survey: &Survey) -> bool {
        self.layout.end_offset_max(survey.segment) == i64::MAX
    }

    /// Appends the batches that are missing after the segment, up to the first that no source has. It passes
    /// only the gaps that all replicas share.
    async fn fill_hole(&self, patch: &mut Patch<'_>, hole: &Damage) -> Result<Result<(), Misfit>, Error> {
        let mut offset = hole.offsets.start;
        let mut position = hole.positions.start;
        let mut has_gap = false;
        while offset < hole.offsets.end {
            let supply = self.fetch(patch.segment(), hole, offset).await;
            match supply.batches.first() {
                Some((first, _)) if first.base_offset == offset => {}
                Some((first, _)) if supply.is_gap => (offset, has_gap) = (first.base_offset, true),
                // With a gap inside the file, what is still missing would look like compaction.
                _ if has_gap && !supply.is_gap => return Ok(Err(Misfit)),
                _ => break,
            }
            for (batch, bytes) in supply.batches {
                if batch.base_offset > offset {
                    // Another source may have what this one lacks.
                    break;
                }
                if u64::from(position) + u64::from(batch.bytes) > SEGMENT_BYTES_MAX {
                    return Ok(Err(Misfit));
                }
                patch.write_at(position, &bytes).await?;
                (offset, position) = (batch.last_offset + 1, position + batch.bytes);
            }
        }
        Ok(Ok(()))
    }

    /// Overwrites damaged bytes with their batches, up to the first that no source has.
    async fn fill_space(
        &self,
        patch: &mut Patch<'_>,
        damage: &Damage,
        may_have_gaps: bool,
    ) -> Result<Result<(), Misfit>, Error> {
        let segment = patch.segment();
        let mut offset = damage.offsets.start;
        let mut position = damage.positions.start;
        if may_have_gaps && let Some(batch) = self.fetch_twin(segment, damage).await {
            return patch.write_at(position, &batch).await.map(Ok);
        }
        // Without a catalogue, the size of what is missing at the end is unknown.
        let may_grow = damage.positions.end == segment.bytes && !may_have_gaps;
        while offset < damage.offsets.end {
            let supply = self.fetch(segment, damage, offset).await;
            if supply.batches.is_empty() {
                // Batches of the right size are the right ones only if a source shows that there are no others.
                let is_misfit = match position == damage.positions.end {
                    true => !supply.has_skipped,
                    false => supply.has_skipped && supply.have_all_responded,
                };
                return Ok(if is_misfit { Err(Misfit) } else { Ok(()) });
            }
            for (batch, bytes) in supply.batches {
                let grows = may_grow && batch.base_offset == offset;
                let end_max = if grows { SEGMENT_BYTES_MAX } else { damage.positions.end.into() };
                if u64::from(position) + u64::from(batch.bytes) > end_max {
                    return Ok(Err(Misfit));
                }
                patch.write_at(position, &bytes).await?;
                (offset, position) = (batch.last_offset + 1, position + batch.bytes);
            }
        }
        Ok(Ok(()))
    }

    /// If one batch is damaged but its header is not, that identifies it however the source was compacted.
    async fn fetch_twin(&self, segment: SegmentLayout, damage: &Damage) -> Option<Bytes> {
        let path = self.layout.path(segment.base_offset, SegmentFile::Log);
        let (start, mut header) = (damage.positions.start, Vec::new());
        let file = self.disk.open(&path, Mode::Direct).await.ok()?;
        read_tolerantly(&*file, start..start + HEADER_BYTES as u32, &mut header, &mut Vec::new())
            .await
            .ok()?;
        let offset = i64::from_be_bytes(*header.first_chunk()?);
        // Preallocated space may follow the last batch, but an unreadable block may hide more batches.
        let is_last =
            damage.offsets == (offset..offset) && damage.positions.end == segment.bytes && damage.is_readable;
        let fits =
            |bytes: usize| bytes == damage.positions.len() || is_last && bytes < damage.positions.len();
        if !is_last && !damage.offsets.contains(&offset) {
            return None;
        }
        for source in self.sources {
            let batches = verify(segment, &source(offset).await.unwrap_or_default(), offset);
            let is_twin = |it: &Bytes| fits(it.len()) && it.starts_with(&header);
            if let Some(twin) = batches.into_iter().next().map(|(_, bytes)| bytes).filter(is_twin) {
                return Some(twin);
            }
        }
        None
    }

    /// Prefers a source that continues exactly at `offset`.
    async fn fetch(&self, segment: SegmentLayout, damage: &Damage, offset: i64) -> Supply {
        let has_peers = self.sources.len() > self.tier.iter().len();
        let mut supply =
            Supply { batches: Vec::new(), has_skipped: false, is_gap: has_peers, have_all_responded: true };
        for (at, source) in self.sources.iter().enumerate() {
            let Some(records) = source(offset).await else {
                (supply.have_all_responded, supply.is_gap) = (false, false);
                continue;
            };
            let mut batches = verify(segment, &records, offset);
            let is_in_sync = at < self.sources_in_sync;
            batches
                .truncate(batches.iter().take_while(|(it, _)| self.is_ours(it, damage, is_in_sync)).count());
            supply.is_gap &= !batches.is_empty() || self.tier == Some(at);
            supply.has_skipped |= batches.first().is_some_and(|(it, _)| it.base_offset >= damage.offsets.end);
            batches.truncate(batches.partition_point(|(it, _)| it.last_offset < damage.offsets.end));
            let Some(first) = batches.first().map(|(it, _)| it.base_offset) else { continue };
            if first == offset {
                return Supply { batches, is_gap: false, ..supply };
            }
            if supply.batches.first().is_none_or(|(it, _)| first < it.base_offset) {
                supply.batches = batches;
            }
        }
        supply
    }

    /// Whether a batch belongs to this log's history. One leader wrote all batches of an epoch.
    fn is_ours(&self, batch: &BatchInfo, damage: &Damage, is_in_sync: bool) -> bool {
        let (epoch, known) = (batch.leader_epoch, self.layout.epochs.epoch_at(batch.base_offset));
        let is_unknown = known.is_none() || batch.base_offset >= self.layout.epochs_end_offset;
        epoch < 0 || [known, damage.next_epoch].contains(&Some(epoch)) || (is_unknown && is_in_sync)
    }
}

/// The intact batches from `offset` on.
fn verify(segment: SegmentLayout, records: &Bytes, offset: i64) -> Vec<(BatchInfo, Bytes)> {
    let mut verifier = Verifier::new(segment.base_offset, offset..i64::MAX);
    let verify = |(batch, following): (&[u8], &[u8])| {
        Some((verifier.check(batch, following, &LeaderEpochs::default()).ok()?, records.slice_ref(batch)))
    };
    batches_in(records).map_while(verify).collect()
}

/// Records that the gaps between a log's segments are legitimate.
pub async fn accept_gaps(disk: &dyn Disk, layout: &LogLayout) -> Result<(), Error> {
    write_atomically(disk, &format!("{}/{GAPS}", layout.directory), Vec::new()).await
}

/// Records that one gap is legitimate.
pub async fn accept_gap(disk: &dyn Disk, layout: &LogLayout, offsets: &Range<i64>) -> Result<(), Error> {
    write_atomically(disk, &format!("{}/{}", layout.directory, gap_file_name(offsets)), Vec::new()).await
}

fn is_narrower(left: &[Damage], before: &[Damage]) -> bool {
    let was_damaged = |it: &Damage| {
        before.iter().any(|old| old.offsets.start <= it.offsets.start && it.offsets.end <= old.offsets.end)
    };
    let count = |damage: &[Damage]| damage.iter().map(|it| it.offsets.end - it.offsets.start).sum::<i64>();
    left.iter().all(|it| !it.offsets.is_empty() && was_damaged(it)) && count(left) < count(before)
}

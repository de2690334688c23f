//! Decides whether stored data is intact, for reads, recovery, the scrubber and `millstream log verify` alike.
//!
//! [`Verifier`] has the rules for one batch. A [`Walker`] applies them to a file and continues after damage,
//! and a [`Survey`] adds the rules for a whole segment and its indexes. A [`StreamVerifier`] applies them to a
//! segment on its way to or from the tier.

mod indexes;
mod layout;
mod stream;
mod surplus;
mod survey;
mod transactions;
mod walker;

use std::ops::Range;

pub use self::layout::{LogLayout, SegmentLayout};
pub(crate) use self::layout::{has_gap_evidence, is_gap_accepted, list_files, segment_file_lengths};
pub use self::stream::StreamVerifier;
pub(crate) use self::surplus::holds_other_records;
pub use self::survey::{FileFault, Survey};
pub(crate) use self::transactions::OpenTransactions;
pub use self::walker::{Damage, Observer};
pub(crate) use self::walker::{Found, READ_BYTES, Walker, read_tolerantly};
use crate::batch_info::BatchInfo;
use crate::leader_epochs::LeaderEpochs;
use crate::span::Span;

/// Checks consecutive batches. A batch's checksum leaves out its base offset, length and leader epoch. A wrong
/// length breaks the checksum, and the other two must agree with the neighboring batches.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Verifier {
    next_offset: i64,
    end_offset: i64,
    previous_epoch: Option<i32>,
}

impl Verifier {
    /// For batches within `offsets`, of the segment at `base_offset`.
    pub(crate) fn new(base_offset: i64, offsets: Range<i64>) -> Self {
        let end_offset = offsets.end.min(base_offset.saturating_add(SEGMENT_OFFSETS_MAX));
        Self { next_offset: offsets.start, end_offset, previous_epoch: None }
    }

    /// Where the batches checked so far end.
    pub(crate) fn next_offset(&self) -> i64 {
        self.next_offset
    }

    /// Checks a complete batch. `following` has the bytes after it, as far as they were read.
    pub(crate) fn check(
        &mut self,
        bytes: &[u8],
        following: &[u8],
        history: &LeaderEpochs,
    ) -> Result<BatchInfo, String> {
        self.check_placement(BatchInfo::read(bytes)?, following, history)
    }

    /// Like [`Self::check`], for a batch whose checksum is verified already.
    pub(crate) fn check_placement(
        &mut self,
        batch: BatchInfo,
        following: &[u8],
        history: &LeaderEpochs,
    ) -> Result<BatchInfo, String> {
        let following = Span::from_header(following).filter(|it| it.base_offset > self.next_offset);
        self.check_offsets(&batch, following)?;
        self.check_epoch(&batch, following, history)?;
        self.next_offset = batch.last_offset + 1;
        self.previous_epoch = Some(batch.leader_epoch).filter(|it| *it >= 0);
        Ok(batch)
    }

    /// Compaction leaves gaps, but a base offset that has grown makes a batch overlap the next.
    fn check_offsets(&self, batch: &BatchInfo, following: Option<Span>) -> Result<(), String> {
        let (first, last, next) = (batch.base_offset, batch.last_offset, self.next_offset);
        let overlaps = following.is_some_and(|it| it.base_offset <= last);
        if first < next || (first > next && overlaps) {
            Err(format!("offset {first} where {next} comes next"))
        } else if last >= self.end_offset {
            Err(format!("offsets {first} to {last} in a segment that ends before offset {}", self.end_offset))
        } else {
            Ok(())
        }
    }

    /// Two batches do not change alike, so an epoch that a neighbor shares is right even if the history differs.
    fn check_epoch(
        &self,
        batch: &BatchInfo,
        following: Option<Span>,
        history: &LeaderEpochs,
    ) -> Result<(), String> {
        let (epoch, before) = (batch.leader_epoch, self.previous_epoch);
        let after = following.map(|it| it.leader_epoch).filter(|it| *it >= 0);
        let known = || history.epoch_at(batch.base_offset);
        if epoch == NO_EPOCH || before == Some(epoch) || after == Some(epoch) || known() == Some(epoch) {
            return Ok(());
        }
        let is_out_of_order = before.is_some_and(|it| it > epoch) || after.is_some_and(|it| it < epoch);
        let is_unknown = || history.entries().binary_search_by_key(&epoch, |it| it.epoch).is_err();
        match (known(), before.zip(after)) {
            (Some(known), _) if is_out_of_order || is_unknown() => {
                Err(format!("leader epoch {epoch}, but the checkpoint has {known}"))
            }
            (_, Some((before, after))) if before <= after && is_out_of_order => {
                Err(format!("leader epoch {epoch} between {before} and {after}"))
            }
            _ => Ok(()),
        }
    }

    /// Checks the length of a batch that is not loaded yet, by the bytes after its supposed end.
    fn check_length(&self, bytes: u32, following: &[u8]) -> Result<(), String> {
        match Span::from_header(following).is_some_and(|it| self.may_resume_at(it)) {
            true => Ok(()),
            false => Err(format!("no batch follows the batch of {bytes} bytes")),
        }
    }

    /// Whether a batch with this header could be the first after damage.
    fn may_resume_at(&self, header: Span) -> bool {
        header.base_offset > self.next_offset && header.last_offset < self.end_offset
    }
}

/// Whether the offsets between a segment's last batch and the next segment are missing, unless compaction
/// explains them. A follower starts a new segment after a gap that its indexes cannot span.
pub(crate) fn is_hole(offsets: &Range<i64>) -> bool {
    (1..SEGMENT_OFFSETS_MAX).contains(&offsets.end.saturating_sub(offsets.start))
}

/// A damaged length must not make a gigabyte be loaded, so a larger batch needs a header after it.
const UNCONFIRMED_BYTES_MAX: u32 = 16 << 20;
/// Indexes store offsets as 31 bits relative to the segment's base offset.
const SEGMENT_OFFSETS_MAX: i64 = 1 << 31;
/// That of a legacy message.
const NO_EPOCH: i32 = -1;

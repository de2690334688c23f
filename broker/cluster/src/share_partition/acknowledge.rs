//! Validates and applies a consumer's acknowledgements. Those of one request count together or not at all.

use std::ops::Range;

use protocol::error_code::ErrorCode;

use super::window::{Cause, SessionId, State, Version};
use super::{SharePartition, discarded};
use crate::group_settings::ShareGroupConfig;
use crate::machine::Uptime;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AcknowledgeType {
    /// The offset has no record.
    Gap,
    Accept,
    Release,
    Reject,
    Renew,
}

impl AcknowledgeType {
    fn from_code(code: i8) -> Option<Self> {
        let all = [Self::Gap, Self::Accept, Self::Release, Self::Reject, Self::Renew];
        all.get(usize::try_from(code).ok()?).copied()
    }
}

/// Well-formed acknowledgements for one partition, in offset order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acknowledgements(Vec<Batch>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Batch {
    offsets: Range<i64>,
    /// One for all offsets, or one for each.
    types: Vec<AcknowledgeType>,
}

impl Acknowledgements {
    /// Validates the batches of a request, each given as its first offset, last offset and types.
    pub fn parse<'a>(
        batches: impl IntoIterator<Item = (i64, i64, &'a [i8])>,
        may_renew: bool,
    ) -> Result<Self, ErrorCode> {
        let type_of = |code: &i8| {
            AcknowledgeType::from_code(*code).filter(|it| may_renew || *it != AcknowledgeType::Renew)
        };
        let mut previous_last = -1;
        let parse = |(first, last, codes): (i64, i64, &[i8])| {
            // Kafka: a batch may start at the previous one's last offset. That fails later, in `check`.
            let is_ordered = std::mem::replace(&mut previous_last, last) <= first && first <= last;
            if !is_ordered || (codes.len() != 1 && codes.len() as u64 != last.abs_diff(first) + 1) {
                return None;
            }
            let types = codes.iter().map(type_of).collect::<Option<_>>()?;
            Some(Batch { offsets: first..last.checked_add(1)?, types })
        };
        batches.into_iter().map(parse).collect::<Option<_>>().map(Self).ok_or(ErrorCode::INVALID_REQUEST)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Batch {
    /// The runs of one type, without the offsets below `start`.
    fn runs(&self, start: i64) -> impl Iterator<Item = (Range<i64>, AcknowledgeType)> {
        let mut next = start.clamp(self.offsets.start, self.offsets.end);
        let is_uniform = self.types.len() == 1;
        let skipped = if is_uniform { 0 } else { (next - self.offsets.start) as usize };
        let runs = self.types[skipped..].chunk_by(PartialEq::eq).map(move |run| {
            let end = if is_uniform { self.offsets.end } else { next + run.len() as i64 };
            (std::mem::replace(&mut next, end)..end, run[0])
        });
        runs.filter(|(offsets, _)| !offsets.is_empty())
    }
}

impl SharePartition {
    /// Returns the version that must be stored before the acknowledgements are confirmed.
    ///
    /// Kafka: offsets below the start offset are ignored, whoever held them.
    pub fn acknowledge(
        &mut self,
        session: SessionId,
        acknowledgements: &Acknowledgements,
        now: Uptime,
        config: &ShareGroupConfig,
    ) -> Result<Version, ErrorCode> {
        self.expire_locks(now, config);
        let (start, batches) = (self.window.start(), &acknowledgements.0);
        self.check(session, batches, config)?;
        for (offsets, kind) in batches.iter().flat_map(|batch| batch.runs(start)) {
            match kind {
                AcknowledgeType::Gap => _ = self.transition(offsets, |_| State::Archived),
                AcknowledgeType::Accept => {
                    self.tally.accepted += self.transition(offsets, |_| State::Acknowledged);
                }
                AcknowledgeType::Release => _ = self.release(offsets, config),
                AcknowledgeType::Reject => {
                    self.tally.discarded += self.transition(offsets, |_| discarded(Cause::Rejected, config));
                }
                AcknowledgeType::Renew => {
                    let lock = self.new_lock(session, now, config);
                    self.window.update(offsets, |span| span.record.state = lock);
                }
            }
        }
        // Even if nothing changed: this may repeat acknowledgements whose write is still pending.
        let waits = batches.iter().flat_map(|batch| &batch.types).any(|it| *it != AcknowledgeType::Renew);
        Ok(if waits { self.version } else { Version::default() })
    }

    fn check(
        &self,
        session: SessionId,
        batches: &[Batch],
        config: &ShareGroupConfig,
    ) -> Result<(), ErrorCode> {
        let (start, end) = (self.window.start(), self.window.end());
        let is_held = |state| matches!(state, State::Acquired { session: holder, .. } if holder == session);
        let mut previous_end = start;
        for batch in batches.iter().filter(|batch| batch.offsets.end > start) {
            // An empty window is what a consumer finds after its locks were lost with the previous leader.
            if batch.offsets.end > end && start < end {
                return Err(ErrorCode::INVALID_REQUEST);
            }
            let is_valid = batch.offsets.start.max(start) >= previous_end
                && self.window.overlapping(batch.offsets.clone()).all(|span| is_held(span.record.state))
                && (config.allows_renewal || batch.runs(start).all(|(_, it)| it != AcknowledgeType::Renew));
            if !is_valid {
                return Err(ErrorCode::INVALID_RECORD_STATE);
            }
            previous_end = batch.offsets.end;
        }
        Ok(())
    }
}

//! The positions to which a group's offsets can be reset.

use std::collections::BTreeMap;
use std::ops::Range;

use schemars::JsonSchema;
use serde::Serialize;

use super::Topic;
use super::groups::CommittedOffsets;
use super::log_offsets::offsets_since;
use crate::Client;
use crate::error::ClientError;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Position {
    Beginning,
    /// This many offsets before the end of the log.
    BeforeEnd(i64),
    At(i64),
    /// The first record with this timestamp or a later one.
    Since(i64),
    Shift(i64),
    Current,
    Listed(CommittedOffsets),
}

/// How a reset changes what a group reads. Compaction and transaction markers leave fewer records than this.
#[derive(Clone, Copy, Debug, Default, Serialize, JsonSchema)]
pub struct ResetEffect {
    /// The most records that the group will never read.
    pub skipped_records: u64,
    /// The most records that it will read again.
    pub repeated_records: u64,
}

impl ResetEffect {
    /// Takes each partition's offset before and after the reset. Without a committed offset, the first is
    /// the start of the log.
    pub fn of(offsets: impl Iterator<Item = (i64, i64)>) -> Self {
        let mut effect = Self::default();
        for (before, after) in offsets {
            let total =
                if after > before { &mut effect.skipped_records } else { &mut effect.repeated_records };
            *total = total.saturating_add(after.abs_diff(before));
        }
        effect
    }
}

impl Position {
    pub fn time_ms(&self) -> Option<i64> {
        if let Self::Since(time_ms) = self { Some((*time_ms).max(0)) } else { None }
    }

    /// Returns the position's offset in each of the logs, which may be outside the log. Relative positions
    /// start from `current`, or from the end of a log that has no entry there.
    pub fn offsets(
        &self,
        client: &mut Client,
        topic: &Topic,
        logs: &BTreeMap<i32, Range<i64>>,
        current: &BTreeMap<i32, i64>,
    ) -> Result<BTreeMap<i32, i64>, ClientError> {
        let mut offsets = BTreeMap::new();
        for (index, log) in logs {
            let current = current.get(index).copied().filter(|offset| *offset >= 0).unwrap_or(log.end);
            let offset = match self {
                Self::Since(time_ms) => return offsets_since(client, topic, logs, *time_ms),
                Self::Beginning => log.start,
                Self::BeforeEnd(count) => log.end.saturating_sub(*count),
                Self::At(offset) => *offset,
                Self::Shift(shift) => current.saturating_add(*shift),
                Self::Current | Self::Listed(_) => current,
            };
            offsets.insert(*index, offset);
        }
        Ok(offsets)
    }
}

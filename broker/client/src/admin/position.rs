//! The positions to which a group's offsets can be reset.

use std::collections::BTreeMap;
use std::ops::Range;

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

impl Position {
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

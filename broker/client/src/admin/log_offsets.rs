//! Queries where the logs of partitions start and end, and where a point in time falls.

use std::collections::BTreeMap;
use std::ops::Range;

use protocol::error_code::ErrorCode;

use super::{EARLIEST, LATEST, Topic};
use crate::Client;
use crate::error::ClientError;

/// Returns the offset at a ListOffsets timestamp for each partition whose leader responds, and adds the
/// reasons for the others to `errors`.
pub fn available_offsets(
    client: &mut Client,
    topic: &Topic,
    indexes: &[i32],
    timestamp: i64,
    errors: &mut Vec<ClientError>,
) -> BTreeMap<i32, i64> {
    let mut offsets = BTreeMap::new();
    for (index, offset) in client.offsets_at(topic, indexes, timestamp) {
        match offset {
            Ok(offset) => {
                offsets.insert(index, offset);
            }
            // The first partition of the same leader has the actual error.
            Err(error) if error.code() == Some(ErrorCode::NETWORK_EXCEPTION) && !errors.is_empty() => {}
            Err(error) => errors.push(error),
        }
    }
    offsets
}

/// Like [`available_offsets`], for the start and the end of each log.
pub fn available_ranges(
    client: &mut Client,
    topic: &Topic,
    indexes: &[i32],
    errors: &mut Vec<ClientError>,
) -> BTreeMap<i32, Range<i64>> {
    let starts = available_offsets(client, topic, indexes, EARLIEST, errors);
    let responded: Vec<i32> = starts.keys().copied().collect();
    let ends = available_offsets(client, topic, &responded, LATEST, errors);
    let range = |(index, start): (i32, i64)| Some((index, start..start.max(*ends.get(&index)?)));
    starts.into_iter().filter_map(range).collect()
}

/// Returns the start and the end of each log. Fails unless all are available.
pub fn ranges(
    client: &mut Client,
    topic: &Topic,
    indexes: &[i32],
) -> Result<BTreeMap<i32, Range<i64>>, ClientError> {
    let mut errors = Vec::new();
    let ranges = available_ranges(client, topic, indexes, &mut errors);
    errors.into_iter().next().map_or(Ok(ranges), Err)
}

/// Returns the offset of the first record at or after a time in each log, or its end if there is none.
pub fn offsets_since(
    client: &mut Client,
    topic: &Topic,
    ranges: &BTreeMap<i32, Range<i64>>,
    time_ms: i64,
) -> Result<BTreeMap<i32, i64>, ClientError> {
    let indexes: Vec<i32> = ranges.keys().copied().collect();
    // Negative timestamps have special meanings in ListOffsets.
    let found = client.offsets_at(topic, &indexes, time_ms.max(0));
    let or_end = |index: i32, offset: i64| match ranges.get(&index) {
        Some(range) if offset < 0 => range.end,
        Some(range) => offset.clamp(range.start, range.end),
        None => offset,
    };
    found.into_iter().map(|(index, offset)| Ok((index, or_end(index, offset?)))).collect()
}

/// Returns an error for each partition of a coordinator's topic that has no leader. A listing silently omits
/// the `entries` that are stored there.
pub fn missing_coordinators(
    client: &mut Client,
    topic: &str,
    entries: &str,
) -> Result<Vec<ClientError>, ClientError> {
    let topics = client.retry(Client::topics)?;
    let partitions = topics.iter().filter(|it| it.name == topic).flat_map(|it| &it.partitions);
    let error = |index: i32| ClientError::Rejected {
        what: format!("the {entries} of {topic} [{index}] are missing from the list"),
        code: ErrorCode::LEADER_NOT_AVAILABLE,
        message: None,
    };
    Ok(partitions.filter(|it| it.leader.is_none()).map(|it| error(it.index)).collect())
}

//! Resets a group's offsets, or only computes the new ones.

use std::collections::{BTreeMap, BTreeSet};

use client::Client;
use client::admin::groups::CommittedOffsets;
use client::admin::log_offsets::ranges;
use client::admin::offset_kind::OffsetKind;
use client::admin::position::{Position, ResetEffect};
use client::error::ClientError;
use client::lag::records_behind;
use client::time::{check_past, now_ms};
use protocol::error_code::ErrorCode;

use super::model::{OffsetReset, ResetOffsets, ResetPartition, ResetTarget};
use super::snapshot::{check_id, no_such_group};
use super::trend::LagHistory;
use crate::brokers::find_topic;
use crate::caller::Caller;
use crate::error::ApiError;

pub(super) fn reset(caller: &mut Caller<'_>, params: ResetOffsets) -> Result<OffsetReset, ApiError> {
    let (id, position) = (&params.id, position(&params)?);
    check_id(id)?;
    let group = caller.client.retry(|client| client.group(id))?.ok_or_else(|| no_such_group(id))?;
    if !params.preview && !group.members.is_empty() {
        return Err(has_members(id));
    }
    let kind = OffsetKind::of_type(group.kind);
    let offsets = kind.read(caller.client, id)?;
    let mut before = offsets.positions.clone();
    // A share group also has the partitions from which it has not fetched yet.
    if kind == OffsetKind::Committed || params.to == ResetTarget::Shift {
        before.values_mut().for_each(|offsets| offsets.retain(|_, offset| *offset >= 0));
    }
    let names: Vec<&String> =
        params.topic.as_ref().map_or_else(|| before.keys().collect(), |topic| vec![topic]);
    let (mut partitions, none) = (Vec::new(), BTreeMap::new());
    for name in names {
        partitions.extend(plan(caller.client, &params, &position, name, before.get(name).unwrap_or(&none))?);
    }
    for it in &mut partitions {
        it.lag_before = offsets.share_lag(&it.topic, it.partition).or(it.lag_before);
    }
    if partitions.is_empty() {
        return Err(ApiError::bad_request(format!(
            "group {id} has no such offsets; name a topic and a position"
        )));
    }
    if !params.preview {
        commit(caller.client, id, kind, &mut partitions)?;
        LagHistory::of(caller.cache).forget(id);
    }
    Ok(OffsetReset {
        id: params.id,
        is_executed: !params.preview,
        member_count: group.members.len(),
        effect: ResetEffect::of(
            partitions
                .iter()
                .filter(|it| it.error.is_none())
                .map(|it| (it.before.unwrap_or(it.start), it.after)),
        ),
        partitions,
    })
}

fn position(params: &ResetOffsets) -> Result<Position, ApiError> {
    let why = match (params.to, params.value) {
        _ if params.partitions.is_some() && params.topic.is_none() => "`partitions` requires `topic`",
        (ResetTarget::Earliest, None) => return Ok(Position::Beginning),
        (ResetTarget::Latest, None) => return Ok(Position::BeforeEnd(0)),
        (ResetTarget::Offset, Some(offset @ 0..)) => return Ok(Position::At(offset)),
        (ResetTarget::Time, Some(time_ms @ 0..)) => {
            return check_past(time_ms, now_ms())
                .map(|()| Position::Since(time_ms))
                .map_err(ApiError::bad_request);
        }
        (ResetTarget::Shift, Some(shift)) => return Ok(Position::Shift(shift)),
        (ResetTarget::Earliest | ResetTarget::Latest, Some(_)) => "`earliest` and `latest` take no `value`",
        _ => "`value` is required, and only that of `shift` may be negative",
    };
    Err(ApiError::bad_request(why))
}

/// Computes the new offsets in one topic.
fn plan(
    client: &mut Client,
    params: &ResetOffsets,
    position: &Position,
    name: &str,
    before: &BTreeMap<i32, i64>,
) -> Result<Vec<ResetPartition>, ApiError> {
    let (topic, is_shift) = (find_topic(client, name)?.0, params.to == ResetTarget::Shift);
    let indexes: Vec<i32> = match &params.partitions {
        Some(named) => named.iter().copied().collect::<BTreeSet<i32>>().into_iter().collect(),
        None if is_shift || params.topic.is_none() => before.keys().copied().collect(),
        None => topic.indexes(),
    };
    if let Some(index) = indexes.iter().find(|index| topic.partition(**index).is_none()) {
        return Err(ApiError::bad_request(format!("topic {name} has no partition {index}")));
    }
    if let Some(index) = indexes.iter().find(|index| is_shift && !before.contains_key(index)) {
        return Err(ApiError::bad_request(format!("{name} [{index}] has no committed offset to shift")));
    }
    let logs = ranges(client, &topic, &indexes)?;
    let planned =
        position.offsets(client, &topic, &logs, before)?.into_iter().filter_map(|(partition, wanted)| {
            let (log, before) =
                (logs.get(&partition)?, before.get(&partition).copied().filter(|it| *it >= 0));
            let after = wanted.clamp(log.start, log.end);
            Some(ResetPartition {
                topic: name.to_owned(),
                partition,
                start: log.start,
                before,
                after,
                lag_before: before.and_then(|committed| records_behind(committed, log.end)),
                lag_after: log.end - after,
                is_clamped: after != wanted,
                error: None,
            })
        });
    Ok(planned.collect())
}

/// Fails if no offset was accepted. Otherwise, marks the partitions that were rejected.
fn commit(
    client: &mut Client,
    id: &str,
    kind: OffsetKind,
    partitions: &mut [ResetPartition],
) -> Result<(), ApiError> {
    let mut offsets = CommittedOffsets::new();
    for it in partitions.iter() {
        offsets.entry(it.topic.clone()).or_default().insert(it.partition, it.after);
    }
    let results = kind.reset(client, id, &offsets).map_err(|error| match error.code() {
        // A member joined after the group was described.
        Some(ErrorCode::NON_EMPTY_GROUP) => has_members(id),
        _ => error.into(),
    })?;
    for it in partitions.iter_mut() {
        let result = results.get(&(it.topic.clone(), it.partition));
        it.error = result.and_then(|result| result.as_ref().err()).map(ClientError::to_string);
    }
    let is_any_accepted = results.values().any(Result::is_ok);
    match results.into_values().find_map(Result::err).filter(|_| !is_any_accepted) {
        Some(error) => Err(error.into()),
        None => Ok(()),
    }
}

fn has_members(id: &str) -> ApiError {
    ApiError::conflict(format!("group {id} has members; stop its consumers before resetting its offsets"))
}

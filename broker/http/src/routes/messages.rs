//! Browses, searches and downloads messages. A call scans a bounded amount and keeps no state: what is left
//! is in the cursor. Reading joins no group, commits no offset and creates no topic.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use client::Client;
use client::admin::{Isolation, LATEST, Topic};
use client::search::Filter;
use cluster::access::Operation;
use protocol::partitioner::partition_of_key;

use crate::brokers::{Brokers, Log, Read, find_topic};
use crate::caller::Caller;
use crate::error::ApiError;
use crate::page::Format;
use crate::route::{Download, Route};

use cursor::{Cursor, Direction, PARTITIONS_MAX};
use decoder::Decoder;
use model::{Browse, Message, MessageRow, Messages, NamedMessage, Payload, ReadMessage, Start};
use scan::{Limits, Scan};

mod cursor;
mod decoder;
mod filter;
mod model;
mod payload;
mod produce;
mod resend;
mod scan;
mod selection;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/topics/{topic}/messages", "Browse, search or tail messages", browse)
            .with_rows("rows"),
        Route::post("/v1/topics/{topic}/messages", "Produce a message", produce::produce),
        Route::post(
            "/v1/topics/{topic}/partitions/{partition}/messages/{offset}/resend",
            "Produce a message again, or a dead letter to the topic that it came from",
            resend::resend,
        ),
        Route::get(
            "/v1/topics/{topic}/partitions/{partition}/messages/{offset}",
            "Read one message",
            message,
        ),
        Route::download(
            "/v1/topics/{topic}/partitions/{partition}/messages/{offset}/key",
            "Download a message's whole key",
            |caller, named| download(caller, &named, "key", |message| message.key),
        ),
        Route::download(
            "/v1/topics/{topic}/partitions/{partition}/messages/{offset}/value",
            "Download a message's whole value",
            |caller, named| download(caller, &named, "value", |message| message.value),
        ),
    ]
}

fn browse(caller: &mut Caller<'_>, params: Browse) -> Result<Messages, ApiError> {
    let (filter, limits) = (params.filter()?, limits(&params)?);
    let topic = readable_topic(caller.client, &params.topic)?;
    let mut brokers = Brokers::new(caller)?;
    let mut indexes = selected_partitions(&topic, &params, &filter)?;
    if indexes.len() > PARTITIONS_MAX {
        brokers.omit(
            client::omissions::OmissionReason::Unreadable,
            format!("only the first {PARTITIONS_MAX} partitions are read; select others with `partitions`"),
        );
        indexes.truncate(PARTITIONS_MAX);
    }
    // Queried first, so that records that arrive in between do not count as unstable.
    let high_watermarks = high_watermarks(&mut brokers, &topic, &indexes);
    let logs = log_ranges(&mut brokers, &topic, &indexes, limits.isolation)?;
    let unstable =
        high_watermarks.iter().filter_map(|(index, end)| Some((end - logs.get(index)?.end).max(0)));
    let mut cursor = match &params.cursor {
        Some(text) => Cursor::decode(text, &topic)?.resumed(&topic, &indexes, &logs),
        None => first_cursor(&mut brokers, &topic, &params, &logs)?,
    };
    let ends = logs.iter().map(|(index, log)| (*index, log.end..log.end));
    let tail_cursor =
        params.cursor.is_none().then(|| Cursor::new(&topic, Direction::Tail, ends.collect()).encode());
    let mut scan = Scan::new(&cursor, &filter, limits);
    let is_csv = params.format == Some(Format::Csv);
    let time_max = if is_csv { CSV_SCAN_TIME_MAX } else { SCAN_TIME_MAX };
    run(&mut brokers, &topic, &mut scan, Decoder::new(&topic.name, params.decode), time_max)?;
    let (items, unread) =
        scan.finish(|warning| brokers.omit(client::omissions::OmissionReason::Unreadable, warning));
    cursor.advance(unread);
    let mut messages = Messages {
        items,
        cursor: cursor.has_more().then(|| cursor.encode()),
        tail_cursor,
        scanned_offsets: cursor.scanned,
        remaining_offsets: cursor.remaining(),
        unstable_offsets: unstable.sum(),
        warnings: brokers.into_completeness().warnings,
        rows: None,
    };
    if is_csv {
        check_complete(&messages, limits.messages)?;
        messages.rows = Some(messages.items.drain(..).map(MessageRow::of).collect());
    }
    Ok(messages)
}

fn message(caller: &mut Caller<'_>, params: ReadMessage) -> Result<Message, ApiError> {
    read_one(caller, &params.named, SINGLE_VALUE_BYTES_MAX, params.decode)
}

fn download(
    caller: &mut Caller<'_>,
    named: &NamedMessage,
    name: &str,
    part: fn(Message) -> Option<Payload>,
) -> Result<Download, ApiError> {
    let NamedMessage { topic, partition, offset, .. } = named;
    let payload = part(read_one(caller, named, usize::MAX, false)?).ok_or_else(|| {
        ApiError::not_found(format!("the {name} at offset {offset} of {topic} [{partition}] is null"))
    })?;
    let bytes = payload.encoding.decode(name, payload.data)?;
    Ok(Download { file_name: format!("{topic}-{partition}-{offset}.{name}"), bytes })
}

fn read_one(
    caller: &mut Caller<'_>,
    named: &NamedMessage,
    value_bytes: usize,
    decode: bool,
) -> Result<Message, ApiError> {
    let (topic, index, offset) =
        (readable_topic(caller.client, &named.topic)?, named.partition, named.offset);
    let missing =
        || ApiError::not_found(format!("{} [{index}] has no message at offset {offset}", topic.name));
    topic.partition(index).ok_or_else(missing)?;
    let (mut brokers, isolation) = (Brokers::new(caller)?, isolation(named.uncommitted));
    let logs = log_ranges(&mut brokers, &topic, &[index], isolation)?;
    logs.get(&index).filter(|log| log.contains(&offset)).ok_or_else(missing)?;
    let cursor = Cursor::new(&topic, Direction::Forward, [(index, offset..offset + 1)].into());
    let (filter, limits) = (Filter::default(), Limits { messages: 1, value_bytes, isolation, ..LIMITS });
    let mut scan = Scan::new(&cursor, &filter, limits);
    run(&mut brokers, &topic, &mut scan, Decoder::new(&topic.name, decode), SCAN_TIME_MAX)?;
    let (mut found, _) =
        scan.finish(|warning| brokers.omit(client::omissions::OmissionReason::Unreadable, warning));
    found
        .pop()
        .ok_or_else(|| brokers.into_completeness().warnings.pop().map_or_else(missing, ApiError::unavailable))
}

fn limits(params: &Browse) -> Result<Limits, ApiError> {
    let most = if params.format == Some(Format::Csv) { CSV_LIMITS } else { LIMITS };
    let (messages, value_bytes) =
        (params.limit.unwrap_or(MESSAGES_DEFAULT), params.value_bytes.unwrap_or(VALUE_BYTES_DEFAULT));
    if !(1..=most.messages).contains(&messages) {
        return Err(ApiError::bad_request(format!("`limit` must be from 1 to {}", most.messages)));
    }
    if value_bytes > most.value_bytes {
        return Err(ApiError::bad_request(format!("`value_bytes` must be at most {}", most.value_bytes)));
    }
    Ok(Limits { messages, value_bytes, isolation: isolation(params.uncommitted), ..most })
}

fn isolation(is_uncommitted: bool) -> Isolation {
    if is_uncommitted { Isolation::ReadUncommitted } else { Isolation::ReadCommitted }
}

fn readable_topic(client: &mut Client, name: &str) -> Result<Topic, ApiError> {
    let (topic, operations) = find_topic(client, name)?;
    if !operations.allow(Operation::Read) {
        // The broker refuses this, even for an empty topic, and records the attempt in its audit log.
        client.batches_from(topic.leader(0)?, (name, 0), 0, 1)?;
    }
    Ok(topic)
}

/// Returns the sorted indexes of the partitions to scan.
fn selected_partitions(topic: &Topic, params: &Browse, filter: &Filter) -> Result<Vec<i32>, ApiError> {
    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    match (params.partitions.as_deref().filter(|it| !it.is_empty()), params.key_partition, filter.key()) {
        (Some(text), false, _) => parse_partitions(text, count).map_err(ApiError::bad_request),
        (None, true, Some(key)) if count > 0 => Ok(vec![partition_of_key(key, count)]),
        (None, false, _) => Ok(topic.indexes()),
        (_, true, _) => {
            Err(ApiError::bad_request("`key_partition` requires `key`, and excludes `partitions`"))
        }
    }
}

fn parse_partitions(text: &str, count: i32) -> Result<Vec<i32>, String> {
    let mut indexes = BTreeSet::new();
    for item in text.split(',') {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        let (first, last) = match (first.trim().parse::<i32>(), last.trim().parse::<i32>()) {
            (Ok(first), Ok(last)) if first <= last => (first, last),
            _ => return Err("`partitions` must be numbers and ranges, such as 0,3,8-15".to_owned()),
        };
        if last >= count {
            return Err(format!("the topic has partitions 0 to {}, not {last}", count - 1));
        }
        indexes.extend((first..=last).take(PARTITIONS_MAX + 1));
        if indexes.len() > PARTITIONS_MAX {
            return Err(format!("`partitions` must select at most {PARTITIONS_MAX} partitions"));
        }
    }
    Ok(indexes.into_iter().collect())
}

/// Returns the readable offsets of the partitions whose leaders respond. Fails if none does.
fn log_ranges(
    brokers: &mut Brokers<'_, '_>,
    topic: &Topic,
    indexes: &[i32],
    isolation: Isolation,
) -> Result<BTreeMap<i32, Range<i64>>, ApiError> {
    let logs: Vec<Log<'_>> = indexes.iter().map(|index| (topic, *index)).collect();
    let ranges = indexes.iter().zip(brokers.ranges(&logs, isolation));
    let ranges: BTreeMap<_, _> = ranges.filter_map(|(index, range)| Some((*index, range?))).collect();
    if ranges.is_empty() {
        brokers.check()?;
    }
    Ok(ranges)
}

fn high_watermarks(brokers: &mut Brokers<'_, '_>, topic: &Topic, indexes: &[i32]) -> Vec<(i32, i64)> {
    let logs: Vec<Log<'_>> = indexes.iter().map(|index| (topic, *index)).collect();
    let ends = indexes.iter().zip(brokers.offsets(&logs, LATEST, Isolation::ReadUncommitted));
    ends.filter_map(|(index, end)| Some((*index, end?))).collect()
}

fn first_cursor(
    brokers: &mut Brokers<'_, '_>,
    topic: &Topic,
    params: &Browse,
    logs: &BTreeMap<i32, Range<i64>>,
) -> Result<Cursor, ApiError> {
    let everywhere = |offset| vec![Some(offset); logs.len()];
    let (direction, starts) = match (params.from, params.offset, params.time_ms) {
        (Start::Newest, None, None) => (Direction::Backward, everywhere(0)),
        (Start::Oldest, None, None) => (Direction::Forward, everywhere(0)),
        (Start::End, None, None) => (Direction::Tail, everywhere(i64::MAX)),
        (Start::Offset, Some(offset @ 0..), None) => (Direction::Forward, everywhere(offset)),
        (Start::Time, None, Some(time_ms @ 0..)) => {
            let partitions: Vec<Log<'_>> = logs.keys().map(|index| (topic, *index)).collect();
            let found = brokers.offsets(&partitions, time_ms, isolation(params.uncommitted));
            let or_end = |offset: i64| if offset < 0 { i64::MAX } else { offset };
            (Direction::Forward, found.into_iter().map(|offset| offset.map(or_end)).collect())
        }
        _ => {
            let message =
                "`offset` goes with `from=offset` and `time_ms` with `from=time`; neither is negative";
            return Err(ApiError::bad_request(message));
        }
    };
    let unread = logs.iter().zip(starts);
    let unread =
        unread.filter_map(|((index, log), start)| Some((*index, start?.clamp(log.start, log.end)..log.end)));
    Ok(Cursor::new(topic, direction, unread.collect()))
}

/// Fetches until the scan has its messages or has used its budget. Every call advances, so that a sequence of
/// calls ends.
fn run(
    brokers: &mut Brokers<'_, '_>,
    topic: &Topic,
    scan: &mut Scan<'_>,
    mut decoder: Decoder,
    time_max: Duration,
) -> Result<(), ApiError> {
    let deadline = Instant::now() + time_max;
    for round in 0..ROUNDS_MAX {
        let (indexes, reads): (Vec<i32>, Vec<Read>) = scan.next_reads().into_iter().unzip();
        if reads.is_empty() && round > 0 && !scan.has_advanced() {
            return brokers.check();
        }
        if reads.is_empty() || (scan.has_advanced() && Instant::now() >= deadline) {
            break;
        }
        let logs: Vec<Log<'_>> = indexes.iter().map(|index| (topic, *index)).collect();
        let fetched = brokers.fetch(&logs, &reads, scan.isolation());
        for ((index, read), fetched) in indexes.into_iter().zip(reads).zip(fetched) {
            scan.accept(index, read, fetched.as_ref(), &mut |record, part| {
                decoder.decode(brokers, record, part)
            });
        }
    }
    if let Some(warning) = decoder.warning() {
        brokers.omit(client::omissions::OmissionReason::Unreadable, warning);
    }
    Ok(())
}

/// A file cannot show that something is missing from it.
fn check_complete(messages: &Messages, limit: usize) -> Result<(), ApiError> {
    if let Some(warning) = messages.warnings.first() {
        return Err(ApiError::conflict(format!("the file would be incomplete: {warning}")));
    }
    if messages.items.len() < limit && messages.remaining_offsets > 0 {
        let found = messages.items.len();
        return Err(ApiError::conflict(format!(
            "the scan reached its size or time limit after {found} messages; lower `limit` or `value_bytes`, \
             or select fewer partitions"
        )));
    }
    Ok(())
}

const MESSAGES_DEFAULT: usize = 50;
const VALUE_BYTES_DEFAULT: usize = 4 << 10;
const SINGLE_VALUE_BYTES_MAX: usize = 1 << 20;
const LIMITS: Limits = Limits {
    messages: 1_000,
    value_bytes: 256 << 10,
    response_bytes: 2 << 20,
    scan_bytes: 64 << 20,
    isolation: Isolation::ReadCommitted,
};
const CSV_LIMITS: Limits =
    Limits { messages: 10_000, response_bytes: 8 << 20, scan_bytes: 1 << 30, ..LIMITS };
const SCAN_TIME_MAX: Duration = Duration::from_millis(700);
const CSV_SCAN_TIME_MAX: Duration = Duration::from_secs(8);
const ROUNDS_MAX: usize = 2_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_numbers_and_ranges() {
        assert_eq!(parse_partitions("7, 1-3,2", 8), Ok(vec![1, 2, 3, 7]));
        assert_eq!(parse_partitions("0-1023", 5_000).map(|it| it.len()), Ok(1_024));
        for text in ["8", "-1", "3-1", "1,", "x", "0-99999999999"] {
            assert!(parse_partitions(text, 8).is_err(), "{text}");
        }
        assert!(parse_partitions("0-1024", 5_000).unwrap_err().contains("at most 1024"));
    }
}

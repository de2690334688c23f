//! Browses, searches and downloads messages. A call scans a bounded amount and keeps no state: what is left
//! is in the cursor. Reading joins no group, commits no offset and creates no topic.

use std::time::{Duration, Instant};

use client::Client;
use client::admin::{Isolation, Topic};
use client::omissions::OmissionReason;
use client::search::Filter;
use client::withheld::TRANSACTION_WAIT;
use cluster::access::Operation;
use protocol::partitioner::partition_of_key;

use crate::brokers::{Brokers, find_topic};
use crate::caller::Caller;
use crate::error::ApiError;
use crate::page::Format;
use crate::route::{Download, Route};

use cursor::{Cursor, Direction, Origin, PARTITIONS_MAX};
use decoder::Decoder;
use model::{Browse, Message, MessageRow, Messages, NamedMessage, Payload, ReadMessage, Reading, Start};
use pager::{Pager, log_ranges};
use scan::Limits;

mod cursor;
mod decoder;
mod filter;
mod model;
mod pager;
mod payload;
mod produce;
mod resend;
mod scan;
mod selection;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/topics/{topic}/messages", "Browse, search or tail messages", browse)
            .with_rows::<MessageRow>("rows"),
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
    let selected = selected_partitions(&topic, &params, &filter)?;
    let (is_first, is_csv) = (params.cursor.is_none(), params.format == Some(Format::Csv));
    let mut cursor = match &params.cursor {
        Some(text) => Cursor::decode(text, &topic)?,
        None => first_cursor(&topic, &params)?,
    };
    let decoder = Decoder::new(&topic.name, params.reading(), !filter.matches_all());
    let awaits_commits_until = is_csv.then(|| Instant::now() + TRANSACTION_WAIT);
    let mut pager = Pager {
        brokers: Brokers::new(caller)?,
        topic: &topic,
        filter: &filter,
        decoder,
        awaits_commits_until,
    };
    let slice = pager.open(&mut cursor, is_first, &selected, limits.isolation)?;
    let deadline = Instant::now() + if is_csv { CSV_SCAN_TIME_MAX } else { SCAN_TIME_MAX };
    let mut items = pager.read(&mut cursor, limits, deadline)?;
    let has_next_slice = |cursor: &Cursor| !cursor.has_more() && !cursor.split(&selected).1.is_empty();
    while is_csv && has_next_slice(&cursor) && Instant::now() < deadline {
        let Some(rest) = limits.after(&items) else { break };
        pager.open(&mut cursor, false, &selected, limits.isolation)?;
        items.extend(pager.read(&mut cursor, rest, deadline)?);
    }
    let ends = slice.logs.iter().map(|(index, log)| (*index, log.end..log.end));
    let mut messages = Messages {
        items,
        cursor: (cursor.has_more() || has_next_slice(&cursor)).then(|| cursor.encode()),
        tail_cursor: is_first.then(|| Cursor::new(&topic, Direction::Tail, ends.collect()).encode()),
        scanned_offsets: cursor.scanned,
        remaining_offsets: cursor.remaining(),
        unstable_offsets: slice.unstable_offsets,
        remaining_partitions: if cursor.direction == Direction::Tail {
            0
        } else {
            cursor.split(&selected).1.len()
        },
        retry_after_ms: pager.brokers.throttle_delay().map(|delay| delay.as_millis() as u64 + 1),
        filter_fields: filter.field_presence(),
        completeness: pager.brokers.into_completeness(),
        rows: None,
    };
    if is_csv {
        check_complete(&messages, limits.messages, cursor.direction)?;
        let rows = messages.items.drain(..).map(|it| MessageRow::of(it, params.reading.readable));
        messages.rows = Some(rows.collect());
    } else if !params.partial {
        check_nothing_is_missed(&messages)?;
    }
    Ok(messages)
}

fn message(caller: &mut Caller<'_>, params: ReadMessage) -> Result<Message, ApiError> {
    read_one(caller, &params.named, SINGLE_VALUE_BYTES_MAX, params.reading)
}

fn download(
    caller: &mut Caller<'_>,
    named: &NamedMessage,
    name: &str,
    part: fn(Message) -> Option<Payload>,
) -> Result<Download, ApiError> {
    let NamedMessage { topic, partition, offset, .. } = named;
    let payload = part(read_one(caller, named, usize::MAX, Reading::default())?).ok_or_else(|| {
        ApiError::not_found(format!("the {name} at offset {offset} of {topic} [{partition}] is null"))
    })?;
    let bytes = payload.encoding.decode(name, payload.data)?;
    Ok(Download { file_name: format!("{topic}-{partition}-{offset}.{name}"), bytes })
}

fn read_one(
    caller: &mut Caller<'_>,
    named: &NamedMessage,
    value_bytes: usize,
    reading: Reading,
) -> Result<Message, ApiError> {
    let (topic, index, offset) =
        (readable_topic(caller.client, &named.topic)?, named.partition, named.offset);
    let missing =
        || ApiError::not_found(format!("{} [{index}] has no message at offset {offset}", topic.name));
    topic.partition(index).ok_or_else(missing)?;
    let (mut brokers, isolation) = (Brokers::new(caller)?, isolation(named.uncommitted));
    let logs = log_ranges(&mut brokers, &topic, &[index], isolation)?;
    logs.get(&index).filter(|log| log.contains(&offset)).ok_or_else(missing)?;
    let mut cursor = Cursor::new(&topic, Direction::Forward, [(index, offset..offset + 1)].into());
    let (filter, limits) = (&Filter::default(), Limits { messages: 1, value_bytes, isolation, ..LIMITS });
    let decoder = Decoder::new(&topic.name, reading, false);
    let mut pager = Pager { brokers, topic: &topic, filter, decoder, awaits_commits_until: None };
    if let Some(message) = pager.read(&mut cursor, limits, Instant::now() + SCAN_TIME_MAX)?.pop() {
        return Ok(message);
    }
    pager.brokers.check()?;
    Err(pager.brokers.into_completeness().warnings.pop().map_or_else(missing, ApiError::unavailable))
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
    let mut is_selected = vec![false; count as usize];
    for item in text.split(',') {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        let (first, last) = match (first.trim().parse::<i32>(), last.trim().parse::<i32>()) {
            (Ok(first), Ok(last)) if first <= last => (first, last),
            _ => return Err("`partitions` must be numbers and ranges, such as 0,3,8-15".to_owned()),
        };
        if last >= count {
            return Err(format!("the topic has partitions 0 to {}, not {last}", count - 1));
        }
        is_selected[first as usize..=last as usize].fill(true);
    }
    Ok((0..count).filter(|index| is_selected[*index as usize]).collect())
}

fn first_cursor(topic: &Topic, params: &Browse) -> Result<Cursor, ApiError> {
    let (direction, origin) = match (params.from, params.offset, params.time_ms) {
        (Start::Newest, None, None) => (Direction::Backward, Origin::Offset(0)),
        (Start::Oldest, None, None) => (Direction::Forward, Origin::Offset(0)),
        (Start::End, None, None) => (Direction::Tail, Origin::Offset(i64::MAX)),
        (Start::Offset, Some(offset @ 0..), None) => (Direction::Forward, Origin::Offset(offset)),
        (Start::Time, None, Some(time_ms @ 0..)) => (Direction::Forward, Origin::Time(time_ms)),
        _ => {
            let message =
                "`offset` goes with `from=offset` and `time_ms` with `from=time`; neither is negative";
            return Err(ApiError::bad_request(message));
        }
    };
    let mut cursor = Cursor::new(topic, direction, Default::default());
    cursor.origin = origin;
    Ok(cursor)
}

/// A script that follows the cursor would not notice. What a quota or a transaction holds back is not lost.
fn check_nothing_is_missed(messages: &Messages) -> Result<(), ApiError> {
    let Some(worst) = messages
        .completeness
        .omissions
        .iter()
        .find(|it| !matches!(it.reason, OmissionReason::OpenTransaction | OmissionReason::Quota))
    else {
        return Ok(());
    };
    let why =
        format!("the result would be incomplete: {}; pass `partial=true` to accept that", worst.message);
    Err(match worst.reason {
        OmissionReason::Unavailable => ApiError::unavailable(why),
        _ => ApiError::conflict(why),
    })
}

/// A file cannot show that something is missing from it.
fn check_complete(messages: &Messages, limit: usize, direction: Direction) -> Result<(), ApiError> {
    // Withheld records are at the ends of the logs.
    let needs_ends = direction == Direction::Backward || messages.items.len() < limit;
    let mut omissions = messages.completeness.omissions.iter();
    if let Some(omission) = omissions.find(|it| needs_ends || it.reason != OmissionReason::OpenTransaction) {
        let is_open = omission.reason == OmissionReason::OpenTransaction;
        let hint = if is_open { "; wait for it to end, or include open transactions" } else { "" };
        return Err(ApiError::conflict(format!("the file would be incomplete: {}{hint}", omission.message)));
    }
    if messages.remaining_partitions > 0 {
        return Err(ApiError::conflict(format!(
            "the file would be incomplete: {} partitions were not scanned; raise `limit`, or select at most \
             {PARTITIONS_MAX} partitions",
            messages.remaining_partitions
        )));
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
    decodes_headers: false,
};
const CSV_LIMITS: Limits =
    Limits { messages: 10_000, response_bytes: 8 << 20, scan_bytes: 1 << 30, ..LIMITS };
const SCAN_TIME_MAX: Duration = Duration::from_millis(700);
const CSV_SCAN_TIME_MAX: Duration = Duration::from_secs(8);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_numbers_and_ranges() {
        assert_eq!(parse_partitions("7, 1-3,2", 8), Ok(vec![1, 2, 3, 7]));
        assert_eq!(parse_partitions("0-4999", 5_000).map(|it| it.len()), Ok(5_000));
        for text in ["8", "-1", "3-1", "1,", "x", "0-99999999999"] {
            assert!(parse_partitions(text, 8).is_err(), "{text}");
        }
    }
}

//! The parameters and responses of the routes that read and produce messages.

use std::collections::BTreeMap;

use client::deserializer::Deserializer;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::brokers::Completeness;
use crate::page::Format;

/// The query of `GET /v1/topics/{topic}/messages`. To continue, repeat it with the response's `cursor`.
#[derive(Default, Deserialize, JsonSchema)]
pub(super) struct Browse {
    pub(super) topic: String,
    #[serde(default)]
    pub(super) from: Start,
    /// The first offset in each partition, for `from=offset`.
    pub(super) offset: Option<i64>,
    /// The earliest timestamp, for `from=time`.
    pub(super) time_ms: Option<i64>,
    /// Partitions and ranges of them, such as `0,3,8-15`. Defaults to all. They are scanned 1,024 at a time.
    pub(super) partitions: Option<String>,
    /// Returns only messages with exactly this key.
    pub(super) key: Option<String>,
    #[serde(default)]
    pub(super) key_encoding: Encoding,
    /// Scans only the partition to which Java's partitioner assigns `key`. Other clients may choose another.
    #[serde(default)]
    pub(super) key_partition: bool,
    /// Returns only messages that contain this text, also beyond `value_bytes`.
    pub(super) q: Option<String>,
    /// Where to search for `q`.
    #[serde(default)]
    pub(super) search_in: SearchScope,
    /// By default, `q` ignores case.
    #[serde(default)]
    pub(super) match_case: bool,
    /// Also returns the records of open and aborted transactions.
    #[serde(default)]
    pub(super) uncommitted: bool,
    /// Returns what it can and names the rest in `omissions`, instead of failing if it misses messages.
    #[serde(default)]
    pub(super) partial: bool,
    /// An expression that messages must satisfy, such as `value.total > 100`. It implies `readable`.
    pub(super) filter: Option<String>,
    #[serde(flatten)]
    pub(super) reading: Reading,
    /// The most messages to return: 50 by default, and at most 1,000.
    pub(super) limit: Option<usize>,
    /// Truncates keys, values and headers to this many bytes: 4,096 by default, and at most 262,144.
    pub(super) value_bytes: Option<usize>,
    /// The `cursor` or `tail_cursor` of an earlier response. It replaces `from`.
    pub(super) cursor: Option<String>,
    /// CSV has no cursor. It scans longer, allows a `limit` of 10,000, and fails if it would be incomplete.
    pub(super) format: Option<Format>,
}

/// How keys and values are decoded. `q` and `key` match the result too, and CSV holds it.
#[derive(Clone, Copy, Default, Deserialize, JsonSchema)]
pub(super) struct Reading {
    /// Decodes what names a schema, the internal topics, and well-known binary headers.
    #[serde(default)]
    pub(super) decode: bool,
    /// Like `decode`, but Avro's logical types are values, and its unions have no labels.
    #[serde(default)]
    pub(super) readable: bool,
    /// Adds the labels that `readable` needs to identify a branch, so that the JSON can be produced again.
    #[serde(default)]
    pub(super) union_labels: bool,
    /// Any but `auto` implies `readable`.
    #[serde(default)]
    pub(super) key_deserializer: Deserializer,
    #[serde(default)]
    pub(super) value_deserializer: Deserializer,
}

/// Where a scan starts.
#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum Start {
    /// Backward from the end. All other scans go forward.
    #[default]
    Newest,
    Oldest,
    Offset,
    Time,
    /// A live tail: only messages that arrive after the first call. Its cursor never ends.
    End,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum SearchScope {
    #[default]
    All,
    Key,
    Value,
    /// The names and values of headers.
    Headers,
}

/// The result of one bounded scan. It may hold fewer than `limit` messages, or none, and still have a cursor.
#[derive(Serialize, JsonSchema)]
pub(super) struct Messages {
    /// In offset order within a partition, and merged by timestamp across up to 1,024 partitions.
    pub(super) items: Vec<Message>,
    /// Continues the scan. Null once it is complete.
    pub(super) cursor: Option<String>,
    /// Starts a live tail at the end offsets that this call saw. Null if the call had a cursor.
    pub(super) tail_cursor: Option<String>,
    /// The offsets that this call and the earlier ones have covered.
    pub(super) scanned_offsets: i64,
    /// The offsets that are left. In a live tail, how far it is behind.
    pub(super) remaining_offsets: i64,
    /// The offsets from the oldest open transaction of each partition to its end, which need `uncommitted`.
    pub(super) unstable_offsets: i64,
    /// The partitions that the cursor scans after the current 1,024. No count of offsets includes them yet.
    pub(super) remaining_partitions: usize,
    /// How long to wait before the next call, if a quota has stopped this one.
    pub(super) retry_after_ms: Option<u64>,
    /// The fields and headers that `filter` names, and whether any record that this call tested has them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) filter_fields: BTreeMap<String, bool>,
    #[serde(flatten)]
    pub(super) completeness: Completeness,
    /// Replaces `items` for CSV.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub(super) rows: Option<Vec<MessageRow>>,
}

/// A message with one value in each column.
#[derive(Serialize, JsonSchema)]
pub(super) struct MessageRow {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) timestamp_ms: Option<i64>,
    pub(super) key: Option<String>,
    pub(super) key_encoding: Option<Encoding>,
    pub(super) key_size: Option<usize>,
    pub(super) value: Option<String>,
    pub(super) value_encoding: Option<Encoding>,
    pub(super) value_size: Option<usize>,
    pub(super) is_truncated: bool,
    pub(super) headers: Vec<MessageHeader>,
    /// Why `key` holds the bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key_error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) value_error: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Message {
    pub(super) partition: i32,
    pub(super) offset: i64,
    /// Null if the record has no timestamp.
    pub(super) timestamp_ms: Option<i64>,
    /// Whether the broker set the timestamp, instead of the producer.
    pub(super) is_log_append_time: bool,
    /// Null if the record has no key.
    pub(super) key: Option<Payload>,
    /// Null for a tombstone.
    pub(super) value: Option<Payload>,
    /// Present if a deserializer is chosen, or if `decode` applies to the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) decoded_key: Option<DecodedPayload>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) decoded_value: Option<DecodedPayload>,
    /// In order, with duplicates. Holds fewer than `header_count` if there are very many or large ones.
    pub(super) headers: Vec<MessageHeader>,
    pub(super) header_count: usize,
    /// The batch's codec: `none`, `gzip`, `snappy`, `lz4` or `zstd`.
    pub(super) compression: &'static str,
    pub(super) is_transactional: bool,
    /// Null unless the producer is idempotent.
    pub(super) producer_id: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct MessageHeader {
    pub(super) key: Payload,
    pub(super) value: Option<Payload>,
    /// Present with `decode`, if the header is known to be binary, like those of Spring's dead letters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) decoded_value: Option<String>,
}

/// A key or a value, as its deserializer read it. It has one of `json`, `text` and `error`.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct DecodedPayload {
    /// A number or a GUID, if the bytes name a schema.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) schema_id: Option<String>,
    /// For a schema, the JSON encoding of its format, unless `readable` applies.
    pub(super) json: Option<Payload>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) text: Option<Payload>,
    /// Why the bytes were not decoded.
    pub(super) error: Option<String>,
}

/// The bytes of a key, a value or a header.
#[derive(Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub(super) struct Payload {
    /// `text` if all the bytes are valid UTF-8, and otherwise `base64`.
    pub(super) encoding: Encoding,
    pub(super) data: String,
    /// The full size in bytes.
    pub(super) size: usize,
    /// Whether `data` holds only the start.
    pub(super) is_truncated: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum Encoding {
    #[default]
    Text,
    Base64,
}

/// `GET /v1/topics/{topic}/partitions/{partition}/messages/{offset}` returns one `Message`, truncated only
/// beyond 1 MiB. With `/value` or `/key` appended, it returns all the bytes of that part as a file.
#[derive(Deserialize, JsonSchema)]
pub(super) struct NamedMessage {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) offset: i64,
    /// Also finds a record of an open or aborted transaction.
    #[serde(default)]
    pub(super) uncommitted: bool,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct ReadMessage {
    #[serde(flatten)]
    pub(super) named: NamedMessage,
    #[serde(flatten)]
    pub(super) reading: Reading,
}

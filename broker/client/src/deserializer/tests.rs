//! Deserializes records that are built in memory.

use base64::prelude::{BASE64_STANDARD, Engine};
use cluster::groups::{CoordinatorRecord, KeyedRecord};
use cluster::machine::KeyValue;
use cluster::share_state::{ShareKey, ShareStateRecord};
use cluster::transactions::TransactionRecord;
use protocol::ids::Uuid;
use protocol::messages::group_metadata_value::MemberMetadata;
use protocol::messages::{GroupMetadataKey, GroupMetadataValue, OffsetCommitKey, OffsetCommitValue};
use protocol::records::batch::{BatchHeader, BatchView};
use protocol::records::builder::BatchBuilder;
use protocol::records::compression::Decompressor;
use protocol::records::record::Header;
use serde_json::{Value, json};

use super::*;

pub(crate) fn with_record<T>(
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: &[Header<'_>],
    read: impl FnOnce(&Record<'_>) -> T,
) -> T {
    let mut builder = BatchBuilder::new(BatchHeader::default());
    builder.append(0, key, value, headers).unwrap();
    let (bytes, mut decompressor) = (builder.build().unwrap(), Decompressor::new());
    let batch = BatchView::parse(&bytes).unwrap();
    read(&batch.records(&mut decompressor, usize::MAX).unwrap().next().unwrap().unwrap())
}

#[test]
fn bytes_are_read_as_chosen_or_refused_with_the_reason() {
    let uuid = "30313233-3435-3637-3839-616263646566";
    for (name, bytes, expected) in [
        ("text", "é".as_bytes(), Ok("é")),
        ("text", b"a\xff", Err("byte 1 is not valid UTF-8")),
        ("json", b" [1.10, 2]\n", Ok("[1.10, 2]")),
        ("json", b"{", Err("invalid JSON at line 1")),
        ("short", b"\xff\xfe", Ok("-2")),
        ("integer", b"\0\0\x01\0", Ok("256")),
        ("long", &i64::MAX.to_be_bytes(), Ok("9223372036854775807")),
        ("long", b"\0\0\0\x01", Err("expected 8 bytes, found 4")),
        ("float", &0.1_f32.to_be_bytes(), Ok("0.1")),
        ("double", &f64::NAN.to_be_bytes(), Ok("NaN")),
        ("uuid", b"0123456789abcdef", Ok(uuid)),
        ("uuid", uuid.as_bytes(), Ok(uuid)),
        ("uuid", b"1", Err("expected a UUID")),
        ("hex", b"\0\xfe", Ok("00fe")),
        ("registry", b"plain", Err("there is no schema ID")),
        ("registry", b"\0\0\0\0\x01", Err("the schema registry is off")),
        ("consumer_offsets", b"\0\x63", Err("a group record of unknown kind 99")),
    ] {
        let deserializer: Deserializer = name.parse().unwrap();
        let decode = |record: &Record<'_>| deserializer.decode("t", record, Part::Key, &mut |_| None);
        match (with_record(Some(bytes), None, &[], decode).unwrap().content, expected) {
            (Ok(content), Ok(expected)) => assert_eq!(content.as_str(), expected),
            (Err(why), Err(expected)) => assert!(why.starts_with(expected), "{why}"),
            (found, _) => panic!("{name}: {found:?}"),
        }
    }
}

#[test]
fn the_internal_topics_are_json() {
    let read = |topic, KeyValue { key, value }| -> [Value; 2] {
        with_record(Some(&key), value.as_deref(), &[], |record| {
            [Part::Key, Part::Value].map(|part| {
                match Deserializer::Auto.decode(topic, record, part, &mut |_| None) {
                    Some(decoding) => json::value(decoding.content.unwrap().as_str().as_bytes()).unwrap(),
                    None => Value::Null,
                }
            })
        })
    };
    let offsets = |record: CoordinatorRecord| read("__consumer_offsets", record.to_bytes().unwrap());
    let group = "a\"\\' {b: Some(é\u{301}\0\n\u{7f})}";
    let key = OffsetCommitKey { group: group.into(), topic: "t".into(), partition: 3 };
    let commit = OffsetCommitValue { offset: i64::MAX, topic_id: Uuid::ONE, ..Default::default() };
    let [key, value] = offsets(KeyedRecord::put(key, commit).into());
    assert_eq!(key, json!({"type": "OffsetCommitKey", "group": group, "topic": "t", "partition": 3}));
    assert_eq!([&value["offset"], &value["topic_id"]], [&json!(i64::MAX), &json!(Uuid::ONE.to_string())]);

    let member = MemberMetadata { assignment: b"\0\"a\xff"[..].into(), ..Default::default() };
    let state = GroupMetadataValue { leader: None, members: vec![member; 2], ..Default::default() };
    let [_, value] = offsets(KeyedRecord::put(GroupMetadataKey { group: "g".into() }, state).into());
    assert_eq!([&value["leader"], &value["members"][1]["assignment"]], [&Value::Null, &json!("002261ff")]);

    let transaction = TransactionRecord { id: "shop".into(), version: 0, value: Some(Default::default()) };
    let [key, value] = read(TRANSACTIONS_TOPIC, transaction.to_bytes().unwrap());
    assert_eq!([&key["transactional_id"], &value["transaction_partitions"]], [&json!("shop"), &json!([])]);
    let tombstone =
        ShareStateRecord::Tombstone(ShareKey { group: "g".into(), topic: Uuid::ONE, partition: 1 });
    let [key, value] = read(SHARE_STATE_TOPIC, tombstone.to_bytes().unwrap());
    assert_eq!([&key["group"], &value], [&json!("g"), &Value::Null]);
}

/// Each row has a deserializer, a key and a value in base64, and the JSON that 0.2.0 prints for them.
#[test]
fn every_internal_record_type_keeps_its_released_json() {
    for row in include_str!("internal/released.tsv").lines() {
        let [name, key, value, key_json, value_json] = Vec::from_iter(row.split('\t'))[..] else {
            panic!("expected five columns in {row}")
        };
        let deserializer: Deserializer = name.parse().unwrap();
        let [key, value] = [key, value].map(|it| BASE64_STANDARD.decode(it).unwrap());
        with_record(Some(&key), Some(&value), &[], |record| {
            for (part, expected) in [(Part::Key, key_json), (Part::Value, value_json)] {
                let decoding = deserializer.decode("t", record, part, &mut |_| None).unwrap();
                assert_eq!(decoding.content.unwrap().as_str(), expected);
            }
        });
    }
}

#[test]
fn only_known_binary_headers_are_decoded() {
    for (name, value, expected) in [
        ("kafka_dlt-original-partition", &7_i32.to_be_bytes()[..], Some("7")),
        ("kafka_dlt-original-offset", &300_i64.to_be_bytes(), Some("300")),
        ("kafka_dlt-original-offset", b"\x01", None),
        ("x-original-partition", b"1234", None),
        ("retry_topic-backoff-timestamp", &1_780_000_000_000_i64.to_be_bytes()[2..], Some("1780000000000")),
        ("__value_schema_id", b"\0\0\0\0\x09", Some("9")),
        ("other", &7_i32.to_be_bytes(), None),
    ] {
        assert_eq!(decode_header(name.as_bytes(), value).as_deref(), expected, "{name}");
    }
}

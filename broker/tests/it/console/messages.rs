//! The routes that read and produce messages.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use protocol::records::compression::Codec;
use serde_json::{Value, json};
use test_broker::http::Http;
use test_broker::test_records::{ByPartition, CODECS, TestRecord, assert_same, varied};
use test_broker::topics::{consume, create, produce};
use test_broker::transactional_producer::TransactionalProducer;
use test_support::polling::wait_until;
use test_support::wire::{Wire, batch_of};

use super::TIMEOUT;
use super::calls::{items, writable};

/// Follows the cursor to its end, and returns all messages.
pub(super) fn scan(api: &Http, topic: &str, query: &str) -> Vec<Value> {
    let (mut messages, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = api.json(&format!("/v1/topics/{topic}/messages?{query}{cursor}"));
        let is_open = |it: &Value| it["reason"] == "open_transaction";
        assert!(page["omissions"].as_array().into_iter().flatten().all(is_open), "{page}");
        messages.extend(page["items"].as_array().unwrap().iter().cloned());
        match page["cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return messages,
        }
    }
}

fn places(messages: &[Value]) -> Vec<(i64, i64)> {
    messages.iter().map(|it| (it["partition"].as_i64().unwrap(), it["offset"].as_i64().unwrap())).collect()
}

pub(super) fn offsets(messages: &[Value]) -> Vec<i64> {
    places(messages).into_iter().map(|(_, offset)| offset).collect()
}

fn bytes(payload: &Value) -> Option<Vec<u8>> {
    let data = payload["data"].as_str()?;
    let bytes = if payload["encoding"] == "text" { data.into() } else { STANDARD.decode(data).unwrap() };
    assert_eq!(payload["encoding"] == "text", str::from_utf8(&bytes).is_ok());
    assert_eq!(payload["size"], bytes.len());
    Some(bytes)
}

fn by_partition(messages: &[Value], partitions: usize) -> ByPartition {
    let mut all = vec![Vec::new(); partitions];
    for it in messages {
        let header =
            |it: &Value| (it["key"]["data"].as_str().unwrap().to_owned(), bytes(&it["value"]).unwrap());
        all[it["partition"].as_u64().unwrap() as usize].push(TestRecord {
            key: bytes(&it["key"]),
            value: bytes(&it["value"]),
            headers: it["headers"].as_array().unwrap().iter().map(header).collect(),
            timestamp_ms: it["timestamp_ms"].as_i64().unwrap(),
        });
    }
    all
}

pub(super) fn record(key: &str, value: impl Into<Vec<u8>>) -> TestRecord {
    TestRecord {
        key: Some(key.into()),
        value: Some(value.into()),
        headers: Vec::new(),
        timestamp_ms: 1_780_000_000_000,
    }
}

#[test]
#[ignore = "slow"]
fn every_record_is_returned_as_it_was_produced_in_time_order() {
    let (broker, api) = writable("console-browse", &[]);
    let records = varied(3, 60);
    for codec in CODECS {
        create(&broker, codec, 3, &[("retention.ms", "-1")]);
        produce(&broker, codec, codec, &records);
        let forward = scan(&api, codec, "from=oldest&limit=47");
        let mut backward = scan(&api, codec, "limit=47");
        backward.reverse();
        for messages in [&forward, &backward] {
            assert_same(&by_partition(messages, 3), &records);
            assert!(messages.is_sorted_by_key(|it| it["timestamp_ms"].as_i64()));
        }
        assert!(forward.iter().any(|it| it["compression"] == codec));
    }
    let time_ms = records[0][58].timestamp_ms - 1;
    for (query, expected) in [
        ("from=offset&offset=58&partitions=0,2", &[(0, 58), (2, 58), (0, 59), (2, 59)][..]),
        ("from=offset&offset=600", &[]),
        (&format!("from=time&time_ms={time_ms}&partitions=1"), &[(1, 58), (1, 59)]),
        (&format!("from=time&time_ms={}", time_ms + 1_000), &[]),
        ("key=key%2042", &[(0, 42), (1, 42), (2, 42)]),
        ("q=VALUE%2017%20of%20partition%202&value_bytes=1", &[(2, 17)]),
        ("q=VALUE%2017&match_case=true", &[]),
        ("q=key%2054&search_in=key&partitions=1", &[(1, 54)]),
        ("q=key%2054&search_in=value", &[]),
        ("q=%C3%9C&search_in=headers&from=offset&offset=59&partitions=0", &[(0, 59)]),
        ("q=trace&from=offset&offset=55&partitions=0", &[(0, 55), (0, 58)]),
    ] {
        assert_eq!(places(&scan(&api, "lz4", query)), expected, "{query}");
    }
    let first = api.json("/v1/topics/lz4/messages?limit=30");
    assert_eq!((&first["scanned_offsets"], &first["remaining_offsets"]), (&json!(30), &json!(150)));
    for (query, why) in [
        ("from=offset", "`offset` goes with"),
        ("limit=1001", "from 1 to 1000"),
        ("partitions=3", "partitions 0 to 2"),
        ("cursor=abc", "not valid"),
        ("key=%25&key_encoding=base64", "not base64"),
    ] {
        api.fails("GET", &format!("/v1/topics/lz4/messages?{query}"), &Value::Null, 400, why);
    }
    assert!(broker.client().groups().unwrap().is_empty(), "reading joins no group");
}

#[test]
fn a_tail_returns_each_new_message_once_also_from_new_partitions() {
    let (broker, api) = writable("console-tail", &[]);
    create(&broker, "t", 1, &[]);
    broker.stdout_of(&["produce", "t"], "old\n");
    let mut cursor = api.json("/v1/topics/t/messages?from=end")["cursor"].clone();
    assert_eq!(api.json("/v1/topics/t/messages")["tail_cursor"], cursor);
    let path = |cursor: &Value| format!("/v1/topics/t/messages?limit=2&cursor={}", cursor.as_str().unwrap());
    let mut poll = || {
        let page = api.json(&path(&cursor));
        cursor = page["cursor"].clone();
        places(page["items"].as_array().unwrap())
    };
    assert_eq!(poll(), []);
    broker.stdout_of(&["produce", "t"], "a\nb\nc\n");
    assert_eq!([poll(), poll(), poll()], [vec![(0, 1), (0, 2)], vec![(0, 3)], vec![]]);
    broker.client().create_partitions("t", 2, None, false).unwrap();
    broker.stdout_of(&["produce", "t", "-p", "1"], "d\n");
    assert_eq!([poll(), poll()], [vec![(1, 0)], vec![]]);

    api.ok("DELETE", "/v1/topics/t", &Value::Null);
    create(&broker, "t", 2, &[]);
    api.fails("GET", &path(&cursor), &Value::Null, 409, "created again");
}

#[test]
#[ignore = "slow"]
fn markers_are_hidden_and_so_are_open_and_aborted_transactions_by_default() {
    let (broker, api) = writable("console-transactions", &[]);
    create(&broker, "t", 1, &[]);
    let mut producer = TransactionalProducer::new(&broker, "writer");
    for outcome in ["committed", "aborted", "committed", "open"] {
        for _ in 0..2 {
            producer.send("t", 0, outcome);
        }
        match outcome {
            "committed" => producer.commit().unwrap(),
            "aborted" => producer.abort().unwrap(),
            _ => {}
        }
    }
    for limit in [1, 50] {
        assert_eq!(offsets(&scan(&api, "t", &format!("from=oldest&limit={limit}"))), [0, 1, 6, 7]);
        assert_eq!(offsets(&scan(&api, "t", &format!("limit={limit}"))), [7, 6, 1, 0]);
    }
    assert_eq!(offsets(&scan(&api, "t", "uncommitted=true")), [10, 9, 7, 6, 4, 3, 1, 0]);
    let unstable = |query| api.json(&format!("/v1/topics/t/messages{query}"))["unstable_offsets"].clone();
    assert_eq!(["", "?uncommitted=true"].map(unstable), [2, 0]);
    let hidden = "an open transaction hides the records of t [0] from offset 9";
    assert_eq!(api.get("/v1/topics/t/messages?format=csv").text().lines().count(), 5);
    let omissions = json!([{"reason": "open_transaction", "message": hidden}]);
    assert_eq!(api.json("/v1/topics/t/messages")["omissions"], omissions);
    assert_eq!(api.get("/v1/topics/t/messages?format=csv&uncommitted=true").text().lines().count(), 9);
    let states = scan(&api, "__transaction_state", "filter=key.transactional_id%3D%3D%27writer%27");
    assert!(states[0]["decoded_value"]["json"]["data"].as_str().unwrap().contains(r#""topic":"t""#));
    for offset in ["2", "2?uncommitted=true", "4", "9", "99", "-1"] {
        api.fails(
            "GET",
            &format!("/v1/topics/t/partitions/0/messages/{offset}"),
            &Value::Null,
            404,
            "no message",
        );
    }
    assert_eq!(api.json("/v1/topics/t/partitions/0/messages/4?uncommitted=true")["value"]["data"], "aborted");
}

#[test]
#[ignore = "slow"]
fn compacted_and_deleted_offsets_are_skipped() {
    let (broker, api) = writable("console-compacted", &["log.cleaner.backoff.ms=50"]);
    let settings = [("cleanup.policy", "compact"), ("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0")];
    create(&broker, "t", 1, &settings);
    let mut records = vec![record("first", "v")];
    records.extend(vec![record("repeated", "v"); 5_000]);
    produce(&broker, "t", "none", &vec![records]);
    let repeated = |query: &str| offsets(&scan(&api, "t", &format!("key=repeated&limit=1000&{query}")));
    wait_until(TIMEOUT, "the log is compacted", || {
        api.ok("POST", "/v1/topics/t/messages", &json!({"key": "roll", "value": "v"}));
        api.json("/v1/topics/t/messages?from=oldest&limit=2")["items"][1]["offset"] == 5_000
    });
    assert_eq!([repeated(""), repeated("from=offset&offset=17")], [[5_000], [5_000]]);
    assert!(offsets(&scan(&api, "t", "limit=1")).ends_with(&[5_000, 0]));
    api.fails("GET", "/v1/topics/t/partitions/0/messages/17", &Value::Null, 404, "no message");

    create(&broker, "retained", 1, &[]);
    broker.stdout_of(&["produce", "retained"], "a\nb\nc\nd\n");
    let cursor = api.json("/v1/topics/retained/messages?from=oldest&limit=1")["cursor"].clone();
    broker.client().delete_records(1, "retained", &[(0, 3)]).unwrap();
    let path = format!("/v1/topics/retained/messages?cursor={}", cursor.as_str().unwrap());
    api.fails("GET", &path, &Value::Null, 409, "were deleted before the scan reached them");
    let rest = api.json(&format!("{path}&partial=true"));
    assert_eq!((items(&rest, "offset"), &rest["cursor"]), (json!([3]), &Value::Null));
    assert_eq!(rest["omissions"][0]["reason"], "deleted");
}

#[test]
#[ignore = "slow"]
fn large_values_are_truncated_and_downloaded_whole_and_a_compression_bomb_is_skipped() {
    let (broker, api) = writable("console-large", &[]);
    create(&broker, "t", 1, &[("max.message.bytes", "20000000"), ("retention.ms", "-1")]);
    let large: Vec<u8> = (0..5_000_000_u32).map(|it| (it % 251) as u8).collect();
    let mut records = vec![record("large", large.clone())];
    records.extend(vec![record("medium", "m".repeat(200_000)); 30]);
    produce(&broker, "t", "none", &vec![records]);

    let value = api.json("/v1/topics/t/messages?from=oldest&value_bytes=3")["items"][0]["value"].clone();
    assert_eq!(value, json!({"encoding": "base64", "data": "AAEC", "size": 5_000_000, "is_truncated": true}));
    assert!(api.bytes("/v1/topics/t/partitions/0/messages/0/value") == large);
    assert_eq!(api.bytes("/v1/topics/t/partitions/0/messages/0/key"), b"large");
    let whole = "limit=1000&value_bytes=262144";
    assert!(api.bytes(&format!("/v1/topics/t/messages?{whole}")).len() < 3 << 20, "a response is bounded");
    assert_eq!(offsets(&scan(&api, "t", whole)), (0..31).rev().collect::<Vec<i64>>());

    let mut wire = Wire::connect(broker.address());
    for value in [vec![0; 40 << 20], b"no timestamp".to_vec()] {
        assert_eq!(wire.produce("t", 0, &batch_of(Codec::Zstd, &value)).error_code, 0);
    }
    api.fails("GET", "/v1/topics/t/messages?from=offset&offset=31", &Value::Null, 409, "partial=true");
    let page = api.json("/v1/topics/t/messages?from=offset&offset=31&partial=true");
    assert_eq!((items(&page, "offset"), items(&page, "timestamp_ms")), (json!([32]), json!([null])));
    assert!(page["warnings"][0].as_str().unwrap().starts_with("skipped offsets 31 to 31"), "{page}");
    api.fails(
        "GET",
        "/v1/topics/t/messages?from=offset&offset=31&format=csv",
        &Value::Null,
        409,
        "incomplete",
    );
    api.fails("GET", "/v1/topics/t/partitions/0/messages/31/value", &Value::Null, 503, "skipped");
}

#[test]
#[ignore = "slow"]
fn produced_messages_are_found_by_their_key_and_stay_text_in_csv() {
    let (broker, api) = writable("console-produce", &[]);
    create(&broker, "ours", 7, &[("retention.ms", "-1")]);
    let mut expected: ByPartition = vec![Vec::new(); 7];
    for key in (0..20).map(|it| format!("customer-{it}")) {
        let headers = json!([{"key": "h", "value": "/w==", "value_encoding": "base64"}]);
        let ours = api.ok("POST", "/v1/topics/ours/messages", &json!({"key": key, "headers": headers}));
        let found = places(&scan(&api, "ours", &format!("key={key}&key_partition=true")));
        assert_eq!(places(std::slice::from_ref(&ours)), found);
        let (headers, timestamp_ms) =
            (vec![("h".to_owned(), vec![255])], ours["timestamp_ms"].as_i64().unwrap());
        expected[found[0].0 as usize].push(TestRecord {
            key: Some(key.into()),
            value: None,
            headers,
            timestamp_ms,
        });
    }
    assert_same(&consume(&broker, "ours", expected.len()), &expected);
    api.fails("POST", "/v1/topics/ours/messages", &json!({"partition": 7}), 400, "partitions 0 to 6");
    api.fails(
        "POST",
        "/v1/topics/ours/messages",
        &json!({"value": "v".repeat(2 << 20)}),
        413,
        "cannot produce",
    );

    let formula = json!({"partition": 3, "value": "=1+\"1\"", "timestamp_ms": 1_000});
    let offset = api.ok("POST", "/v1/topics/ours/messages", &formula)["offset"].clone();
    assert_eq!(
        String::from_utf8(api.bytes("/v1/topics/ours/messages?partitions=3&limit=1&format=csv")).unwrap(),
        format!(
            "partition,offset,timestamp_ms,key,key_encoding,key_size,value,value_encoding,value_size,\
             is_truncated,headers\r\n3,{offset},1000,,,,PTErIjEi,base64,6,false,[]\r\n"
        )
    );
}

#[test]
#[ignore = "slow"]
fn a_topic_with_very_many_partitions_is_read_in_parts() {
    let (_broker, api) = writable("console-wide", &[]);
    api.ok("POST", "/v1/topics", &json!({"name": "t", "partitions": 1_030}));
    let mut first = Value::Null;
    wait_until(TIMEOUT, "the logs are open", || {
        first = api.get("/v1/topics/t/messages?from=end&partial=true").text().parse().unwrap();
        first["cursor"].is_string()
    });
    assert!(first["warnings"][0].as_str().unwrap().starts_with("only the first 1024 partitions"), "{first}");
    for partition in [1_023, 1_029] {
        api.ok("POST", "/v1/topics/t/messages", &json!({"partition": partition, "value": "v"}));
    }
    let tail =
        api.json(&format!("/v1/topics/t/messages?partial=true&cursor={}", first["cursor"].as_str().unwrap()));
    assert_eq!(items(&tail, "partition"), json!([1_023]));
    assert_eq!(places(&scan(&api, "t", "partitions=1000-1029&from=oldest")), [(1_023, 0), (1_029, 0)]);
    for query in ["q=v", "from=oldest&limit=1", "from=time&time_ms=0&partitions=1-1029"] {
        assert_eq!(places(&scan(&api, "t", query)), [(1_023, 0), (1_029, 0)], "{query}");
    }
    assert_eq!(places(&scan(&api, "t", "from=offset&offset=1")), []);
    assert_eq!(api.json("/v1/topics/t/messages")["remaining_partitions"], 6);
    assert_eq!(api.get("/v1/topics/t/messages?format=csv").text().lines().count(), 3);
    api.fails("GET", "/v1/topics/t/messages?format=csv&limit=1", &Value::Null, 409, "6 partitions");
}

#[test]
fn a_throttled_search_keeps_its_cursor_and_continues() {
    let (broker, api) = writable("console-throttled", &[]);
    broker.stdout_of(&["produce", "t"], &("v".repeat(500_000) + "\n"));
    let quota = |value: u64| {
        let quota = json!({"client_id": "millstream-console", "name": "consumer_byte_rate", "value": value});
        api.ok("POST", "/v1/quotas", &quota);
    };
    quota(1_024);
    let mut page = Value::Null;
    wait_until(TIMEOUT, "the quota is exceeded", || {
        page = api.json("/v1/topics/t/messages?q=v");
        items(&page, "offset") != json!([0])
    });
    assert_eq!((&page["omissions"][0]["reason"], &page["remaining_offsets"]), (&json!("quota"), &json!(1)));
    assert!(page["retry_after_ms"].as_u64() > Some(0), "{page}");
    let next = format!("/v1/topics/t/messages?q=v&cursor={}", page["cursor"].as_str().unwrap());
    assert_eq!(api.json(&next)["cursor"], page["cursor"]);
    api.fails("GET", "/v1/topics/t/messages?format=csv", &Value::Null, 409, "throttles");
    api.fails("GET", "/v1/topics/t/partitions/0/messages/0", &Value::Null, 429, "throttles");
    quota(1 << 30);
    wait_until(TIMEOUT, "the search continues", || items(&api.json(&next), "offset") == json!([0]));
}

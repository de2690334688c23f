//! Deserializers, filters and CSV files, in `/v1` and in `consume`, which must agree.

use serde_json::{Value, json};
use test_broker::commands::fails;
use test_broker::http::{Http, escape};
use test_broker::server::Server;
use test_broker::test_records::TestRecord;
use test_broker::topics::{create, produce};

use super::calls::{items, writable};
use super::messages::{offsets, record, scan};

const PAYMENT: &str = r#"{"type": "record", "name": "Payment", "fields": [
    {"name": "total",
     "type": ["null", {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}]},
    {"name": "day", "type": {"type": "int", "logicalType": "date"}}]}"#;

#[test]
#[ignore = "slow"]
fn records_are_deserialized_filtered_and_exported() {
    let (broker, api) =
        writable("console-reading", &["schema_registry=true", "offsets.topic.num.partitions=1"]);
    broker.stdout_of(&["schema", "register", "payments-value", "-"], PAYMENT);
    escaped_text_is_found(&broker, &api);
    long_keys_are_read_and_exported(&broker, &api);
    files_suit_spreadsheets(&broker, &api);
    logical_types_are_values_on_request(&broker, &api);
    what_a_filter_cannot_test_is_an_omission(&broker, &api);
}

#[test]
#[ignore = "slow"]
fn filters_take_declared_names_and_shown_times_and_report_absent_fields() {
    let (broker, api) = writable("console-filters", &["schema_registry=true"]);
    let schema = r#"syntax = "proto3"; message Order { string order_id = 1; string at = 2; }"#;
    broker.stdout_of(&["schema", "register", "orders-value", "-", "--type", "protobuf"], schema);
    let order = r#"{"orderId":"A1","at":"2026-01-02T09:30:00Z"}"#;
    broker.stdout_of(&["produce", "orders", "--schema", "latest"], &format!("{order}\n{{}}\n"));
    let outcome = |filter| {
        let run = broker.run(&["consume", "orders", "-e", "-f", "%o", "--filter", filter], b"");
        let page = api.json(&format!("/v1/topics/orders/messages?filter={}", escape(filter)));
        json!([run.code, run.out, run.err, items(&page, "offset"), page["filter_fields"]])
    };
    let error = "millstream: incomplete: no record has the filter's field value.id; correct it, or add \
                 --allow-absent-fields\n";
    assert_eq!(
        ["value.order_id == 'A1'", "value.at == '2026-01-02 09:30'", "value.id == 'A1'"].map(outcome),
        [
            json!([0, "0", "", [0], {"value.order_id": true}]),
            json!([0, "0", "", [0], {"value.at": true}]),
            json!([1, "", error, [], {"value.id": false}]),
        ]
    );
    let since = ["consume", "orders", "-e", "-f", "%o", "--filter", "timestamp > '2020-01-02 09:00'"];
    assert_eq!(broker.stdout_of(&since, ""), "01");
}

fn escaped_text_is_found(broker: &Server, api: &Http) {
    let values =
        [r#"{"a": "M\u00fcller \ud83d\ude00"}"#, r#"{"a": "{\"b\": \"M\\u00FCller\"}"}"#, r"a\/b \u12 \"];
    broker.stdout_of(&["produce", "names"], &(values.join("\n") + "\n"));
    for (text, expected) in [("MÜLLER", &[1, 0][..]), ("😀", &[0]), (r"a/b \u12 \", &[2]), (r"\ud83d", &[0])]
    {
        assert_eq!(offsets(&scan(api, "names", &format!("q={}", escape(text)))), expected, "{text}");
    }
}

fn long_keys_are_read_and_exported(broker: &Server, api: &Http) {
    create(broker, "ids", 1, &[("retention.ms", "-1")]);
    // Each resembles another schema ID.
    let keyed = |it: i64| TestRecord { key: Some((it << 32).to_be_bytes().into()), ..record("", "paid") };
    let mut records: Vec<TestRecord> = (1..=100).map(keyed).collect();
    let headers = vec![("kafka_dlt-original-offset".to_owned(), 300_i64.to_be_bytes().into())];
    records.push(TestRecord { headers, ..record("abc", "paid") });
    produce(broker, "ids", "none", &vec![records]);
    let csv = |query| {
        String::from_utf8(api.bytes(&format!("/v1/topics/ids/messages?format=csv&limit=200&{query}")))
            .unwrap()
    };
    assert_eq!((csv("decode=true").matches("paid").count(), csv("decode=true").contains('\0')), (101, false));
    assert!(
        [",4294967296,", "expected 8 bytes, found 3"]
            .iter()
            .all(|it| csv("key_deserializer=long").contains(it))
    );
    assert_eq!(offsets(&scan(api, "ids", "decode=true&q=300")), [100]);
    assert_eq!(offsets(&scan(api, "ids", "key_deserializer=long&key=8589934592")), [1]);
    let last = api.json("/v1/topics/ids/partitions/0/messages/100?key_deserializer=long");
    assert_eq!([&last["key"]["data"], &last["headers"][0]["decoded_value"]], ["abc", "300"]);
    assert_eq!(last["decoded_key"], json!({"json": null, "error": "expected 8 bytes, found 3"}));

    let printed =
        broker.run(&["consume", "ids", "-eo", "99", "-f", "%k ", "--key-deserializer", "long"], b"");
    fails(&printed, 1, "offset 100 of ids-0: expected 8 bytes, found 3");
    assert_eq!(printed.out, "429496729600 abc ");
}

fn files_suit_spreadsheets(broker: &Server, api: &Http) {
    broker.stdout_of(&["produce", "amounts"], "-12.5\n-1+2\n");
    let text = |path| String::from_utf8(api.bytes(path)).unwrap();
    let csv = text("/v1/topics/amounts/messages?format=csv");
    assert!(
        csv.starts_with("partition,") && csv.contains(",-12.5,text,") && csv.contains(",LTErMg==,base64,"),
        "{csv}"
    );
    for (full, empty) in [
        (csv, "/v1/topics/amounts/messages?format=csv&q=absent"),
        (text("/v1/topics?format=csv"), "/v1/topics?format=csv&q=absent"),
    ] {
        assert_eq!(text(empty), full.split_inclusive('\n').next().unwrap());
    }
}

fn logical_types_are_values_on_request(broker: &Server, api: &Http) {
    let standard = [r#"{"total":{"bytes":"\u0004Ò"},"day":1}"#, r#"{"total":null,"day":0}"#];
    broker.stdout_of(&["produce", "payments", "--schema", "latest"], &(standard.join("\n") + "\n"));
    let (filter, readable) =
        ("value.total > 12.33 and value.day == '1970-01-02'", r#"{"total":12.34,"day":"1970-01-02"}"#);
    for (query, expected) in
        [("decode=true&from=oldest", standard[0]), (&format!("filter={}", escape(filter)), readable)]
    {
        assert_eq!(scan(api, "payments", query)[0]["decoded_value"]["json"]["data"], expected);
    }
    for (flag, expected) in [("--decode", standard[0]), ("--readable", readable)] {
        assert_eq!(
            broker.stdout_of(&["consume", "payments", "-e", flag, "--filter", filter], "").trim_end(),
            expected
        );
    }
}

fn what_a_filter_cannot_test_is_an_omission(broker: &Server, api: &Http) {
    broker.stdout_of(&["produce", "orders"], "{\"n\":1}\n{\"n\":5}\n{\"n\":6}\nplain\n{\"n\":2}\n");
    let path = |more| format!("/v1/topics/orders/messages?from=oldest&filter=value.n%3E4{more}");
    api.fails("GET", &path(""), &Value::Null, 409, "cannot test offset 3 of partition 0");
    let page = api.json(&path("&partial=true"));
    assert_eq!(
        (items(&page, "offset"), &page["omissions"][0]["reason"]),
        (json!([1, 2]), &json!("unreadable"))
    );
    api.fails("GET", &path("&format=csv"), &Value::Null, 409, "cannot test offset 3 of partition 0");
    assert_eq!(api.json(&path("&limit=1"))["omissions"], json!([]), "the page ends before that record");
    api.fails("GET", &path("%20or"), &Value::Null, 400, "at character 13");

    let consume = |more: &[&str]| {
        broker.run(&[&["consume", "orders", "-e", "--filter", "value.n > 4"], more].concat(), b"")
    };
    let (first, rest) = (consume(&["-g", "g", "-n", "1"]), consume(&["-g", "g"]));
    assert_eq!((first.code, first.out.as_str(), rest.out.as_str()), (0, "{\"n\":5}\n", "{\"n\":6}\n"));
    // The group stays before the record that cannot be tested.
    [rest, consume(&["-g", "g"])].iter().for_each(|it| fails(it, 1, "cannot test offset 3 of orders-0"));
    fails(&consume(&[]), 1, "incomplete: the filter could not test 1 record");
    fails(&consume(&["--skip-undecodable"]), 0, "cannot test offset 3 of orders-0");
    fails(&consume(&["--share", "workers"]), 2, "--filter");
    let committed = [
        "consume",
        "__consumer_offsets",
        "-e",
        "--decode",
        "--filter",
        "key.topic == 'orders' and value.offset == 3",
    ];
    assert!(broker.stdout_of(&committed, "").starts_with(r#"{"type":"OffsetCommitValue","offset":3,"#));
}

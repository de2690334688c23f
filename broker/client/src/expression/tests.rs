//! Tests expressions on records that are built in memory.

use protocol::records::record::Header;
use schema::{Cancellation, Format, Notation, Origin, Schema};

use super::*;
use crate::deserializer::tests::with_record;

const ORDER: &[u8] = br#"{"order": {"total": 100.10, "id": 9007199254740993, "big": "18446744073709551615"},
    "tags": ["a", 2, {"x": null}], "a b": true, "name": "M\u00fcller", "at": "2026-03-01T00:00:00.000Z"}"#;

fn test(text: &str, key: &[u8], value: Option<&[u8]>) -> Result<bool, String> {
    let header = |key: &'static str, value: &'static [u8]| Header { key: key.as_bytes(), value: Some(value) };
    let headers = [
        header("source", b"old"),
        header("source", b"web-x"),
        header("kafka_dlt-original-partition", b"\0\0\0\x07"),
        header("raw", b"\xff"),
    ];
    let mut expression = Expression::parse(text)?;
    with_record(Some(key), value, &headers, |record| {
        expression.test(&Candidate { partition: 2, offset: 17, timestamp: 1_000, record }, &mut |_, _| None)
    })
}

#[test]
fn fields_are_compared_exactly() {
    let matching = [
        r#"value.order.total > 100 and (key == "42" or not headers.source contains "x")"#,
        "value.order.total == 1.001e2 and value.order.total < 100.10000000000000000001",
        "value.order.id > 9007199254740992 and value.order.big > 18446744073709551614",
        r#"value.tags[1] == 2 and value["a b"] == true and value.'a b' != false"#,
        "value.tags[2].x == null and value.tags[3] == missing and value.name.x == missing",
        r#"value.tags contains "a" and value.tags contains 2.0 and value.name contains "\u00fc""#,
        "value.name == 'Müller' and value.at >= '2026-03' and value.order contains 'total'",
        "value.at == '2026-03-01T00:00:00Z' and value.at > '2026-03-01T00:30:00+01:00' and value.at == 1772323200000",
        "key == 42 and key > 9 and key < '9' and value.absent != 1",
        "partition == 2 AND offset <= 17 and timestamp > -1 and value.tags[1] == partition",
        "headers.source == 'web-x' and headers.kafka_dlt-original-partition == 7 and headers.none == missing",
        "offset == 17 or offset == 1 and offset == 2",
    ];
    for text in matching {
        assert_eq!(test(text, b"42", Some(ORDER)), Ok(true), "{text}");
        assert_eq!(test(&format!("not ({text})"), b"42", Some(ORDER)), Ok(false), "{text}");
    }
    for text in [
        "value.name > 1",
        "value.absent < 1",
        "value.absent != null",
        "value.tags[2].x == missing",
        "not offset == 1 and offset == 2",
    ] {
        assert_eq!(test(text, b"42", Some(ORDER)), Ok(false), "{text}");
    }
    assert_eq!(test("value == null and value.a == missing", b"", None), Ok(true));
}

#[test]
fn times_are_compared_as_they_are_shown() {
    let value =
        br#"{"utc": "2020-01-02T09:00:00.000001Z", "zoned": "2020-01-02T10:00:00+01:00", "word": "now",
        "local": "2020-01-02T09:00:00.000", "ms": 1577955600000, "old": "1960-01-01T00:00:00Z"}"#;
    for text in [
        "value.utc > '2020-01-02 09:00:00' and value.utc < '2020-01-02 09:00:00.000002'",
        "value.zoned == '2020-01-02 10:00' and value.zoned == '2020-01-02 09:00 UTC'",
        "value.local == '2020-01-02 09:00' and value.local == '2020-01-02T09:00:00Z'",
        "value.ms == '2020-01-02 09:00' and value.ms == '2020-01-02 04:00 -0500' and value.ms > '2020-01-02'",
        "value.old < '1960-01-01 00:01' and value.old > '1960-01-01' and value.old != '1960-01-01'",
        "value.utc < '10m ago' and '1h ago' > value.ms and value.word == 'now' and value.word > '10m ago'",
        "timestamp == '1970-01-01 01:00:01+01:00' and timestamp < '10m ago'",
    ] {
        assert_eq!(test(text, b"", Some(value)), Ok(true), "{text}");
    }
}

#[test]
fn a_field_is_absent_until_any_record_has_it() {
    let text = "offset < 0 and value.a == 1 and value.a == value['b'] and headers.h == key";
    let mut expression = Expression::parse(text).unwrap();
    for (value, expected) in [
        (None, "headers.h"),
        (Some("plain"), "headers.h"),
        (Some("{}"), "value.a value['b'] headers.h"),
        (Some(r#"{"a": null}"#), "value['b'] headers.h"),
        (Some(r#"{"b": 1}"#), "headers.h"),
    ] {
        with_record(None, value.map(str::as_bytes), &[], |record| {
            let candidate = Candidate { partition: 0, offset: 0, timestamp: 0, record };
            assert_eq!(expression.test(&candidate, &mut |_, _| None), Ok(false));
        });
        let absent = expression.field_presence().filter(|(_, is_present)| !is_present);
        assert_eq!(Vec::from_iter(absent.map(|(name, _)| name)).join(" "), expected, "{value:?}");
    }
}

fn check_typed(format: Format, text: &str, json: &str, filters: &[&str]) {
    let source = schema::Source { format, text, dependencies: &[], origin: Origin::New };
    let (schema, mut payload) = (Schema::parse(&source).unwrap(), Vec::new());
    schema.encode(&[0], json, &mut payload).unwrap();
    let shown = schema.decode_as(Notation::Readable, &[0], &payload, &Cancellation::never()).unwrap();
    let mut decode = |_: &Record<'_>, _| {
        let content = Ok(Content::Json(shown.clone()));
        Some(Decoding { schema_id: None, content, navigator: schema.navigator(&[0], &payload) })
    };
    with_record(None, Some(&payload), &[], |record| {
        let candidate = Candidate { partition: 0, offset: 0, timestamp: 0, record };
        for filter in [filters, &[&format!("value == '{shown}'")]].concat() {
            let tested = Expression::parse(filter).unwrap().test(&candidate, &mut decode);
            assert_eq!(tested, Ok(true), "{filter} on {shown}");
        }
    });
}

#[test]
fn a_protobuf_field_has_both_of_its_names() {
    let schema = r#"syntax = "proto3"; import "google/protobuf/any.proto";
        message Order {
            string order_id = 1 [json_name = "ID"];
            repeated Line all_lines = 2;
            map<string, Line> by_sku = 3;
            google.protobuf.Any extra = 4;
        }
        message Line { int64 unit_price = 1; }"#;
    let json = r#"{"ID": "A1", "allLines": [{"unitPrice": 1}], "bySku": {"unitPrice": {"unitPrice": 2}},
        "extra": {"@type": "type.googleapis.com/Line", "unitPrice": 3}}"#;
    let filters = [
        "value.order_id == 'A1' and value.ID == 'A1' and value.orderId == missing",
        "value.all_lines[0].unitPrice == 1 and value.allLines[0].unit_price == 1",
        "value.by_sku.unitPrice.unit_price == 2 and value.by_sku.unit_price == missing",
        "value.extra.unit_price == 3",
    ];
    check_typed(Format::Protobuf, schema, json, &filters);
}

#[test]
fn the_label_of_an_avro_union_is_optional() {
    let schema = r#"{"type": "array", "items": ["int", "long",
        {"type": "record", "name": "A", "fields": [{"name": "id", "type": "int"}]},
        {"type": "record", "name": "B", "fields": [{"name": "id", "type": "int"}]}]}"#;
    let filters = [
        "value[0] == 5 and value contains 5 and value[1].id == 7",
        "value[0]['@long'] == 5 and value[1]['@B'].id == 7 and value[1]['@A'] == missing",
    ];
    check_typed(Format::Avro, schema, r#"[{"long": 5}, {"B": {"id": 7}}]"#, &filters);
}

#[test]
fn a_key_that_names_no_branch_is_not_a_label() {
    let schema = r#"{"type": "map", "values": ["null", "string"]}"#;
    check_typed(Format::Avro, schema, r#"{"@id": "x"}"#, &["value contains '@id' and value != 'x'"]);
}

#[test]
fn json_has_neither_labels_nor_second_names() {
    check_typed(Format::Json, "{}", r#"{"aB": {"@long": 5}}"#, &["value.aB != 5 and value.a_b == missing"]);
}

#[test]
fn no_comparison_starts_after_the_deadline() {
    let (mut expression, calls) =
        (Expression::parse("offset == 1 or offset == 2").unwrap(), std::cell::Cell::new(0));
    let tested = with_record(None, None, &[], |record| {
        let candidate = Candidate { partition: 0, offset: 2, timestamp: 0, record };
        expression.test_until(&candidate, &mut |_, _| None, &|| calls.replace(1) > 0)
    });
    assert_eq!(tested, Err("the time is up".to_owned()));
}

#[test]
fn numbers_are_ordered_by_their_digits() {
    let ascending =
        "-1e400 -10 -9.5 -0.01 0 1e-400 0.0999 0.1 1 1.01 9 10 10.5 100 9223372036854775807 1e400";
    let numbers = Vec::from_iter(ascending.split(' ').map(|it| Number::parse(it).unwrap()).enumerate());
    for ((i, left), (j, right)) in numbers.iter().flat_map(|a| numbers.iter().map(move |b| (a, b))) {
        assert_eq!(left.compare(right), i.cmp(j), "{i} {j}");
    }
    for (left, right) in [("-0.0", "0e5"), ("0.050", "5E-2"), ("007", "7.0"), ("100", "1e+2")] {
        assert!(Number::parse(left).unwrap().compare(&Number::parse(right).unwrap()).is_eq(), "{left}");
    }
}

#[test]
fn what_cannot_be_decoded_is_an_error_unless_the_result_is_known_without_it() {
    for (text, expected) in [
        ("value.total > 1", Err("cannot decode the value: invalid JSON")),
        ("not value.total == missing or offset == 1", Err("cannot decode the value")),
        ("key == 5", Err("cannot decode the key: it is binary")),
        ("headers.raw != 'a'", Err("the header raw is binary")),
        ("value.total > 1 and partition == 0", Ok(false)),
        ("value.total > 1 or value == 'plain'", Ok(true)),
        ("key != null and headers.raw != missing", Ok(true)),
    ] {
        match (test(text, &5_i64.to_be_bytes(), Some(b"plain")), expected) {
            (Err(why), Err(start)) => assert!(why.starts_with(start), "{why}"),
            (found, expected) => assert_eq!(found, expected.map_err(str::to_owned), "{text}"),
        }
    }
}

#[test]
fn a_field_is_checked_for_typos_unless_its_absence_is_selected() {
    for (text, checked) in [
        ("value.a == missing", 0),
        ("value.a != missing", 1),
        ("not value.a == missing", 1),
        ("not (value.a != missing) and value.b == missing", 0),
    ] {
        assert_eq!(Expression::parse(text).unwrap().syntax.fields.len(), checked, "{text}");
    }
}

#[test]
fn errors_name_their_position() {
    for (text, start) in [
        ("", "at character 1: expected key, value"),
        ("value.é = 1", "at character 9: expected =="),
        ("key == a", "at character 8: expected key"),
        ("key == 'a", "at character 8: the quote is not closed"),
        ("key == 1x", "at character 8: invalid number"),
        ("(key == 1", "at character 10: expected `and`, `or` or `)`"),
        ("key == 1 key", "at character 10: expected `and`, `or` or the end"),
        ("value[-1] == 1", "at character 7: expected an index"),
        ("headers == 1", "at character 1: expected one name"),
        ("timestamp > '2026-01-01'", "at character 13: write a time with an offset"),
        ("'soon' > timestamp", "at character 1: expected a time"),
        ("timestamp > '2026'", "at character 13: partition, offset and timestamp"),
        ("offset > 'now'", "at character 10: partition, offset and timestamp"),
        ("value contains key", "at character 16: `contains` takes"),
        (&"(".repeat(2_000), "at character 34: nested more than 32"),
        (&"not ".repeat(600), "an expression has at most 2048 bytes"),
    ] {
        let error = Expression::parse(text).unwrap_err();
        assert!(error.starts_with(start), "{text}: {error}");
    }
}

#[test]
fn no_edit_of_one_character_makes_the_parser_panic() {
    let sample = r#"not (value."é"[0].b >= -1.5e3 or headers['x'] contains "\"") and key != null"#;
    for (index, old) in sample.char_indices() {
        for new in "\"'\\.[]()-e0 é".split("") {
            let _ =
                test(&[&sample[..index], new, &sample[index + old.len_utf8()..]].concat(), b"", Some(ORDER));
        }
        let _ = Expression::parse(&sample[..index]);
    }
}

//! Tests expressions on records that are built in memory.

use protocol::records::record::Header;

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
    let expression = Expression::parse(text)?;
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
fn no_comparison_starts_after_the_deadline() {
    let (expression, calls) =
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
        ("timestamp > '2026-01-01'", "at character 13: partition, offset and timestamp"),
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

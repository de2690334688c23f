//! The binary and JSON encodings.

use schema::{Cancellation, Notation};
use serde_json::json;

use super::{encode, parse, record, with_default};

#[test]
fn values_have_the_encodings_of_the_specification() {
    for (schema, json, bytes) in [
        (json!("int"), "-2147483648", &b"\xff\xff\xff\xff\x0f"[..]),
        (json!("long"), "9223372036854775807", b"\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01"),
        (json!("float"), "0.1", b"\xcd\xcc\xcc\x3d"),
        (json!("double"), r#""-Infinity""#, b"\0\0\0\0\0\0\xf0\xff"),
        (record("R", &[json!("bytes")]), r#"{"f0":"\u0000ÿ"}"#, b"\x04\0\xff"),
        (record("R", &[json!("long"), json!("string")]), r#"{"f0":27,"f1":"foo"}"#, b"\x36\x06foo"),
        (json!({"type": "array", "items": "long"}), "[3,27]", b"\x04\x06\x36\0"),
        (json!({"type": "map", "values": "boolean"}), r#"{"é":true}"#, b"\x02\x04\xc3\xa9\x01\0"),
        (json!(["null", record("a.R", &[])]), r#"{"a.R":{}}"#, b"\x02"),
        (json!(["int", "null"]), "null", b"\x02"),
    ] {
        let schema = parse(&schema);
        assert_eq!(encode(&schema, json).unwrap(), bytes, "{json}");
        assert_eq!(schema.decode(&[], bytes).unwrap(), json);
    }
    let array = parse(&json!({"type": "array", "items": "int"}));
    assert_eq!(array.decode(&[], &[3, 4, 2, 4, 2, 6, 0]).unwrap(), "[1,2,3]");
}

#[test]
fn top_level_bytes_have_no_length() {
    let schema = parse(&json!("bytes"));
    assert_eq!(encode(&schema, r#""aÿ""#).unwrap(), b"a\xff");
    assert_eq!(schema.decode(&[], b"a\xff").unwrap(), r#""aÿ""#);
    assert!(schema.validate(&[], b"").is_ok());
    assert!(encode(&schema, r#""€""#).is_err());
}

#[test]
fn every_byte_of_a_string_is_checked_and_none_after_it() {
    let schema = parse(&record("R", &[json!("string"), json!("bytes")]));
    for (length, after) in (0..200).flat_map(|length| [(length, 0), (length, 63), (length, 300)]) {
        let value = json!({"f0": "a".repeat(length), "f1": "ÿ".repeat(after)});
        let bytes = encode(&schema, &value.to_string()).unwrap();
        assert!(schema.validate(&[], &bytes).is_ok(), "{length} {after}");
        for at in (0..bytes.len()).filter(|at| bytes[*at] == b'a') {
            let mut corrupt = bytes.clone();
            corrupt[at] = 0x80;
            assert!(schema.validate(&[], &corrupt).is_err(), "{length} {after} {at}");
        }
    }
}

#[test]
fn defaults_and_labels_may_be_left_out() {
    let map = json!({"type": "map", "values": "int"});
    for (schema, json, full) in [
        (json!(["null", "string", "int"]), "1", r#"{"int":1}"#),
        (json!(["int", "double"]), "1.5", r#"{"double":1.5}"#),
        (json!([record("A", &[]), record("B", &[json!("int")])]), r#"{"f0":1}"#, r#"{"B":{"f0":1}}"#),
        (with_default(json!(["long", "int"]), json!(1)), "{}", r#"{"d":{"long":1}}"#),
        (with_default(json!([map, "int"]), json!({"int": 1})), "{}", r#"{"d":{"map":{"int":1}}}"#),
    ] {
        let schema = parse(&schema);
        assert_eq!(schema.decode(&[], &encode(&schema, json).unwrap()).unwrap(), full);
    }
}

#[test]
fn invalid_json_values_name_the_field() {
    let optional = json!(["null", record("Line", &[json!("int")])]);
    for (items, json, expected) in [
        (&json!("int"), "2147483648", ": expected int, found 2147483648"),
        (&json!("long"), "1.5", ": expected long"),
        (&json!("float"), "1e39", ": expected float"),
        (&json!("bytes"), r#""€""#, ": expected bytes"),
        (&json!(["int", "long"]), "1", ": it could be int or long"),
        (&json!(["int", "long"]), "null", ": expected one of [int, long]"),
        (&optional, "{}", ".f0: it is missing"),
        (&optional, r#"{"f0":1,"typo":2}"#, ".typo: it is not in the schema"),
    ] {
        let schema = parse(&record("R", &[json!({"type": "array", "items": items})]));
        let error = encode(&schema, &format!(r#"{{"f0":[{json}]}}"#)).unwrap_err();
        assert!(error.starts_with(&format!("field f0[0]{expected}")), "{error}");
    }
}

#[test]
fn invalid_payloads_name_the_field() {
    let array = json!({"type": "array", "items": record("Line", &[json!("boolean")])});
    for (field_type, bytes, expected) in [
        (json!("int"), &b"\xff\xff\xff\xff\x10"[..], "field f0: an integer exceeds 32 bits"),
        (json!("long"), &[0x80; 11], "field f0: an integer exceeds 64 bits"),
        (json!("string"), b"\x02\xff", "field f0: a string is not valid UTF-8"),
        (json!("bytes"), b"\x01", "field f0: a length is negative"),
        (json!(["null"]), b"\x01", "field f0: there is no union branch -1"),
        (
            json!({"type": "enum", "name": "E", "symbols": ["A"]}),
            b"\x02",
            "field f0: there is no enum symbol 1",
        ),
        (json!({"type": "map", "values": "int"}), b"\x02\x02k", "field f0[\"k\"]: the payload ends"),
        (array.clone(), &[2, 0, 4, 1, 2, 0], "field f0[2].f0: a boolean"),
        (array, &[1, 4, 0, 0], "field f0: a block's size"),
        (json!("int"), &[0, 0], "the value ends after 1 of 2 bytes"),
    ] {
        let error = parse(&record("R", &[field_type])).validate(&[], bytes).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn logical_types_restrict_their_values() {
    let bytes = |bytes: &[u8]| [&[2 * bytes.len() as u8], bytes].concat();
    let decimal = |precision: u32| json!({"type": "bytes", "logicalType": "decimal", "precision": precision});
    let time = json!({"type": "int", "logicalType": "time-millis"});
    let uuid = json!({"type": "string", "logicalType": "uuid"});
    let fixed = json!({"type": "fixed", "name": "F", "size": 2, "logicalType": "decimal", "precision": 4});
    for (kind, valid, invalid) in [
        (uuid, bytes(b"123e4567-e89b-12d3-A456-426614174000"), bytes(b"n/a")),
        (decimal(2), bytes(&[0xff, 0x9d]), bytes(&[])),
        (decimal(2), bytes(&[0, 0, 99]), bytes(&[0x9c])),
        (decimal(38), bytes(&(1 - 10_i128.pow(38)).to_be_bytes()), bytes(&10_i128.pow(38).to_be_bytes())),
        (decimal(64), bytes(&[1; 27]), bytes(&[1; 28])),
        (fixed, 9999_i16.to_be_bytes().into(), 10_000_i16.to_be_bytes().into()),
        // 86,399,999 and 86,400,000.
        (time, vec![0xfe, 0xef, 0xb2, 0x52], vec![0x80, 0xf0, 0xb2, 0x52]),
    ] {
        let schema = parse(&record("R", std::slice::from_ref(&kind)));
        assert_eq!(schema.validate(&[], &valid), Ok(()), "{kind}");
        assert!(schema.validate(&[], &invalid).is_err(), "{kind}");
        assert!(schema.decode(&[], &invalid).is_ok(), "a stored record stays readable: {kind}");
    }
    let ignored = json!({"type": "bytes", "logicalType": "decimal", "precision": 2, "scale": 3});
    assert_eq!(parse(&record("R", &[ignored])).validate(&[], &bytes(&[])), Ok(()));
}

#[test]
fn the_readable_notation_has_logical_values_and_no_labels() {
    let logical = |kind, name| json!({"type": kind, "logicalType": name});
    let decimal = |scale| json!({"type": "bytes", "logicalType": "decimal", "precision": 50, "scale": scale});
    let uuid = json!({"type": "fixed", "name": "U", "size": 16, "logicalType": "uuid"});
    let least = format!(r#""\u0080{}""#, r"\u0000".repeat(16));
    for (schema, standard, readable) in [
        (decimal(2), r#""\u0004Ò""#, "12.34"),
        (record("R", &[decimal(3)]), r#"{"f0":"ÿ\u0000"}"#, r#"{"f0":-0.256}"#),
        (decimal(0), r#""\u0000""#, "0"),
        (decimal(1), &least, "-4355614296588012332331194975126633106636.8"),
        (logical("int", "date"), "19782", r#""2024-02-29""#),
        (logical("int", "date"), "2147483647", "2147483647"),
        (logical("int", "time-millis"), "3723004", r#""01:02:03.004""#),
        (logical("long", "timestamp-micros"), "-1", r#""1969-12-31T23:59:59.999999Z""#),
        (logical("long", "timestamp-millis"), "-9223372036854775808", "-9223372036854775808"),
        (
            logical("long", "local-timestamp-nanos"),
            "1000000000000000001",
            r#""2001-09-09T01:46:40.000000001""#,
        ),
        (uuid, r#""0123456789abcdef""#, r#""30313233-3435-3637-3839-616263646566""#),
        (json!(["null", logical("int", "date")]), r#"{"int":0}"#, r#""1970-01-01""#),
    ] {
        let schema = parse(&schema);
        let bytes = encode(&schema, standard).unwrap();
        let decoded = schema.decode_as(Notation::Readable, &[], &bytes, &Cancellation::never());
        assert_eq!(decoded.unwrap(), readable);
        assert_eq!(encode(&schema, &schema.decode(&[], &bytes).unwrap()).unwrap(), bytes);
    }
}

//! What the readable notation adds to the JSON mapping.

use schema::{Cancellation, Notation, PayloadError};

use super::*;

fn envelope() -> Schema {
    parse(
        "import 'google/protobuf/any.proto'; import 'google/protobuf/timestamp.proto';
         import 'google/protobuf/wrappers.proto'; import 'google/protobuf/duration.proto';
         import 'google/protobuf/field_mask.proto';
         message M { oneof data { google.protobuf.Any any = 1; string text = 2; }
                     optional google.protobuf.Timestamp at = 3; optional google.protobuf.DoubleValue d = 4;
                     optional float f = 5; optional M m = 6; extensions 7;
                     optional google.protobuf.Duration took = 8;
                     optional google.protobuf.FieldMask mask = 9; }
         extend M { repeated google.protobuf.Any more = 7; }",
    )
}

fn show(schema: &Schema, payload: &[u8]) -> Result<String, PayloadError> {
    schema.decode_as(Notation::Readable, &[], payload, &Cancellation::never())
}

fn produce(schema: &Schema, json: &str) -> Result<Vec<u8>, PayloadError> {
    let mut payload = Vec::new();
    schema.encode_as(None, &[], json, &mut payload, &Cancellation::never()).map(|_| payload)
}

fn any(url: &str, value: &[u8]) -> Vec<u8> {
    delimited(1, &[delimited(1, url.as_bytes()), delimited(2, value)].concat())
}

#[test]
fn values_without_a_standard_form_are_shown_and_produced() {
    let schema = envelope();
    for (payload, json) in [
        (any("a/Other", b"\x08\x01"), r#"{"any":{"@type":"a/Other","@bytes":"CAE="}}"#),
        (
            any("a/M", &any("a/M", b"\xff")),
            r#"{"any":{"@type":"a/M","any":{"@type":"a/M","@bytes":"/w=="}}}"#,
        ),
        (delimited(7, b""), r#"{"[more]":[{"@type":"","@bytes":""}]}"#),
        (delimited(3, b"\x08\x80\x80\x80\x80\x80\x20"), r#"{"at":{"seconds":"1099511627776","nanos":0}}"#),
        (delimited(4, b"\x09\0\0\0\0\0\0\xf8\x7f"), r#"{"d":"NaN"}"#),
        (
            delimited(8, b"\x08\x01\x10\xfb\xff\xff\xff\xff\xff\xff\xff\xff\x01"),
            r#"{"took":{"seconds":"1","nanos":-5}}"#,
        ),
        (delimited(9, &delimited(1, b"line_1")), r#"{"mask":{"paths":["line_1"]}}"#),
    ] {
        assert_eq!(show(&schema, &payload).unwrap(), json);
        assert_eq!(produce(&schema, json).unwrap(), payload);
    }
    assert!(schema.encode(&[], r#"{"at":{"seconds":1}}"#, &mut Vec::new()).is_err());
}

#[test]
fn invalid_readable_input_names_the_field() {
    let schema = envelope();
    for (json, expected) in [
        (
            r#"{"m":{"any":{"@type":"a/Other","id":1}}}"#,
            "field m.any: expected a type that the schema imports",
        ),
        (r#"{"any":{"@type":"a/Other","@bytes":"?"}}"#, "field any: expected base64"),
        (r#"{"any":{"@type":1}}"#, "field any: expected a string"),
        (r#"{"any":{"@type":"a/M"},"text":""}"#, "multiple fields"),
        (r#"{"at":{"second":1}}"#, "field at: expected seconds or nanos"),
        (r#"{"f":1e39}"#, "field f: expected a float"),
        (r#"{"m":{"text":1}}"#, "field m.text: "),
    ] {
        let error = produce(&schema, json).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn readable_nesting_is_limited() {
    on_small_stack(|| {
        let schema = envelope();
        let packed = |depth, inner: Vec<u8>| (0..depth).fold(inner, |inner, _| any("a/M", &inner));
        let deepest = packed(48, any("a/Other", b"x"));
        assert_eq!(produce(&schema, &show(&schema, &deepest).unwrap()).unwrap(), deepest);
        let nested = (1..100).fold(Vec::new(), |inner, _| delimited(6, &inner));
        for payload in [packed(1000, deepest), packed(49, nested)] {
            assert!(show(&schema, &payload).unwrap_err().reason.contains("levels deep"));
        }
    });
}

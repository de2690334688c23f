//! Validation, message indexes and the JSON mapping.

use super::*;

#[test]
fn an_invalid_payload_is_refused_with_its_field() {
    let schema = parse(EVERYTHING);
    for (payload, error) in [
        (&b""[..], "field id: the required field is missing"),
        (b"\x08\x01", "field id: expected string, found a varint"),
        (b"\x0a\x01\xff", "field id: invalid UTF-8"),
        (b"\x0a\x05ab", "field id: the value is truncated"),
        (b"\x1a\x02\x01\x80", "field counts: the value is truncated"),
        (b"\x18\xff\xff\xff\xff\xff\xff\xff\xff\xff\x02", "field counts: a varint exceeds 64 bits"),
        (b"\x2a\x00\x0a\x00\x2a\x02\x12\x00", "field parts[1].value.id: the required field is missing"),
        (b"\x33\x0a\x00\x34\x33\x34", "field note[1].text: the required field is missing"),
        (b"\xa0\x06\x01", "field line: expected shop.v1.Order.Line, found a varint"),
        (b"\x74", "field #14: expected a value, found the end of a group"),
        (b"\x00", "invalid field number"),
    ] {
        assert_eq!(schema.validate(&[1], payload).unwrap_err().to_string(), error);
    }
    // Packed and unpacked items, an unknown enum number, an unknown field and an unknown group.
    assert_eq!(
        schema.validate(&[1], b"\x0a\x00\x1a\x01\x01\x18\x02\x38\x05\x70\x01\x73\x08\x01\x74"),
        Ok(())
    );
    assert!(schema.validate(&[2], b"").unwrap_err().reason.contains("no message"));
}

#[test]
fn json_is_mapped_both_ways() {
    let schema = parse(&proto3(
        "import 'google/protobuf/timestamp.proto'; enum E { A = 0; B = 1; }
         message M { int64 big_sum = 1; bytes raw = 2; E e = 3; google.protobuf.Timestamp at = 4;
                     map<string, int32> m = 5; optional bool flag = 6; repeated M more = 7; }",
    ));
    let json = r#"{"bigSum":"9007199254740993","raw":"/w==","e":"B","at":"2020-01-02T03:04:05Z","m":{"a":1,"b":2,"c":3,"d":4,"e":5},"flag":false,"more":[]}"#;
    let mut payload = Vec::new();
    schema.encode(&[], json, &mut payload).unwrap();
    assert_eq!(schema.decode(&[], &payload).unwrap(), json);

    let mut payload = vec![9];
    for (json, field) in
        [(r#"{"more":[{},{"e":"C"}]}"#, "more[1].e"), ("{} {}", ""), (r#"{"other":1}"#, ""), ("{", "")]
    {
        assert_eq!(schema.encode(&[], json, &mut payload).unwrap_err().field, field, "{json}");
    }
    assert_eq!(parse(EVERYTHING).encode(&[1], "{}", &mut payload).unwrap_err().field, "id");
    schema.encode(&[], r#"{"big_sum":1}"#, &mut payload).unwrap();
    assert_eq!(payload, [9, 8, 1]);
}

#[test]
fn redefined_options_have_no_json_mapping() {
    let text =
        proto3("package google.protobuf; message FieldOptions { repeated int32 a = 2 [packed = true]; }");
    assert!(parse(&text).decode(&[], b"").unwrap_err().reason.contains("redefines"));
}

#[test]
fn nesting_is_limited() {
    on_small_stack(|| {
        let schema = parse(&proto3(
            "import 'google/protobuf/any.proto'; message M { M m = 1; google.protobuf.Any any = 2; }",
        ));
        let nested = |depth| (1..depth).fold(Vec::new(), |inner, _| delimited(1, &inner));
        let (json, mut payload) = (schema.decode(&[], &nested(50)).unwrap(), Vec::new());
        schema.encode(&[], &json, &mut payload).unwrap();
        assert_eq!(payload, nested(50));
        assert_eq!(schema.validate(&[], &nested(100)), Ok(()));

        let pack = |inner: Vec<u8>, _| {
            delimited(2, &[delimited(1, b"type.googleapis.com/M"), delimited(2, &inner)].concat())
        };
        for payload in [
            nested(101),
            vec![0x73; 100_000],
            (0..2000).fold(Vec::new(), pack),
            (0..49).fold(nested(100), pack),
        ] {
            assert!(schema.decode(&[], &payload).unwrap_err().reason.contains("levels deep"));
        }
        let packed = |depth| {
            r#"{"any":"#.repeat(depth)
                + "null"
                + &r#","@type":"type.googleapis.com/M"}"#.repeat(depth - 1)
                + "}"
        };
        assert_eq!(schema.encode(&[], &packed(50), &mut payload), Ok(()));
        assert!(schema.encode(&[], &packed(10_000), &mut payload).unwrap_err().reason.contains("50"));
    });
}

#[test]
fn of_two_extensions_with_one_number_the_first_counts() {
    let schema =
        parse("message M { extensions 1; } extend M { optional int32 a = 1; repeated string b = 1; }");
    assert!(schema.encode(&[], r#"{"[b]":["x"]}"#, &mut Vec::new()).is_err());
    assert_eq!(schema.decode(&[], &[8, 1]).unwrap(), r#"{"[a]":1}"#);
}

#[test]
fn null_is_an_empty_list_of_values() {
    let schema = parse(&proto3(
        "import 'google/protobuf/struct.proto'; import 'google/protobuf/any.proto';
         message M { repeated google.protobuf.Value a = 1; repeated google.protobuf.NullValue b = 2;
                     map<string, google.protobuf.Any> c = 3; }",
    ));
    let mut payload = Vec::new();
    schema.encode(&[], r#"{"a":null,"b":null}"#, &mut payload).unwrap();
    assert!(payload.is_empty());
    let json = r#"{"c":{"k":{"@type":"type.googleapis.com/google.protobuf.Any","value":{"@type":"type.googleapis.com/M","a":null}}}}"#;
    schema.encode(&[], json, &mut payload).unwrap();
    let expected =
        json.replacen('{', r#"{"a":[],"b":[],"#, 1).replace(r#""a":null"#, r#""a":[],"b":[],"c":{}"#);
    assert_eq!(schema.decode(&[], &payload).unwrap(), expected);
}

#[test]
fn equal_maps_have_equal_bytes() {
    let schema = parse(
        "import 'google/protobuf/struct.proto'; import 'google/protobuf/any.proto';
         message M { map<string, int32> m = 1; optional google.protobuf.Struct s = 2; map<int32, M> n = 3;
                     optional google.protobuf.Any a = 4; repeated group G = 20 { optional M m = 1; } }",
    );
    for template in [
        r#"{"m":MAP}"#,
        r#"{"s":{"k":[MAP]}}"#,
        r#"{"n":{"0":{"m":MAP},"1":{},"2":{"m":MAP}}}"#,
        r#"{"a":{"@type":"type.googleapis.com/M","m":MAP}}"#,
        r#"{"g":[{"m":{"m":MAP}},{}]}"#,
    ] {
        let json = template.replace("MAP", r#"{"":7,"a":6,"b":5,"c":4,"d":3,"e":0}"#);
        let mut payloads = vec![Vec::new(); 5];
        payloads.iter_mut().for_each(|payload| schema.encode(&[], &json, payload).unwrap());
        assert!(payloads.iter().all(|it| *it == payloads[0]), "{template}");
        let decoded = schema.decode(&[], &payloads[0]).unwrap().replace(".0", "");
        let empty = [r#""m":{},"#, r#""n":{},"#, r#","g":[]"#, r#""g":[]"#, r#","n":{}"#, r#""m":{}"#];
        assert_eq!(empty.iter().fold(decoded, |text, it| text.replace(it, "")), json);
    }
}

#[test]
#[ignore = "slow"]
fn decoded_values_are_limited() {
    let schema = parse(&proto3(
        "import 'google/protobuf/any.proto';
         message M { repeated M m = 1; google.protobuf.Any any = 2; string text = 3; }",
    ));
    let many = delimited(1, b"").repeat(schema::limits::JSON_VALUES_MAX);
    for payload in [delimited(1, &many), delimited(2, &delimited(2, &many))] {
        assert!(schema.decode(&[], &payload).unwrap_err().reason.contains("too large"));
    }
    assert!(schema.decode(&[], &delimited(3, &vec![b'a'; 3 << 20])).is_ok());
}

fn parse_proto3(body: &str, references: &[(&str, &str)]) -> Result<Schema, SchemaError> {
    cases::parse(Format::Protobuf, &proto3(body), references)
}

#[test]
fn fields_without_presence_are_printed_with_their_defaults() {
    let schema = parse_proto3(
        "message M { int32 a = 1; bool b = 2; repeated M c = 3; optional int32 d = 4; M e = 5; }",
        &[],
    );
    assert_eq!(schema.unwrap().decode(&[], &[]).unwrap(), r#"{"a":0,"b":false,"c":[]}"#);
}

#[test]
fn a_single_public_import_stands_for_the_imported_file() {
    let references = [
        ("order", "package shop; message Order { optional int32 id = 1; }"),
        ("all", r#"import public "order";"#),
    ];
    let schema = parse_proto3(r#"import public "all";"#, &references).unwrap();
    assert_eq!(schema.record_name(&[]).as_deref(), Some("shop.Order"));
    assert_eq!(schema.decode(&[], &[8, 7]).unwrap(), r#"{"id":7}"#);
}

#[test]
fn indexes_beside_a_map_have_two_record_names() {
    let schema =
        parse_proto3("message M { map<string, string> m = 1; message A {} message B {} }", &[]).unwrap();
    assert_eq!(schema.record_names(&[0, 1]), ["M.B", "M.A"]);
}

#[test]
fn what_registers_has_a_json_mapping() {
    for (body, reason) in [
        ("enum E { A = 1; B = 0; }", "must be 0"),
        ("message M { int32 a_b = 1; int32 aB = 2; }", "JSON name"),
        ("message M { int32 a = 1; int32 b = 2 [json_name = \"a\"]; }", "JSON name"),
    ] {
        assert!(parse_proto3(body, &[]).unwrap_err().0.contains(reason), "{body}");
    }
    let proto2 = "message M { optional int32 aB = 1; optional int32 a_b = 2; }";
    let schema = cases::parse(Format::Protobuf, proto2, &[]).unwrap();
    assert_eq!(schema.decode(&[], &[8, 1, 16, 2]).unwrap(), r#"{"aB":1,"a_b":2}"#);
}

#[test]
fn a_whole_number_in_an_option_is_normalized_as_in_its_descriptor() {
    let body = r#"import "google/protobuf/descriptor.proto"; extend google.protobuf.FieldOptions { double least = 50001; }
        message M { double latitude = 1 [(least) = -90]; }"#;
    let schema = parse_proto3(body, &[]).unwrap();
    let descriptor = cases::parse(Format::Protobuf, &schema.formatted_text("serialized").unwrap(), &[]);
    assert_eq!(descriptor.unwrap().normalized_text(), schema.normalized_text());
}

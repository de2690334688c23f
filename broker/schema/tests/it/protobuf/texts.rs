//! Parsing, printing and compatibility.

use schema::{Direction, Policy};

use super::*;

#[test]
fn recorded_verdicts_agree() {
    cases::check_compatibility(Format::Protobuf, &cases::fixture("protobuf.jsonl"), &[]);
}

#[test]
fn recorded_texts_agree() {
    cases::check_canonical(Format::Protobuf);
}

#[test]
fn the_recorded_descriptor_and_finding_agree() {
    let line = proto3("package parts; message Line { string sku = 1; }");
    let cart =
        proto3("package shop; import 'dir/line.proto'; message Cart { repeated parts.Line lines = 1; }");
    assert_eq!(
        serialized(&cases::parse(Format::Protobuf, &cart, &[("dir/line.proto", &line)]).unwrap()),
        "CgdkZWZhdWx0EgRzaG9wGg5kaXIvbGluZS5wcm90byIhCgRDYXJ0EhkKBWxpbmVzGAEgAygLMgpwYXJ0cy5MaW5lYgZwcm90bzM="
    );
    let changed = parse(&line.replace("string", "int32"));
    let found = changed.incompatibilities(&parse(&line), Direction::Backward, Policy::Strict);
    assert_eq!(found[0].kind, "FIELD_SCALAR_KIND_CHANGED");
    assert!(found[0].description.contains("at path '#/Line/1' in the new schema"));
}

#[test]
fn built_in_files_need_no_reference() {
    let vendored = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/vendor/google/type")).unwrap();
    let mut paths: Vec<_> =
        vendored.map(|it| format!("google/type/{}", it.unwrap().file_name().display())).collect();
    paths.extend(prost_reflect::DescriptorPool::global().files().map(|it| it.name().to_owned()));
    paths.extend(["meta", "types/decimal", "type/variant"].map(|name| format!("confluent/{name}.proto")));
    let imports: String = paths.iter().map(|path| format!("import '{path}';")).collect();
    let schema = parse(&proto3(
        &(imports + "message M { google.type.Date day = 1; confluent.type.Decimal sum = 2; }"),
    ));
    assert_eq!(
        schema.decode(&[], b"\x0a\x02\x10\x03\x12\x02\x18\x02").unwrap(),
        r#"{"day":{"year":0,"month":3,"day":0},"sum":{"value":"","precision":0,"scale":2}}"#
    );
}

#[test]
fn a_map_in_an_option_keeps_its_order_through_a_descriptor() {
    let text = r#"syntax = "proto3";

import "confluent/meta.proto";

message M {
  bytes sum = 1 [(confluent.field_meta) = {
    doc: "net",
    params: [
      {
        key: "scale",
        value: "2"
      },
      {
        key: "precision",
        value: "9"
      }
    ]
  }];
}
"#;
    let schema = parse(&format!("\u{feff}{}", text.replace('\n', "\r\n")));
    assert_eq!(schema.canonical_text(), text);
    assert_eq!(parse(&serialized(&schema)).canonical_text(), text);
}

#[test]
fn invalid_schemas_are_refused_with_the_reason() {
    for (body, reason) in [
        ("\nmessage M { int32 a = 1 }", "line 2, column 25: expected \";\", found \"}\""),
        ("message M {", "found the end of the text"),
        ("option a = 'b;", "not closed"),
        ("edition = '2023';", "editions are not supported"),
        ("import 'Cargo.toml';", "neither a reference nor built in"),
        ("message M { N a = 1; }", "M uses the type N"),
        ("message M {} message M {}", "M is defined twice"),
        ("message M { int32 a = 1; int32 b = 1; }", "the number 1 is used twice"),
        ("message M { int32 a = 1; int32 a = 2; }", "the name a is used twice"),
        ("message M { int32 a = 3; reserved 2 to 4; }", "the number 3 is reserved"),
        ("message M { int32 a = 0; }", "M.a: a field number"),
        ("message M { required int32 a = 1; }", "no required fields"),
        ("message M { map<float, M> a = 1; }", "the key of a map"),
        ("message M { option map_entry = true; }", "a key and a value"),
        ("message M {} extend M { map<bool, M> a = 1; }", "cannot be a map"),
        ("enum E {}", "needs a value"),
    ] {
        let error = try_parse(&proto3(body)).unwrap_err().0;
        assert!(error.contains(reason), "{body}: {error}");
    }
    for text in ["", "// nothing", "AAAA", "{\"type\":\"string\"}", "message M { int32 a = 1; }"] {
        assert!(try_parse(text).is_err(), "{text}");
    }
}

#[test]
fn a_stored_schema_only_has_to_be_usable() {
    let schema = parse_stored(&proto3(
        "import 'gone.proto'; message M { reserved 1; int32 a = 1 [(gone) = 1]; string b = 1; }",
    ));
    assert_eq!(schema.decode(&[], &[8, 5]).unwrap(), r#"{"a":5}"#);
}

#[test]
fn nesting_is_limited() {
    on_small_stack(|| {
        let nested = |messages: usize, option: &str| {
            let rule = "import 'google/protobuf/descriptor.proto'; message R { repeated R r = 1; }
                extend google.protobuf.MessageOptions { R r = 5000; }";
            proto3(&format!(
                "{rule} {} option (r){option}; {}",
                "message M {".repeat(messages),
                "}".repeat(messages)
            ))
        };
        let value = |depth| format!("= {}{{}}{}", "{r:[".repeat(depth), "]}".repeat(depth));
        let deepest = parse(&nested(32, &value(31)));
        assert_eq!(parse(&serialized(&deepest)).normalized_text(), deepest.normalized_text());
        let descriptor = |depth| {
            BASE64_STANDARD.encode(delimited(4, &(0..depth).fold(Vec::new(), |it, _| delimited(3, &it))))
        };
        for (text, reason) in [
            (nested(50_000, "= {}"), "levels deep"),
            (nested(1, &value(50_000)), "levels deep"),
            (nested(1, &(".r".repeat(50_000) + "= {}")), "levels deep"),
            (nested(1, &format!("= {}", "[".repeat(50_000))), "expected"),
            (format!("message M {{ {}", "optional group G = 1 {".repeat(10_000)), "levels deep"),
            (format!("message {} {{}}", "M".repeat(50_000)), "exceeds"),
            (descriptor(90), "levels deep"),
            (descriptor(5000), "recursion limit"),
        ] {
            let error = try_parse(&text).unwrap_err().0;
            assert!(error.contains(reason), "{error}");
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_long_chain_of_imported_messages_is_compared() {
    on_small_stack(|| {
        let chain: String =
            (0..5000).map(|n| format!("message M{n} {{ M{0} a = 1; M{0} b = 2; }}", n + 1)).collect();
        let [old, new] = ["int32", "string"].map(|scalar| {
            let chain = proto3(&format!("import 'chain'; {chain} message M5000 {{ {scalar} a = 1; }}"));
            cases::parse(
                Format::Protobuf,
                &proto3("import 'chain'; message A { M0 m = 1; }"),
                &[("chain", &chain)],
            )
            .unwrap()
        });
        assert_eq!(new.incompatibilities(&old, Direction::Backward, Policy::Strict).len(), 1);
    });
}

#[test]
fn long_options_need_no_stack() {
    on_small_stack(|| {
        let text = "aé".repeat(20_000);
        let schema =
            parse(&format!("option java_package = '{text}'; option go_package = 1.{};", "1".repeat(100_000)));
        assert!(parse(&serialized(&schema)).canonical_text().contains(&text));
        let unknown_groups = BASE64_STANDARD.encode(delimited(8, &[0x13; 60_000]));
        assert!(try_parse(&unknown_groups).unwrap_err().0.contains("recursion limit"));
    });
}

#[test]
fn optional_in_a_oneof_is_ignored() {
    let text = proto3("message M { oneof _a { optional string a = 1; } }");
    assert_eq!(parse_stored(&text).canonical_text(), parse(&text.replace("optional", "")).canonical_text());
}

#[test]
fn repeated_names_do_not_inflate_a_descriptor() {
    let text = proto3(&format!("message M {{ {} }}", "optional int32 a = 1;".repeat(1000)));
    assert!(serialized(&parse_stored(&text)).len() < 3 * text.len());
}

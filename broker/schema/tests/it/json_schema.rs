//! JSON Schema: texts, references and payloads.

mod compatibility;
mod limits;

use std::path::Path;
use std::{env, fs};

use schema::{Direction, Format, Origin, Policy, Schema, Source};
use serde_json::{Value, json};

use crate::cases;

const DRAFT_4: &str = "http://json-schema.org/draft-04/schema#";
const DRAFT_7: &str = "http://json-schema.org/draft-07/schema#";
const DRAFT_2019: &str = "https://json-schema.org/draft/2019-09/schema";
const DRAFT_2020: &str = "https://json-schema.org/draft/2020-12/schema";

fn parse(schema: &Value) -> Schema {
    cases::parse(Format::Json, &schema.to_string(), &[]).unwrap()
}

/// Empty if the payload is valid.
fn violation(schema: &Schema, payload: &Value) -> String {
    schema.validate(&[], payload.to_string().as_bytes()).err().map(|it| it.to_string()).unwrap_or_default()
}

fn kinds(old: &Schema, new: &Schema) -> Vec<&'static str> {
    new.incompatibilities(old, Direction::Backward, Policy::Strict).iter().map(|it| it.kind).collect()
}

#[test]
fn texts_are_as_recorded() {
    cases::check_canonical(Format::Json);
}

#[test]
fn numbers_are_spelled_as_in_java() {
    let sent = "\u{feff}{\"enum\": [-0, -0.0, 100, -12.50e1, 12e1, 1e-6, 0.00000012, 0e5, 1e999],\r\n\"title\": \"T\"}";
    let schema = cases::parse(Format::Json, sent, &[]).unwrap();
    let stored = r#"{"enum":[0,0.0,100,-125.0,1.2E+2,0.000001,1.2E-7,0E+5,1E+999],"title":"T"}"#;
    assert_eq!(schema.canonical_text(), stored);
    assert_eq!(schema.record_name(&[]).as_deref(), Some("T"));
}

#[test]
fn an_invalid_schema_is_refused_with_the_location() {
    for (text, expected) in [
        ("[]", "a schema must be an object or a boolean"),
        (r#"{"properties":{"a":{"type":"text"}}}"#, r#"unknown type "text" at properties.a"#),
        (r#"{"anyOf":[{"maxLength":-1}]}"#, "maxLength must be a non-negative integer at anyOf[0]"),
        (r#"{"required":true}"#, "required must be an array of strings"),
        (r#"{"pattern":"("}"#, "the pattern ( is invalid"),
        (r#"{"$ref":"part"}"#, "a schema must be an object or a boolean at not in part"),
    ] {
        assert_eq!(cases::parse(Format::Json, text, &[("part", r#"{"not":1}"#)]).unwrap_err().0, expected);
    }
}

#[test]
fn a_violation_names_the_field() {
    let properties = json!({"sku": {"pattern": "^(?!0)\\d+$"}, "0": {"type": "integer"}});
    let line = json!({"properties": properties, "required": ["sku"], "additionalProperties": false});
    let schema = parse(&json!({"properties": {"lines": {"items": {"oneOf": [{"type": "null"}, line]}}}}));
    for (line, expected) in [
        (json!({"sku": "12"}), ""),
        (json!({}), "field lines[1].sku: required, but missing"),
        (json!({"sku": "٣"}), "field lines[1].sku: the value does not match ^(?!0)\\d+$"),
        (json!({"sku": "1", "0": "secret"}), "field lines[1].0: the value is not of type \"integer\""),
        (json!({"sku": "1", "x": 1}), "field lines[1].x: not allowed by the schema"),
    ] {
        assert_eq!(violation(&schema, &json!({"lines": [{"sku": "1"}, line]})), expected);
    }
}

/// On their own, `jsonschema-regex` and `referencing` read each of these differently.
#[test]
fn stored_schemas_keep_their_meaning() {
    let open_api = "https://spec.openapis.org/oas/3.1/dialect/base";
    let dependent = json!({"$id": "http://localhost/x", "properties": {"b": {"$ref": "#/$defs/s"}}});
    let with_dependency = json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "dependencies": {"a": dependent},
        "$defs": {"s": {"type": "string"}},
    });
    let differing: Vec<_> = [
        (json!({"pattern": "^[^]]+$"}), json!("abc"), true),
        (json!({"pattern": "^[^]]+$"}), json!("a]"), false),
        (json!({"pattern": "^[]a]+$"}), json!("a"), true),
        (json!({"$schema": open_api, "unevaluatedProperties": false}), json!({"a": 1}), true),
        (with_dependency, json!({"a": 1, "b": "text"}), true),
    ]
    .into_iter()
    .filter(|(schema, payload, is_valid)| {
        let parsed = cases::parse(Format::Json, &schema.to_string(), &[]).ok();
        parsed.map(|it| violation(&it, payload).is_empty()) != Some(*is_valid)
    })
    .collect();
    assert_eq!(differing, []);
}

#[test]
fn brackets_and_hyphens_in_a_class_keep_their_meaning() {
    for (pattern, valid, invalid) in [
        (r"^[].*(]+.$", "].*(a", "a."),
        (r"^[]\d]\d$", "]1", "]٣"),
        (r"^[^][:space:]]+$", "[:a", "a b"),
        (r"^[]a-c&&[^b]]$", "]", "b"),
        (r"^\[][a[]$", "[][", "[]]"),
        (r"^[\x41-\x5A--_]+$", "A-_", "0"),
    ] {
        let schema = parse(&json!({"pattern": pattern}));
        let is_valid = |text| violation(&schema, &json!(text)).is_empty();
        assert_eq!([valid, invalid].map(is_valid), [true, false], "{pattern}");
    }
}

#[test]
fn all_that_is_json_is_validated() {
    let schema =
        parse(&json!({"properties": {"n": {"minimum": 0}, "s": {"maxLength": 1}}, "maxProperties": 1}));
    for (payload, expected) in [
        (r#"{"s":"\ud800"}"#, ""),
        (r#"{"n":1e400}"#, ""),
        (r#"{"n":1,"n":2}"#, ""),
        (r#"{"n":-1e400}"#, "field n: the value is less than the minimum of 0"),
        (r#"{"n":-1,"\u006e":1}"#, "field n: the value is less than the minimum of 0"),
        (r#"{"s":"\ud800a"}"#, "field s: the value is longer than 1 character"),
    ] {
        let found = schema.validate(&[], payload.as_bytes()).err().map(|it| it.to_string());
        assert_eq!(found.unwrap_or_default(), expected, "{payload}");
    }
}

#[test]
fn the_draft_determines_the_meaning() {
    for (schema, valid, invalid) in [
        (json!({"$schema": DRAFT_4, "minimum": 1, "exclusiveMinimum": true, "const": 9}), json!(2), json!(1)),
        (json!({"items": [{"const": 1}], "prefixItems": [false]}), json!([1, 2]), json!([2])),
        (json!({"$ref": "#/$defs/A<B>", "maximum": 0, "$defs": {"A<B>": {"const": 1}}}), json!(1), json!(0)),
        // The meta-schemas use `$recursiveRef` and `$dynamicRef`.
        (json!({"$ref": DRAFT_2019}), json!({"not": {"minimum": 1}}), json!({"not": {"minimum": ""}})),
        (json!({"$ref": DRAFT_2020}), json!({"not": {"minimum": 1}}), json!({"not": {"minimum": ""}})),
    ] {
        assert_eq!(violation(&parse(&schema), &valid), "", "{schema}");
        assert_ne!(violation(&parse(&schema), &invalid), "", "{schema}");
    }
}

#[test]
fn a_reference_is_found_by_name_or_by_uri() {
    let part = r#"{"$id":"urn:shop:part","definitions":{"n":{"$ref":"a number"}}}"#;
    for name in ["dir/part.json", "./dir/part.json", "shop://host/v1/dir/part.json", "urn:shop:part"] {
        let text = json!({"$id": "shop://host/v1/all", "items": {"$ref": format!("{name}#/definitions/n")}});
        let references = [("a number", r#"{"type":"number"}"#), ("dir/part.json", part)];
        let schema = cases::parse(Format::Json, &text.to_string(), &references).unwrap();
        assert!(violation(&schema, &json!([1, ""])).starts_with("field [1]: "), "{name}");
    }
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the test needs a real socket and a real file")]
fn no_url_or_file_is_opened() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let file = env::temp_dir().join(format!("json-schema-{}.json", std::process::id()));
    fs::write(&file, "{}").unwrap();
    for url in [format!("http://{}/a", listener.local_addr().unwrap()), format!("file://{}", file.display())]
    {
        let text = json!({"items": {"$ref": url}}).to_string();
        assert!(cases::parse(Format::Json, &text, &[]).unwrap_err().0.contains("nor among its references"));
        // Another registry may have accepted it. It loads, and only what needs the reference fails.
        let source = Source { format: Format::Json, text: &text, dependencies: &[], origin: Origin::Stored };
        let stored = Schema::parse(&source).unwrap();
        assert!(kinds(&stored, &stored).is_empty() && violation(&stored, &json!([])).is_empty());
        assert!(violation(&stored, &json!([1])).contains("cannot be validated"));
        assert_eq!(violation(&parse(&json!({"$schema": url, "$id": url, "const": 1})), &json!(1)), "");
    }
    fs::remove_file(file).unwrap();
    assert_eq!(listener.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}

#[test]
fn conversions_keep_order_and_digits() {
    let (schema, mut payload) = (parse(&json!({"required": ["a"]})), Vec::new());
    assert_eq!(schema.encode(&[], "{}", &mut payload).unwrap_err().field, "a");
    schema.encode(&[], "{\"b\": 1.50,\n \"a\": 123456789012345678901}", &mut payload).unwrap();
    assert_eq!(payload, br#"{"b":1.50,"a":123456789012345678901}"#);
    assert_eq!(schema.decode(&[], b"{\r\n\"b\": 1e3 }").unwrap(), r#"{"b":1e3}"#);
    for payload in [&b""[..], b"\"\xff\"", b"1 2"] {
        assert!(schema.decode(&[], payload).is_err() && schema.validate(&[], payload).is_err());
    }
}

#[test]
#[ignore = "needs a checkout of JSON-Schema-Test-Suite in JSON_SCHEMA_SUITE"]
fn on_demand_the_official_test_suite_passes() {
    let suite = env::var("JSON_SCHEMA_SUITE").unwrap();
    let remotes = read_tree(&Path::new(&suite).join("remotes"), "http://localhost:1234");
    let remotes: Vec<_> = remotes.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
    let (mut count, mut wrong, draft_6) = (0, Vec::new(), DRAFT_7.replace('7', "6"));
    for (draft, uri) in
        [("4", DRAFT_4), ("6", &draft_6), ("7", DRAFT_7), ("2019-09", DRAFT_2019), ("2020-12", DRAFT_2020)]
    {
        let files = read_tree(&Path::new(&suite).join(format!("tests/draft{draft}")), draft);
        // Custom meta-schemas, and so their vocabularies, are ignored.
        for (file, text) in
            files.iter().filter(|it| !it.0.contains("optional") && !it.0.contains("vocabulary"))
        {
            for mut group in serde_json::from_str::<Vec<Value>>(text).unwrap() {
                if let Some(schema) = group["schema"].as_object_mut() {
                    schema.entry("$schema").or_insert(uri.into());
                }
                let schema = cases::parse(Format::Json, &group["schema"].to_string(), &remotes);
                for test in group["tests"].as_array().unwrap() {
                    count += 1;
                    let found = schema.as_ref().map(|schema| violation(schema, &test["data"]));
                    if found.as_ref().ok().map(String::is_empty) != test["valid"].as_bool() {
                        wrong.push(format!(
                            "{file} {} {}: {found:?}",
                            group["description"], test["description"]
                        ));
                    }
                }
            }
        }
    }
    assert!(count > 4000 && wrong.is_empty(), "of {count}: {wrong:#?}");
}

/// The names and texts of the files below a directory.
fn read_tree(path: &Path, name: &str) -> Vec<(String, String)> {
    let Ok(entries) = fs::read_dir(path) else {
        return vec![(name.to_owned(), fs::read_to_string(path).unwrap())];
    };
    entries
        .flatten()
        .flat_map(|it| read_tree(&it.path(), &format!("{name}/{}", it.file_name().display())))
        .collect()
}

#[test]
fn patterns_have_the_spellings_of_java_and_javascript() {
    for (pattern, valid, invalid) in [
        (r"^[\w-\.]+@([\w-]+\.)+[\w-]{2,4}$", "a-b@c.de", "é@c.de"),
        (r"^[+-\d][\p{L}-_]\d-\d$", "--1-2", ",-1-2"),
        (r"^\<a\>\\<$", r"<a>\<", r"a\<"),
        (r"^[\u0020-\uD7FF\uD800\uDC00-\uDBFF\uDFFF]+$", "a😀", "\n"),
        (r"^[^\uD800-\uDFFFb]\uD800?$", "a", "b"),
        (r"^[a-\uD800][\uDC00-\uFFFF]$", "b\u{e000}", "bb"),
    ] {
        let schema = parse(&json!({"pattern": pattern}));
        assert_eq!(violation(&schema, &json!(valid)), "", "{pattern}");
        assert!(violation(&schema, &json!(invalid)).contains("does not match"), "{pattern}");
    }
}

//! Input in the readable notation, and in none. The package `client` tests round trips of random records.

use schema::{Ambiguity, Cancellation, Notation, Schema};
use serde_json::{Value, json};

use super::{encode, parse, record, with_default};

fn logical(kind: &str, name: &str) -> Value {
    json!({"type": kind, "logicalType": name})
}

fn money() -> Value {
    json!({"type": "bytes", "logicalType": "decimal", "precision": 6, "scale": 2})
}

fn show(schema: &Schema, bytes: &[u8]) -> String {
    schema.decode_as(Notation::Readable, &[], bytes, &Cancellation::never()).unwrap()
}

fn produce(
    schema: &Schema,
    notation: Option<Notation>,
    json: &str,
) -> Result<(Vec<u8>, Option<Ambiguity>), String> {
    let mut bytes = Vec::new();
    let result = schema.encode_as(notation, &[], json, &mut bytes, &Cancellation::never());
    result.map(|ambiguity| (bytes, ambiguity)).map_err(|error| error.to_string())
}

#[test]
fn readable_input_has_several_spellings() {
    for (schema, spellings, standard) in [
        (
            money(),
            &["12.5", "12.500", r#""12.50""#, r#""+012.5""#, "1250e-2", "0.125E+2"][..],
            r#""\u0004â""#,
        ),
        (money(), &["0", "-0.0", "0e99999"], r#""\u0000""#),
        (money(), &["1.28"], r#""\u0000\u0080""#),
        (money(), &["-1.28"], r#""\u0080""#),
        (logical("int", "time-millis"), &[r#""00:00:01""#, r#""00:00:01.000000""#, "1000"], "1000"),
        (logical("long", "timestamp-millis"), &[r#""1970-01-01 01:00:00.5+01:00""#], "500"),
        (json!(["int", "long"]), &[r#"{"@long":1}"#, r#"{"long":1}"#], r#"{"long":1}"#),
        (with_default(money(), json!("1")), &["{}", r#"{"d":0.49}"#], r#"{"d":"1"}"#),
    ] {
        let schema = parse(&schema);
        let expected = Ok((encode(&schema, standard).unwrap(), None));
        for json in spellings {
            assert_eq!(produce(&schema, Some(Notation::Readable), json), expected, "{json}");
        }
    }
}

#[test]
fn readable_input_is_never_rounded_or_guessed() {
    for (schema, inputs, why) in [
        (
            money(),
            &["12.505", "10000", "1e2000000000", "1e-2000000000"][..],
            "4 digits before the point and 2",
        ),
        (money(), &[r#""12,50""#, r#""""#, r#""-""#, r#""\u0004â""#], "expected a number"),
        (logical("int", "date"), &[r#""2026-02-29""#, r#""2026-01-01T00:00:00Z""#], "a date"),
        (logical("int", "time-millis"), &[r#""24:00:00""#, r#""23:59:60""#, r#""00:00:00.0001""#], "a time"),
        (logical("long", "timestamp-millis"), &[r#""2026-01-01T00:00:00""#], "with an offset"),
        (logical("long", "timestamp-nanos"), &[r#""2263-01-01T00:00:00Z""#], "a time"),
        (logical("long", "local-timestamp-millis"), &[r#""2026-01-01T00:00:00Z""#], "without an offset"),
        (json!(["double", money()]), &["12.5"], "it could be double or bytes"),
    ] {
        for json in inputs {
            let error = produce(&parse(&schema), Some(Notation::Readable), json).unwrap_err();
            assert!(error.contains(why), "{json}: {error}");
        }
    }
}

#[test]
fn a_readable_union_has_a_label_only_if_it_needs_one() {
    let map = json!({"type": "map", "values": "int"});
    let date = logical("int", "date");
    for (schema, standard, readable) in [
        (json!(["long", "double", "string"]), r#"{"long":5}"#, "5"),
        (json!(["long", "double", "string"]), r#"{"double":5}"#, "5.0"),
        (json!(["long", "double", "string"]), r#"{"double":"NaN"}"#, r#"{"@double":"NaN"}"#),
        (json!(["int", "long"]), r#"{"long":5}"#, r#"{"@long":5}"#),
        (json!(["string", date]), r#"{"string":"soon"}"#, r#""soon""#),
        (json!(["string", date]), r#"{"int":0}"#, r#"{"@int":"1970-01-01"}"#),
        (json!([money(), date]), r#"{"int":0}"#, r#"{"@int":"1970-01-01"}"#),
        (json!([record("A", &[]), with_default(json!("int"), json!(1))]), r#"{"A":{}}"#, "{}"),
        (json!([record("A", &[]), record("b.B", &[])]), r#"{"b.B":{}}"#, r#"{"@b.B":{}}"#),
        (json!(["null", map]), r#"{"map":{"k":1}}"#, r#"{"k":1}"#),
        (json!(["int", map]), r#"{"map":{"int":1}}"#, r#"{"@map":{"int":1}}"#),
    ] {
        let schema = parse(&schema);
        let bytes = encode(&schema, standard).unwrap();
        assert_eq!(show(&schema, &bytes), readable);
        assert_eq!(produce(&schema, None, readable), Ok((bytes, None)));
    }
    let error = produce(&parse(&json!(["int", "long", map])), None, r#"{"@int":1}"#).unwrap_err();
    assert!(error.contains("a type or a map's key"), "{error}");
}

#[test]
fn without_a_notation_a_decimal_in_quotes_is_ambiguous() {
    let schema = parse(&with_default(json!({"type": "array", "items": ["null", money()]}), json!(["1"])));
    for (json, expected) in [
        ("{}", false),
        (r#"{"d":[12.50]}"#, false),
        (r#"{"d":["\u0004â"]}"#, false),
        (r#"{"d":["$","a,b","1â","1.5â","1.5x7","\u00001.5","1.5#"]}"#, false),
        (r#"{"d":["â",{"bytes":"-5"}]}"#, true),
        (r#"{"d": ["\u0031.5", {"bytes": "1,\u0035"}, "\u0031"]}"#, false),
        (r#"{"d":["\u0031.5","1.5"]}"#, true),
        (r#"{"d":["\u0031.5"],"d":["1.5"]}"#, true),
    ] {
        let (_, ambiguity) = produce(&schema, None, json).unwrap();
        assert_eq!(ambiguity.is_some(), expected, "{json}");
    }
    for (json, why) in [
        (r#"{"d":[1,1.001]}"#, "field d[1]: expected a number"),
        (r#"{"d":["â",true]}"#, "field d[1]: expected bytes"),
    ] {
        assert!(produce(&schema, None, json).unwrap_err().starts_with(why), "{json}");
    }
    assert!(encode(&schema, r#"{"d":[12.50]}"#).is_err());
}

#[test]
fn amounts_are_recognized_with_any_sign_currency_and_spaces() {
    let schema = parse(&money());
    let plain =
        "12.50|12,50|$12.50|12.50 |- 12,50|(12.50)|1,234.50|1'234.50|1 234,50 kr|EUR 12.50|1.5e3|7.5%";
    let escaped = r"\u00a312.50|\u002B12.50|1\u00a0234,50|12.50\r\n";
    let whole = "1200|1|-5|.5|12.|1e5|$1200|1 200|1200 EUR| 7";
    for text in [plain, escaped, whole].into_iter().flat_map(|it| it.split('|')) {
        let (bytes, ambiguity) = produce(&schema, None, &format!("\"{text}\"")).unwrap();
        assert!(ambiguity.is_some(), "{text}");
        assert_eq!(produce(&schema, None, &schema.decode(&[], &bytes).unwrap()), Ok((bytes, None)));
    }
    assert!(produce(&schema, None, r#""12,50 €""#).is_err());
}

/// Every string of up to four bytes from each class of characters, and every byte at each place of an amount.
fn short_strings() -> Vec<String> {
    let mut strings = vec![String::new()];
    let mut longest = strings.clone();
    for _ in 0..4 {
        longest = longest
            .iter()
            .flat_map(|text| "1.,-e\\\0".chars().map(move |it| format!("{text}{it}")))
            .collect();
        strings.extend(longest.clone());
    }
    for byte in '\0'..='ÿ' {
        strings
            .extend(["?", "?.5", "1?5", "1,?", "?1.5", "1.5?"].map(|it| it.replace('?', &byte.to_string())));
    }
    strings
}

#[test]
fn decoded_decimals_are_produced_again_without_a_notation() {
    let strings = short_strings();
    let raw = parse(&money());
    for size in 1..=4 {
        let fixed =
            json!({"type": "fixed", "name": "F", "size": size, "logicalType": "decimal", "precision": 2});
        let items = json!(["string", money(), fixed, {"type": "map", "values": money()}]);
        let nested = parse(&with_default(json!({"type": "array", "items": items}), json!([])));
        for text in strings.iter().filter(|it| it.chars().count() == size) {
            let all = json!({"d": [{"string": text}, {"bytes": text}, {"F": text}, {"map": {text: text}}]});
            for (schema, value) in [(&raw, json!(text)), (&nested, all)] {
                let (bytes, _) = produce(schema, Some(Notation::Standard), &value.to_string()).unwrap();
                let printed = schema.decode(&[], &bytes).unwrap();
                let (copy, ambiguity) = produce(schema, None, &printed).unwrap();
                assert!(copy == bytes && ambiguity.is_none(), "{printed}");
            }
        }
    }
}

#[test]
fn the_work_of_omitting_labels_is_limited() {
    let branches: Vec<_> =
        (0..3000).map(|it| json!({"type": "fixed", "name": format!("F{it}"), "size": 1})).collect();
    let schema = parse(&json!({"type": "array", "items": ([vec![record("R", &[])], branches].concat())}));
    // 1,024 values of the first branch.
    let shown = show(&schema, &[vec![0x80, 0x10], vec![0; 1025]].concat());
    assert!(shown.starts_with("[{},") && shown.ends_with(r#"{"@R":{}}]"#));
}

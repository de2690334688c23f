//! Holds the figures that caches and budgets rely on against a counting allocator, with the inputs that take
//! the most memory for their size.

use std::hint::black_box;

use schema::limits::{CONVERSION_BYTES_MAX, JSON_VALUES_MAX, PARSED_BYTES_MAX, VALIDATION_BYTES_MAX};
use schema::{Format, Schema};
use test_support::allocations::{CountingAllocator, cost_of};

use crate::cases;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// A payload's memory is linear in its values, so a fraction of the limit shows the worst case.
const SCALE: usize = 16;
const VALUES: usize = JSON_VALUES_MAX / SCALE;

/// What a value holds, seen as the capacity that dropping it makes for a large allocation.
fn held_by<T>(value: T) -> usize {
    const PROBE_BYTES: usize = 1 << 30;
    let probe = || {
        drop(value);
        black_box(Vec::<u8>::with_capacity(PROBE_BYTES));
    };
    PROBE_BYTES - cost_of(probe).1.peak
}

/// Repeats `part`, in which `#` stands for a counter from 1.
fn many(count: usize, part: &str, separator: &str) -> String {
    (1..=count).map(|it| part.replace('#', &it.to_string())).collect::<Vec<_>>().join(separator)
}

fn check_estimates(format: Format, texts: &[String]) {
    for text in texts {
        let schema = cases::parse(format, text, &[]).unwrap_or_else(|error| panic!("{text:.80}: {error}"));
        // These build what is built on first use.
        let _ = (
            schema.validate(&[], br#"{"a1":"a"}"#),
            schema.decode(&[], &[]),
            schema.formatted_text("serialized"),
        );
        let (estimate, held) = (schema.memory_bytes(), held_by(schema));
        assert!((held..20 * held + 20_000).contains(&estimate), "{text:.80}: {estimate} for {held}");
    }
}

#[test]
#[ignore = "slow"]
fn json_schemas_hold_no_more_than_they_report() {
    let list = |keyword: &str, part: &str| format!(r#"{{"{keyword}":[{}]}}"#, many(1025, part, ","));
    let map = |keyword: &str, part: &str| format!(r#"{{"{keyword}":{{{}}}}}"#, many(1025, part, ","));
    let texts = [
        "{}".to_owned(),
        list("anyOf", "{}"),
        list(
            "allOf",
            r#"{"minimum":0,"required":[""],"properties":{"":true},"dependencies":{"":[""],"a":{}}}"#,
        ),
        list("oneOf", r#"{"const":#}"#),
        list("enum", "#"),
        list("enum", r#"{"":{"":#}}"#),
        list("required", r##""#""##),
        list("unknown", "0"),
        list("items", r#"{"pattern":"[\\p{L}#]{1,200}(?=a)"}"#),
        map("dependencies", r##""#":["a"]"##),
        map("patternProperties", r#""(ab){50}#":true"#),
        r#"{"properties":{"a1":{"pattern":"^[\\p{L} '-]{1,200}$"}}}"#.to_owned(),
        r#"{"$ref":"https://json-schema.org/draft/2020-12/schema"}"#.to_owned(),
    ];
    check_estimates(Format::Json, &texts);
}

#[test]
fn avro_schemas_hold_no_more_than_they_report() {
    let record =
        |field: &str| format!(r#"{{"type":"record","name":"R","fields":[{}]}}"#, many(1025, field, ","));
    let texts = [
        r#""int""#.to_owned(),
        record(r#"{"name":"a#","type":"int"}"#),
        record(r#"{"name":"a#","type":["int","long","null","float","bytes","double","string","boolean"]}"#),
        record(r#"{"name":"a#","type":{"type":"record","name":"b#","fields":[{"name":"a","type":[]}]}}"#),
        record(r#"{"name":"a#","type":"int","":[0,0,0,0,0,0,0,0,0]}"#),
        format!(
            r#"{{"type":"enum","name":"E","symbols":[{0}],"aliases":[{0}]}}"#,
            many(1025, r#""a#""#, ",")
        ),
    ];
    check_estimates(Format::Avro, &texts);
}

#[test]
#[ignore = "slow"]
fn protobuf_schemas_hold_no_more_than_they_report() {
    let parts = [
        "int32 a#=#;",
        "M a#=#;",
        "optional M a#=#;",
        "map<int32,M> a#=#;",
        "message a#{}",
        "enum a#{b#=0;}",
        "oneof a#{M b#=#;}",
        "reserved #;",
    ];
    let package = "p".repeat(480);
    let mut texts = vec![r#"import "google/protobuf/descriptor.proto"; message M {}"#.to_owned()];
    for (part, package) in parts.into_iter().flat_map(|it| [(it, "p"), (it, &package)]) {
        texts.push(format!(r#"syntax="proto3"; package {package}; message M {{{}}}"#, many(513, part, "")));
    }
    check_estimates(Format::Protobuf, &texts);
}

#[test]
#[ignore = "slow"]
fn parsing_stops_at_its_limit() {
    let nested = format!("[{}]", many(8000, &format!("{}0{}", r#"{"":"#.repeat(20), "}".repeat(20)), ","));
    let json = format!(r#"{{"examples":{nested}}}"#);
    let avro = format!(r#"{{"type":"int","":[{}]}}"#, many(500_000, "0", ","));
    let protobuf = format!("package {};{}", "p".repeat(500), many(40_000, "message a#{}", ""));
    for (format, text, root) in [
        (Format::Json, json, "{}"),
        (Format::Avro, avro, r#""int""#),
        (Format::Protobuf, protobuf, r#"import "a"; import "b";"#),
    ] {
        let (parsed, cost) = cost_of(|| cases::parse(format, root, &[("a", &text), ("b", &text)]));
        assert!(parsed.unwrap_err().0.contains("128 MiB"), "{format:?}");
        assert!(cost.peak < 2 * PARSED_BYTES_MAX, "{format:?}: {}", cost.peak);
    }
}

fn parse(format: Format, text: &str) -> Schema {
    cases::parse(format, text, &[]).unwrap()
}

#[test]
#[ignore = "slow"]
fn validating_json_takes_little_more_than_the_payload() {
    let payload = format!("[{}]", many(9000, &format!("{}0{}", r#"{"":"#.repeat(20), "}".repeat(20)), ","));
    let schema = parse(Format::Json, r#"{"type":"array"}"#);
    let (outcome, cost) = cost_of(|| schema.validate(&[], payload.as_bytes()));
    assert!(outcome.is_ok() && cost.peak < 16 * payload.len(), "{}", cost.peak);

    let widest = format!("{{{}}}", many(VALUES - 1, r#""\n#":0"#, ","));
    let schema = parse(Format::Json, r#"{"required":["\n1"],"not":{"const":{}},"minProperties":1}"#);
    let (outcome, cost) = cost_of(|| schema.validate(&[], widest.as_bytes()));
    assert!(outcome.is_ok() && cost.peak < VALIDATION_BYTES_MAX / SCALE, "{}", cost.peak);
}

#[test]
#[ignore = "slow"]
fn conversions_stay_within_their_limit() {
    let objects = format!("[{}]", many(VALUES / 2 - 1, r#"{"a":0}"#, ","));
    let avro = parse(Format::Avro, r#"{"type":"array","items":{"type":"map","values":"int"}}"#);
    let protobuf = r#"syntax="proto3"; message M { repeated M m = 1; int32 a = 2; }"#;
    let message = format!(r#"{{"m":[{}]}}"#, many(VALUES / 2 - 1, r#"{"a":1}"#, ","));
    for (schema, json) in [(avro, objects), (parse(Format::Protobuf, protobuf), message)] {
        let mut payload = Vec::new();
        let (encoded, encoding) = cost_of(|| schema.encode(&[], &json, &mut payload));
        let (decoded, decoding) = cost_of(|| schema.decode(&[], &payload));
        assert!(encoded.is_ok() && decoded.is_ok(), "{encoded:?} {:?}", decoded.err());
        assert!(
            encoding.peak.max(decoding.peak) < CONVERSION_BYTES_MAX / SCALE,
            "{} {}",
            encoding.peak,
            decoding.peak
        );
    }
    // Each of these empty messages stands for a thousand fields.
    let wide =
        format!(r#"syntax="proto3"; message M {{ repeated M m = 2000; {} }}"#, many(1000, "int32 a#=#;", ""));
    let wide = parse(Format::Protobuf, &wide);
    let (decoded, cost) = cost_of(|| wide.decode(&[], &[0x82, 0x7d, 0].repeat(1000 / SCALE)));
    assert!(decoded.is_ok() && cost.peak < CONVERSION_BYTES_MAX / SCALE, "{}", cost.peak);
}

//! Random payloads of one Protobuf schema, written without the encoder under test.

use fastrand::Rng;

use super::{TEXTS, integer, pick};

pub(super) const SCHEMA: &str = "syntax = 'proto3'; package google.protobuf;
    import 'google/protobuf/any.proto'; import 'google/protobuf/duration.proto';
    import 'google/protobuf/field_mask.proto'; import 'google/protobuf/struct.proto';
    import 'google/protobuf/timestamp.proto'; import 'google/protobuf/wrappers.proto';
    message M {
        int64 order_id = 1; uint64 count = 2 [json_name = 'n']; E state = 3; optional string text = 4;
        optional bytes raw = 5; repeated float floats = 6; repeated double doubles = 7; Timestamp at = 8;
        Duration took = 9; FloatValue ratio = 10; Int64Value big = 11; FieldMask mask = 12; Value free = 13;
        bool flag = 14; repeated Any data = 15; map<sint64, M> children = 16; oneof one { M inner = 17; }
    }
    enum E { A = 0; B = 1; }";

pub(super) fn sample(rng: &mut Rng, depth: usize) -> Vec<u8> {
    let last = if depth < 2 { 17 } else { 14 };
    (1..=last)
        .flat_map(|number| if rng.u8(..3) == 0 { field(rng, number, depth) } else { Vec::new() })
        .collect()
}

fn field(rng: &mut Rng, number: u64, depth: usize) -> Vec<u8> {
    let float = pick(rng, &[0.1, 5.0, f32::MAX, f32::MIN, 1e-45, f32::NAN, f32::INFINITY]).to_le_bytes();
    let contents = match number {
        1 | 2 => return integer_field(number, integer(rng)),
        3 => return integer_field(number, rng.i64(-1..3)),
        4 | 5 => pick(rng, TEXTS).into(),
        6 => float.into(),
        7 => pick(rng, &[-0.0, 0.1, f64::MAX, 5e-324, f64::NAN, f64::NEG_INFINITY]).to_le_bytes().into(),
        8 => timestamp(rng),
        9 => {
            let seconds = integer(rng);
            let nanos = seconds.signum() * rng.i64(0..1_000_000_000);
            [integer_field(1, seconds / 2), integer_field(2, nanos)].concat()
        }
        10 => [&[0x0d][..], &float].concat(),
        11 => integer_field(1, integer(rng)),
        12 => delimited(1, b"inner.order_id"),
        13 if rng.bool() => vec![8, 0],
        13 => delimited(3, pick(rng, TEXTS).as_bytes()),
        14 => return integer_field(number, 1),
        15 => {
            let name = pick(rng, &["M", "Timestamp", "Unknown"]);
            let value = if name == "Timestamp" { timestamp(rng) } else { sample(rng, depth + 1) };
            [delimited(1, format!("a/google.protobuf.{name}").as_bytes()), unless_empty(2, &value)].concat()
        }
        16 => [integer_field(1, integer(rng)), delimited(2, &sample(rng, depth + 1))].concat(),
        _ => sample(rng, depth + 1),
    };
    delimited(number, &contents)
}

fn timestamp(rng: &mut Rng) -> Vec<u8> {
    [integer_field(1, integer(rng)), integer_field(2, pick(rng, &[0, 1, 5_000_000, 999_999_999]))].concat()
}

fn integer_field(number: u64, value: i64) -> Vec<u8> {
    if value == 0 { Vec::new() } else { [varint(number << 3), varint(value.cast_unsigned())].concat() }
}

fn unless_empty(number: u64, contents: &[u8]) -> Vec<u8> {
    if contents.is_empty() { Vec::new() } else { delimited(number, contents) }
}

fn delimited(number: u64, contents: &[u8]) -> Vec<u8> {
    [varint(number << 3 | 2), varint(contents.len() as u64), contents.to_vec()].concat()
}

fn varint(value: u64) -> Vec<u8> {
    if value < 0x80 { vec![value as u8] } else { [vec![value as u8 | 0x80], varint(value >> 7)].concat() }
}

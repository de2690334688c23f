//! Random Avro schemas with a value each. Their texts are few, so that the branches of unions collide.

use fastrand::Rng;
use serde_json::{Value, json};

use super::{TEXTS, integer, pick};

pub(super) struct Sample {
    pub(super) schema: Value,
    /// In the standard notation.
    pub(super) value: Value,
}

pub(super) fn sample(rng: &mut Rng, depth: usize) -> Sample {
    if rng.bool() {
        return branch(rng, depth);
    }
    let label = |it: &Sample| it.schema["name"].as_str().or(it.schema["type"].as_str()).unwrap().to_owned();
    let mut branches: Vec<Sample> = (0..rng.usize(1..7)).map(|_| branch(rng, depth)).collect();
    branches.sort_by_key(label);
    branches.dedup_by_key(|it| label(it));
    rng.shuffle(&mut branches);
    let chosen = &branches[rng.usize(..branches.len())];
    let value = json!({ label(chosen): chosen.value });
    Sample { schema: branches.into_iter().map(|it| it.schema).collect(), value }
}

fn branch(rng: &mut Rng, depth: usize) -> Sample {
    let name = format!("a.N{}", rng.u64(..));
    let (schema, value) = match rng.usize(if depth < 2 { 0..9 } else { 3..9 }) {
        0 => {
            let Sample { schema, value } = sample(rng, depth + 1);
            (json!({"type": "array", "items": schema}), json!(vec![value; rng.usize(..3)]))
        }
        1 => {
            let Sample { schema, value } = sample(rng, depth + 1);
            let key = pick(rng, &["a", "int", "@long", "map", "é"]);
            (json!({"type": "map", "values": schema}), json!({ key: value }))
        }
        2 => {
            let names = pick(rng, &[&[][..], &["a"], &["int"], &["a", "b"], &["b", "a"]]);
            let (fields, members): (Vec<_>, Vec<_>) = names
                .iter()
                .map(|name| (*name, sample(rng, depth + 1)))
                .map(|(name, it)| (json!({"name": name, "type": it.schema}), (name, it.value)))
                .unzip();
            (json!({"type": "record", "name": name, "fields": fields}), members.into_iter().collect())
        }
        3 => decimal(rng, &name),
        4 | 5 => logical(rng, &name),
        _ => plain(rng, &name),
    };
    Sample { schema, value }
}

fn plain(rng: &mut Rng, name: &str) -> (Value, Value) {
    let (kind, value) = match rng.usize(..10) {
        0 => ("null", Value::Null),
        1 => ("boolean", json!(rng.bool())),
        2 => ("int", json!(integer(rng) as i32)),
        3 => ("long", json!(integer(rng))),
        4 => ("float", json!(pick(rng, &[-0.0, 0.1, 5.0, f32::MAX, 1e-45]))),
        5 => ("double", json!(pick(rng, &[-0.0, 12.5, 5.0, f64::MIN, 5e-324]))),
        6 => (pick(rng, &["float", "double"]), json!(pick(rng, &["NaN", "Infinity", "-Infinity"]))),
        7 => {
            return (
                json!({"type": "enum", "name": name, "symbols": ["A", "NaN"]}),
                json!(pick(rng, &["A", "NaN"])),
            );
        }
        _ => (pick(rng, &["string", "bytes"]), json!(pick(rng, TEXTS))),
    };
    (json!({"type": kind}), value)
}

fn logical(rng: &mut Rng, name: &str) -> (Value, Value) {
    let timestamp =
        format!("{}timestamp-{}", pick(rng, &["", "local-"]), pick(rng, &["millis", "micros", "nanos"]));
    let (kind, logical, value) = match rng.usize(..9) {
        0 => ("int", "date", json!(integer(rng) as i32)),
        1 => ("int", "time-millis", json!(integer(rng) as i32)),
        2 => ("long", "time-micros", json!(integer(rng))),
        3 => ("string", "uuid", json!("123e4567-e89b-12d3-A456-426614174000")),
        4 => ("bytes", "big-decimal", bytes(rng, 3).into()),
        5 => {
            let (logical, size) = pick(rng, &[("uuid", 16), ("duration", 12)]);
            let schema = json!({"type": "fixed", "name": name, "size": size, "logicalType": logical});
            return (schema, bytes(rng, size).into());
        }
        _ => ("long", timestamp.as_str(), json!(integer(rng))),
    };
    (json!({"type": kind, "logicalType": logical}), value)
}

fn decimal(rng: &mut Rng, name: &str) -> (Value, Value) {
    let length = pick(rng, &[1, 1, 2, 2, 3, 8, 9, 17, 40, 513]);
    // Neither 0 nor 255 comes first, so the encoding is the shortest.
    let first = rng.u8(1..255);
    let text = format!("{}{}", char::from(first), bytes(rng, length - 1));
    let mut schema = json!({"type": "bytes", "logicalType": "decimal", "precision": 3 * length});
    schema["scale"] = json!(pick(rng, &[0, 2, 3 * length]));
    if rng.bool() {
        return (schema, text.into());
    }
    (schema["type"], schema["name"], schema["size"]) = (json!("fixed"), json!(name), json!(2 * length));
    (schema, (if first < 0x80 { "\0" } else { "ÿ" }.repeat(length) + &text).into())
}

fn bytes(rng: &mut Rng, length: usize) -> String {
    (0..length).map(|_| char::from(rng.u8(..))).collect()
}

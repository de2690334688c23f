//! Test vectors: messages encoded by Apache Kafka 4.4, with their decoded values.

use super::rows::unhex;
use super::tables;

pub struct Vector {
    pub message: String,
    pub version: i16,
    pub variant: String,
    pub bytes: Vec<u8>,
    /// Kafka's own JSON form, if it was recorded.
    pub json: Option<serde_json::Value>,
}

/// Every version of every message, in several variants.
pub fn all() -> Vec<Vector> {
    tables::parse(include_bytes!("../../tests/fixtures/vectors.tsv.zst"), vector)
}

fn vector(line: &str) -> Vector {
    let cells: Vec<&str> = line.split('\t').collect();
    let &[message, version, variant, hex, json] = &cells[..] else {
        panic!("expected five columns in {line}")
    };
    Vector {
        message: message.to_owned(),
        version: version.parse().unwrap(),
        variant: variant.to_owned(),
        bytes: unhex(hex),
        json: (!json.is_empty()).then(|| serde_json::from_str(json).unwrap()),
    }
}

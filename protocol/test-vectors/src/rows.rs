//! Batches written by Apache Kafka 4.3.1, with Kafka's own decoding of them.

use serde_json::Value;

use super::tables;

pub struct Row {
    pub magic: i8,
    pub codec: String,
    pub kind: String,
    pub bytes: Vec<u8>,
    /// Kafka's decoding, one value per batch.
    pub read: Vec<Value>,
}

impl Row {
    pub fn name(&self) -> String {
        format!("magic {} {} {}", self.magic, self.codec, self.kind)
    }
}

pub fn batches() -> Vec<Row> {
    tables::parse(include_bytes!("../../tests/fixtures/batches.tsv.zst"), row)
}

fn row(line: &str) -> Row {
    let cells: Vec<&str> = line.split('\t').collect();
    let &[magic, codec, kind, hex, read] = &cells[..] else { panic!("expected five columns in {line}") };
    Row {
        magic: magic.parse().unwrap(),
        codec: codec.to_owned(),
        kind: kind.to_owned(),
        bytes: unhex(hex),
        read: serde_json::from_str(read).unwrap(),
    }
}

/// A Kafka broker's response to a produced batch, and what it stored in its log.
pub struct Append {
    /// The row of `batches` that was sent: magic, codec, kind.
    pub batch: [String; 3],
    pub topic_kind: String,
    pub error: i16,
    pub record_errors: Vec<i32>,
    /// `None` if the stored bytes equal the sent bytes.
    pub stored: Option<Vec<u8>>,
}

pub fn appends() -> Vec<Append> {
    tables::parse(include_bytes!("../../tests/fixtures/append.tsv.zst"), append)
}

fn append(line: &str) -> Append {
    let cells: Vec<&str> = line.split('\t').collect();
    let &[magic, codec, kind, topic_kind, error, _, _, _, record_errors, _, _, stored] = &cells[..] else {
        panic!("expected twelve columns in {line}")
    };
    Append {
        batch: [magic, codec, kind].map(str::to_owned),
        topic_kind: topic_kind.to_owned(),
        error: error.parse().unwrap(),
        record_errors: record_errors.split(',').filter_map(|index| index.parse().ok()).collect(),
        stored: (stored != "=").then(|| unhex(stored)),
    }
}

pub(crate) fn unhex(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

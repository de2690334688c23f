//! Test vectors: messages encoded by Apache Kafka 4.4, with their decoded values.

use std::collections::BTreeMap;
use std::path::PathBuf;

pub(crate) struct Vector {
    pub(crate) message: String,
    pub(crate) version: i16,
    pub(crate) variant: String,
    pub(crate) bytes: Vec<u8>,
    /// Kafka's own JSON form, if it was recorded.
    pub(crate) json: Option<serde_json::Value>,
}

/// The checked-in subset: the oldest and the newest version of every message.
pub(crate) fn checked_in() -> Vec<Vector> {
    include_str!("../../fixtures/vectors.tsv")
        .lines()
        .skip(1)
        .map(|line| vector(line, [0, 1, 2, 3, 4]))
        .collect()
}

/// Returns all vectors, if the data recorded from Kafka is in the directory in `MILLSTREAM_KAFKA_FACTS` or
/// next to the workspace.
pub(crate) fn all() -> Option<Vec<Vector>> {
    let beside = || PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../../shared/kafka"));
    let facts = std::env::var_os("MILLSTREAM_KAFKA_FACTS").map_or_else(beside, PathBuf::from);
    let (of_4_3, since) = (facts.join("golden/vectors.tsv"), facts.join("4.4/vectors-added.tsv"));
    let mut vectors = BTreeMap::new();
    for path in [of_4_3, since] {
        let text = std::fs::read_to_string(path).ok()?;
        let read = text.lines().skip(1).map(|line| vector(line, [0, 3, 5, 6, 7]));
        vectors.extend(read.map(|it| ((it.message.clone(), it.version, it.variant.clone()), it)));
    }
    Some(vectors.into_values().collect())
}

fn vector(line: &str, columns: [usize; 5]) -> Vector {
    let cells: Vec<&str> = line.split('\t').collect();
    let [message, version, variant, hex, json] = columns.map(|at| cells[at]);
    Vector {
        message: message.to_owned(),
        version: version.parse().unwrap(),
        variant: variant.to_owned(),
        bytes: (0..hex.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap())
            .collect(),
        json: (!json.is_empty()).then(|| serde_json::from_str(json).unwrap()),
    }
}

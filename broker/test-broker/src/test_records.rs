//! Test records, as client-independent values that can be compared.

/// The compression codecs, by their names in client configuration.
pub const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

/// One record, apart from its offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TestRecord {
    pub key: Option<Vec<u8>>,
    /// `None` is a tombstone.
    pub value: Option<Vec<u8>>,
    /// Sorted by name and never null, so that every client can represent them.
    pub headers: Vec<(String, Vec<u8>)>,
    pub timestamp_ms: i64,
}

/// Records by partition, in order.
pub type ByPartition = Vec<Vec<TestRecord>>;

const NOON_MS: i64 = 1_780_000_000_000;

/// Generates records of every kind: with and without key, value and headers; empty and null; text and random
/// bytes; small and large.
pub fn varied(partitions: usize, each: usize) -> ByPartition {
    (0..partitions).map(|partition| (0..each).map(|at| one(partition, at)).collect()).collect()
}

fn one(partition: usize, at: usize) -> TestRecord {
    let noise = |bytes: usize| -> Vec<u8> {
        let mut noise = vec![0; bytes];
        fastrand::Rng::with_seed(((partition as u64) << 32) | at as u64).fill(&mut noise);
        noise
    };
    let key = match at % 4 {
        0 => None,
        1 => Some(Vec::new()),
        2 => Some(format!("key {at}").into_bytes()),
        _ => Some(noise(33)),
    };
    let value = match at % 5 {
        0 => None,
        1 => Some(Vec::new()),
        2 => Some(format!("value {at} of partition {partition}").into_bytes()),
        3 => Some(vec![b'a'; 3000]),
        _ => Some(noise(10 * at)),
    };
    let headers = match at % 3 {
        0 => Vec::new(),
        1 => vec![("trace".to_owned(), noise(16))],
        _ => vec![("a".to_owned(), Vec::new()), ("b".to_owned(), "ü".into()), ("c".to_owned(), noise(300))],
    };
    TestRecord { key, value, headers, timestamp_ms: NOON_MS + 10 * at as i64 }
}

/// # Panics
/// If the records differ. The message shows only the first difference.
pub fn assert_same(found: &ByPartition, expected: &ByPartition) {
    assert_eq!(found.len(), expected.len(), "partitions");
    for (partition, (found, expected)) in found.iter().zip(expected).enumerate() {
        for (at, (found, expected)) in found.iter().zip(expected).enumerate() {
            assert_eq!(found, expected, "record {at} of partition {partition}");
        }
        assert_eq!(found.len(), expected.len(), "records of partition {partition}");
    }
}

//! Reads the tables in `tests/fixtures`, which were recorded from Apache Kafka.

use protocol::records::compression::{Codec, decompress};

/// Decompresses a table and parses each row below the header.
pub(crate) fn parse<T>(compressed: &[u8], row: fn(&str) -> T) -> Vec<T> {
    let text = decompress(Codec::Zstd, compressed, 16 << 20).unwrap();
    str::from_utf8(&text).unwrap().lines().skip(1).map(row).collect()
}

//! Legacy messages of magic 0 and 1, which Kafka wrote before version 0.11 and old logs still contain.
//!
//! ```text
//!  0  offset       i64   of a compressed message: that of the last one in it
//!  8  length       i32   of what follows
//! 12  CRC-32       u32   of all below
//! 16  magic        i8    0 or 1
//! 17  attributes   i8    bits 0-2 codec, 3 log append time (magic 1)
//! 18  timestamp    i64   magic 1 only; of a compressed message: the largest in it
//!     key, value         each with its length as i32, -1 for null
//! ```
//!
//! The value of a compressed message is a message set. With magic 1, the inner offsets are relative to the
//! first message.
//!
//! [`Entry`] presents a log entry of any magic as a batch of magic 2, so that other code need not handle the
//! legacy formats. Consumers receive the stored bytes unchanged.

use std::borrow::Cow;

use super::batch::{
    BatchError, BatchHeader, BatchView, HEADER_BYTES, LENGTH_OVERHEAD_BYTES, MAGIC, NO_TIMESTAMP, next_len,
};
use super::builder::BatchBuilder;
use super::compression::{Codec, decompress, repair_lz4_header};
use crate::primitives::Reader;

/// One entry of a log: a record batch or a legacy message.
#[derive(Debug)]
pub struct Entry<'a> {
    stored: &'a [u8],
    /// The equivalent batch of magic 2, if the entry is a legacy message.
    converted: Option<Vec<u8>>,
}

impl<'a> Entry<'a> {
    /// Parses the first entry in `bytes`. A legacy message is fully decoded here, including its checksum and
    /// records.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, BatchError> {
        let len = entry_len(bytes)?.ok_or(BatchError::TooShort)?;
        let stored = &bytes[..len];
        let converted = if is_legacy(stored) { Some(as_batch(stored)?) } else { None };
        Ok(Self { stored, converted })
    }

    /// The bytes as stored in the log.
    pub fn stored(&self) -> &'a [u8] {
        self.stored
    }

    /// The entry as a batch of magic 2.
    #[inline]
    pub fn batch(&self) -> BatchView<'_> {
        BatchView::parse(self.converted.as_deref().unwrap_or(self.stored))
            .expect("the entry was validated in parse")
    }

    pub fn magic(&self) -> i8 {
        self.stored[MAGIC_AT] as i8
    }

    /// The stored checksum.
    pub fn crc(&self) -> u32 {
        match self.converted {
            Some(_) => u32::from_be_bytes(self.stored[CRC_AT..MAGIC_AT].try_into().expect("four bytes")),
            None => self.batch().crc(),
        }
    }

    /// The codec id from the stored attributes.
    pub fn codec_bits(&self) -> i16 {
        match self.converted {
            Some(_) => i16::from(self.stored[MAGIC_AT + 1] as i8 & CODEC_MASK),
            None => self.batch().attributes() & i16::from(CODEC_MASK),
        }
    }
}

/// Returns the size of the entry at the start of `bytes`, or `None` if it is incomplete.
pub fn entry_len(bytes: &[u8]) -> Result<Option<usize>, BatchError> {
    match next_len(bytes)? {
        Some(len) if !is_legacy(bytes) && len < HEADER_BYTES => {
            Err(BatchError::BadLength((len - LENGTH_OVERHEAD_BYTES) as i32))
        }
        len => Ok(len),
    }
}

/// Iterates over consecutive entries. Stops when no complete entry is left, or after the first error.
pub fn entries(bytes: &[u8]) -> impl Iterator<Item = Result<Entry<'_>, BatchError>> {
    let mut rest = bytes;
    std::iter::from_fn(move || match Entry::parse(rest) {
        Ok(entry) => {
            rest = &rest[entry.stored.len()..];
            Some(Ok(entry))
        }
        Err(BatchError::TooShort) => None,
        Err(error) => {
            rest = &[];
            Some(Err(error))
        }
    })
}

fn is_legacy(entry: &[u8]) -> bool {
    entry.get(MAGIC_AT).is_some_and(|magic| *magic < MAGIC as u8)
}

struct Message<'a> {
    offset: i64,
    magic: i8,
    attributes: i8,
    timestamp: i64,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
}

impl<'a> Message<'a> {
    fn parse(stored: &'a [u8]) -> Result<Self, BatchError> {
        let mut crc = flate2::Crc::new();
        crc.update(&stored[MAGIC_AT..]);
        let field = stored[CRC_AT..MAGIC_AT].try_into().expect("four bytes");
        let (stored_crc, computed) = (u32::from_be_bytes(field), crc.sum());
        if stored_crc != computed {
            return Err(BatchError::BadCrc { stored: stored_crc, computed });
        }
        let offset = i64::from_be_bytes(stored[..8].try_into().expect("eight bytes"));
        Self::read(stored, offset).ok_or(BatchError::BadMessage)
    }

    fn read(stored: &'a [u8], offset: i64) -> Option<Self> {
        let mut reader = Reader::with_budget(&stored[MAGIC_AT..], 0);
        let (magic, attributes) = (reader.i8().ok()?, reader.i8().ok()?);
        let timestamp = if magic == 0 { NO_TIMESTAMP } else { reader.i64().ok()? };
        let mut field = || -> Option<Option<&'a [u8]>> {
            match usize::try_from(reader.i32().ok()?) {
                Ok(len) => reader.take(len).ok().map(Some),
                Err(_) => Some(None),
            }
        };
        let (key, value) = (field()?, field()?);
        Some(Self { offset, magic, attributes, timestamp, key, value })
    }

    fn has_log_append_time(&self) -> bool {
        self.magic == 1 && self.attributes & LOG_APPEND_TIME != 0
    }

    fn decompressed(&self) -> Result<Option<Vec<u8>>, BatchError> {
        let codec =
            Codec::from_attributes(i16::from(self.attributes & CODEC_MASK)).ok_or(BatchError::BadMessage)?;
        if codec == Codec::None {
            return Ok(None);
        }
        let mut compressed = Cow::Borrowed(self.value.ok_or(BatchError::BadMessage)?);
        if codec == Codec::Lz4 && self.magic == 0 {
            // Kafka: with magic 0, the LZ4 frame header has an incorrect checksum.
            repair_lz4_header(compressed.to_mut());
        }
        decompress(codec, &compressed, DECOMPRESSED_BYTES_MAX).map(Some).map_err(|_| BatchError::BadMessage)
    }
}

fn as_batch(stored: &[u8]) -> Result<Vec<u8>, BatchError> {
    let outer = Message::parse(stored)?;
    let decompressed = outer.decompressed()?;
    let mut messages = match &decompressed {
        None => vec![Message::parse(stored)?],
        Some(decompressed) => parse_all(decompressed)?,
    };
    let last = messages.last().ok_or(BatchError::BadMessage)?.offset;
    if decompressed.is_some() && outer.magic == 1 {
        for message in &mut messages {
            message.offset = outer.offset.wrapping_sub(last).wrapping_add(message.offset);
        }
    }
    let base_offset = messages[0].offset;
    let delta = |offset: i64| {
        let delta = offset.checked_sub(base_offset).and_then(|delta| i32::try_from(delta).ok());
        delta.filter(|delta| *delta >= 0).ok_or(BatchError::BadMessage)
    };
    let log_append_time = outer.has_log_append_time();
    let mut batch = BatchBuilder::new(BatchHeader {
        base_offset,
        log_append_time,
        max_timestamp: outer.timestamp,
        last_offset_delta: delta(outer.offset)?,
        ..BatchHeader::default()
    });
    for message in &messages {
        let timestamp = if log_append_time { outer.timestamp } else { message.timestamp };
        let headers = std::iter::empty();
        let appended =
            batch.append_at(delta(message.offset)?, timestamp, message.key, message.value, headers);
        appended.map_err(|_| BatchError::BadMessage)?;
    }
    batch.build().map_err(|_| BatchError::BadMessage)
}

fn parse_all(mut bytes: &[u8]) -> Result<Vec<Message<'_>>, BatchError> {
    let mut messages = Vec::new();
    // Kafka: a truncated last message is ignored.
    while let Some(len) = next_len(bytes)? {
        let (message, rest) = bytes.split_at(len);
        if !is_legacy(message) {
            return Err(BatchError::BadMessage);
        }
        messages.push(Message::parse(message)?);
        bytes = rest;
    }
    Ok(messages)
}

const CRC_AT: usize = 12;
const MAGIC_AT: usize = 16;
const CODEC_MASK: i8 = 0x07;
const LOG_APPEND_TIME: i8 = 0x08;
/// A compressed message that expands beyond this size is treated as corrupt.
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::compression::Decompressor;

    /// Offset, timestamp and key of each record.
    type RecordSummaries = Vec<(i64, i64, String)>;

    fn bytes(hex: &str) -> Vec<u8> {
        let digits = hex.as_bytes().chunks(2);
        digits.map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap()).collect()
    }

    fn summarize(stored: &[u8]) -> RecordSummaries {
        let mut all = Vec::new();
        for entry in entries(stored) {
            let entry = entry.unwrap();
            let batch = entry.batch();
            assert_eq!((batch.verify_crc(), batch.leader_epoch(), batch.producer_id()), (Ok(()), -1, -1));
            let mut last = 0;
            for record in batch.records(&mut Decompressor::new(), 1 << 20).unwrap() {
                let record = record.unwrap();
                let key = String::from_utf8(record.key.unwrap().to_vec()).unwrap();
                last = batch.offset_of(&record);
                all.push((last, batch.timestamp_of(&record), key));
            }
            assert_eq!(batch.last_offset(), last);
        }
        all
    }

    /// Written by Apache Kafka.
    const PLAIN_1: &str = "00000000000003e800000022c715e92901000000018bcfe56800000000056b65792d300000000776616c75652d3000000000000003e900000022a69412f501000000018bcfe56805000000056b65792d310000000776616c75652d31";
    const GZIP_1: &str = "00000000000003ea00000070aa3dca9301010000018bcfe56805ffffffff0000005a1f8b08000000000000ff63608003a5e3a22f3519810cc6eef34f334022acd9a995ba0640067b59624e692a98090220454acba6087d85ab6685a93644a83684aa6602a9de6737a512ae9a19a6da08a1da08000fce893a8a000000";
    const LZ4_0: &str = "00000000000003ea000000781516fb770003ffffffff0000006a04224d1860401a5b00000011000100a103e80000001ae4ffc8290f00f100056b65792d300000000776616c75650b005000000003e9260041085db4d00f0001260016312600000b0000260010ea260041e6ca379a0f00012600c0320000000776616c75652d3200000000";
    const APPEND_TIME: &str = "00000000000000020000008465149fa8010a0000018bcfe56be7ffffffff0000006e82534e415050590000000001000000010000005a8a0100001901802268ccf21901080000018bcfe56be7000000056b65792d300000000776616c7565050b0101200100000022846e8ee0462e000031192e010b01010002012e0c6af90daa462e002c320000000776616c75652d32";
    const TIME: i64 = 1_700_000_000_000;

    fn expected(first: i64, times: &[i64]) -> RecordSummaries {
        times.iter().zip(0..).map(|(time, at)| (first + at, *time, format!("key-{at}"))).collect()
    }

    #[test]
    fn legacy_messages_convert_to_batches() {
        assert_eq!(summarize(&bytes(PLAIN_1)), expected(1000, &[TIME, TIME + 5]));
        assert_eq!(summarize(&bytes(GZIP_1)), expected(1000, &[TIME, TIME + 5, TIME + 3]));
        assert_eq!(summarize(&bytes(LZ4_0)), expected(1000, &[-1, -1, -1]));
        let append_time = bytes(APPEND_TIME);
        assert_eq!(summarize(&append_time), expected(0, &[TIME + 999; 3]));
        assert!(Entry::parse(&append_time).unwrap().batch().has_log_append_time());
        let together = bytes(&[GZIP_1, PLAIN_1].concat());
        assert_eq!(summarize(&together).len(), 5);
    }

    #[test]
    fn corrupt_or_truncated_message_is_rejected() {
        for good in [PLAIN_1, GZIP_1, LZ4_0] {
            let good = bytes(good);
            let len = entry_len(&good).unwrap().unwrap();
            for at in 12..len {
                let mut bad = good.clone();
                bad[at] ^= 1;
                assert!(Entry::parse(&bad).is_err(), "byte {at}");
                assert!(Entry::parse(&good[..at]).is_err(), "{at} bytes");
            }
        }
    }
}

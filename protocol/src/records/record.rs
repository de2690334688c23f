//! Iterates over the records of a batch without copying them.

use std::borrow::Cow;
use std::fmt;

use super::batch::BatchView;
use super::compression::{Codec, DecompressError, Decompressor};
use super::skim::{RecordsSummary, skim};
use crate::primitives::{DecodeError, Reader};

/// Why a batch's records cannot be decoded. Kafka responds to all of these with INVALID_RECORD or a more
/// severe error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordError {
    /// The codec id is unknown.
    BadCodec(i16),
    Decompress(DecompressError),
    /// The record count is negative.
    BadCount(i32),
    /// The input ends inside a record, or a length in a record exceeds the remaining input.
    TooShort,
    /// A varint exceeds its maximum length.
    BadVarint,
    /// A record's size differs from its length field.
    BadLength,
    /// A header count or header key length is negative, or the count exceeds the remaining bytes.
    BadHeader,
    /// There are bytes after the last record.
    Trailing,
    /// A record of a compressed batch exceeds the size limit once decompressed.
    TooLong {
        bytes: usize,
        bytes_max: usize,
    },
}

impl fmt::Display for RecordError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BadCodec(bits) => write!(f, "unknown compression codec id {bits}"),
            Self::Decompress(error) => error.fmt(f),
            Self::BadCount(count) => write!(f, "invalid record count {count}"),
            Self::TooShort => f.write_str("a record is truncated"),
            Self::BadVarint => f.write_str("a varint in a record is too long"),
            Self::BadLength => f.write_str("a record's size does not match its length field"),
            Self::BadHeader => f.write_str("a record header is malformed"),
            Self::Trailing => f.write_str("unexpected bytes after the last record"),
            Self::TooLong { bytes, bytes_max } => {
                write!(f, "a record has {bytes} bytes when decompressed, the topic allows {bytes_max}")
            }
        }
    }
}

impl std::error::Error for RecordError {}

impl From<DecompressError> for RecordError {
    fn from(error: DecompressError) -> Self {
        Self::Decompress(error)
    }
}

impl From<DecodeError> for RecordError {
    fn from(error: DecodeError) -> Self {
        match error {
            DecodeError::Varint => Self::BadVarint,
            _ => Self::TooShort,
        }
    }
}

/// One record. Offset and timestamp are relative to the batch: see `BatchView::offset_of` and `timestamp_of`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// Unused by every version so far.
    pub attributes: i8,
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    headers: Headers<'a>,
    len: usize,
}

impl<'a> Record<'a> {
    /// The record's size in bytes, according to its length field.
    #[allow(clippy::len_without_is_empty, reason = "no record is empty")]
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn headers(&self) -> Headers<'a> {
        self.headers
    }

    /// Creates a record without content; a non-null key is represented as empty.
    pub(super) fn outline(
        len: usize,
        attributes: i8,
        timestamp_delta: i64,
        offset_delta: i32,
        has_key: bool,
    ) -> Self {
        let headers = Headers { remaining: 0, bytes: &[] };
        let key = has_key.then_some(&[][..]);
        Self { attributes, timestamp_delta, offset_delta, key, value: None, headers, len }
    }

    #[inline(always)]
    fn read(r: &mut Reader<'a>) -> Result<Self, RecordError> {
        let len = usize::try_from(r.varint()?).map_err(|_| RecordError::BadLength)?;
        let mut body = Reader::with_budget(r.take(len)?, 0);
        let record = Self {
            attributes: body.i8()?,
            timestamp_delta: body.varlong()?,
            offset_delta: body.varint()?,
            key: nullable(&mut body)?,
            value: nullable(&mut body)?,
            headers: Headers::read(&mut body)?,
            len,
        };
        if body.remaining() > 0 { Err(RecordError::BadLength) } else { Ok(record) }
    }
}

/// Kafka: every negative length is null.
#[inline(always)]
fn nullable<'a>(r: &mut Reader<'a>) -> Result<Option<&'a [u8]>, RecordError> {
    match usize::try_from(r.varint()?) {
        Ok(len) => Ok(Some(r.take(len)?)),
        Err(_) => Ok(None),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header<'a> {
    /// Expected to be UTF-8, but not validated.
    pub key: &'a [u8],
    pub value: Option<&'a [u8]>,
}

impl<'a> Header<'a> {
    pub fn key_text(&self) -> Cow<'a, str> {
        String::from_utf8_lossy(self.key)
    }

    fn read(r: &mut Reader<'a>) -> Result<Self, RecordError> {
        let key_len = usize::try_from(r.varint()?).map_err(|_| RecordError::BadHeader)?;
        Ok(Self { key: r.take(key_len)?, value: nullable(r)? })
    }
}

/// A record's headers, in order and including duplicate keys. They were validated with the record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Headers<'a> {
    remaining: usize,
    bytes: &'a [u8],
}

impl<'a> Headers<'a> {
    #[inline(always)]
    fn read(body: &mut Reader<'a>) -> Result<Self, RecordError> {
        let count = usize::try_from(body.varint()?).map_err(|_| RecordError::BadHeader)?;
        let bytes = body.rest();
        // Kafka: the count is compared with the bytes left before any header is read.
        if count > bytes.len() {
            return Err(RecordError::BadHeader);
        }
        for _ in 0..count {
            Header::read(body)?;
        }
        Ok(Self { remaining: count, bytes: &bytes[..bytes.len() - body.remaining()] })
    }
}

impl<'a> Iterator for Headers<'a> {
    type Item = Header<'a>;

    #[inline]
    fn next(&mut self) -> Option<Header<'a>> {
        self.remaining = self.remaining.checked_sub(1)?;
        let mut r = Reader::with_budget(self.bytes, 0);
        let header = Header::read(&mut r).expect("headers were validated with the record");
        self.bytes = r.rest();
        Some(header)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.remaining, Some(self.remaining))
    }
}

impl ExactSizeIterator for Headers<'_> {}

impl fmt::Debug for Headers<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(*self).finish()
    }
}

/// Iterates over `count` records in uncompressed `bytes`. Stops after the first error.
pub fn records(bytes: &[u8], count: i32) -> Records<'_> {
    Records { reader: Reader::with_budget(bytes, 0), remaining: count, state: State::Reading }
}

#[derive(Clone, Debug)]
pub struct Records<'a> {
    reader: Reader<'a>,
    remaining: i32,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Reading,
    Ended,
}

impl Records<'_> {
    /// Summarizes the records. Must be called before the first `next`.
    pub(super) fn skim(&self) -> Option<RecordsSummary> {
        skim(self.reader.rest(), self.remaining)
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<Record<'a>, RecordError>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.state == State::Ended {
            return None;
        }
        let next = match self.remaining {
            1.. => Record::read(&mut self.reader),
            0 if self.reader.remaining() == 0 => {
                self.state = State::Ended;
                return None;
            }
            0 => Err(RecordError::Trailing),
            count => Err(RecordError::BadCount(count)),
        };
        self.remaining = self.remaining.wrapping_sub(1);
        if next.is_err() {
            self.state = State::Ended;
        }
        Some(next)
    }
}

impl<'a> BatchView<'a> {
    /// Iterates over the records, decompressing them into `decompressor` if needed, up to `cap_bytes`.
    pub fn records<'d>(
        &self,
        decompressor: &'d mut Decompressor,
        cap_bytes: usize,
    ) -> Result<Records<'d>, RecordError>
    where
        'a: 'd,
    {
        let codec = self.codec().ok_or(RecordError::BadCodec(self.attributes() & 7))?;
        let bytes = match codec {
            Codec::None => self.records_bytes(),
            _ if self.count() == 0 && self.records_bytes().is_empty() => &[],
            _ => decompressor.decompress(codec, self.records_bytes(), cap_bytes)?,
        };
        Ok(records(bytes, self.count()))
    }

    pub fn offset_of(&self, record: &Record<'_>) -> i64 {
        self.base_offset().wrapping_add(record.offset_delta.into())
    }

    pub fn timestamp_of(&self, record: &Record<'_>) -> i64 {
        if self.has_log_append_time() {
            self.max_timestamp()
        } else {
            self.base_timestamp().wrapping_add(record.timestamp_delta)
        }
    }
}

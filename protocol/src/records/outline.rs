//! Record outlines: each record's offset, timestamp and whether it has a key. This needs no record content,
//! so it works for batches of any size: a highly compressed batch is streamed through a small window.

use std::fmt;
use std::io::Read;

use super::batch::BatchView;
use super::compression::{Codec, DecompressError, Decompressor, stream_decoder};
use super::record::{Record, RecordError, Records};
use super::skim::RecordsSummary;
use crate::primitives::{DecodeError, Reader};

/// A batch that expands by at most this factor is fully decompressed into memory, which is faster.
const BUFFERED_FACTOR: usize = 64;
const BUFFERED_BYTES_MIN: usize = 1 << 20;
const WINDOW_BYTES: usize = 64 << 10;
/// The maximum size of a varint in a record.
const NUMBER_BYTES_MAX: usize = 10;

impl<'a> BatchView<'a> {
    /// Iterates over the records, possibly without their keys, values and headers; a non-null key is then
    /// empty. Fails if the decompressed size exceeds `cap_bytes`.
    #[inline]
    pub fn outlines<'d>(
        &self,
        decompressor: &'d mut Decompressor,
        cap_bytes: usize,
    ) -> Result<Outlines<'d>, RecordError>
    where
        'a: 'd,
    {
        let buffered_bytes_max = self.batch_len().saturating_mul(BUFFERED_FACTOR).max(BUFFERED_BYTES_MIN);
        match self.records(decompressor, buffered_bytes_max.min(cap_bytes)) {
            Err(RecordError::Decompress(DecompressError::TooLarge { .. }))
                if buffered_bytes_max < cap_bytes =>
            {
                let codec = self.codec().unwrap_or_default();
                let source = stream_decoder(codec, self.records_bytes())?;
                Ok(Outlines(Source::Streaming(RecordStream::new(source, codec, self.count(), cap_bytes))))
            }
            records => Ok(Outlines::buffered(records?)),
        }
    }
}

#[derive(Debug)]
pub struct Outlines<'a>(Source<'a>);

#[derive(Debug)]
enum Source<'a> {
    Buffered(Records<'a>),
    Streaming(RecordStream<'a>),
}

impl<'a> Outlines<'a> {
    pub(super) fn buffered(records: Records<'a>) -> Self {
        Self(Source::Buffered(records))
    }

    /// Summarizes buffered records. Must be called before the first `next`.
    pub(super) fn skim(&self) -> Option<RecordsSummary> {
        match &self.0 {
            Source::Buffered(records) => records.skim(),
            Source::Streaming(_) => None,
        }
    }
}

impl<'a> Iterator for Outlines<'a> {
    type Item = Result<Record<'a>, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        match &mut self.0 {
            Source::Buffered(records) => records.next(),
            Source::Streaming(stream) => stream.next(),
        }
    }
}

struct RecordStream<'a> {
    source: Box<dyn Read + 'a>,
    codec: Codec,
    window: Box<[u8]>,
    /// `at..end` is the unconsumed part of the window.
    at: usize,
    end: usize,
    cap_bytes: usize,
    decompressed_bytes: usize,
    records_left: i32,
    has_ended: bool,
}

impl<'a> RecordStream<'a> {
    fn new(source: Box<dyn Read + 'a>, codec: Codec, count: i32, cap_bytes: usize) -> Self {
        Self {
            source,
            codec,
            window: vec![0; WINDOW_BYTES].into(),
            at: 0,
            end: 0,
            cap_bytes,
            decompressed_bytes: 0,
            records_left: count,
            has_ended: false,
        }
    }

    /// Yields the next record, with the same errors and termination as [`Records`].
    fn next(&mut self) -> Option<Result<Record<'a>, RecordError>> {
        if self.has_ended {
            return None;
        }
        let next = match self.records_left {
            1.. => self.record(),
            0 => match self.peek(1) {
                Ok([]) => {
                    self.has_ended = true;
                    return None;
                }
                Ok(_) => Err(RecordError::Trailing),
                Err(error) => Err(error),
            },
            count => Err(RecordError::BadCount(count)),
        };
        self.records_left = self.records_left.wrapping_sub(1);
        self.has_ended = next.is_err();
        Some(next)
    }

    fn record(&mut self) -> Result<Record<'a>, RecordError> {
        let len = self.number(&mut { NUMBER_BYTES_MAX }, |r| r.varint())?;
        let len = usize::try_from(len).map_err(|_| RecordError::BadLength)?;
        let mut remaining = len;
        let attributes = self.number(&mut remaining, |r| r.i8())?;
        let timestamp_delta = self.number(&mut remaining, |r| r.varlong())?;
        let offset_delta = self.number(&mut remaining, |r| r.varint())?;
        let has_key = self.skip_nullable(&mut remaining)?;
        self.skip_nullable(&mut remaining)?;
        let headers = self.number(&mut remaining, |r| r.varint())?;
        let headers = usize::try_from(headers).ok().filter(|headers| *headers <= remaining);
        for _ in 0..headers.ok_or(RecordError::BadHeader)? {
            let key = self.number(&mut remaining, |r| r.varint())?;
            self.skip(usize::try_from(key).map_err(|_| RecordError::BadHeader)?, &mut remaining)?;
            self.skip_nullable(&mut remaining)?;
        }
        if remaining > 0 {
            return Err(RecordError::BadLength);
        }
        Ok(Record::outline(len, attributes, timestamp_delta, offset_delta, has_key))
    }

    /// Reads a number, and deducts its size from the record's `remaining` bytes.
    fn number<T>(
        &mut self,
        remaining: &mut usize,
        read: impl FnOnce(&mut Reader<'_>) -> Result<T, DecodeError>,
    ) -> Result<T, RecordError> {
        let peeked = self.peek(NUMBER_BYTES_MAX.min(*remaining))?;
        let mut reader = Reader::with_budget(peeked, 0);
        let number = read(&mut reader)?;
        let taken = peeked.len() - reader.remaining();
        self.at += taken;
        *remaining -= taken;
        Ok(number)
    }

    /// Skips a length-prefixed field. Returns false if it is null.
    fn skip_nullable(&mut self, remaining: &mut usize) -> Result<bool, RecordError> {
        match usize::try_from(self.number(remaining, |r| r.varint())?) {
            Ok(bytes) => self.skip(bytes, remaining).map(|()| true),
            Err(_) => Ok(false),
        }
    }

    fn skip(&mut self, bytes: usize, remaining: &mut usize) -> Result<(), RecordError> {
        *remaining = remaining.checked_sub(bytes).ok_or(RecordError::TooShort)?;
        let mut bytes = bytes;
        while bytes > 0 {
            if self.at == self.end && !self.fill()? {
                return Err(RecordError::TooShort);
            }
            let step = bytes.min(self.end - self.at);
            self.at += step;
            bytes -= step;
        }
        Ok(())
    }

    /// Returns the next `bytes` bytes without consuming them; fewer only at the end of the input.
    fn peek(&mut self, bytes: usize) -> Result<&[u8], RecordError> {
        while self.end - self.at < bytes && self.fill()? {}
        Ok(&self.window[self.at..self.end.min(self.at + bytes)])
    }

    /// Refills the window. Returns false at the end of the input.
    fn fill(&mut self) -> Result<bool, RecordError> {
        self.window.copy_within(self.at..self.end, 0);
        (self.at, self.end) = (0, self.end - self.at);
        let read_bytes = self.source.read(&mut self.window[self.end..]);
        let read_bytes = read_bytes.map_err(|_| DecompressError::Corrupt(self.codec))?;
        self.end += read_bytes;
        self.decompressed_bytes += read_bytes;
        if self.decompressed_bytes > self.cap_bytes {
            return Err(DecompressError::TooLarge { cap_bytes: self.cap_bytes }.into());
        }
        Ok(read_bytes > 0)
    }
}

impl fmt::Debug for RecordStream<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordStream").field("records_left", &self.records_left).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::super::batch::BatchHeader;
    use super::super::builder::BatchBuilder;
    use super::super::compression::compress;
    use super::super::record::Header;
    use super::*;

    const STREAMED: [Codec; 3] = [Codec::Gzip, Codec::Lz4, Codec::Zstd];

    fn stream(codec: Codec, records: &[u8], count: i32) -> Vec<Result<Record<'static>, RecordError>> {
        let mut compressed = Vec::new();
        compress(codec, None, records, &mut compressed);
        let source = stream_decoder(codec, &compressed).unwrap();
        let all = RecordStream::new(source, codec, count, 1 << 30);
        let mut out = Vec::new();
        let mut all = all;
        while let Some(next) = all.next() {
            out.push(next.map(|one| {
                let Record { attributes, timestamp_delta, offset_delta, key, .. } = one;
                Record::outline(one.len(), attributes, timestamp_delta, offset_delta, key.is_some())
            }));
        }
        out
    }

    fn outline(record: &Record<'_>) -> Record<'static> {
        let Record { attributes, timestamp_delta, offset_delta, key, .. } = record;
        Record::outline(record.len(), *attributes, *timestamp_delta, *offset_delta, key.is_some())
    }

    #[test]
    fn streamed_records_match_buffered_records() {
        let mut builder = BatchBuilder::new(BatchHeader::default());
        for number in 0..300_i64 {
            let value = vec![number as u8; (number * number) as usize];
            let key = (number % 3 > 0).then_some(&value[..value.len() / 2]);
            let header = Header { key: b"name", value: (number % 2 > 0).then_some(&value) };
            builder
                .append(number << (number % 50), key, Some(&value), &vec![header; number as usize % 4])
                .unwrap();
        }
        let batch = builder.build().unwrap();
        let view = BatchView::parse(&batch).unwrap();
        let mut decompressor = Decompressor::new();
        let buffered: Vec<_> =
            view.records(&mut decompressor, 0).unwrap().map(|one| outline(&one.unwrap())).collect();
        for codec in STREAMED {
            let streamed: Result<Vec<_>, _> = stream(codec, view.records_bytes(), 300).into_iter().collect();
            assert!(streamed.as_ref() == Ok(&buffered), "{codec:?}");
        }
    }

    #[test]
    fn streaming_reports_the_same_errors_as_buffering() {
        let good = [12, 0, 0, 0, 1, 1, 0];
        let broken: [(&[u8], i32); 8] = [
            (&[], 1),
            (&good, 2),
            (&good, 0),
            (&good, -1),
            (&[1], 1),
            (&[14, 0, 0, 0, 1, 1, 0, 0], 1),
            (&[12, 0, 0, 0, 40, 1, 0], 1),
            (&[12, 0, 0, 0, 1, 1, 1], 1),
        ];
        for (bytes, count) in broken {
            let buffered =
                super::super::record::records(bytes, count).last().unwrap().map(|one| outline(&one));
            let streamed = stream(Codec::Gzip, bytes, count).pop().unwrap();
            assert!(buffered.is_err());
            assert_eq!(streamed, buffered, "{bytes:?} as {count}");
        }
    }

    #[test]
    fn batch_may_expand_a_thousandfold() {
        for codec in STREAMED {
            let mut builder = BatchBuilder::new(BatchHeader { codec, ..BatchHeader::default() });
            builder.append(7, Some(b"key"), Some(&vec![0; 20 << 20]), &[]).unwrap();
            builder.append(9, None, None, &[]).unwrap();
            let batch = builder.build().unwrap();
            let view = BatchView::parse(&batch).unwrap();
            let mut decompressor = Decompressor::new();
            let all: Vec<_> =
                view.outlines(&mut decompressor, 1 << 30).unwrap().map(Result::unwrap).collect();
            let summary: Vec<_> = all.iter().map(|one| (view.timestamp_of(one), one.key.is_some())).collect();
            assert_eq!(summary, [(7, true), (9, false)], "{codec:?}");
            let capped =
                view.outlines(&mut decompressor, 19 << 20).and_then(|mut all| all.next().unwrap().map(drop));
            assert_eq!(capped, Err(DecompressError::TooLarge { cap_bytes: 19 << 20 }.into()), "{codec:?}");
        }
    }
}

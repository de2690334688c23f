//! A producer's batches, which it can renumber and split.

use std::mem;
use std::time::Instant;

use bytes::Bytes;
use protocol::records::batch::{BatchHeader, BatchView};
use protocol::records::builder::BatchBuilder;
use protocol::records::compression::{Codec, Decompressor};
use protocol::records::record::Header;

use super::outcome::Ticket;

/// A record to produce. It must be smaller than 1 GiB.
#[derive(Clone, Copy, Debug, Default)]
pub struct NewRecord<'a> {
    pub timestamp_ms: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: &'a [Header<'a>],
}

pub(super) struct OpenBatch {
    builder: BatchBuilder,
    tickets: Vec<Ticket>,
    pub(super) deadline: Instant,
}

pub(super) struct Batch {
    pub(super) bytes: Bytes,
    /// One for each record, in ascending order.
    pub(super) tickets: Vec<Ticket>,
    pub(super) deadline: Instant,
    /// Whether it has sequence numbers, which a retry must keep.
    pub(super) is_numbered: bool,
    /// Whether an attempt may have been written.
    pub(super) is_in_doubt: bool,
}

/// Upper bounds on the bytes besides keys and values.
const RECORD_OVERHEAD_BYTES: usize = 32;
const HEADER_OVERHEAD_BYTES: usize = 10;
const FITS: &str = "records and batches are far below the format's limit";
const VALID: &str = "this producer built the batch";

impl NewRecord<'_> {
    /// An upper bound on its size in a batch.
    pub fn bytes_max(&self) -> usize {
        let len = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        let headers = self.headers.iter().map(|it| it.key.len() + len(it.value) + HEADER_OVERHEAD_BYTES);
        len(self.key) + len(self.value) + headers.sum::<usize>() + RECORD_OVERHEAD_BYTES
    }
}

impl OpenBatch {
    pub(super) fn new(deadline: Instant, codec: Codec) -> Self {
        Self {
            builder: BatchBuilder::new(BatchHeader { codec, ..BatchHeader::default() }),
            tickets: Vec::new(),
            deadline,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.builder.uncompressed_bytes()
    }

    pub(super) fn push(&mut self, ticket: Ticket, record: &NewRecord<'_>) {
        self.builder.append(record.timestamp_ms, record.key, record.value, record.headers).expect(FITS);
        self.tickets.push(ticket);
    }

    pub(super) fn close(self) -> Batch {
        let bytes = self.builder.build().expect(FITS).into();
        Batch {
            bytes,
            tickets: self.tickets,
            deadline: self.deadline,
            is_numbered: false,
            is_in_doubt: false,
        }
    }
}

impl Batch {
    pub(super) fn view(&self) -> BatchView<'_> {
        BatchView::parse(&self.bytes).expect(VALID)
    }

    pub(super) fn number(&mut self, (producer_id, producer_epoch): (i64, i16), base_sequence: i32) {
        let header = BatchHeader::of(&self.view()).expect(VALID);
        let mut bytes = Vec::from(mem::take(&mut self.bytes));
        BatchHeader { producer_id, producer_epoch, base_sequence, ..header }.write(&mut bytes);
        (self.bytes, self.is_numbered) = (bytes.into(), true);
    }

    /// Returns the records whose index `is_kept`, in at most two batches: one for each half of this one.
    pub(super) fn split(&self, is_kept: impl Fn(usize) -> bool) -> Vec<Self> {
        let (view, mut decompressor) = (self.view(), Decompressor::new());
        let mut halves = [(); 2].map(|()| OpenBatch::new(self.deadline, view.codec().expect(VALID)));
        for (index, record) in view.records(&mut decompressor, i32::MAX as usize).expect(VALID).enumerate() {
            let (record, half) = (record.expect(VALID), &mut halves[2 * index / self.tickets.len()]);
            if is_kept(index) {
                half.builder
                    .append_record(&record, half.builder.count(), view.timestamp_of(&record))
                    .expect(FITS);
                half.tickets.push(self.tickets[index]);
            }
        }
        halves.into_iter().filter(|half| !half.tickets.is_empty()).map(OpenBatch::close).collect()
    }
}

//! Builds a compacted segment in memory: consumes batches and produces block-aligned buffers and indexes to
//! write.

use bytes::Bytes;
use protocol::records::batch::BatchView;

use super::rewrite::{BatchFilter, Retained};
use crate::batch_info::BatchInfo;
use crate::buffer::Buffer;
use crate::config::LogConfig;
use crate::format::SEGMENT_BYTES_MAX;
use crate::segment::{Indexes, MaxTimestamp};

pub(crate) struct SegmentBuilder {
    pub(crate) bytes: u32,
    pub(crate) latest: MaxTimestamp,
    pub(crate) indexes: Indexes,
    /// At least one batch was changed or dropped.
    pub(crate) is_changed: bool,
    filling: Buffer,
    full: Vec<Bytes>,
}

impl SegmentBuilder {
    pub(crate) fn new(base_offset: i64, config: &LogConfig) -> Self {
        Self {
            bytes: 0,
            latest: MaxTimestamp::NONE,
            indexes: Indexes::new(base_offset, config),
            is_changed: false,
            filling: Buffer::heap(WRITE_BYTES),
            full: Vec::new(),
        }
    }

    /// Filters a batch of the old segments and appends whatever is retained.
    pub(crate) fn add_batch(
        &mut self,
        batch: &BatchView<'_>,
        rewrite: &mut BatchFilter,
    ) -> Result<(), String> {
        let (retained, aborted) = rewrite.filter_batch(batch)?;
        if let Some(aborted) = aborted {
            self.indexes.aborted.append(aborted);
        }
        self.is_changed |= retained != Retained::All;
        match retained {
            Retained::All => self.push(batch),
            Retained::Some(bytes) => self.push(&BatchView::parse(&bytes).map_err(|error| error.to_string())?),
            Retained::Nothing => Ok(()),
        }
    }

    fn push(&mut self, batch: &BatchView<'_>) -> Result<(), String> {
        let info = BatchInfo::of(batch).ok_or("the batch's offsets are negative or overflow")?;
        let end = u64::from(self.bytes) + u64::from(info.bytes);
        if end > SEGMENT_BYTES_MAX {
            return Err("compacted data exceeds the maximum segment size".to_owned());
        }
        self.latest.record_batch(&info);
        self.indexes.record_batch(&info, self.bytes, self.latest);
        self.bytes += info.bytes;
        let mut rest = batch.bytes();
        while !rest.is_empty() {
            let (now, later) = rest.split_at(rest.len().min(self.filling.spare_capacity()));
            self.filling.extend(now);
            rest = later;
            if self.filling.spare_capacity() == 0 {
                self.full.push(std::mem::replace(&mut self.filling, Buffer::heap(WRITE_BYTES)).freeze());
            }
        }
        Ok(())
    }

    /// Returns the full buffers that are ready to be written, in order.
    pub(crate) fn take_full(&mut self) -> Vec<Bytes> {
        std::mem::take(&mut self.full)
    }

    /// Returns the last, partial buffer, padded to the block size.
    pub(crate) fn take_rest(&mut self) -> Bytes {
        let mut last = std::mem::replace(&mut self.filling, Buffer::heap(1));
        last.pad_to_block();
        last.freeze()
    }

    /// Encodes the index files. Kafka: the last time index entry holds the largest timestamp.
    pub(crate) fn encode_indexes(mut self) -> EncodedIndexes {
        self.indexes.times.append_last(self.latest.timestamp, self.latest.offset);
        EncodedIndexes {
            offsets: self.indexes.offsets.encode(),
            times: self.indexes.times.encode(),
            aborted: self.indexes.aborted.encode(),
        }
    }
}

/// The bytes of a segment's index files.
pub(crate) struct EncodedIndexes {
    pub(crate) offsets: Vec<u8>,
    pub(crate) times: Vec<u8>,
    pub(crate) aborted: Vec<u8>,
}

/// Bytes per write.
const WRITE_BYTES: usize = 1 << 20;

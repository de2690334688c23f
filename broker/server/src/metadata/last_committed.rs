//! A file next to the metadata log that names its last batch known to be committed. After a restart it keeps
//! the node from giving up that batch. It may lag, and a node works without it.

use std::cell::Cell;
use std::io;

use bytes::{Buf, BufMut};
use cluster::quorum::BatchId;
use protocol::crc32c::crc32c;
use reactor::host;
use reactor::log_limit::LogLimit;
use storage::checkpoint::read_small_file;
use storage::disk::{Class, Disk, Mode, Sync};
use storage::format::METADATA_LOG;

const NAME: &str = "millstream-committed";
const VERSION: u32 = 1;
const BYTES: usize = 36;

#[derive(Default)]
pub(super) struct LastCommittedFile {
    written: Cell<Option<BatchId>>,
    failure_log: LogLimit,
}

impl LastCommittedFile {
    /// `None` if the file is missing or unreadable.
    pub(super) async fn read(disk: &dyn Disk) -> Option<BatchId> {
        decode(&read_small_file(disk, &path(), BYTES).await.ok()??)
    }

    /// Overwrites the file in place, which needs no free space. After a failure, the next call tries again.
    pub(super) async fn update(&self, disk: &dyn Disk, batch: Option<BatchId>) {
        let Some(batch) = batch.filter(|it| Some(*it) != self.written.get()) else { return };
        match write(disk, batch).await {
            Ok(()) => self.written.set(Some(batch)),
            Err(error) => {
                if let Some(suppressed) = self.failure_log.admit(host().now_ns()) {
                    tracing::warn!(%error, suppressed, "failed to record the committed offset of the metadata log");
                }
            }
        }
    }
}

async fn write(disk: &dyn Disk, batch: BatchId) -> io::Result<()> {
    let (file, is_new) = match disk.open(&path(), Mode::Buffered).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            (disk.open(&path(), Mode::BufferedCreate).await?, true)
        }
        opened => (opened?, false),
    };
    file.write_at(0, encode(batch).into(), Sync::Durable, Class::Background).await?;
    if is_new { disk.sync_dir(METADATA_LOG).await } else { Ok(()) }
}

fn encode(batch: BatchId) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(BYTES);
    bytes.put_u32(VERSION);
    [batch.base_offset, batch.end_offset].into_iter().for_each(|it| bytes.put_i64(it));
    [batch.epoch, batch.previous_epoch].into_iter().for_each(|it| bytes.put_i32(it));
    bytes.put_u32(batch.crc);
    bytes.put_u32(crc32c(&bytes));
    bytes
}

fn decode(bytes: &[u8]) -> Option<BatchId> {
    let (mut fields, checksum) = bytes.split_last_chunk().filter(|_| bytes.len() == BYTES)?;
    (crc32c(fields) == u32::from_be_bytes(*checksum) && fields.get_u32() == VERSION).then(|| BatchId {
        base_offset: fields.get_i64(),
        end_offset: fields.get_i64(),
        epoch: fields.get_i32(),
        previous_epoch: fields.get_i32(),
        crc: fields.get_u32(),
    })
}

fn path() -> String {
    format!("{METADATA_LOG}/{NAME}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_or_partial_file_names_no_batch() {
        let batch = BatchId { base_offset: 7, end_offset: 9, epoch: 3, previous_epoch: 2, crc: 0xfeed };
        let mut bytes = encode(batch);
        assert_eq!([decode(&bytes), decode(&bytes[..20])], [Some(batch), None]);
        bytes[10] ^= 1;
        assert_eq!(decode(&bytes), None);
    }
}

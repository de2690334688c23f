//! Keeps a copy of records that a follower has to truncate, and that may have been acknowledged, for
//! `grace_period_ms`. The copy is a segment file in the root of the log directory, where Apache Kafka ignores
//! it.

use std::io;
use std::rc::Rc;

use reactor::host;
use storage::disk::{Class, Disk, Mode, Sync, SyncTarget};
use storage::log::{Log, LogIdentity, ReadOutcome, ReadRequest};

use super::log_dir::LogDir;

/// How the names of the copies start.
pub const TRUNCATED_PREFIX: &str = "millstream-truncated-";
const READ_BYTES: usize = 1 << 20;

/// Copies the batches from `offset` on, and returns the name of the file.
pub(super) async fn copy(
    log_dir: &LogDir,
    id: &LogIdentity,
    log: &Rc<Log>,
    offset: i64,
) -> io::Result<String> {
    let name =
        format!("{TRUNCATED_PREFIX}{}-{}-{}-{offset:020}.log", host().wall_ms(), id.topic_id, id.partition);
    let written = write(log_dir, &name, log, offset.max(log.local_start_offset())).await;
    if written.is_err() {
        let _ = log_dir.disk.remove(&name).await;
    }
    written.map(|()| name)
}

async fn write(log_dir: &LogDir, name: &str, log: &Rc<Log>, mut offset: i64) -> io::Result<()> {
    let disk = &log_dir.disk;
    let (file, mut position) = (disk.open(name, Mode::BufferedCreate).await?, 0);
    // Half, so that the replica can still fetch what replaces these records.
    let bytes_max = disk.spare_bytes() / 2;
    while offset < log.acknowledged_offset() {
        let slices = match log.read(ReadRequest::new(offset, READ_BYTES, log.acknowledged_offset(), true)) {
            ReadOutcome::Now(slices) => slices,
            ReadOutcome::Later(slices) => slices.await,
        };
        let bytes = slices.map_err(io::Error::other)?.parts.concat();
        let entries = protocol::records::legacy::entries(&bytes).map_while(Result::ok);
        let Some(next_offset) = entries.last().map(|it| it.batch().next_offset()) else { break };
        let end = position + bytes.len() as u64;
        if end > bytes_max {
            return Err(io::ErrorKind::StorageFull.into());
        }
        file.write_at(position, bytes.into(), Sync::Later, Class::Background).await?;
        (position, offset) = (end, next_offset);
    }
    log_dir
        .bulk_queue()
        .sync(vec![SyncTarget::File(name.to_owned()), SyncTarget::Directory(String::new())])
        .await
}

/// Removes the copies that are older than `grace_ms`. A failure is retried by the next call.
pub(crate) async fn expire(disk: &dyn Disk, grace_ms: i64) {
    for entry in disk.list("").await.unwrap_or_default() {
        let created_ms = entry
            .name
            .strip_prefix(TRUNCATED_PREFIX)
            .and_then(|it| it.split('-').next()?.parse::<i64>().ok());
        if created_ms.is_some_and(|it| host().wall_ms().saturating_sub(it) > grace_ms)
            && !entry.is_dir
            && disk.remove(&entry.name).await.is_ok()
        {
            tracing::info!(file = entry.name, "removed truncated records at the end of their grace period");
        }
    }
}

//! Writes the local logs of the restored node. Runs on a core.

use std::collections::BTreeMap;
use std::rc::Rc;

use cluster::metadata::{Partition, Topic};
use futures_util::{StreamExt, stream};
use protocol::ids::Uuid;
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use protocol::records::control::end_transaction;
use reactor::host;
use storage::Error;
use storage::cache::TailCache;
use storage::disk::Disk;
use storage::log::{AppendError, Log, LogConfig, LogIdentity, Offsets, Stamp};

use super::plan::{Plan, Records};

/// Each spends most of its time in fsyncs, which the device can merge.
const CONCURRENT_LOGS: usize = 32;
const BATCH_BYTES: usize = 256 << 10;

/// `disks` are by directory id.
pub(super) async fn write_all(plan: &Plan, disks: &BTreeMap<Uuid, Rc<dyn Disk>>) -> Result<(), Error> {
    let partitions =
        plan.image.topics.iter().flat_map(|topic| topic.partitions().iter().map(move |it| (topic, it)));
    let writes = partitions.map(|(topic, it)| write(plan, topic, it, disks[&it.directories[0]].clone()));
    // A log's operations must not be canceled, so the others complete after a failure.
    stream::iter(writes).buffer_unordered(CONCURRENT_LOGS).fold(Ok(()), async |all, one| all.and(one)).await
}

async fn write(plan: &Plan, topic: &Topic, partition: &Partition, disk: Rc<dyn Disk>) -> Result<(), Error> {
    let (id, now_ms) = ((topic.id, partition.index), host().wall_ms());
    let identity =
        LogIdentity { topic: topic.name.to_string(), partition: partition.index, topic_id: topic.id };
    let log =
        Log::open(disk, identity, LogConfig::default(), None, Rc::new(TailCache::new(0)), now_ms).await?;
    // To a cluster member, a replica without a directory is lost.
    log.create_directory().await?;
    let mut batches = plan.logs.get(&id).map_or_else(Vec::new, |records| batches_of(records, now_ms));
    if let Some(restored) = plan.partitions.get(&id) {
        log.restart_after(restored.prefix.clone()).await?;
        // No coordinator knows these transactions, so they would block `read_committed` consumers for good.
        batches.extend(restored.open_transactions().map(|it| {
            let header = BatchHeader {
                producer_id: it.producer_id,
                producer_epoch: it.epoch,
                ..BatchHeader::default()
            };
            end_transaction(header, now_ms, false, it.coordinator_epoch.max(0))
        }));
    }
    let stamp =
        Stamp { leader_epoch: partition.leader_epoch, log_append_time: None, offsets: Offsets::Assign };
    for batch in batches {
        log.append(&batch, stamp, now_ms).map_err(AppendError::into_storage)?;
        // Only a waiter learns that a full disk has rolled the batch back.
        let durable = log.durable(log.end_offset());
        log.flush().await;
        durable.await?;
    }
    log.close().await.map(drop)
}

fn batches_of(records: &Records, now_ms: i64) -> Vec<Vec<u8>> {
    const FITS: &str = "a backup is smaller than the largest batch";
    let (mut batches, mut records) = (Vec::new(), records.iter().peekable());
    while records.peek().is_some() {
        let mut batch = BatchBuilder::new(BatchHeader::default());
        while let Some((key, value)) = records.next_if(|_| batch.uncompressed_bytes() < BATCH_BYTES) {
            batch.append(now_ms, key.as_deref(), Some(value), &[]).expect(FITS);
        }
        batches.push(batch.build().expect(FITS));
    }
    batches
}

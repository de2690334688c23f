//! Brings `log-start-offset-checkpoint` up to date after a crash. Apache Kafka knows of DeleteRecords only
//! from that file, which lags the logs' own files by seconds.

use std::collections::BTreeMap;

use storage::Error;
use storage::checkpoint::{
    PartitionOffset, parse_log_start, parse_offsets, print_offsets, read_small_file, write_atomically,
};
use storage::data_dir::list_partitions;
use storage::disk::Disk;
use storage::format::{CLEAN_SHUTDOWN, LOG_START, LOG_STARTS};

/// Far above the size of a checkpoint file for any number of partitions that a broker can hold.
const FILE_BYTES_MAX: usize = 64 << 20;

pub(super) async fn save(disk: &dyn Disk) -> Result<(), Error> {
    let read = async |path: &str| read_small_file(disk, path, FILE_BYTES_MAX).await;
    if read(CLEAN_SHUTDOWN).await?.is_some() {
        return Ok(());
    }
    let lines = parse_offsets(&read(LOG_STARTS).await?.unwrap_or_default()).unwrap_or_default();
    let before: BTreeMap<_, _> = lines.into_iter().map(|it| ((it.topic, it.partition), it.offset)).collect();
    let mut after = before.clone();
    for (name, directory) in list_partitions(disk).await?.partitions {
        let bytes = read(&format!("{name}/{LOG_START}")).await?.unwrap_or_default();
        if let Ok(Some(offset)) = parse_log_start(&bytes) {
            let line = after.entry((directory.topic, directory.partition)).or_default();
            *line = offset.max(*line);
        }
    }
    if after == before {
        return Ok(());
    }
    let line = |((topic, partition), offset)| PartitionOffset { topic, partition, offset };
    write_atomically(disk, LOG_STARTS, print_offsets(&after.into_iter().map(line).collect::<Vec<_>>())).await
}

//! Reads all frames of a commit log into memory, for programs that pass them to
//! [`Log::replay`](crate::log::Log::replay). The broker streams them instead ([`Scan`]).

use std::collections::BTreeMap;

use super::leftover::LogKey;
use super::legacy::Frame;
use super::scan::{Scan, ScanOptions};
use crate::Error;
use crate::checkpoint::{parse_partition_metadata, read_small_file};
use crate::data_dir::list_partitions;
use crate::disk::{BLOCK_BYTES, Disk};
use crate::format::PARTITION_METADATA;
use crate::lease::{Lease, LeaseFiles};

/// The frames of one commit log file. Those of each log are in write order.
#[derive(Debug, Default)]
pub struct LeftoverCommitLog {
    pub frames: Vec<Frame>,
}

impl LeftoverCommitLog {
    /// Reads a commit log file, without the frames that the logs in its data directory have released. Fails
    /// on an I/O error, or if data that was written completely is corrupt.
    pub async fn read(disk: &dyn Disk, name: &str) -> Result<Self, Error> {
        let options = ScanOptions { cache_bytes: usize::MAX, is_salvaging: false };
        let Scan { file, logs } = Scan::read(disk, (0, name), options, &mut |_| {}).await?;
        let corruption = file.first_corruption().map(|it| it.clone().at(name));
        file.error.or(corruption).map_or(Ok(()), Err)?;
        let (leases, mut frames) = (leases(disk).await?, Vec::new());
        for ((topic_id, partition), leftover) in logs {
            frames.extend(leftover.legacy_frames(0, &LeaseFiles::default()).0);
            let runs = leftover.live_runs(leases.get(&(topic_id, partition)).copied());
            for (source, run) in runs.into_iter().filter(|(_, run)| !run.is_unproven) {
                let mut follows = run.follows;
                for place in &run.places {
                    let bytes = source.read(disk, *place).await?.into();
                    frames.push(Frame { topic_id, partition, follows, bytes });
                    follows = place.end_offset;
                }
            }
        }
        Ok(Self { frames })
    }
}

async fn leases(disk: &dyn Disk) -> Result<BTreeMap<LogKey, Lease>, Error> {
    let mut leases = BTreeMap::new();
    for (name, directory) in list_partitions(disk).await?.partitions {
        let metadata = read_small_file(disk, &format!("{name}/{PARTITION_METADATA}"), BLOCK_BYTES).await?;
        if let Ok(topic_id) = parse_partition_metadata(&metadata.unwrap_or_default())
            && let Some(lease) = LeaseFiles::read(disk, &name).await?.lease()
        {
            leases.insert((topic_id, directory.partition), lease);
        }
    }
    Ok(leases)
}

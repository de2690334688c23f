//! The parameters of the queue workload.

use std::fmt;
use std::time::Duration;

use clap::value_parser;
use serde::{Deserialize, Serialize};

use crate::number;
use crate::payload::HEAD_BYTES;

/// The longest wait for a response or for progress.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const NEWEST: i16 = i16::MAX;
pub(super) const BATCH_BYTES_MAX: usize = 1_000_000;
/// The approximate size of a record without its value.
const RECORD_OVERHEAD_BYTES: usize = 10;

#[derive(Clone, Debug, clap::Args, Serialize, Deserialize)]
pub(crate) struct Load {
    /// Members of the share group, each with its own thread and connection
    #[arg(long, default_value_t = 32, value_name = "N", value_parser = value_parser!(u32).range(1..=1000))]
    pub(super) workers: u32,
    /// Partitions of the topic, each with its own producer
    #[arg(long, default_value_t = 8, value_name = "N", value_parser = value_parser!(u32).range(1..=1000))]
    pub(super) partitions: u32,
    /// Records per run, rounded up to a multiple of the partitions
    #[arg(long, default_value_t = 4_000_000, value_name = "N", value_parser = value_parser!(u32).range(1000..))]
    pub(super) records: u32,
    /// Size of a record
    #[arg(long, default_value_t = 100, value_name = "BYTES", value_parser = record_size)]
    pub(super) size: usize,
    /// Records per produced batch, as far as they fit in 1 MB
    #[arg(long, default_value_t = 100, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    pub(super) batch: u32,
    /// Records that a worker requests at a time; the broker rounds up to the end of a batch
    #[arg(long, default_value_t = 100, value_name = "N", value_parser = value_parser!(i32).range(1..))]
    pub(super) max_records: i32,
    /// Size limit of a fetch; the default is that of Kafka's consumer
    #[arg(long, default_value = "50MiB", value_name = "BYTES", value_parser = number::bytes::<i32>)]
    pub(super) max_bytes: i32,
    /// Acquire no more than --max-records, like share.acquire.mode=record_limit
    #[arg(long)]
    pub(super) record_limit: bool,
    /// Percentage of records to release at their first delivery
    #[arg(long, default_value_t = 0, value_name = "N", value_parser = value_parser!(u8).range(0..=100))]
    pub(super) releases: u8,
    /// Produce the records while the workers run, instead of beforehand; the figures then include that work
    #[arg(long)]
    pub(super) live: bool,
    /// Restart the broker and drop its files from the page cache before the workers start
    #[arg(long, conflicts_with = "live")]
    #[serde(default)]
    pub(super) cold: bool,
}

impl Load {
    pub(super) fn records_per_partition(&self) -> u64 {
        self.records.div_ceil(self.partitions).into()
    }

    pub(crate) fn records_per_batch(&self) -> f64 {
        let fitting = (BATCH_BYTES_MAX / (self.size + RECORD_OVERHEAD_BYTES)).max(1);
        f64::from(self.batch).min(fitting as f64).min(f64::from(self.records) / f64::from(self.partitions))
    }

    /// Whether the record is released at its first delivery. The factor scatters these records.
    pub(super) fn is_released(&self, offset: i64) -> bool {
        offset % 100 * 37 % 100 < self.releases.into()
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}, {}, {} records of {} bytes produced {} in batches of {}, {} {} per fetch of up to {} bytes, \
             {}% released{}",
            number::with_noun(self.workers, "worker"),
            number::with_noun(self.partitions, "partition"),
            number::integer(self.records.into()),
            self.size,
            if self.live { "concurrently" } else { "beforehand" },
            self.batch,
            if self.record_limit { "at most" } else { "about" },
            self.max_records,
            number::integer(self.max_bytes.unsigned_abs().into()),
            self.releases,
            if self.cold { ", from a cold backlog" } else { "" }
        )
    }
}

fn record_size(text: &str) -> Result<usize, String> {
    let (size, sizes) = (number::bytes(text)?, HEAD_BYTES..=1_000_000);
    sizes.contains(&size).then_some(size).ok_or_else(|| format!("{size} is not in {sizes:?}"))
}

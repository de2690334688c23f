//! The latest load report of each broker.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::error_code::ErrorCode;
use protocol::messages::ReportLoadRequest;
use protocol::messages::report_load_request::PartitionLoad;

use crate::machine::Uptime;
use crate::metadata::Image;

/// The most partitions in one report.
pub const PARTITIONS_MAX: usize = 100_000;
const DISKS_MAX: usize = 1000;
/// Bounds each sum of a report, so that sums over the cluster cannot overflow.
const BYTES_MAX: u64 = 1 << 50;

/// A clone shares the reports.
#[derive(Clone, Debug, Default)]
pub struct Reports {
    by_broker: BTreeMap<i32, (Uptime, Arc<ReportLoadRequest>)>,
}

/// A broker's disks together, in bytes. All are 0 if it does not know them.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Storage {
    pub(super) total: u64,
    pub(super) used: u64,
    /// Of a single disk. The broker may put a new replica on any of them.
    pub(super) least_free: u64,
}

impl Reports {
    pub fn record(&mut self, image: &Image, report: ReportLoadRequest, now: Uptime) -> Result<(), ErrorCode> {
        if !is_registered(image, &report) {
            return Err(ErrorCode::STALE_BROKER_EPOCH);
        }
        if !is_valid(&report) {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        self.by_broker.retain(|id, _| image.brokers.contains_key(id));
        self.by_broker.insert(report.broker_id, (now, Arc::new(report)));
        Ok(())
    }

    /// Drops the reports from before `oldest`, and those of brokers that have restarted since.
    pub(super) fn expire(&mut self, image: &Image, oldest: Uptime) {
        self.by_broker.retain(|_, (received, report)| *received >= oldest && is_registered(image, report));
    }

    pub(super) fn contains(&self, broker_id: i32) -> bool {
        self.by_broker.contains_key(&broker_id)
    }

    /// Returns each reported partition with the broker that led it.
    pub(super) fn partitions(&self) -> impl Iterator<Item = (i32, &PartitionLoad)> {
        self.by_broker.iter().flat_map(|(id, (_, report))| report.partitions.iter().map(|it| (*id, it)))
    }

    pub(super) fn storage(&self, broker_id: i32) -> Storage {
        let Some((_, report)) = self.by_broker.get(&broker_id) else { return Storage::default() };
        // Elastic file systems claim exabytes.
        let bounded = |bytes: i64| bytes.unsigned_abs().min(BYTES_MAX / report.disks.len() as u64);
        let total: u64 = report.disks.iter().map(|it| bounded(it.total_bytes)).sum();
        let free = report.disks.iter().map(|it| bounded(it.free_bytes));
        Storage { total, used: total - free.clone().sum::<u64>(), least_free: free.min().unwrap_or(0) }
    }
}

fn is_registered(image: &Image, report: &ReportLoadRequest) -> bool {
    image.brokers.get(&report.broker_id).is_some_and(|it| it.epoch == report.broker_epoch)
}

fn is_valid(report: &ReportLoadRequest) -> bool {
    let mut figures = report.partitions.iter().flat_map(|it| [it.size_bytes, it.write_rate]);
    let add = |sum: u64, figure: i64| Some(sum + u64::try_from(figure).ok()?).filter(|it| *it <= BYTES_MAX);
    report.partitions.len() <= PARTITIONS_MAX
        && report.disks.len() <= DISKS_MAX
        && report.disks.iter().all(|it| (0..=it.total_bytes).contains(&it.free_bytes))
        && figures.try_fold(0, add).is_some()
}

//! Runs the measurements behind a recommendation, and divides the time among them.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::error::Error;
use super::machine::Machine;
use crate::measure::{Budget, DiskProbe, Latency, Throughput, wakeup_latency};

#[derive(Clone, Debug)]
pub struct Measurements {
    /// One for each filesystem with a data directory. Never empty.
    pub disks: Vec<DiskMeasurement>,
    pub wakeup: Latency,
}

#[derive(Clone, Debug)]
pub struct DiskMeasurement {
    /// The data directories on this filesystem. Never empty.
    pub dirs: Vec<PathBuf>,
    /// `None` if the filesystem reports no size.
    pub capacity_bytes: Option<u64>,
    pub is_direct: bool,
    pub fsync: Latency,
    /// One for each of [`WRITE_SIZES`].
    pub throughput: Vec<Throughput>,
}

pub(crate) const WRITE_SIZES: [u64; 4] = [64 << 10, 256 << 10, 1 << 20, 2 << 20];
/// The disk space that measuring takes, on one filesystem at a time.
pub(crate) const PROBE_BYTES: u64 = 64 << 20;

impl Measurements {
    /// A directory that does not exist yet is measured in its nearest ancestor that does, and is not created.
    pub fn take(
        machine: &Machine,
        dirs: &[PathBuf],
        reserve_bytes: u64,
        budget: &Budget<'_>,
    ) -> Result<Self, Error> {
        let filesystems = by_filesystem(dirs)?;
        assert!(!filesystems.is_empty(), "a broker has a data directory");
        let time = budget.time.mul_f64((1.0 - WAKEUP_SHARE) / filesystems.len() as f64);
        let disks = filesystems.into_iter().map(|(existing, dirs)| {
            measure_disk(&existing, dirs, reserve_bytes, &Budget { time, ..*budget })
                .map_err(|it| dir_error(&existing, &it))
        });
        let disks = disks.collect::<Result<_, _>>()?;
        let first = &machine.cpus[0];
        let other = machine.cpus[1..].iter().find(|cpu| !first.siblings.contains(&cpu.id));
        let budget = Budget { time: budget.time.mul_f64(WAKEUP_SHARE), ..*budget };
        let wakeup = wakeup_latency(other.map(|other| [first.id, other.id]), &budget).map_err(|error| {
            Error::new(format!("cannot measure wakeups: {error}"), "check the limit on threads (ulimit -u)")
        })?;
        Ok(Self { disks, wakeup })
    }
}

/// Groups the directories by filesystem, each group with an existing directory on it.
fn by_filesystem(dirs: &[PathBuf]) -> Result<Vec<(PathBuf, Vec<PathBuf>)>, Error> {
    let mut groups: Vec<(u64, PathBuf, Vec<PathBuf>)> = Vec::new();
    for dir in dirs {
        let (existing, device) = nearest_existing(dir).map_err(|error| dir_error(dir, &error))?;
        match groups.iter_mut().find(|(other, ..)| *other == device) {
            Some((.., dirs)) => dirs.push(dir.clone()),
            None => groups.push((device, existing, vec![dir.clone()])),
        }
    }
    Ok(groups.into_iter().map(|(_, existing, dirs)| (existing, dirs)).collect())
}

fn nearest_existing(dir: &Path) -> io::Result<(PathBuf, u64)> {
    for ancestor in std::path::absolute(dir)?.ancestors() {
        match fs::metadata(ancestor) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            metadata => return Ok((ancestor.to_owned(), metadata?.dev())),
        }
    }
    Err(io::ErrorKind::NotFound.into())
}

fn measure_disk(
    existing: &Path,
    dirs: Vec<PathBuf>,
    reserve_bytes: u64,
    budget: &Budget<'_>,
) -> io::Result<DiskMeasurement> {
    let step = Budget { time: budget.time / (WRITE_SIZES.len() as u32 + 1), ..*budget };
    // A new file each time, because overwriting is cheaper than the first write to preallocated space.
    let probe = || DiskProbe::create(existing, PROBE_BYTES, reserve_bytes);
    let (is_direct, fsync) = probe().and_then(|it| Ok((it.is_direct(), it.fsync_latency(&step)?)))?;
    // The sizes take turns, so that a busy period of the disk slows them all alike.
    let (turn, mut rounds) = (Budget { time: step.time / ROUNDS, ..step }, WRITE_SIZES.map(|_| Vec::new()));
    for _ in 0..ROUNDS {
        for (bytes, rounds) in WRITE_SIZES.into_iter().zip(&mut rounds) {
            rounds.push(probe()?.write_throughput(bytes, &turn)?);
        }
    }
    let space = rustix::fs::statvfs(existing)?;
    Ok(DiskMeasurement {
        dirs,
        capacity_bytes: Some(space.f_blocks.saturating_mul(space.f_frsize)).filter(|bytes| *bytes > 0),
        is_direct,
        fsync,
        throughput: rounds.map(Throughput::of_rounds).into(),
    })
}

fn dir_error(dir: &Path, error: &io::Error) -> Error {
    let hint = match error.kind() {
        io::ErrorKind::PermissionDenied => "run this as the broker's user or as root",
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "free some space on that disk",
        _ => "check that the data directory is on a mounted, writable disk",
    };
    Error::new(format!("cannot measure the disk of {}: {error}", dir.display()), hint)
}

const ROUNDS: u32 = 5;
const WAKEUP_SHARE: f64 = 0.1;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use test_support::machine::Fixture;

    use super::*;
    use crate::system::System;

    #[test]
    fn a_filesystem_is_measured_once_and_nothing_is_created() {
        let (fixture, disk) = (Fixture::container(), Fixture::empty());
        let machine = Machine::read(&System::new(&fixture.root)).unwrap();
        let dirs = [disk.path("a/b"), disk.path("c")];
        let measured = Measurements::take(&machine, &dirs, 0, &Budget::of(Duration::ZERO)).unwrap();
        let [only] = &measured.disks[..] else { panic!("{measured:?}") };
        assert_eq!(only.dirs, dirs);
        assert_eq!(only.throughput.iter().map(|it| it.write_bytes).collect::<Vec<_>>(), WRITE_SIZES);
        assert_eq!(fs::read_dir(&disk.root).unwrap().count(), 0);

        disk.write("c", "a file");
        let error = Measurements::take(&machine, &dirs[1..], 0, &Budget::of(Duration::ZERO)).unwrap_err();
        assert!(error.text.contains("/c: Not a directory"), "{error}");
    }
}

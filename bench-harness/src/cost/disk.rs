//! Counts the bytes and operations of the block device under a directory, whichever process caused them.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The unit of `/proc/diskstats`, whatever the device's sector size.
const SECTOR_BYTES: u64 = 512;

pub(super) struct Disk {
    directory: PathBuf,
    device: (u32, u32),
    at_start: DiskCounters,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DiskCounters {
    pub(super) reads: u64,
    pub(super) read_bytes: u64,
    pub(super) writes: u64,
    pub(super) written_bytes: u64,
}

impl Disk {
    pub(super) fn start(directory: &Path) -> Option<Self> {
        let device = block_device(directory)?;
        Some(Self { directory: directory.to_owned(), device, at_start: after_sync(directory, device)? })
    }

    /// Returns the counts since the start.
    pub(super) fn finish(&self) -> Option<DiskCounters> {
        after_sync(&self.directory, self.device)?.since(self.at_start)
    }
}

impl DiskCounters {
    fn parse(diskstats: &str, (major, minor): (u32, u32)) -> Option<Self> {
        let mut lines = diskstats.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let fields =
            lines.find(|it| it.len() > 9 && it[0].parse() == Ok(major) && it[1].parse() == Ok(minor))?;
        let field = |at: usize| fields[at].parse::<u64>().ok();
        Some(Self {
            reads: field(3)?,
            read_bytes: field(5)? * SECTOR_BYTES,
            writes: field(7)?,
            written_bytes: field(9)? * SECTOR_BYTES,
        })
    }

    fn since(self, before: Self) -> Option<Self> {
        Some(Self {
            reads: self.reads.checked_sub(before.reads)?,
            read_bytes: self.read_bytes.checked_sub(before.read_bytes)?,
            writes: self.writes.checked_sub(before.writes)?,
            written_bytes: self.written_bytes.checked_sub(before.written_bytes)?,
        })
    }
}

fn after_sync(directory: &Path, device: (u32, u32)) -> Option<DiskCounters> {
    rustix::fs::syncfs(File::open(directory).ok()?).ok()?;
    DiskCounters::parse(&fs::read_to_string("/proc/diskstats").ok()?, device)
}

/// Returns the major and minor number of a directory's block device, if it has one.
fn block_device(directory: &Path) -> Option<(u32, u32)> {
    let stats = fs::read_to_string("/proc/diskstats").ok()?;
    let number = fs::metadata(directory).ok()?.dev();
    let own = (rustix::fs::major(number), rustix::fs::minor(number));
    if DiskCounters::parse(&stats, own).is_some() {
        return Some(own);
    }
    // A multi-device file system has its own device number; its mount source names one of the devices.
    let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
    let source = fs::metadata(mount_source(&mounts, own)?).ok()?.rdev();
    let source = (rustix::fs::major(source), rustix::fs::minor(source));
    DiskCounters::parse(&stats, source).map(|_| source)
}

/// Returns the mount source of the file system with this device number.
fn mount_source(mounts: &str, (major, minor): (u32, u32)) -> Option<PathBuf> {
    let number = format!("{major}:{minor}");
    mounts.lines().find_map(|line| {
        let (place, source) = line.split_once(" - ")?;
        (place.split(' ').nth(2)? == number).then(|| source.split(' ').nth(1).map(PathBuf::from))?
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const DISKS: &str = "   7       0 loop0 0 0 0 0 0 0 0 0 0 0 0\n \
                         254       0 vda 3556485 210056 779083858 26755361 15858562 743425 702343208 5479544 0 1 2\n \
                         259       3 nvme0n1p1 1 2 3 4 5 6 7 8 9 10 11\n";

    #[test]
    fn counters_are_differences_in_bytes_and_operations() {
        let parse = |text| DiskCounters::parse(text, (259, 3)).unwrap();
        let (before, after) = (parse(DISKS), parse("259 3 nvme0n1p1 11 99 83 99 35 99 2055 99 99 99 99"));
        let expected = DiskCounters { reads: 10, read_bytes: 40 << 10, writes: 30, written_bytes: 1 << 20 };
        assert_eq!((after.since(before), before.since(after)), (Some(expected), None));
    }

    #[test]
    fn a_device_is_found_by_its_number() {
        let written_bytes = |device| DiskCounters::parse(DISKS, device).map(|it| it.written_bytes);
        assert_eq!(written_bytes((254, 0)), Some(702_343_208 * 512));
        assert_eq!(written_bytes((259, 3)), Some(7 * 512));
        assert_eq!(written_bytes((259, 0)), None);
        let mounts = "28 1 0:26 /root / rw shared:1 - btrfs /dev/nvme0n1p2 rw\n\
                      30 28 0:27 / /tmp rw - tmpfs tmpfs rw\n";
        assert_eq!(mount_source(mounts, (0, 26)), Some("/dev/nvme0n1p2".into()));
        assert_eq!(mount_source(mounts, (0, 99)), None);
    }
}

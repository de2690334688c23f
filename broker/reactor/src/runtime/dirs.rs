//! Probes the capabilities of a data directory's filesystem and device before any data is written.

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{major, minor};
use rustix::io::{ReadWriteFlags, pwritev2};
use storage::buffer::Buffer;
use storage::disk::BLOCK_BYTES;

use crate::file_system::mount_of;

/// The result of probing one data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirInfo {
    pub path: PathBuf,
    /// The filesystem type, such as `ext4`.
    pub filesystem: Option<String>,
    /// The mount source, usually a block device.
    pub device: Option<String>,
    pub direct: DirectIo,
    pub write_cache: WriteCache,
}

/// Whether the filesystem supports `O_DIRECT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DirectIo {
    Yes,
    /// Unsupported, for the given reason. Writes go through the page cache, with fdatasync.
    No(String),
    /// There was no free space for the probe.
    Untested,
}

impl DirectIo {
    pub(crate) fn is_used(&self) -> bool {
        !matches!(self, Self::No(_))
    }
}

/// The device's write cache mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteCache {
    /// A volatile cache: every durable write costs a device cache flush.
    Volatile,
    /// Like `Volatile`, but a single write can be forced to stable storage (FUA).
    Forced,
    /// No volatile cache.
    None,
    Unknown,
}

impl fmt::Display for DirInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let filesystem = self.filesystem.as_deref().unwrap_or("unknown filesystem");
        let device = self.device.as_deref().unwrap_or("unknown device");
        write!(f, "{}: {filesystem} on {device}, ", self.path.display())?;
        match &self.direct {
            DirectIo::Yes => f.write_str("direct I/O, ")?,
            DirectIo::No(reason) => write!(f, "NO DIRECT I/O ({reason}): slower, through the page cache, ")?,
            DirectIo::Untested => f.write_str("no free space to test direct I/O, ")?,
        }
        f.write_str(match self.write_cache {
            WriteCache::Volatile => "volatile write cache",
            WriteCache::Forced => "volatile write cache with forced writes",
            WriteCache::None => "no volatile write cache",
            WriteCache::Unknown => "write cache unknown",
        })
    }
}

/// Inspects a data directory, and writes, reads back and removes a probe file in it.
pub(super) fn inspect(path: &Path) -> io::Result<DirInfo> {
    let with_path = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
    let metadata = fs::metadata(path).map_err(with_path)?;
    if !metadata.is_dir() {
        return Err(with_path(io::ErrorKind::NotADirectory.into()));
    }
    let (filesystem, device) =
        mount_of(path).map(|it| (it.fs_type, it.mount_source.unwrap_or_else(|| "none".into()))).unzip();
    // On a filesystem with several devices or with subvolumes, `st_dev` identifies no real device, so prefer
    // the mount source.
    let source = device.as_ref().and_then(|device| fs::metadata(device).ok()).filter(is_device);
    let number = source.map_or(metadata.dev(), |device| device.rdev());
    let queue = Path::new("/sys/dev/block").join(format!("{}:{}", major(number), minor(number)));
    Ok(DirInfo {
        path: path.to_path_buf(),
        filesystem,
        device,
        direct: try_direct(path).map_err(with_path)?,
        write_cache: write_cache(&queue),
    })
}

fn is_device(metadata: &fs::Metadata) -> bool {
    metadata.file_type().is_block_device()
}

/// Reads the write cache mode. `block` is the device's sysfs directory; a disk partition's `queue` is in the
/// parent directory.
fn write_cache(block: &Path) -> WriteCache {
    let read = |name: &str| {
        let own = fs::read_to_string(block.join("queue").join(name));
        own.or_else(|_| fs::read_to_string(fs::canonicalize(block)?.join("../queue").join(name)))
    };
    match (read("write_cache").as_deref().map(str::trim), read("fua").as_deref().map(str::trim)) {
        (Ok("write back"), Ok("1")) => WriteCache::Forced,
        (Ok("write back"), _) => WriteCache::Volatile,
        (Ok("write through"), _) => WriteCache::None,
        _ => WriteCache::Unknown,
    }
}

fn try_direct(dir: &Path) -> io::Result<DirectIo> {
    let path = dir.join(".probe");
    let result = match probe(&path) {
        // A full disk must not prevent startup: existing data can still be read, and deleted to free space.
        Err(error) if is_out_of_space(&error) => probe_existing_files(dir),
        result => result,
    };
    match fs::remove_file(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound || is_out_of_space(&error) => result,
        Err(error) => Err(error),
        Ok(()) => result,
    }
}

/// Whether blocks, inodes or quota ran out. Some filesystems need a free block even to delete a file.
fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Checks for `O_DIRECT` support without writing, by opening the existing files.
fn probe_existing_files(dir: &Path) -> io::Result<DirectIo> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            let opened = OpenOptions::new().read(true).custom_flags(libc::O_DIRECT).open(entry.path());
            if opened.is_err_and(|error| error.raw_os_error() == Some(libc::EINVAL)) {
                return Ok(DirectIo::No(NO_DIRECT.into()));
            }
        }
    }
    Ok(DirectIo::Untested)
}

/// Tests what every append needs: a direct write that is durable in one call and can be read back.
fn probe(path: &Path) -> io::Result<DirectIo> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(true);
    // Open without `O_DIRECT` first, to distinguish an unwritable directory from missing direct I/O support.
    drop(options.open(path)?);
    let file = match options.custom_flags(libc::O_DIRECT).open(path) {
        Ok(file) => file,
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
            return Ok(DirectIo::No(NO_DIRECT.into()));
        }
        Err(error) => return Err(error),
    };
    match write_and_read_back(&file) {
        Ok(()) => Ok(DirectIo::Yes),
        Err(error) if is_unsupported(&error) => {
            Ok(DirectIo::No(format!("failed to write aligned blocks of {BLOCK_BYTES} bytes: {error}")))
        }
        Err(error) => Err(error),
    }
}

const NO_DIRECT: &str = "the filesystem does not support O_DIRECT";

/// Uses a single block, which a device with larger sectors rejects.
fn write_and_read_back(file: &File) -> io::Result<()> {
    let mut written = Buffer::heap(BLOCK_BYTES);
    written.as_mut_capacity().fill(0xa5);
    let slices = [io::IoSlice::new(written.as_mut_capacity())];
    let n = pwritev2(file, &slices, 0, ReadWriteFlags::DSYNC)?;
    let mut read = Buffer::heap(BLOCK_BYTES);
    file.read_exact_at(read.as_mut_capacity(), 0)?;
    if n != written.capacity() || read.as_mut_capacity() != written.as_mut_capacity() {
        return Err(io::Error::other("the probe file did not read back as written"));
    }
    Ok(())
}

fn is_unsupported(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EOPNOTSUPP | libc::ENOSYS))
}

#[cfg(test)]
mod tests {
    use test_support::machine::Fixture;

    use super::*;

    #[test]
    fn disk_partition_uses_the_parent_device_queue() {
        let sysfs = Fixture::empty();
        let write = |path, text| sysfs.write(path, text);
        write("disk/queue/write_cache", "write back\n");
        write("disk/queue/fua", "1\n");
        write("disk/part1/size", "8\n");
        write("plain/queue/write_cache", "write back\n");
        write("plain/queue/fua", "0\n");
        write("safe/queue/write_cache", "write through\n");
        assert_eq!(write_cache(&sysfs.path("disk/part1")), WriteCache::Forced);
        assert_eq!(write_cache(&sysfs.path("plain")), WriteCache::Volatile);
        assert_eq!(write_cache(&sysfs.path("safe")), WriteCache::None);
        assert_eq!(write_cache(&sysfs.path("gone")), WriteCache::Unknown);
    }

    #[test]
    fn error_names_the_unusable_directory() {
        let gone = inspect(Path::new("/nowhere/at/all")).unwrap_err();
        assert!(gone.to_string().contains("/nowhere/at/all"), "{gone}");
        assert!(inspect(Path::new("/proc/self/status")).is_err());
        let error = inspect(Path::new("/proc")).unwrap_err();
        assert!(error.to_string().starts_with("/proc: "), "{error}");
    }

    #[test]
    fn the_probe_leaves_nothing_behind() {
        let dir = Fixture::empty();
        assert_eq!(inspect(&dir.root).unwrap().path, dir.root);
        assert_eq!(fs::read_dir(&dir.root).unwrap().count(), 0);
    }
}

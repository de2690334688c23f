//! The ballast file reserves disk space for starting on a full disk, where the metadata log must grow before
//! clients are accepted. Without it such a broker could not start, and only a running broker can delete
//! topics.
#![allow(clippy::disallowed_methods, reason = "nothing else waits for this core during startup")]

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate, statfs, statvfs, syncfs};
use rustix::io::Errno;
use storage::format::BALLAST;

const BYTES: u64 = 1 << 20;
/// The ballast size on copy-on-write filesystems, where even overwriting needs free space.
const COPY_ON_WRITE_BYTES: u64 = 16 << 20;
/// Magic numbers of filesystems that never write in place: btrfs, bcachefs, ZFS.
const COPY_ON_WRITE: [u32; 3] = [0x9123_683e, 0xca45_1a4e, 0x2fc1_2fc1];

/// Releases the ballast of a full copy-on-write filesystem, where even opening the metadata log needs space,
/// because it rewrites the last block. Elsewhere that can wait until the start is known to proceed.
pub(super) fn release_for_replay(dir: &Path) {
    if sizes(dir).is_ok_and(|(bytes, free_bytes)| bytes == COPY_ON_WRITE_BYTES && free_bytes < bytes) {
        maintain(dir);
    }
}

/// Deletes the ballast if the disk is full, and otherwise makes sure that it exists.
pub(super) fn maintain(dir: &Path) {
    let result = sizes(dir).and_then(|(bytes, free_bytes)| reserve_or_release(dir, bytes, free_bytes));
    if let Err(error) = result {
        tracing::warn!(dir = %dir.display(), %error, "failed to maintain the ballast file, which reserves space for starting on a full disk");
    }
}

/// The size of the ballast on this filesystem, and its free space.
fn sizes(dir: &Path) -> io::Result<(u64, u64)> {
    let is_copy_on_write = COPY_ON_WRITE.contains(&(statfs(dir)?.f_type as u32));
    let space = statvfs(dir)?;
    Ok((if is_copy_on_write { COPY_ON_WRITE_BYTES } else { BYTES }, space.f_bavail * space.f_frsize))
}

fn reserve_or_release(dir: &Path, bytes: u64, free_bytes: u64) -> io::Result<()> {
    let path = dir.join(BALLAST);
    if free_bytes >= 4 * bytes {
        let file = File::options().create(true).truncate(false).write(true).open(path)?;
        return match fallocate(&file, FallocateFlags::empty(), 0, bytes) {
            // Some filesystems, such as old NFS, cannot preallocate.
            Err(Errno::OPNOTSUPP) => Ok(()),
            done => Ok(done?),
        };
    }
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        // Order: the space is free only once the filesystem has committed the deletion. An error of
        // `syncfs` may be about any program's file.
        removed => removed.and_then(|()| File::open(dir)).map(|dir| _ = syncfs(dir)),
    }
}

#[cfg(test)]
mod tests {
    use test_support::test_dir::TestDir;

    use super::*;

    #[test]
    fn ballast_is_kept_until_the_disk_is_full() {
        let dir = TestDir::new("ballast");
        for _ in 0..2 {
            reserve_or_release(dir.path(), BYTES, 1 << 40).unwrap();
            assert_eq!(fs::metadata(dir.join(BALLAST)).unwrap().len(), BYTES);
        }
        for _ in 0..2 {
            reserve_or_release(dir.path(), BYTES, 4096).unwrap();
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        }
    }
}

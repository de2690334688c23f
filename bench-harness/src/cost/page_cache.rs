//! Measures the page cache that a directory's files occupy, which a process's resident size leaves out.
//!
//! It uses `mincore`, because `cachestat` needs Linux 6.5.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{io, ptr};

use rustix::param::page_size;

/// The part of a file that is mapped at once.
const WINDOW_BYTES: u64 = 1 << 30;
const TIMEOUT: Duration = Duration::from_secs(30);

/// Does not follow symbolic links or enter other file systems.
pub(super) fn bytes_below(directory: &Path) -> io::Result<u64> {
    of_directory(directory, fs::metadata(directory)?.dev(), Instant::now() + TIMEOUT)
}

fn of_directory(directory: &Path, device: u64, deadline: Instant) -> io::Result<u64> {
    let mut total = 0;
    for entry in fs::read_dir(directory)? {
        if Instant::now() > deadline {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let cached = entry.and_then(|entry| match entry.metadata()? {
            // Only root can read it.
            _ if entry.file_name() == "lost+found" => Ok(0),
            it if it.is_dir() && it.dev() == device => of_directory(&entry.path(), device, deadline),
            it if it.is_file() && it.len() > 0 => of_file(&File::open(entry.path())?, it.len()),
            _ => Ok(0),
        });
        total += match cached {
            // The broker may be deleting segments.
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            cached => cached?,
        };
    }
    Ok(total)
}

fn of_file(file: &File, len: u64) -> io::Result<u64> {
    // To a user who cannot write to the file, Linux reports every page as cached, even beyond its end.
    if of_range(file, len.next_multiple_of(WINDOW_BYTES) + WINDOW_BYTES, 1)? > 0 {
        return Err(io::Error::other("that requires the broker's user or root"));
    }
    let offsets = (0..len).step_by(WINDOW_BYTES as usize);
    offsets.map(|offset| of_range(file, offset, WINDOW_BYTES.min(len - offset) as usize)).sum()
}

#[allow(unsafe_code, reason = "rustix has no mincore")]
fn of_range(file: &File, offset: u64, len: usize) -> io::Result<u64> {
    let mut pages = vec![0_u8; len.div_ceil(page_size())];
    let (fd, offset) = (file.as_raw_fd(), offset as libc::off_t);
    // SAFETY: the kernel chooses unused addresses, and nothing accesses them.
    let mapping = unsafe { libc::mmap(ptr::null_mut(), len, libc::PROT_NONE, libc::MAP_SHARED, fd, offset) };
    if mapping == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: `pages` has one byte for each page of the mapping.
    let status = unsafe { libc::mincore(mapping, len, pages.as_mut_ptr()) };
    let error = (status != 0).then(io::Error::last_os_error);
    // SAFETY: this is the mapping from above, to which there is no reference.
    unsafe { libc::munmap(mapping, len) };
    let cached = pages.iter().filter(|page| **page & 1 == 1).count();
    error.map_or(Ok((cached * page_size()) as u64), Err)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileExt, symlink};

    use super::*;

    #[test]
    fn written_pages_count_but_holes_and_links_do_not() {
        // Aligned blocks of this size give the same count with huge pages.
        const BLOCK: u64 = 2 << 20;
        let directory = crate::target::tests::scratch("page-cache");
        fs::create_dir(directory.join("topic-0")).unwrap();
        let file = File::create(directory.join("topic-0/log")).unwrap();
        symlink("topic-0/log", directory.join("link")).unwrap();
        assert_eq!(bytes_below(&directory).unwrap(), 0);
        for offset in [0, WINDOW_BYTES + BLOCK] {
            file.write_all_at(&vec![1; BLOCK as usize], offset).unwrap();
        }
        assert_eq!(bytes_below(&directory).unwrap(), 2 * BLOCK);
        fs::remove_dir_all(&directory).unwrap();
        assert!(bytes_below(&directory).is_err());
    }
}

//! Blocking system calls on a data directory, run on helper threads. The portable runtime does all file I/O
//! here; the io_uring runtime does everything but direct reads and writes.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Component, Path, PathBuf};
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use rustix::fs::FallocateFlags;
use storage::buffer::Buffer;
use storage::disk::{BLOCK_BYTES, Entry, Mode, Space, Sync};

#[derive(Clone, Debug)]
pub(crate) struct DirOps {
    root: PathBuf,
    /// The number of its device. It is read once, because a disk that hangs may not even report that.
    device: Option<u64>,
}

impl DirOps {
    pub(crate) fn new(root: PathBuf) -> Self {
        Self { device: fs::metadata(&root).ok().map(|it| it.dev()), root }
    }

    /// Resolves a relative path, rejecting any that could escape the data directory.
    pub(crate) fn path(&self, relative: &str) -> io::Result<PathBuf> {
        let is_contained = Path::new(relative).components().all(|part| matches!(part, Component::Normal(_)));
        if !is_contained {
            let message = format!("{relative:?} is not a path inside a data directory");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        Ok(self.root.join(relative))
    }

    /// Opens a file. `direct` is whether the filesystem supports `O_DIRECT`.
    pub(crate) fn open(&self, relative: &str, mode: Mode, direct: bool) -> io::Result<File> {
        let mut options = OpenOptions::new();
        options.read(true).write(true);
        match mode {
            Mode::Direct | Mode::Buffered => {}
            Mode::DirectCreate => {
                options.create(true).truncate(false);
            }
            Mode::BufferedCreate => {
                options.create(true).truncate(true);
            }
        }
        let (path, flags) =
            (self.path(relative)?, if direct && is_direct(mode) { libc::O_DIRECT } else { 0 });
        // A read that updates the access time may wait for the journal. Only a file's owner can prevent that.
        match options.custom_flags(flags | libc::O_NOATIME).open(&path) {
            Err(error) if error.raw_os_error() == Some(libc::EPERM) => options.custom_flags(flags).open(path),
            opened => opened,
        }
    }

    pub(crate) fn list(&self, relative: &str) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(self.path(relative)?)? {
            let entry = entry?;
            let metadata = match entry.metadata() {
                Ok(metadata) => metadata,
                // The entry was removed between `readdir` and `stat`.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            let name = entry.file_name().to_string_lossy().into_owned();
            let since_epoch = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
            let modified_ms = i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX);
            entries.push(Entry { name, is_dir: metadata.is_dir(), bytes: metadata.len(), modified_ms });
        }
        entries.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    pub(crate) fn create_dir(&self, relative: &str) -> io::Result<()> {
        let path = self.path(relative)?;
        match fs::create_dir(&path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
            result => result,
        }
    }

    pub(crate) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path(from)?, self.path(to)?)
    }

    pub(crate) fn remove(&self, relative: &str) -> io::Result<()> {
        let path = self.path(relative)?;
        if fs::symlink_metadata(&path)?.is_dir() { fs::remove_dir(path) } else { fs::remove_file(path) }
    }

    /// Fsyncs a file or a directory.
    pub(crate) fn sync(&self, relative: &str) -> io::Result<()> {
        File::open(self.path(relative)?)?.sync_all()
    }

    /// Opens a file or a directory, only to sync it. `None` if that fails, or it is on another filesystem.
    pub(crate) fn open_on_device(&self, relative: &str) -> Option<File> {
        let file = File::open(self.path(relative).ok()?).ok()?;
        (file.metadata().ok()?.dev() == self.device?).then_some(file)
    }

    /// The device's name, such as `nvme0n1p1`, or else its number.
    pub(crate) fn device(&self) -> Option<String> {
        let number = self.device.map(|it| format!("{}:{}", rustix::fs::major(it), rustix::fs::minor(it)))?;
        let link = fs::read_link(format!("/sys/dev/block/{number}")).ok();
        Some(link.and_then(|it| Some(it.file_name()?.to_string_lossy().into_owned())).unwrap_or(number))
    }

    pub(crate) fn space(&self) -> io::Result<Space> {
        let metadata = rustix::fs::statvfs(&self.root)?;
        let block_bytes = metadata.f_frsize;
        Ok(Space {
            total_bytes: metadata.f_blocks * block_bytes,
            free_bytes: metadata.f_bavail * block_bytes,
        })
    }
}

pub(crate) fn is_direct(mode: Mode) -> bool {
    matches!(mode, Mode::Direct | Mode::DirectCreate)
}

/// Reads `span` and returns up to `bytes` of it; fewer only at the end of the file.
pub(crate) fn read_at(file: &File, span: Span, bytes: usize, mut buffer: Buffer) -> io::Result<Bytes> {
    let filled = fill(file, span.position, &mut buffer.as_mut_capacity()[..span.bytes])?;
    buffer.set_len(filled);
    Ok(span.extract(buffer.freeze(), bytes))
}

fn fill(file: &File, position: u64, into: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < into.len() {
        match file.read_at(&mut into[filled..], position + filled as u64) {
            Ok(0) => break,
            Ok(n) => filled += n,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            // A direct read that stopped inside a block has reached the end of the file; reading on from that
            // unaligned position fails.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput && filled > 0 => break,
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

pub(crate) fn write_at(file: &File, position: u64, data: &[u8], sync: Sync) -> io::Result<()> {
    file.write_all_at(data, position)?;
    match sync {
        Sync::Durable => file.sync_data(),
        Sync::Later | Sync::Kernel => Ok(()),
    }
}

/// Preallocates a range and extends the file. If the filesystem lacks `fallocate`, only sets the file's
/// length.
pub(crate) fn allocate(file: &File, position: u64, bytes: u64) -> io::Result<()> {
    match rustix::fs::fallocate(file, FallocateFlags::empty(), position, bytes) {
        Ok(()) => Ok(()),
        Err(rustix::io::Errno::OPNOTSUPP) => {
            let end = position + bytes;
            if file.metadata()?.len() < end { file.set_len(end) } else { Ok(()) }
        }
        Err(error) => Err(error.into()),
    }
}

/// The block-aligned range that encloses a range of bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) position: u64,
    pub(crate) skip: usize,
    pub(crate) bytes: usize,
}

impl Span {
    pub(crate) fn around(position: u64, bytes: usize) -> Self {
        let start = position - position % BLOCK_BYTES as u64;
        let skip = usize::try_from(position - start).expect("the offset is less than one block");
        Self { position: start, skip, bytes: (skip + bytes).next_multiple_of(BLOCK_BYTES) }
    }

    /// Slices the requested bytes out of the blocks that were read.
    pub(crate) fn extract(self, read: Bytes, bytes: usize) -> Bytes {
        let from = self.skip.min(read.len());
        let to = (self.skip + bytes).min(read.len());
        read.slice(from..to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn span_covers_and_extracts_the_requested_range() {
        let span = Span::around(5000, 100);
        assert_eq!(span, Span { position: 4096, skip: 904, bytes: 4096 });
        assert_eq!(Span::around(4090, 10), Span { position: 0, skip: 4090, bytes: 8192 });
        let read = Bytes::from(vec![7; 950]);
        assert_eq!(span.extract(read.clone(), 100).len(), 46, "the read stops at the end of the file");
        assert_eq!(
            Span::around(8191, 1).extract(read, 1).len(),
            0,
            "the range starts past the end of the file"
        );
    }

    #[test]
    fn paths_cannot_escape_the_data_directory() {
        let ops = DirOps::new("/data".into());
        assert!(ops.path("../etc").is_err());
        assert!(ops.path("/etc").is_err());
        assert!(ops.path("a/../../b").is_err());
        assert_eq!(ops.path("t-0/0.log").unwrap(), Path::new("/data/t-0/0.log"));
        assert_eq!(ops.path("").unwrap(), Path::new("/data"));
    }
}

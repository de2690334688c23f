//! The errors of a log. The broker maps them to Kafka error codes in a single place.

use std::io;
use std::io::ErrorKind::{Interrupted, NotFound, WouldBlock};
use std::sync::Arc;

/// I/O and state errors of one log.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The device or filesystem returned an error. A failed write or fsync fences the log.
    #[error("{path}: {source}")]
    Io { path: String, source: Arc<io::Error> },
    /// A resource was unavailable (file descriptors, memory, or space for a new file) and nothing was
    /// written. Retriable.
    #[error("{path}: {source}; will retry")]
    Short { path: String, source: Arc<io::Error> },
    /// Data that was already durable differs from what was written.
    #[error("{path} at byte {position}: {found}")]
    Corrupt { path: String, position: u64, found: String },
    /// The requested offset is not in the log.
    #[error("offset {offset} is outside [{start}, {end}]")]
    OutOfRange { offset: i64, start: i64, end: i64 },
    /// No free space is left beyond the reserve. Retriable.
    #[error("no space left beyond the reserve")]
    Full,
    /// An earlier write or fsync failed, so the log accepts no more writes until it is reopened.
    #[error("fenced after an earlier failure: {0}")]
    Fenced(String),
}

impl Error {
    pub fn io(path: &str, source: io::Error) -> Self {
        Self::Io { path: path.to_owned(), source: Arc::new(source) }
    }

    /// Wraps an error from opening or creating a file or directory. Such a failure has written nothing.
    pub fn opening(path: &str, source: io::Error) -> Self {
        let is_retriable = matches!(source.kind(), io::ErrorKind::OutOfMemory | WouldBlock)
            || is_out_of_space(&source)
            || is_out_of_descriptors(&source);
        match is_retriable {
            true => Self::Short { path: path.to_owned(), source: Arc::new(source) },
            false => Self::io(path, source),
        }
    }

    /// For a read that could not wait for its memory.
    pub(crate) fn refusal(path: &str) -> Self {
        Self::opening(path, io::ErrorKind::OutOfMemory.into())
    }

    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Short { source, .. }
            if source.kind() == io::ErrorKind::OutOfMemory && source.raw_os_error().is_none())
    }

    /// Whether the cause is a lack of disk space rather than a device fault.
    pub fn is_full(&self) -> bool {
        match self {
            Self::Full => true,
            Self::Io { source, .. } | Self::Short { source, .. } => is_out_of_space(source),
            _ => false,
        }
    }

    /// Whether the cause is a lack of disk space, file descriptors or memory. Stored data is intact, and a
    /// retry may succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Full | Self::Short { .. } => true,
            Self::Io { source, .. } => is_shortage(source),
            _ => false,
        }
    }

    /// Whether the device or the filesystem has lost the data, rather than refused access to it.
    pub(crate) fn is_media_error(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_media_error(source))
    }

    /// Whether a file exists but cannot be used, as without the permission. Its content may be intact.
    pub fn is_inaccessible(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_access_error(source))
    }

    /// The name of the file that may be damaged, missing or inaccessible, if that is the cause.
    pub fn damaged_file(&self) -> Option<&str> {
        match self {
            Self::Corrupt { path, .. } => path.rsplit('/').next(),
            Self::Io { path, source }
                if is_media_error(source) || is_access_error(source) || source.kind() == NotFound =>
            {
                path.rsplit('/').next()
            }
            _ => None,
        }
    }
}

/// Devices and filesystems report lost data with many codes, so every one counts that has no other meaning.
pub(crate) fn is_media_error(error: &io::Error) -> bool {
    error.raw_os_error().is_some()
        && !is_shortage(error)
        && !is_access_error(error)
        && !matches!(error.kind(), NotFound | WouldBlock | Interrupted)
}

fn is_access_error(error: &io::Error) -> bool {
    use io::ErrorKind::{
        InvalidInput, IsADirectory, NotADirectory, PermissionDenied, ReadOnlyFilesystem, Unsupported,
    };
    matches!(
        error.kind(),
        PermissionDenied | ReadOnlyFilesystem | IsADirectory | NotADirectory | InvalidInput | Unsupported
    )
}

pub(crate) fn is_shortage(error: &io::Error) -> bool {
    is_out_of_space(error) || is_out_of_descriptors(error) || error.kind() == io::ErrorKind::OutOfMemory
}

/// Whether the device is full, or a quota or file size limit (`ulimit -f`) is exceeded.
fn is_out_of_space(error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge)
}

/// Whether file descriptors ran out. Only `open` returns these errors, whichever operation it was part of.
pub(crate) fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(ENFILE | EMFILE))
}

const ENFILE: i32 = 23;
const EMFILE: i32 = 24;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortages_are_transient_and_device_faults_are_not() {
        // EMFILE, ENOMEM, EFBIG, ENOSPC, EDQUOT; EIO, EROFS.
        for (errno, is_transient) in
            [(24, true), (12, true), (27, true), (28, true), (122, true), (5, false), (30, false)]
        {
            let error = || io::Error::from_raw_os_error(errno);
            assert_eq!(Error::io("f", error()).is_transient(), is_transient, "{}", error());
            assert_eq!(Error::opening("f", error()).is_transient(), is_transient, "{}", error());
        }
    }

    #[test]
    fn every_lasting_error_names_its_file_and_refused_access_is_no_loss() {
        // EINTR, EAGAIN, ENOMEM, ENFILE, EMFILE, EFBIG, ENOSPC, EDQUOT.
        let passing = [4, 11, 12, 23, 24, 27, 28, 122];
        for errno in 1..=133 {
            let error = Error::io("d/f", io::Error::from_raw_os_error(errno));
            assert_eq!(error.damaged_file(), (!passing.contains(&errno)).then_some("f"), "{error}");
        }
        // EIO, EILSEQ, EUCLEAN; EPERM, ENOENT, EACCES, EISDIR, EROFS, EOPNOTSUPP.
        let lost = [5, 84, 117];
        for errno in lost.into_iter().chain([1, 2, 13, 21, 30, 95]) {
            assert_eq!(
                is_media_error(&io::Error::from_raw_os_error(errno)),
                lost.contains(&errno),
                "{errno}"
            );
        }
    }
}

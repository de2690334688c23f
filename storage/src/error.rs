//! What can go wrong with a log. Turned into Kafka's error codes in one place of the broker.

use std::io;
use std::sync::Arc;

/// Medium and state errors of one log.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The device or filesystem refused. After a failed write or flush the log is fenced.
    #[error("{path}: {source}")]
    Io { path: String, source: Arc<io::Error> },
    /// Something could not be had, and nothing was written: open files, memory, room for a new file. Retriable.
    #[error("{path}: {source}; it is tried again")]
    Short { path: String, source: Arc<io::Error> },
    /// Bytes below what was flushed are not what was written.
    #[error("{path} at byte {position}: {found}")]
    Corrupt { path: String, position: u64, found: String },
    /// The offset asked for is not in the log.
    #[error("offset {offset} is outside [{start}, {end}]")]
    OutOfRange { offset: i64, start: i64, end: i64 },
    /// No room beyond the reserve; retriable.
    #[error("no space left beyond the reserve")]
    Full,
    /// An earlier write or flush failed; nothing more is accepted until restart.
    #[error("fenced after an earlier failure: {0}")]
    Fenced(String),
}

impl Error {
    pub fn io(path: &str, source: io::Error) -> Self {
        Self::Io { path: path.to_owned(), source: Arc::new(source) }
    }

    /// Of an open, or the creation of a file or folder: what failed then wrote nothing.
    pub fn opening(path: &str, source: io::Error) -> Self {
        let is_short = matches!(source.kind(), io::ErrorKind::OutOfMemory | io::ErrorKind::WouldBlock)
            || lacks_room(&source)
            || lacks_files(&source);
        match is_short {
            true => Self::Short { path: path.to_owned(), source: Arc::new(source) },
            false => Self::io(path, source),
        }
    }

    /// There is no room: not a fault of the medium.
    pub fn is_full(&self) -> bool {
        match self {
            Self::Full => true,
            Self::Io { source, .. } | Self::Short { source, .. } => lacks_room(source),
            _ => false,
        }
    }

    /// Nothing is wrong with what is stored, and the same may go well later: for want of room, open files or memory.
    pub fn passes(&self) -> bool {
        match self {
            Self::Full | Self::Short { .. } => true,
            Self::Io { source, .. } => is_shortage(source),
            _ => false,
        }
    }
}

pub(crate) fn is_shortage(error: &io::Error) -> bool {
    lacks_room(error) || lacks_files(error) || error.kind() == io::ErrorKind::OutOfMemory
}

/// On the device, or for whom or what limits are set to (`ulimit -f`).
fn lacks_room(error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge)
}

/// Only an `open` says so, whatever it was a part of.
fn lacks_files(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(ENFILE | EMFILE))
}

const ENFILE: i32 = 23;
const EMFILE: i32 = 24;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortages_pass_and_faults_do_not() {
        // EMFILE, ENOMEM, EFBIG, ENOSPC, EDQUOT; EIO, EROFS.
        for (errno, passes) in
            [(24, true), (12, true), (27, true), (28, true), (122, true), (5, false), (30, false)]
        {
            let error = || io::Error::from_raw_os_error(errno);
            assert_eq!(Error::io("f", error()).passes(), passes, "{}", error());
            assert_eq!(Error::opening("f", error()).passes(), passes, "{}", error());
        }
    }
}

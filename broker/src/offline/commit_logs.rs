//! Detects commit logs in a data directory. If there are any, the segments may lack the newest records.
#![allow(clippy::disallowed_methods, reason = "offline tools run without a reactor and read plain files")]

use std::path::{Path, PathBuf};
use std::{fs, io};

use storage::commit_log::{MARKER, parse_file_name};

pub(super) use self::inspection::Inspection;

mod inspection;

#[derive(Debug, Default)]
pub(crate) struct CommitLogs {
    pub(super) files: Vec<PathBuf>,
    /// The marker that prevents Apache Kafka from starting on the directory.
    marker: Option<PathBuf>,
}

impl CommitLogs {
    pub(super) fn find(dir: &Path) -> io::Result<Self> {
        let mut found = Self::default();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let name = entry.file_name();
            if name == MARKER {
                found.marker = Some(entry.path());
            } else if name.to_str().and_then(parse_file_name).is_some() && !entry.path().is_dir() {
                found.files.push(entry.path());
            }
        }
        found.files.sort();
        Ok(found)
    }

    /// Returns the files that `millstream recover` removes.
    pub(super) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.files.iter().chain(&self.marker).map(PathBuf::as_path)
    }

    /// Returns a notice for users who read the directory's segments, if one is needed.
    pub(super) fn notice(&self) -> Option<&'static str> {
        match (self.files.is_empty(), &self.marker) {
            (false, _) => Some(
                "the newest records may be only in its commit logs; `millstream start` replays them, and so does \
                 `millstream recover`, which must run before Apache Kafka starts here",
            ),
            (true, Some(_)) => Some("Apache Kafka does not start here until `millstream recover` has run"),
            (true, None) => None,
        }
    }
}

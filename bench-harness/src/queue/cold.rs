//! Makes a backlog cold. Kafka keeps records in the page cache, and Millstream in its own memory, so both
//! have to be emptied.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use rustix::fs::{Advice, fadvise};

use crate::target::Target;

/// The share of the backlog that a broker must read for the run to be cold.
const READ_SHARE_MIN: f64 = 0.9;

/// Why the broker has to keep running, if it does.
pub(super) fn why_not_restarted(target: &Target) -> Option<String> {
    let why = match (&target.file.start, target.run_in_s) {
        (None, _) => "it is external",
        (_, Some(_)) => "that would undo its run-in",
        _ => return None,
    };
    Some(format!("the broker was not restarted because {why}, so a cache of its own may hold the backlog"))
}

/// Drops a broker's synced files from the page cache, or returns why it could not. Dropping the whole cache
/// would need root, and would count a JVM's rereading of its jars as reads of the backlog.
pub(super) fn evict(directory: Option<&Path>) -> Result<(), String> {
    let failed = |why: String| format!("the backlog was not dropped from the page cache: {why}");
    let directory = directory.ok_or_else(|| failed("the target has no data=DIR".to_owned()))?;
    evict_files(directory).map_err(|error| failed(format!("{}: {error}", directory.display())))
}

fn evict_files(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let evicted = entry.and_then(|entry| match entry.file_type()? {
            kind if kind.is_dir() => evict_files(&entry.path()),
            kind if kind.is_file() => Ok(fadvise(File::open(entry.path())?, 0, None, Advice::DontNeed)?),
            _ => Ok(()),
        });
        // The broker may be deleting the previous run's topic.
        evicted.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
    }
    Ok(())
}

/// Why the broker's disk reads do not confirm that the backlog was cold, if they do not.
pub(super) fn why_unconfirmed(read_bytes: Option<u64>, backlog_bytes: u64) -> Option<String> {
    let Some(read_bytes) = read_bytes else {
        return Some("disk reads were not counted: that needs the broker's pid and its /proc/PID/io".into());
    };
    let share = read_bytes as f64 / backlog_bytes as f64;
    (share < READ_SHARE_MIN).then(|| {
        format!(
            "disk reads were only {:.0}% of the backlog: it was not cold, or its file system does not count \
             reads",
            share * 100.0
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_that_may_be_warm_get_a_reason() {
        assert_eq!(why_unconfirmed(Some(900), 1000), None);
        assert!(why_unconfirmed(Some(250), 1000).unwrap().contains("only 25% of the backlog"));
        assert!(why_unconfirmed(None, 1000).unwrap().contains("not counted"));
        assert!(evict(None).unwrap_err().ends_with("no data=DIR"));
        assert!(evict(Some(Path::new("/no/such/directory"))).unwrap_err().contains("/no/such/directory"));
        assert!(why_not_restarted(&Target::parse("external").unwrap()).unwrap().contains("external"));
    }
}

//! A directory that the harness created for a target, and may therefore delete.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::random;

/// A newly created directory. It persists until `wipe` is called.
#[derive(Debug)]
pub(crate) struct ScratchDir {
    path: PathBuf,
    /// The contents of the marker file, which distinguish this directory from another one at the same path.
    marker: String,
}

impl ScratchDir {
    /// Creates a new directory inside `parent`.
    pub(crate) fn create(parent: &Path, name: &str) -> io::Result<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        fs::create_dir_all(parent)?;
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = fs::canonicalize(parent)?.join(format!("{name}-{}-{number}", std::process::id()));
        fs::create_dir(&path)?;
        let marker = format!("{}\n{}\n", MARKER_TEXT, random::new_id());
        let mut file = File::options().write(true).create_new(true).open(path.join(MARKER_FILE))?;
        file.write_all(marker.as_bytes())?;
        Ok(Self { path, marker })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Deletes the directory recursively, if its marker file still matches.
    pub(crate) fn wipe(&self) -> io::Result<()> {
        let facts = fs::symlink_metadata(&self.path)?;
        let marker = fs::read_to_string(self.path.join(MARKER_FILE));
        if !facts.is_dir() || !marker.is_ok_and(|marker| marker == self.marker) {
            let path = self.path.display();
            let why =
                format!("not deleting {path}: its millstream-bench marker file is missing or has changed");
            return Err(io::Error::other(why));
        }
        fs::remove_dir_all(&self.path)
    }
}

/// Deletes a directory that a killed harness left behind, if it is still there and has a marker file.
pub(crate) fn wipe_abandoned(path: &Path) -> io::Result<()> {
    match fs::read_to_string(path.join(MARKER_FILE)) {
        Ok(marker) if marker.starts_with(MARKER_TEXT) => ScratchDir { path: path.to_owned(), marker }.wipe(),
        _ => Ok(()),
    }
}

const MARKER_FILE: &str = ".millstream-bench";
const MARKER_TEXT: &str =
    "Made by millstream-bench for a broker under test, and deleted with all in it after the run.";

#[cfg(test)]
mod tests {
    use super::*;

    fn parent() -> PathBuf {
        std::env::temp_dir().join(format!("millstream-bench-directories-{}", std::process::id()))
    }

    #[test]
    fn created_directory_can_be_wiped() {
        let directory = ScratchDir::create(&parent(), "made").unwrap();
        fs::create_dir(directory.path().join("data")).unwrap();
        fs::write(directory.path().join("data/x"), "x").unwrap();
        directory.wipe().unwrap();
        assert!(!directory.path().exists());
        assert!(directory.wipe().is_err());
    }

    #[test]
    fn foreign_directory_is_not_wiped() {
        let directory = ScratchDir::create(&parent(), "replaced").unwrap();
        let path = directory.path().to_owned();
        fs::rename(&path, path.with_extension("away")).unwrap();

        fs::create_dir(&path).unwrap();
        fs::write(path.join("precious"), "x").unwrap();
        assert!(directory.wipe().is_err());
        // Nor is a directory with a different marker deleted.
        fs::write(path.join(MARKER_FILE), format!("{MARKER_TEXT}\nsomething else\n")).unwrap();
        assert!(directory.wipe().is_err());
        assert!(path.join("precious").exists());

        // Nor is a symbolic link followed.
        fs::remove_dir_all(&path).unwrap();
        std::os::unix::fs::symlink(path.with_extension("away"), &path).unwrap();
        assert!(directory.wipe().is_err());
        assert!(path.with_extension("away").join(MARKER_FILE).exists());
        fs::remove_file(&path).unwrap();
        fs::remove_dir_all(path.with_extension("away")).unwrap();
    }

    #[test]
    fn ids_are_random_and_never_look_like_an_option() {
        let ids: Vec<String> = (0..100).map(|_| random::new_id().to_string()).collect();
        assert!(ids.iter().all(|id| id.len() == 22 && !id.starts_with('-')));
        assert!(ids[0] != ids[1]);
    }
}

//! Temporary directories for tests that need real files.
#![allow(clippy::disallowed_methods, reason = "tests of offline tools need plain files")]

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::{env, fs, process};

/// A temporary directory that is removed on drop.
pub(crate) struct TempDir(PathBuf);

static COUNT: AtomicU32 = AtomicU32::new(0);

impl TempDir {
    pub(crate) fn new(name: &str) -> Self {
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let path = env::temp_dir().join(format!("millstream-{name}-{}-{count}", process::id()));
        fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    /// Creates a temporary copy of a fixture directory written by Apache Kafka.
    pub(crate) fn of_kafka(name: &str) -> Self {
        Self::copy_of(&kafka_files().join(name))
    }

    pub(crate) fn copy_of(original: &Path) -> Self {
        let temp_dir = Self::new("copy");
        copy(original, &temp_dir.0);
        temp_dir
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Returns the path of the fixtures written by Apache Kafka 4.3.
pub(crate) fn kafka_files() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../storage/tests/fixtures/kafka-4.3")
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let (path, target) = entry.map(|entry| (entry.path(), to.join(entry.file_name()))).unwrap();
        if path.is_dir() {
            copy(&path, &target);
        } else {
            fs::copy(&path, &target).unwrap();
        }
    }
}

//! Temporary directories that no two tests share.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{env, fs, process, thread};

/// An initially empty directory. Dropping it removes the directory, unless the test is failing.
pub struct TestDir(PathBuf);

impl TestDir {
    /// Creates a directory in `target/tmp`, because `/tmp` may be a tmpfs. `name` need not be unique.
    pub fn new(name: &str) -> Self {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        // Cargo's test binaries are at `target/<profile>/deps/<name>`.
        let binary = env::current_exe().expect("the test binary has a path");
        let target = binary.ancestors().nth(3).expect("the test binary is in Cargo's target directory");
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = target.join(format!("tmp/{name}-{}-{number}", process::id()));
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(&path).expect("target/tmp is writable");
        Self(path)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn join(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// The data directory of a broker that runs in this directory.
    pub fn data(&self) -> PathBuf {
        self.join("data")
    }
}

impl Drop for TestDir {
    fn drop(&mut self) {
        if !thread::panicking() {
            let _ = fs::remove_dir_all(&self.0);
        }
    }
}

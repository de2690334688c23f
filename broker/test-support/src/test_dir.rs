//! Temporary directories that no two tests share.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{env, fs, process, thread};

/// An initially empty directory. It is removed with its last clone, unless the test is failing.
#[derive(Clone)]
pub struct TestDir(Arc<RemoveOnDrop>);

struct RemoveOnDrop(PathBuf);

impl TestDir {
    /// Creates a directory in `target/tmp`, because `/tmp` may be a tmpfs. `name` need not be unique.
    pub fn new(name: &str) -> Self {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path =
            profile_directory().with_file_name("tmp").join(format!("{name}-{}-{number}", process::id()));
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(&path).expect("target/tmp is writable");
        Self(Arc::new(RemoveOnDrop(path)))
    }

    pub fn path(&self) -> &Path {
        &self.0.0
    }

    pub fn join(&self, name: &str) -> PathBuf {
        self.path().join(name)
    }

    /// The data directory of a broker that runs in this directory.
    pub fn data(&self) -> PathBuf {
        self.join("data")
    }
}

impl Drop for RemoveOnDrop {
    fn drop(&mut self) {
        if !thread::panicking() {
            let _ = fs::remove_dir_all(&self.0);
        }
    }
}

/// Cargo's `target/<profile>`, whose `build` directory has the running test binary.
pub fn profile_directory() -> PathBuf {
    let binary = env::current_exe().expect("the test binary has a path");
    let build = binary.ancestors().find(|it| it.ends_with("build"));
    build.and_then(Path::parent).expect("the test binary is in Cargo's target directory").to_owned()
}

/// Copies a directory recursively.
pub fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("the target directory can be created");
    for entry in fs::read_dir(from).expect("the source is a directory") {
        let entry = entry.expect("the source can be listed");
        let to = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_dir(&entry.path(), &to);
        } else {
            fs::copy(entry.path(), to).expect("the file can be copied");
        }
    }
}

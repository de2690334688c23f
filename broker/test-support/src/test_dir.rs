//! Temporary directories that no two tests share.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{env, fs, thread};

use tempfile::TempDir;

/// An initially empty directory. It is removed with its last clone, unless the test is failing.
#[derive(Clone)]
pub struct TestDir(Arc<KeptOnPanic>);

struct KeptOnPanic(TempDir);

impl TestDir {
    /// Creates a directory in `target/tmp`, because `/tmp` may be a tmpfs. `name` need not be unique.
    pub fn new(name: &str) -> Self {
        let parent = profile_directory().with_file_name("tmp");
        let dir =
            fs::create_dir_all(&parent).and_then(|()| TempDir::with_prefix_in(format!("{name}-"), parent));
        Self(Arc::new(KeptOnPanic(dir.expect("target/tmp is writable"))))
    }

    pub fn path(&self) -> &Path {
        self.0.0.path()
    }

    pub fn join(&self, name: &str) -> PathBuf {
        self.path().join(name)
    }

    /// The data directory of a broker that runs in this directory.
    pub fn data(&self) -> PathBuf {
        self.join("data")
    }
}

impl Drop for KeptOnPanic {
    fn drop(&mut self) {
        self.0.disable_cleanup(thread::panicking());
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

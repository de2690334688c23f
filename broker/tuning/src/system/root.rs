//! Access to the files of a machine, or of a copy of them.

use std::fs;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use serde::Serialize;

/// A machine's `/sys` and `/proc`. Methods take paths as the machine names them, such as `/proc/meminfo`.
#[derive(Clone, Debug)]
pub struct System {
    root: PathBuf,
}

/// A kernel setting with a fixed set of values, which the kernel prints as `[none] mq-deadline kyber`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Choice {
    pub current: String,
    pub available: Vec<String>,
}

impl System {
    /// `root` is `/` for this machine, or a directory that holds a copy of `sys` and `proc`.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        let root = root.into();
        Self { root: fs::canonicalize(&root).unwrap_or(root) }
    }

    pub fn of_this_machine() -> Self {
        Self { root: PathBuf::from("/") }
    }

    /// Whether this is the running machine, which can also be measured, rather than a copy.
    pub fn is_live(&self) -> bool {
        self.root == Path::new("/")
    }

    /// Returns where a path of the machine is under the root directory.
    pub fn path(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Reads a file, without its final newline.
    pub fn read(&self, path: impl AsRef<Path>) -> Option<String> {
        let bytes = fs::read(self.path(path)).ok()?;
        Some(String::from_utf8_lossy(&bytes).trim_end().to_owned())
    }

    /// Reads a file that holds one value.
    pub fn value<T: FromStr>(&self, path: impl AsRef<Path>) -> Option<T> {
        self.read(path)?.trim().parse().ok()
    }

    pub(crate) fn choice(&self, path: impl AsRef<Path>) -> Option<Choice> {
        let text = self.read(path)?;
        let words: Vec<&str> = text.split_whitespace().collect();
        let current = match words[..] {
            [only] => only,
            _ => words.iter().find(|word| word.starts_with('['))?,
        };
        let plain = |word: &str| word.trim_matches(['[', ']']).to_owned();
        Some(Choice { current: plain(current), available: words.iter().map(|word| plain(word)).collect() })
    }

    /// Returns the sorted names in a directory; none if it cannot be read.
    pub fn list(&self, dir: impl AsRef<Path>) -> Vec<String> {
        let entries = fs::read_dir(self.path(dir)).into_iter().flatten().flatten();
        let mut names: Vec<String> = entries.filter_map(|it| it.file_name().into_string().ok()).collect();
        names.sort();
        names
    }

    /// Returns the ascending numbers of a directory's entries that are named `prefix` and a number.
    pub(super) fn numbered<T: FromStr + Ord>(&self, dir: impl AsRef<Path>, prefix: &str) -> Vec<T> {
        let names = self.list(dir);
        let mut numbers: Vec<T> =
            names.iter().filter_map(|it| it.strip_prefix(prefix)?.parse().ok()).collect();
        numbers.sort();
        numbers
    }

    pub fn exists(&self, path: impl AsRef<Path>) -> bool {
        self.path(path).exists()
    }

    /// Makes a path absolute, and follows the symbolic links in the part of it that exists.
    pub fn locate(&self, path: &Path) -> PathBuf {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let resolve = |dir: &Path| Some(self.resolve(dir)?.join(path.strip_prefix(dir).ok()?));
        path.ancestors().find_map(resolve).unwrap_or_else(|| path.clone()).components().collect()
    }

    /// Follows symbolic links. A link that leads out of the root directory counts as missing.
    pub(super) fn resolve(&self, path: impl AsRef<Path>) -> Option<PathBuf> {
        let resolved = fs::canonicalize(self.path(path)).ok()?;
        Some(Path::new("/").join(resolved.strip_prefix(&self.root).ok()?))
    }
}

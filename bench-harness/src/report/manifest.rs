//! Restores what `compare` knew about its runs: which belong to it, and which target is the baseline.

use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::result::{RunResult, TargetFacts};

/// The part of a `comparison.json` that its runs' own files lack.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Manifest {
    #[serde(skip)]
    directory: PathBuf,
    began_ms: i64,
    targets: Vec<TargetFacts>,
    runs: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    file: Option<String>,
}

impl Manifest {
    pub(super) fn read(path: &str, value: serde_json::Value) -> Result<Self, String> {
        let found = serde_json::from_value(value).map_err(|error| format!("not a comparison: {error}"))?;
        Ok(Self { directory: directory(path), ..found })
    }

    /// Whether an earlier `compare` left this run in the same directory.
    pub(super) fn supersedes(&self, path: &str, result: &RunResult) -> bool {
        let is_earlier = is_compared(result) && result.began_ms < self.began_ms;
        is_earlier && directory(path) == self.directory && !self.lists(path)
    }

    fn lists(&self, path: &str) -> bool {
        self.runs.iter().flat_map(|it| &it.file).any(|file| self.directory.join(file) == Path::new(path))
    }
}

/// Whether a run's target was the baseline of its comparison. Without a manifest, that is the one that
/// ran first.
pub(super) fn is_baseline(
    (path, result): &(String, RunResult),
    all: &[(String, RunResult)],
    manifests: &[Manifest],
) -> bool {
    let listed = manifests.iter().find(|it| it.lists(path)).and_then(|it| it.targets.first());
    let siblings = all.iter().map(|(_, it)| it);
    let siblings = siblings.filter(|it| it.session == result.session && it.command == result.command);
    let earliest = || siblings.min_by_key(|it| it.began_ms).map(|it| &it.target);
    is_compared(result) && listed.or_else(earliest).is_some_and(|it| it.name == result.target.name)
}

fn is_compared(result: &RunResult) -> bool {
    result.command.get(1).is_some_and(|it| it == "compare")
}

fn directory(path: &str) -> PathBuf {
    Path::new(path).with_file_name("")
}

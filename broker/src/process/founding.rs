//! When a lone node may found a cluster. An empty directory may be the mount point of an absent disk, or a
//! misspelt path, so it takes a request: `format`, or [`Config::auto_format`].
#![allow(clippy::disallowed_methods, reason = "before the cores start there is no reactor")]

use std::fs;
use std::path::{Path, PathBuf};

use config::Config;
use storage::commit_log;
use storage::format::{META_PROPERTIES, SegmentFile, parse_segment_file_name};
use tuning::doctor::quote;

/// Refuses Kafka's default directory, which is temporary.
pub(crate) fn check_configured(config: &Config) -> Result<(), String> {
    if config.has_log_dirs() {
        return Ok(());
    }
    let default = config.log_dirs[0].display();
    Err(format!(
        "`log.dirs` is not set. Set it to the data directories, or pass --data-dir. If it has never been \
         set, look for this node's data in {default}"
    ))
}

/// Whether `dir` is certain to belong to no node. It need not exist.
pub(super) fn is_blank(dir: &Path) -> bool {
    matches!(dir.join(META_PROPERTIES).try_exists(), Ok(false)) && stored_data(dir).is_none()
}

/// Checks that the directories of a new cluster may be formatted.
pub(super) fn check_formattable(config: &Config, dirs: &[PathBuf], id: Option<&str>) -> Result<(), String> {
    dirs.iter().try_for_each(|dir| check_no_data(dir, dir))?;
    if config.auto_format || dirs.is_empty() {
        return Ok(());
    }
    let dirs = dirs.iter().map(|dir| quote(&dir.to_string_lossy())).collect::<Vec<_>>().join(" ");
    let id_flag = id.map(|id| format!(" --cluster-id {}", quote(id))).unwrap_or_default();
    Err(format!(
        "{dirs} is not formatted. If this node has run before, mount its disk or correct `log.dirs`. To \
         start a new cluster, run as the broker's user: millstream format {dirs}{id_flag} --node-id {}",
        config.node_id
    ))
}

/// Checks that the unformatted directory `dir` has no records in `part`, which is itself or below it.
pub(crate) fn check_no_data(dir: &Path, part: &Path) -> Result<(), String> {
    let Some(file) = stored_data(part) else { return Ok(()) };
    Err(format!(
        "{} has no {META_PROPERTIES}, but holds records, as in {}. If it has lost only that file, start the \
         node with its `cluster_id` set. For a new cluster, use an empty directory",
        dir.display(),
        file.display()
    ))
}

/// Returns a commit log or a segment in `dir` that is not empty.
fn stored_data(dir: &Path) -> Option<PathBuf> {
    let entries = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let holds_records = |file: &PathBuf| {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let is_segment = matches!(parse_segment_file_name(&name), Some((_, SegmentFile::Log, _)));
        (is_segment || commit_log::parse_file_name(&name).is_some())
            && file.metadata().is_ok_and(|it| it.len() > 0)
    };
    entries(dir).flat_map(|path| entries(&path).chain([path])).find(holds_records)
}

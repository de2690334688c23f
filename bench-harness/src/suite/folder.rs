//! A suite's result directory, which one process uses at a time.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::findings::Findings;
use crate::failure::Failure;
use crate::target::directory::wipe_abandoned;

pub(crate) const FINDINGS: &str = "suite.json";
/// Lists the data directories of the brokers that the suite started, which remain if it is killed.
const LOCK: &str = "suite.lock";

pub(super) struct Folder {
    path: PathBuf,
    lock: File,
}

impl Folder {
    /// Creates or locks the directory, and deletes the brokers' data of a suite that was killed.
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        let failed = |error| Failure::of_file(path, error);
        let refused = |why| Err(Failure::usage(format!("{} {why}; choose another --output", path.display())));
        fs::create_dir_all(path).map_err(failed)?;
        let is_suite = [FINDINGS, LOCK].iter().any(|name| path.join(name).exists());
        if !is_suite && fs::read_dir(path).map_err(failed)?.next().is_some() {
            return refused("holds other files than a suite's");
        }
        let lock =
            File::options().create(true).read(true).append(true).open(path.join(LOCK)).map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return refused("is in use by a running suite"),
            Err(TryLockError::Error(error)) => return Err(failed(error)),
        }
        let abandoned = io::read_to_string(&lock).map_err(failed)?;
        abandoned.lines().map(Path::new).try_for_each(wipe_abandoned).map_err(failed)?;
        lock.set_len(0).map_err(failed)?;
        Ok(Self { path: path.to_owned(), lock })
    }

    /// Returns the stored findings if they are of the same suite, or `fresh` if there are none.
    pub(super) fn resume(&self, fresh: Findings) -> Result<Findings, Failure> {
        if !self.path.join(FINDINGS).exists() {
            return Ok(fresh);
        }
        let stored = read(&self.path)?;
        if let Some(what) = stored.difference(&fresh) {
            let (path, command) = (self.path.display(), stored.command());
            return Err(Failure::usage(format!(
                "{path} holds a suite with {what} ({command}); choose another --output"
            )));
        }
        eprintln!("resuming after {} runs", stored.samples.len());
        Ok(stored)
    }

    pub(super) fn note_data_directory(&self, directory: &Path) -> Result<(), Failure> {
        writeln!(&self.lock, "{}", directory.display())
            .map_err(|error| Failure::of_file(&self.path.join(LOCK), error))
    }
}

pub(crate) fn read(directory: &Path) -> Result<Findings, Failure> {
    let path = directory.join(FINDINGS);
    let text = security::text::read(&path).map_err(|error| error.to_string());
    text.and_then(|text| Findings::parse(&text))
        .map_err(|why| Failure::usage(format!("{}: {why}", path.display())))
}

/// Saves the findings atomically and durably, with a line for each case and each run.
pub(crate) fn write(directory: &Path, findings: &Findings) -> Result<(), Failure> {
    let path = directory.join(FINDINGS);
    let part = path.with_extension("json.part");
    let written = File::create(&part).and_then(|mut file| {
        let text = serde_json::to_string(findings)?;
        writeln!(
            file,
            "{}",
            text.replace("{\"workload\":", "\n{\"workload\":").replace("{\"slot\":", "\n{\"slot\":")
        )?;
        file.sync_all()?;
        fs::rename(&part, &path)
    });
    written.map_err(|error| Failure::of_file(&path, error))
}

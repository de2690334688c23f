//! Applies a plan to the kernel's settings, and undoes it.
//!
//! The previous values are durable before the first change, and an undo compares each setting with the
//! record. So either may be killed at any point, and repeated.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use serde::Serialize;

use super::durable_file;
use super::error::Error;
use super::plan::Change;
use super::tunable::{Tunable, Tunables};
use super::undo_record::{Entry, UndoRecord};
use crate::system::{Irq, System};

/// Outside the broker's own directory, because the broker's user must not decide what root writes.
pub(crate) const UNDO_FILE: &str = "/var/lib/millstream-tune/undo.json";

pub struct Tuner {
    tunables: Tunables,
}

/// What happened to one setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Step {
    pub tunable: Tunable,
    pub from: String,
    pub to: String,
    #[serde(flatten)]
    pub outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "outcome", content = "cause", rename_all = "snake_case")]
pub enum Outcome {
    Changed,
    /// Left as it is, which is not an error.
    Skipped(String),
    Failed(String),
}

#[derive(Debug, PartialEq, Eq)]
pub enum Undone {
    /// There is no undo file.
    Nothing,
    /// The machine has been rebooted, which has reverted everything.
    ByReboot,
    Steps(Vec<Step>),
}

impl Tuner {
    pub fn new(system: System) -> Self {
        Self { tunables: Tunables::new(system) }
    }

    /// Makes the changes. They are independent, so one that fails does not stop the others.
    pub fn apply(&self, changes: &[Change]) -> Result<Vec<Step>, Error> {
        if changes.is_empty() {
            return Ok(Vec::new());
        }
        self.check_permissions(changes.iter().map(|change| &change.tunable))?;
        let boot_id = self.boot_id()?;
        self.create_dir().map_err(|error| self.file_error("create the directory of", &error))?;
        let _lock = self.lock()?;
        let stored = self.load()?.filter(|record| record.boot_id == boot_id);
        let mut record = stored.unwrap_or_else(|| UndoRecord::new(boot_id));

        // Order: read every value before writing any, since several CPUs may share one governor.
        let values: Vec<_> = changes.iter().map(|change| self.current(&change.tunable)).collect();
        let mut intent = record.clone();
        for (change, value) in changes.iter().zip(&values) {
            value.iter().for_each(|value| intent.add(&change.tunable, value, &change.to));
        }
        self.store(&intent)?;

        let mut steps = Vec::new();
        for (Change { tunable, from, to, .. }, value) in changes.iter().zip(values) {
            let outcome = match value.and_then(|value| self.tunables.write(tunable, to).map(|()| value)) {
                Ok(previous) => {
                    // The kernel may narrow an affinity.
                    let shown = self.tunables.read(tunable).unwrap_or_else(|_| to.clone());
                    record.add(tunable, &previous, &shown);
                    Outcome::Changed
                }
                Err(error) if is_managed(tunable, &error) => Outcome::Skipped(MANAGED.to_owned()),
                Err(error) => Outcome::Failed(error.to_string()),
            };
            steps.push(Step { tunable: tunable.clone(), from: from.clone(), to: to.clone(), outcome });
        }
        // If this fails, the intent remains, which undoes the same changes.
        let _ = self.store(&record);
        Ok(steps)
    }

    /// Restores the recorded values. Those that cannot be restored now stay recorded.
    pub fn undo(&self) -> Result<Undone, Error> {
        if matches!(self.undo_file().symlink_metadata(), Err(error) if error.kind() == ErrorKind::NotFound) {
            return Ok(Undone::Nothing);
        }
        let _lock = self.lock()?;
        let Some(mut record) = self.load()? else { return Ok(Undone::Nothing) };
        let entries = std::mem::take(&mut record.entries);
        if record.boot_id != self.boot_id()? {
            return self.store(&record).map(|()| Undone::ByReboot);
        }
        self.check_permissions(entries.iter().map(|entry| &entry.tunable))?;
        let (irqs, mut steps) = (self.tunables.system.irqs(), Vec::new());
        for entry in entries {
            let step = self.restore(&entry, irqs.as_deref());
            if matches!(step.outcome, Outcome::Failed(_)) {
                record.entries.push(entry);
            }
            steps.push(step);
        }
        self.store(&record)?;
        Ok(Undone::Steps(steps))
    }

    fn restore(&self, entry: &Entry, irqs: Option<&[Irq]>) -> Step {
        let (tunable, current) = (&entry.tunable, self.tunables.read(&entry.tunable));
        let skipped = |why: &str| Outcome::Skipped(why.to_owned());
        let outcome = match (tunable, &current, irqs) {
            (Tunable::IrqAffinity { .. }, _, None) => {
                Outcome::Failed("interrupts are not visible".to_owned())
            }
            (Tunable::IrqAffinity { irq, name }, _, Some(irqs))
                if !irqs.iter().any(|it| it.number == *irq && it.name == *name) =>
            {
                skipped("the device no longer has this IRQ")
            }
            // The kernel remembers the governor of an offline CPU, so it still has to be restored.
            (Tunable::Governor { .. }, Err(error), _) => {
                Outcome::Failed(format!("{error}; is the CPU offline?"))
            }
            (_, Err(error), _) if error.kind() == ErrorKind::NotFound => skipped("the device is gone"),
            (_, Err(error), _) => Outcome::Failed(error.to_string()),
            (_, Ok(value), _) if *value == entry.previous => skipped("it already has its previous value"),
            (_, Ok(value), _) if !entry.has_applied(value) => skipped("something else has changed it since"),
            _ => match self.tunables.write(tunable, &entry.previous) {
                Ok(()) => Outcome::Changed,
                Err(error) => Outcome::Failed(error.to_string()),
            },
        };
        let from = current.unwrap_or_default();
        Step { tunable: tunable.clone(), from, to: entry.previous.clone(), outcome }
    }

    /// Reads a value, which must be one that an undo can write back.
    fn current(&self, tunable: &Tunable) -> io::Result<String> {
        let value = self.tunables.read(tunable)?;
        let unexpected = || io::Error::other("its current value could not be restored");
        tunable.accepts(&value).then_some(value).ok_or_else(unexpected)
    }

    /// Fails before anything has changed if this user may not change everything.
    fn check_permissions<'a>(&self, tunables: impl Iterator<Item = &'a Tunable>) -> Result<(), Error> {
        for tunable in tunables {
            let Err(error) = self.tunables.check_writable(tunable) else { continue };
            if matches!(Errno::from_io_error(&error), Some(Errno::ACCESS | Errno::ROFS)) {
                let path = self.tunables.system.path(tunable.path());
                let text = format!("cannot write {}: {error}; nothing was changed", path.display());
                return Err(Error::new(text, AS_ROOT));
            }
        }
        Ok(())
    }

    fn boot_id(&self) -> Result<String, Error> {
        let system = &self.tunables.system;
        system.read(BOOT_ID).filter(|id| !id.is_empty()).ok_or_else(|| {
            let text = format!("cannot read {}, which shows a reboot", system.path(BOOT_ID).display());
            Error::new(text, "mount /proc; the directory of --root needs a copy of that file")
        })
    }
}

/// The undo file.
impl Tuner {
    pub fn undo_file(&self) -> PathBuf {
        self.tunables.system.path(UNDO_FILE)
    }

    fn create_dir(&self) -> io::Result<()> {
        let file = self.undo_file();
        let missing: Vec<_> = file.ancestors().skip(1).take_while(|dir| !dir.exists()).collect();
        for dir in missing.into_iter().rev() {
            DirBuilder::new().recursive(true).mode(0o755).create(dir)?;
            durable_file::sync_parent(dir)?;
        }
        Ok(())
    }

    /// Locks the directory until the result is dropped.
    fn lock(&self) -> Result<File, Error> {
        let dir = File::open(self.undo_file().with_file_name("."));
        let dir = dir.map_err(|error| self.file_error("open the directory of", &error))?;
        match flock(&dir, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(dir),
            Err(Errno::WOULDBLOCK) => Err(Error::new("another `millstream tune` is running", "wait for it")),
            Err(error) => Err(self.file_error("lock the directory of", &error.into())),
        }
    }

    fn load(&self) -> Result<Option<UndoRecord>, Error> {
        let (path, mut bytes) = (self.undo_file(), Vec::new());
        match File::open(&path).and_then(|file| file.take(UNDO_BYTES_MAX).read_to_end(&mut bytes)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.file_error("read", &error)),
            Ok(_) => UndoRecord::parse(&bytes).map(Some).map_err(|why| {
                let text = format!("{} is corrupt: {why}; nothing was changed", path.display());
                Error::new(text, "repair or delete it; a reboot also reverts every change")
            }),
        }
    }

    /// Removes the file if there is nothing to undo.
    fn store(&self, record: &UndoRecord) -> Result<(), Error> {
        let path = self.undo_file();
        let stored = match record.entries.is_empty() {
            true if !path.exists() => Ok(()),
            true => fs::remove_file(&path).and_then(|()| durable_file::sync_parent(&path)),
            false => durable_file::write(&path, &record.to_bytes(), None),
        };
        stored.map_err(|error| self.file_error("write", &error))
    }

    fn file_error(&self, action: &str, error: &io::Error) -> Error {
        let hint = if error.kind() == ErrorKind::PermissionDenied { AS_ROOT } else { "check that disk" };
        Error::new(format!("cannot {action} {}: {error}", self.undo_file().display()), hint)
    }
}

/// The kernel refuses to move an interrupt that it manages with EIO, or with EPERM in recent versions.
fn is_managed(tunable: &Tunable, error: &io::Error) -> bool {
    matches!(tunable, Tunable::IrqAffinity { .. })
        && matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::PERM))
}

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
const UNDO_BYTES_MAX: u64 = 64 << 20;
const AS_ROOT: &str = "run this as root, on the host rather than in a container";
const MANAGED: &str = "the kernel manages this interrupt";

#[cfg(test)]
mod tests;

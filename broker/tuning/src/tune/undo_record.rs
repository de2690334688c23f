//! The values that kernel settings had before `--apply`, as stored in the undo file.

use serde::{Deserialize, Serialize};

use super::tunable::Tunable;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct UndoRecord {
    version: u32,
    /// A reboot resets every tunable and renumbers interrupts and disks, so a record is valid for one boot.
    pub(super) boot_id: String,
    pub(super) entries: Vec<Entry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Entry {
    pub(super) tunable: Tunable,
    pub(super) previous: String,
    /// Every value that `--apply` may have left. Any other was set by someone else.
    pub(super) applied: Vec<String>,
}

impl UndoRecord {
    pub(super) fn new(boot_id: String) -> Self {
        Self { version: VERSION, boot_id, entries: Vec::new() }
    }

    /// Accepts the file only as a whole, so that nothing is restored from one that was corrupted.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, String> {
        let record: Self = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        if record.version != VERSION {
            return Err(format!("its version is {}, not {VERSION}", record.version));
        }
        match record.entries.iter().find(|entry| !entry.tunable.accepts(&entry.previous)) {
            Some(entry) => Err(format!("the entry for the {} is invalid", entry.tunable)),
            None => Ok(record),
        }
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let text = serde_json::to_string_pretty(self).expect("a record has only strings and integers");
        (text + "\n").into_bytes()
    }

    /// Records a change from `current` to `value`. After several changes, the value before the first is the
    /// one to restore, unless someone else has set the tunable in between.
    pub(super) fn add(&mut self, tunable: &Tunable, current: &str, value: &str) {
        let earlier = self.entries.extract_if(.., |entry| entry.tunable == *tunable).last();
        let mut entry = earlier.filter(|entry| entry.has_applied(current)).unwrap_or_else(|| Entry {
            tunable: tunable.clone(),
            previous: current.to_owned(),
            applied: Vec::new(),
        });
        if !entry.has_applied(value) {
            entry.applied.push(value.to_owned());
        }
        self.entries.push(entry);
    }
}

impl Entry {
    pub(super) fn has_applied(&self, value: &str) -> bool {
        self.applied.iter().any(|applied| applied == value)
    }
}

const VERSION: u32 = 1;

//! The kernel settings that `tune` may change, and access to them. No other path is ever written.

use std::fmt;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::system::{System, parse_cpu_list};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Tunable {
    /// The name identifies the device, since a number is reused after its driver is reloaded.
    IrqAffinity {
        irq: u32,
        name: String,
    },
    Governor {
        cpu: usize,
    },
    Scheduler {
        disk: String,
    },
}

/// Reads and writes tunables under a root directory.
pub(super) struct Tunables {
    pub(super) system: System,
    /// Opens a file for writing. Tests replace it to get the kernel's refusals from plain files.
    pub(super) open: Opener,
}

pub(super) type Opener = Box<dyn Fn(&Path) -> io::Result<Box<dyn Write>>>;

impl Tunable {
    /// The path as the machine names it.
    pub fn path(&self) -> String {
        match self {
            Self::IrqAffinity { irq, .. } => format!("/proc/irq/{irq}/smp_affinity_list"),
            Self::Governor { cpu } => format!("/sys/devices/system/cpu/cpu{cpu}/cpufreq/scaling_governor"),
            Self::Scheduler { disk } => format!("/sys/block/{disk}/queue/scheduler"),
        }
    }

    /// Whether this names a file of its kind, and `value` has the form of that file's values.
    pub(super) fn accepts(&self, value: &str) -> bool {
        let is_word = |text: &str| {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-!".contains(&byte);
            (1..=64).contains(&text.len()) && text.bytes().all(is_allowed)
        };
        match self {
            Self::IrqAffinity { .. } => {
                value.trim() == value && parse_cpu_list(value).is_some_and(|cpus| !cpus.is_empty())
            }
            Self::Governor { .. } => is_word(value),
            Self::Scheduler { disk } => is_word(disk) && is_word(value),
        }
    }
}

impl fmt::Display for Tunable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::IrqAffinity { irq, name } => write!(f, "affinity of IRQ {irq} ({name})"),
            Self::Governor { cpu } => write!(f, "governor of CPU {cpu}"),
            Self::Scheduler { disk } => write!(f, "I/O scheduler of {disk}"),
        }
    }
}

impl Tunables {
    pub(super) fn new(system: System) -> Self {
        let open = |path: &Path| Ok(Box::new(OpenOptions::new().write(true).open(path)?) as Box<dyn Write>);
        Self { system, open: Box::new(open) }
    }

    pub(super) fn read(&self, tunable: &Tunable) -> io::Result<String> {
        Ok(selected(&fs::read_to_string(self.resolve(tunable)?)?).to_owned())
    }

    /// Opens the file for writing, which changes nothing.
    pub(super) fn check_writable(&self, tunable: &Tunable) -> io::Result<()> {
        (self.open)(&self.resolve(tunable)?).map(drop)
    }

    pub(super) fn write(&self, tunable: &Tunable, value: &str) -> io::Result<()> {
        if !tunable.accepts(value) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("`{value}` is not a valid value"),
            ));
        }
        let path = self.resolve(tunable)?;
        let mut file = (self.open)(&path)?;
        if KERNEL_FILESYSTEMS.contains(&(rustix::fs::statfs(&path)?.f_type as u32)) {
            return file.write_all(value.as_bytes());
        }
        // No kernel is behind a copy, so store what the kernel would show afterwards.
        let content = as_shown(&fs::read_to_string(&path)?, value);
        file.write_all(content.as_bytes())?;
        OpenOptions::new().write(true).open(&path)?.set_len(content.len() as u64)
    }

    /// Follows links, of which sysfs has many. One that leads elsewhere, as an absolute link in a copy does,
    /// is refused.
    fn resolve(&self, tunable: &Tunable) -> io::Result<PathBuf> {
        let named = self.system.path(tunable.path());
        let path = fs::canonicalize(&named)?;
        let is_inside = ["/sys", "/proc/irq"].iter().any(|tree| path.starts_with(self.system.path(tree)));
        if is_inside && path.file_name() == named.file_name() && path.is_file() {
            return Ok(path);
        }
        Err(io::Error::other(format!("{} leads to {}", named.display(), path.display())))
    }
}

/// Returns the value in a file's content, which for a scheduler is the word in brackets.
fn selected(content: &str) -> &str {
    let bracketed = content.split_once('[').and_then(|(_, rest)| rest.split_once(']'));
    bracketed.map_or(content.trim(), |(word, _)| word)
}

fn as_shown(content: &str, value: &str) -> String {
    if !content.contains('[') {
        return value.to_owned() + &content[content.trim_end().len()..];
    }
    let plain = content.replace(['[', ']'], "");
    let mark = |word: &str| match word.trim_end() == value {
        true => word.replacen(value, &format!("[{value}]"), 1),
        false => word.to_owned(),
    };
    plain.split_inclusive(char::is_whitespace).map(mark).collect()
}

/// The magic numbers of procfs and sysfs.
const KERNEL_FILESYSTEMS: [u32; 2] = [0x9fa0, 0x6265_6572];

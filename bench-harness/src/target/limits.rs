//! Resource limits of a target, and their enforcement.
//!
//! CPU affinity and the open-file rlimit are inherited, so they are set on this thread while it spawns the
//! broker. Memory is limited by a cgroup. If none can be created, `RLIMIT_DATA` is used, which excludes the
//! page cache.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::sync::{Mutex, PoisonError};

use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit, setrlimit};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use serde::Deserialize;

use crate::number;
use crate::result::Limit;

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Limits {
    /// CPUs to pin the broker to, as in 0-3,6
    #[arg(long, value_name = "LIST")]
    pub(crate) cpus: Option<String>,
    /// Memory limit of the broker; includes its page cache if a cgroup can be created
    #[arg(long, value_name = "MIB", value_parser = number::mebibytes)]
    pub(crate) memory_mib: Option<u64>,
    /// Maximum number of files and sockets that the broker may have open
    #[arg(long, value_name = "N")]
    pub(crate) open_files: Option<u64>,
}

impl Limits {
    /// Returns these limits, with unset ones taken from `defaults`.
    pub(crate) fn or_defaults(&self, defaults: &Self) -> Self {
        Self {
            cpus: self.cpus.clone().or_else(|| defaults.cpus.clone()),
            memory_mib: self.memory_mib.or(defaults.memory_mib),
            open_files: self.open_files.or(defaults.open_files),
        }
    }

    pub(crate) fn cpu_list(&self) -> Result<Option<Vec<usize>>, String> {
        let Some(text) = &self.cpus else { return Ok(None) };
        parsed_cpus(text).map(Some).ok_or_else(|| {
            format!(
                "cpus = {text:?}: expected a list such as 0-3,6, with CPU numbers up to {}",
                CpuSet::MAX_CPU - 1
            )
        })
    }
}

fn parsed_cpus(text: &str) -> Option<Vec<usize>> {
    let mut cpus = Vec::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (first, last): (usize, usize) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
        if first > last || last >= CpuSet::MAX_CPU {
            return None;
        }
        cpus.extend(first..=last);
    }
    cpus.sort_unstable();
    cpus.dedup();
    Some(cpus)
}

/// The limits in force on a broker. Dropping this removes their cgroup.
#[derive(Default)]
pub(crate) struct Applied {
    pub(crate) limits: Vec<Limit>,
    group: Option<PathBuf>,
}

impl Drop for Applied {
    fn drop(&mut self) {
        // This fails, harmlessly, if the cgroup still has a process.
        if let Some(group) = &self.group {
            let _ = fs::remove_dir(group);
        }
    }
}

/// Held while the process-wide open file limit is changed, so that no other thread saves the temporary value.
static OPEN_FILES_LOCK: Mutex<()> = Mutex::new(());

/// Calls `spawn` to start a process under the limits.
pub(crate) fn spawn_under(
    limits: &Limits,
    spawn: impl FnOnce() -> io::Result<Child>,
) -> io::Result<(Child, Applied)> {
    let mut applied = Applied::default();
    let cpus = limits.cpu_list().map_err(io::Error::other)?;
    let before = sched_getaffinity(None)?;
    if let (Some(cpus), Some(requested)) = (&cpus, &limits.cpus) {
        let how = set_cpus(cpus).map(|()| "affinity".to_owned());
        applied.limits.push(Limit { of: "cpus".into(), requested: requested.clone(), applied: how });
    }
    let guard = OPEN_FILES_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    let files = getrlimit(Resource::Nofile);
    if let Some(requested) = limits.open_files {
        let limit = Rlimit { current: Some(requested), ..files };
        let how = setrlimit(Resource::Nofile, limit).ok().map(|()| "RLIMIT_NOFILE".to_owned());
        applied.limits.push(Limit {
            of: "open-files".into(),
            requested: requested.to_string(),
            applied: how,
        });
    }
    let spawned = spawn();
    // Restore this process's settings. Neither call can fail, because both values were allowed before.
    let _ = sched_setaffinity(None, &before);
    let _ = setrlimit(Resource::Nofile, files);
    drop(guard);
    let spawned = spawned?;
    if let Some(mib) = limits.memory_mib {
        let how = limit_memory(spawned.id(), mib << 20, &mut applied);
        applied.limits.push(Limit { of: "memory".into(), requested: format!("{mib} MiB"), applied: how });
    }
    Ok((spawned, applied))
}

/// Calls `work` with this thread, and the threads that it starts, confined to `cpus`.
pub(crate) fn run_on_cpus<T>(cpus: &[usize], work: impl FnOnce() -> T) -> Result<T, String> {
    let before =
        sched_getaffinity(None).map_err(|error| format!("failed to read the CPU affinity: {error}"))?;
    let done = set_cpus(cpus).map(|()| work());
    // This cannot fail, because the value was allowed before.
    let _ = sched_setaffinity(None, &before);
    done.ok_or_else(|| format!("failed to set the CPU affinity to {cpus:?}"))
}

/// Sets this thread's CPU affinity. Returns `None` if a CPU does not exist or is not allowed.
fn set_cpus(cpus: &[usize]) -> Option<()> {
    let mut set = CpuSet::new();
    cpus.iter().for_each(|cpu| set.set(*cpu));
    sched_setaffinity(None, &set).ok()?;
    // The kernel silently ignores CPUs that do not exist.
    let kept = sched_getaffinity(None).ok()?;
    cpus.iter().all(|cpu| kept.is_set(*cpu)).then_some(())
}

fn limit_memory(pid: u32, bytes: u64, applied: &mut Applied) -> Option<String> {
    if let Some(group) = create_cgroup(pid, bytes) {
        applied.group = Some(group);
        return Some("cgroup memory.max, page cache included".into());
    }
    let pid = Pid::from_raw(i32::try_from(pid).ok()?)?;
    let limit = Rlimit { current: Some(bytes), maximum: Some(bytes) };
    prlimit(Some(pid), Resource::Data, limit).ok()?;
    Some("RLIMIT_DATA, page cache not included".into())
}

/// Creates a cgroup (v2) with a memory limit and moves the process into it, if permitted.
fn create_cgroup(pid: u32, bytes: u64) -> Option<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
    let own = fs::read_to_string("/proc/self/cgroup").ok()?;
    let parent = own_cgroup(&mounts, &own)?;
    let group = parent.join(format!("millstream-bench-{pid}"));
    fs::create_dir(&group).ok()?;
    let filled = configure_cgroup(&group, pid, bytes);
    if filled.is_err() {
        let _ = fs::remove_dir(&group);
    }
    filled.ok().map(|()| group)
}

fn configure_cgroup(group: &Path, pid: u32, bytes: u64) -> io::Result<()> {
    // This file exists only if the parent delegates the memory controller.
    fs::File::options().write(true).open(group.join("memory.max"))?;
    fs::write(group.join("memory.max"), bytes.to_string())?;
    // Disable swap, because swapped-out memory would not count towards the limit.
    let _ = fs::write(group.join("memory.swap.max"), "0");
    fs::write(group.join("cgroup.procs"), pid.to_string())
}

/// Returns the path of this process's cgroup (v2), from /proc/self/mountinfo and /proc/self/cgroup.
fn own_cgroup(mounts: &str, own: &str) -> Option<PathBuf> {
    let mount = mounts.lines().find_map(|line| {
        let (place, kind) = line.split_once(" - ")?;
        kind.starts_with("cgroup2 ").then(|| place.split(' ').nth(4))?
    })?;
    let path = own.lines().find_map(|line| line.strip_prefix("0::/"))?;
    Some(Path::new(mount).join(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpus_are_lists_of_ranges() {
        assert_eq!(parsed_cpus("0"), Some(vec![0]));
        assert_eq!(parsed_cpus("0-2,5, 1"), Some(vec![0, 1, 2, 5]));
        for wrong in ["", "a", "2-1", "1-", "99999", "-1"] {
            assert_eq!(parsed_cpus(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn command_line_overrides_the_file() {
        let file = Limits { cpus: Some("0".into()), memory_mib: Some(1), open_files: None };
        let line = Limits { cpus: Some("1".into()), ..Limits::default() };
        let both = Limits { cpus: Some("1".into()), memory_mib: Some(1), open_files: None };
        assert_eq!(line.or_defaults(&file), both);
    }

    #[test]
    fn the_own_control_group_is_found_below_its_mount() {
        let mounts = "29 24 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";
        let own = "4:memory:/x\n0::/user.slice/session-1.scope\n";
        let group = own_cgroup(mounts, own).unwrap();
        assert_eq!(group, Path::new("/sys/fs/cgroup/user.slice/session-1.scope"));
        assert_eq!(own_cgroup("29 24 0:26 / /sys rw - tmpfs tmpfs rw\n", own), None);
    }

    #[test]
    fn reported_limits_are_in_force() {
        let limits = Limits { cpus: Some("0".into()), memory_mib: Some(512), open_files: Some(512) };
        let script = "sleep 0.2; ulimit -n; grep Cpus_allowed_list /proc/self/status; grep 'Max data' /proc/self/limits";
        let mut command = std::process::Command::new("sh");
        command.args(["-c", script]).stdout(std::process::Stdio::piped());
        let (child, applied) = spawn_under(&limits, || command.spawn()).unwrap();
        let output = String::from_utf8(child.wait_with_output().unwrap().stdout).unwrap();
        for limit in &applied.limits {
            if limit.applied.is_none() {
                test_support::prerequisites::skip(format!("this host does not allow {limit:?}"));
                continue;
            }
            let expected = match limit.of.as_str() {
                "cpus" => "Cpus_allowed_list:\t0\n",
                "open-files" => "512\n",
                _ if limit.applied.as_ref().is_some_and(|how| how.contains("DATA")) => "536870912",
                _ => continue,
            };
            assert!(output.contains(expected), "{limit:?}: {output}");
        }
        assert_eq!(applied.limits.len(), 3);
        // This process's own limits are restored.
        assert!(getrlimit(Resource::Nofile).current != Some(512));
    }
}

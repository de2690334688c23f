//! Reads this process's cgroup limits, for cgroup v1 and v2.

use std::fs;
use std::path::{Path, PathBuf};

/// The cgroup mount point.
pub(super) fn root() -> &'static Path {
    Path::new("/sys/fs/cgroup")
}

/// This process's cgroups, as listed in `/proc/self/cgroup`.
pub(super) fn groups() -> String {
    fs::read_to_string("/proc/self/cgroup").unwrap_or_default()
}

/// Returns the smallest limit from this process's cgroup up to the root. `v2` and `v1` read the limit from a
/// cgroup's directory.
pub(super) fn smallest<T: PartialOrd>(
    root: &Path,
    groups: &str,
    controller: &str,
    v2: fn(&Path) -> Option<T>,
    v1: fn(&Path) -> Option<T>,
) -> Option<T> {
    let mut smallest: Option<T> = None;
    for line in groups.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (fields.next(), fields.next()) else { continue };
        let path = path.trim_start_matches('/');
        let limits: Vec<T> = if controllers.is_empty() {
            up_to_root(root, path).iter().filter_map(|group| v2(group)).collect()
        } else if controllers.split(',').any(|one| one == controller) {
            let mounts = [root.join(controller), root.join(controllers)];
            let groups = mounts.iter().flat_map(|mount| up_to_root(mount, path));
            groups.filter_map(|group| v1(&group)).collect()
        } else {
            continue;
        };
        for limit in limits {
            smallest = Some(match smallest {
                Some(least) if least <= limit => least,
                _ => limit,
            });
        }
    }
    smallest
}

/// Returns the cgroup's directory and its ancestors. Inside a container the path may be the host's: missing
/// directories yield no limit, and the root is the container's own cgroup.
fn up_to_root(root: &Path, path: &str) -> Vec<PathBuf> {
    root.join(path).ancestors().take_while(|dir| dir.starts_with(root)).map(Path::to_path_buf).collect()
}

//! The CPUs available to this process: affinity mask and cgroup quota.

use std::io;

use crate::affinity;
use crate::cgroup::Cgroups;

/// The CPUs that this process may use.
#[derive(Clone, Debug, PartialEq)]
pub struct AllowedCpus {
    /// The kernel's CPU numbers, ascending; never empty.
    pub cpus: Vec<usize>,
    /// The cgroup CPU quota, if any; 1.5 means one and a half CPUs.
    pub quota: Option<f64>,
}

impl AllowedCpus {
    /// The recommended number of cores: one per CPU, but no more than the quota can keep busy.
    pub fn cores(&self) -> usize {
        let quota = self.quota.map_or(usize::MAX, cores_for_quota);
        self.cpus.len().min(quota)
    }
}

fn cores_for_quota(quota: f64) -> usize {
    // The cast saturates, which is correct for a huge quota.
    quota.ceil().max(1.0) as usize
}

/// Reads this process's affinity mask and cgroup (v1 or v2) quota.
pub fn allowed_cpus() -> io::Result<AllowedCpus> {
    let cpus = affinity::mask()?;
    if cpus.is_empty() {
        return Err(io::Error::other("the CPU affinity mask is empty"));
    }
    let quota = Cgroups::of_this_process().cpu_millis().map(|millis| millis as f64 / 1000.0);
    Ok(AllowedCpus { cpus, quota })
}

#[cfg(test)]
mod tests {
    use test_support::machine::Fixture;

    use super::*;

    /// Creates cgroup files in a new directory and checks the quota read from them.
    fn check(files: &[(&str, &str)], groups: &str, millis: Option<u64>) {
        let dir = Fixture::empty();
        files.iter().for_each(|(path, text)| dir.write(path, text));
        assert_eq!(Cgroups::new(&dir.root, groups).cpu_millis(), millis);
    }

    #[test]
    fn v2_uses_the_smallest_limit_of_all_ancestors() {
        let files = [("a/cpu.max", "300000 100000\n"), ("a/b/cpu.max", "max 100000\n")];
        check(&files, "0::/a/b\n", Some(3000));
        check(&[("cpu.max", "150000 100000\n")], "0::/not/visible/here\n", Some(1500));
        check(&[("a/cpu.max", "max 100000\n")], "0::/a\n", None);
    }

    #[test]
    fn version_1_reads_the_cpu_controller() {
        let files =
            [("cpu,cpuacct/x/cpu.cfs_quota_us", "50000\n"), ("cpu,cpuacct/x/cpu.cfs_period_us", "100000\n")];
        check(&files, "3:memory:/x\n2:cpu,cpuacct:/x\n", Some(500));
        let open = [("cpu/x/cpu.cfs_quota_us", "-1\n"), ("cpu/x/cpu.cfs_period_us", "100000\n")];
        check(&open, "2:cpu:/x\n", None);
        let renamed = [("cpu/cpu.cfs_quota_us", "50000"), ("cpu/cpu.cfs_period_us", "100000")];
        check(&renamed, "2:cpuacct,cpu:/x\n", Some(500));
        check(&[], "", None);
    }

    #[test]
    fn core_count_is_bounded_by_the_quota_and_never_zero() {
        let allowed = |quota| AllowedCpus { cpus: vec![0, 2, 4, 6], quota };
        assert_eq!(allowed(None).cores(), 4);
        assert_eq!(allowed(Some(1.5)).cores(), 2);
        assert_eq!(allowed(Some(0.2)).cores(), 1);
        assert_eq!(allowed(Some(64.0)).cores(), 4);
    }

    #[test]
    fn this_process_is_allowed_a_cpu() {
        assert!(allowed_cpus().unwrap().cores() >= 1);
    }
}

//! Sets of CPUs as text, in the kernel's list format.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Parses the kernel's list format, such as `0-3,8`, into ascending CPU numbers.
pub fn parse_cpu_list(text: &str) -> Option<Vec<usize>> {
    let mut cpus = BTreeSet::new();
    for range in text.trim().split(',').filter(|range| !range.is_empty()) {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (first, last): (usize, usize) = (first.parse().ok()?, last.parse().ok()?);
        if first > last || last >= CPUS_MAX {
            return None;
        }
        cpus.extend(first..=last);
    }
    Some(cpus.into_iter().collect())
}

/// Formats CPU numbers in the kernel's list format.
pub fn format_cpu_list(cpus: &[usize]) -> String {
    let mut cpus = cpus.to_vec();
    cpus.sort_unstable();
    cpus.dedup();
    let range = |run: &[usize]| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    };
    cpus.chunk_by(|cpu, next| cpu + 1 == *next).map(range).collect::<Vec<_>>().join(",")
}

/// Formats CPUs as `CPU 3` or `CPUs 0-3,8`.
pub fn name_cpus(cpus: &[usize]) -> String {
    let list = format_cpu_list(cpus);
    format!("CPU{} {list}", if list.contains([',', '-']) { "s" } else { "" })
}

/// Empty if the file cannot be read or holds no list.
pub(super) fn read_cpu_list(path: &Path) -> Vec<usize> {
    fs::read_to_string(path).ok().and_then(|text| parse_cpu_list(&text)).unwrap_or_default()
}

/// The kernel's own limit, `CONFIG_NR_CPUS`.
const CPUS_MAX: usize = 8192;

//! Unmaps the pages of the executable that startup has touched. Relocations and the code that parses
//! arguments and settings never run again, and would be half of an idle broker's resident memory.

use std::env;
use std::ops::Range;
use std::path::PathBuf;

use procfs_core::FromRead;
use procfs_core::process::{MMPermissions, MMapPath, MemoryMap, MemoryMaps};

/// The pages stay in the page cache, so code that runs later is mapped again without I/O.
pub(super) fn release() {
    let (Ok(executable), Ok(smaps)) = (env::current_exe(), MemoryMaps::from_file("/proc/self/smaps")) else {
        return;
    };
    for range in unmodified_mappings(&smaps, executable) {
        // SAFETY: the executable is never unmapped, and the range is read-only and equal to the file, from
        // which the kernel restores it. A failure leaves the pages mapped.
        #[expect(unsafe_code, reason = "madvise has no safe wrapper")]
        let _ = unsafe { libc::madvise(range.start as *mut _, range.len(), libc::MADV_DONTNEED) };
    }
}

/// The read-only mappings of a file that have no private pages, such as relocated data or a debugger's
/// breakpoints.
fn unmodified_mappings(smaps: &MemoryMaps, path: PathBuf) -> Vec<Range<usize>> {
    let path = MMapPath::Path(path);
    let is_unmodified = |it: &&MemoryMap| {
        it.pathname == path
            && it.perms & (MMPermissions::READ | MMPermissions::WRITE) == MMPermissions::READ
            && ["Anonymous", "Swap"].iter().all(|name| it.extension.map.get(*name) == Some(&0))
    };
    smaps.iter().filter(is_unmodified).map(|it| it.address.0 as usize..it.address.1 as usize).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unmodified_read_only_mappings_of_the_executable_are_released() {
        let mappings = [
            ("1000-2000 r--p", "/my bin", 0, 0),
            ("2000-3000 r-xp", "/my bin", 0, 0),
            ("3000-4000 r--p", "/my bin", 4, 0),
            ("4000-5000 r--p", "/my bin", 0, 4),
            ("5000-6000 rw-p", "/my bin", 0, 0),
            ("6000-7000 r-xp", "/lib/my bin", 0, 0),
            ("7000-8000 r--p", "", 0, 0),
        ];
        let smaps = mappings.map(|(head, path, anonymous, swap)| {
            format!("{head} 0 fe:00 7  {path}\nAnonymous:  {anonymous} kB\nSwap:  {swap} kB\nVmFlags: rd\n")
        });
        let smaps = MemoryMaps::from_read(smaps.concat().as_bytes()).unwrap();
        assert_eq!(unmodified_mappings(&smaps, "/my bin".into()), [0x1000..0x2000, 0x2000..0x3000]);
    }
}

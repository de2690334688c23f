//! Unmaps the pages of the executable that startup has touched. Relocations and the code that parses
//! arguments and settings never run again, and would be half of an idle broker's resident memory.

use std::ops::Range;
use std::{env, fs};

/// The pages stay in the page cache, so code that runs later is mapped again without I/O.
pub(super) fn release() {
    let (Ok(executable), Ok(smaps)) = (env::current_exe(), fs::read_to_string("/proc/self/smaps")) else {
        return;
    };
    for range in unmodified_mappings(&smaps, &executable.to_string_lossy()) {
        // SAFETY: the executable is never unmapped, and the range is read-only and equal to the file, from
        // which the kernel restores it. A failure leaves the pages mapped.
        #[expect(unsafe_code, reason = "madvise has no safe wrapper")]
        let _ = unsafe { libc::madvise(range.start as *mut _, range.len(), libc::MADV_DONTNEED) };
    }
}

/// The read-only mappings of a file that have no private pages, such as relocated data or a debugger's
/// breakpoints.
fn unmodified_mappings(smaps: &str, path: &str) -> Vec<Range<usize>> {
    let (mut found, mut current) = (Vec::new(), None);
    for line in smaps.lines() {
        let mut words = line.split_ascii_whitespace();
        let (Some(first), Some(second)) = (words.next(), words.next()) else { continue };
        if let Some(range) = address_range(first) {
            let is_of_file = line.find('/').is_some_and(|at| line[at..] == *path);
            current = (is_of_file && second.starts_with("r-")).then_some(range);
        } else if matches!(first, "Anonymous:" | "Swap:") && second != "0" {
            current = None;
        } else if first == "VmFlags:" {
            // This is the last line of a mapping.
            found.extend(current.take());
        }
    }
    found
}

fn address_range(text: &str) -> Option<Range<usize>> {
    let (start, end) = text.split_once('-')?;
    Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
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
        assert_eq!(unmodified_mappings(&smaps.concat(), "/my bin"), [0x1000..0x2000, 0x2000..0x3000]);
    }
}

//! Lists a data directory for the support bundle. No file is opened, and no link is followed.

use std::collections::VecDeque;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::Serialize;

use crate::system::System;

#[derive(Debug, Serialize)]
pub struct Listing {
    path: String,
    /// False if there are more entries, or if some could not be read.
    is_complete: bool,
    entries: Vec<Entry>,
}

#[derive(Debug, Serialize)]
struct Entry {
    /// Relative to the data directory.
    path: String,
    bytes: u64,
    /// The type and the permissions, in octal.
    mode: String,
    uid: u32,
    modified_ms: i64,
}

impl Listing {
    pub fn of(system: &System, dir: &Path) -> Self {
        Self::limited(system, dir, ENTRIES_MAX)
    }

    /// Breadth first, so that a limited listing has the partitions rather than the segments of a few.
    fn limited(system: &System, dir: &Path, entries_max: usize) -> Self {
        let top = system.path(system.locate(dir));
        let mut listing = Self { path: dir.display().to_string(), is_complete: true, entries: Vec::new() };
        let mut pending = VecDeque::from([PathBuf::new()]);
        while let Some(parent) = pending.pop_front().filter(|_| listing.entries.len() <= entries_max) {
            let found = fs::read_dir(top.join(&parent));
            listing.is_complete &= found.is_ok();
            for entry in found.into_iter().flatten().take(entries_max + 1 - listing.entries.len()) {
                // A running broker deletes segments at any time.
                let Ok((name, metadata)) = entry.and_then(|it| Ok((it.file_name(), it.metadata()?))) else {
                    listing.is_complete = false;
                    continue;
                };
                let path = parent.join(name);
                listing.entries.push(Entry {
                    path: path.display().to_string(),
                    bytes: metadata.len(),
                    mode: format!("{:o}", metadata.mode()),
                    uid: metadata.uid(),
                    modified_ms: metadata.mtime().saturating_mul(1000),
                });
                pending.extend((metadata.is_dir() && parent.as_os_str().is_empty()).then_some(path));
            }
        }
        listing.is_complete &= listing.entries.len() <= entries_max;
        listing.entries.truncate(entries_max);
        listing.entries.sort_by(|a, b| a.path.cmp(&b.path));
        listing
    }
}

const ENTRIES_MAX: usize = 100_000;

#[cfg(test)]
mod tests {
    use test_support::machine::Fixture;

    use super::*;

    #[test]
    fn a_listing_is_limited_and_stays_in_its_directory() {
        let fixture = Fixture::empty();
        for file in ["/logs/meta.properties", "/logs/a-0/0.log", "/logs/a-0/deep/file", "/other/key"] {
            fixture.write(file, "four");
        }
        fixture.link("/logs/link", "/other");
        let list = |dir: &str, max| Listing::limited(&System::new(&fixture.root), dir.as_ref(), max);
        let paths = |listing: &Listing| listing.entries.iter().map(|it| it.path.clone()).collect::<Vec<_>>();
        let (all, part) = (list("/logs", 5), list("/logs", 3));
        assert_eq!(paths(&all), ["a-0", "a-0/0.log", "a-0/deep", "link", "meta.properties"]);
        assert_eq!(paths(&part), ["a-0", "link", "meta.properties"]);
        assert_eq!(all.entries[1].bytes, 5);
        assert_eq!(
            [all.is_complete, part.is_complete, list("/missing", 5).is_complete],
            [true, false, false]
        );
    }
}

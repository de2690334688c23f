//! Lists a directory tree in key order, so that a page's last key is the token of the next.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::files::if_present;
use crate::store::{Object, Page, key};

pub(super) fn page(root: &Path, prefix: &str, token: Option<String>, objects_max: usize) -> io::Result<Page> {
    let after = token.unwrap_or_default();
    let is_dir = |key: &str| key.is_empty() || key.ends_with('/');
    let is_wanted =
        |key: &String| key.starts_with(prefix) && (*key > after || (is_dir(key) && after.starts_with(key)));
    let mut objects = Vec::new();
    // In descending order.
    let mut pending = vec![prefix.trim_end_matches(|character| character != '/').to_owned()];
    while objects.len() < objects_max
        && let Some(key) = pending.pop()
    {
        if is_dir(&key) {
            let mut keys = children(root, &key)?;
            keys.retain(is_wanted);
            keys.sort_unstable();
            pending.extend(keys.into_iter().rev());
        } else if let Some(file) = if_present(fs::metadata(root.join(&key)))?.filter(fs::Metadata::is_file) {
            let modified_ms = file.mtime().saturating_mul(1000).saturating_add(file.mtime_nsec() / 1_000_000);
            objects.push(Object { key, bytes: file.len(), modified_ms });
        }
    }
    let next = objects.last().filter(|_| !pending.is_empty()).map(|last| last.key.clone());
    Ok(Page { objects, next })
}

/// The keys of a directory's entries. Those of directories, but not of links to them, end in a slash.
fn children(root: &Path, dir: &str) -> io::Result<Vec<String>> {
    let mut keys = Vec::new();
    for entry in if_present(fs::read_dir(root.join(dir)))?.into_iter().flatten() {
        let entry = entry?;
        let Some(key) = entry.file_name().to_str().map(|name| format!("{dir}{name}")) else { continue };
        if key::validate(&key).is_ok() && !SYSTEM_DIRS.contains(&key.as_str()) {
            let is_dir = if_present(entry.file_type())?.is_some_and(|it| it.is_dir());
            keys.push(if is_dir { key + "/" } else { key });
        }
    }
    Ok(keys)
}

/// What file systems keep at their top. These are unreadable, or repeat the whole tree.
const SYSTEM_DIRS: [&str; 3] = ["lost+found", ".snapshot", ".zfs"];

#[cfg(test)]
mod tests {
    use test_support::test_dir::TestDir;

    use super::*;

    #[test]
    fn pages_of_any_size_have_each_key_once() {
        let dir = TestDir::new("listing");
        let keys = ["a-1/x", "a.b", "a/0/x", "a/0/xy", "a/1", "a0", "b/c/d/e"];
        for key in keys.iter().chain(&[".millstream/staged", "lost+found/1", "a/line\nbreak"]) {
            fs::create_dir_all(dir.join(key).parent().unwrap()).unwrap();
            fs::write(dir.join(key), key).unwrap();
        }
        std::os::unix::fs::symlink(dir.path(), dir.join("a/loop")).unwrap();
        for prefix in ["", "a", "a/", "a/0/", "a0/", "c/"] {
            for objects_max in 1..=8 {
                let pages = std::iter::successors(page(dir.path(), prefix, None, objects_max).ok(), |last| {
                    Some(page(dir.path(), prefix, Some(last.next.clone()?), objects_max).unwrap())
                });
                let found: Vec<_> = pages.flat_map(|page| page.objects).map(|object| object.key).collect();
                assert_eq!(found, keys.into_iter().filter(|key| key.starts_with(prefix)).collect::<Vec<_>>());
            }
        }
    }
}

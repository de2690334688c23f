//! Writes a small file so that a crash leaves either its old or its new content.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

use rustix::fs::{XattrFlags, fremovexattr, fsetxattr, getxattr};
use rustix::io::Errno;

/// Creates or replaces `path`. With a `model`, the file gets that file's mode, owner, group and ACL, so that
/// the same users can read it: a configuration may hold secrets.
pub fn write(path: &Path, bytes: &[u8], model: Option<&Path>) -> io::Result<()> {
    let mode = if model.is_some() { 0o600 } else { 0o644 };
    // `tempfile_in` would add the temporary name to the message of an error.
    let create = |path: &Path| OpenOptions::new().write(true).create_new(true).mode(mode).open(path);
    let temporary = tempfile::Builder::new().make_in(parent(path), create)?;
    fill(temporary.as_file(), bytes, model)?;
    temporary.persist(path)?;
    sync_parent(path)
}

/// Makes the creation or removal of `path` durable.
pub(super) fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(parent(path))?.sync_all()
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn fill(mut file: &File, bytes: &[u8], model: Option<&Path>) -> io::Result<()> {
    if let Some(model) = model {
        let metadata = fs::metadata(model)?;
        // Only root can give a file away. The group's permissions must not pass to another group.
        let owners = [Some(metadata.uid()), None];
        let has_group = owners.into_iter().any(|owner| fchown(file, owner, Some(metadata.gid())).is_ok());
        let mode = metadata.mode() & if has_group && copy_acl(model, file).is_ok() { 0o666 } else { 0o606 };
        rustix::fs::fchmod(file, rustix::fs::Mode::from_raw_mode(mode))?;
    }
    file.write_all(bytes)?;
    file.sync_all()
}

/// With an ACL, the mode's group bits are only a mask, and would otherwise become the group's permissions.
fn copy_acl(model: &Path, file: &File) -> Result<(), Errno> {
    let mut acl = vec![0; XATTR_BYTES_MAX];
    match getxattr(model, ACL, &mut acl[..]) {
        Ok(length) => fsetxattr(file, ACL, &acl[..length], XattrFlags::empty()),
        // The file may have inherited one from its directory.
        Err(Errno::NODATA | Errno::OPNOTSUPP) => match fremovexattr(file, ACL) {
            Err(Errno::NODATA | Errno::OPNOTSUPP) => Ok(()),
            removed => removed,
        },
        Err(error) => Err(error),
    }
}

const ACL: &str = "system.posix_acl_access";
const XATTR_BYTES_MAX: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use rustix::fs::setxattr;
    use test_support::machine::Fixture;
    use test_support::prerequisites::skip;

    use super::*;

    #[test]
    fn a_replaced_file_has_its_own_acl_and_no_other() {
        let dir = Fixture::empty();
        // The owner may read and write, one other user may read, and the group may not.
        let (user, any) = (rustix::process::getuid().as_raw(), u32::MAX);
        let entries = [(1, 6, any), (2, 4, user), (4, 0, any), (16, 4, any), (32, 0, any)];
        let words = entries.into_iter().flat_map(|(tag, permissions, id)| [tag | (permissions << 16), id]);
        let acl: Vec<u8> = [2].into_iter().chain(words).flat_map(u32::to_le_bytes).collect();
        ["with", "without"].into_iter().for_each(|name| dir.write(name, "old"));
        match setxattr(dir.path("with"), ACL, &acl, XattrFlags::empty()) {
            Err(Errno::OPNOTSUPP) => return skip("the file system has no ACLs"),
            set => set.unwrap(),
        }
        setxattr(&dir.root, "system.posix_acl_default", &acl, XattrFlags::empty()).unwrap();
        for (name, expected) in [("without", Err(Errno::NODATA)), ("with", Ok(&acl[..]))] {
            let (path, mut found) = (dir.path(name), [0; 100]);
            write(&path, b"new", Some(&path)).unwrap();
            assert_eq!(getxattr(&path, ACL, &mut found[..]).map(|length| &found[..length]), expected);
            let _ = rustix::fs::removexattr(&dir.root, "system.posix_acl_default");
        }
    }
}

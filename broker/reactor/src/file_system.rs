//! The properties of a data directory's filesystem that decide how it is written and synced. They are read
//! once, at startup.

use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use procfs_core::process::MountInfo;
use rustix::fs::{AtFlags, CWD, FsWord, StatxFlags, major, minor, statfs, statx};

type MountOptions = HashMap<String, Option<String>>;

const EXT4_MAGIC: FsWord = 0xef53;
const XFS_MAGIC: FsWord = 0x5846_5342;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FileSystem {
    /// `None` if each file needs its own fsync.
    pub(crate) shared_sync: Option<SharedSync>,
    pub(crate) inline: Inline,
    /// Freeing a file's blocks discards them before the call returns.
    pub(crate) discards_at_once: bool,
}

/// How many files are made durable at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SharedSync {
    /// A commit of the journal.
    Journal,
    /// `syncfs`, on a filesystem that holds only the data directory.
    Syncfs,
    /// `syncfs`, which also writes other programs' data, while there is little of that.
    SyncfsIfCheap,
}

/// The transfers that io_uring may start on the core's own thread. Despite `IOCB_NOWAIT`, ext4 waits for its
/// journal to update a file's times or split an extent, and for the device to read an extent block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Inline {
    #[default]
    All,
    /// With `lazytime`, an overwrite needs no transaction.
    Overwrites,
    None,
}

impl FileSystem {
    pub(crate) fn of(dir: &Path) -> Self {
        match statfs(dir).map(|it| it.f_type) {
            Ok(XFS_MAGIC) => Self { shared_sync: Some(SharedSync::Journal), ..Self::default() },
            Ok(EXT4_MAGIC) => {
                let mount = mount_of(dir);
                let is_dedicated = mount.as_ref().is_some_and(|it| holds_only(it, dir));
                Self::ext4(has_journal(dir), &mount.map_or_default(|it| it.super_options), is_dedicated)
            }
            _ => Self::default(),
        }
    }

    /// If it is unknown whether there is a journal, each choice is the one that is safe in both cases.
    fn ext4(has_journal: Option<bool>, options: &MountOptions, is_dedicated: bool) -> Self {
        let has = |option| options.contains_key(option);
        let journals_data = options.get("data").is_some_and(|it| it.as_deref() == Some("journal"));
        let shared_sync = Some(match has_journal {
            Some(true) => SharedSync::Journal,
            _ if is_dedicated => SharedSync::Syncfs,
            _ => SharedSync::SyncfsIfCheap,
        });
        let inline = match has_journal {
            Some(false) => Inline::All,
            _ if has("lazytime") && !journals_data => Inline::Overwrites,
            _ => Inline::None,
        };
        Self { shared_sync, inline, discards_at_once: has_journal == Some(false) && has("discard") }
    }
}

fn has_journal(dir: &Path) -> Option<bool> {
    let number = fs::metadata(dir).ok()?.dev();
    let device = fs::read_link(format!("/sys/dev/block/{}:{}", major(number), minor(number))).ok()?;
    let task = fs::read_to_string(Path::new("/sys/fs/ext4").join(device.file_name()?).join("journal_task"));
    Some(task.ok()?.trim().parse::<u32>().is_ok())
}

/// Returns the mount that contains `path` (needs Linux 5.8).
pub(crate) fn mount_of(path: &Path) -> Option<MountInfo> {
    let metadata = statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID).ok()?;
    let id = (metadata.stx_mask & StatxFlags::MNT_ID.bits() != 0).then_some(metadata.stx_mnt_id)?;
    find_mount(&fs::read_to_string("/proc/self/mountinfo").ok()?, id)
}

fn find_mount(mounts: &str, id: u64) -> Option<MountInfo> {
    mounts.lines().flat_map(MountInfo::from_line).find(|it| u64::try_from(it.mnt_id) == Ok(id))
}

/// Whether the entire filesystem is mounted, and has nothing beside the path to `dir`.
fn holds_only(mount: &MountInfo, dir: &Path) -> bool {
    let Ok(dir) = fs::canonicalize(dir) else { return false };
    let has_one_entry = |parent| {
        let Ok(entries) = fs::read_dir(parent) else { return false };
        entries.flatten().filter(|it| it.file_name() != "lost+found").nth(1).is_none()
    };
    let mut parents = dir.ancestors().skip(1).take_while(|it| it.starts_with(&mount.mount_point));
    mount.root == "/" && dir.starts_with(&mount.mount_point) && parents.all(has_one_entry)
}

#[cfg(test)]
mod tests {
    use test_support::test_dir::TestDir;

    use super::*;

    fn mount(root: &str, options: &str) -> MountInfo {
        MountInfo::from_line(&format!("22 1 254:0 {root} / rw - ext4 /dev/vda {options}")).unwrap()
    }

    #[test]
    fn mount_is_found_by_id() {
        let mounts = "22 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw\n\
                      40 22 0:35 /x /data rw - tmpfs data rw,size=1g\n";
        let find = |id| find_mount(mounts, id).map(|it| it.fs_type);
        assert_eq!([22, 40, 2].map(find), [Some("ext4".into()), Some("tmpfs".into()), None]);
        assert!(mount_of(&std::env::temp_dir()).is_some());
    }

    #[test]
    fn ext4_is_treated_according_to_its_journal() {
        use SharedSync::{Journal, Syncfs, SyncfsIfCheap};
        for (has_journal, options, is_dedicated, sync, inline, discards_at_once) in [
            (Some(true), "rw,discard", true, Journal, Inline::None, false),
            (Some(true), "rw,lazytime", false, Journal, Inline::Overwrites, false),
            (Some(true), "rw,lazytime,data=journal", false, Journal, Inline::None, false),
            (Some(false), "rw,discard", false, SyncfsIfCheap, Inline::All, true),
            (Some(false), "rw,nodiscard", true, Syncfs, Inline::All, false),
            (None, "rw,discard", false, SyncfsIfCheap, Inline::None, false),
        ] {
            let expected = FileSystem { shared_sync: Some(sync), inline, discards_at_once };
            assert_eq!(
                FileSystem::ext4(has_journal, &mount("/", options).super_options, is_dedicated),
                expected
            );
        }
    }

    #[test]
    fn a_filesystem_with_other_files_is_not_dedicated() {
        let dir = TestDir::new("mount");
        let point = fs::canonicalize(dir.path()).unwrap();
        let holds_only_data = |root: &str| {
            holds_only(
                &MountInfo { mount_point: point.clone(), ..mount(root, "rw") },
                &point.join("broker/data"),
            )
        };
        for path in ["lost+found", "broker/data/a-0", "broker/data/a-1"] {
            fs::create_dir_all(point.join(path)).unwrap();
        }
        assert!(holds_only_data("/"));
        assert!(!holds_only_data("/volumes/a"));
        fs::write(point.join("other"), "").unwrap();
        assert!(!holds_only_data("/"));
    }
}

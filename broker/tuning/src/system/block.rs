//! Mounts, and the disks below them.

use std::path::{Path, PathBuf};

use serde::Serialize;

use super::root::{Choice, System};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Mount {
    pub point: String,
    /// The file system's type, such as `xfs`.
    pub file_system: String,
    /// The block device's path. The source of a network or FUSE mount is omitted: it may hold credentials.
    pub device: Option<String>,
    /// `major:minor`.
    pub device_number: String,
    /// Those options of the mount and of its file system that affect durability or speed.
    pub options: Vec<String>,
    /// Every option, once. They may name users and servers, so the support bundle omits them.
    #[serde(skip)]
    pub all_options: Vec<String>,
    /// Known only for ext4.
    pub has_journal: Option<bool>,
}

/// A whole disk, below any partitions, LVM, encryption and software RAID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Disk {
    /// The kernel's name, such as `nvme0n1`.
    pub name: String,
    pub model: Option<String>,
    pub scheduler: Option<Choice>,
    /// Virtual disks often claim to be rotational.
    pub is_rotational: Option<bool>,
    /// Whether the kernel flushes the disk's cache for a durable write.
    pub has_volatile_cache: Option<bool>,
    /// Whether a single write can bypass that cache (force unit access).
    pub has_fua: Option<bool>,
    pub node: Option<usize>,
    pub irqs: Vec<u32>,
}

impl Disk {
    pub(crate) fn scheduler_path(&self) -> String {
        format!("/sys/block/{}/queue/scheduler", self.name)
    }
}

impl System {
    /// Returns the mount that holds a path, or would hold it once created.
    pub fn mount_of(&self, path: &Path) -> Option<Mount> {
        let path = self.locate(path);
        let table = self.read("/proc/self/mountinfo")?;
        let mounts = table.lines().filter_map(parse_mount).filter(|mount| path.starts_with(&mount.point));
        // Of several mounts on one directory, the last hides the others.
        let mount = mounts.max_by_key(|mount| mount.point.len())?;
        Some(Mount { has_journal: self.has_journal(&mount), ..mount })
    }

    fn has_journal(&self, mount: &Mount) -> Option<bool> {
        let device = self.resolve(format!("/sys/dev/block/{}", mount.device_number))?;
        let task = self.read(Path::new("/sys/fs/ext4").join(device.file_name()?).join("journal_task"))?;
        Some(task != "<none>")
    }

    /// Returns the sysfs directory of a mount's device, or of the whole disk if that is a partition.
    pub fn block_device(&self, mount: &Mount) -> Option<PathBuf> {
        // The device number of btrfs names no real device.
        let by_name = || self.resolve(format!("{BLOCK}/{}", self.kernel_name(mount.device.as_deref()?)?));
        let dir = self.resolve(format!("/sys/dev/block/{}", mount.device_number)).or_else(by_name)?;
        Some(self.whole_device(&dir).to_owned())
    }

    fn whole_device<'a>(&self, dir: &'a Path) -> &'a Path {
        dir.parent().filter(|_| self.exists(dir.join("partition"))).unwrap_or(dir)
    }

    /// Returns the disks that store a mount. Empty if it has none, or if they are not visible.
    pub(crate) fn disks_of(&self, mount: &Mount) -> Vec<Disk> {
        let mut disks = Vec::new();
        if let Some(top) = self.block_device(mount) {
            self.collect_disks(&top, STACK_DEPTH_MAX, &mut disks);
        }
        disks.sort_by(|a, b| a.name.cmp(&b.name));
        disks.dedup();
        disks
    }

    fn kernel_name(&self, device: &str) -> Option<String> {
        let Some(mapped) = device.strip_prefix("/dev/mapper/") else {
            return device.strip_prefix("/dev/").map(str::to_owned);
        };
        let is_it = |name: &String| self.read(format!("{BLOCK}/{name}/dm/name")).as_deref() == Some(mapped);
        self.list(BLOCK).into_iter().find(is_it)
    }

    fn collect_disks(&self, dir: &Path, depth: usize, disks: &mut Vec<Disk>) {
        let lower = self.list(dir.join("slaves"));
        if lower.is_empty() {
            let paths = self.nvme_paths(dir);
            disks.extend(paths.iter().map(|it| self.disk(it)));
            disks.extend(paths.is_empty().then(|| self.disk(dir)));
        } else if depth > 0 {
            for lower in lower.iter().filter_map(|name| self.resolve(format!("{BLOCK}/{name}"))) {
                self.collect_disks(self.whole_device(&lower), depth - 1, disks);
            }
        }
    }

    /// With NVMe multipath, `nvme0n1` has no queue of its own. Its paths are hidden disks such as `nvme0c2n1`.
    fn nvme_paths(&self, dir: &Path) -> Vec<PathBuf> {
        let name = dir.file_name().unwrap_or_default().to_string_lossy();
        let Some((subsystem, namespace)) = name.strip_prefix("nvme").and_then(|it| it.split_once('n')) else {
            return Vec::new();
        };
        let controllers = self.numbered::<u32>(dir.join("device"), "nvme").into_iter();
        let path = |it| self.resolve(dir.join(format!("device/nvme{it}/nvme{subsystem}c{it}n{namespace}")));
        controllers.filter_map(path).collect()
    }

    /// Describes the block device with this sysfs directory.
    pub fn disk(&self, dir: &Path) -> Disk {
        let flag = |name| self.value::<u8>(dir.join(name)).map(|value| value != 0);
        // With NVMe multipath, the disk belongs to a virtual subsystem, which links to its controllers.
        let controller = self.numbered::<u32>(dir.join("device"), "nvme").into_iter().next();
        let controller = controller.and_then(|number| self.resolve(dir.join(format!("device/nvme{number}"))));
        let (node, irqs) = self.attachment(controller.as_deref().unwrap_or(dir));
        Disk {
            name: dir.file_name().unwrap_or_default().to_string_lossy().into_owned(),
            model: self.read(dir.join("device/model")),
            scheduler: self.choice(dir.join("queue/scheduler")),
            is_rotational: flag("queue/rotational"),
            has_volatile_cache: self.read(dir.join("queue/write_cache")).map(|mode| mode == "write back"),
            has_fua: flag("queue/fua"),
            node,
            irqs,
        }
    }
}

/// Parses a line of `mountinfo`; see proc_pid_mountinfo(5).
fn parse_mount(line: &str) -> Option<Mount> {
    let (mount, file_system) = line.split_once(" - ")?;
    let (mount, file_system): (Vec<_>, Vec<_>) =
        (mount.split(' ').collect(), file_system.split(' ').collect());
    let ([_, _, number, _, point, options, ..], [kind, source, more, ..]) = (&mount[..], &file_system[..])
    else {
        return None;
    };
    let own: Vec<&str> = options.split(',').collect();
    let more = more.split_terminator(',').filter(|it| !own.contains(it));
    let all_options: Vec<String> = own.iter().copied().chain(more).map(str::to_owned).collect();
    let has = |option: &&str| all_options.iter().any(|it| it == option);
    let point = point.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n");
    Some(Mount {
        point: point.replace("\\134", "\\"),
        file_system: (*kind).to_owned(),
        device: source.starts_with("/dev/").then(|| (*source).to_owned()),
        device_number: (*number).to_owned(),
        options: OPTIONS.split(' ').filter(has).map(str::to_owned).collect(),
        all_options,
        has_journal: None,
    })
}

const BLOCK: &str = "/sys/class/block";
const OPTIONS: &str = "ro sync noatime relatime discard nobarrier barrier=0 data=journal data=writeback \
                       lazytime volatile fsync=volatile";
/// Ends the descent if the links of a copied tree form a cycle.
const STACK_DEPTH_MAX: usize = 8;

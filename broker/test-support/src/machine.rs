//! Copies of `/sys` and `/proc` of typical machines, laid out as the kernel does, in a temporary directory.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

/// The root directory of a machine, deleted when dropped.
pub struct Fixture {
    pub root: PathBuf,
    _dir: TempDir,
}

impl Fixture {
    pub fn empty() -> Self {
        let dir = TempDir::with_prefix("millstream-root-").expect("the temporary directory is writable");
        Self { root: dir.path().to_owned(), _dir: dir }
    }

    /// A server as installed, with 128 GiB. Node 0 has CPUs 0-3 and their siblings 8-11, node 1 has 4-7 and
    /// 12-15. The governor is `powersave`, and irqbalance runs.
    ///
    /// | Device | Node | IRQs | Use |
    /// |--|--|--|--|
    /// | `sda`, rotational | 0 | 30 | `/`, ext4 on a partition |
    /// | `nvme0n1`, `mq-deadline` | 0 | 40-44 | `/mnt/nvme`, XFS on a partition |
    /// | `nvme1n1`, `nvme2n1` (multipath) | 1 | 50-54, 60-64 | `/mnt/lvm`, XFS on LVM on md |
    /// | `eth0` | 0 | 70-73, on CPUs 0-3 | |
    pub fn bare_metal() -> Self {
        let it = Self::empty();
        it.kernel("6.8.0-45-generic", "tsc", "tsc hpet acpi_pm", 128, 8);
        it.write("/proc/cpuinfo", "processor\t: 0\nflags\t\t: fpu tsc constant_tsc nonstop_tsc");
        it.write("/proc/sys/kernel/numa_balancing", "1");
        it.cpus(16, |cpu| format!("{},{}", cpu % 8, cpu % 8 + 8), &["0-3,8-11", "4-7,12-15"], 64);
        for cpu in 0..16 {
            let policy = format!("{CPUS}/cpufreq/policy{cpu}");
            it.write(&format!("{policy}/scaling_governor"), "powersave");
            it.write(&format!("{policy}/scaling_available_governors"), "performance powersave");
            it.link(&format!("{CPUS}/cpu{cpu}/cpufreq"), &policy);
        }
        it.server_disks();
        let queues = (0..4).map(|queue| (format!("eth0-TxRx-{queue}"), queue));
        it.card("eth0", &it.pci("0000:18:00.0", 0, 70, 16, queues));
        it.mounts(&[
            "8:2 / / rw,relatime shared:1 - ext4 /dev/sda2 rw,errors=remount-ro",
            "259:1 / /mnt/nvme rw,noatime shared:2 - xfs /dev/nvme0n1p1 rw,attr2,inode64,noquota",
            "253:0 / /mnt/lvm rw,noatime shared:3 - xfs /dev/mapper/vg-logs rw,attr2,sunit=1024",
        ]);
        it.process("self", "0-15", (1024, 524_288), 8 << 20, "/user.slice/session-1.scope");
        it.write("/proc/812/comm", "irqbalance");
        it
    }

    /// A KVM machine with 16 GiB and CPUs 0-3, where 0-1 and 2-3 are siblings. It has no governor or swap.
    /// `/` is ext4 on `vda` (IRQs 24-25), and the network card is `ens4` (IRQs 30-31).
    pub fn virtual_machine() -> Self {
        let it = Self::empty();
        it.kernel("5.15.0-113-generic", "kvm-clock", "kvm-clock tsc acpi_pm", 16, 0);
        it.remove("/proc/sys/kernel/io_uring_disabled");
        it.write("/proc/cpuinfo", "processor\t: 0\nflags\t\t: fpu tsc hypervisor lahf_lm");
        it.cpus(4, |cpu| format!("{}-{}", cpu & !1, cpu | 1), &["0-3"], 16);
        let named = |names: [&str; 2]| names.map(str::to_owned).into_iter().zip(0..);
        let disk = it.pci("0000:00:03.0", -1, 24, 4, named(["virtio0-config", "virtio0-req.0"]));
        let disk = format!("{disk}/virtio0/block/vda");
        it.disk(&disk, "252:0", "[none] mq-deadline", true, "write back");
        it.partition(&format!("{disk}/vda1"), "252:1");
        let card = it.pci("0000:00:04.0", -1, 30, 4, named(["virtio1-input.0", "virtio1-output.0"]));
        it.card("ens4", &format!("{card}/virtio1"));
        it.mounts(&["252:1 / / rw,relatime shared:1 - ext4 /dev/vda1 rw,discard"]);
        it.process("self", "0-3", (1024, 1_048_576), 64 << 10, "/user.slice/session-1.scope");
        it
    }

    /// A container on a host with CPUs 0-7 and 32 GiB. It has a quota of 1.5 CPUs, 1 GiB and a seccomp
    /// filter, and sees no interrupts or disks. `/` is an overlay; `/var/lib/millstream` is on ext4.
    pub fn container() -> Self {
        let it = Self::empty();
        it.kernel("6.1.0-25-amd64", "tsc", "tsc acpi_pm", 32, 0);
        it.remove("/proc/sys/kernel/io_uring_disabled");
        it.cpus(8, |cpu| cpu.to_string(), &["0-7"], 32);
        it.write("/.dockerenv", "");
        it.write("/proc/interrupts", "");
        it.mounts(&[
            "0:52 / / rw,relatime - overlay overlay rw,lowerdir=/l,upperdir=/u,workdir=/w",
            "259:3 /volumes/a /var/lib/millstream rw,relatime - ext4 /dev/nvme0n1p3 rw",
        ]);
        it.process("self", "0-7", (1_048_576, 1_048_576), 8 << 20, "/");
        it.replace("/proc/self/status", "Seccomp:\t0", "Seccomp:\t2");
        it.write("/sys/fs/cgroup/cpu.max", "150000 100000");
        it.write("/sys/fs/cgroup/memory.max", "1073741824");
        it
    }

    /// Boots the bare-metal server with all but its first physical core isolated. A shell has CPUs 0 and 8.
    pub fn isolated_server() -> Self {
        let it = Self::bare_metal();
        it.write(&format!("{CPUS}/isolated"), "1-7,9-15");
        it.write(&format!("{CPUS}/nohz_full"), "(null)");
        it.replace("/proc/self/status", "0-15", "0,8");
        it
    }

    /// A desktop with four performance cores, CPUs 0-7 in pairs, and eight efficiency cores, CPUs 8-15.
    pub fn hybrid() -> Self {
        let it = Self::empty();
        it.kernel("6.8.0-45-generic", "tsc", "tsc", 64, 0);
        it.cpus(
            16,
            |cpu| if cpu < 8 { format!("{}-{}", cpu & !1, cpu | 1) } else { cpu.to_string() },
            &["0-15"],
            64,
        );
        it.write("/sys/devices/cpu_atom/cpus", "8-15");
        it
    }

    /// Gives a CPU the C-states of a Xeon.
    pub fn idle_states(&self, cpu: usize) {
        self.write(&format!("{CPUS}/cpu{cpu}/power/pm_qos_resume_latency_us"), "0");
        for (state, (name, latency)) in [("POLL", "0"), ("C1E", "10"), ("C6", "133")].into_iter().enumerate()
        {
            for (file, text) in [("name", name), ("latency", latency), ("disable", "0")] {
                self.write(&format!("{CPUS}/cpu{cpu}/cpuidle/state{state}/{file}"), text);
            }
        }
    }

    /// Adds a broker that runs as `millstream.service`, with the affinity of the process and of each core.
    pub fn broker(&self, pid: u32, allowed: &str, cores: &[&str], open_files: u64) {
        let group = "/system.slice/millstream.service";
        self.process(&pid.to_string(), allowed, (open_files, open_files), 8 << 20, group);
        let others = ["millstream", "signals"].map(|name| (name.to_owned(), allowed));
        let cores = cores.iter().enumerate().map(|(core, cpus)| (format!("core-{core}"), *cpus));
        for (id, (name, cpus)) in (pid..).zip(others.into_iter().chain(cores)) {
            let status = format!("Name:\t{name}\nCpus_allowed_list:\t{cpus}");
            self.write(&format!("/proc/{pid}/task/{id}/status"), &status);
            self.write(&format!("/proc/{pid}/task/{id}/comm"), &name);
        }
    }

    pub fn path(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    /// Writes a file, with a final newline.
    pub fn write(&self, path: &str, text: &str) {
        fs::write(self.with_parent(path), format!("{text}\n")).expect("the fixture is writable");
    }

    /// Reads a file, without its final newline.
    pub fn read(&self, path: &str) -> String {
        fs::read_to_string(self.path(path)).expect("the fixture has this file").trim_end().to_owned()
    }

    pub fn replace(&self, path: &str, old: &str, new: &str) {
        let text = self.read(path);
        assert!(text.contains(old), "{path} lacks {old}");
        self.write(path, &text.replace(old, new));
    }

    pub fn remove(&self, path: &str) {
        let path = self.path(path);
        fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)).expect("the fixture has this path");
    }

    /// Creates a relative link, as sysfs has them.
    pub fn link(&self, path: &str, target: &str) {
        let up = "../".repeat(path.matches('/').count() - 1);
        symlink(up + target.trim_start_matches('/'), self.with_parent(path)).expect("the link is new");
    }

    /// Replaces the mount table. Each line is one of `mountinfo`, from the device number on.
    pub fn mounts(&self, lines: &[&str]) {
        let lines: Vec<String> = (30..).zip(lines).map(|(id, line)| format!("{id} 1 {line}")).collect();
        self.write("/proc/self/mountinfo", &lines.join("\n"));
    }

    fn with_parent(&self, path: &str) -> PathBuf {
        let path = self.path(path);
        fs::create_dir_all(path.parent().unwrap_or(Path::new("/"))).expect("the fixture is writable");
        path
    }

    fn kernel(&self, release: &str, clock: &str, clocks: &str, memory_gib: u64, swap_gib: u64) {
        self.write("/proc/sys/kernel/osrelease", release);
        self.write("/proc/sys/kernel/io_uring_disabled", "0");
        self.write("/proc/sys/kernel/numa_balancing", "0");
        self.write("/proc/sys/vm/swappiness", "60");
        self.write("/sys/kernel/mm/transparent_hugepage/enabled", "always [madvise] never");
        self.write("/sys/devices/system/clocksource/clocksource0/current_clocksource", clock);
        self.write("/sys/devices/system/clocksource/clocksource0/available_clocksource", clocks);
        let (total, available, swap) = (memory_gib << 20, memory_gib << 19, swap_gib << 20);
        let meminfo = format!(
            "MemTotal:       {total} kB\nMemAvailable:   {available} kB\nSwapTotal:      {swap} kB\n\
             HugePages_Total:       0\nHugePages_Free:        0\nHugepagesize:       2048 kB"
        );
        self.write("/proc/meminfo", &meminfo);
    }

    fn cpus(&self, count: usize, siblings: fn(usize) -> String, nodes: &[&str], node_gib: u64) {
        self.write(&format!("{CPUS}/online"), &format!("0-{}", count - 1));
        for cpu in 0..count {
            self.write(&format!("{CPUS}/cpu{cpu}/topology/thread_siblings_list"), &siblings(cpu));
        }
        for (node, cpus) in nodes.iter().enumerate() {
            let dir = format!("/sys/devices/system/node/node{node}");
            self.write(&format!("{dir}/cpulist"), cpus);
            self.write(&format!("{dir}/meminfo"), &format!("Node {node} MemTotal:   {} kB", node_gib << 20));
        }
        let head: String = (0..count).map(|cpu| format!("       CPU{cpu}")).collect();
        let timer = "    9000000".repeat(count);
        self.write("/proc/interrupts", &format!("{head}\n LOC:{timer}   Local timer interrupts\n ERR:  0"));
    }

    fn process(&self, pid: &str, cpus: &str, (soft, hard): (u64, u64), locked: u64, group: &str) {
        let limits = format!(
            "Limit                     Soft Limit           Hard Limit           Units\n\
             Max cpu time              unlimited            unlimited            seconds\n\
             Max open files            {soft:<20} {hard:<20} files\n\
             Max locked memory         {locked:<20} {locked:<20} bytes"
        );
        self.write(&format!("/proc/{pid}/limits"), &limits);
        let status = "VmSwap:\t       0 kB\nCapEff:\t0000000000000000\nSeccomp:\t0\nSeccomp_filters:\t0";
        self.write(&format!("/proc/{pid}/status"), &format!("{status}\nCpus_allowed_list:\t{cpus}"));
        self.write(&format!("/proc/{pid}/cgroup"), &format!("0::{group}"));
        for dir in Path::new(group).ancestors().map(|dir| format!("/sys/fs/cgroup{}", dir.display())) {
            self.write(&format!("{dir}/cgroup.procs"), "");
            self.write(&format!("{dir}/cpu.max"), "max 100000");
            self.write(&format!("{dir}/memory.max"), "max");
        }
    }

    fn server_disks(&self) {
        let sata = self.pci("0000:00:17.0", 0, 30, 16, [("ahci[0000:00:17.0]".to_owned(), 8)].into_iter());
        let sda = format!("{sata}/ata1/host0/target0:0:0/0:0:0:0/block/sda");
        self.disk(&sda, "8:0", "none [mq-deadline] bfq", true, "write back");
        self.partition(&format!("{sda}/sda2"), "8:2");
        let controller = |number: usize, node: usize| {
            let queues = (0..5).map(|queue| (format!("nvme{number}q{queue}"), node * 4 + queue % 4));
            let pci = self.pci(&format!("0000:5{number}:00.0"), node as i32, 40 + 10 * number, 16, queues);
            let dir = format!("{pci}/nvme/nvme{number}");
            self.write(&format!("{dir}/model"), "Datacenter NVMe 3.84TB    ");
            dir
        };
        for (number, scheduler) in [(0, "none [mq-deadline] kyber"), (1, "[none] mq-deadline kyber")] {
            let controller = controller(number, number);
            let disk = format!("{controller}/nvme{number}n1");
            self.disk(&disk, &format!("259:{}", 2 * number), scheduler, false, "write through");
            self.link(&format!("{disk}/device"), &controller);
            self.partition(&format!("{disk}/nvme{number}n1p1"), &format!("259:{}", 2 * number + 1));
        }
        let subsystem = "/sys/devices/virtual/nvme-subsystem/nvme-subsys2";
        self.link(&format!("{subsystem}/nvme2"), &controller(2, 1));
        self.disk(&format!("{subsystem}/nvme2n1"), "259:4", "none", false, "write through");
        self.link(&format!("{subsystem}/nvme2n1/device"), subsystem);
        for (name, number, lower) in [("md0", "9:0", "nvme1n1p1 nvme2n1"), ("dm-0", "253:0", "md0")] {
            let dir = format!("/sys/devices/virtual/block/{name}");
            self.disk(&dir, number, "none", false, "write through");
            for lower in lower.split(' ') {
                self.link(&format!("{dir}/slaves/{lower}"), &format!("/sys/class/block/{lower}"));
            }
        }
        self.write("/sys/devices/virtual/block/dm-0/dm/name", "vg-logs");
    }

    /// Adds a PCI device whose interrupts have consecutive numbers, each with a name and the CPU that handles
    /// it. Returns its directory.
    fn pci(
        &self,
        address: &str,
        node: i32,
        first_irq: usize,
        cpus: usize,
        irqs: impl Iterator<Item = (String, usize)>,
    ) -> String {
        let dir = format!("/sys/devices/pci0000:00/{address}");
        self.write(&format!("{dir}/numa_node"), &node.to_string());
        for (irq, (name, cpu)) in (first_irq..).zip(irqs) {
            self.write(&format!("{dir}/msi_irqs/{irq}"), "msix");
            self.write(&format!("/proc/irq/{irq}/smp_affinity_list"), &cpu.to_string());
            self.write(&format!("/proc/irq/{irq}/effective_affinity_list"), &cpu.to_string());
            let count = |column| format!(" {:>10}", if column == cpu { 500_000 } else { 0 });
            let counts: String = (0..cpus).map(count).collect();
            let line = format!("{irq:>4}:{counts}  IR-PCI-MSIX-{address}  {}-edge  {name}", irq - first_irq);
            self.replace("/proc/interrupts", " LOC:", &format!("{line}\n LOC:"));
        }
        dir
    }

    fn card(&self, name: &str, device: &str) {
        let dir = format!("{device}/net/{name}");
        self.write(&format!("{dir}/operstate"), "up");
        self.link(&format!("{dir}/device"), device);
        self.link(&format!("/sys/class/net/{name}"), &dir);
        self.write("/sys/devices/virtual/net/lo/operstate", "unknown");
        self.link("/sys/class/net/lo", "/sys/devices/virtual/net/lo");
    }

    fn disk(&self, dir: &str, number: &str, scheduler: &str, is_rotational: bool, cache: &str) {
        self.write(&format!("{dir}/queue/scheduler"), scheduler);
        self.write(&format!("{dir}/queue/rotational"), if is_rotational { "1" } else { "0" });
        self.write(&format!("{dir}/queue/write_cache"), cache);
        self.write(&format!("{dir}/queue/fua"), "0");
        self.link(&format!("/sys/block/{}", self.block_device(dir, number)), dir);
    }

    fn partition(&self, dir: &str, number: &str) {
        self.write(&format!("{dir}/partition"), "1");
        self.block_device(dir, number);
    }

    /// Registers a block device, and returns its name.
    fn block_device<'a>(&self, dir: &'a str, number: &str) -> &'a str {
        let name = dir.rsplit('/').next().unwrap_or(dir);
        self.link(&format!("/sys/class/block/{name}"), dir);
        self.link(&format!("/sys/dev/block/{number}"), dir);
        name
    }
}

const CPUS: &str = "/sys/devices/system/cpu";

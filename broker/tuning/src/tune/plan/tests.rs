use std::fs;
use std::os::unix::fs::PermissionsExt;

use test_support::machine::Fixture;

use super::*;

fn plan(fixture: &Fixture, dirs: &[&str], pinned: &[usize]) -> Plan {
    let dirs: Vec<PathBuf> = dirs.iter().map(PathBuf::from).collect();
    Plan::of(&Host::read(&System::new(&fixture.root), &dirs), pinned)
}

/// The changes whose description contains `part`.
fn changes(plan: &Plan, part: &str) -> Vec<String> {
    let lines = plan.changes.iter().map(|it| format!("{}: {} > {}", it.tunable, it.from, it.to));
    lines.filter(|line| line.contains(part)).collect()
}

fn server() -> Fixture {
    let fixture = Fixture::bare_metal();
    fixture.remove("/proc/812");
    fixture
}

#[test]
fn interrupts_move_to_spare_cpus_of_their_node() {
    let fixture = server();
    fixture.write("/proc/irq/30/smp_affinity_list", "0-15");
    fixture.write("/proc/irq/50/smp_affinity_list", "5");
    let read_only = fs::Permissions::from_mode(0o444);
    fs::set_permissions(fixture.path("/proc/irq/73/smp_affinity_list"), read_only).unwrap();
    let plan = plan(&fixture, &[], &[1, 2, 3, 5, 6, 7]);
    let expected = [
        "affinity of IRQ 30 (ahci[0000:00:17.0]): 0-15 > 0,4,8,12",
        "affinity of IRQ 50 (nvme1q0): 5 > 4,12",
        "affinity of IRQ 71 (eth0-TxRx-1): 1 > 0,8",
        "affinity of IRQ 72 (eth0-TxRx-2): 2 > 0,8",
    ];
    assert_eq!(changes(&plan, "IRQ"), expected);
    assert!(plan.notes[0].starts_with("interrupts that stay on the cores' CPUs: 10;"), "{plan:?}");
}

#[test]
fn interrupts_stay_if_moving_them_is_futile() {
    let check = |fixture: Fixture, pinned: &[usize], why: &str| {
        let plan = plan(&fixture, &[], pinned);
        assert_eq!(changes(&plan, "IRQ"), [""; 0]);
        assert!(plan.notes.iter().any(|note| note.contains(why)), "{plan:?}");
    };
    check(Fixture::bare_metal(), &[1, 2, 3], "IRQBALANCE_BANNED_CPULIST=1-3");
    check(server(), &[], "not pinned");
    check(Fixture::virtual_machine(), &[0, 1, 2, 3], "every CPU has a core");
    check(Fixture::container(), &[1], "not visible");
}

#[test]
fn offline_cpus_get_no_interrupts_and_no_governor() {
    let fixture = server();
    fixture.write("/sys/devices/system/cpu/online", "1-2,4-15");
    let plan = plan(&fixture, &[], &[1, 2, 3]);
    assert_eq!(changes(&plan, "IRQ 71"), ["affinity of IRQ 71 (eth0-TxRx-1): 1 > 8"]);
    let governors =
        ["governor of CPU 1: powersave > performance", "governor of CPU 2: powersave > performance"];
    assert_eq!(changes(&plan, "governor"), governors);
    assert_eq!(plan.notes[0], "the configuration names CPUs that are offline or do not exist: 3");
}

#[test]
fn unpinned_cores_need_the_governor_on_every_allowed_cpu() {
    let fixture = server();
    fixture.replace("/proc/self/status", "0-15", "4-7");
    fixture.write("/sys/devices/system/cpu/cpu4/cpufreq/scaling_governor", "performance");
    fixture.write("/sys/devices/system/cpu/cpu5/cpufreq/scaling_available_governors", "powersave");
    let plan = plan(&fixture, &[], &[]);
    let cpus: Vec<_> = plan.changes.iter().map(|change| change.tunable.clone()).collect();
    assert_eq!(cpus, [Tunable::Governor { cpu: 6 }, Tunable::Governor { cpu: 7 }]);
    assert!(plan.notes[0].starts_with("no `performance` governor on CPU 5,"), "{plan:?}");
}

#[test]
fn only_the_disks_of_data_directories_change_their_scheduler() {
    let fixture = server();
    let schedulers = |dirs| changes(&plan(&fixture, dirs, &[]), "scheduler");
    assert_eq!(schedulers(&["/mnt/nvme/a", "/mnt/nvme/b"]), ["I/O scheduler of nvme0n1: mq-deadline > none"]);
    assert_eq!(schedulers(&["/mnt/lvm", "/var/lib"]), [""; 0]);
    fixture.write("/sys/block/nvme1n1/queue/scheduler", "none [kyber]");
    fixture.write("/sys/block/sda/queue/scheduler", "none mq-deadline [bfq]");
    let expected = ["I/O scheduler of nvme1n1: kyber > none", "I/O scheduler of sda: bfq > mq-deadline"];
    assert_eq!(schedulers(&["/mnt/lvm", "/var/lib"]), expected);
}

#[test]
fn interrupts_never_move_to_isolated_cpus() {
    let fixture = Fixture::isolated_server();
    let notes = plan(&fixture, &[], &[2]).notes;
    assert!(notes[0].contains("IRQBALANCE_BANNED_CPULIST=1-7,9-15 "), "{notes:?}");
    fixture.remove("/proc/812");
    let moves = |pinned| changes(&plan(&fixture, &[], pinned), "IRQ");
    assert_eq!(
        moves(&[4]),
        ["affinity of IRQ 50 (nvme1q0): 4 > 0,8", "affinity of IRQ 60 (nvme2q0): 4 > 0,8"]
    );
    assert_eq!(moves(&[0, 8]), [""; 0]);
    fixture.write("/sys/devices/system/cpu/nohz_full", "8");
    assert_eq!(moves(&[2]), ["affinity of IRQ 72 (eth0-TxRx-2): 2 > 0"]);
}

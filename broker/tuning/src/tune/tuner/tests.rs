use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::fs::symlink;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use test_support::machine::Fixture;

use super::*;
use crate::tune::plan::{Host, Plan};

const PINNED: &[usize] = &[1, 2, 3, 5, 6, 7];
const IRQ_71: &str = "/proc/irq/71/smp_affinity_list";
const IRQ_72: &str = "/proc/irq/72/smp_affinity_list";
const GOVERNOR_2: &str = "/sys/devices/system/cpu/cpufreq/policy2/scaling_governor";
const SCHEDULER: &str = "/sys/block/nvme0n1/queue/scheduler";

/// With `PINNED`, its plan has six governors, one scheduler and the IRQs 71 to 73, in that order.
fn server() -> Fixture {
    let fixture = Fixture::bare_metal();
    fixture.remove("/proc/812");
    fixture.write(BOOT_ID, "first");
    // The kernel ends this line with a space.
    fixture.write(SCHEDULER, "none [mq-deadline] kyber ");
    fixture
}

fn tuner(fixture: &Fixture) -> Tuner {
    Tuner::new(System::new(&fixture.root))
}

fn changes(fixture: &Fixture, pinned: &[usize]) -> Vec<Change> {
    Plan::of(&Host::read(&System::new(&fixture.root), &["/mnt/nvme".into()]), pinned).changes
}

fn apply(fixture: &Fixture, pinned: &[usize]) -> Vec<Step> {
    tuner(fixture).apply(&changes(fixture, pinned)).unwrap()
}

fn undo(tuner: &Tuner) -> Vec<Step> {
    match tuner.undo().unwrap() {
        Undone::Steps(steps) => steps,
        other => panic!("{other:?}"),
    }
}

/// The steps that changed nothing.
fn exceptions(steps: &[Step]) -> Vec<String> {
    let others = steps.iter().filter(|step| step.outcome != Outcome::Changed);
    others.map(|step| format!("{}: {:?}", step.tunable, step.outcome)).collect()
}

/// The bytes of every file, including the undo file.
fn snapshot(fixture: &Fixture) -> BTreeMap<PathBuf, Vec<u8>> {
    let (mut files, mut dirs) = (BTreeMap::new(), vec![fixture.root.clone()]);
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
            if entry.file_type().unwrap().is_dir() {
                dirs.push(entry.path());
            } else if entry.file_type().unwrap().is_file() {
                files.insert(entry.path(), fs::read(entry.path()).unwrap());
            }
        }
    }
    files
}

/// A tuner whose kernel calls `refuse` before each write.
fn refusing(fixture: &Fixture, refuse: impl Fn(&Path) -> Option<Errno> + 'static) -> Tuner {
    type Refuse = std::rc::Rc<dyn Fn(&Path) -> Option<Errno>>;
    struct Refusing(PathBuf, Refuse);
    impl Write for Refusing {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            (self.1)(&self.0).map_or(Ok(()), Err)?;
            File::options().write(true).open(&self.0)?.write(bytes)
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let (mut tuner, refuse) = (tuner(fixture), std::rc::Rc::new(refuse));
    tuner.tunables.open = Box::new(move |path| Ok(Box::new(Refusing(path.to_owned(), refuse.clone()))));
    tuner
}

/// A tuner that dies instead of making more than `writes` writes.
fn dying(fixture: &Fixture, writes: usize) -> Tuner {
    let count = Cell::new(0);
    refusing(fixture, move |_| {
        assert!(count.replace(count.get() + 1) < writes, "killed");
        None
    })
}

#[test]
fn undo_restores_every_byte() {
    let fixture = server();
    let before = snapshot(&fixture);
    let steps = apply(&fixture, PINNED);
    assert_eq!((steps.len(), exceptions(&steps)), (10, Vec::new()));
    let values = [IRQ_71, GOVERNOR_2, SCHEDULER].map(|path| fixture.read(path));
    assert_eq!(values, ["0,8", "performance", "[none] mq-deadline kyber"]);
    let after = snapshot(&fixture);
    assert_eq!(after.iter().filter(|(path, bytes)| before.get(*path) != Some(bytes)).count(), 10 + 1);

    assert_eq!(exceptions(&undo(&tuner(&fixture))), [""; 0]);
    assert!(snapshot(&fixture) == before);
    assert_eq!(tuner(&fixture).undo(), Ok(Undone::Nothing));
}

#[test]
fn applying_again_keeps_the_first_values() {
    let fixture = server();
    let before = snapshot(&fixture);
    apply(&fixture, PINNED);
    assert_eq!(apply(&fixture, PINNED), []);
    apply(&fixture, &[0, 1, 2]);
    assert_eq!(fixture.read(IRQ_71), "3,11");
    undo(&tuner(&fixture));
    assert!(snapshot(&fixture) == before);
}

#[test]
fn a_kill_at_any_write_of_apply_or_undo_loses_no_previous_value() {
    let fixture = server();
    let before = snapshot(&fixture);
    let is_killed = |action: &dyn Fn()| catch_unwind(AssertUnwindSafe(action)).is_err();
    for writes in 0..10 {
        assert!(is_killed(&|| drop(dying(&fixture, writes).apply(&changes(&fixture, PINNED)))));
        undo(&tuner(&fixture));
        assert!(snapshot(&fixture) == before, "apply, after {writes} writes");

        apply(&fixture, PINNED);
        assert!(is_killed(&|| drop(dying(&fixture, writes / 2).apply(&changes(&fixture, &[0, 1, 2])))));
        assert!(is_killed(&|| drop(dying(&fixture, writes).undo())));
        undo(&tuner(&fixture));
        assert!(snapshot(&fixture) == before, "a second apply and an undo, after {writes} writes");
    }
}

#[test]
fn a_refused_write_does_not_stop_the_others() {
    let fixture = server();
    let before = snapshot(&fixture);
    let refusals = [("/71/", Errno::IO), ("/72/", Errno::NOSPC), ("/policy2/", Errno::IO)];
    let tuner = refusing(&fixture, move |path| {
        refusals.iter().find(|(part, _)| path.to_str().unwrap().contains(part)).map(|(_, errno)| *errno)
    });
    let expected = [
        "governor of CPU 2: Failed(\"Input/output error (os error 5)\")",
        "affinity of IRQ 71 (eth0-TxRx-1): Skipped(\"the kernel manages this interrupt\")",
        "affinity of IRQ 72 (eth0-TxRx-2): Failed(\"No space left on device (os error 28)\")",
    ];
    assert_eq!(exceptions(&tuner.apply(&changes(&fixture, PINNED)).unwrap()), expected);
    assert_eq!(undo(&tuner).len(), 7);
    assert!(snapshot(&fixture) == before);
}

#[test]
fn without_permission_nothing_changes() {
    let fixture = server();
    let mut unprivileged = tuner(&fixture);
    unprivileged.tunables.open = Box::new(|path| match path.ends_with("73/smp_affinity_list") {
        true => Err(Errno::ACCESS.into()),
        false => Ok(Box::new(File::options().write(true).open(path)?)),
    });
    let before = snapshot(&fixture);
    assert_eq!(unprivileged.apply(&changes(&fixture, PINNED)).unwrap_err().hint, AS_ROOT);
    assert!(snapshot(&fixture) == before);
    apply(&fixture, PINNED);
    let applied = snapshot(&fixture);
    assert_eq!(unprivileged.undo().unwrap_err().hint, AS_ROOT);
    assert!(snapshot(&fixture) == applied);
}

#[test]
fn nothing_changes_unless_the_previous_values_can_be_recorded() {
    let check = |prepare: &dyn Fn(&Fixture) -> Option<File>, why: &str| {
        let fixture = server();
        let _held = prepare(&fixture);
        let before = snapshot(&fixture);
        let error = tuner(&fixture).apply(&changes(&fixture, PINNED)).unwrap_err();
        assert!(error.text.contains(why) && snapshot(&fixture) == before, "{error}");
    };
    let with_file = |fixture: &Fixture, path: &str| {
        fixture.write(path, "");
        None
    };
    check(&|it| with_file(it, "/var/lib"), "cannot create the directory");
    check(&|it| with_file(it, BOOT_ID), "boot_id");
    check(&|it| with_file(it, UNDO_FILE), "is corrupt");
    // A deleted directory can be locked and searched, but not even root can create a file in it.
    let with_deleted_dir = |fixture: &Fixture| {
        let path = fixture.path("/var/lib/millstream-tune");
        let dir = fs::create_dir_all(&path).and_then(|()| File::open(&path)).unwrap();
        fs::remove_dir(&path).unwrap();
        symlink(format!("/proc/self/fd/{}", dir.as_raw_fd()), path).unwrap();
        Some(dir)
    };
    check(&with_deleted_dir, "cannot write");
    check(
        &|it| tuner(it).create_dir().ok().and_then(|()| tuner(it).lock().ok()),
        "another `millstream tune`",
    );
}

#[test]
fn a_record_of_an_earlier_boot_is_discarded() {
    let fixture = server();
    apply(&fixture, PINNED);
    fixture.write(BOOT_ID, "second");
    let mut rebooted = snapshot(&fixture);
    rebooted.remove(&fixture.path(UNDO_FILE)).unwrap();
    assert_eq!(tuner(&fixture).undo(), Ok(Undone::ByReboot));
    assert!(snapshot(&fixture) == rebooted);

    apply(&fixture, &[0]);
    fixture.write(BOOT_ID, "third");
    fixture.write(GOVERNOR_2, "powersave");
    apply(&fixture, &[2]);
    let steps = undo(&tuner(&fixture));
    assert!(!steps.iter().any(|step| step.tunable == Tunable::Governor { cpu: 0 }), "{steps:?}");
    assert_eq!(fixture.read(GOVERNOR_2), "powersave");
}

#[test]
fn what_others_have_changed_is_left_alone() {
    let fixture = server();
    apply(&fixture, PINNED);
    fixture.write(IRQ_71, "9");
    fixture.replace("/proc/interrupts", "eth0-TxRx-2", "mlx5_comp0");
    fixture.remove("/sys/block/nvme0n1");
    let expected = [
        "I/O scheduler of nvme0n1: Skipped(\"the device is gone\")",
        "affinity of IRQ 71 (eth0-TxRx-1): Skipped(\"something else has changed it since\")",
        "affinity of IRQ 72 (eth0-TxRx-2): Skipped(\"the device no longer has this IRQ\")",
    ];
    assert_eq!(exceptions(&undo(&tuner(&fixture))), expected);
    assert_eq!([IRQ_71, IRQ_72].map(|path| fixture.read(path)), ["9", "0,8"]);
    assert!(!fixture.path(UNDO_FILE).exists());
}

#[test]
fn a_value_set_between_two_applies_is_the_one_restored() {
    let fixture = server();
    apply(&fixture, PINNED);
    fixture.write(GOVERNOR_2, "schedutil");
    assert_eq!(apply(&fixture, PINNED).len(), 1);
    undo(&tuner(&fixture));
    assert_eq!([GOVERNOR_2, IRQ_71].map(|path| fixture.read(path)), ["schedutil", "1"]);
}

#[test]
fn an_offline_cpu_is_restored_once_it_is_back() {
    let fixture = server();
    let before = snapshot(&fixture);
    apply(&fixture, PINNED);
    fixture.remove("/sys/devices/system/cpu/cpu2/cpufreq");
    let failed = exceptions(&undo(&tuner(&fixture)));
    assert!(failed.len() == 1 && failed[0].contains("is the CPU offline?"), "{failed:?}");
    fixture.link("/sys/devices/system/cpu/cpu2/cpufreq", "/sys/devices/system/cpu/cpufreq/policy2");
    assert_eq!(undo(&tuner(&fixture)).len(), 1);
    assert!(snapshot(&fixture) == before);
}

#[test]
fn many_cpus_and_shared_governors_are_restored() {
    let fixture = server();
    fixture.write("/sys/devices/system/cpu/online", "0-199");
    for cpu in 16..200 {
        let policy = "/sys/devices/system/cpu/cpufreq/policy2";
        fixture.link(&format!("/sys/devices/system/cpu/cpu{cpu}/cpufreq"), policy);
    }
    fixture.write(IRQ_71, "0-255");
    let before = snapshot(&fixture);
    assert_eq!(exceptions(&apply(&fixture, &(16..190).collect::<Vec<_>>())), [""; 0]);
    assert_eq!([IRQ_71, GOVERNOR_2].map(|path| fixture.read(path)), ["0-15,190-199", "performance"]);
    undo(&tuner(&fixture));
    assert!(snapshot(&fixture) == before);
}

#[test]
fn an_edited_undo_file_is_refused_as_a_whole() {
    let fixture = server();
    apply(&fixture, PINNED);
    fixture.write("/etc/queue/scheduler", "none");
    let original = fixture.read(UNDO_FILE);
    for (old, new) in [
        ("\"nvme0n1\"", "\"../../etc\""),
        ("\"nvme0n1\"", "\"..\""),
        ("\"disk\"", "\"path\": \"/etc/queue/scheduler\", \"disk\""),
        ("\"scheduler\"", "\"sysctl\""),
        ("\"mq-deadline\"", "\"a\\nb\""),
        ("\"irq\": 71", "\"irq\": \"../sys\""),
        ("\"previous\": \"3\"", "\"previous\": \"\""),
        ("\"version\": 1", "\"version\": 2"),
        (&original[original.len() / 2..], ""),
    ] {
        fixture.write(UNDO_FILE, &original);
        fixture.replace(UNDO_FILE, old, new);
        let before = snapshot(&fixture);
        assert!(tuner(&fixture).undo().unwrap_err().text.contains("is corrupt"), "{new}");
        assert!(snapshot(&fixture) == before, "{new}");
    }
}

#[test]
fn a_link_out_of_the_root_is_not_followed() {
    let (fixture, outside) = (server(), Fixture::empty());
    outside.write("smp_affinity_list", "1");
    fixture.remove(IRQ_71);
    symlink(outside.path("smp_affinity_list"), fixture.path(IRQ_71)).unwrap();
    let failed = exceptions(&apply(&fixture, PINNED));
    assert!(failed.len() == 1 && failed[0].contains("leads to"), "{failed:?}");
    assert_eq!(outside.read("smp_affinity_list"), "1");
}

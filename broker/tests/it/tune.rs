//! `millstream tune`. Kernel settings are changed only in copies of `/sys` and `/proc`.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use test_broker::commands::{Outcome, binary, fails, run, spawn_command};
use test_broker::ports::free_address;
use test_broker::server::Server;
use test_support::machine::Fixture;
use test_support::test_dir::TestDir;

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn tune(arguments: &[&str]) -> Outcome {
    run(&[&["tune", "--seconds", "0.1"], arguments].concat(), b"")
}

#[track_caller]
fn succeeds(outcome: Outcome) -> String {
    assert_eq!(outcome.code, 0, "{outcome:?}");
    outcome.out
}

fn names_in(dir: &Path) -> Vec<String> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[test]
#[ignore = "slow"]
fn a_tuned_file_passes_the_check_and_starts_a_broker() {
    for tenancy in ["--dedicated", "--shared"] {
        let dir = TestDir::new("tune-start");
        let (file, address) = (dir.join("broker.toml"), free_address().to_string());
        succeeds(tune(&["--data-dir", text(&dir.data()), "--output", text(&file), tenancy]));
        assert_eq!(names_in(dir.path()), ["broker.toml"]);
        let content = fs::read_to_string(&file).unwrap();
        assert!(content.lines().all(|line| line.is_empty() || line.contains("# ")), "{content}");

        let check = succeeds(run(&["config", "check", text(&file), "--listen", &address, "--json"], b""));
        let check: Value = serde_json::from_str(&check).unwrap();
        assert_eq!(check["cores"], content.matches("[[core]]").count());
        assert_eq!(check["pinned"], content.contains("pinning = \"on\""));
        assert!(!check["warnings"].to_string().contains("memory"), "{check}");

        let server = Server::new(&dir, [binary(), "start", text(&file), "--listen", &address]).started();
        server.stdout_of(&["produce", "orders"], "hello\n");
        assert_eq!(server.stdout_of(&["consume", "orders", "-e"], ""), "hello\n");
        server.shut_down();
    }
}

#[test]
fn retuning_keeps_other_settings_and_needs_consent() {
    let (dir, machine) = (TestDir::new("tune-again"), Fixture::bare_metal());
    let (file, link) = (dir.join("real.toml"), dir.join("broker.toml"));
    let kept = format!(
        "# Ours.\nlog.dirs = '{}'\ncore_nodes = true\nsegment_write_bytes = 0\n\
         listener.security.protocol.map = 'PLAINTEXT:PLAINTEXT,A:PLAINTEXT,B:PLAINTEXT'\n",
        text(&dir.data())
    );
    let (first, second) = ("[[core]]\nlistener = 'A://:9100'\n", "[[core]]\nlistener = 'B://:9101'\n");
    let original = format!("{kept}{first}tail_cache_bytes = '2 MiB'\n{second}");
    fs::write(&file, &original).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
    symlink(&file, &link).unwrap();
    let retune = |flags: &[&str]| {
        tune(&[&[text(&link), "--output", text(&link), "--root", text(&machine.root)], flags].concat())
    };

    fails(&retune(&[]), 2, "add --yes to confirm");
    assert!(succeeds(retune(&["--dry-run"])).ends_with("because of --dry-run.\n"));
    assert_eq!(fs::read_to_string(&file).unwrap(), original);

    succeeds(retune(&["--yes"]));
    let tuned = fs::read_to_string(&file).unwrap();
    assert!(tuned.starts_with(&kept) && tuned.ends_with(&format!("{first}{second}")), "{tuned}");
    assert!(tuned.contains("\ncores = 2  # kept") && !tuned.contains("commit_log_bytes"), "{tuned}");
    assert!(tuned.contains("\nmemory_bytes = \"32 GiB\"  # a quarter of the 128 GiB"), "{tuned}");
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o640);
    assert!(link.is_symlink());
    succeeds(run(&["config", "check", "--offline", text(&link)], b""));
}

#[test]
fn a_core_with_pinned_partitions_is_not_removed() {
    let (dir, machine) = (TestDir::new("tune-pins"), Fixture::container());
    let (file, pins) = (dir.join("broker.toml"), "partitions = ['orders-0', 'clicks-*']");
    let cores = format!("core = [{{}}, {{}}, {{ {pins} }}, {{ spin_us = 9 }}]");
    fs::write(&file, format!("log.dirs = '{}'\n{cores}", text(&dir.data()))).unwrap();
    let tuned = succeeds(tune(&[text(&file), "--root", text(&machine.root)]));
    assert!(tuned.contains("cores = 3  # core 2 has settings of its own; 2 would suit the CPUs"), "{tuned}");
    assert!(tuned.ends_with(&format!("\n\n[[core]]\n\n[[core]]\n\n[[core]]\n{pins}\n")), "{tuned}");
}

#[test]
fn a_properties_file_is_converted_and_never_replaced() {
    let dir = TestDir::new("tune-properties");
    let file = dir.join("server.properties");
    let settings = format!("log.dirs={}\nmax.connections=9\nmax.connections.per.ip 3\n", text(&dir.data()));
    fs::write(&file, &settings).unwrap();
    let tuned = succeeds(tune(&[text(&file)]));
    assert!(tuned.contains("\"max.connections\" = \"9\"\n\"max.connections.per.ip\" = \"3\"\n"), "{tuned}");
    fails(&tune(&[text(&file), "--output", text(&file), "--yes"]), 2, "is a properties file");

    fs::write(&file, settings + "vendor.feature=on\n").unwrap();
    fails(&tune(&[text(&file), "--output", text(&dir.join("new.toml"))]), 1, "vendor.feature");
    assert_eq!(names_in(dir.path()), ["server.properties"]);
}

#[test]
fn ctrl_c_leaves_no_file() {
    let dir = TestDir::new("tune-interrupt");
    let output = dir.join("broker.toml");
    let mut child =
        spawn_command(&["tune", "--data-dir", text(dir.path()), "-o", text(&output), "--seconds", "60"]);
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
    assert!(lines.next().unwrap().unwrap().starts_with("Measuring"));
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(130));
    assert_eq!(names_in(dir.path()), [""; 0]);
}

#[test]
fn a_file_that_appears_during_the_measurements_is_kept() {
    let dir = TestDir::new("tune-race");
    let output = dir.join("broker.toml");
    let mut child =
        spawn_command(&["tune", "--data-dir", text(dir.path()), "-o", text(&output), "--seconds", "3"]);
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.next().unwrap().starts_with("Measuring"));
    fs::write(&output, "node.id = 7").unwrap();
    assert!(lines.next().unwrap().ends_with("was changed during the measurements, and is kept"));
    assert_eq!(child.wait().unwrap().code(), Some(1));
    assert_eq!(fs::read_to_string(&output).unwrap(), "node.id = 7");
}

#[test]
fn kernel_settings_are_planned_applied_and_undone() {
    let (dir, machine) = (TestDir::new("tune-kernel"), Fixture::bare_metal());
    machine.remove("/proc/812");
    machine.write("/proc/sys/kernel/random/boot_id", "1");
    let file = dir.join("broker.toml");
    fs::write(&file, "log.dirs = '/mnt/nvme/logs'\npinning = 'on'\ncore = [{ cpu = 3 }]").unwrap();
    let tune =
        |flags: &[&str]| run(&[&["tune", text(&file), "--root", text(&machine.root)], flags].concat(), b"");
    let paths = [
        "/sys/devices/system/cpu/cpu3/cpufreq/scaling_governor",
        "/sys/block/nvme0n1/queue/scheduler",
        "/proc/irq/73/smp_affinity_list",
    ];
    let contents = || paths.map(|path| fs::read_to_string(machine.path(path)).unwrap());
    let before = contents();

    let plan = succeeds(tune(&["--plan"]));
    let irq = "affinity of IRQ 73 (eth0-TxRx-3)\t3\t0-2,8-10\tit can interrupt a core on CPU 3\n";
    assert!(plan.contains(irq), "{plan}");
    assert_eq!(succeeds(tune(&["--apply", "--dry-run"])), plan);
    assert_eq!(contents(), before);

    assert!(succeeds(tune(&["--apply"])).contains("Changed 3 of 3,"));
    assert_eq!(contents(), ["performance\n", "[none] mq-deadline kyber\n", "0-2,8-10\n"]);
    assert!(succeeds(tune(&["--apply"])).ends_with("There is nothing to change.\n"));

    machine.remove("/sys/devices/system/cpu/cpu3/cpufreq");
    fails(&tune(&["--undo"]), 1, "1 of 3 could not be restored");
    machine.link("/sys/devices/system/cpu/cpu3/cpufreq", "/sys/devices/system/cpu/cpufreq/policy3");
    let undone: Value = serde_json::from_str(&succeeds(tune(&["--undo", "--json"]))).unwrap();
    let tunable = json!({ "kind": "governor", "cpu": 3 });
    let step = json!({ "tunable": tunable, "from": "performance", "to": "powersave", "outcome": "changed" });
    assert_eq!(undone["changes"], json!([step]));
    assert_eq!(contents(), before);
}

#[test]
fn unusable_arguments_are_refused() {
    let dir = TestDir::new("tune-refusals");
    let path = text(dir.path());
    fails(&tune(&[]), 2, "there is no data directory");
    fails(&tune(&["--data-dir", path, "--root", path]), 2, "does not contain the directories sys and proc");
    fails(&tune(&["--data-dir", path, "--output", path]), 2, "is not a regular file");
    fails(&tune(&["--data-dir", path, "--output", text(&dir.join("no/file.toml"))]), 1, "cannot write");
    let file = dir.join("broker.toml");
    fs::write(&file, format!("log.dirs = '{path}'\nreserve_bytes = '1000 TiB'")).unwrap();
    fails(&tune(&[text(&file)]), 1, "measuring requires 1000 TiB");
    fails(&run(&["tune", "--data-dir", path, "--seconds", "1h"], b""), 2, "from 0.1 to 600");
    fails(&run(&["tune", "--root", path, "--apply", "--undo"], b""), 2, "cannot be used with");
    fails(&run(&["tune", "--root", path, "--undo", "--dry-run"], b""), 2, "cannot be used with");
}

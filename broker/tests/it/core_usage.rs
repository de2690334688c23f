//! `millstream cores` against a broker with one loaded and one idle core. The CPU time that it reports is
//! compared with the kernel's total for the process, which does not depend on how busy the host is.

use std::fs;
use std::process::Child;
use std::time::{Duration, Instant};

use procfs_core::FromRead;
use procfs_core::process::Stat;
use protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use test_broker::commands::{fails, run, spawn_command};
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;
use test_support::wire::Wire;

const LOAD_SECONDS: f64 = 0.2;
/// `/proc/PID/stat` counts user and system time in hundredths of a second, and truncates each.
const TICK_SECONDS: f64 = 0.01;
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn cpu_time_and_affinity_are_reported_with_io_uring() {
    check("auto");
}

#[test]
fn cpu_time_and_affinity_are_reported_with_epoll() {
    check("portable");
}

#[test]
fn invalid_arguments_are_explained() {
    fails(&run(&["cores", "--pid", "4294967295"], b""), 1, "process 4294967295 is not running");
    fails(&run(&["cores", "--seconds", "0"], b""), 2, "from 100 ms to 1 hour");
}

fn check(reactor: &str) {
    let allowed = reactor::runtime::allowed_cpus().unwrap().cpus;
    let cpus = [allowed[allowed.len() - 1], allowed[0]];
    let settings = format!(
        "reactor = '{reactor}'\npinning = 'on'\nlisteners = 'PLAINTEXT://127.0.0.1:0'\n\
         listener.security.protocol.map = 'PLAINTEXT:PLAINTEXT,OWN:PLAINTEXT'\n\
         [[core]]\ncpu = {}\n[[core]]\ncpu = {}\nlistener = 'OWN://127.0.0.1:0'\n",
        cpus[0], cpus[1]
    );
    let broker = Server::with_config(&TestDir::new("core-usage"), &settings);
    let (pid, mut to_core_1) = (broker.pid(), Wire::connect(broker.listening()[1]));

    let before_command = cpu_seconds(pid);
    let command = suspended_between_samples(pid);
    let before_load = cpu_seconds(pid);
    while cpu_seconds(pid) - before_load < LOAD_SECONDS {
        let _: ApiVersionsResponse = to_core_1.call(3, &ApiVersionsRequest::default());
    }
    kill_process(Pid::from_child(&command), Signal::CONT).unwrap();
    let listing: Value = serde_json::from_slice(&command.wait_with_output().unwrap().stdout).unwrap();
    let used = cpu_seconds(pid) - before_command;

    let number = |core: usize, key: &str| listing["cores"][core][key].as_f64().unwrap();
    let (idle, loaded) = (number(0, "busy_seconds"), number(1, "busy_seconds"));
    // The margin is for the broker's other threads.
    assert!(loaded > LOAD_SECONDS * 0.6 && idle < loaded / 3.0, "{listing}");
    assert!(idle + loaded < used + 3.0 * TICK_SECONDS, "the process used {used} s: {listing}");
    let share = (loaded / listing["seconds"].as_f64().unwrap() * 100.0).min(100.0);
    assert!((number(1, "busy_percent") - share).abs() < 0.01, "{listing}");
    for (core, cpu) in cpus.into_iter().enumerate() {
        let row = &listing["cores"][core];
        assert_eq!((&row["cpu"], &row["cpus_allowed"]), (&cpu.into(), &cpu.to_string().into()), "{listing}");
        assert_eq!(threads_named(pid, &format!("core-{core}")), [row["thread_id"].to_string()]);
    }
    let table = run(&["cores", "--pid", &pid.to_string(), "--seconds", "100ms"], b"").out;
    assert!(table.contains(&format!("\n1\t{0}\t{0}\t", cpus[1])), "{table}");
}

/// Starts `millstream cores` and suspends it after its first sample, so that the load that follows falls
/// entirely within its measurement.
fn suspended_between_samples(pid: u32) -> Child {
    let mut interval = Duration::from_millis(300);
    loop {
        let (started, duration) = (Instant::now(), format!("{}ms", interval.as_millis()));
        let mut command =
            spawn_command(&["cores", "--json", "--pid", &pid.to_string(), "--seconds", &duration]);
        let is_in = |states: [char; 2]| states.contains(&stat(command.id()).state);
        wait_until(TIMEOUT, "the command sleeps", || is_in(['S', 'Z']));
        kill_process(Pid::from_child(&command), Signal::STOP).unwrap();
        wait_until(TIMEOUT, "the command is suspended", || is_in(['T', 'Z']));
        if started.elapsed() < interval {
            return command;
        }
        // The host is so busy that the second sample may have been taken already.
        command.kill().unwrap();
        command.wait().unwrap();
        interval *= 2;
    }
}

/// The user and system time of all threads of a process.
pub(crate) fn cpu_seconds(pid: u32) -> f64 {
    let stat = stat(pid);
    (stat.utime + stat.stime) as f64 * TICK_SECONDS
}

fn stat(pid: u32) -> Stat {
    Stat::from_file(format!("/proc/{pid}/stat")).unwrap()
}

/// The IDs of the threads with this name.
fn threads_named(pid: u32, name: &str) -> Vec<String> {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
    let named =
        tasks.filter(|task| fs::read_to_string(task.path().join("comm")).is_ok_and(|it| it.trim() == name));
    named.map(|task| task.file_name().into_string().unwrap()).collect()
}

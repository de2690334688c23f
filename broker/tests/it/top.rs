//! `millstream top`, in a pipe and on a terminal.

use std::fs::File;
use std::io::{Read, Write};
use std::process::Child;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Mode, OFlags};
use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, Winsize, tcgetattr, tcsetwinsize};
use serde_json::{Value, json};
use test_broker::commands::{binary, command};
use test_broker::server::{CORE_NODES, Server};
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;

const TIMEOUT: Duration = Duration::from_secs(60);

fn view(broker: &Server, name: &str) -> Value {
    serde_json::from_str(&broker.stdout_of(&["top", name, "--json"], "")).unwrap()
}

/// A broker with 10 records in `orders`, of which the group `billing` has read 3.
fn broker_with_lag(name: &str) -> Server {
    with_lag(Server::start(name, &[]))
}

fn with_lag(broker: Server) -> Server {
    broker.stdout_of(&["topic", "create", "orders", "--partitions", "1"], "");
    broker.stdout_of(&["produce", "orders"], &"record\n".repeat(10));
    let reset = ["group", "reset-offsets", "billing", "--topic", "orders", "--to-offset", "3", "--execute"];
    broker.stdout_of(&reset, "");
    broker
}

#[test]
#[ignore = "slow"]
fn the_hot_partition_and_client_come_first() {
    let broker = Server::start("top-hot", &[]);
    broker.stdout_of(&["topic", "create", "clicks", "--partitions", "4"], "");
    let mut producer =
        broker.spawn_command(&["produce", "clicks", "--partition", "2", "-X", "client.id=tracker"]);
    let (mut input, records) = (producer.stdin.take().unwrap(), format!("{:1000}\n", "").repeat(500));
    wait_until(TIMEOUT, "top names the producer and its partition", || {
        // Each run of `top` is a client too, which opens connections. The producer must do far more.
        (0..40).for_each(|_| input.write_all(records.as_bytes()).unwrap());
        let cores = view(&broker, "cores");
        let (partition, client) = (&cores["partitions"][0], &cores["clients"][0]);
        partition["topic"] == "clicks" && partition["partition"] == 2 && client["client_id"] == "tracker"
    });
    drop(input);
    assert!(producer.wait().unwrap().success());
}

#[test]
fn groups_and_topics_show_their_lag_and_size() {
    let broker = broker_with_lag("top-lag");
    let billing = json!({"name": "billing", "state": "Empty", "members": 0, "topics": ["orders"], "lag": 7,
                         "lag_at_least": 7, "deleted": 0});
    assert_eq!(view(&broker, "groups")["groups"], json!([billing]));
    let table = broker.stdout_of(&["top", "groups"], "");
    assert_eq!(table, "GROUP\tLAG\tSTATE\tMEMBERS\tTOPICS\nbilling\t7\tEmpty\t0\torders\n");

    let topics = view(&broker, "topics");
    let orders = topics["topics"].as_array().unwrap().iter().find(|it| it["name"] == "orders").unwrap();
    // At most one batch per record: 61 bytes of header, and 13 bytes per record.
    assert!((61 + 10 * 13..=10 * (61 + 13)).contains(&orders["size_bytes"].as_i64().unwrap()), "{orders}");
}

#[test]
#[ignore = "slow"]
fn a_piped_lag_is_a_number_and_the_rest_goes_to_standard_error() {
    let broker = broker_with_lag("top-piped-lag");
    let run = |line: &str, input: &str| broker.stdout_of(&Vec::from_iter(line.split(' ')), input);
    let check = |lag: &str, remark: &str| {
        for (command, row) in
            [(&["top", "groups"][..], "billing"), (&["group", "describe", "billing"], "lag")]
        {
            let outcome = broker.run(command, b"");
            let line = outcome.out.lines().find(|line| line.starts_with(row)).unwrap();
            assert_eq!((line.split('\t').nth(1), outcome.code), (Some(lag), 0), "{outcome:?}");
            assert!(outcome.err.contains(remark), "{outcome:?}");
        }
        assert_eq!(view(&broker, "groups")["problems"], json!([]));
    };
    run("produce orders", &"x\n".repeat(1_000));
    run("topic delete-records orders --before-offset 5 --yes", "");
    check("1007", "includes 2 deleted unread");
    run("topic add-partitions orders --to 2", "");
    run("produce orders -p 1", "x\n");
    check("1007", "orders [1]: it has no committed offset");
    run("group reset-offsets billing --topic orders:0 --to end --execute", "");
    check("?", "orders [1]: it has no committed offset");
}

#[test]
fn cores_that_are_advertised_as_nodes_do_not_repeat_rows() {
    let broker = with_lag(Server::with_config(&TestDir::new("top-core-nodes"), CORE_NODES));
    let core_listener = broker.listening()[2].to_string();
    let rows = |name: &str| {
        let output = command(binary()).args(["top", name, "--json", "-b", &core_listener]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice::<Value>(&output.stdout).unwrap()[name].as_array().unwrap().clone()
    };
    assert_eq!(rows("groups").iter().map(|it| it["lag"].as_i64()).collect::<Vec<_>>(), [Some(7)]);
    assert_eq!(rows("cores").len(), 2);
}

#[test]
fn keys_select_views_and_the_terminal_is_restored() {
    let broker = broker_with_lag("top-terminal");
    let mut terminal = Terminal::run(&["top", "--bootstrap", &broker.bootstrap()]);
    terminal.wait_for("PARTITION");
    assert!(!terminal.is_line_buffered());
    terminal.press("g");
    terminal.wait_for("billing  7    Empty");
    terminal.press("e");
    terminal.wait_for("KIND");
    terminal.press("q");
    wait_until(TIMEOUT, "top exits", || terminal.process.try_wait().unwrap().is_some());
    assert!(terminal.process.wait().unwrap().success() && terminal.is_line_buffered());
    // Leaves the alternate screen.
    terminal.wait_for("\u{1b}[?1049l");
}

#[test]
fn figures_of_a_frozen_broker_are_marked_as_old() {
    let broker = Server::start("top-frozen", &[]);
    let terminal = Terminal::run(&["top", "--bootstrap", &broker.bootstrap()]);
    terminal.wait_for("PARTITION");
    let pid = Pid::from_raw(broker.pid() as i32).unwrap();
    kill_process(pid, Signal::STOP).unwrap();
    terminal.wait_for("no update for");
    kill_process(pid, Signal::CONT).unwrap();
}

#[test]
fn top_exits_when_its_terminal_hangs_up() {
    let broker = Server::start("top-hangup", &[]);
    // After the first sample, there is nothing more to draw.
    let (mut process, mut master, _device) =
        spawn_on_terminal(&["top", "--interval", "1h", "-b", &broker.bootstrap()]);
    let mut shown = Vec::new();
    while !String::from_utf8_lossy(&shown).contains("PRINCIPAL") {
        assert!(becomes_readable(&master), "top shows nothing");
        let mut buffer = [0; 4096];
        let length = master.read(&mut buffer).unwrap();
        shown.extend(&buffer[..length]);
    }
    drop(master);
    wait_until(TIMEOUT, "top exits", || process.try_wait().unwrap().is_some());
    assert_eq!(process.wait().unwrap().code(), Some(1));
}

fn becomes_readable(file: &File) -> bool {
    let timeout = Timespec { tv_sec: TIMEOUT.as_secs() as i64, tv_nsec: 0 };
    poll(&mut [PollFd::new(file, PollFlags::IN)], Some(&timeout)).unwrap() > 0
}

/// Returns the process, and the master and the device of a pseudoterminal that does not control it.
fn spawn_on_terminal(arguments: &[&str]) -> (Child, File, File) {
    let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
    grantpt(&master).and_then(|()| unlockpt(&master)).unwrap();
    tcsetwinsize(&master, Winsize { ws_row: 30, ws_col: 120, ws_xpixel: 0, ws_ypixel: 0 }).unwrap();
    let (path, flags) = (ptsname(&master, Vec::new()).unwrap(), OFlags::NOCTTY | OFlags::CLOEXEC);
    let device = File::from(rustix::fs::open(path, OFlags::RDWR | flags, Mode::empty()).unwrap());
    let (input, output) = (device.try_clone().unwrap(), device.try_clone().unwrap());
    let process = command(binary()).args(arguments).stdin(input).stdout(output).spawn().unwrap();
    (process, File::from(master), device)
}

/// A command on a pseudoterminal.
struct Terminal {
    process: Child,
    keyboard: File,
    device: File,
    shown: Arc<Mutex<Vec<u8>>>,
}

impl Terminal {
    fn run(arguments: &[&str]) -> Self {
        let (process, keyboard, device) = spawn_on_terminal(arguments);
        let shown = Arc::new(Mutex::new(Vec::new()));
        let (mut display, collected) = (keyboard.try_clone().unwrap(), shown.clone());
        thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(length @ 1..) = display.read(&mut buffer) {
                collected.lock().unwrap().extend(&buffer[..length]);
            }
        });
        Self { process, keyboard, device, shown }
    }

    fn press(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).unwrap();
    }

    fn wait_for(&self, text: &str) {
        wait_until(TIMEOUT, text, || String::from_utf8_lossy(&self.shown.lock().unwrap()).contains(text));
    }

    fn is_line_buffered(&self) -> bool {
        tcgetattr(&self.device).unwrap().local_modes.contains(LocalModes::ICANON)
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

//! `millstream consume`: subscriptions, times, and membership of a group.

use std::io::{BufRead, BufReader, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Child;
use std::thread;
use std::time::Duration;

use client::Client;
use protocol::messages::create_partitions_request::CreatePartitionsTopic;
use protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use rustix::process::{Pid, Signal, kill_process};
use test_broker::commands::{binary, command, fails};
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::wire::Wire;

use crate::admin_commands::Operator;
use crate::destructive_commands::open_terminal;

/// Records of 100 bytes, several times as many as a pipe holds.
const RECORDS: usize = 4000;

#[test]
fn consume_selects_records_and_shares_them_in_groups() {
    let settings = ["group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1"];
    let broker = Server::start("consume", &settings.map(|it| ["--set", it]).concat());
    broker.stdout_of(&["topic", "create", "shared", "--partitions", "4"], "");
    broker
        .stdout_of(&["produce", "shared"], &(0..RECORDS).map(|it| format!("{it:099}\n")).collect::<String>());
    thread::scope(|scope| {
        scope.spawn(|| new_topics_and_partitions_are_read_whole(&broker, "alone", &[]));
        scope.spawn(|| new_topics_and_partitions_are_read_whole(&broker, "member", &["-g", "member"]));
        only_records_that_left_the_pipe_are_committed(&broker, &mut broker.client());
        topics_partitions_and_times_are_selected(&broker);
        a_member_without_partitions_prints_a_notice(&broker);
        a_recreated_topic_is_read_from_its_start(&broker);
    });
}

#[test]
fn consume_fails_where_it_would_print_other_records_than_requested() {
    let it = Operator::start("consume-doubts", &[]);
    it.broker.stdout_of(&["produce", "t"], "{\"a\":0}\n{\"a\":1}\n");
    it.ok("topic delete-records t --before-offset 1 --yes");
    for (line, code, flag) in [
        ("-o 0 -e", 1, "--nearest-offset"),
        ("-o 0 -e -g g", 1, "--nearest-offset"),
        ("-o 9 --idle-timeout 1", 1, "--nearest-offset"),
        ("-e -g g --filter value.b==1", 1, "--allow-absent-fields"),
        ("-e -X isolation.level=read_uncommitted", 2, "--isolation"),
        ("-e -X auto.offset.reset=latest", 2, "--offset"),
        ("-e -g g -X enable.auto.commit=false", 2, "--group"),
    ] {
        let outcome = it.run(&format!("consume t {line}"));
        fails(&outcome, code, flag);
        assert_eq!(outcome.out, "", "{line}");
    }
    assert_eq!(it.ok("consume t -e -o 0 --nearest-offset"), "{\"a\":1}\n");
    assert_eq!(it.ok("consume t -e -g g --filter value.a==1"), "{\"a\":1}\n", "nothing was committed");
    assert_eq!(it.ok("consume t -e -g g -o 0"), "", "the offset does not apply");
    assert_eq!(it.ok("consume t -e --filter value.b==missing"), "{\"a\":1}\n");
    it.ok("consume t -e -g other --filter value.b==1 --allow-absent-fields");
    assert_eq!(it.ok("consume t -e -g other"), "");
}

#[test]
fn records_and_names_reach_a_terminal_as_text() {
    let it = Operator::start("consume-terminal", &[]);
    let hostile = "\u{1b}[2J\u{9b}2J\u{202e}";
    it.broker.stdout_of(&["produce", "t", "-k", hostile, "-H", &format!("{hostile}={hostile}")], hostile);
    assert_eq!(it.ok(&format!("consume t -e -g {hostile}")), format!("{hostile}\n"));
    let (text, json) = (r"\u{1b}[2J\u009b2J\u202e", r"\u001b[2J\u009b2J\u202e");
    for (line, expected) in [
        (r"consume t -e -f \x1b[1m%k|%s|%h", format!("\u{1b}[1m{text}|{text}|{text}={text}")),
        ("consume t -e -J", format!(r#"["{json}","{json}"],"key":"{json}","payload":"{json}"}}"#)),
        (&format!("consume t -e -o end -g {hostile}"), r"group \u{1b}[2J".to_owned()),
        ("group list --json", json.to_owned()),
    ] {
        let ((mut terminal, device), mut shown) = (open_terminal(), String::new());
        let mut process = command(binary())
            .args(line.split(' ').chain(["-b", &it.broker.bootstrap()]))
            .stdout(device.try_clone().unwrap())
            .stderr(device)
            .spawn()
            .unwrap();
        // This ends with an error when the command exits.
        let _ = terminal.read_to_string(&mut shown);
        assert!(process.wait().unwrap().success() && shown.contains(&expected), "{line}: {shown:?}");
    }
}

fn only_records_that_left_the_pipe_are_committed(broker: &Server, client: &mut Client) {
    let consume = ["consume", "shared", "-g", "steps"];
    let mut printed = broker.stdout_of(&[&consume[..], &["--max-messages", "7"]].concat(), "");
    assert_eq!((printed.lines().count(), committed(client, "steps")), (7, 7));

    let mut process = broker.spawn_command(&consume);
    let (mut output, mut read) = (process.stdout.take().unwrap(), vec![0; 1050]);
    output.read_exact(&mut read).unwrap();
    assert_eq!(stop(process, Signal::TERM), Some(0));
    printed += str::from_utf8(&read[..1000]).unwrap();
    assert_eq!(committed(client, "steps"), 17);

    printed += &broker.stdout_of(&["consume", "shared", "--consumer-property", "group.id=steps", "-e"], "");
    let mut numbers: Vec<usize> = printed.lines().map(number).collect();
    numbers.sort_unstable();
    assert!(numbers.into_iter().eq(0..RECORDS));

    let mut process = broker.spawn_command(&["consume", "shared", "-g", "closed"]);
    process.stdout.take().unwrap().read_exact(&mut [0; 100]).unwrap();
    assert_eq!(process.wait().unwrap().code(), Some(0));
    assert_eq!(committed(client, "closed"), 1);
    assert!(client.group("closed").unwrap().unwrap().members.is_empty());

    let mut process = broker.spawn_command(&["consume", "shared", "-g", "late", "-n", "5"]);
    let mut output = process.stdout.take().unwrap();
    output.read_exact(&mut [0; 200]).unwrap();
    wait_until(Duration::from_secs(60), "a commit while it waits", || committed(client, "late") == 2);
    output.read_exact(&mut [0; 300]).unwrap();
    assert_eq!((process.wait().unwrap().code(), committed(client, "late")), (Some(0), 5));
}

fn new_topics_and_partitions_are_read_whole(broker: &Server, prefix: &str, options: &[&str]) {
    let [first, second, pattern] = ["1", "2", r"\d"].map(|suffix| format!("{prefix}-{suffix}"));
    broker.stdout_of(&["produce", &first], "skipped\nlast\n");
    let consume = ["consume", "--include", &pattern, "-o", "-1", "-n", "5", "--metadata-interval", "50ms"];
    let mut process = broker.spawn_command(&[&consume[..], &["--idle-timeout", "30s"], options].concat());
    let mut lines = BufReader::new(process.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "last");
    let more = CreatePartitionsTopic { name: first.clone(), count: 2, assignments: None };
    let request = CreatePartitionsRequest { topics: vec![more], timeout_ms: 10_000, ..Default::default() };
    let response: CreatePartitionsResponse = Wire::connect(broker.address()).call(2, &request);
    assert_eq!(response.results[0].error_code, 0);
    broker.stdout_of(&["produce", &first, "-p", "1"], "a\nb\n");
    assert_eq!(Vec::from_iter(lines.by_ref().take(2)), ["a", "b"]);
    broker.stdout_of(&["produce", &format!("{second}-other")], "unmatched\n");
    broker.stdout_of(&["produce", &second], "c\nd\n");
    assert_eq!(Vec::from_iter(lines), ["c", "d"]);
    assert_eq!(process.wait().unwrap().code(), Some(0));
}

fn topics_partitions_and_times_are_selected(broker: &Server) {
    let consume = |options: &[&str]| broker.stdout_of(&[&["consume", "-e"], options].concat(), "");
    // Noon UTC on the first two days of 2026.
    let days = [("first", 1_767_268_800_000_i64), ("second", 1_767_355_200_000)];
    let days = days.map(|(payload, ts)| format!(r#"{{"payload":"{payload}","ts":{ts}}}"#)).join("\n");
    broker.stdout_of(&["topic", "create", "days", "--config", "retention.ms=-1"], "");
    broker.stdout_of(&["produce", "days", "--json"], &format!("{days}\n{{\"payload\":\"now\"}}"));
    assert_eq!(consume(&["days", "--since", "2026-01-02T12:00:00Z"]), "second\nnow\n");
    assert_eq!(consume(&["days", "--since", "10m"]), "now\n");
    assert_eq!(consume(&["days", "--until", "2026-01-02 13:00 +01:00"]), "first\n");
    assert_eq!(consume(&["days", "-o", "s@1767355200", "-o", "e@10m ago"]), "second\n");
    assert_eq!(consume(&["days", "--since", "-10m", "--isolation-level", "read_uncommitted"]), "now\n");

    let topics = consume(&["--topic", "days", "--topic", "shared", "--from-beginning", "-f", "%t\n"]);
    assert_eq!((topics.matches("days").count(), topics.matches("shared").count()), (3, RECORDS));
    let partitions = consume(&["shared", "-p", "0,2", "-f", "%p"]);
    assert_eq!(["0", "1", "2", "3"].map(|it| partitions.matches(it).count()), [1000, 0, 1000, 0]);
    assert_eq!(consume(&["--regex", "d.ys", "-n", "1", "--property", "print.key=true"]), "null\tfirst\n");
    fails(&broker.run(&["consume", "-e", "--include", "day"], b""), 1, "no topic matches `day`");
    fails(&broker.run(&["consume", "days", "-e", "--since", "10"], b""), 2, "10 has no unit");
    let reversed = ["consume", "days", "-o", "s@1767355200001", "-o", "e@1767355200000"];
    fails(&broker.run(&reversed, b""), 2, "later than the stop time");
}

fn a_member_without_partitions_prints_a_notice(broker: &Server) {
    broker.stdout_of(&["produce", "single"], "a\n");
    // Members are served in the order of their IDs, which start with the client ID.
    let mut owner = broker.spawn_command(&["consume", "single", "-g", "full", "-X", "client.id=a"]);
    let mut output = owner.stdout.take().unwrap();
    output.read_exact(&mut [0; 2]).unwrap();
    let second = broker.run(&["consume", "single", "-g", "full", "-X", "client.id=b", "-e"], b"");
    assert_eq!(stop(owner, Signal::TERM), Some(0));
    fails(&second, 0, "other members of group full have all the partitions");
}

fn a_recreated_topic_is_read_from_its_start(broker: &Server) {
    broker.stdout_of(&["topic", "create", "again", "--partitions", "2"], "");
    broker.stdout_of(&["produce", "again"], "old\n");
    let mut process = broker.spawn_command(&["consume", "again", "-n", "2"]);
    process.stdout.as_mut().unwrap().read_exact(&mut [0; 4]).unwrap();
    kill_process(Pid::from_child(&process), Signal::STOP).unwrap();
    broker.stdout_of(&["topic", "delete", "again", "--yes"], "");
    broker.stdout_of(&["produce", "again"], "new\n");
    kill_process(Pid::from_child(&process), Signal::CONT).unwrap();
    let output = process.wait_with_output().unwrap();
    assert_eq!((output.status.code(), &output.stdout[..]), (Some(0), &b"new\n"[..]), "{output:?}");
    assert!(String::from_utf8(output.stderr).unwrap().contains("topic again was deleted and created again"));
}

fn number(payload: &str) -> usize {
    payload.parse().unwrap()
}

/// Returns the sum of a group's committed offsets.
fn committed(client: &mut Client, group: &str) -> usize {
    let offsets = client.retry(|client| client.committed(group)).unwrap();
    offsets.values().flat_map(|partitions| partitions.values()).sum::<i64>() as usize
}

fn stop(mut process: Child, signal: Signal) -> Option<i32> {
    kill_process(Pid::from_child(&process), signal).unwrap();
    process.wait().unwrap().code()
}

/// Node.js gives its children sockets in place of pipes.
#[test]
fn records_that_a_socket_still_holds_are_not_committed() {
    let it = Operator::start("consume-socket", &[]);
    it.broker.stdout_of(&["produce", "t"], "a\nb\n");
    for is_read in [false, true] {
        let (mut reader, writer) = UnixStream::pair().unwrap();
        let mut child = command(binary())
            .args(["consume", "t", "-g", "g", "-e", "--bootstrap", &it.broker.bootstrap()])
            .stdout(OwnedFd::from(writer))
            .spawn()
            .unwrap();
        let mut output = vec![0; if is_read { 4 } else { 1 }];
        reader.read_exact(&mut output).unwrap();
        assert!(b"a\nb\n".starts_with(&output));
        drop(reader);
        assert!(child.wait().unwrap().success());
    }
    assert_eq!(it.ok("consume t -g g -e"), "");
}

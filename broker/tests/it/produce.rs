//! `millstream produce`: how records are spread, and what it reports when it stops early.

use std::fs;
use std::io::Write;
use std::ops::Range;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use test_broker::commands::fails;
use test_broker::server::Server;
use test_support::polling::wait_until;

#[test]
fn produce_spreads_records_and_accounts_for_every_line() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let settings = ["--set", authorizer, "--set", "allow.everyone.if.no.acl.found=true", "--shards", "1"];
    let broker = Server::start("produce", &settings);
    a_user_who_may_only_write_is_denied_nothing(&broker);
    keyless_records_are_spread_evenly(&broker);
    a_bad_line_stops_after_the_lines_before_it(&broker);
    a_rejected_record_stops_at_its_line(&broker);
    an_interrupt_reports_where_to_resume(&broker);
    topics_are_copied_to_any_partition_count(&broker);

    for unreadable in ["/nonexistent/lines.txt", "/"] {
        fails(&broker.run(&["produce", "unwanted", "--file", unreadable], b""), 1, "cannot read /");
    }
    assert!(!broker.stdout_of(&["topic", "list"], "").contains("unwanted"));

    let spelled = ["produce", "--topic", "spelled", "--file", "-", "-H", "a:b", "--batch-bytes", "16KiB"];
    let properties = ["--property", "parse.key=true", "--property", "key.separator=,"];
    broker.stdout_of(&[&spelled[..], &properties].concat(), "k,v\n");
    assert_eq!(broker.stdout_of(&["consume", "spelled", "-e", "-f", "%k %s %h"], ""), "k v a=b");
}

#[test]
fn blank_lines_are_skipped_when_keys_are_parsed() {
    let broker = Server::start("produce-blank", &["--shards", "1"]);
    for (topic, flag, value) in [("kafka", "--property", "parse.key=true"), ("kcat", "-K", "\t")] {
        let outcome = broker.run(&["produce", topic, flag, value], b"a\t1\n\n \r\n\t\nb\t2\n\n");
        assert_eq!((outcome.code, outcome.err.as_str()), (0, ""));
        assert_eq!(broker.stdout_of(&["consume", topic, "-e", "-f", "%k=%s,"], ""), "a=1,=,b=2,");
    }
}

#[test]
fn produce_refuses_input_that_would_not_arrive_as_meant() {
    let broker = Server::start("produce-surprises", &["--shards", "1"]);
    create(&broker, "seconds", "1", &["--config", "retention.ms=-1"]);
    let old = r#"{"payload":"v","ts":1500000000000}"#;
    for (line, input, code, flag, stored) in [
        ("kcat -K :", "b 2", 1, "--allow-keyless", "(-1)b 2"),
        ("nulls -K : -Z", "b", 1, "--allow-keyless", "(-1)b"),
        ("kafka --property parse.key=true", "b 2", 1, "--allow-keyless", "(-1)b 2"),
        ("week --json", old, 1, "--allow-old-timestamps", "(-1)v"),
        ("seconds --json", r#"{"payload":"v","ts":1798279200}"#, 1, "--allow-old-timestamps", "(-1)v"),
        ("table --json", r#"{"key":"a"}"#, 1, "--null", "(1)NULL"),
        ("headers -H url:a?b=c", "v", 2, "--allow-header-colons", "(-1)v"),
    ] {
        let produce = Vec::from_iter(["produce"].into_iter().chain(line.split(' ')));
        fails(&broker.run(&produce, input.as_bytes()), code, flag);
        let meant = broker.run(&[&produce[..], &[flag]].concat(), input.as_bytes());
        assert_eq!((meant.code, meant.err.as_str()), (0, ""), "{line}");
        assert_eq!(
            broker.stdout_of(&["consume", produce[1], "-e", "-Z", "-f", "(%K)%s"], ""),
            stored,
            "{line}"
        );
    }
    fails(&broker.run(&["produce", "kcat", "-X", "transactional.id=t"], b"v"), 2, "no transactions");
    fails(&broker.run(&["produce", "kcat", "-X", "partitioner=consistent"], b"v"), 2, "--partitioner");

    for (line, input) in [
        ("seconds --json", old),
        ("table --json", r#"{"key":"a","payload":null}"#),
        ("table --json", r#"{"key":"a","offset":7}"#),
        ("kcat -K : -k other", "b 2"),
        ("kafka --property parse.key=true --property ignore.error=true", "b 2"),
    ] {
        let sure =
            broker.run(&Vec::from_iter(["produce"].into_iter().chain(line.split(' '))), input.as_bytes());
        assert_eq!((sure.code, sure.err.as_str()), (0, ""), "{line}");
    }
}

#[test]
fn an_interrupt_ends_the_wait_for_a_quota() {
    let broker = Server::start("produce-quota", &["--shards", "1"]);
    broker.stdout_of(&["quota", "set", "--client-defaults", "producer_byte_rate=100"], "");
    let file = broker.directory().join("lines.txt");
    fs::write(&file, format!("{}\n", "1".repeat(999)).repeat(1000)).unwrap();
    create(&broker, "slow", "1", &[]);
    let process = broker.spawn_command(&["produce", "slow", "--file", file.to_str().unwrap()]);
    wait_until(Duration::from_secs(60), "a batch arrives", || !counts(&broker, "slow").is_empty());
    kill_process(Pid::from_child(&process), Signal::INT).unwrap();
    let output = process.wait_with_output().unwrap();
    let (report, written) = (String::from_utf8(output.stderr).unwrap(), counts(&broker, "slow")[0]);
    assert!(
        report.contains(&format!("{written} records were acknowledged; resume at line {} ", written + 1)),
        "{report}"
    );
    assert_eq!(output.status.code(), Some(130));
}

#[test]
fn a_file_can_be_one_record() {
    let broker = Server::start("produce-choices", &["--shards", "1"]);
    let files = [("text", "\u{feff}a\r\n\nb\n"), ("empty", "")].map(|(name, text)| {
        fs::write(broker.directory().join(name), text).unwrap();
        broker.directory().join(name).to_str().unwrap().to_owned()
    });
    broker.stdout_of(&["produce", "files", "--whole-file", "--file", &files[0], "--file", &files[1]], "");
    assert_eq!(broker.stdout_of(&["consume", "files", "-e", "-f", "%S[%s]"], ""), "9[\u{feff}a\r\n\nb\n]0[]");
}

fn a_user_who_may_only_write_is_denied_nothing(broker: &Server) {
    create(broker, "inbox", "1", &[]);
    broker.stdout_of(
        &["acl", "add", "--allow-principal", "User:ANONYMOUS", "--producer", "--topic", "inbox"],
        "",
    );
    broker.stdout_of(&["produce", "inbox"], &lines(0..3));
    // The log is written in the background, so a later denial shows that it is complete.
    fails(&broker.run(&["consume", "inbox", "-e"], b""), 1, "TOPIC_AUTHORIZATION_FAILED");
    wait_until(Duration::from_secs(60), "the denial", || broker.output().contains("Denied operation = READ"));
    assert!(!broker.output().contains("DESCRIBE_CONFIGS"), "{}", broker.output());
}

fn keyless_records_are_spread_evenly(broker: &Server) {
    create(broker, "even", "6", &[]);
    broker.stdout_of(&["produce", "even"], &lines(0..6));
    assert_eq!(counts(broker, "even"), [1; 6]);
    let file = broker.directory().join("lines.txt");
    fs::write(&file, format!("{}\n", "x".repeat(999)).repeat(2400)).unwrap();
    broker.stdout_of(&["produce", "even", "--file", file.to_str().unwrap()], "");
    assert_eq!(counts(broker, "even"), [401; 6]);
    broker.stdout_of(&["produce", "even", "--batch-bytes", "2KiB"], &lines(0..3000));
    assert_eq!(counts(broker, "even"), [901; 6]);
}

fn a_bad_line_stops_after_the_lines_before_it(broker: &Server) {
    create(broker, "json", "3", &[]);
    let json =
        |numbers: Range<u32>| -> String { numbers.map(|it| format!("{{\"payload\":\"{it}\"}}\n")).collect() };
    let input = format!("\n{}{{\"payload\":\n{}", json(0..500), json(500..510));
    let stopped = broker.run(&["produce", "json", "--json"], input.as_bytes());
    fails(&stopped, 1, "500 records were acknowledged; resume at line 502 of standard input");
    assert_eq!(numbers(broker, "json"), Vec::from_iter(0..500));
    broker.stdout_of(&["produce", "json", "--json", "--from-line", "503"], &input);
    assert_eq!(numbers(broker, "json"), Vec::from_iter(0..510));
}

fn a_rejected_record_stops_at_its_line(broker: &Server) {
    create(broker, "small", "3", &["--config", "max.message.bytes=1000"]);
    let input = format!("{}{}\n{}", lines(0..500), "9".repeat(2000), lines(500..510));
    let stopped = broker.run(&["produce", "small"], input.as_bytes());
    fails(&stopped, 1, "MESSAGE_TOO_LARGE");
    fails(&stopped, 1, "500 records were acknowledged; resume at line 501 ");
    assert_eq!(numbers(broker, "small"), Vec::from_iter(0..500));

    create(broker, "compacted", "3", &["--config", "cleanup.policy=compact"]);
    let stopped =
        broker.run(&["produce", "compacted", "-K", ":", "--allow-keyless"], b"a:0\nb:1\nc:2\n3\nd:4\ne:5\n");
    fails(&stopped, 1, "3 records were acknowledged; resume at line 4 ");
    assert_eq!(numbers(broker, "compacted"), [0, 1, 2]);
}

fn an_interrupt_reports_where_to_resume(broker: &Server) {
    create(broker, "interrupted", "2", &[]);
    let mut process = broker.spawn_command(&["produce", "interrupted"]);
    let mut input = process.stdin.take().unwrap();
    input.write_all(b"0\n1\n2\nincomplete").unwrap();
    wait_until(Duration::from_secs(60), "the lines arrive", || numbers(broker, "interrupted").len() == 3);
    kill_process(Pid::from_child(&process), Signal::INT).unwrap();
    let output = process.wait_with_output().unwrap();
    let report = String::from_utf8(output.stderr).unwrap();
    assert!(report.contains("3 records were acknowledged; resume at line 4 "), "{report}");
    assert_eq!((output.status.code(), numbers(broker, "interrupted")), (Some(130), vec![0, 1, 2]));
}

fn topics_are_copied_to_any_partition_count(broker: &Server) {
    create(broker, "source", "4", &[]);
    broker.stdout_of(&["produce", "source", "-p", "3"], &lines(0..6));
    let records = broker.stdout_of(&["consume", "source", "-e", "-J"], "");
    broker.stdout_of(&["produce", "single", "--json"], &records);
    assert_eq!(broker.stdout_of(&["consume", "single", "-e"], ""), lines(0..6));
    create(broker, "fewer", "2", &[]);
    fails(&broker.run(&["produce", "fewer", "--json"], records.as_bytes()), 1, "--ignore-partitions");
    broker.stdout_of(&["produce", "fewer", "--json", "--ignore-partitions"], &records);
    assert_eq!(counts(broker, "fewer"), [3, 3]);
}

fn create(broker: &Server, topic: &str, partitions: &str, options: &[&str]) {
    broker.stdout_of(&[&["topic", "create", topic, "--partitions", partitions], options].concat(), "");
}

fn lines(numbers: Range<u32>) -> String {
    numbers.map(|number| format!("{number}\n")).collect()
}

/// Returns the payloads of a topic, sorted.
fn numbers(broker: &Server, topic: &str) -> Vec<u32> {
    let payloads = broker.stdout_of(&["consume", topic, "-e"], "");
    let mut numbers: Vec<u32> = payloads.lines().map(|line| line.parse().unwrap()).collect();
    numbers.sort_unstable();
    numbers
}

/// Returns the number of records in each partition that has any.
fn counts(broker: &Server, topic: &str) -> Vec<usize> {
    let mut partitions = broker.stdout_of(&["consume", topic, "-e", "-f", "%p"], "").into_bytes();
    partitions.sort_unstable();
    partitions.chunk_by(u8::eq).map(<[u8]>::len).collect()
}

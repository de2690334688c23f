//! `millstream check-data-dir` on a directory of Apache Kafka 3.9.1, which has these configs:
//!
//! | Resource | Configs |
//! |--|--|
//! | `plain` | `retention.ms=-1`, and one record |
//! | `clicks`, `views` | `message.timestamp.difference.max.ms=60000` |
//! | `prepared` | The same, and both of its successors |
//! | `small` | `segment.bytes=16384` |
//! | `legacy` | `message.format.version=3.0`, `message.downconversion.enable=false` |
//! | Broker 1 | `log.retention.ms=-1`, and the three that the first test expects |

use std::fs;

use test_broker::commands::{binary, offline};
use test_broker::server::Server;
use test_support::test_dir::TestDir;

use super::extract_as;

const FIXTURE: &str = "kafka-3.9-configs";
const CLIENT_AUTH: &str = "listener.name.plaintext.ssl.client.auth=required";

/// Asserts the start and a further part of each note.
#[track_caller]
fn assert_notes(directory: &TestDir, flags: &[&str], expected: &[(&str, &str)]) {
    let checked = offline(&[&["check-data-dir"], flags].concat(), &directory.data());
    let notes: Vec<_> = checked.out.lines().filter_map(|line| line.strip_prefix("note: ")).collect();
    assert_eq!((checked.code, notes.len()), (0, expected.len()), "{checked:?}");
    for (note, (start, part)) in notes.iter().zip(expected) {
        assert!(note.starts_with(start) && note.contains(part), "{note}");
    }
}

#[test]
fn configs_and_defaults_that_behave_differently_are_named() {
    let expected = [
        ("topic legacy:", "`message.downconversion.enable` was removed"),
        ("topic legacy:", "`message.format.version` was removed"),
        (
            "topic clicks, views:",
            "`message.timestamp.before.max.ms=60000 message.timestamp.after.max.ms=60000`",
        ),
        ("topic small:", "`segment.bytes=1048576`"),
        ("broker 1:", "`listener.name.plaintext.ssl.client.auth` is not applied"),
        ("broker 1:", "`log.segment.bytes=1048576`"),
        ("broker 1:", "`num.io.threads` has no effect"),
        ("metadata.version", "KIP-896"),
        ("a default", "`log.message.timestamp.after.max.ms=9223372036854775807`"),
        ("a default", "`group.coordinator.rebalance.protocols=classic`"),
        ("a default", "`group.consumer.migration.policy=disabled`"),
    ];
    let directory = extract_as(FIXTURE, "kafka-3-notes");
    assert_notes(&directory, &[], &expected);

    // With this limit, the old default of its successor would not keep the old behavior.
    let file = directory.join("server.properties").display().to_string();
    let limits = "log.message.timestamp.difference.max.ms=5\nlog.message.timestamp.before.max.ms=9";
    fs::write(&file, format!("{limits}\n{CLIENT_AUTH}")).unwrap();
    let limit = ("the configuration file:", "set `log.message.timestamp.after.max.ms=5`");
    let expected = [&expected[..7], &[limit, expected[7]], &expected[9..]].concat();
    assert_notes(&directory, &["--config", &file], &expected);

    fs::write(&file, limits).unwrap();
    let checked = offline(&["check-data-dir", "--config", &file], &directory.data());
    assert!(checked.code == 1 && checked.out.contains(&format!("problem: `{CLIENT_AUTH}`")), "{checked:?}");
}

#[test]
fn following_the_notes_clears_them() {
    let directory = extract_as(FIXTURE, "kafka-3-remedies");
    let file = directory.join("server.properties").display().to_string();
    let settings = format!(
        "log.dirs={}\nlisteners=PLAINTEXT://127.0.0.1:0\nhttp_listen=127.0.0.1:0\ncores=1\npinning=off\n\
         group.coordinator.rebalance.protocols=classic\ngroup.consumer.migration.policy=disabled",
        directory.data().display()
    );
    fs::write(&file, settings).unwrap();
    let mut broker = Server::new(&directory, [binary(), "start", &file]);
    broker.start_again();
    assert_eq!(broker.stdout_of(&["consume", "plain", "-e"], ""), "hello\n");
    for command in [
        "config unset topic legacy message.format.version message.downconversion.enable",
        "config set topic clicks message.timestamp.before.max.ms=60000 message.timestamp.after.max.ms=60000",
        "config unset topic views message.timestamp.difference.max.ms",
        "config set topic small segment.bytes=1048576",
        "config unset broker 1 listener.name.plaintext.ssl.client.auth num.io.threads log.segment.bytes",
        "config set broker all log.message.timestamp.after.max.ms=9223372036854775807",
    ] {
        broker.stdout_of(&command.split(' ').collect::<Vec<_>>(), "");
    }
    assert!(broker.stop().success());
    assert_notes(&directory, &["--config", &file], &[("metadata.version", "KIP-896")]);
}

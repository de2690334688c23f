//! `millstream recover` on two data directories whose newest records are only in commit logs.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use protocol::records::batch::batches;
use storage::commit_log::MARKER;
use test_broker::commands::binary;
use test_support::prerequisites::skip;
use test_support::test_dir::TestDir;

use super::contents::{SMALL, SMALL_PARTITIONS};
use super::{check_served, extract_as, settings};

const BOTH: &[&str] = &["recover", "--data-dir", "data/a", "--data-dir", "data/b"];

/// The power loss fixture, with the markers that this version would have left.
fn after_power_loss(name: &str) -> TestDir {
    let directory = extract_as("format-1-power-loss", name);
    for dir in ["a", "b"] {
        fs::create_dir(directory.data().join(dir).join(MARKER)).expect("a new directory");
    }
    directory
}

/// Runs a command, checks its exit code, and returns standard output followed by standard error.
fn run(directory: &TestDir, arguments: &[&str], code: i32) -> String {
    let mut command = Command::new(binary());
    let done = command.args(arguments).current_dir(directory.path()).output().expect("the binary runs");
    let output = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    assert_eq!(done.status.code(), Some(code), "{output}");
    output
}

/// Everything below a directory.
fn paths(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().map(|entry| entry.expect("an entry").path());
    entries.flat_map(|path| paths(&path).into_iter().chain([path])).collect()
}

fn count(directory: &TestDir, dir: &str, prefix: &str) -> usize {
    let has_prefix =
        |path: &&PathBuf| path.file_name().is_some_and(|it| it.to_string_lossy().starts_with(prefix));
    paths(&directory.data().join(dir)).iter().filter(has_prefix).count()
}

/// Whether a data directory has commit logs, and whether it has the marker.
fn left(directory: &TestDir, dir: &str) -> (bool, bool) {
    (count(directory, dir, "millstream-commit-") > 0, count(directory, dir, MARKER) > 0)
}

/// A partition of `small` in directory `b`, which lacks the metadata log, whose segment is incomplete.
fn small_in_b(directory: &TestDir) -> String {
    let is_incomplete = |name: &String| {
        let segment = fs::read(directory.data().join(format!("b/{name}/00000000000000000000.log")));
        segment.is_ok_and(|it| (1..SMALL as usize).contains(&batches(&it).map_while(Result::ok).count()))
    };
    (0..SMALL_PARTITIONS).map(|index| format!("small-{index}")).find(is_incomplete).expect("there is one")
}

#[test]
#[ignore = "slow"]
fn segments_are_complete_afterwards_and_the_shutdown_stays_unclean() {
    let directory = after_power_loss("recover-whole");
    let tools: [&[&str]; 3] = [
        &["check-data-dir", "data/a", "data/b"],
        &["log", "verify", "data/a", "data/b"],
        &["log", "dump", "data/a/table-0/00000000000000000000.log"],
    ];
    let warnings = || tools.map(|tool| run(&directory, tool, 0).contains("may be only in its commit logs"));
    assert_eq!(warnings(), [true; 3]);
    let commit_logs =
        paths(&directory.data()).into_iter().filter(|it| it.to_string_lossy().contains("-commit-"));
    let commit_logs: Vec<_> = commit_logs.map(|path| (fs::read(&path).expect("a file"), path)).collect();

    let missing = || {
        let dumped = run(&directory, &["log", "dump", "--print-data-log", "data"], 0);
        i64::from(SMALL_PARTITIONS) * SMALL - dumped.matches("payload: small ").count() as i64
    };
    let (before, output) = (missing(), run(&directory, BOTH, 0));
    assert_eq!((before > 0, missing()), (true, 0));
    assert!(output.contains(&format!("records added to their segments: {before}\n")), "{output}");
    assert_eq!([left(&directory, "a"), left(&directory, "b")], [(false, false); 2]);
    assert_eq!(
        (count(&directory, "", ".kafka_cleanshutdown"), count(&directory, "", ".millstream_unsynced")),
        (0, 0)
    );
    assert_eq!(warnings(), [false; 3]);
    assert_eq!(run(&directory, BOTH, 0), "data/a: nothing to recover\ndata/b: nothing to recover\n");

    // As if `recover` had been killed before it removed the commit logs.
    for (bytes, path) in commit_logs {
        fs::write(path, bytes).expect("a file of our own");
    }
    fs::write(directory.join("broker.toml"), settings(&directory)).expect("a file of our own");
    let output = run(&directory, &["recover", "--config", "broker.toml"], 0);
    assert!(output.contains("records added to their segments: 0\n"), "{output}");
    assert_eq!([left(&directory, "a"), left(&directory, "b")], [(false, false); 2]);
    check_served(&directory);
}

#[test]
#[ignore = "slow"]
fn a_corrupt_partition_is_named_and_keeps_the_commit_logs_of_its_directory() {
    let directory = after_power_loss("recover-corrupt");
    let name = small_in_b(&directory);
    let segment = directory.data().join(format!("b/{name}/00000000000000000000.log"));
    let intact = fs::read(&segment).expect("a segment");
    let mut corrupt = intact.clone();
    corrupt[70] ^= 1;
    fs::write(&segment, corrupt).expect("a file of our own");
    let output = run(&directory, BOTH, 1);
    assert!(output.contains(&format!("failed to replay data/b/{name}: ")), "{output}");
    assert_eq!([left(&directory, "a"), left(&directory, "b")], [(false, false), (true, true)]);
    fs::write(&segment, intact).expect("a file of our own");
    // Without the metadata log.
    run(&directory, &["recover", "--data-dir", "data/b"], 0);
    assert_eq!(left(&directory, "b"), (false, false));
    check_served(&directory);
}

#[test]
fn a_corrupt_commit_log_of_an_earlier_version_needs_a_salvage() {
    let directory = extract_as("commit-log-2-killed", "recover-earlier-version");
    // As after an upgrade and a rollback.
    for dir in paths(&directory.data())
        .into_iter()
        .filter(|it| it.is_dir() && it.to_string_lossy().contains("small-"))
    {
        fs::write(dir.join("millstream-lease-0badcafe-1"), "").expect("a file of our own");
    }
    for path in paths(&directory.data()).into_iter().filter(|it| it.to_string_lossy().contains("-commit-")) {
        let mut bytes = fs::read(&path).expect("a file");
        bytes[..8192].fill(0);
        fs::write(path, bytes).expect("a file of our own");
    }
    assert!(run(&directory, BOTH, 1).contains("would be lost: data/b/small-"));
    assert!(left(&directory, "b").0);
    assert!(run(&directory, &[BOTH, &["--salvage"]].concat(), 0).contains("given up: data/b/small-"));
    assert_eq!([left(&directory, "a"), left(&directory, "b")], [(false, false); 2]);
}

#[test]
#[ignore = "slow"]
fn a_log_in_another_data_directory_is_replayed_only_if_that_is_named() {
    let directory = after_power_loss("recover-moved");
    let name = small_in_b(&directory);
    fs::rename(directory.data().join("b").join(&name), directory.data().join("a").join(&name)).expect("ours");
    let output = run(&directory, &["recover", "--data-dir", "data/b"], 1);
    assert!(output.contains("in none of the given data directories"), "{output}");
    assert_eq!(left(&directory, "b"), (true, true));
    run(&directory, BOTH, 0);
    assert!(!directory.data().join("b").join(&name).exists());
    check_served(&directory);
}

#[test]
fn a_directory_that_is_no_data_directory_fails_but_does_not_hold_up_the_others() {
    let directory = after_power_loss("recover-unmounted");
    let output = run(&directory, &["recover", "--data-dir", "data/a,data/b,data/c"], 1);
    assert!(output.contains("data/c is not a usable data directory"), "{output}");
    assert_eq!([left(&directory, "a"), left(&directory, "b")], [(false, false); 2]);
}

#[test]
fn root_creates_files_as_the_user_of_the_broker() {
    const USER: u32 = 65532;
    let directory = after_power_loss("recover-owner");
    let before = paths(&directory.data());
    if before.iter().any(|path| chown(path, Some(USER), Some(USER)).is_err()) {
        return skip("only root can give files away");
    }
    fs::set_permissions(directory.data(), fs::Permissions::from_mode(0o755)).expect("our own directory");
    run(&directory, BOTH, 0);
    let after = paths(&directory.data());
    assert!(after.iter().any(|path| !before.contains(path)));
    for path in after {
        let metadata = fs::metadata(&path).expect("it is there");
        assert_eq!((metadata.uid(), metadata.gid()), (USER, USER), "{}", path.display());
    }
}

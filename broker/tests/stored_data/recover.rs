//! `millstream recover` on two data directories whose newest records are only in commit logs.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use protocol::records::batch::batches;
use storage::commit_log::MARKER;

use crate::started::Folder;
use crate::written::{SMALL, SMALL_PARTITIONS};
use crate::{check_served, settings, unpacked_as};

const BOTH: &[&str] = &["recover", "--data-dir", "data/a", "--data-dir", "data/b"];

/// The power loss fixture, with the markers that this version would have left.
fn after_power_cut(name: &str) -> Folder {
    let folder = unpacked_as("format-1-power-cut", name);
    for dir in ["a", "b"] {
        fs::create_dir(folder.data().join(dir).join(MARKER)).expect("a new directory");
    }
    folder
}

/// Runs a command, checks its exit code, and returns standard output followed by standard error.
fn run(folder: &Folder, arguments: &[&str], code: i32) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
    let done = command.args(arguments).current_dir(folder.path("")).output().expect("the binary runs");
    let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    assert_eq!(done.status.code(), Some(code), "{said}");
    said
}

/// Everything below a directory.
fn paths(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().map(|entry| entry.expect("an entry").path());
    entries.flat_map(|path| paths(&path).into_iter().chain([path])).collect()
}

fn count(folder: &Folder, dir: &str, prefix: &str) -> usize {
    let has_prefix =
        |path: &&PathBuf| path.file_name().is_some_and(|it| it.to_string_lossy().starts_with(prefix));
    paths(&folder.data().join(dir)).iter().filter(has_prefix).count()
}

/// Whether a data directory has commit logs, and whether it has the marker.
fn left(folder: &Folder, dir: &str) -> (bool, bool) {
    (count(folder, dir, "millstream-commit-") > 0, count(folder, dir, MARKER) > 0)
}

/// A partition of `small` in directory `b`, which lacks the metadata log, whose segment is incomplete.
fn small_in_b(folder: &Folder) -> String {
    let is_incomplete = |name: &String| {
        let segment = fs::read(folder.data().join(format!("b/{name}/00000000000000000000.log")));
        segment.is_ok_and(|it| (1..SMALL as usize).contains(&batches(&it).map_while(Result::ok).count()))
    };
    (0..SMALL_PARTITIONS).map(|index| format!("small-{index}")).find(is_incomplete).expect("there is one")
}

#[test]
fn segments_are_complete_afterwards_and_the_shutdown_stays_unclean() {
    let folder = after_power_cut("recover-whole");
    let tools: [&[&str]; 3] = [
        &["check-data-dir", "data/a", "data/b"],
        &["log", "verify", "data/a", "data/b"],
        &["log", "dump", "data/a/table-0/00000000000000000000.log"],
    ];
    let notes = || tools.map(|tool| run(&folder, tool, 0).contains("may be only in its commit logs"));
    assert_eq!(notes(), [true; 3]);
    let commit_logs =
        paths(&folder.data()).into_iter().filter(|it| it.to_string_lossy().contains("-commit-"));
    let commit_logs: Vec<_> = commit_logs.map(|path| (fs::read(&path).expect("a file"), path)).collect();

    let missing = || {
        let dumped = run(&folder, &["log", "dump", "--print-data-log", "data"], 0);
        i64::from(SMALL_PARTITIONS) * SMALL - dumped.matches("payload: small ").count() as i64
    };
    let (before, said) = (missing(), run(&folder, BOTH, 0));
    assert_eq!((before > 0, missing()), (true, 0));
    assert!(said.contains(&format!("records added to their segments: {before}\n")), "{said}");
    assert_eq!([left(&folder, "a"), left(&folder, "b")], [(false, false); 2]);
    assert_eq!(
        (count(&folder, "", ".kafka_cleanshutdown"), count(&folder, "", ".millstream_unsynced")),
        (0, 0)
    );
    assert_eq!(notes(), [false; 3]);
    assert_eq!(run(&folder, BOTH, 0), "data/a: nothing to recover\ndata/b: nothing to recover\n");

    // As if `recover` had been killed before it removed the commit logs.
    for (bytes, path) in commit_logs {
        fs::write(path, bytes).expect("a file of our own");
    }
    fs::write(folder.path("broker.toml"), settings(&folder)).expect("a file of our own");
    let said = run(&folder, &["recover", "--config", "broker.toml"], 0);
    assert!(said.contains("records added to their segments: 0\n"), "{said}");
    assert_eq!([left(&folder, "a"), left(&folder, "b")], [(false, false); 2]);
    check_served(&folder);
}

#[test]
fn a_damaged_partition_is_named_and_keeps_the_commit_logs_of_its_directory() {
    let folder = after_power_cut("recover-damaged");
    let name = small_in_b(&folder);
    let segment = folder.data().join(format!("b/{name}/00000000000000000000.log"));
    let whole = fs::read(&segment).expect("a segment");
    let mut damaged = whole.clone();
    damaged[70] ^= 1;
    fs::write(&segment, damaged).expect("a file of our own");
    let said = run(&folder, BOTH, 1);
    assert!(said.contains(&format!("failed to replay data/b/{name}: ")), "{said}");
    assert_eq!([left(&folder, "a"), left(&folder, "b")], [(false, false), (true, true)]);
    fs::write(&segment, whole).expect("a file of our own");
    // Without the metadata log.
    run(&folder, &["recover", "--data-dir", "data/b"], 0);
    assert_eq!(left(&folder, "b"), (false, false));
    check_served(&folder);
}

#[test]
fn a_log_in_another_data_directory_is_replayed_only_if_that_is_named() {
    let folder = after_power_cut("recover-moved");
    let name = small_in_b(&folder);
    fs::rename(folder.data().join("b").join(&name), folder.data().join("a").join(&name)).expect("ours");
    let said = run(&folder, &["recover", "--data-dir", "data/b"], 1);
    assert!(said.contains("in none of the given data directories"), "{said}");
    assert_eq!(left(&folder, "b"), (true, true));
    run(&folder, BOTH, 0);
    assert!(!folder.data().join("b").join(&name).exists());
    check_served(&folder);
}

#[test]
fn a_directory_that_is_no_data_directory_fails_but_does_not_hold_up_the_others() {
    let folder = after_power_cut("recover-unmounted");
    let said = run(&folder, &["recover", "--data-dir", "data/a,data/b,data/c"], 1);
    assert!(said.contains("data/c is not a usable data directory"), "{said}");
    assert_eq!([left(&folder, "a"), left(&folder, "b")], [(false, false); 2]);
}

#[test]
fn root_creates_files_as_the_user_of_the_broker() {
    const USER: u32 = 65532;
    let folder = after_power_cut("recover-owner");
    let before = paths(&folder.data());
    if before.iter().any(|path| chown(path, Some(USER), Some(USER)).is_err()) {
        return println!("skipped: only root can give files away");
    }
    fs::set_permissions(folder.data(), fs::Permissions::from_mode(0o755)).expect("our own directory");
    run(&folder, BOTH, 0);
    let after = paths(&folder.data());
    assert!(after.iter().any(|path| !before.contains(path)));
    for path in after {
        let facts = fs::metadata(&path).expect("it is there");
        assert_eq!((facts.uid(), facts.gid()), (USER, USER), "{}", path.display());
    }
}

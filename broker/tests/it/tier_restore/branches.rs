//! Backups that have several branches.

use storage::format::{META_PROPERTIES, METADATA_LOG};

use super::*;

/// Waits until a dry run refuses, with branches that satisfy `is_expected`, and returns their lines.
fn await_branches(node: &Node, is_expected: impl Fn(&[String]) -> bool) -> Vec<String> {
    let mut lines = Vec::new();
    wait_until(TIMEOUT, "the restore lists the branches", || {
        let outcome = node.tier("restore --dry-run");
        lines =
            outcome.out.lines().filter(|it| it.starts_with("  _millstream/")).map(str::to_owned).collect();
        outcome.code == 1 && outcome.err.contains("--backup") && lines.len() > 1 && is_expected(&lines)
    });
    lines
}

#[test]
#[ignore = "slow"]
fn a_test_of_a_disk_backup_revives_no_revoked_acl() {
    const ACL: &str = "--allow-principal User:former --operation read --topic orders";
    let bucket = TestDir::new("bucket");
    let [real, trial, new] = [(); 3].map(|()| Node::new(1, &bucket, AUTHORIZER));
    let mut real = real.started();
    real.ok(&format!("topic create orders {TIERED}"));
    real.ok(&format!("acl add {ACL}"));
    new.await_plan(&["1 ACL", "review the users and ACLs"]);
    real.server.while_frozen(|| {
        ["a", "b"].iter().for_each(|dir| copy_dir(&real.path(dir), &trial.path(dir)));
        let trial = trial.started();
        trial.ok("topic create of-the-trial");
        new.await_plan(&["2 topics"]);
    });
    real.ok(&format!("acl remove {ACL} --yes"));
    let is_revoked =
        |lines: &[String]| lines[0].ends_with("User:former") && !lines[1].contains("User:former");
    await_branches(&new, is_revoked);
    assert_eq!(real.verify("").0, json!(["restore"]));
    real.server.kill();

    let lines = await_branches(&new, is_revoked);
    assert_eq!(new.tier("restore --yes --force --backup previous").code, 1);
    let key = lines[1].split_whitespace().next().unwrap();
    assert!(new.restore(&format!("--backup {key}")).contains("0 ACLs"));
    // Until the new cluster has a backup, the choice is open.
    await_branches(&new, is_revoked);
    let new = new.started();
    assert!(!new.ok("acl list").contains("former"));
    new.await_plan(&["1 topic,", "0 ACLs"]);
}

#[test]
#[ignore = "slow"]
fn the_offsets_from_before_a_lost_disk_can_be_restored() {
    let bucket = TestDir::new("bucket");
    let (mut old, new) = (Node::new(1, &bucket, "").started(), Node::new(1, &bucket, ""));
    old.ok(&format!("topic create orders {TIERED}"));
    old.produce("orders", "a b c");
    old.ok("group reset-offsets billing --topic orders:0 --to 1 --execute");
    new.await_plan(&["orders\t0\t0\t2\t", "1 committed offset"]);
    old.server.stop();
    for entry in ["a", "b"].iter().flat_map(|dir| fs::read_dir(old.path(dir)).unwrap()).map(Result::unwrap) {
        if ![METADATA_LOG, META_PROPERTIES].contains(&entry.file_name().to_str().unwrap()) {
            fs::remove_file(entry.path()).or_else(|_| fs::remove_dir_all(entry.path())).unwrap();
        }
    }
    old.server.start_again();
    await_branches(&new, |lines| lines[0].ends_with("1 record") && lines[1].ends_with("0 records"));
    old.server.kill();

    fails(&new.tier("restore --yes --backup latest --backup previous"), 2, "twice");
    let absent = format!("_millstream/backup/cluster/{:010}-{:020}", 9, 9);
    fails(&new.tier(&format!("restore --yes --backup {absent}")), 1, "there is no backup");
    assert!(new.tier("restore --dry-run --backup latest").out.contains("0 committed offsets"));
    new.restore("--backup previous");
    assert_eq!(new.started().ok("consume orders -g billing -n 1"), "b\n");
}

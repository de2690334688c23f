//! Commands that destroy something refuse doubtful input and state what they affect. Only some prompt.

use std::fs::File;
use std::io::{Read, Write};
use std::process::Stdio;

use client::time::{format_time, now_ms};
use rustix::fs::{Mode, OFlags};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use test_broker::commands::{binary, command, fails};
use test_broker::transactional_producer::TransactionalProducer;

use crate::admin_commands::Operator;

/// Returns the user's side of a new terminal, and the device for a command.
pub(crate) fn open_terminal() -> (File, File) {
    let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
    grantpt(&master).and_then(|()| unlockpt(&master)).unwrap();
    let (path, flags) = (ptsname(&master, Vec::new()).unwrap(), OFlags::NOCTTY | OFlags::CLOEXEC);
    (master.into(), rustix::fs::open(path, OFlags::RDWR | flags, Mode::empty()).unwrap().into())
}

/// Runs a command on a terminal on which `reply` is typed. Returns its exit code and standard error.
fn on_terminal(it: &Operator, line: &str, reply: &str) -> (i32, String) {
    let ((mut terminal, device), mut shown) = (open_terminal(), Vec::new());
    let mut process = command(binary())
        .args(line.split(' ').chain(["-b", &it.broker.bootstrap()]))
        .stdin(device.try_clone().unwrap())
        .stdout(Stdio::null())
        .stderr(device)
        .spawn()
        .unwrap();
    writeln!(terminal, "{reply}").unwrap();
    // This ends with an error when the command exits.
    let _ = terminal.read_to_end(&mut shown);
    (process.wait().unwrap().code().unwrap(), String::from_utf8(shown).unwrap())
}

#[test]
#[ignore = "slow"]
fn doubtful_times_change_nothing_and_others_are_spelled_out() {
    let mut it = Operator::start("destructive-times", &[]);
    it.fill("orders");
    it.ok("group reset-offsets billing -t orders --to 1 --execute");
    for (time, why) in [
        ("now-6M", "`6M` is not a duration"),
        ("-6mo", "not a duration"),
        ("now-1y", "not a duration"),
        ("20261222113859", "looks like a date"),
        ("202612221138", "looks like a date"),
        ("202612", "implausible"),
        ("2026", "implausible"),
        ("2612-01-01", "in the future"),
        (&format!("{}0", now_ms()), "in the future"),
    ] {
        fails(&it.run(&format!("topic delete-records orders --before-time {time} --yes")), 2, why);
        fails(&it.run(&format!("group reset-offsets billing --to @{time} --execute")), 2, why);
        fails(&it.run(&format!("group reset-offsets billing --to-datetime={time} --execute")), 2, why);
    }
    fails(&it.run("group reset-offsets billing --to 20261222 --execute"), 1, "looks like a date");
    fails(&it.run("token expire any --period 3600 --yes"), 2, "write 3600s or 3600ms");
    assert_eq!((it.starts("orders"), it.committed("billing")), ([0, 0], vec![(0, 1), (1, 1)]));

    let seconds = now_ms() / 1_000 - 15 * 60;
    let date = format_time(seconds * 1_000);
    let reset = it.run(&format!("group reset-offsets billing --to @{seconds} --execute"));
    fails(
        &reset,
        0,
        &format!("resetting group billing to {date} skips up to 4 records and repeats no records"),
    );
    let deleted = it.run(&format!("topic delete-records orders --before-time {seconds} --yes"));
    fails(&deleted, 0, &format!("deleting up to 6 records of orders from before {date}"));
    assert_eq!((it.starts("orders"), it.committed("billing")), ([3, 3], vec![(0, 3), (1, 3)]));
    fails(&it.run("topic delete orders --yes"), 0, "deleting orders with up to 2 records");
}

#[test]
#[ignore = "slow"]
fn commands_that_scripts_run_without_yes_do_not_prompt_on_a_terminal() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let settings = [
        authorizer,
        "super.users=User:ANONYMOUS",
        "schema_registry=true",
        "transaction.state.log.num.partitions=1",
    ];
    let it = Operator::start("destructive-prompts", &settings);
    it.fill("orders");
    it.ok("group reset-offsets billing -t orders --to 1 --execute");
    it.ok("acl add --allow-principal User:a --producer --subject lines");
    it.ok("acl add --allow-principal User:b --consumer --subject lines");
    fails(&it.run("acl add --allow-principal User:b --consumer --topic orders"), 2, "--group");
    it.broker.stdout_of(&["user", "add", "alice"], "secret\n");
    it.broker.stdout_of(&["schema", "register", "lines", "-"], "\"string\"");
    TransactionalProducer::new(&it.broker, "writer").send("orders", 0, "open");
    for (line, listing, removed) in [
        ("group reset-offsets billing --to beginning --execute", "group describe billing", "orders [0]\t1\t"),
        ("group delete billing", "group list", "billing"),
        ("acl remove --allow-principal User:b --consumer --subject lines", "acl list", "User:b"),
        ("user remove alice", "user list", "alice"),
        ("schema delete lines", "schema list", "lines"),
        ("transaction abort writer", "transaction list", "Ongoing"),
    ] {
        assert!(it.ok(listing).contains(removed), "{listing}");
        let (code, shown) = on_terminal(&it, line, "no");
        assert!(code == 0 && !it.ok(listing).contains(removed), "{line}: {shown}");
    }
    assert_eq!(on_terminal(&it, "group reset-offsets billing -t orders --to 1 --yes", "no").0, 0);
    assert_eq!(on_terminal(&it, "group delete billing --yes", "no").0, 0);
}

#[test]
fn commands_that_need_yes_prompt_unless_given_execute() {
    let mut it = Operator::start("destructive-execute", &[]);
    it.fill("orders");
    for (flags, reply, code, prompts, start) in
        [("1", "no", 1, true, 0), ("1", "delete", 0, true, 1), ("2 --execute", "no", 0, false, 2)]
    {
        let (exit, shown) =
            on_terminal(&it, &format!("topic delete-records orders --before-offset {flags}"), reply);
        assert_eq!((exit, shown.contains("Type `delete`"), it.starts("orders")), (code, prompts, [start; 2]));
    }
}

#[test]
fn acls_of_unnamed_principals_are_removed_only_with_consent() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let it = Operator::start("destructive-acls", &[authorizer, "super.users=User:ANONYMOUS"]);
    it.ok("acl add --allow-principal User:a --deny-principal User:b --operation read --topic t --topic u");
    let (all, remove) = (it.ok("acl list"), "acl remove --topic t --operation read");
    fails(&it.run(remove), 2, "add --yes");
    assert!(it.ok(&format!("{remove} --dry-run")).contains("would remove DENY User:b READ"));
    let (code, shown) = on_terminal(&it, remove, "no");
    assert!(code == 1 && shown.contains("DENY User:b") && shown.contains("2 ACLs (1 DENY)"), "{shown}");
    assert_eq!(it.ok("acl list"), all);
    assert_eq!(on_terminal(&it, remove, "remove").0, 0);
    assert_eq!(it.ok("acl list"), it.ok("acl list --topic u"));
    assert_eq!(it.ok("acl remove --topic u --force").lines().count(), 2);
}

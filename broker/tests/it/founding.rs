//! A lone node founds a cluster only on request, and never over data. A new one has what its flags ask for.

use std::fs;

use client::admin::{Resource, ResourceKind};
use test_broker::commands::{self, Outcome, binary, fails, run};
use test_broker::ports::free_address;
use test_broker::server::{Server, can_mount, own_disk};
use test_support::test_dir::TestDir;

const LISTEN: [&str; 4] = ["--listen", "127.0.0.1:0", "--shards", "1"];

/// A broker without the variable that the other tests set, and with `variables`.
fn broker(directory: &TestDir, variables: &[&str], flags: &[&str]) -> Server {
    let start = [binary(), "start"];
    Server::new(
        directory,
        [&["env", "-u", "MILLSTREAM_AUTO_FORMAT"], variables, &start, &LISTEN, flags].concat(),
    )
}

fn data_of(directory: &TestDir) -> String {
    directory.data().display().to_string()
}

#[test]
fn an_unformatted_directory_is_refused_with_a_command_that_works() {
    let directory = TestDir::new("founding refused");
    let flags = ["--data-dir", &data_of(&directory), "--set", "node.id=5"];
    let log = broker(&directory, &[], &flags).expect_refusal();
    assert!(log.contains("mount its disk") && !directory.data().exists(), "{log}");
    let (_, arguments) = log.split_once("millstream format").expect("the command");
    let format = format!("\"$0\" format {arguments}");
    assert!(commands::command("sh").args(["-c", &format, binary()]).output().unwrap().status.success());
    let formatted = broker(&directory, &[], &flags).started();
    formatted.stdout_of(&["produce", "orders"], "kept\n");
    formatted.shut_down();

    // The disk is not mounted.
    fs::rename(directory.data(), directory.join("away")).unwrap();
    fs::create_dir(directory.data()).unwrap();
    assert!(broker(&directory, &[], &flags).expect_refusal().contains("is not formatted"));
    assert_eq!(fs::read_dir(directory.data()).unwrap().count(), 0);
}

#[test]
fn a_new_cluster_needs_all_its_directories_formatted() {
    let directory = TestDir::new("founding-partly");
    let (first, second) = (data_of(&directory), directory.join("second").display().to_string());
    assert_eq!(run(&["format", &second], b"").code, 0);
    let log = broker(&directory, &[], &["--set", &format!("log.dirs={first},{second}")]).expect_refusal();
    assert!(log.contains(&format!("millstream format {first} --cluster-id ")), "{log}");
}

#[test]
fn the_flag_the_variable_and_the_image_found_a_cluster() {
    let (variable, image) = ("MILLSTREAM_AUTO_FORMAT=true", "MILLSTREAM_IN_IMAGE=true");
    for (variables, flag, founds) in [
        (&[][..], Some("--auto-format"), true),
        (&[variable], None, true),
        (&[image], None, true),
        (&[image, "MILLSTREAM_AUTO_FORMAT=false"], None, false),
        (&[variable], Some("--auto-format=false"), false),
    ] {
        let directory = TestDir::new("founding-requested");
        let data = data_of(&directory);
        let mut broker = broker(&directory, variables, &[&["--data-dir", &data], flag.as_slice()].concat());
        match founds {
            true => assert!(!broker.started().log().contains("AUTO_FORMAT")),
            false => assert!(broker.expect_refusal().contains("is not formatted")),
        }
        assert_eq!(directory.data().join("meta.properties").exists(), founds, "{variables:?} {flag:?}");
    }
}

#[test]
fn a_misspelt_setting_does_not_select_a_temporary_directory() {
    let directory = TestDir::new("founding-misspelt");
    let file = directory.join("server.properties").display().to_string();
    for (line, error) in
        [("logs.dirs=/data", "looks like `log.dirs`"), ("node.id=1", "`log.dirs` is not set")]
    {
        fs::write(&file, line).unwrap();
        fails(&run(&["config", "check", &file, "--auto-format"], b""), 1, error);
        fails(&run(&["format", "--config", &file], b""), 2, error);
        assert!(broker(&directory, &[], &[&file, "--auto-format"]).expect_refusal().contains(error));
    }
}

#[test]
fn nothing_formats_over_records() {
    let mut old = Server::start("founding-over-data", &["--shards", "1"]);
    old.stdout_of(&["produce", "orders"], "kept\n");
    old.stop();
    let directory = TestDir::new("founding-over-data-copy");
    let (segment, data) = ("orders-0/00000000000000000000.log", data_of(&directory));
    fs::create_dir_all(directory.data().join("orders-0")).unwrap();
    fs::copy(old.data().join(segment), directory.data().join(segment)).unwrap();
    fails(&run(&["format", &data], b""), 1, segment);
    let old_data = old.data().display().to_string();
    fails(&run(&["format", &old_data, &data, "--ignore-formatted"], b""), 1, segment);
    fs::remove_file(old.data().join("meta.properties")).unwrap();
    fails(&run(&["format", &old_data, "--cluster-id", "MkU3OEVBNTcwNTJENDM2Qg"], b""), 1, "holds records");
    let log = broker(&directory, &[], &["--data-dir", &data, "--auto-format"]).expect_refusal();
    assert!(log.contains(segment) && !directory.data().join("meta.properties").exists(), "{log}");
}

#[test]
fn a_single_node_does_not_acknowledge_fewer_replicas_than_configured() {
    let broker =
        Server::start("founding-replicas", &["--shards", "1", "--set", "default.replication.factor=3"]);
    let create = |flags: &[&str]| -> Outcome {
        run(&[&["topic", "create", "orders", "--bootstrap", &broker.bootstrap()], flags].concat(), b"")
    };
    fails(&create(&[]), 1, "Unable to replicate the partition 3 time(s)");
    assert_eq!(create(&["--replication-factor", "1"]).code, 0);
}

#[test]
fn topics_exist_when_the_broker_is_ready() {
    let mut broker = Server::start("founding-topics", &["--shards", "2", "--topic", "a:3", "--topic", "b:1"]);
    broker.stdout_of(&["produce", "a", "-p", "2"], "kept\n");
    assert!(broker.stdout_of(&["topic", "list"], "").lines().any(|line| line.starts_with('b')));
    broker.stop();
    broker.start_again();
    assert_eq!(broker.stdout_of(&["consume", "a", "-e"], ""), "kept\n");
    broker.stop();
    broker.set_arguments(&["--shards", "2", "--topic", "a:4"]);
    assert!(broker.expect_refusal().contains("cannot create topic a: it exists with fewer partitions"));
    for (topic, error) in [("a", "add the number"), ("a:0", "1 or more"), ("a/b:1", "is invalid")] {
        fails(&run(&["start", "--dev", "--topic", topic], b""), 2, error);
    }
}

#[test]
fn development_mode_forms_groups_without_delay() {
    let broker = Server::start("founding-groups", &["--shards", "1"]);
    for name in ["group.initial.rebalance.delay.ms", "group.streams.initial.rebalance.delay.ms"] {
        let resource = Resource { kind: ResourceKind::Broker, name: "1".to_owned() };
        let described = broker.client().describe_configs(&resource, &[name.to_owned()]).unwrap();
        assert_eq!(described[0].value.as_deref(), Some("0"), "{name}");
    }
}

#[test]
fn a_small_empty_disk_is_not_full() {
    if can_mount() {
        let broker = Server::start_wrapped("founding-small", &own_disk(100), &["--shards", "2"]);
        assert!(broker.banner().contains("reserve_bytes 10 MiB"), "{}", broker.banner());
        broker.stdout_of(&["produce", "orders"], "stored\n");
        assert!(broker.stdout_of(&["cluster", "status"], "").contains("Nothing is wrong"));
    }
}

#[test]
fn the_default_store_is_not_created_on_another_disk() {
    if can_mount() {
        let flags = ["--shards", "1", "--set", "remote.log.storage.system.enable=true"];
        let log = Server::prepare(&TestDir::new("founding-store"), &own_disk(100), &flags).expect_refusal();
        assert!(log.contains("is not on the data directory's disk"), "{log}");
    }
}

#[test]
fn the_image_founds_no_cluster_beside_its_data() {
    let directory = TestDir::new("founding-beside");
    assert_eq!(run(&["format", &data_of(&directory)], b"").code, 0);
    let (own, other) = (format!("log.dirs={}", data_of(&directory)), directory.join("other"));
    let variables = ["MILLSTREAM_IN_IMAGE=true", &format!("KAFKA_LOG_DIRS={}", other.display())];
    let log = broker(&directory, &variables, &["--default", &own]).expect_refusal();
    assert!(log.contains("holds a broker's data") && !other.exists(), "{log}");
    broker(&directory, &variables, &["--default", &own, "--auto-format"]).started();
}

#[test]
fn a_node_that_names_another_controller_founds_no_cluster() {
    let directory = TestDir::new("founding-joiner");
    let other = format!("controller.quorum.bootstrap.servers={}", free_address());
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://{}", free_address());
    let flags = ["--auto-format", "--data-dir", &data_of(&directory), "--set", &other, "--set", &listeners];
    assert!(broker(&directory, &[], &flags).expect_refusal().contains("the cluster to join is unknown"));
}

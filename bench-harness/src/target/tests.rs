//! Tests of a broker's life cycle, with this test binary acting as the broker.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use protocol::api_key::ApiKey;
use protocol::frame::{RequestHead, response_frame};
use protocol::messages::ApiVersionsResponse;
use protocol::primitives::Reader;

use super::*;

/// Not a real test. The tests below re-execute this binary, and this function then acts as a fake broker.
#[test]
#[ignore = "needs FAKE_BROKER_LISTENS"]
fn on_demand_fake_broker() {
    let address = std::env::var("FAKE_BROKER_LISTENS").expect("another test starts this one");
    let listener = TcpListener::bind(address).unwrap();
    println!("serving");
    for stream in listener.incoming() {
        let mut stream = stream.unwrap();
        let mut prefix = [0; 4];
        while stream.read_exact(&mut prefix).is_ok() {
            let mut frame = vec![0; u32::from_be_bytes(prefix) as usize];
            stream.read_exact(&mut frame).unwrap();
            let head = RequestHead::decode(&mut Reader::new(&frame)).unwrap();
            assert_eq!(head.key, ApiKey::ApiVersions);
            let response = ApiVersionsResponse::default();
            let response = response_frame(head.key, head.version, head.correlation_id, &response).unwrap();
            stream.write_all(&response).unwrap();
        }
    }
}

/// Returns a target that runs this test binary as its broker.
pub(crate) fn fake(arguments: &str, more: &str) -> Target {
    let own = std::env::current_exe().unwrap();
    let text = format!(
        "name = \"fake\"\nversion = \"1\"\nfsync = \"os\"\n[start]\ncommand = \"{}\"\narguments = [{arguments}]\n\
         environment = {{ FAKE_BROKER_LISTENS = \"{{address}}\" }}\n{more}",
        own.display()
    );
    let path = scratch("file").join("fake.toml");
    fs::write(&path, text).unwrap();
    let target = Target::parse(path.to_str().unwrap());
    fs::remove_dir_all(path.parent().unwrap()).unwrap();
    target.unwrap()
}

pub(crate) fn scratch(name: &str) -> PathBuf {
    let path = std::env::temp_dir().join(format!("millstream-bench-target-{name}-{}", random()));
    fs::create_dir_all(&path).unwrap();
    path
}

fn random() -> String {
    crate::random::new_id().to_string()
}

fn paths(scratch: &Path) -> BrokerPaths {
    BrokerPaths { scratch: scratch.join("data"), log: scratch.join("log") }
}

pub(crate) const SERVE: &str =
    "\"--exact\", \"target::tests::on_demand_fake_broker\", \"--ignored\", \"--nocapture\"";

#[test]
fn a_broker_starts_is_killed_starts_again_and_stops() {
    let scratch = scratch("life");
    let target = fake(SERVE, "[[file]]\npath = \"etc/x\"\ntext = \"{port}\"\n");
    let mut running = RunningBroker::start(&target, &Limits::default(), &paths(&scratch)).unwrap();
    let directory = running.directory().unwrap().to_owned();
    let port = running.facts().bootstrap.rsplit(':').next().unwrap().to_owned();
    assert_eq!(fs::read_to_string(directory.join("etc/x")).unwrap(), port);
    assert!(running.facts().start_up_us.is_some() && running.exit_reason().is_none());

    let first = running.pids().first().copied();
    running.kill().unwrap();
    running.restart(&Limits::default()).unwrap();
    assert!(running.pids().first().copied() != first && running.exit_reason().is_none());
    running.stop().unwrap();
    assert!(!directory.exists());
    assert!(fs::read_to_string(scratch.join("log")).unwrap().contains("serving"));
    fs::remove_dir_all(scratch).unwrap();
}

#[test]
fn dropped_broker_is_killed_and_wiped() {
    let scratch = scratch("dropped");
    let running = RunningBroker::start(&fake(SERVE, ""), &Limits::default(), &paths(&scratch)).unwrap();
    let (directory, pid) =
        (running.directory().unwrap().to_owned(), running.pids().first().copied().unwrap());
    drop(running);
    assert!(!directory.exists() && !Path::new(&format!("/proc/{pid}")).exists());
    fs::remove_dir_all(scratch).unwrap();
}

#[test]
fn failed_start_is_reported_with_the_log_tail() {
    for (arguments, expected) in
        [("\"--no-such-option\"", "exited with code"), ("\"--exact\", \"none\"", "0 passed")]
    {
        let scratch = scratch("ends");
        let target = fake(arguments, "");
        let Err(Failure::Failed(why)) = RunningBroker::start(&target, &Limits::default(), &paths(&scratch))
        else {
            panic!("{arguments}: the start must fail")
        };
        assert!(why.contains(expected) && why.contains("log"), "{why}");
        // Only the log remains.
        assert_eq!(fs::read_dir(scratch.join("data")).unwrap().count(), 0);
        fs::remove_dir_all(scratch).unwrap();
    }
    let scratch = scratch("silent");
    let mut target = fake("", "");
    let start = target.file.start.as_mut().unwrap();
    (start.command, start.arguments, start.ready_timeout_s) = ("sleep".into(), vec!["60".into()], 0.2);
    let Err(Failure::Failed(why)) = RunningBroker::start(&target, &Limits::default(), &paths(&scratch))
    else {
        panic!("the start must time out")
    };
    assert!(why.contains("did not respond within 0.2 s") && why.contains("log is empty"), "{why}");
    fs::remove_dir_all(scratch).unwrap();
}

#[test]
fn external_target_needs_a_reachable_address() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    drop(listener);
    let target = Target::parse(&format!("external,bootstrap={address},fsync=os,label=other")).unwrap();
    let scratch = scratch("external");
    let Err(Failure::Failed(why)) = RunningBroker::start(&target, &Limits::default(), &paths(&scratch))
    else {
        panic!("attaching to a closed port must fail")
    };
    assert!(why.contains("no response"), "{why}");
    let Err(Failure::Usage(why)) =
        RunningBroker::start(&Target::parse("external").unwrap(), &Limits::default(), &paths(&scratch))
    else {
        panic!("an external target without an address must be rejected")
    };
    assert!(why.contains("bootstrap=HOST:PORT"), "{why}");
    fs::remove_dir_all(scratch).unwrap();
}

#[test]
fn build_other_than_dist_is_flagged() {
    let facts = |output: &str| {
        let path = scratch("profile").join("echo.toml");
        let head = format!("name = \"echo\"\nfsync = \"os\"\nprofile_arguments = [{output:?}]\n");
        fs::write(&path, head + "[start]\ncommand = \"echo\"\n").unwrap();
        let target = Target::parse(path.to_str().unwrap());
        fs::remove_dir_all(path.parent().unwrap()).unwrap();
        target.unwrap().facts()
    };
    let release = facts("Usage\nBuild profile: release");
    assert_eq!(release.title(), "echo (release build, not dist), fsync: os");
    assert!(release.build_warning().unwrap().contains("--profile dist"));
    assert!(facts("Build profile: debug").build_warning().unwrap().contains("UNOPTIMIZED"));
    for output in ["Build profile: dist", "a version that reports no profile"] {
        let facts = facts(output);
        assert_eq!((facts.title().as_str(), facts.build_warning()), ("echo, fsync: os", None));
    }
}

#[test]
fn target_options_override_its_file() {
    let target = Target::parse("kafka,fsync=os,label=kafka-default").unwrap();
    assert_eq!((target.label.as_str(), target.fsync), ("kafka-default", Fsync::Os));
    assert_eq!(target.version.as_deref(), Some("4.4.0"));
    for wrong in
        ["kafka,fsync=maybe", "kafka,fsync", "kafka,pid=1", "external,pid=x", "kafka,label=a b", "kafka,x=y"]
    {
        assert!(matches!(Target::parse(wrong), Err(Failure::Usage(_))), "{wrong}");
    }
    // The target file has no `[durability]` entry for this policy.
    assert!(Target::parse("kafka,fsync=unknown").is_err());
}

#[test]
fn duplicate_labels_are_made_unique() {
    let labels = |texts: &[&str]| {
        let texts: Vec<String> = texts.iter().map(|&text| text.to_owned()).collect();
        Target::parse_all(&texts).unwrap().into_iter().map(|target| target.label).collect::<Vec<_>>()
    };
    assert_eq!(labels(&["kafka", "external"]), ["kafka", "external"]);
    assert_eq!(labels(&["kafka", "kafka,fsync=os"]), ["kafka-every-ack", "kafka-os"]);
    assert_eq!(labels(&["kafka", "kafka"]), ["kafka-every-ack", "kafka-every-ack-2"]);
}

#[test]
fn write_caching_is_never_labeled_as_fsyncing() {
    let texts = ["false", "true"].map(|it| format!("external,fsync=every-ack,topic.write.caching={it}"));
    let titles = Vec::from_iter(Target::parse_all(&texts).unwrap().iter().map(|it| it.facts().title()));
    assert_eq!(titles, ["external-every-ack, fsync: every-ack", "external-os, fsync: os"]);
}

#[test]
fn external_target_needs_only_one_of_its_addresses() {
    let scratch = scratch("addresses");
    let start = |target: &Target| RunningBroker::start(target, &Limits::default(), &paths(&scratch)).unwrap();
    let (alive, mut dead) = (start(&fake(SERVE, "")), start(&fake(SERVE, "")));
    dead.kill().unwrap();
    let (a, b) = (dead.facts().bootstrap.clone(), alive.facts().bootstrap.clone());
    for and in [',', '+'] {
        let text =
            format!("external,bootstrap={a}{and}{b},metrics=http://{a}/m{and}http://{b}/m?x=y,profile=dist");
        let mut external = start(&Target::parse(&text).unwrap());
        assert_eq!(external.facts().bootstrap, format!("{a},{b}"));
        assert_eq!((external.sources().metrics.len(), external.exit_reason()), (2, None));
    }
    for wrong in [format!("bootstrap={b},fsync"), format!("metrics={b}"), format!("pid=1,metrics=http://{b}")]
    {
        assert!(matches!(Target::parse(&format!("external,{wrong}")), Err(Failure::Usage(_))), "{wrong}");
    }
    drop((alive, dead));
    fs::remove_dir_all(scratch).unwrap();
}

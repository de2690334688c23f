//! `millstream config explain`, against a running broker and against a file.

use std::fs;

use protocol::messages::describe_configs_request::DescribeConfigsResource;
use protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use serde_json::{Value, json};
use test_broker::commands::{self, binary, fails};
use test_broker::ports::free_address;
use test_broker::server::Server;
use test_support::test_dir::TestDir;
use test_support::wire::Wire;

const SETTINGS: &str = "listeners = 'PLAINTEXT://127.0.0.1:0'
tail_cache_bytes = '8MiB'
log.retention.hours = 2
ssl.key.password = 'hunter2'
'listener.name.plaintext.max.connections' = 77
[[core]]
[[core]]
tail_cache_bytes = '2MiB'
";

/// One line for the broker and for each core: the value, and the source that applies.
fn values(explanation: &str) -> Vec<String> {
    let explanation: Value = serde_json::from_str(explanation).unwrap();
    let all = std::iter::once(&explanation["current"]).chain(explanation["cores"].as_array().unwrap());
    let line = |it: &Value| {
        let cells = [&it["value"], &it["sources"][0]["source"], &it["sources"][0]["location"]];
        cells.iter().filter_map(|cell| cell.as_str()).collect::<Vec<_>>().join(" ")
    };
    all.filter(|it| !it.is_null()).map(line).collect()
}

fn start(directory: &TestDir) -> (Server, String) {
    let file = directory.join("broker.toml").display().to_string();
    fs::write(&file, SETTINGS).unwrap();
    let data = directory.data().display().to_string();
    let start = [binary(), "start", &file, "--data-dir", &data, "--set", "num.partitions=3"];
    let variables = ["env", "MILLSTREAM_CORE_0_UNWRITTEN_BYTES=4096", "MILLSTREAM_PINNING=off"];
    (Server::new(directory, variables.into_iter().chain(start)).started(), file)
}

#[test]
#[ignore = "slow"]
fn a_running_broker_reports_each_value_with_its_source() {
    let (broker, file) = start(&TestDir::new("explain"));
    let explain =
        |words: &[&str]| values(&broker.stdout_of(&[&["config", "explain", "--json"], words].concat(), ""));
    let at = |value: &str, line: u32| format!("{value} file {file}:{line}");
    assert_eq!(explain(&["tail_cache_bytes"]), [at("8388608", 2), at("8388608", 2), at("2097152", 8)]);
    assert_eq!(explain(&["core.1.tail_cache_bytes", "--broker", "1"]), [at("2097152", 8)]);
    assert_eq!(
        explain(&["unwritten_bytes"]),
        ["25165824 default", "4096 environment MILLSTREAM_CORE_0_UNWRITTEN_BYTES", "25165824 default"]
    );
    assert_eq!(explain(&["num.partitions"]), ["3 flag --set num.partitions"]);
    assert_eq!(explain(&["cores"]), ["2 default"]);
    assert_eq!(explain(&["listener.name.PLAINTEXT.max.connections"]), [at("77", 5)]);

    let unused = broker.stdout_of(&["config", "explain", "log.retention.ms"], "");
    let table =
        format!("broker 1\t(none)\tdefault\n(applies instead)\t2\tfile {file}:3, as log.retention.hours\n");
    assert!(unused.ends_with(&table), "{unused}");

    broker.stdout_of(&["topic", "create", "orders"], "");
    let of_topic = ["retention.ms", "--topic", "orders"];
    assert_eq!([explain(&of_topic), explain(&["retention.ms"])], [[at("7200000", 3)], [at("7200000", 3)]]);
    broker.stdout_of(&["config", "set", "broker", "all", "log.retention.ms=5000"], "");
    assert_eq!(explain(&of_topic), ["5000 dynamic for all brokers"]);
    broker.stdout_of(&["config", "set", "topic", "orders", "retention.ms=1h"], "");
    assert_eq!(explain(&of_topic), ["3600000 dynamic for this topic"]);
    let text = broker.stdout_of(&["config", "explain", "log.retention.ms", "--topic", "orders"], "");
    let table = format!(
        "WHERE\tVALUE\tSOURCE\ntopic orders\t3600000 (1 h)\tdynamic for this topic\n\
         (overridden)\t5000 (5 s)\tdynamic for all brokers, as log.retention.ms\n\
         (overridden)\t2\tfile {file}:3, as log.retention.hours\n"
    );
    assert!(text.ends_with(&table) && text.contains("live: millstream config set topic NAME"), "{text}");
    broker.stdout_of(&["config", "set", "group", "billing", "consumer.session.timeout.ms=50000"], "");
    assert_eq!(explain(&["consumer.session.timeout.ms", "-g", "billing"]), ["50000 dynamic for this group"]);

    fails(&broker.run(&["config", "explain", "core.2.cpu"], b""), 1, "has no core 2");
    fails(
        &broker.run(&["config", "explain", "spin_us", "--topic", "orders"], b""),
        2,
        "not a setting of topics",
    );
    fails(&broker.run(&["config", "explain", "retention.ms", "--topic", "absent"], b""), 1, "absent");
}

#[test]
fn secrets_stay_hidden_and_other_clients_see_no_origins() {
    let (broker, file) = start(&TestDir::new("explain-secrets"));
    let online = broker.stdout_of(&["config", "explain", "ssl.key.password=hunter2"], "");
    let offline = commands::run(&["config", "explain", "ssl.key.password", "--config", &file], b"").out;
    for text in [online, offline] {
        assert!(text.contains(&format!("(hidden)\tfile {file}:4")) && !text.contains("hunter2"), "{text}");
    }
    assert!(!broker.stdout_of(&["config", "explain", "ssl.key.password", "--json"], "").contains("hunter2"));

    let resource =
        DescribeConfigsResource { resource_type: 4, resource_name: "1".into(), configuration_keys: None };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let response: DescribeConfigsResponse = Wire::connect(broker.address()).call(4, &request);
    let configs = &response.results[0].configs;
    assert!(configs.len() > 300 && configs.iter().all(|it| !it.name.starts_with("origin:")));
}

#[test]
fn a_file_is_explained_without_a_broker() {
    let directory = TestDir::new("explain-file");
    let file = directory.join("broker.toml").display().to_string();
    fs::write(&file, SETTINGS).unwrap();
    let explain = |key| commands::run(&["config", "explain", key, "--config", &file, "--json"], b"");
    let at = |value: &str, line: u32| format!("{value} file {file}:{line}");
    assert_eq!(
        values(&explain("tail_cache_bytes").out),
        [at("8388608", 2), at("8388608", 2), at("2097152", 8)]
    );
    assert_eq!(values(&explain("retention.ms").out), [at("7200000", 3)]);
    assert_eq!(values(&explain("reactor").out), ["auto default"]);
    fs::write(&file, "spin_us = 'soon'").unwrap();
    fails(&explain("spin_us"), 1, &format!("{file}:1:"));
}

#[test]
fn a_setting_is_explained_even_if_no_broker_is_reachable() {
    let address = free_address().to_string();
    let outcome = commands::run(&["config", "explain", "num.io.threads", "--json", "-b", &address], b"");
    fails(&outcome, 4, &address);
    let explanation: Value = serde_json::from_str(&outcome.out).unwrap();
    let facts = ["type", "default", "support", "live", "current"].map(|key| &explanation[key]);
    assert_eq!(json!(facts), json!(["int", "8", "ignored", false, null]));

    let explain = |key| commands::run(&["config", "explain", key, "--no-values"], b"");
    let refused = explain("create.topic.policy.class.name");
    assert!(
        refused.code == 0 && refused.out.contains("Support   refused. Millstream does not"),
        "{refused:?}"
    );
    fails(&explain("tail_cach_bytes"), 1, "did you mean `tail_cache_bytes`?");
    fails(&explain("zookeeper.connect"), 1, "not in ZooKeeper");
}

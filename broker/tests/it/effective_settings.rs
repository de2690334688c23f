//! A running broker reports the settings in effect, in DescribeConfigs and in its banner.

use std::fs;

use protocol::messages::describe_configs_request::DescribeConfigsResource;
use protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use serde_json::Value;
use test_broker::commands::fails;
use test_broker::server::Server;
use test_support::test_dir::TestDir;
use test_support::wire::Wire;

const STATIC: &str = "broker, static";

#[test]
fn automatic_and_per_core_settings_are_resolved() {
    let allowed = reactor::runtime::allowed_cpus().unwrap().cpus;
    let (first, last) = (allowed[0].to_string(), allowed[allowed.len() - 1].to_string());
    let settings = format!(
        "listeners = 'PLAINTEXT://127.0.0.1:0'\npinning = 'on'\ndurability = 'written'\n\
         tail_cache_bytes = '8MiB'\n\
         [[core]]\ncpu = {last}\nspin_us = 20\n\
         [[core]]\ntail_cache_bytes = '2MiB'\nsegment_write_bytes = 0\n"
    );
    let broker = Server::with_config(&TestDir::new("effective"), &settings);
    let descriptors = fs::read_dir(format!("/proc/{}/fd", broker.pid())).unwrap().flatten();
    let has_ring =
        descriptors.flat_map(|it| fs::read_link(it.path())).any(|it| it.ends_with("anon_inode:[io_uring]"));
    let meta = fs::read_to_string(broker.data().join("meta.properties")).unwrap();
    let cluster_id = meta.lines().find_map(|line| line.strip_prefix("cluster.id=")).unwrap();
    check(
        &broker,
        &[
            ["cluster_id", cluster_id, "default"],
            ["reactor", if has_ring { "ring" } else { "portable" }, "default"],
            ["cores", "2", "default"],
            ["pinning", "on", STATIC],
            ["durability", "written", STATIC],
            ["tail_cache_bytes", "8388608", STATIC],
            ["core.0.cpu", &last, STATIC],
            ["core.0.spin_us", if has_ring { "20" } else { "0" }, STATIC],
            ["core.0.tail_cache_bytes", "8388608", STATIC],
            ["core.0.commit_log_bytes", "134217728", "default"],
            ["core.1.cpu", &first, "default"],
            ["core.1.spin_us", "0", "default"],
            ["core.1.tail_cache_bytes", "2097152", STATIC],
            ["core.1.commit_log_bytes", "0", "default"],
        ],
    );
    check_synonyms(&broker);
    for change in ["spin_us=5", "core.1.tail_cache_bytes=4194304"] {
        let outcome = broker.run(&["config", "set", "broker", "1", change], b"");
        fails(&outcome, 1, "cannot be changed while the broker runs");
    }

    let limits = fs::read_to_string(format!("/proc/{}/limits", broker.pid())).unwrap();
    let files = limits.lines().find_map(|line| line.strip_prefix("Max open files")).unwrap();
    let memory_gib = rustix::system::sysinfo().totalram as f64 / f64::from(1 << 30);
    let banner = broker.banner();
    for expected in [
        format!("{}, cores: 2, pinned: ", if has_ring { "ring (io_uring)" } else { "portable (epoll)" }),
        format!("allowed CPUs: {},", allowed.len()),
        format!("memory: {memory_gib:.1} GiB"),
        format!("  files     {} may be open\n", files.split_whitespace().next().unwrap()),
        "  settings  durability written, ".to_owned(),
        format!("  core 0    cpu {last}, tail_cache_bytes 8 MiB, commit_log_bytes 128 MiB, "),
        format!("  core 1    cpu {first}, tail_cache_bytes 2 MiB, commit_log_bytes 0 B\n"),
    ] {
        assert!(banner.contains(&expected), "no `{expected}` in {banner}");
    }
}

#[test]
fn settings_without_effect_and_secrets_show_no_value() {
    let settings = "listeners = 'PLAINTEXT://127.0.0.1:0'\nreactor = 'portable'\npinning = 'auto'\n\
                    'listener.name.plaintext.max.connections' = 77\n\
                    'listener.name.plaintext.ssl.key.password' = 'hunter2'\n\
                    [[core]]\ncpu = 0\nspin_us = 20\n";
    let broker = Server::with_config(&TestDir::new("ineffective"), settings);
    check(
        &broker,
        &[
            ["reactor", "portable", STATIC],
            ["pinning", "off", STATIC],
            ["core.0.cpu", "(none)", STATIC],
            ["core.0.spin_us", "0", STATIC],
            ["core.0.read_shares", "(none)", "default"],
            ["listener.name.plaintext.max.connections", "77", STATIC],
            ["listener.name.plaintext.ssl.key.password", "(hidden)", STATIC],
        ],
    );
    let everything = format!("{:?}{}", describe(&broker, None), broker.output());
    assert!(!everything.contains("hunter2"), "{everything}");
}

/// Checks names, values and sources in the table and in the JSON of `config get`.
fn check(broker: &Server, expected: &[[&str; 3]]) {
    let table = broker.stdout_of(&["config", "get", "broker", "1", "--all"], "");
    let json = broker.stdout_of(&["config", "get", "broker", "1", "--all", "--json"], "");
    let listing: Value = serde_json::from_str(&json).unwrap();
    for [name, value, source] in expected {
        let line = table.lines().find(|line| line.starts_with(&format!("{name}\t")));
        assert_eq!(line, Some(format!("{name}\t{value}\t{source}").as_str()));
        let row = listing["settings"].as_array().unwrap().iter().find(|row| row["name"] == *name).unwrap();
        let value = Some(*value).filter(|value| !value.starts_with('('));
        assert_eq!((row["value"].as_str(), row["source"].as_str()), (value, Some(*source)), "{name}");
    }
}

fn check_synonyms(broker: &Server) {
    let response = describe(broker, Some(vec!["core.1.tail_cache_bytes".to_owned()]));
    let [entry] = &response.results[0].configs[..] else { panic!("one entry: {response:?}") };
    let synonyms: Vec<_> = entry.synonyms.iter().map(|it| (it.name.as_str(), it.value.as_deref())).collect();
    let expected = [
        ("core.1.tail_cache_bytes", Some("2097152")),
        ("tail_cache_bytes", Some("8388608")),
        ("tail_cache_bytes", Some("33554432")),
    ];
    assert_eq!((entry.read_only, &synonyms[..]), (true, &expected[..]));
}

fn describe(broker: &Server, configuration_keys: Option<Vec<String>>) -> DescribeConfigsResponse {
    let resource =
        DescribeConfigsResource { resource_type: 4, resource_name: "1".to_owned(), configuration_keys };
    let request =
        DescribeConfigsRequest { resources: vec![resource], include_synonyms: true, ..Default::default() };
    Wire::connect(broker.address()).call(4, &request)
}

//! `config check` and `start` agree on every kind of mistake, and the check changes nothing.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;

use serde_json::{Value, json};
use test_broker::commands::{self, Outcome, binary, fails, run};
use test_broker::ports::free_address;
use test_broker::server::Server;
use test_support::test_dir::TestDir;

const KEYS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/tls");

/// Writes a configuration in which `DIR` stands for `directory`, and returns its path.
fn write(directory: &TestDir, settings: &str) -> String {
    let defaults = [("log.dirs", "DIR/data"), ("listeners", "PLAINTEXT://127.0.0.1:0")];
    let missing = defaults.iter().filter(|(name, _)| !settings.contains(&format!("{name} = ")));
    let text: String =
        missing.map(|(name, value)| format!("{name} = '{value}'\n")).chain([settings.into()]).collect();
    let path = directory.join("broker.toml");
    fs::write(&path, text.replace("DIR", directory.path().to_str().unwrap()).replace("KEYS", KEYS)).unwrap();
    path.to_str().unwrap().to_owned()
}

fn check(file: &str, flags: &[&str]) -> (Outcome, Value) {
    let checked = run(&[&["config", "check", file, "--json"], flags].concat(), b"");
    let report = serde_json::from_str(&checked.out).unwrap_or_else(|_| panic!("{checked:?}"));
    (checked, report)
}

fn lines<'a>(report: &'a Value, key: &str) -> Vec<&'a str> {
    report[key].as_array().unwrap().iter().map(|line| line.as_str().unwrap()).collect()
}

#[test]
#[ignore = "slow"]
fn check_and_start_fail_with_the_same_message() {
    let tls = "listeners = 'SSL://127.0.0.1:0'\nssl.keystore.location";
    let provider = "'config.providers' = 'f'\nconfig.providers.f.class = 'FileConfigProvider'";
    let kerberos = "listeners = 'SASL_PLAINTEXT://127.0.0.1:0'\n\
                    sasl.jaas.config = 'Krb5LoginModule required keyTab=\"DIR/none\" principal=\"kafka/a@B\";'";
    let http = "http_listen = '127.0.0.1:0'\nhttp_tls = true\nssl.keystore.location = 'DIR/none'";
    let member =
        format!("process.roles = 'broker'\nnode.id = 4\ncontroller.quorum.voters = '1@{}'", free_address());
    let one_port = format!("listeners = 'PLAINTEXT://{0}'\nhttp_listen = '{0}'", free_address());
    let trust = "ssl.client.auth = 'required'\nssl.truststore.location = 'DIR/none'";
    for (settings, expected) in [
        (&*format!("{tls} = 'DIR/none'"), "No such file"),
        (&format!("{tls} = 'KEYS/server.jks'\nssl.keystore.password = 'other'"), "`ssl.keystore.password`"),
        (&format!("{tls} = 'KEYS/server.pem'\n{trust}"), "No such file"),
        (kerberos, "listener SASL_PLAINTEXT"),
        (http, "listener HTTP"),
        (&one_port, "has the same port"),
        (&format!("{provider}\nbroker.rack = '${{f:DIR/none:rack}}'"), "No such file"),
        ("pinning = 'on'\n[[core]]\ncpu = 5000", "cannot pin core 0 to CPU 5000"),
        ("helper_cpus = '5000'", "`helper_cpus` names CPU 5000"),
        ("log.dirs = 'DIR/broker.toml'", "File exists"),
        ("log.dirs = 'DIR/broker.toml/data'", "Not a directory"),
        ("log.dirs = ['DIR/data', 'DIR/./data/']", "are the same"),
        ("log.dirs = 'DIR/node-7'", "belongs to node 7, node.id is 1"),
        ("log.dirs = 'DIR/node-7'\nnode.id = 7\ncluster_id = 'other'", "belongs to cluster one, not other"),
        (&member, "millstream format"),
    ] {
        let directory = TestDir::new("check-errors");
        fs::create_dir(directory.join("node-7")).unwrap();
        fs::write(directory.join("node-7/meta.properties"), "version=1\ncluster.id=one\nnode.id=7\n")
            .unwrap();
        let file = write(&directory, settings);
        let (checked, report) = check(&file, &[]);
        fails(&checked, 1, expected);
        assert_eq!((&report["valid"], lines(&report, "errors").len()), (&json!(false), 1), "{report}");
        assert!(!directory.data().exists() && !directory.join("node-7/.lock").exists(), "{settings}");
        let log = Server::new(&directory, [binary(), "start", &file]).expect_refusal();
        assert!(log.ends_with(&checked.err), "{log}\n{checked:?}");
        assert!(!directory.data().join("meta.properties").exists(), "{settings}");
        let (offline, report) = check(&file, &["--offline"]);
        assert!(offline.code == 0 && lines(&report, "skipped").contains(&"data directories"), "{offline:?}");
    }
}

#[test]
fn check_and_start_give_the_same_warnings_and_the_check_works_next_to_the_broker() {
    let directory = TestDir::new("check-warnings");
    let settings = "listeners = 'SASL_PLAINTEXT://127.0.0.1:0'\nsasl.enabled.mechanisms = 'OAUTHBEARER'\n\
                    sasl.oauthbearer.jwks.endpoint.url = 'file:DIR/jwks'\nsasl.oauthbearer.expected.issuer = 'a'\n\
                    sasl.oauthbearer.expected.audience = 'b'\nssl.truststore.location = 'DIR/trust'\n\
                    reactor = 'portable'\ntail_cache_bytes = '500T'\ncore = [{ cpu = 5000 }, { cpu = 5000 }]";
    let file = write(&directory, settings);
    let broker = Server::new(&directory, [binary(), "start", &file, "--override", "node.id=3"]).started();
    let (checked, report) = check(&file, &["--override", "node.id=3"]);
    assert_eq!(
        (checked.code, &report["cores"], &report["pinned"]),
        (0, &json!(2), &json!(false)),
        "{report}"
    );
    let warnings = lines(&report, "warnings");
    for expected in [
        "cores [0, 1] have the same CPU 5000",
        "rejects every token",
        "`ssl.truststore.location`: cannot read",
        "`tail_cache_bytes` (1000.00 TiB for all cores)",
        "`cpu` has no effect",
        "`cpu` names the CPUs [5000, 5000]",
    ] {
        let warning = warnings.iter().find(|it| it.contains(expected));
        assert!(
            warning.is_some_and(|it| broker.log().contains(it)),
            "{expected}: {report}\n{}",
            broker.log()
        );
    }
    let running = format!("another broker runs on it, as process {}", broker.pid());
    assert!(lines(&report, "notes").iter().any(|note| note.contains(&running)), "{report}");
    fails(&check(&file, &[]).0, 1, "belongs to node 3, node.id is 1");
    broker.shut_down();
}

#[test]
fn port_in_use_and_lack_of_free_space_are_warnings() {
    let (directory, other) = (TestDir::new("check-port"), TcpListener::bind("127.0.0.1:0").unwrap());
    let file = write(
        &directory,
        &format!("http_listen = '{}'\nreserve_bytes = '900P'", other.local_addr().unwrap()),
    );
    let (checked, report) = check(&file, &[]);
    for expected in ["Address already in use", "`reserve_bytes` is 900.00 PiB"] {
        assert!(
            checked.code == 0 && lines(&report, "warnings").iter().any(|it| it.contains(expected)),
            "{report}"
        );
    }
}

#[test]
fn unwritable_directory_names_the_user_and_the_remedy() {
    let directory = TestDir::new("check-owner");
    fs::create_dir(directory.data()).unwrap();
    fs::set_permissions(directory.data(), fs::Permissions::from_mode(0o555)).unwrap();
    // In a user namespace of its own, even root is subject to file permissions.
    let is_root = rustix::process::geteuid().is_root();
    let prefix: &[&str] = if is_root { &["unshare", "--user", binary()] } else { &[binary()] };
    for settings in ["", "log.dirs = 'DIR/data/new'"] {
        let file = write(&directory, settings);
        let checked =
            commands::command(prefix[0]).args(&prefix[1..]).args(["config", "check", &file]).output();
        let error = String::from_utf8(checked.unwrap().stderr).unwrap();
        assert!(error.contains("Permission denied") && error.contains("`chown -R "), "{error}");
        assert_eq!(Server::new(&directory, [prefix, &["start", &file]].concat()).expect_refusal(), error);
    }
}

#[test]
fn secret_that_the_shell_split_off_is_not_reported_as_a_missing_file() {
    for line in [
        "start --set ssl.key.password hunter2",
        "start --default listener.name.a.ssl.key.password=my hunter2",
        "config check --json --override ssl.key.password=my hunter2",
    ] {
        let outcome = run(&line.split(' ').collect::<Vec<_>>(), b"");
        fails(&outcome, 2, "cannot find FILE");
        assert!(!outcome.out.contains("hunter2") && !outcome.err.contains("hunter2"), "{outcome:?}");
    }
}

#[test]
fn offline_check_needs_nothing_from_the_machine_that_the_file_is_for() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/strimzi.properties");
    fails(&check(file, &[]).0, 1, "CERTS_STORE_PASSWORD");
    let (checked, report) = check(file, &["--offline"]);
    assert_eq!(
        (checked.code, &report["cores"], lines(&report, "warnings")),
        (0, &Value::Null, vec![]),
        "{report}"
    );
    assert!(lines(&report, "skipped").last().unwrap().contains("broker.rack"), "{report}");
    fails(&check(file, &["--offline", "--set", "num.partitions=0"]).0, 1, "num.partitions");
    fails(&run(&["config", "check"], b""), 2, "there is no configuration to check");
}

#[test]
fn a_file_without_settings_is_refused() {
    let directory = TestDir::new("config-check-empty");
    for (name, content) in [("a.toml", ""), ("a.toml", "# cores = 1\n"), ("a.properties", "\n"), ("a", "")] {
        let path = directory.join(name);
        fs::write(&path, content).unwrap();
        fails(&check(path.to_str().unwrap(), &["--offline"]).0, 1, "the file is empty");
    }
}

#[test]
fn sizes_with_an_unlikely_unit_are_warned_of() {
    let directory = TestDir::new("check-sizes");
    for (settings, expected) in [
        ("commit_log_bytes = 128", Some("`commit_log_bytes` is only 128 bytes")),
        ("commit_log_bytes = '128G'", Some("`commit_log_bytes` is 128 GiB")),
        ("[[core]]\nunwritten_bytes = 24", Some("`unwritten_bytes` is only 24 bytes")),
        ("log.retention.bytes = 500", Some("`log.retention.bytes` is only 500 bytes")),
        ("auto_balance_byte_rate = 50", Some("`auto_balance_byte_rate` is only 50 bytes")),
        ("log.cleaner.io.max.bytes.per.second = 50", Some("is only 50 bytes")),
        ("commit_log_bytes = 0\nlog.retention.bytes = -1\nreplica.fetch.min.bytes = 1", None),
        ("commit_log_bytes = '1M'\nmessage.max.bytes = 2147483647\nsocket.send.buffer.bytes = 1", None),
    ] {
        let (checked, report) = check(&write(&directory, settings), &["--offline"]);
        let warnings = lines(&report, "warnings");
        assert_eq!((checked.code, warnings.len()), (0, usize::from(expected.is_some())), "{report}");
        assert!(expected.is_none_or(|it| warnings[0].contains(it)), "{report}");
    }
}

#[test]
fn credentials_for_other_nodes_are_checked() {
    let directory = TestDir::new("check-links");
    let settings = format!(
        "process.roles = 'broker'\nnode.id = 4\ncluster_id = 'one'\ncontroller.quorum.voters = '1@{}'\n\
         listeners = 'IN://127.0.0.1:0'\ninter.broker.listener.name = 'IN'\ncontroller.listener.names = 'C'\n\
         listener.security.protocol.map = 'IN:SSL,C:SASL_SSL'\nssl.client.auth = 'required'\n\
         ssl.keystore.location = 'KEYS/server.pem'\nssl.truststore.location = 'KEYS/ca.pem'\n\
         ssl.principal.mapping.rules = 'RULE:^CN=([a-z]*).*$/$1/'\n\
         sasl.jaas.config = 'PlainLoginModule required username=node password=x;'\n\
         authorizer.class.name = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'",
        free_address()
    );
    let file = write(&directory, &settings);
    for (users, is_missing) in
        [("super.users=User:admin", true), ("super.users=User:localhost;User:node", false)]
    {
        let (checked, _) =
            check(&file, &["--set", "sasl.mechanism.controller.protocol=PLAIN", "--set", users]);
        let named =
            ["User:localhost on listener IN", "User:node on listener C"].map(|it| checked.out.contains(it));
        assert_eq!((checked.code, named), (0, [is_missing; 2]), "{checked:?}");
    }
    fails(&check(&file, &["--offline"]).0, 1, "`GSSAPI` is not supported");
}

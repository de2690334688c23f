//! What default settings keep from the machine's other users, and from callers without credentials.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use test_broker::commands::{binary, command, run};
use test_broker::http::Http;
use test_broker::server::Server;
use test_support::metrics_page::MetricsPage;
use test_support::polling::wait_until;
use test_support::prerequisites::skip;
use test_support::test_dir::TestDir;

const TIMEOUT: Duration = Duration::from_secs(60);
/// An anonymous caller of the HTTP port must not get the rights that the plaintext listener has.
const SECURED: &str = "
listeners = 'PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0'
http_listen = '127.0.0.1:0'
cores = 1
offsets.topic.num.partitions = 1
authorizer.class.name = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'
super.users = 'User:ANONYMOUS;User:admin'
sasl.enabled.mechanisms = 'PLAIN'
listener.name.sasl_plaintext.plain.sasl.jaas.config = \
'org.apache.kafka.common.security.plain.PlainLoginModule required user_admin=\"secret\";'
";

fn ok(server: &Server, line: &str, input: &str) -> String {
    server.stdout_of(&Vec::from_iter(line.split(' ')), input)
}

#[test]
fn the_http_port_names_only_what_its_caller_may_describe() {
    const NAMES: [&str; 4] = ["mergers", "lawyers", "payroll", "clerks"];
    let mut server = Server::with_config(&TestDir::new("privacy-metrics"), SECURED);
    for (topic, group) in [("mergers", "lawyers"), ("payroll", "clerks")] {
        ok(&server, &format!("produce {topic}"), "x");
        ok(&server, &format!("group reset-offsets {group} --topic {topic} --to 1 --execute"), "");
    }
    ok(&server, "user add bob", "x");
    ok(&server, "acl add --allow-principal User:bob --operation describe --topic payroll --group clerks", "");
    let named = |text: &str| Vec::from_iter(NAMES.into_iter().filter(|it| text.contains(it)));
    let anonymous = Http::at(&mut server, "metrics");
    let admin = anonymous.as_user("admin", "secret");
    wait_until(TIMEOUT, "all names are exported", || named(&admin.get("/metrics").text()) == NAMES);
    for (caller, names) in [
        (anonymous.clone(), &[][..]),
        (anonymous.as_user("admin", "wrong"), &[]),
        (anonymous.as_user("bob", "x"), &NAMES[2..]),
        (admin, &NAMES),
    ] {
        let page = caller.get("/metrics").text();
        assert_eq!(named(&page), names);
        let page = MetricsPage::parse(&page);
        page.assert_values(&[("produced_records_total", 2)]);
        assert_eq!(page.get("hidden_series") == 0.0, names == NAMES);
    }
    let check = anonymous.get("/readyz?restart").text();
    assert!(check.contains("would have no leader") && named(&check).is_empty(), "{check}");

    server.stop();
    server.set_arguments(&["--set", "http_public_names=true"]);
    server.start_again();
    let anonymous = Http::at(&mut server, "metrics");
    wait_until(TIMEOUT, "all names are public", || named(&anonymous.get("/metrics").text()) == NAMES);
    assert!(anonymous.get("/readyz?restart").text().contains("mergers:0"));
}

#[test]
fn a_password_in_a_url_is_never_printed() {
    const KEY: &str = "sasl.oauthbearer.jwks.endpoint.url";
    let directory = TestDir::new("privacy-url");
    let url = "'https://user:geheim@127.0.0.1:1/keys?token=geheim'";
    let settings = format!("{SECURED}{KEY} = {url}\nlistener.name.sasl_plaintext.{KEY} = {url}");
    let server = Server::with_config(&directory, &settings);
    let file = directory.join("broker.toml").display().to_string();
    for output in [
        ok(&server, "config get broker 1 --json", ""),
        ok(&server, &format!("config explain {KEY}"), ""),
        run(&["config", "explain", KEY, "--config", &file], b"").out,
    ] {
        assert!(output.contains("@127.0.0.1:1/keys") && !output.contains("geheim"), "{output}");
    }
    assert!(!server.output().contains("geheim"));
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o7777
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Everything below a directory.
fn paths(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| paths(&path).into_iter().chain([path])).collect()
}

#[test]
fn files_are_closed_to_others_but_not_to_the_group() {
    let directory = TestDir::new("privacy-modes");
    let (data, tier) = (directory.data(), directory.join("tier"));
    for dir in [&data, &tier] {
        fs::create_dir(dir).unwrap();
        set_mode(dir, 0o2755);
    }
    let open_umask = ["sh", "-c", "umask 0 && exec \"$@\""].map(str::to_owned);
    let format = ["sh", binary(), "format", "--add-scram", "SCRAM-SHA-256=[name=a,password=b]"];
    assert!(command("sh").args(&open_umask[1..]).args(format).arg(&data).output().unwrap().status.success());
    let root = format!("rsm.config.storage.root={}", tier.display());
    let settings =
        ["remote.log.storage.system.enable=true", "remote.log.manager.task.interval.ms=100", &root];
    let arguments = Vec::from_iter(settings.iter().flat_map(|it| ["--set", it]));
    let mut server = Server::prepare(&directory, &open_umask, &arguments).started();
    ok(&server, "topic create payroll -c remote.storage.enable=true", "");
    ok(&server, "produce payroll", "x");
    wait_until(TIMEOUT, "there is a backup", || !paths(&tier.join("_millstream/backup/cluster")).is_empty());
    server.stop();
    assert_eq!(mode(&data), 0o2750);
    for path in [paths(&data), paths(&tier)].concat() {
        assert_eq!(mode(&path) & 0o067, 0o060, "{}", path.display());
    }
}

#[test]
fn old_files_are_closed_in_a_directory_of_another_user() {
    let mut server = Server::start("privacy-foreign", &[]);
    ok(&server, "produce payroll", "x");
    server.stop();
    let (data, mut wrapper) = (server.data(), ["sh", "-c", ""].map(str::to_owned));
    paths(&data).iter().for_each(|path| set_mode(path, 0o755));
    set_mode(&data, 0o777);
    if chown(&data, Some(65532), None).is_err() {
        return skip("only root can give files away");
    }
    wrapper[2] = "exec setpriv --bounding-set -fowner --inh-caps -fowner \"$@\"".to_owned();
    Server::prepare(&server.directory(), &wrapper, &[]).started().shut_down();
    assert_eq!(
        ["", "payroll-0", "__cluster_metadata-0"].map(|name| mode(&data.join(name))),
        [0o777, 0o750, 0o750]
    );
}

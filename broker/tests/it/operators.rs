//! What operators rely on: Apache Kafka's configuration files, text files from other systems, and logs that
//! explain failures.

use std::ffi::OsStr;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

use test_broker::commands::{binary, fails, offline, run};
use test_broker::ports::free_address;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;

/// Starts a broker with only a configuration file.
fn start_with_file(directory: &TestDir, name: &str, content: &str) -> Server {
    let file = directory.join(name);
    fs::write(&file, content).unwrap();
    Server::new(directory, [binary(), "start", "--config", file.to_str().unwrap()]).started()
}

/// The file is written for three brokers, and has a key that Kafka does not know either.
#[test]
fn apache_kafka_configuration_is_accepted_unchanged() {
    let directory = TestDir::new("properties");
    let (address, data) = (free_address().to_string(), directory.data());
    let content = format!(
        "# Kafka's own\r\nprocess.roles=broker,controller\r\nnode.id=4\r\ncontroller.quorum.voters=4@localhost:9093\r\n\
         listeners=PLAINTEXT://{address},CONTROLLER://:9093\r\ncontroller.listener.names=CONTROLLER\r\n\
         log.dirs={}\r\noffsets.topic.replication.factor=3\r\ndefault.replication.factor=3\r\nnum.io.threads=8\r\n\
         my.reporter.url=x\r\n",
        data.display()
    );
    let broker = start_with_file(&directory, "server.properties", &content);
    let on = |arguments: &[&str], input: &str| {
        let done = run(&[arguments, &["--bootstrap", &address]].concat(), input.as_bytes());
        assert_eq!(done.code, 0, "{done:?}\n{}", broker.log());
        done.out
    };
    on(&["topic", "create", "orders", "--replication-factor", "1"], "");
    on(&["produce", "orders"], "a\n");
    assert_eq!(on(&["consume", "orders", "-e"], ""), "a\n");
    assert!(fs::read_to_string(data.join("meta.properties")).unwrap().contains("node.id=4"));
    let log = broker.log();
    for part in ["num.io.threads", "my.reporter.url", "`offsets.topic.replication.factor` is 3"] {
        assert_eq!(log.matches(part).count(), 1, "{part}: {log}");
    }
    drop(broker);
    let checked = offline(&["config", "check"], &directory.join("server.properties"));
    assert!(
        checked.code == 0 && checked.out.contains("note: ") && checked.out.ends_with(" is fine\n"),
        "{checked:?}"
    );
}

#[test]
fn why_a_topic_cannot_be_created_is_logged_once() {
    let broker = Server::start("colliding", &["--shards", "2"]);
    broker.stdout_of(&["topic", "create", "a.b"], "");
    let done = broker.run(&["produce", "a_b", "--timeout", "2"], b"x\n");
    assert_ne!(done.code, 0, "{done:?}");
    let log = broker.log();
    assert_eq!(log.matches("collides with existing topic: a.b").count(), 1, "{log}");
}

#[test]
fn produce_strips_byte_order_marks_and_carriage_returns() {
    let broker = Server::start("windows-text", &["--shards", "2"]);
    let file = broker.directory().join("users");
    let send = |options: &[&str], content: &[u8]| {
        fs::write(&file, content).unwrap();
        broker.stdout_of(&[&["produce", "users", "--file", file.to_str().unwrap()], options].concat(), "");
    };
    send(&["-K", ":"], b"\xef\xbb\xbfalice:1\r\nbob:2\r\n");
    send(
        &["--json"],
        b"\xef\xbb\xbf{\"key\":\"c\",\"payload\":\"3\"}\r\n\r\n{\"key\":\"d\",\"payload\":\"4\"}\n\n",
    );
    let read = broker.stdout_of(&["consume", "users", "-e", "-f", "%k=%s\\n"], "");
    assert_eq!(read, "alice=1\nbob=2\nc=3\nd=4\n");
}

#[test]
fn scrapers_that_know_only_plain_text_get_it() {
    let directory = TestDir::new("scraper");
    let http = free_address().to_string();
    let content = format!(
        "listeners=PLAINTEXT://{}\nlog.dir={}\nhttp_listen={http}\n",
        free_address(),
        directory.data().display()
    );
    let _broker = start_with_file(&directory, "broker.conf", &content);
    let scrape = |accept: &str| {
        let mut stream = TcpStream::connect(&http).unwrap();
        write!(stream, "GET /metrics HTTP/1.0\r\nAccept: {accept}\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    };
    let plain = scrape("text/plain;version=0.0.4");
    assert!(plain.contains("content-type: text/plain; version=0.0.4"), "{plain}");
    assert!(
        plain.contains("\n# TYPE millstream_received_bytes_total counter\n") && !plain.contains("# EOF"),
        "{plain}"
    );
    assert!(scrape("*/*").contains("content-type: application/openmetrics-text"));
    let browser = scrape("text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8");
    assert!(
        browser.contains("content-type: text/plain"),
        "a browser would download the response instead of showing it: {browser}"
    );
}

#[test]
fn check_data_dir_reports_contents_and_problems() {
    let check = |arguments: &[&str], dir: &Path| offline(&[&["check-data-dir"], arguments].concat(), dir);
    let broker = Server::start("check-data-dir", &["--shards", "2"]);
    broker.stdout_of(&["topic", "create", "orders", "--partitions", "3"], "");
    broker.stdout_of(&["produce", "orders", "-p", "1"], "a\n");
    broker.stdout_of(
        &["group", "reset-offsets", "billing", "--topic", "orders", "--to", "beginning", "--execute"],
        "",
    );
    fails(&check(&[], &broker.data()), 1, "another broker runs on it");
    let directory = broker.directory();
    broker.shut_down();
    let data = directory.data();
    let before = listing(&data);
    let checked = check(&[], &data);
    assert!(checked.code == 0 && checked.out.contains("\norders\t"), "{checked:?}");
    assert!(
        checked.out.contains("node 1 of cluster ") && checked.out.contains(", shut down cleanly"),
        "{checked:?}"
    );
    assert!(checked.out.contains("\ngroups with committed offsets: 1, offsets: 3\n"), "{checked:?}");
    let json = check(&["--json"], &data);
    assert!(json.code == 0 && json.out.contains("\"problems\":[]"), "{json:?}");
    assert_eq!(listing(&data), before, "nothing is written");

    let metadata = data.join("__cluster_metadata-0");
    let log = metadata.join("00000000000000000000.log");
    let intact = fs::read(&log).unwrap();
    let mut corrupt = intact.clone();
    corrupt[intact.len() / 2] ^= 1;
    fs::write(&log, corrupt).unwrap();
    assert!(check(&[], &data).out.contains("00000000000000000000.log is corrupt at byte "));
    fs::write(&log, intact).unwrap();
    fs::rename(&metadata, directory.join("elsewhere")).unwrap();
    let checked = check(&[], &data);
    fails(&checked, 1, "found 1 problem");
    assert!(checked.out.contains("problem: ") && checked.out.contains("metadata.log.dir"), "{checked:?}");
    fs::write(data.join("meta.properties"), "version=0\nbroker.id=1\ncluster.id=x\n").unwrap();
    assert!(check(&[], &data).out.contains("ZooKeeper"));
    fails(&check(&[], &directory.join("none")), 1, "cannot read ");
}

/// Every file with its size and modification time.
fn listing(directory: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let (path, metadata) = entry.map(|entry| (entry.path(), entry.metadata().unwrap())).unwrap();
        found.push(format!("{} {} {:?}", path.display(), metadata.len(), metadata.modified().unwrap()));
        if metadata.is_dir() {
            found.extend(listing(&path));
        }
    }
    found.sort();
    found
}

#[test]
fn a_non_utf8_environment_variable_does_not_prevent_startup() {
    let directory = TestDir::new("code-page");
    let address = free_address().to_string();
    let data = directory.data();
    let start = [binary(), "start", "--dev", "--listen", &address, "--data-dir", data.to_str().unwrap()];
    let with_variable = [OsStr::new("env"), OsStr::from_bytes(b"LAST_USER=M\xfcller")];
    let mut broker = Server::new(&directory, with_variable.into_iter().chain(start.map(OsStr::new)));
    broker.spawn();
    let is_served = || run(&["topic", "list", "--bootstrap", &address], b"").code == 0;
    wait_until(Duration::from_secs(60), "a client is served", is_served);
}

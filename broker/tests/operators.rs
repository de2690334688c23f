//! What operators rely on: Apache Kafka's configuration files, text files from other systems, and logs that
//! explain failures.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a test of processes needs processes, files, ports and time"
)]

#[path = "cli/process.rs"]
mod process;

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{Child, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use process::{Broker, Folder, fails, free_address, millstream, offline, run};

/// A broker started with only a configuration file. Dropping it kills the process.
struct Started(Child);

impl Started {
    fn with(folder: &Folder, name: &str, content: &str) -> Self {
        let file = folder.path().join(name);
        fs::write(&file, content).unwrap();
        let log = fs::File::create(folder.path().join("log")).unwrap();
        let mut command = millstream();
        command
            .arg("start")
            .arg("--config")
            .arg(&file)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log);
        let mut child = command.spawn().unwrap();
        let mut stdout = BufReader::new(child.stdout.take().unwrap());
        let mut said = String::new();
        while !said.contains("Try:") {
            assert!(stdout.read_line(&mut said).unwrap() > 0, "the broker exited: {}", folder.log());
        }
        child.stdout = Some(stdout.into_inner());
        Self(child)
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The file is written for three brokers, and has a key that Kafka does not know either.
#[test]
fn configuration_of_apache_kafka_is_taken_as_it_is() {
    let folder = Folder::new("properties");
    let (address, data) = (free_address(), folder.data());
    let content = format!(
        "# Kafka's own\r\nprocess.roles=broker,controller\r\nnode.id=4\r\ncontroller.quorum.voters=4@localhost:9093\r\n\
         listeners=PLAINTEXT://{address},CONTROLLER://:9093\r\ncontroller.listener.names=CONTROLLER\r\n\
         log.dirs={}\r\noffsets.topic.replication.factor=3\r\ndefault.replication.factor=3\r\nnum.io.threads=8\r\n\
         my.reporter.url=x\r\n",
        data.display()
    );
    let broker = Started::with(&folder, "server.properties", &content);
    let on = |arguments: &[&str], input: &str| {
        let done = run(&[arguments, &["--bootstrap", &address]].concat(), input.as_bytes());
        assert_eq!(done.code, 0, "{done:?}\n{}", folder.log());
        done.out
    };
    on(&["produce", "orders"], "a\n");
    assert_eq!(on(&["consume", "orders", "-e"], ""), "a\n");
    assert!(fs::read_to_string(data.join("meta.properties")).unwrap().contains("node.id=4"));
    let log = folder.log();
    for part in ["num.io.threads", "my.reporter.url", "`offsets.topic.replication.factor` is 3"] {
        assert_eq!(log.matches(part).count(), 1, "{part}: {log}");
    }
    drop(broker);
    let checked = offline(&["config", "check"], &folder.path().join("server.properties"));
    assert!(
        checked.code == 0 && checked.out.contains("note: ") && checked.out.ends_with(" is fine\n"),
        "{checked:?}"
    );
}

#[test]
fn why_a_topic_cannot_be_created_is_logged_once() {
    let broker = Broker::start("colliding");
    broker.says(&["topic", "create", "a.b"], "");
    let done = broker.run(&["produce", "a_b", "--timeout", "2"], b"x\n");
    assert_ne!(done.code, 0, "{done:?}");
    let log = broker.folder.log();
    assert_eq!(log.matches("collides with existing topic: a.b").count(), 1, "{log}");
}

#[test]
fn text_is_sent_as_one_reads_it() {
    let broker = Broker::start("windows-text");
    let file = broker.folder.path().join("users");
    let send = |options: &[&str], content: &[u8]| {
        fs::write(&file, content).unwrap();
        broker.says(&[&["produce", "users", "--file", file.to_str().unwrap()], options].concat(), "");
    };
    send(&["-K", ":"], b"\xef\xbb\xbfalice:1\r\nbob:2\r\n");
    send(
        &["--json"],
        b"\xef\xbb\xbf{\"key\":\"c\",\"payload\":\"3\"}\r\n\r\n{\"key\":\"d\",\"payload\":\"4\"}\n\n",
    );
    let read = broker.says(&["consume", "users", "-e", "-f", "%k=%s\\n"], "");
    assert_eq!(read, "alice=1\nbob=2\nc=3\nd=4\n");
}

#[test]
fn scrapers_that_know_only_plain_text_get_it() {
    let folder = Folder::new("scraper");
    let http = free_address();
    let content = format!(
        "listeners=PLAINTEXT://{}\nlog.dir={}\nhttp_listen={http}\n",
        free_address(),
        folder.data().display()
    );
    let _broker = Started::with(&folder, "broker.conf", &content);
    let ask = |accept: &str| {
        let mut stream = TcpStream::connect(&http).unwrap();
        write!(stream, "GET /metrics HTTP/1.0\r\nAccept: {accept}\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    };
    let plain = ask("text/plain;version=0.0.4");
    assert!(plain.contains("content-type: text/plain; version=0.0.4"), "{plain}");
    assert!(
        plain.contains("\n# TYPE millstream_received_bytes_total counter\n") && !plain.contains("# EOF"),
        "{plain}"
    );
    assert!(ask("*/*").contains("content-type: application/openmetrics-text"));
    let browser = ask("text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8");
    assert!(browser.contains("content-type: text/plain"), "a browser would download the response instead of showing it: {browser}");
}

#[test]
fn what_lies_in_a_data_directory_is_told_before_a_broker_runs_there() {
    let check = |arguments: &[&str], dir: &Path| offline(&[&["check-data-dir"], arguments].concat(), dir);
    let broker = Broker::start("check-data-dir");
    broker.says(&["topic", "create", "orders", "--partitions", "3"], "");
    broker.says(&["produce", "orders", "-p", "1"], "a\n");
    broker.says(
        &["group", "reset-offsets", "billing", "--topic", "orders", "--to", "beginning", "--execute"],
        "",
    );
    fails(&check(&[], &broker.folder.data()), 1, "another broker runs on it");
    let folder = broker.stop("TERM");
    let data = folder.data();
    let before = listing(&data);
    let told = check(&[], &data);
    assert!(told.code == 0 && told.out.contains("\norders\t"), "{told:?}");
    assert!(told.out.contains("node 1 of cluster ") && told.out.contains(", shut down cleanly"), "{told:?}");
    assert!(told.out.contains("\ngroups with committed offsets: 1, offsets: 3\n"), "{told:?}");
    let json = check(&["--json"], &data);
    assert!(json.code == 0 && json.out.contains("\"problems\":[]"), "{json:?}");
    assert_eq!(listing(&data), before, "nothing is written");

    let metadata = data.join("__cluster_metadata-0");
    let log = metadata.join("00000000000000000000.log");
    let whole = fs::read(&log).unwrap();
    let mut damaged = whole.clone();
    damaged[whole.len() / 2] ^= 1;
    fs::write(&log, damaged).unwrap();
    assert!(check(&[], &data).out.contains("00000000000000000000.log is corrupt at byte "));
    fs::write(&log, whole).unwrap();
    fs::rename(&metadata, folder.path().join("elsewhere")).unwrap();
    let told = check(&[], &data);
    fails(&told, 1, "found 1 problem");
    assert!(told.out.contains("problem: ") && told.out.contains("metadata.log.dir"), "{told:?}");
    fs::write(data.join("meta.properties"), "version=0\nbroker.id=1\ncluster.id=x\n").unwrap();
    assert!(check(&[], &data).out.contains("ZooKeeper"));
    fails(&check(&[], &folder.path().join("none")), 1, "cannot read ");
}

/// Every file with its size and modification time.
fn listing(folder: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let (path, facts) = entry.map(|entry| (entry.path(), entry.metadata().unwrap())).unwrap();
        found.push(format!("{} {} {:?}", path.display(), facts.len(), facts.modified().unwrap()));
        if facts.is_dir() {
            found.extend(listing(&path));
        }
    }
    found.sort();
    found
}

#[test]
fn a_variable_in_an_older_code_page_keeps_no_broker_from_starting() {
    let folder = Folder::new("code-page");
    let address = free_address();
    let mut command = millstream();
    command.args(["start", "--dev", "--listen", &address, "--data-dir"]).arg(folder.data());
    command.env("LAST_USER", std::ffi::OsStr::from_bytes(b"M\xfcller"));
    let _broker =
        Started(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    let is_served = || run(&["topic", "list", "--bootstrap", &address], b"").code == 0;
    let began = Instant::now();
    while !is_served() {
        assert!(began.elapsed() < Duration::from_secs(20), "no client is served");
        thread::sleep(Duration::from_millis(50));
    }
}

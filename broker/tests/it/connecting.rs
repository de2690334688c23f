//! How commands connect: flags, client files, profiles and the errors on both sides. Also signals.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;
use std::thread;
use std::time::Duration;

use protocol::api_key::ApiKey;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use test_broker::commands::{Outcome, binary, command, fails, finish};
use test_broker::ports::free_address;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;

const KEYS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/tls");
const TIMEOUT: Duration = Duration::from_secs(60);
const ALICE: &str = r"-X sasl.mechanisms=PLAIN -X sasl.username=alice -X sasl.password=te\a";

/// A broker with one listener of each kind. `{NAME}` in a command stands for a listener's address, and
/// `{DIR}` for the test's directory.
struct Listeners {
    server: Server,
    places: Vec<(String, String)>,
}

impl Listeners {
    fn start() -> Self {
        let directory = TestDir::new("connecting");
        let names = ["PLAIN", "MTLS", "SASL", "EXPIRED", "MAPPED", "HTTP", "NOWHERE"];
        let mut places = names.map(|name| (format!("{{{name}}}"), free_address().to_string())).to_vec();
        places.push(("{DIR}".to_owned(), directory.path().display().to_string()));
        fs::copy(format!("{KEYS}/server.jks"), directory.join("key")).unwrap();
        let listeners = "PLAIN://{PLAIN},MTLS://{MTLS},SASL://{SASL},EXPIRED://{EXPIRED},MAPPED://";
        let settings = format!(
            r#"cores = 1
            http_listen = "{{HTTP}}"
            listeners = "{listeners}{{MAPPED}}"
            advertised.listeners = "{listeners}{{NOWHERE}}"
            listener.security.protocol.map = "PLAIN:PLAINTEXT,MTLS:SSL,SASL:SASL_PLAINTEXT,EXPIRED:SSL,MAPPED:PLAINTEXT"
            inter.broker.listener.name = "PLAIN"
            listener.name.expired.ssl.keystore.location = "{KEYS}/chains/expired.pem"
            listener.name.mtls.ssl.client.auth = "required"
            ssl.keystore.location = "{{DIR}}/key"
            ssl.keystore.password = "changeit"
            ssl.truststore.location = "{KEYS}/ca.pem"
            connection.failed.authentication.delay.ms = 0
            sasl.enabled.mechanisms = "PLAIN"
            sasl.jaas.config = 'PlainLoginModule required user_alice="te\\a";'"#
        );
        Self { server: Server::with_config(&directory, &expand(&places, &settings)), places }
    }

    /// Runs a command line, which may start with variables, in the directory of the keys.
    fn run(&self, line: &str) -> Outcome {
        let words: Vec<String> = line.split(' ').map(|word| expand(&self.places, word)).collect();
        let (variables, arguments) = words.split_at(words.iter().take_while(|it| it.contains('=')).count());
        let mut command = command(binary());
        command.envs(variables.iter().filter_map(|it| it.split_once('='))).args(arguments);
        command.env("XDG_CONFIG_HOME", self.server.directory().path()).current_dir(KEYS);
        finish(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap())
    }

    #[track_caller]
    fn succeeds(&self, line: &str) -> Outcome {
        let outcome = self.run(line);
        assert_eq!(outcome.code, 0, "{line}: {outcome:?}");
        outcome
    }

    /// A command that retried until its timeout would hang.
    #[track_caller]
    fn fails(&self, line: &str, code: i32, why: &str) {
        let timeout = if line.starts_with("profile ") { "" } else { " --timeout 3600" };
        fails(&self.run(&format!("{line}{timeout}")), code, &expand(&self.places, why));
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.server.directory().join(name), expand(&self.places, text)).unwrap();
    }

    fn until_logged(&self, text: &str) {
        wait_until(TIMEOUT, text, || self.server.log().contains(text));
    }
}

fn expand(places: &[(String, String)], text: &str) -> String {
    places.iter().fold(text.to_owned(), |text, (name, value)| text.replace(name, value))
}

#[test]
fn commands_connect_in_every_known_way_and_name_the_cause_of_failures() {
    let broker = Listeners::start();
    broker.succeeds("topic create orders -b {PLAIN}");
    check_spellings_and_files(&broker);
    check_errors(&broker);
    check_profiles(&broker);
    check_log(&broker);
    check_signals(broker);
}

fn check_spellings_and_files(broker: &Listeners) {
    let mtls = "ssl.key.location=alice.pem\nssl.certificate.location=alice.pem\nsecurity.protocol=ssl\n";
    broker.write("mtls", &format!("{mtls}bootstrap.servers={{MTLS}}\nssl.ca.location=ca.pem"));
    let ca = fs::read_to_string(format!("{KEYS}/ca.pem")).unwrap();
    broker.write("inline", &format!("{mtls}ssl.ca.pem={}", ca.replace('\n', " ")));
    broker.write("0123abcd.0", &ca);
    broker.write("kcat", "sasl.mechanisms=PLAIN\nsasl.username=alice\nsasl.password=te\\a\nlinger.ms=5\n");
    for flags in [
        "--bootstrap-server PLAINTEXT://{PLAIN} --timeout 2m",
        "--brokers {NOWHERE},{PLAIN}",
        "--broker-list {PLAIN}",
        "-X brokers={SASL} -X user=alice -X pass=te\\a -X sasl.mechanism=plain",
        "-b {MTLS} -X tls.ca={DIR} -X tls.cert=alice.pem -X tls.key=alice.pem",
        "--consumer.config {DIR}/mtls",
        "-F {DIR}/mtls",
        "-b {MTLS} --producer.config {DIR}/inline",
        "-b SSL://{MTLS} --command-config {DIR}/mtls -X ssl.truststore.location=server.jks",
    ] {
        let done = broker.succeeds(&format!("topic list {flags}"));
        assert!(done.out.contains("orders") && done.err.is_empty(), "{flags}: {done:?}");
    }
    let kcat = broker.succeeds("topic list -b SASL_PLAINTEXT://{SASL} --command-config {DIR}/kcat");
    assert!(kcat.err.contains("kcat: these settings are ignored: linger.ms"), "{kcat:?}");
    let unverified =
        broker.succeeds("topic list -b SSL://{EXPIRED} -X enable.ssl.certificate.verification=false");
    assert!(unverified.err.contains("verification is disabled"), "{unverified:?}");
}

fn check_errors(broker: &Listeners) {
    for (flags, code, why) in [
        ("-b {HTTP}", 1, "cannot use {HTTP} as a broker: it is an HTTP port"),
        ("-b SSL://{HTTP} -X tls.ca=ca.pem", 4, "it is an HTTP port"),
        ("-b {MTLS}", 4, "the listener requires TLS"),
        ("-b {NOWHERE},{MTLS}", 4, "the listener requires TLS"),
        ("-b SSL://{PLAIN} -X tls.ca=ca.pem", 4, "as a plaintext listener does"),
        ("-b {MTLS} -X tls.ca=stranger.pem", 4, "is not trusted (trust store: stranger.pem)"),
        ("-b {MTLS} -X tls.ca=ca.pem", 4, "requires a client certificate"),
        ("-b {EXPIRED} -X tls.ca=chains/root.pem", 4, "\"CN=localhost\" expired on"),
        ("-b {MTLS} -X tls.ca=missing", 2, "`ssl.ca.location`: missing: No such file"),
        ("-b {SASL}", 4, "requires SASL authentication with PLAIN"),
        ("-b SASL_PLAINTEXT://{SASL}", 2, "`sasl.mechanism` is not set"),
        ("-b {SASL} -X user=alice -X pass=x", 1, "SCRAM-SHA-256 failed (the broker offers PLAIN)"),
        ("-b {PLAIN} -X user=alice -X pass=x", 1, "the listener at {PLAIN} does not use SASL"),
        ("-b {NOWHERE}", 4, "check the address"),
    ] {
        broker.fails(&format!("topic list {flags}"), code, why);
    }
    let advertised = "broker 1 is not usable at the address that it advertises (`advertised.listeners`): cannot \
                      reach a broker at {NOWHERE}";
    broker.fails("consume orders -e -b {MAPPED}", 4, advertised);
    broker.fails(&format!("topic list -b {}", controller_listener()), 1, "it is a controller listener");
}

/// Serves one connection on which ApiVersions lists only Vote, and returns the address.
fn controller_listener() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        let (mut socket, _) = listener.accept().unwrap();
        let mut head = [0; 12];
        socket.read_exact(&mut head).unwrap();
        let body = [0, 0, 2, 0, ApiKey::Vote as u8, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        socket.write_all(&[&[0, 0, 0, 4 + body.len() as u8][..], &head[8..], &body].concat()).unwrap();
        let _ = socket.read_to_end(&mut Vec::new());
    });
    address
}

fn check_profiles(broker: &Listeners) {
    let created = broker.succeeds(&format!("profile create sasl -b SASL_PLAINTEXT://{{SASL}} {ALICE}"));
    assert!(created.out.contains("the current profile is now sasl"), "{created:?}");
    broker.succeeds("profile create tls --command-config {DIR}/mtls");
    broker.fails("profile create tls -b {PLAIN}", 1, "already exists");
    broker.fails("profile create ../x -b {PLAIN}", 2, "a profile name has");
    broker.fails("profile create broken -b {MTLS} -X tls.ca=missing", 2, "No such file");
    for (path, mode) in [("", 0o700), ("profiles/sasl.json", 0o600), ("current-profile", 0o600)] {
        let metadata = fs::metadata(broker.server.directory().join("millstream").join(path)).unwrap();
        assert_eq!(metadata.permissions().mode() & 0o777, mode, "{path}");
    }
    let json = |line| serde_json::from_str::<Value>(&broker.succeeds(line).out).unwrap();
    let row = |name, current, address, protocol| {
        let bootstrap = expand(&broker.places, address);
        json!({"name": name, "current": current, "bootstrap": bootstrap, "security_protocol": protocol})
    };
    let rows = [row("sasl", true, "{SASL}", "SASL_PLAINTEXT"), row("tls", false, "{MTLS}", "SSL")];
    assert_eq!(json("profile ls --json")["profiles"], json!(rows));
    assert_eq!(json("profile show tls --json")["settings"]["ssl.ca.location"], format!("{KEYS}/ca.pem"));
    assert_eq!(json("profile show --json")["settings"].get("sasl.password"), Some(&Value::Null));
    assert!(broker.succeeds("profile show").out.contains("sasl.password\t[hidden]\nsasl.username\talice"));

    broker.succeeds("topic list");
    // The current profile's credentials are not sent to an address from anywhere else.
    broker.write("address", "bootstrap.servers={SASL}");
    for line in [
        "topic list -b {SASL}",
        "topic list -X brokers={SASL}",
        "topic list --command-config {DIR}/address",
        "MILLSTREAM_BOOTSTRAP={SASL} topic list",
    ] {
        broker.fails(line, 4, "requires SASL authentication");
    }
    broker.succeeds("topic list -b {SASL} --profile sasl");
    broker.succeeds("MILLSTREAM_PROFILE=tls topic list -b {MTLS}");
    broker.succeeds("MILLSTREAM_PROFILE=missing MILLSTREAM_BOOTSTRAP={NOWHERE} topic list --profile tls");
    broker.succeeds("MILLSTREAM_BOOTSTRAP={PLAIN} topic list --command-config {DIR}/address");
    broker.succeeds("topic list -b {PLAIN} --command-config {DIR}/address");
    broker.fails("topic list -b {PLAIN} --profile missing", 2, "profile missing: there is no such profile");
    broker.fails("topic list --bootstrap=", 2, "the address is empty");
    broker.fails("topic list -X sasl.password=other", 1, "using the current profile, sasl");

    broker.fails("profile use missing", 1, "there is no such profile");
    broker.succeeds("profile use tls");
    broker.succeeds("profile delete tls");
    broker.fails("profile show", 1, "there is no current profile");
    broker.fails("profile delete tls", 1, "there is no such profile");
}

fn check_log(broker: &Listeners) {
    // CreateTopics version 1, from a client whose id has a line break.
    let old = b"\0\0\0\x0d\0\x13\0\x01\0\0\0\x07\0\x03a\nb";
    let unknown = b"\0\0\0\x0b\x7f\0\0\0\0\0\0\x07\0\x01c";
    for request in [&old[..], old, old, unknown, b"GET / HTTP/1.1\r\n\r\n", b"\0\0\0\x01\0", b"\x7f\0\0\0"] {
        let mut socket = TcpStream::connect(broker.server.address()).unwrap();
        socket.write_all(request).unwrap();
        assert_eq!(socket.read(&mut [0]).unwrap_or(0), 0);
    }
    for text in [
        r#"listener="PLAIN" client_id="a\nb" api="CreateTopics" version=1 supported="2-7""#,
        r#"client "c" sent API key 32512"#,
        "the client speaks HTTP",
        "the client speaks TLS",
        "a request cannot be decoded",
        "invalid request size",
    ] {
        broker.until_logged(text);
        assert_eq!(broker.server.log().matches(text).count(), 1, "{text}");
    }
}

fn check_signals(broker: Listeners) {
    let directory = broker.server.directory();
    fs::copy(format!("{KEYS}/chains/other_dns_name.pem"), directory.join("next")).unwrap();
    fs::rename(directory.join("next"), directory.join("key")).unwrap();
    let pid = Pid::from_raw(broker.server.pid().try_into().unwrap()).unwrap();
    for signal in [Signal::USR1, Signal::USR2, Signal::PIPE, Signal::HUP] {
        kill_process(pid, signal).unwrap();
    }
    broker.until_logged("received SIGHUP");
    broker.until_logged("new keys are in use");
    let names = "is not valid for host 127.0.0.1, only for \"kafka.example.org\"";
    broker.fails("topic list -b {MTLS} -X tls.ca=chains/root.pem", 4, names);
    broker.server.shut_down();
}

#[test]
fn broker_outlives_its_terminal() {
    let server = Server::start_mute("hangup", &["--shards", "1"]);
    kill_process(Pid::from_raw(server.pid().try_into().unwrap()).unwrap(), Signal::HUP).unwrap();
    server.stdout_of(&["topic", "create", "orders"], "");
    server.shut_down();
}

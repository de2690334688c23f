//! The ports of the schema registry and of the REST proxy, and producing through the proxy.

mod access;
mod isolation;
mod lag;
mod produce;
pub(crate) mod schemas;
mod streams;

use std::io::{Read, Write};
use std::net::TcpListener;
use std::time::Duration;

use serde_json::{Value, json};
use test_broker::commands::{fails, run};
use test_broker::http::{Http, Response};
use test_broker::server::Server;
use test_support::test_dir::TestDir;

use crate::console::{self, column};

const TIMEOUT: Duration = Duration::from_secs(60);
const PORTS: [&str; 2] = ["schema_registry_listen=127.0.0.1:0", "rest_listen=127.0.0.1:0"];

/// A broker with clients of both ports.
struct Gateways {
    server: Server,
    registry: Http,
    rest: Http,
}

impl Gateways {
    fn start(name: &str, settings: &[&str]) -> Self {
        Self::of(console::start(name, &[&PORTS, settings].concat()).0)
    }

    fn of(mut server: Server) -> Self {
        Self { registry: Http::at(&mut server, "registry"), rest: Http::at(&mut server, "rest"), server }
    }

    #[track_caller]
    fn run(&self, command: &str) -> String {
        self.server.stdout_of(&Vec::from_iter(command.split(' ')), "")
    }

    fn v2(&self, format: &str, topic: &str, body: &Value) -> Response {
        let http = self.rest.with("Content-Type", &format!("application/vnd.kafka.{format}.v2+json"));
        http.post(&format!("/topics/{topic}"), body)
    }

    /// Returns the report of one record.
    #[track_caller]
    fn v3(&self, topic: &str, record: &Value) -> Value {
        self.rest.post(&records_path(&self.server, topic), record).json()
    }
}

fn records_path(server: &Server, topic: &str) -> String {
    let meta = std::fs::read_to_string(server.data().join("meta.properties")).unwrap();
    let cluster = meta.lines().find_map(|line| line.strip_prefix("cluster.id=")).unwrap();
    format!("/v3/clusters/{cluster}/topics/{topic}/records")
}

fn string(text: impl ToString) -> Value {
    json!({"type": "STRING", "data": text.to_string()})
}

/// The `error_code`, or the status of a response that has none.
pub(crate) fn code(response: Response) -> u64 {
    let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    body["error_code"].as_u64().unwrap_or(response.status.into())
}

#[test]
fn a_default_port_that_is_taken_is_a_warning() {
    let mut first = Server::start("gateways-dev-1", &["--shards", "1"]);
    let mut second = Server::start("gateways-dev-2", &["--shards", "1"]);
    first.until_banner();
    second.until_banner();
    for port in [8081, 8082] {
        let serves = |server: &Server| server.banner().contains(&format!("  http://127.0.0.1:{port}\n"));
        assert!(!serves(&first) || !serves(&second));
        for server in [&first, &second] {
            assert_ne!(serves(server), server.log().contains(&format!("is not served on 127.0.0.1:{port}")));
        }
    }
}

#[test]
fn a_configured_port_must_be_usable() {
    let (directory, taken) = (TestDir::new("gateways-taken"), TcpListener::bind("127.0.0.1:0").unwrap());
    let address = taken.local_addr().unwrap();
    let [rest, registry] = ["rest", "schema_registry"].map(|name| format!("{name}_listen={address}"));
    let data = format!("log.dirs={}", directory.data().display());
    let check = |other: &str| run(&["config", "check", "--set", &data, "--set", &rest, "--set", other], b"");
    fails(&check(&registry), 1, "`schema_registry_listen` has the same port");
    fails(&check("http_tls=true"), 1, "listener HTTP");
    fails(&check("schema_registry_listen=0.0.0.0:0"), 1, "gateway_allow_anonymous");
    let log = Server::prepare(&directory, &[], &["--shards", "1", "--set", &rest]).expect_refusal();
    assert!(log.contains("cannot serve the REST proxy on"), "{log}");
}

#[test]
fn more_clients_than_the_connection_limit_are_all_served() {
    let wrapper = ["sh", "-c", "ulimit -n 256 && exec \"$@\""].map(str::to_owned);
    let mut server = Server::start_wrapped("gateways-crowd", &wrapper, &["--shards", "1", "--set", PORTS[1]]);
    let rest = Http::at(&mut server, "rest");
    let mut clients: Vec<_> = (0..100).map(|_| rest.connect()).collect();
    clients.iter_mut().for_each(|it| it.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap());
    // Like a connection pool, these keep their connection unless the response closes it.
    clients.retain_mut(|client| {
        let mut bytes = [0; 1000];
        let length = client.read(&mut bytes).unwrap();
        let response = Response::read(&bytes[..length]);
        assert_eq!(response.status, 200, "{response:?}");
        response.header("connection") != Some("close")
    });
    assert!(clients.len() <= 24 && server.log().contains("at its connection limit"), "{}", clients.len());
}

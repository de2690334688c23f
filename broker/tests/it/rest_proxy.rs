//! The REST proxy's consumers, reads of a partition, metadata and administration.

mod access;
mod admin;
mod cluster;
mod consumers;
mod reads;

use std::time::Duration;

use serde_json::{Value, json};
use test_broker::http::{Http, Response};
use test_broker::server::Server;

use crate::console::column;
use crate::gateways::code;
use crate::gateways::schemas::replay_registry_exchanges;

const TIMEOUT: Duration = Duration::from_secs(60);
const SETTINGS: [&str; 3] =
    ["rest_listen=127.0.0.1:0", "group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1"];

/// Starts a broker with the topic `t`, which has two partitions. The first has the values 0 to 4.
fn start(name: &str, more: &[&str]) -> (Server, Http) {
    let (mut server, _) = crate::console::start(name, &[&SETTINGS, more].concat());
    fill(&server);
    let http = Http::at(&mut server, "rest");
    (server, http)
}

fn fill(server: &Server) {
    server.stdout_of(&["topic", "create", "t", "--partitions", "2"], "");
    produce(server, 0, "0\n1\n2\n3\n4\n");
}

fn produce(server: &Server, partition: i32, lines: &str) {
    server.stdout_of(&["produce", "t", "-p", &partition.to_string()], lines);
}

fn path_of(url: &Value) -> String {
    format!("/{}", url.as_str().unwrap().splitn(4, '/').nth(3).unwrap())
}

fn cluster_path(http: &Http) -> String {
    path_of(&http.get("/v3/clusters").json()["data"][0]["metadata"]["self"])
}

fn first_partition() -> Value {
    json!({"partitions": [{"topic": "t", "partition": 0}]})
}

fn at_offset(offset: i64) -> Value {
    json!({"offsets": [{"topic": "t", "partition": 0, "offset": offset}]})
}

/// A consumer instance of the group `g`.
struct Instance {
    http: Http,
    path: String,
}

impl Instance {
    /// Unless `options` differ, it reads JSON from the beginning.
    fn create(http: &Http, options: Value) -> Self {
        let mut body = json!({"format": "json", "auto.offset.reset": "earliest"});
        body.as_object_mut().unwrap().extend(options.as_object().unwrap().clone());
        Self { http: http.clone(), path: path_of(&http.post("/consumers/g", &body).json()["base_uri"]) }
    }

    fn subscribed(http: &Http, options: Value) -> Self {
        let instance = Self::create(http, options);
        assert_eq!(instance.post("/subscription", json!({"topics": ["t"]})), 204);
        instance
    }

    fn through(&self, http: &Http) -> Self {
        Self { http: http.clone(), path: self.path.clone() }
    }

    fn get(&self, resource: &str) -> Response {
        self.http.get(&format!("{}{resource}", self.path))
    }

    fn post(&self, resource: &str, body: Value) -> u64 {
        code(self.http.post(&format!("{}{resource}", self.path), &body))
    }

    fn delete(&self) -> u64 {
        code(self.http.delete(&self.path))
    }

    /// Waits for records, and returns their values.
    #[track_caller]
    fn poll(&self, query: &str) -> Value {
        column(&self.get(&format!("/records?timeout=30000&{query}")).json(), "value")
    }

    /// The group's offset in the first partition.
    fn committed(&self) -> Value {
        let response = self.http.send("GET", &format!("{}/offsets", self.path), &first_partition());
        response.json()["offsets"][0].clone()
    }
}

#[test]
fn responses_equal_those_recorded_from_confluents_proxy() {
    let settings =
        [&SETTINGS[..], &["schema_registry_listen=127.0.0.1:0", "node.id=1", "num.partitions=1"]].concat();
    let (mut server, _) = crate::console::start("rest-recorded", &settings);
    replay_registry_exchanges(&Http::at(&mut server, "registry"));
    let http = Http::at(&mut server, "rest").with("Host", "localhost:8082");
    let exchanges = include_str!("../fixtures/rest/exchanges.jsonl")
        .replace("MfWi5YjbNie9GOxSSeRRgw", cluster_path(&http).rsplit('/').next().unwrap())
        .replace("\"port\": 9092", &format!("\"port\": {}", server.address().port()));
    for line in exchanges.lines() {
        let exchange: Value = serde_json::from_str(line).unwrap();
        let text = |field: &str| match &exchange[field] {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        let client = http.with("Content-Type", &text("content_type")).with("Accept", &text("accept"));
        let response = Response::read(send_unchunked(&client, &text("method"), &text("path"), &text("body")));
        assert_eq!(
            comparable(&response.text()),
            comparable(&text("response")),
            "{line}\n{}",
            response.text()
        );
        assert_eq!(exchange["status"], response.status, "{line}");
    }
}

/// Uses HTTP/1.0, whose streamed responses have no framing.
fn send_unchunked(http: &Http, method: &str, path: &str, body: &str) -> std::net::TcpStream {
    let (mut stream, head) =
        (http.connect(), http.head(method, path, body.len()).replace("HTTP/1.1", "HTTP/1.0"));
    std::io::Write::write_all(&mut stream, (head + body).as_bytes()).unwrap();
    stream
}

/// The JSON values of a body, without times and the wording of messages.
fn comparable(body: &str) -> Vec<Value> {
    let mut values: Vec<Value> =
        serde_json::Deserializer::from_str(body).into_iter().map(Result::unwrap).collect();
    for value in &mut values {
        for pointer in ["/message", "/timestamp", "/successes/0/timestamp"] {
            value.pointer_mut(pointer).map(Value::take);
        }
    }
    values
}

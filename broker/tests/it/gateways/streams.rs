//! v3 requests that stay open.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader};
use std::iter;
use std::net::TcpStream;

use super::*;
use crate::console::cluster::{start_three_nodes_with, until};

/// A chunked request and its chunked response.
pub(super) struct Stream {
    socket: BufReader<TcpStream>,
    reports: VecDeque<Value>,
}

impl Stream {
    pub(super) fn open(http: &Http, path: &str) -> Self {
        let head = http.head("POST", path, 0).replace("Content-Length: 0", "Transfer-Encoding: chunked");
        let mut socket = BufReader::new(http.connect());
        socket.get_mut().write_all(head.as_bytes()).unwrap();
        let interim = head.contains("100-continue").then_some("HTTP/1.1 100 Continue");
        for status in interim.into_iter().chain(["HTTP/1.1 200 OK"]) {
            let head: Vec<_> =
                socket.by_ref().lines().map(Result::unwrap).take_while(|it| !it.is_empty()).collect();
            assert_eq!(head[0], status);
        }
        Self { socket, reports: VecDeque::new() }
    }

    pub(super) fn send(&mut self, text: &str) {
        self.socket.get_mut().write_all(format!("{:x}\r\n{text}\r\n", text.len()).as_bytes()).unwrap();
    }

    /// `None` at the end of the response.
    pub(super) fn report(&mut self) -> Option<Value> {
        if self.reports.is_empty() {
            let length = self.socket.by_ref().lines().next().unwrap().unwrap();
            let mut chunk = vec![0; usize::from_str_radix(&length, 16).unwrap() + 2];
            self.socket.read_exact(&mut chunk).unwrap();
            self.reports =
                serde_json::Deserializer::from_slice(&chunk).into_iter().map(Result::unwrap).collect();
        }
        self.reports.pop_front()
    }

    pub(super) fn exchange(&mut self, text: &str) -> Value {
        self.send(text);
        self.report().unwrap()
    }

    /// Ends the request, and returns the remaining reports.
    pub(super) fn finish(mut self) -> Value {
        self.send("");
        iter::from_fn(|| self.report()).collect()
    }
}

#[test]
fn each_record_is_reported_while_the_request_is_open() {
    let it = Gateways::start("rest-duplex", &[]);
    let mut stream = Stream::open(&it.rest.with("Expect", "100-continue"), &records_path(&it.server, "t"));
    assert_eq!(stream.exchange(r#"{"value":{"type":"JSON","data": [1, 2]}} {"value":{"ty"#)["offset"], 0);
    assert_eq!(stream.exchange(r#"pe":"BINARY","data":"eA=="}}"#)["offset"], 1);
    for bad in ["text\n", "{1}", "[{}]", r#"{"valeu":{}}"#, r#"{"value":{"type":"STRING","data":1}}"#] {
        assert_eq!(stream.exchange(bad)["error_code"], 400, "{bad}");
    }
    assert_eq!(
        stream.exchange(&json!({"value": string("x".repeat(2 << 20))}).to_string())["error_code"],
        413
    );
    stream.send("{}{\"key\":");
    assert_eq!(column(&stream.finish(), "error_code"), json!([200, 400]));
    assert_eq!(it.run("consume t -e -f %s;"), "[1,2];x;;");
}

#[test]
#[ignore = "slow"]
fn a_long_stream_keeps_its_order_around_refused_records() {
    let it = Gateways::start("rest-long", &[]);
    it.run("topic create t --partitions 3 -c cleanup.policy=compact");
    let mut stream = Stream::open(&it.rest, &records_path(&it.server, "t"));
    let (numbers, has_key, value) =
        (0..6000, |number| number % 1100 != 0, string("v".repeat(1000)).to_string());
    for number in numbers.clone() {
        stream.send(&format!(
            "{{\"key\":{},\"value\":{value}}}\n",
            json!(has_key(number).then(|| string(number)))
        ));
    }
    let (reports, mut expected) = (stream.finish(), [const { String::new() }; 3]);
    for number in numbers {
        let report = &reports[number];
        assert_eq!(report["error_code"], if has_key(number) { 200 } else { 40002 }, "{report}");
        if let Some(partition) = report["partition_id"].as_u64() {
            expected[partition as usize] += &format!("{}={number};", report["offset"]);
        }
    }
    assert_eq!(
        [0, 1, 2].map(|partition| it.run(&format!("consume t -p {partition} -e -f %o=%k;"))),
        expected
    );
}

#[test]
#[ignore = "slow"]
fn a_stream_survives_the_loss_of_its_leader_without_duplicates() {
    let [mut first, _second, mut leader] = start_three_nodes_with(&PORTS);
    let is_up = |it: &Value| column(&it["brokers"], "state") == json!(["up", "up", "up"]);
    until(&Http::of(&mut first), "/v1/cluster", is_up);
    let it = Gateways::of(first);
    it.run("topic create t --replica-assignment 3:2:1");
    let mut stream = Stream::open(&it.rest, &records_path(&it.server, "t"));
    assert_eq!(stream.exchange(&json!({"value": string(0)}).to_string())["offset"], 0);
    for number in 1..400 {
        stream.send(&json!({"value": string(number)}).to_string());
        if number == 200 {
            leader.kill();
        }
    }
    let reports = stream.finish();
    assert_eq!(column(&reports, "offset"), Value::from_iter(1..400), "{}", reports[398]);
    assert_eq!(it.run("consume t -e"), (0..400).map(|number| format!("{number}\n")).collect::<String>());
}

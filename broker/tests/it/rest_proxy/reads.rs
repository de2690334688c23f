//! Reads of a partition, as pages and as server-sent events.

use std::io::{BufRead, BufReader, Lines};
use std::net::TcpStream;

use serde_json::{Value, json};
use test_broker::http::Http;
use test_broker::transactional_producer::TransactionalProducer;
use test_support::polling::wait_until;

use super::{Instance, TIMEOUT, code, column, produce, send_unchunked, start};

pub(super) const RECORDS: &str = "/topics/t/partitions/0/records?format=json";

pub(super) struct Events(Lines<BufReader<TcpStream>>);

impl Events {
    pub(super) fn open(http: &Http, query: &str) -> Self {
        let stream = send_unchunked(
            &http.with("Accept", "text/event-stream"),
            "GET",
            &format!("{RECORDS}&{query}"),
            "",
        );
        let mut events = Self(BufReader::new(stream).lines());
        assert_eq!(events.field("content-type").unwrap(), "text/event-stream");
        events
    }

    /// Skips to the next field with this name. `None` at the end of the stream.
    pub(super) fn field(&mut self, name: &str) -> Option<String> {
        let lines = self.0.by_ref().take(30).map(Result::unwrap);
        { lines }.find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(": ")?.to_owned()))
    }

    pub(super) fn data(&mut self) -> Value {
        serde_json::from_str(&self.field("data").unwrap()).unwrap()
    }
}

/// The values of a page, and its next offset.
#[track_caller]
fn page(http: &Http, query: &str) -> Value {
    let page = http.get(&format!("{RECORDS}&{query}")).json();
    json!([column(&page["records"], "value"), page["next_offset"]])
}

#[test]
#[ignore = "slow"]
fn pages_start_anywhere_and_name_the_next_offset() {
    let (server, http) = start("rest-pages", &[]);
    assert_eq!(page(&http, "count=2"), json!([[0, 1], 2]));
    assert_eq!(page(&http, "offset=2"), json!([[2, 3, 4], 5]));
    assert_eq!(page(&http, "timestamp=1&max_bytes=0"), json!([[0], 1]));
    for query in ["offset=latest", "offset=5&timeout=50", "timestamp=2200-01-01T00:00:00Z"] {
        assert_eq!(page(&http, query), json!([[], 5]));
    }
    for (query, expected) in
        [("offset=6", 40002), ("offset=-1", 400), ("count=0", 400), ("key.format=x", 42204)]
    {
        assert_eq!(code(http.get(&format!("{RECORDS}&{query}"))), expected, "{query}");
    }
    assert_eq!(code(http.get("/topics/t/partitions/2/records")), 40402);
    assert_eq!(code(http.get("/topics/none/partitions/0/records")), 40403);

    let mut client = server.client();
    let leader = client.topics().unwrap()[0].leader(0).unwrap();
    client.delete_records(leader, "t", &[(0, 3)]).unwrap();
    assert_eq!(code(http.get(&format!("{RECORDS}&offset=1"))), 40002);
    assert_eq!(page(&http, "offset=earliest"), json!([[3, 4], 5]));

    let large = json!("x".repeat(5 << 20));
    server.stdout_of(&["produce", "t", "-p", "0", "-z", "zstd"], &format!("{large}\n6\n"));
    assert_eq!(page(&http, "offset=4"), json!([[4], 5]));
    assert!(page(&http, "offset=5") == json!([[large], 6]));
}

#[test]
fn a_read_fails_rather_than_skip_or_alter_a_record() {
    let (server, http) = start("rest-faithful", &[]);
    assert_eq!(server.run(&["produce", "t", "-p", "0"], b"caf\xe9\n").code, 0);
    let text = |query| http.get(&format!("/topics/t/partitions/0/records?format=string&{query}"));
    assert_eq!(column(&text("offset=4").json()["records"], "value"), json!(["4"]));
    assert_eq!(code(text("offset=5")), 40801);

    let mut client = server.client();
    let leader = client.topics().unwrap()[0].leader(0).unwrap();
    client.delete_records(leader, "t", &[(0, 3)]).unwrap();
    assert_eq!(code(http.with("Last-Event-ID", "1").get(RECORDS)), 40002);
}

#[test]
fn a_stream_follows_the_partition_resumes_and_ends_with_its_client() {
    let (server, http) = start("rest-events", &[]);
    let has_readers = || server.sum("millstream_gateway_partition_reads") > 0;
    let mut live = Events::open(&http, "offset=latest");
    assert_eq!(live.field("id").unwrap(), "4");
    produce(&server, 0, "5\n");
    assert_eq!(live.data()["value"], 5);
    let mut resumed = Events::open(&http.with("Last-Event-ID", "2"), "offset=latest");
    assert_eq!((resumed.field("id").unwrap().as_str(), &resumed.data()["value"]), ("3", &json!(3)));
    assert!(has_readers());
    wait_until(TIMEOUT, "they take no worker", || server.sum("millstream_gateway_workers") == 0);
    drop((live, resumed));
    wait_until(TIMEOUT, "the readers end", || !has_readers());
}

#[test]
fn the_isolation_level_hides_aborted_transactions() {
    let (server, http) = start("rest-isolation", &[]);
    let mut producer = TransactionalProducer::new(&server, "writer");
    producer.send("t", 0, "5");
    assert_eq!(page(&http, "offset=4"), json!([[4], 5]));
    producer.abort().unwrap();
    wait_until(TIMEOUT, "the transaction is skipped", || page(&http, "offset=4") == json!([[4], 7]));
    assert_eq!(page(&http, "offset=4&isolation.level=read_uncommitted"), json!([[4, 5], 7]));
    let instance = Instance::subscribed(&http, json!({"isolation.level": "read_committed"}));
    assert_eq!(instance.poll(""), json!([0, 1, 2, 3, 4]));
}

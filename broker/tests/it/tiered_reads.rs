//! Reads from the directory store, through its threads and the real event loop.

use std::time::Duration;

use test_broker::commands::fails;
use test_broker::http::Http;
use test_broker::ports::free_address;
use test_broker::server::Server;
use test_support::polling::wait_until;

const SETTINGS: [&str; 9] = [
    "remote.log.storage.system.enable=true",
    "remote.log.manager.task.interval.ms=100",
    "rlmm.config.remote.log.metadata.topic.num.partitions=1",
    "log.initial.task.delay.ms=100",
    "log.retention.check.interval.ms=100",
    "log.segment.delete.delay.ms=0",
    "log.segment.bytes=2000000",
    "log.local.retention.bytes=1",
    "rsm.config.fetch.chunk.cache.size=1000000",
];

fn start(settings: &[&str]) -> Server {
    let arguments: Vec<&str> = SETTINGS.iter().chain(settings).flat_map(|it| ["--set", *it]).collect();
    Server::start("tiered-reads", &arguments)
}

/// Creates a topic whose first segment is remote, and returns its records. Some are larger than a chunk.
fn fill(server: &Server, topic: &str, index_interval_bytes: usize) -> String {
    let padding = |number| ".".repeat(if number % 500 == 7 { 600_000 } else { 1000 });
    let lines: String = (0..2000).map(|number| format!("{number}{}\n", padding(number))).collect();
    let interval = format!("index.interval.bytes={index_interval_bytes}");
    server.stdout_of(&["topic", "create", topic, "-c", "remote.storage.enable=true", "-c", &interval], "");
    server.stdout_of(&["produce", topic], &lines);
    let first_segment = server.data().join(format!("{topic}-0/{:020}.log", 0));
    wait_until(Duration::from_secs(60), "the first segment is remote", || !first_segment.exists());
    lines
}

#[test]
#[ignore = "slow"]
fn segments_larger_than_the_cache_are_consumed_with_and_without_an_offset_index() {
    let server = start(&[]);
    for (topic, index_interval_bytes) in [("dense", 4096), ("sparse", 1 << 30)] {
        let lines = fill(&server, topic, index_interval_bytes);
        let consumed = server.stdout_of(&["consume", topic, "-e"], "");
        assert!(consumed == lines, "{topic} returned {} of {} bytes", consumed.len(), lines.len());
    }
    server.shut_down();
}

#[test]
fn the_console_does_not_take_a_slow_download_for_a_gap() {
    // The quota admits one download, and a large record needs two.
    let mut server = start(&["remote.log.manager.fetch.max.bytes.per.second=1"]);
    fill(&server, "slow", 1 << 30);
    let response = Http::of(&mut server).get("/v1/topics/slow/partitions/0/messages/7");
    assert_eq!(response.status, 503, "{}", response.text());
    assert!(response.text().contains("slow [0] is still being downloaded"), "{}", response.text());
    server.shut_down();
}

#[test]
#[ignore = "slow"]
fn consume_fails_while_the_store_is_down() {
    let mut server = start(&[]);
    fill(&server, "remote", 4096);
    assert!(server.stop().success());
    let endpoint = format!("s3.endpoint.url=http://{}", free_address());
    let store = [&*endpoint, "s3.bucket.name=b", "aws.access.key.id=k", "aws.secret.access.key=s"];
    let store = store.map(|it| format!("rsm.config.storage.{it}"));
    let settings = SETTINGS.into_iter().chain(store.iter().map(String::as_str));
    let server =
        Server::start_in(&server.directory(), &Vec::from_iter(settings.flat_map(|it| ["--set", it])));
    let outcome = server.run(&["consume", "remote", "-e", "--timeout", "6s", "--idle-timeout", "5s"], b"");
    fails(&outcome, 1, "the object store fails");
    server.shut_down();
}

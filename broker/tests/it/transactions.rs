//! Transactions, and what operators see of them.

use std::io::{BufRead, BufReader};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use protocol::records::compression::{Codec, decompress};
use serde_json::{Value, json};
use test_broker::commands::fails;
use test_broker::http::Http;
use test_broker::server::Server;
use test_broker::transactional_producer::TransactionalProducer;
use test_support::archive;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Consumes a partition at the given isolation level.
fn read(broker: &Server, partition: &str, isolation: &str) -> String {
    let arguments = ["consume", "orders", "-p", partition, "-o", "beginning", "-e", "--isolation", isolation];
    broker.stdout_of(&arguments, "").replace('\n', " ").trim_end().to_owned()
}

/// Consumes partition 0 up to an open transaction that may withhold committed records, without waiting.
fn read_stable(broker: &Server) -> String {
    broker.run(&["consume", "orders", "-p", "0", "--idle-timeout", "1ms"], b"").out.trim_end().to_owned()
}

#[test]
fn consume_waits_for_a_transaction_and_fails_if_it_stays_open() {
    let broker = Server::start("transactions-consume", &["--shards", "1"]);
    broker.stdout_of(&["produce", "orders"], "first\n");
    let mut open = TransactionalProducer::new(&broker, "open");
    open.send("orders", 0, "held");
    assert_eq!(read(&broker, "0", "read_committed"), "first", "nothing that is committed is missing");
    let later = client::time::now_ms() + 60_000;
    broker.stdout_of(&["produce", "orders", "--json"], &json!({"payload": "later", "ts": later}).to_string());
    assert_eq!(broker.stdout_of(&["consume", "orders", "--until", &later.to_string()], ""), "first\n");
    assert_eq!(broker.stdout_of(&["consume", "orders", "-o", "end", "-e"], ""), "");
    for end in [&["-e"][..], &["--idle-timeout", "100ms"]] {
        let outcome = broker.run(&[&["consume", "orders"], end].concat(), b"");
        fails(&outcome, 1, "incomplete: orders [0]: 2 offsets are in or behind an open transaction");
    }
    let mut process = broker.spawn_command(&["consume", "orders", "-e"]);
    let mut lines = BufReader::new(process.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "first");
    open.commit().unwrap();
    assert_eq!(Vec::from_iter(lines), ["held", "later"]);
    assert!(process.wait().unwrap().success());
}

#[test]
fn transactions_are_atomic_for_read_committed_consumers() {
    let broker = Server::start("transactions", &["--shards", "2"]);
    broker.stdout_of(&["topic", "create", "orders", "--partitions", "2"], "");
    let mut first = TransactionalProducer::new(&broker, "billing");
    first.send("orders", 0, "a");
    first.send("orders", 1, "b");
    assert_eq!(read(&broker, "0", "read_uncommitted"), "a");
    assert_eq!(read(&broker, "0", "read_committed"), "", "it is not decided");

    let described = broker.stdout_of(&["transaction", "describe", "billing", "--json"], "");
    let transaction = &serde_json::from_str::<Value>(&described).unwrap()["transactions"][0];
    assert_eq!(
        (&transaction["state"], &transaction["partitions"][1]["index"]),
        (&"Ongoing".into(), &1.into())
    );
    let shown = broker.stdout_of(&["transaction", "list", "--state", "Ongoing"], "");
    assert!(
        shown.starts_with("TRANSACTIONAL ID\tSTATE\tPRODUCER\tCOORDINATOR\nbilling\tOngoing\t"),
        "{shown}"
    );

    first.commit().unwrap();
    assert_eq!((&*read(&broker, "0", "read_committed"), &*read(&broker, "1", "read_committed")), ("a", "b"));
    first.send("orders", 0, "never");
    first.abort().unwrap();
    assert_eq!(read(&broker, "0", "read_committed"), "a");
    assert_eq!(read(&broker, "0", "read_uncommitted"), "a never");

    // A second producer with the same transactional id aborts the first one's open transaction and fences it.
    first.send("orders", 0, "late");
    let mut second = TransactionalProducer::new(&broker, "billing");
    assert!(first.commit().is_err(), "the first producer is fenced");
    second.send("orders", 0, "c");
    second.commit().unwrap();
    assert_eq!(read(&broker, "0", "read_committed"), "a c");
}

#[test]
fn operators_find_and_end_transactions() {
    let broker = Server::start("transactions-ended", &["--shards", "2"]);
    broker.stdout_of(&["topic", "create", "orders"], "");
    fails(&broker.run(&["transaction", "describe", "nobody"], b""), 1, "there is no transactional id nobody");
    fails(&broker.run(&["transaction", "abort", "nobody"], b""), 1, "there is no transactional id nobody");
    let mut stuck = TransactionalProducer::new(&broker, "stuck");
    stuck.send("orders", 0, "a");
    let hanging = ["transaction", "list", "--hanging", "--silent-for", "0"];
    assert_eq!(broker.stdout_of(&hanging, "").lines().count(), 1, "its coordinator knows of it");
    assert_eq!(broker.stdout_of(&["transaction", "abort", "stuck"], ""), "stuck aborted\n");
    broker.stdout_of(&["produce", "orders"], "b\n");
    wait_until(TIMEOUT, "read_committed consumers continue", || read_stable(&broker) == "b");
    assert!(stuck.commit().is_err(), "the producer is fenced");

    // With `__transaction_state` deleted, no coordinator will ever end this transaction.
    let mut lost = TransactionalProducer::new(&broker, "lost");
    lost.send("orders", 0, "c");
    broker.stdout_of(&["topic", "delete", "__transaction_state", "--yes"], "");
    broker.stdout_of(&["produce", "orders"], "d\n");
    assert_eq!(read_stable(&broker), "b");
    let found = broker.stdout_of(&hanging, "");
    assert!(found.lines().nth(1).is_some_and(|line| line.starts_with("orders [0]\t")), "{found}");
    let ended = broker
        .stdout_of(&["transaction", "abort", "--hanging", "--silent-for", "0", "--topic", "orders"], "");
    assert!(ended.starts_with("orders [0] from offset ") && ended.ends_with(" aborted\n"), "{ended}");
    assert_eq!(read(&broker, "0", "read_committed"), "b d");
}

#[test]
#[ignore = "slow"]
fn transactions_that_end_during_the_search_do_not_hang() {
    let broker = Server::start("transactions-busy", &["--shards", "2"]);
    broker.stdout_of(&["topic", "create", "orders"], "");
    let mut busy = TransactionalProducer::new(&broker, "busy");
    let hanging = ["transaction", "list", "--hanging", "--silent-for", "0", "--topic", "orders"];
    let is_done = AtomicBool::new(false);
    let listed: Vec<_> = thread::scope(|scope| {
        scope.spawn(|| {
            let started = Instant::now();
            while !is_done.load(Ordering::Relaxed) && started.elapsed() < TIMEOUT {
                busy.send("orders", 0, "a");
                thread::sleep(Duration::from_millis(5));
                busy.commit().unwrap();
                thread::sleep(Duration::from_millis(5));
            }
        });
        let listed = (0..20).map(|_| broker.stdout_of(&hanging, "")).collect();
        is_done.store(true, Ordering::Relaxed);
        listed
    });
    assert!(listed.iter().all(|it| it.lines().count() == 1), "{listed:?}");
}

/// A fixture that version 0.1.0 left after a client used AddPartitionsToTxn 5 and EndTxn 4: no marker was
/// written. `shop` committed three transactions in `orders` over two epochs, two of them with offsets of
/// `billing`, and aborted one in `aborted`. `unsure` committed, aborted and committed in `mixed`.
fn with_missing_markers() -> Server {
    let directory = TestDir::new("transactions-hanging");
    let compressed = include_bytes!("../fixtures/refused-markers.tar.zst");
    for (path, bytes) in archive::extract(&decompress(Codec::Zstd, compressed, 16 << 20).unwrap()) {
        let path = directory.data().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    Server::start_in(&directory, &["--shards", "2"])
}

#[test]
fn hanging_transactions_end_as_their_coordinator_recorded() {
    let broker = with_missing_markers();
    let end = |how: &str, more: &[&str]| {
        broker.run(&[&["transaction", how, "--hanging", "--silent-for", "0"], more].concat(), b"")
    };
    assert_eq!(read_stable(&broker), "");
    fails(&end("abort", &["--topic", "orders"]), 1, "the coordinator recorded a commit");

    let committed = end("commit", &[]);
    let places = ["__consumer_offsets [1]", "orders [0]", "orders [1]"];
    assert_eq!(committed.out, places.map(|place| format!("{place} from offset 0 committed\n")).concat());
    fails(&committed, 1, "aborted [0] from offset 0 is left open: the coordinator recorded an abort");
    fails(&committed, 1, "mixed [0] from offset 0 is left open: it spans 2 committed and 1 aborted");
    assert_eq!(read(&broker, "0", "read_committed").split(' ').count(), 3);
    assert!(broker.run(&["group", "describe", "billing"], b"").out.contains("mixed [0]\t2\t"));

    assert_eq!(end("abort", &[]).out, "aborted [0] from offset 0 aborted\n");
    assert_eq!(end("commit", &["--topic", "mixed", "--force"]).out, "mixed [0] from offset 0 committed\n");
    assert_eq!(end("list", &[]).out.lines().count(), 1);
}

#[test]
fn the_console_lists_and_aborts_an_open_transaction() {
    let mut broker =
        Server::start("transactions-console", &["--shards", "2", "--set", "console_writes=true"]);
    let http = Http::of(&mut broker);
    broker.stdout_of(&["topic", "create", "orders", "--partitions", "2"], "");
    let (_idle, mut stuck) =
        (TransactionalProducer::new(&broker, "idle"), TransactionalProducer::new(&broker, "stuck"));
    stuck.send("orders", 1, "a");
    assert_eq!(http.get("/v1/transactions").json()["total"], 2);
    let open = &http.get("/v1/transactions?state=ongoing").json()["items"][0];
    assert_eq!((&open["id"], &open["partitions"]), (&json!("stuck"), &json!(["orders-1"])));
    assert_eq!(http.get("/v1/transactions/hanging?silent_ms=0").json()["total"], 0);
    let abort = |id: &str| http.post("/v1/transactions/abort", &json!({"id": id}));
    assert_eq!([abort("nobody").error(), abort("idle").error()], ["404 not_found", "409 conflict"]);
    abort("stuck").json();
    assert!(stuck.commit().is_err(), "the producer is fenced");
}

#[test]
fn the_console_aborts_only_hanging_transactions_that_were_not_committed() {
    let mut broker = with_missing_markers();
    broker.stop();
    broker.set_arguments(&["--shards", "2", "--set", "console_writes=true"]);
    broker.start_again();
    let http = Http::of(&mut broker);
    let hanging = |q: &str| http.get(&format!("/v1/transactions/hanging?silent_ms=0&q={q}")).json();
    assert_eq!(hanging("")["total"], 5);
    let abort = |topic: &str| {
        let producer_id = hanging(topic)["items"][0]["producer_id"].clone();
        let params = json!({"topic": topic, "partition": 0, "producer_id": producer_id, "silent_ms": 0});
        http.post("/v1/transactions/hanging/abort", &params)
    };
    assert_eq!([abort("orders").error(), abort("mixed").error()], ["409 conflict"; 2]);
    abort("aborted").json();
    assert_eq!((&hanging("")["total"], &hanging("aborted")["total"]), (&json!(4), &json!(0)));
}

//! CSV files, as scripts read them.

use std::{mem, thread};

use serde_json::Value;
use test_broker::http::Http;
use test_broker::server::Server;
use test_broker::transactional_producer::TransactionalProducer;

use super::start;

const EXPORT: &str = "/v1/topics/t/messages?format=csv";

fn with_three_records(name: &str) -> (Server, Http) {
    let (broker, api) = start(name, &["transaction.state.log.num.partitions=1"]);
    broker.stdout_of(&["produce", "t"], "a\nb\nc\n");
    (broker, api)
}

#[track_caller]
fn rows(api: &Http, query: &str) -> usize {
    String::from_utf8(api.bytes(&format!("{EXPORT}{query}"))).unwrap().lines().count() - 1
}

#[test]
fn released_columns_come_first_without_a_byte_order_mark() {
    let (_broker, api) = with_three_records("export-columns");
    let topics = "name,id,is_internal,partitions,replication_factor,under_replicated_partitions,\
                  under_min_isr_partitions,offline_partitions,size_bytes,records_in_rate,bytes_in_rate,\
                  bytes_out_rate,missing_brokers";
    let groups = "id,kind,state,coordinator,member_count,topics,lag,is_lag_partial,deleted,lag_seconds,\
                  is_lag_seconds_partial,trend,consume_rate,produce_rate,catch_up_seconds";
    for (list, columns) in [("topics", topics), ("groups", groups)] {
        let csv = api.get(&format!("/v1/{list}?format=csv")).text();
        assert!(csv.starts_with(columns), "{csv:?}");
    }
}

#[test]
fn text_that_resembles_a_formula_is_never_changed_silently() {
    let (broker, api) = start("export-formulas", &[]);
    broker.stdout_of(&["produce", "t"], "+49 30 1234\n'quoted\n");
    let export = |query| String::from_utf8(api.bytes(&format!("{EXPORT}&from=oldest{query}"))).unwrap();
    let exact = export("");
    assert!(exact.contains(",KzQ5IDMwIDEyMzQ=,base64,11,false,[]\r\n"), "{exact}");
    let readable = export("&readable=true");
    for end in
        [",escaped_columns\r\n", ",'+49 30 1234,text,11,false,[],value\r\n", ",'quoted,text,7,false,[],\r\n"]
    {
        assert!(readable.contains(end), "{readable}");
    }
}

#[test]
fn an_export_is_refused_only_if_a_committed_record_is_withheld() {
    let (broker, api) = with_three_records("export-withheld");
    let [mut open, mut other] = ["open", "other"].map(|id| TransactionalProducer::new(&broker, id));
    // More than one fetch returns.
    (0..3).for_each(|_| open.send("t", 0, &"x".repeat(200_000)));
    other.send("t", 0, "aborted");
    other.abort().unwrap();
    assert_eq!([rows(&api, ""), rows(&api, "&from=oldest")], [3, 3]);

    broker.stdout_of(&["produce", "t"], "withheld\n");
    // Each of these waits for the transaction.
    thread::scope(|scope| {
        for query in ["from=oldest", "from=newest&limit=3"] {
            let (api, why) = (&api, "hides the records of t [0] from offset 3");
            scope.spawn(move || api.fails("GET", &format!("{EXPORT}&{query}"), &Value::Null, 409, why));
        }
        assert_eq!(rows(&api, "&from=oldest&limit=3"), 3, "the file ends before the transaction");
    });
    open.abort().unwrap();
    assert_eq!(rows(&api, ""), 4);
}

#[test]
#[ignore = "slow"]
fn exports_succeed_while_transactions_overlap() {
    let (broker, api) = with_three_records("export-overlapping");
    let [mut older, mut newer] = ["one", "two"].map(|id| TransactionalProducer::new(&broker, id));
    older.send("t", 0, "x");
    thread::scope(|scope| {
        let exports = scope.spawn(|| (0..5).for_each(|_| assert_eq!(rows(&api, "&limit=3"), 3)));
        // A committed record is always behind an open transaction, but never for long.
        while !exports.is_finished() {
            newer.send("t", 0, "x");
            older.send("t", 0, "x");
            older.commit().unwrap();
            mem::swap(&mut older, &mut newer);
        }
    });
}

//! Tests of `queue` results in reports.

use serde_json::{Value, json};

use super::*;

/// A run of 2,000 records, of which 500 were delivered twice, with only the fields that every version writes.
fn run(settled_per_s: f64) -> Value {
    let broker = BrokerCost { cpu_us_per_record: 4.0, resident_bytes: 64 << 20, ..BrokerCost::default() };
    json!({
        "settled_per_s": settled_per_s, "broker": broker, "all_cpus": null, "delivered": 2500,
        "redelivered": 500, "acknowledge": percentiles(250, 1),
    })
}

fn cold_run(settled_per_s: f64, disk_read_bytes: Option<u64>, remarks: &[&str]) -> Value {
    let mut run = run(settled_per_s);
    (run["disk_read_bytes"], run["remarks"]) = (json!(disk_read_bytes), json!(remarks));
    run
}

fn document(targets: &[(&str, Vec<Value>)]) -> Value {
    let target = |(name, runs): &(&str, Vec<Value>)| json!({"target": {"name": name, "bootstrap": "", "fsync": "os"}, "runs": runs, "failures": []});
    json!({
        "format": FORMAT, "kind": "queue", "harness": "0", "command": [], "began_ms": 0,
        "machine": machine("A CPU"), "targets": Vec::from_iter(targets.iter().map(target)),
        "load": {
            "workers": 1, "partitions": 24, "records": 2000, "size": 1000, "batch": 10, "max_records": 10,
            "max_bytes": 65536, "record_limit": true, "releases": 25, "live": false,
        },
    })
}

fn report(documents: &[Value]) -> Report {
    let named = |(at, it): (usize, &Value)| (format!("{at}/queue.json"), it.to_string());
    Report::of(&Vec::from_iter(documents.iter().enumerate().map(named)))
}

fn column(report: &Report, name: &str) -> Vec<String> {
    let table = csv::table(report);
    let at = table.lines().next().unwrap().split(',').position(|it| it == name).unwrap();
    let cell = |line: &str| {
        let unquoted: String = line.split('"').step_by(2).collect();
        unquoted.split(',').nth(at).unwrap().to_owned()
    };
    table.lines().skip(1).map(cell).collect()
}

#[test]
fn cold_backlog_is_compared_in_every_format() {
    let runs = |rates: [f64; 3], read| rates.map(|rate| cold_run(rate, Some(read), &[])).to_vec();
    let (a, b) = (runs([100.0, 300.0, 200.0], 3_750_000), runs([500.0, 600.0, 700.0], 75_000_000));
    let mut document = document(&[("a", a), ("b", b)]);
    document["load"]["cold"] = json!(true);
    let report = report(&[document]);
    let page = markdown::page(&report);
    for expected in [
        "25% released, from a cold backlog. From 0/queue.json",
        "| settled | records/s | 200 [100 … 300] | 600 [500 … 700] | 3.00× |",
        "| disk reads | bytes/delivered byte | 1.50 | 30.0 | 20.0× |",
        "| memory | MiB | 64.0 | 64.0 | noise (1.00×) |",
        "| delivered | records/fetch | 10.0 | 10.0 |",
    ] {
        assert!(page.contains(expected), "{expected}\n{page}");
    }
    assert!(html::page(&report).contains("<td class=\"n\">1.50</td><td class=\"n\">30.0</td>"));
    assert!(html::picture(&report).unwrap().contains("b, fsync: os"));
    assert_eq!(column(&report, "target"), ["a", "a", "a", "b", "b", "b"]);
    assert_eq!(column(&report, "settled_per_s"), ["100", "300", "200", "500", "600", "700"]);
    assert_eq!(column(&report, "read_amplification"), ["1.5", "1.5", "1.5", "30", "30", "30"]);
}

#[test]
fn files_without_disk_reads_load_and_are_never_merged() {
    let report = report(&[100.0, 300.0].map(|rate| document(&[("a", vec![run(rate)])])));
    let page = markdown::page(&report);
    let rates: Vec<&str> = page.lines().filter(|line| line.starts_with("| settled")).collect();
    assert_eq!(rates, ["| settled | records/s | 100 |", "| settled | records/s | 300 |"]);
    assert!(!page.contains("disk reads") && !page.contains("cold"), "{page}");
    assert_eq!(column(&report, "file"), ["0/queue.json", "1/queue.json"]);
    assert_eq!(column(&report, "read_amplification"), ["", ""]);
}

#[test]
fn remarks_and_failures_are_shown() {
    let mut document = document(&[("a", vec![cold_run(100.0, None, &["not cold"]); 2]), ("b", vec![])]);
    document["targets"][1]["failures"] = json!(["round 1 of b: it died"]);
    let report = report(&[document]);
    for page in [markdown::page(&report), html::page(&report)] {
        assert_eq!(page.matches("a: not cold").count(), 1, "{page}");
        assert!(page.contains("Not counted: round 1 of b: it died"), "{page}");
    }
    assert_eq!(column(&report, "standing"), ["VALID", "VALID", "INVALID"]);
    assert_eq!(column(&report, "why"), ["", "", "round 1 of b: it died"]);
    assert_eq!(column(&report, "remarks"), ["not cold", "not cold", ""]);
}

#[test]
fn other_formats_and_false_percentiles_are_skipped() {
    let mut documents = [(); 2].map(|()| document(&[("a", vec![run(100.0)])]));
    documents[0]["format"] = json!(FORMAT + 1);
    documents[1]["targets"][0]["runs"][0]["acknowledge"]["p99_us"] = json!(1.0);
    let report = report(&documents);
    assert_eq!((report.skipped.len(), report.machines.len()), (2, 0));
}

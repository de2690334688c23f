//! The samples here have only the fields that version 0.2.0 wrote.

use serde_json::{Value, json};

use super::super::{Report, csv, html, markdown};
use super::*;
use crate::sweep::tests::placement;

fn report(workload: &str, mut file: Value) -> Report {
    (file["format"], file["complete"], file["machine"]) =
        (json!(1), json!(true), json!(HostFacts::default()));
    file["workload"] = json!(crate::workload::load(workload).unwrap());
    file["targets"] = json!([{"name": "a", "bootstrap": ""}]);
    Report::of(&[("sweep.json".to_owned(), file.to_string())])
}

/// A broker whose p50 in µs equals its partition count and which fails at 100 partitions, and a disk that takes
/// 300 µs.
fn by_partitions() -> Report {
    let mut samples = Vec::new();
    for partitions in [8, 100, 1000, 10_000] {
        for (target, p50_us) in [("a", partitions), (BARE_DISK, 300)] {
            let fails = target == "a" && partitions == 100;
            let measurement = json!({"acked_per_s": 60_000, "ack_p50_us": p50_us, "ack_p99_us": p50_us * 10});
            samples.push(json!({
                "target": target, "partitions": partitions, "pace": "paced", "round": 1,
                "trouble": fails.then_some("7 records lost"), "measurement": (!fails).then_some(measurement),
            }));
        }
    }
    report("partitions-1k", json!({"kind": "partitions", "samples": samples}))
}

/// A broker that saturates the generator at 4 cores, and is oversubscribed and overloaded at 8.
fn by_cores() -> Report {
    let placements = [placement(2), placement(4), Placement { is_oversubscribed: true, ..placement(8) }];
    let mut samples = Vec::new();
    for (cores, peak, paced) in [(2, 2000, 500), (4, 3600, 500), (8, 4000, 400)] {
        for (rate, acked) in [(None, peak), (Some(500), paced)] {
            samples.push(json!({
                "target": "a", "cores": cores, "rate": rate, "round": 1, "broker_busy": 0.8,
                "measurement": {"acked_per_s": acked, "ack_p99_us": rate.map(|_| cores * 1000)},
                "is_generator_limited": cores == 4 && rate.is_none(),
            }));
        }
    }
    report("keyed-1k", json!({"kind": "cores", "placements": placements, "samples": samples}))
}

#[test]
fn the_plot_has_p50_and_p99_of_each_target_and_of_the_bare_disk() {
    let report = by_partitions();
    let [plot] = &report.machines[0].sweeps[0].plots(&[], "p")[..] else {
        panic!("expected only the latency plot, since there is no peak run")
    };
    let labels: Vec<&str> = plot.series.iter().map(|series| series.label.as_str()).collect();
    assert_eq!(
        labels,
        ["a, fsync: unknown: p50", "a, fsync: unknown: p99", "bare disk: p50", "bare disk: p99"]
    );
    assert_eq!(plot.series[1].parts, [vec![(8.0, 80.0)], vec![(1000.0, 10_000.0), (10_000.0, 100_000.0)]]);
    assert_eq!(plot.series[2].parts, [[8.0, 100.0, 1000.0, 10_000.0].map(|count| (count, 300.0))]);
    for drawn in [html::page(&report), html::picture(&report).unwrap()] {
        assert_eq!(drawn.matches("class=\"pt\"").count(), 14);
    }
}

#[test]
fn tables_show_medians_and_uncounted_runs() {
    let (text, csv) = (markdown::page(&by_partitions()), csv::table(&by_partitions()));
    assert!(text.contains("| 10,000 | a, fsync: unknown | 10.0 | 100 | 60,000 | 1 of 1 |"), "{text}");
    assert!(text.contains("| 100 | a, fsync: unknown | – | – | – | 0 of 1 |"), "{text}");
    assert!(text.contains("Not counted: a, 100 partitions, paced, round 1: 7 records lost"), "{text}");
    assert!(csv.contains(",bare disk,VALID,,1000,60000,300,3000,,,"), "{csv}");
}

#[test]
fn the_table_has_efficiency_and_names_the_limits() {
    let (text, csv) = (markdown::page(&by_cores()), csv::table(&by_cores()));
    for expected in [
        "| 2 | a, fsync: unknown | 2,000 | 100 | 80 | 500 | 2.00 | 2 of 2 |  |",
        "| 4 | a, fsync: unknown | 3,600 | – | 80 | 500 | 4.00 | 2 of 2 | generator saturated |",
        "| 4,000 | 50 | 80 | 500 | 8.00 | 2 of 2 | oversubscribed, rate not sustained |",
        "> Oversubscribed at 8 cores:",
        "> The load generator was the limit in peak runs",
        "--threads. Affected: a at 4 cores.",
        "| 4 | 0-3 | 8-9 |",
    ] {
        assert!(text.contains(expected), "{expected}\n{text}");
    }
    assert!(csv.contains("\"keyed-1k, peak\",a,VALID,,4,3600,,,,,,false,true,"), "{csv}");
    assert!(csv.contains("\"keyed-1k, paced\",a,VALID,,8,400,,8000,,,500,true,false,"), "{csv}");
}

#[test]
fn the_plots_have_the_peak_its_linear_guide_and_the_p99() {
    let report = by_cores();
    let [peak, p99] = &report.machines[0].sweeps[0].plots(&[], "p")[..] else { panic!("two plots") };
    assert_eq!(peak.series[0].parts, [[(2.0, 2000.0), (4.0, 3600.0), (8.0, 4000.0)]]);
    assert_eq!(peak.series[1].parts, [[(2.0, 2000.0), (4.0, 4000.0), (8.0, 8000.0)]]);
    assert_eq!(p99.series[0].parts, [[(2.0, 2000.0), (4.0, 4000.0), (8.0, 8000.0)]]);
    assert_eq!(html::page(&report).matches("class=\"pt\"").count(), 6);
    assert_eq!(html::picture(&report).unwrap().matches("class=\"pt\"").count(), 3);
}

#[test]
fn plots_and_tables_state_conditions_and_caveats() {
    let report = by_cores();
    let conditions = report.machines[0].sweeps[0].findings.samples[0].conditions.as_ref().unwrap();
    assert!(conditions.to_string().starts_with("10,000,000 keys"), "{conditions}");
    let [peak, p99] = &report.machines[0].sweeps[0].plots(&[], "p")[..] else { panic!("two plots") };
    assert_eq!(peak.series[0].label, "a, fsync: unknown (saturated generator)");
    assert_eq!(peak.notes[..2], [&format!("a: {conditions}"), "saturated generator: a at 4 cores"]);
    assert_eq!(p99.notes[..2], [&format!("a: {conditions}"), "missed its rate: a at 8 cores"]);
    assert!(peak.notes[2].starts_with("Oversubscribed at 8 cores"));
    let text = markdown::page(&report);
    assert!(
        text.contains(&format!("| 8 | a, fsync: unknown | paced | {conditions} | missed its rate |")),
        "{text}"
    );
    assert_eq!(csv::table(&report).matches("missed its rate").count(), 1);
}

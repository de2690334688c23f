//! Tests of the suite's decisions against modelled brokers, and of its directory.

use std::fs;
use std::path::Path;

use super::agenda::{Step, remaining};
use super::plan::Choice;
use super::sample::{METRICS, Phase, SUSTAINED, Sample};
use super::storage::StorageWatch;
use super::*;
use crate::load::Observer;
use crate::result::{ClusterFacts, Latencies, Outcome, Percentiles, RunResult, Second, Traffic};
use crate::stop::Stop;
use crate::target::directory::ScratchDir;
use crate::target::tests::scratch;
use crate::trial::{Trial, invalid_reason};
use crate::workload::Partitioner;
use sample::Slot;

const CAPACITIES: [f64; 2] = [100_000.0, 20_000.0];

/// The short suite with these cases, or with all, before its first run.
pub(crate) fn short(only: &[&str]) -> Findings {
    fresh(&Choice {
        short: true,
        only: only.iter().map(|it| (*it).to_owned()).collect(),
        ..Choice::default()
    })
}

/// The suite whose results are published, before its first run.
pub(crate) fn published() -> Findings {
    fresh(&Choice { published: true, ..Choice::default() })
}

fn fresh(choice: &Choice) -> Findings {
    let plan = Plan::new(choice, 2).unwrap();
    let targets = ["external,label=a,pid=1", "external,label=b"].map(|argument| entrant(argument, &plan));
    Findings::new(&Session::of_test(Path::new("unused")), plan, targets, String::new())
}

fn entrant(argument: &str, plan: &Plan) -> Entrant {
    Entrant::new(argument, &Target::parse(argument).unwrap(), plan)
}

/// A run on a broker whose p99 exceeds the limit above 70% of its capacity.
fn modelled(step: &Step) -> RunResult {
    let capacity = CAPACITIES[step.slot.target];
    let rate = step.workload.produce.rate.unwrap_or(capacity);
    let p99_us = if rate > 0.7 * capacity { 90_000.0 } else { 9_000.0 };
    let mut result = crate::result::tests::result();
    result.workload = step.workload.clone();
    result.target.fsync = Some("os".to_owned());
    result.records.acked_per_s = rate;
    result.records.delivered_per_s = rate * f64::from(step.workload.consume.consumers);
    result.cluster = Some(ClusterFacts { brokers: 1, replicas: 1, ..ClusterFacts::default() });
    result.traffic = Some(Traffic { batches: 1, records: 15, ..Traffic::default() });
    let ack = Percentiles { count: 1, p50_us: 1_000.0, p99_us, ..Percentiles::default() };
    RunResult { latency: Some(Latencies { ack, end_to_end: None }), ..result }
}

fn sample(step: &Step, result: RunResult, write_back: Option<f64>) -> Sample {
    let trial = Trial { file: None, trouble: invalid_reason(&result), result: Some(result) };
    Sample::of(step.slot.clone(), &trial, step.expected_s, write_back)
}

/// Runs the rest of the suite. `change` may alter each result.
pub(crate) fn finish(mut findings: Findings, mut change: impl FnMut(&Slot, &mut RunResult)) -> Findings {
    while let Some(step) = remaining(&findings).first() {
        assert_eq!(step.workload.check(), [], "{}", step.slot);
        let mut result = modelled(step);
        change(&step.slot, &mut result);
        findings.samples.push(sample(step, result, None));
        assert!(findings.samples.len() < 500, "the suite does not end");
    }
    findings.complete = true;
    findings
}

pub(crate) fn make_late(result: &mut RunResult) {
    (result.outcome, result.generator.is_only_late) = (Outcome::Invalid { why: "late".into() }, true);
}

pub(crate) fn steal(result: &mut RunResult) {
    result.all_cpus.get_or_insert_default().steal = 0.2;
}

fn main_runs(findings: &Findings) -> Vec<(u32, usize)> {
    let main = findings.samples.iter().filter(|it| it.slot.phase == Phase::Main);
    main.map(|it| (it.slot.round, it.slot.target)).collect()
}

#[test]
fn every_case_is_valid_and_fits_the_disk_at_any_scale() {
    for (short, scale) in [(true, 1), (false, 1), (true, 64), (false, 64)] {
        let findings = fresh(&Choice { short, scale: Some(scale), ..Choice::default() });
        for Step { slot, workload, .. } in remaining(&findings) {
            assert_eq!(
                (workload.check(), workload.produce.partitioner),
                (vec![], Partitioner::Sticky),
                "{slot}"
            );
            let rate = workload.produce.rate.filter(|_| slot.phase == Phase::Main).unwrap_or(0.0);
            let records = (rate * workload.duration_s.min(360.0)) as u64 + workload.consume.backlog_records;
            assert!(records * u64::from(workload.records.bytes) <= findings.plan.disk_bytes, "{slot}");
        }
    }
    assert!(
        short(&[]).plan.cases.iter().flat_map(|case| &case.shows).all(|key| METRICS.contains(&key.as_str()))
    );
    assert!(METRICS.iter().all(|key| sample::quantity(key).is_some()));
}

#[test]
fn latency_is_measured_in_turns_below_half_of_the_slower_capacity() {
    let findings = finish(short(&["keyless"]), |_, _| {});
    assert_eq!(main_runs(&findings), Vec::from_iter((1..=5).flat_map(|round| [(round, 0), (round, 1)])));
    assert!(findings.samples[2..12].iter().all(|it| it.rate == Some(8_000.0)));
    // This case's own rate is lower still.
    assert_eq!(finish(short(&["keyed"]), |_, _| {}).samples[2].rate, Some(4_000.0));
}

#[test]
fn capacity_includes_consumers_and_write_back() {
    let step = remaining(&short(&["fan-out"])).remove(0);
    let mut result = modelled(&step);
    assert_eq!(sample(&step, result.clone(), Some(1e12)).get(SUSTAINED), Some(100_000.0));
    assert_eq!(sample(&step, result.clone(), Some(1024.0 * 30_000.0)).get(SUSTAINED), Some(30_000.0));
    result.records.delivered_per_s /= 2.0;
    assert_eq!(sample(&step, result, None).get(SUSTAINED), Some(50_000.0));
}

#[test]
fn an_unlucky_run_costs_the_search_one_rung() {
    let highest = |spoils: fn(Phase) -> bool| {
        let findings = finish(short(&["keyless"]), |slot, result| {
            if slot.target == 0 && spoils(slot.phase) {
                result.records.acked_per_s /= 2.0;
            }
        });
        [0, 1].map(|target| findings.highest_rate(&findings.plan.cases[0], target).unwrap().median)
    };
    assert_eq!(highest(|_| false), [65_000.0, 13_000.0]);
    assert_eq!(highest(|phase| phase == Phase::Limit(1)), [45_000.0, 13_000.0]);
    assert_eq!(highest(|phase| matches!(phase, Phase::Limit(_))), [8_000.0, 13_000.0]);
    assert_eq!(highest(|phase| phase != Phase::Capacity), [0.0, 13_000.0]);
}

#[test]
fn brokers_are_warmed_up_with_the_chosen_cases_and_the_peaks_that_are_compared() {
    let loads = |only: &[&str]| {
        let loads = short(only).plan.run_in_loads().into_iter();
        Vec::from_iter(loads.map(|load| format!("{} {:?}", load.name, load.produce.arrivals)))
    };
    assert_eq!(loads(&["keyless", "large", "fan-out"]), ["keyless Fixed", "keyless Max", "fan-out Fixed"]);
    assert_eq!(loads(&["large"]), ["large Fixed"]);
}

#[test]
fn the_published_suite_has_five_rounds_of_30_s_within_an_hour() {
    let findings = finish(published(), |_, _| {});
    for case in &findings.plan.cases {
        assert!(case.shows.iter().all(|key| sample::quantity(key).is_some()), "{}", case.name());
        assert!(case.shared_phases().all(|phase| findings.counted_in(case, 1, phase).len() == 5));
        assert_eq!(case.timings.main.duration_s, 30.0);
        assert_eq!(case.is_headline(), findings.runs_in(case, 1, Phase::Capacity).len() == 5);
    }
    assert!(findings.samples.iter().map(|it| it.took_s).sum::<f64>() <= 3600.0);
    assert!(
        short(&[]).plan.cases.iter().all(|case| case.fsync.is_none() && case.transaction_records.is_none())
    );
}

#[test]
fn a_curve_gives_both_targets_the_same_rates_in_each_round() {
    let findings = finish(short(&["no-linger"]), |_, _| {});
    let rates = Vec::from_iter(findings.samples.iter().filter_map(|it| it.rate));
    // The two highest are limited by the slower target's capacity.
    assert_eq!(rates, [1e3, 1e3, 6e3, 6e3, 8e3, 8e3, 8e3, 8e3].repeat(3));
}

#[test]
fn equal_durability_changes_only_the_target_that_differs() {
    let plan = published().plan;
    for (case, policy, setting, result) in [
        ("keyless", "os", None, "os"),
        ("both-fsync", "os", Some("flush.messages"), "every-ack"),
        ("both-fsync", "every-ack", None, "every-ack"),
        ("no-fsync", "os", None, "os"),
        ("no-fsync", "every-ack", Some("write.caching"), "os"),
    ] {
        let target = plan.case(case).adapt(&Target::parse(&format!("external,fsync={policy}")).unwrap());
        assert_eq!(target.topic_config.keys().next().map(String::as_str), setting, "{case} {policy}");
        assert_eq!(target.facts().fsync.unwrap(), result);
    }
}

#[test]
fn the_search_can_be_skipped() {
    let findings = finish(fresh(&Choice { short: true, no_search: true, ..Choice::default() }), |_, _| {});
    let case = &findings.plan.cases[0];
    assert!(findings.probes(case, 0).is_empty() && findings.highest_rate(case, 0).is_none());
    assert_eq!(findings.capacity(case, 0).unwrap().values.len(), 3);
}

#[test]
fn a_failed_run_is_repeated_once_and_other_cases_continue() {
    let runs = |mut failures: u32| {
        let findings = finish(short(&["large", "fan-out"]), |_, result| {
            result.records.lost = failures.into();
            failures = failures.saturating_sub(1);
        });
        [0, 1].map(|case| findings.counted(&findings.plan.cases[case], 0).len())
    };
    assert_eq!((runs(1), runs(2)), ([3, 3], [0, 3]));
}

#[test]
fn rounds_with_a_late_generator_are_replaced_while_that_can_help() {
    let runs = |late: &[u32]| {
        let findings = finish(short(&["large"]), |slot, result| {
            if (slot.phase, slot.target) == (Phase::Main, 0) && late.contains(&slot.round) {
                make_late(result);
            }
        });
        (main_runs(&findings).len(), findings.counted(&findings.plan.cases[0], 0).len())
    };
    assert_eq!(
        [runs(&[2]), runs(&[2, 4]), runs(&[1, 2, 3]), runs(&[1, 2, 4])],
        [(8, 3), (10, 3), (6, 3), (8, 4)]
    );
}

#[test]
fn the_short_form_fits_its_time_and_otherwise_drops_minor_rounds() {
    let mut findings = short(&[]);
    let limit_s = findings.plan.time_limit_s.take().unwrap();
    assert!(remaining(&findings).iter().map(|step| step.expected_s).sum::<f64>() < limit_s);

    let mut findings = short(&["keyless", "lone-record", "large"]);
    findings.plan.time_limit_s = Some(1.0);
    let findings = finish(findings, |_, _| {});
    assert_eq!(Vec::from_iter(findings.plan.cases.iter().map(|it| findings.counted(it, 1).len())), [5, 0, 0]);

    // A round that has begun is completed.
    let mut findings = short(&["lone-record"]);
    findings.plan.time_limit_s = Some(4.5 * remaining(&findings)[0].expected_s);
    assert_eq!(main_runs(&finish(findings, |_, _| {})), [(1, 0), (1, 1), (2, 0), (2, 1)]);
}

#[test]
fn a_suite_resumes_after_any_run_with_the_same_result() {
    let whole = finish(short(&["keyless", "lone-record"]), |_, _| {});
    for done in 0..=whole.samples.len() {
        let mut part = Findings::parse(&serde_json::to_string(&whole).unwrap()).unwrap();
        part.samples.truncate(done);
        assert_eq!(finish(part, |_, _| {}), whole);
    }
}

#[test]
fn only_the_same_suite_resumes_in_a_directory() {
    let path = scratch("suite");
    let opened = Folder::open(&path).unwrap();
    assert!(Folder::open(&path).is_err_and(|it| it.to_string().contains("in use")));
    let stored = finish(short(&["large"]), |_, _| {});
    folder::write(&path, &stored).unwrap();
    let with_target = |argument| {
        let mut findings = short(&["large"]);
        findings.targets[0] = entrant(argument, &findings.plan);
        opened.resume(findings)
    };
    assert_eq!(with_target("external,label=a,pid=2"), Ok(stored));
    for refused in [with_target("external,label=a,topic.x=1"), opened.resume(short(&["keyed"]))] {
        assert!(matches!(refused, Err(Failure::Usage(why)) if why.contains("holds a suite with other")));
    }
    fs::remove_dir_all(path).unwrap();
}

#[test]
fn only_the_data_of_a_killed_suite_is_deleted() {
    let path = scratch("killed");
    let [ours, another] = ["ours", "another"].map(|name| ScratchDir::create(&path, name).unwrap());
    assert!(Folder::open(&path).is_err_and(|it| it.to_string().contains("other files")));
    fs::write(path.join("suite.lock"), format!("{}\n{}\n", ours.path().display(), path.display())).unwrap();
    Folder::open(&path).unwrap();
    assert!(!ours.path().exists() && another.path().exists());
    fs::remove_dir_all(path).unwrap();
}

#[test]
fn a_run_at_capacity_ends_before_it_exceeds_the_disk_budget() {
    struct Quiet;
    impl Observer for Quiet {}

    let mut step = remaining(&short(&["keyless"])).remove(0);
    (step.workload.warm_up_s, step.workload.duration_s) = (1.0, 3.0);
    for (lost, is_valid) in [(0, true), (1, false)] {
        let (stop, mut quiet) = (Stop::default(), Quiet);
        let mut watch = StorageWatch::new(&mut quiet, &stop, &step.workload, 3_500 * 1024, false, None);
        let stopped = [0.0, 1.0].map(|at_s| {
            watch.second(&Second { at_s, acked: 1_000, ..Second::default() });
            stop.is_set()
        });
        let mut result = RunResult { outcome: Outcome::Incomplete { why: String::new() }, ..modelled(&step) };
        result.records.lost = lost;
        watch.finish(&mut result);
        assert_eq!((stopped, result.outcome == Outcome::Valid), ([false, true], is_valid));
    }
}

#[test]
fn every_load_has_run_at_its_peak_before_the_first_comparison() {
    let findings = finish(short(&["keyless", "large", "fan-out"]), |_, _| {});
    let first = findings.samples.iter().step_by(2).take_while(|it| it.slot.phase == Phase::Capacity);
    assert_eq!(Vec::from_iter(first.map(|it| it.slot.case.as_str())), ["large", "fan-out", "keyless"]);
}

#[test]
fn a_backlog_that_is_read_within_a_second_still_has_a_rate() {
    let step = remaining(&short(&["behind"])).pop().unwrap();
    let rate = |delivered: [u64; 2]| {
        let seconds = delivered.map(|delivered| Second { delivered, ..Second::default() }).into();
        sample(&step, RunResult { seconds, ..modelled(&step) }, None).get("backlog_read_per_s")
    };
    assert_eq!([rate([1_000_000, 616_000]), rate([1_608_000, 8_000])], [Some(1e6), Some(1.6e6)]);
}

#[test]
fn rounds_with_stolen_cpu_time_are_replaced_in_every_phase() {
    for (name, phase) in
        [("keyless", Phase::Main), ("keyless", Phase::Capacity), ("no-linger", Phase::Curve(1))]
    {
        for (stolen, expected) in [(1, (5, 4)), (3, (6, 3)), (5, (5, 5))] {
            let findings = finish(published(), |slot, result| {
                if (slot.phase, slot.target) == (phase, 0) && slot.round <= stolen {
                    steal(result);
                }
            });
            let case = findings.plan.case(name);
            let counts = (findings.runs_in(case, 1, phase).len(), findings.counted_in(case, 0, phase).len());
            assert_eq!(counts, expected, "{phase:?} {stolen}");
        }
    }
}

#[test]
fn a_peak_that_is_left_out_does_not_change_the_rate_between_rounds() {
    let findings = finish(published(), |slot, result| {
        if (slot.phase, slot.round) == (Phase::Capacity, 1) {
            result.records.acked_per_s /= 2.0;
            steal(result);
        }
        if slot.phase == Phase::Main && slot.round <= 3 {
            steal(result);
        }
    });
    let case = findings.plan.case("keyless");
    assert_eq!(findings.capacity(case, 1).unwrap().values, [20_000.0; 4]);
    assert!(findings.runs_in(case, 1, Phase::Main).iter().all(|it| it.rate == Some(4_000.0)));
}

#[test]
fn one_slow_peak_does_not_lower_the_top_of_a_curve() {
    let findings = finish(published(), |slot, result| {
        if (slot.phase, slot.round) == (Phase::Capacity, 1) {
            result.records.acked_per_s /= 2.0;
        }
    });
    let top = findings.runs_in(findings.plan.case("no-linger"), 0, Phase::Curve(2));
    assert_eq!(Vec::from_iter(top.iter().filter_map(|it| it.rate)), [8e3; 5]);
}

//! Tests of the partition sweep, with a fake broker and a fake load generator.

use super::*;
use crate::load::Observer;
use crate::result::{
    FORMAT, Generator, Latencies, Outcome, Percentiles, RecordCounts, RunResult, TargetFacts,
};
use crate::stop::Stop;
use crate::target::RunningBroker;
use crate::target::tests::{SERVE, fake, scratch};

pub(crate) fn result(workload: &Workload, p99_us: f64) -> RunResult {
    let ack = Percentiles { count: 1, p50_us: p99_us / 2.0, p99_us, ..Percentiles::default() };
    RunResult {
        format: FORMAT,
        harness: "0".into(),
        command: vec![],
        session: None,
        began_ms: 0,
        outcome: Outcome::Valid,
        target: TargetFacts::default(),
        workload: workload.clone(),
        machine: serde_json::Value::Null,
        records: RecordCounts {
            acked_per_s: workload.produce.rate.unwrap_or(7.0),
            ..RecordCounts::default()
        },
        latency: Some(Latencies { ack, end_to_end: None }),
        seconds: vec![],
        generator: Generator::default(),
        all_cpus: None,
        broker: None,
    }
}

fn workload() -> Workload {
    crate::workload::load("partitions-1k").unwrap()
}

/// Runs a sweep and returns the result as read back from its file.
fn sweep(targets: &[Target], steps: &[Step], load: &mut LoadFn<'_>) -> PartitionsResult {
    let session = Session::of_test(&scratch("partitions"));
    Sweep::new(&session, targets, Limits::default(), workload(), false).run(steps, load).unwrap();
    let text = fs::read_to_string(session.output.join("partitions.json")).unwrap();
    let findings: PartitionsResult = serde_json::from_str(&text).unwrap();
    for sample in &findings.samples {
        let text = fs::read_to_string(session.output.join(sample.file.as_ref().unwrap())).unwrap();
        let run: RunResult = serde_json::from_str(&text).unwrap();
        assert_eq!(run.target.name, sample.target);
        assert_eq!(run.workload.topics.count * run.workload.topics.partitions, sample.partitions);
        assert!(run.workload.topics.config.is_empty(), "all targets have the same workload");
    }
    fs::remove_dir_all(&session.output).unwrap();
    findings
}

#[test]
fn targets_are_interleaved_at_ascending_partition_counts() {
    let mut targets = [fake(SERVE, ""), fake(SERVE, "")];
    (targets[0].label, targets[1].label) = ("a".into(), "b".into());
    targets[1].topic_config = Target::parse("external,topic.flush.messages=1").unwrap().topic_config;
    let mut order = Vec::new();
    let mut load = |workload: &Workload, broker: &RunningBroker, _: &Stop, _: &mut dyn Observer| {
        let (topics, arrivals) = (&workload.topics, workload.produce.arrivals);
        assert_eq!(
            topics.config.get("flush.messages").map(String::as_str),
            (broker.facts().name == "b").then_some("1")
        );
        order.push(format!("{} {}x{} {arrivals:?}", broker.facts().name, topics.count, topics.partitions));
        Ok(result(workload, order.len() as f64))
    };
    let findings = sweep(&targets, &steps(&[10_000, 8], 2, 1), &mut load);
    let steps_run = ["1x8 Fixed", "1x8 Fixed", "1x8 Max", "2x5000 Fixed", "2x5000 Fixed", "2x5000 Max"];
    assert_eq!(order, steps_run.map(|step| [format!("a {step}"), format!("b {step}")]).concat());
    let p99: Vec<_> = findings.points.iter().map(|it| it.ack_p99_us.as_ref().map(|it| it.median)).collect();
    assert_eq!(p99, [Some(2.0), Some(3.0), None, None, Some(8.0), Some(9.0), None, None]);
    assert_eq!(findings.points[7].acked_per_s.as_ref().unwrap().median, 7.0);
    assert!(findings.complete);
}

#[test]
fn only_generator_lag_leaves_an_invalid_run_counted() {
    let mut round = 0;
    let mut load = |workload: &Workload, _: &RunningBroker, _: &Stop, _: &mut dyn Observer| {
        round += 1;
        let mut result = result(workload, f64::from(round));
        result.generator.is_only_late = round % 2 == 0;
        result.outcome = match round {
            1 => Outcome::Valid,
            2 | 3 => Outcome::Invalid { why: "invalid".into() },
            _ => Outcome::Incomplete { why: "the broker died".into() },
        };
        Ok(result)
    };
    let findings = sweep(&[fake(SERVE, "")], &steps(&[1], 4, 0), &mut load);
    let [point] = &findings.points[..] else { panic!("{findings:?}") };
    assert_eq!(point.run_counts(), "2 of 4, 1 late");
    assert_eq!(point.ack_p99_us.as_ref().unwrap().values, [1.0, 2.0]);
}

#[test]
fn workload_without_a_rate_is_rejected() {
    let closed = crate::workload::load("durable-single").unwrap();
    assert!(matches!(check(&closed, &steps(&[8], 1, 1)), Err(Failure::Usage(_))));
    assert_eq!(check(&workload(), &steps(&[1, 8, 10_000], 1, 1)), Ok(()));
}

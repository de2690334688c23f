//! Tests of the sweeps, with a fake broker and a fake load generator.

use std::fs;

use serde_json::{Value, json};

use super::findings::{ACKED, CORES, Dimension, P99, PARTITIONS};
use super::*;
use crate::result::{
    BrokerCost, ClusterFacts, Generator, Latencies, Outcome, Percentiles, RunResult, Traffic,
};
use crate::target::RunningBroker;
use crate::target::tests::{SERVE, fake, scratch};
use crate::trial::LoadResult;

/// A healthy run with 8 records per batch, which keeps up with any rate and peaks at 7 records per second.
fn result(workload: &Workload, p99_us: f64) -> RunResult {
    let ack = Percentiles { count: 1, p50_us: p99_us / 2.0, p99_us, ..Percentiles::default() };
    let mut result = RunResult {
        workload: workload.clone(),
        latency: Some(Latencies { ack, end_to_end: None }),
        traffic: Some(Traffic { batches: 10, records: 80, ..Traffic::default() }),
        cluster: Some(ClusterFacts { brokers: 3, replicas: 2, ..ClusterFacts::default() }),
        generator: Generator::default(),
        ..crate::result::tests::result()
    };
    result.records.acked_per_s = workload.produce.rate.unwrap_or(7.0);
    result
}

const CONDITIONS: &str = "10,000,000 keys, sticky, 8.00 records per batch, 2 replicas, 3 brokers, fsync: os";

fn throttled_if(is_throttled: bool, mut result: RunResult) -> RunResult {
    result.traffic.as_mut().unwrap().throttled_ms = is_throttled.into();
    result
}

/// A placement on a host with CPUs to spare.
pub(crate) fn placement(cores: u32) -> Placement {
    let (broker_cpus, generator_cpus) = ((0..cores as usize).collect(), vec![8, 9]);
    Placement {
        cores,
        broker_cpus,
        generator_cpus,
        generator_capacity: 2,
        is_oversubscribed: false,
        has_siblings: false,
    }
}

fn workload() -> Workload {
    crate::workload::load("keyed-1k").unwrap()
}

fn parse<A: clap::Args>(flags: &str) -> A {
    let line = format!("test --target unused {flags}");
    let matches = A::augment_args(clap::Command::new("test")).try_get_matches_from(line.split_whitespace());
    A::from_arg_matches(&matches.unwrap()).unwrap()
}

/// The output directory of a finished sweep.
struct Output(Session);

impl Output {
    fn of(
        kind: &'static str,
        flags: &str,
        targets: &[Target],
        mut load: impl FnMut(&Workload, &RunningBroker) -> LoadResult,
    ) -> Self {
        let output = Self(Session::of_test(&scratch(kind)));
        let load: &mut LoadFn<'_> = &mut |workload, broker, _, _| load(workload, broker);
        let sweep =
            &mut Sweep { session: &output.0, targets, load, heading: &FileHeader::of(kind, Value::Null) };
        match kind {
            PARTITIONS => {
                let args = parse(&format!("--no-floor {flags}"));
                partitions::run(sweep, &mut partitions::plan(&args).unwrap(), &args).unwrap();
            }
            CORES => {
                let args = parse(&format!("--counts 1,2 --rounds 1 {flags}"));
                cores::run(sweep, &mut cores::plan(&args, targets).unwrap(), &args).unwrap();
            }
            _ => rate::run(sweep, &workload(), &parse(&format!("--workload unused {flags}"))).unwrap(),
        }
        output
    }

    fn text(&self, file: &str) -> String {
        fs::read_to_string(self.0.output.join(file)).unwrap()
    }

    fn json<T: serde::de::DeserializeOwned>(&self, file: &str) -> T {
        serde_json::from_str(&self.text(file)).unwrap()
    }

    /// One field of every point, as a script would read it.
    fn column(&self, file: &str, pointer: &str) -> Value {
        let points = self.json::<Value>(file)["points"].take();
        points.as_array().unwrap().iter().map(|it| it.pointer(pointer).cloned().unwrap_or_default()).collect()
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0.output);
    }
}

#[test]
fn targets_are_interleaved_at_ascending_partition_counts() {
    let mut targets = [fake(SERVE, ""), fake(SERVE, "")];
    (targets[0].label, targets[1].label) = ("a".into(), "b".into());
    targets[1].topic_config = Target::parse("external,topic.flush.messages=1").unwrap().topic_config;
    let mut order = Vec::new();
    let output = Output::of(
        PARTITIONS,
        "--counts 10000,8 --rounds 2 --peak-rounds 1",
        &targets,
        |workload, broker| {
            let (name, topics, arrivals) =
                (&broker.facts().name, &workload.topics, workload.produce.arrivals);
            assert_eq!(topics.config.get("flush.messages").map(String::as_str), (name == "b").then_some("1"));
            order.push(format!("{name} {}x{} {arrivals:?}", topics.count, topics.partitions));
            Ok(result(workload, order.len() as f64))
        },
    );
    let steps_run = ["1x8 Fixed", "1x8 Fixed", "1x8 Max", "2x5000 Fixed", "2x5000 Fixed", "2x5000 Max"];
    assert_eq!(order, steps_run.map(|step| [format!("a {step}"), format!("b {step}")]).concat());
    let p99 = output.column("partitions.json", "/ack_p99_us/median");
    assert_eq!(p99, json!([2.0, 3.0, null, null, 8.0, 9.0, null, null]));
    assert_eq!(output.column("partitions.json", "/acked_per_s/median")[7], 7.0);
    let findings: Findings = output.json("partitions.json");
    for sample in &findings.samples {
        let RunResult { target, workload, .. } = output.json(sample.file.as_ref().unwrap());
        assert_eq!(target.name, sample.target);
        assert_eq!(Count::Partitions(workload.topics.count * workload.topics.partitions), sample.count);
        assert!(workload.topics.config.is_empty(), "all targets have the same workload");
    }
    assert!(findings.complete);
}

#[test]
fn only_generator_lag_leaves_an_invalid_run_counted() {
    let mut round = 0;
    let output =
        Output::of(PARTITIONS, "--counts 1 --rounds 4 --peak-rounds 0", &[fake(SERVE, "")], |workload, _| {
            round += 1;
            let mut result = result(workload, f64::from(round));
            result.generator.is_only_late = round % 2 == 0;
            result.outcome = match round {
                1 => Outcome::Valid,
                2 | 3 => Outcome::Invalid { why: "invalid".into() },
                _ => Outcome::Incomplete { why: "the broker died".into() },
            };
            Ok(result)
        });
    let findings: Findings = output.json("partitions.json");
    let [point] = &findings.points().collect::<Vec<_>>()[..] else { panic!("{findings:?}") };
    assert_eq!(point.run_counts(), "2 of 4, 1 late");
    assert_eq!(point.figure(P99).unwrap().values, [1.0, 2.0]);
    assert_eq!(findings.check(), Err(Failure::failed("partitions: 2 runs are not counted")));
}

#[test]
fn paced_and_peak_runs_have_the_same_keyed_load_and_state_it() {
    let mut loads = Vec::new();
    let flags = "--counts 2000 --large-rounds 1 --set produce.producers=9";
    let output = Output::of(PARTITIONS, flags, &[fake(SERVE, "")], |workload, _| {
        loads.push(workload.at_rate(None));
        Ok(throttled_if(workload.produce.rate.is_none(), result(workload, 1.0)))
    });
    assert_eq!((loads.len(), &loads[0], loads[0].produce.producers), (2, &loads[1], 9));
    let findings = output.json("partitions.json");
    let notes = ["paced", "peak"].map(|pace| format!("fake, 2,000 partitions, {pace}: {CONDITIONS}\n"));
    let summary = partitions::summary(&findings);
    assert!(summary.ends_with(&format!("1 of 1 (throttled)\n\n{}", notes.concat())), "{summary}");
    assert_eq!(findings.check(), Ok(()), "a caveat is not a failure");
}

#[test]
fn a_workload_that_does_not_suit_the_partition_sweep_is_rejected_or_warned_about() {
    let warnings = |flags| partitions::plan(&parse(flags)).map(|findings| findings.warnings().concat());
    for flags in ["-w durable-single", "-w paced-1k --set topics.existing=a", "--set produce.per_topic=true"]
    {
        assert!(
            matches!(warnings(flags), Err(Failure::Usage(why)) if why.starts_with("partitions:")),
            "{flags}"
        );
    }
    assert_eq!(warnings("--counts 1,8,10000").unwrap(), "");
    assert!(warnings("-w durable-single --set produce.arrivals=fixed --rate 9").unwrap().contains("no keys"));
    assert!(warnings("-w paced-1k --set produce.partitioner=round_robin").unwrap().contains("whole batches"));
}

#[test]
fn a_throttled_rate_is_marked_and_does_not_meet_the_limit() {
    let flags = "--peak 1000 --shares 52,50 --hold-p99 5ms";
    let output = Output::of("sweep", flags, &[fake(SERVE, "")], |workload, _| {
        Ok(throttled_if(workload.produce.rate > Some(515.0), result(workload, 2000.0)))
    });
    let text = output.text("sweep.md");
    for expected in [
        "| 50 % | 500 | 500 | 1.00 | 2.00 | 0 | 0 |  |\n| 52 % | 520 | 520 | 1.00 | 2.00 | 0 | 0 | throttled |",
        "p99 within 5.00 ms: 510 records/s; at 520 records/s: throttled",
        &format!("- At 500 records/s: {CONDITIONS}\n"),
    ] {
        assert!(text.contains(expected), "{expected}\n{text}");
    }
    assert_eq!(output.column("sweep-fake.json", "/what"), json!(["share", "share", "hold"]));
    let trial = Trial { file: None, result: output.json("fake-01.json"), trouble: None };
    assert!(trial.summary().ends_with(&format!("(p99) (throttled); {CONDITIONS}")), "{}", trial.summary());
}

#[test]
fn a_held_rate_needs_99_percent_acknowledged() {
    let missed = |acked_per_s| {
        let mut result = result(&workload().at_rate(Some(1000.0)), 2000.0);
        result.records.acked_per_s = acked_per_s;
        search::why_missed(&result, 5.0)
    };
    assert_eq!([missed(991.0), missed(980.0)], [None, Some("980 records/s acknowledged".to_owned())]);
}

#[test]
fn a_kept_broker_serves_different_workloads() {
    let (output, mut target, mut pids) =
        (Output(Session::of_test(&scratch("kept"))), fake(SERVE, ""), vec![]);
    target.run_in_s = Some(0.0);
    for name in ["keyed-1k", "paced-1k"] {
        let (workload, path) = (crate::workload::load(name).unwrap(), format!("{name}/1"));
        output.0.run(&target, &output.0.limits, &workload, &path, &mut |workload, broker, _, _| {
            pids.push(broker.facts().pid.unwrap());
            Ok(result(workload, 1.0))
        });
        assert_eq!(output.json::<RunResult>(&format!("{path}.json")).workload, workload);
    }
    assert_eq!(pids, [pids[0]; 2]);
    output.0.take_kept(&target).unwrap();
}

#[test]
fn a_peak_with_a_caveat_yields_no_efficiency() {
    for (throttled, expected) in [(2, [Some(1.0), None, Some(0.25)]), (1, [None; 3])] {
        let mut findings = Findings::new(Dimension::Cores, workload(), Vec::new());
        for cores in [1, 2, 4] {
            let mut sample = Sample::new("a", Count::Cores(cores), None, 1);
            sample.measure(&throttled_if(cores == throttled, result(&workload().at_rate(None), 1.0)), None);
            findings.samples.push(sample);
        }
        assert!(findings.points().all(|peak| peak.figure(ACKED).is_some()));
        assert_eq!(findings.points().map(|peak| findings.efficiency(&peak)).collect::<Vec<_>>(), expected);
    }
}

/// The CPU affinity of a process or thread, by its name in /proc.
fn cpus_of(task: &str) -> String {
    let status = fs::read_to_string(format!("/proc/{task}/status")).unwrap();
    status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:")).unwrap().trim().to_owned()
}

#[test]
fn targets_get_the_same_cpus_and_the_same_rate() {
    // The fake broker is a test binary, which accepts `--skip` with any value.
    let mut targets = [fake(SERVE, "cores_arguments = ['--skip', 'cores={cores}']"), fake(SERVE, "")];
    (targets[0].label, targets[1].label) = ("a".into(), "b".into());
    let before = cpus_of("thread-self");
    let (mut peaks, mut runs, mut cpus) = ([1000.0, 400.0, 1500.0, 1600.0].into_iter(), vec![], vec![]);
    let load = |workload: &Workload, broker: &RunningBroker| {
        let pid = broker.facts().pid.unwrap().to_string();
        let command = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap();
        let cores = command.split('\0').find(|argument| argument.starts_with("cores=")).unwrap_or("-");
        runs.push(format!("{} {cores} {}", broker.facts().name, workload.produce.rate.unwrap_or(0.0)));
        cpus.push((cpus_of(&pid), cpus_of("thread-self")));
        let mut result = result(workload, runs.len() as f64);
        result.records.acked_per_s = workload.produce.rate.unwrap_or_else(|| peaks.next().unwrap());
        Ok(result)
    };
    let output = Output::of(CORES, "", &targets, load);
    let findings: Findings = output.json("cores.json");
    assert_eq!(runs[..4], ["a cores=1 0", "b - 0", "a cores=1 200", "b - 200"]);
    assert_eq!(runs[4..], ["a cores=2 0", "b - 0", "a cores=2 750", "b - 750"]);
    for (of_count, placed) in cpus.chunks(4).zip(&findings.placements) {
        let expected = (format_cpu_list(&placed.broker_cpus), format_cpu_list(&placed.generator_cpus));
        assert_eq!(of_count, vec![expected; 4]);
    }
    assert_eq!(cpus_of("thread-self"), before);
    assert_eq!(output.column("cores.json", "/efficiency"), json!([1.0, 0.75, 1.0, 2.0]));
    assert_eq!(output.column("cores.json", "/ack_p99_us/median"), json!([3.0, 7.0, 4.0, 8.0]));
    let cpus = output.json::<RunResult>("runs/1-peak-1-a.json").generator.cpus;
    assert_eq!(cpus, Some(findings.placements[0].generator_capacity as u32));
    assert!(findings.complete);
}

#[test]
fn a_warmed_up_broker_is_replaced_at_each_count() {
    let mut target = fake(SERVE, "");
    target.run_in_s = Some(1.0);
    let (mut pids, mut rates) = (Vec::new(), Vec::new());
    let load = |workload: &Workload, broker: &RunningBroker| {
        pids.push(broker.facts().pid);
        rates.push(workload.produce.rate);
        Ok(result(workload, 1.0))
    };
    Output::of(CORES, "--rate 50", &[target], load);
    assert_eq!(rates, [None, None, Some(50.0)].repeat(2));
    assert_eq!(pids.chunk_by(|one, next| one == next).map(<[_]>::len).collect::<Vec<_>>(), [3, 3]);
}

#[test]
fn a_count_without_a_peak_gets_no_fixed_rate_runs() {
    let mut runs = 0;
    let load = |workload: &Workload, _: &RunningBroker| {
        runs += 1;
        if runs == 1 { Err("refused".to_owned()) } else { Ok(result(workload, 1.0)) }
    };
    let output = Output::of(CORES, "", &[fake(SERVE, "")], load);
    let columns = ["/counted", "/runs", "/efficiency"].map(|field| output.column("cores.json", field));
    assert_eq!(columns, [json!([0, 2]), json!([1, 2]), json!([null, 1.0])]);
}

#[test]
fn the_generator_is_the_limit_if_it_is_saturated_or_late() {
    // The workload runs for 10 s, with 4 CPUs for the broker and 2 for the generator.
    let check = |rate: Option<f64>, generator: Generator, expected: bool| {
        let mut result = result(&workload().at_rate(rate), 1.0);
        result.broker = Some(BrokerCost { user_s: 20.0, system_s: 10.0, ..BrokerCost::default() });
        if generator.is_only_late {
            result.outcome = Outcome::Invalid { why: "late".into() };
        }
        result.generator = Generator { cpus: Some(2), ..generator };
        let mut sample = Sample::new("a", Count::Cores(4), rate, 1);
        sample.measure(&result, Some(&placement(4)));
        assert_eq!((sample.is_generator_limited, sample.broker_busy), (expected, Some(0.75)), "{result:?}");
    };
    let calm = || Generator { sender_busy: Some(0.89), user_s: 17.0, overrun_s: 1, ..Generator::default() };
    check(None, calm(), false);
    check(None, Generator { sender_busy: Some(0.9), ..calm() }, true);
    check(None, Generator { system_s: 1.5, ..calm() }, true);
    check(None, Generator { overrun_s: 2, ..calm() }, true);
    check(Some(1.0), Generator { sender_busy: Some(1.0), ..calm() }, false);
    check(Some(1.0), Generator { is_only_late: true, ..calm() }, true);
}

#[test]
fn a_peak_that_consumers_do_not_receive_is_marked() {
    for (delivered_share, expected) in [(0.98, false), (0.8, true)] {
        let mut result = result(&workload().at_rate(None), 1.0);
        (result.workload.consume.consumers, result.records.acked_per_s) = (1, 1000.0);
        result.records.delivered_per_s = 1000.0 * delivered_share;
        let mut sample = Sample::new("a", Count::Cores(4), None, 1);
        sample.measure(&result, Some(&placement(4)));
        assert_eq!(sample.is_undelivered, expected);
    }
}

#[test]
fn kafka_keeps_its_default_thread_pools_below_eight_cores() {
    let added = |name: &str, cores: u32| {
        let target = Target::parse(name).unwrap();
        let own = target.file.start.as_ref().unwrap().arguments.len();
        target.with_cores(cores).file.start.unwrap().arguments[own..].join(" ")
    };
    for name in ["kafka", "kafka-tuned"] {
        assert_eq!(added(name, 4), "");
        assert_eq!(added(name, 8), "--override num.network.threads=8 --override num.io.threads=8");
    }
}

//! Tests of the core sweep, with a fake broker and a fake load generator.

use super::*;
use crate::partitions::tests::result;
use crate::result::{BrokerCost, Generator, Outcome};
use crate::target::tests::{SERVE, fake, scratch};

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

/// Runs a sweep over 1 and 2 cores of this host, and returns the result as read back from its file.
fn sweep(targets: &[Target], rate: Option<f64>, load: &mut LoadFn<'_>) -> CoresResult {
    let session = Session::of_test(&scratch("cores"));
    let findings = CoresResult::new(workload(), Host::read(None).unwrap().place(&[1, 2]));
    let document = Document { heading: FileHeader::of(KIND, serde_json::Value::Null), findings };
    let mut sweep =
        Sweep { session: &session, targets, limits: Limits::default(), rounds: 1, rate, document };
    sweep.run(load).unwrap();
    let text = fs::read_to_string(session.output.join(FILE)).unwrap();
    fs::remove_dir_all(&session.output).unwrap();
    serde_json::from_str(&text).unwrap()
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
    let mut load = |workload: &Workload, broker: &RunningBroker, _: &Stop, _: &mut dyn Observer| {
        let pid = broker.facts().pid.unwrap().to_string();
        let command = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap();
        let cores = command.split('\0').find(|argument| argument.starts_with("cores=")).unwrap_or("-");
        runs.push(format!("{} {cores} {}", broker.facts().name, workload.produce.rate.unwrap_or(0.0)));
        cpus.push((cpus_of(&pid), cpus_of("thread-self")));
        let mut result = result(workload, runs.len() as f64);
        result.records.acked_per_s = workload.produce.rate.unwrap_or_else(|| peaks.next().unwrap());
        Ok(result)
    };
    let findings = sweep(&targets, None, &mut load);
    assert_eq!(runs[..4], ["a cores=1 0", "b - 0", "a cores=1 200", "b - 200"]);
    assert_eq!(runs[4..], ["a cores=2 0", "b - 0", "a cores=2 750", "b - 750"]);
    for (of_count, placed) in cpus.chunks(4).zip(&findings.placements) {
        let expected = (placement::list(&placed.broker_cpus), placement::list(&placed.generator_cpus));
        assert_eq!(of_count, vec![expected; 4]);
    }
    assert_eq!(cpus_of("thread-self"), before);
    let figures = |it: &findings::Point| (it.efficiency.unwrap(), it.ack_p99_us.as_ref().unwrap().median);
    let figures: Vec<_> = findings.points.iter().map(figures).collect();
    assert_eq!(figures, [(1.0, 3.0), (0.75, 7.0), (1.0, 4.0), (2.0, 8.0)]);
    assert!(findings.complete);
}

#[test]
fn a_warmed_up_broker_is_replaced_at_each_count() {
    let mut target = fake(SERVE, "");
    target.run_in_s = Some(1.0);
    let (mut pids, mut rates) = (Vec::new(), Vec::new());
    let mut load = |workload: &Workload, broker: &RunningBroker, _: &Stop, _: &mut dyn Observer| {
        pids.push(broker.facts().pid);
        rates.push(workload.produce.rate);
        Ok(result(workload, 1.0))
    };
    sweep(&[target], Some(50.0), &mut load);
    assert_eq!(rates, [None, None, Some(50.0)].repeat(2));
    assert_eq!(pids.chunk_by(|one, next| one == next).map(<[_]>::len).collect::<Vec<_>>(), [3, 3]);
}

#[test]
fn a_count_without_a_peak_gets_no_fixed_rate_runs() {
    let mut runs = 0;
    let mut load = |workload: &Workload, _: &RunningBroker, _: &Stop, _: &mut dyn Observer| {
        runs += 1;
        if runs == 1 { Err("refused".to_owned()) } else { Ok(result(workload, 1.0)) }
    };
    let findings = sweep(&[fake(SERVE, "")], None, &mut load);
    let points: Vec<_> = findings.points.iter().map(|it| (it.counted, it.runs, it.efficiency)).collect();
    assert_eq!(points, [(0, 1, None), (2, 2, Some(1.0))]);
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
        result.generator = generator;
        let mut sample = Sample { rate, ..Sample::default() };
        sample.measure(&result, &placement(4));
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
        let mut sample = Sample::default();
        sample.measure(&result, &placement(4));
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

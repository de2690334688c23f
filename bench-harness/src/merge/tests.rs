use super::*;
use crate::accounts::{Ledger, RecordSet, Statement};
use crate::clock::{HostClock, NS_PER_MS};
use crate::latency;
use crate::payload::Stamp;
use crate::result::{Latencies, PartitionCounts, Second};
use crate::share::{SecondHistograms, Share};

/// A run of 10 s whose records all took `latency_ms`.
fn plain(records: u64, latency_ms: i64) -> RunResult {
    let mut histogram = latency::histogram();
    (0..records).for_each(|_| latency::record(&mut histogram, latency_ms * NS_PER_MS));
    let ack = latency::percentiles(&histogram);
    let rate = records as f64 / 10.0;
    let mut run = RunResult {
        command: vec!["millstream-bench".into(), "run".into()],
        session: None,
        records: RecordCounts {
            acked: records,
            measured_acked: records,
            acked_per_s: rate,
            ..Default::default()
        },
        seconds: vec![Second { acked: records, ack_p50_us: ack.p50_us, ..Second::default() }],
        latency: Some(Latencies { end_to_end: Some(ack.clone()), ack }),
        generator: Generator::default(),
        ..crate::result::tests::result()
    };
    (run.workload.duration_s, run.workload.produce.rate, run.workload.topics.partitions) =
        (10.0, Some(rate), 2);
    run
}

/// Share `index` writes ten records to both partitions. Each of its consumers reads partition `index`, except
/// for the listed sequence numbers of the other share.
fn statement(index: u32, consumers: &[&[u64]]) -> Statement {
    let ledger = |lacks: &&[u64]| {
        let mut ledger = Ledger::new(0, 2).limited_to(&(index..index + 1));
        for producer in 0..2 {
            for sequence in (0..10).filter(|it| producer == index || !lacks.contains(it)) {
                ledger
                    .deliver(index, Some(&Stamp { run: 0, producer, slot: index, sequence, intended_ns: 0 }));
            }
        }
        ledger
    };
    let acknowledged = RecordSet::try_from(format!("0:{index}:0:10 1:{index}:0:10")).unwrap();
    Statement::new(acknowledged, &consumers.iter().map(ledger).collect::<Vec<_>>())
}

fn two_shares() -> Vec<RunResult> {
    let share = |index: u32, run: RunResult| {
        let ack = run.latency.as_ref().unwrap().ack.histogram.clone();
        let share = Share {
            part: format!("{}/2", index + 1).parse().unwrap(),
            run: 0,
            topics: vec!["t".into()],
            clock: HostClock { boot_id: Some("a".into()), error_us: None },
            accounts: statement(index, &[&[]]),
            seconds: vec![SecondHistograms { end_to_end: ack.clone(), ack }],
        };
        RunResult { share: Some(share), ..run }
    };
    vec![share(0, plain(900, 1)), share(1, plain(100, 50))]
}

fn share_of(run: &mut RunResult) -> &mut Share {
    run.share.as_mut().unwrap()
}

/// Combines results as they are read from files.
fn combined(runs: &[RunResult]) -> Vec<RunResult> {
    let file = |run| (String::new(), serde_json::from_value(serde_json::to_value(run).unwrap()).unwrap());
    combine(runs.iter().map(file).collect()).0.into_iter().map(|it| it.1).collect()
}

#[test]
fn rates_are_added_and_histograms_merged() {
    let [run] = &combined(&two_shares())[..] else { panic!("one result") };
    assert_eq!((&run.outcome, run.generator.count, &run.share), (&Outcome::Valid, Some(2), &None));
    assert_eq!((run.records.acked, run.records.acked_per_s, run.seconds[0].acked), (1000, 100.0, 1000));
    let (ack, second) = (&run.latency.as_ref().unwrap().ack, &run.seconds[0]);
    let ms = [ack.p50_us, ack.p99_us, second.ack_p50_us, second.ack_p99_us].map(|us| (us / 1e3).round());
    assert_eq!((ack.count, ms), (1000, [1.0, 50.0, 1.0, 50.0]));
}

#[test]
fn records_that_another_generator_lacks_are_lost() {
    let mut shares = two_shares();
    share_of(&mut shares[1]).accounts = statement(1, &[&[3, 9], &[], &[3, 4]]);
    let duplicates = PartitionCounts { topic: "t".into(), partition: 1, duplicated: 2, ..Default::default() };
    (shares[1].records.duplicated, shares[1].records.by_partition) = (2, vec![duplicates.clone()]);
    let run = combined(&shares).remove(0);
    assert_eq!(run.outcome, Outcome::Invalid { why: "3 records were acknowledged and are lost".into() });
    assert_eq!((run.records.lost, run.records.duplicated, run.latency), (3, 2, None));
    assert_eq!(run.records.by_partition, [PartitionCounts { lost: 3, ..duplicates }]);
}

#[test]
fn missing_repeated_and_invalid_shares_show() {
    let mut shares = two_shares();
    assert_eq!(
        combined(&shares[1..])[0].outcome,
        Outcome::Incomplete { why: "no result of share 1/2".into() }
    );
    shares[1].outcome = Outcome::Invalid { why: "late".into() };
    assert_eq!(combined(&shares)[0].outcome, Outcome::Invalid { why: "share 2/2: late".into() });
    shares[1].share = shares[0].share.clone();
    assert_eq!(merge(shares), Err("there are two different results of share 1/2".into()));
}

#[test]
fn copies_and_the_merged_file_do_not_count_again() {
    let (shares, merged) = (two_shares(), combined(&two_shares()));
    assert_eq!(combined(&[&shares[..], &merged, &shares].concat()), merged);
}

#[test]
fn the_brokers_cost_counts_once() {
    let mut shares = two_shares();
    for share in &mut shares {
        let cpu_us_per_record = 9e6 / share.records.measured_acked as f64;
        share.broker = Some(BrokerCost { user_s: 9.0, cpu_us_per_record, ..BrokerCost::default() });
    }
    let cost = merge(shares).unwrap().broker.unwrap();
    assert_eq!((cost.user_s, cost.cpu_us_per_record.round()), (9.0, 9_000.0));
}

#[test]
fn only_the_merge_prints_the_cost_per_record() {
    let mut shares = two_shares();
    shares[0].broker = Some(BrokerCost { cpu_us_per_record: 8.0, ..BrokerCost::default() });
    assert!(!run::printed(&shares[0]).contains("µs per record"));
    assert!(run::printed(&combined(&shares)[0]).contains("µs per record"));
}

#[test]
fn end_to_end_latency_has_a_clock_error_or_is_left_out() {
    for (boot_id, error_us, expected) in
        [("a", None, (true, None)), ("b", Some(20.0), (true, Some(50.0))), ("b", None, (false, None))]
    {
        let mut shares = two_shares();
        share_of(&mut shares[0]).clock.error_us = Some(30.0);
        share_of(&mut shares[1]).clock = HostClock { boot_id: Some(boot_id.into()), error_us };
        let run = merge(shares).unwrap();
        assert_eq!((run.latency.unwrap().end_to_end.is_some(), run.clock_error_us), expected);
        assert_eq!(run.seconds[0].end_to_end_p99_us > 0.0, expected.0);
    }
}

#[test]
fn only_simultaneous_runs_on_one_cluster_are_added() {
    let rates = |change: fn(&mut RunResult)| {
        let mut other = plain(300, 2);
        change(&mut other);
        combined(&[plain(300, 1), other]).iter().map(|it| it.records.acked_per_s).collect::<Vec<_>>()
    };
    assert_eq!(rates(|_| {}), [60.0]);
    assert_eq!(rates(|it| it.began_ms -= 5_000), [40.0]);
    assert_eq!(rates(|it| it.began_ms += 10_000), [30.0; 2]);
    assert_eq!(rates(|it| it.target.bootstrap.push('0')), [30.0; 2]);
    assert_eq!(rates(|it| it.workload.records.bytes += 1), [30.0; 2]);
}

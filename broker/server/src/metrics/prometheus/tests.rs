use std::collections::{BTreeMap, BTreeSet};

use cluster::health::{Cause, Finding};
use cluster::quota::{Holder, QuotaType};
use cluster::replication::FollowerLag;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::describe_activity_response::{CoreMemory, UseAmount};
use protocol::messages::describe_tiering_response::TieredPartition;
use storage::disk::Space;
use storage::log::Flushed;

use super::*;
use crate::metrics::Metrics;
use crate::metrics::groups::{Lag, Position};
use crate::metrics::phases::Completion;
use crate::metrics::quotas::Throttled;
use crate::metrics::scrape::GatewayMetrics;
use crate::metrics::state::{CoreState, ListenerCounts, LogDirMetrics, ReplicaCounts};
use crate::metrics::tier::TierGauges;
use crate::metrics::topics::{TopicSeries, TopicUsage, Traffic};
use crate::metrics::users::{UserBytes, UserTraffic};

mod limits;
mod load;
mod visibility;

/// A parsed metric family with its samples: name suffix, labels and value.
#[derive(Debug, Default)]
struct Family {
    kind: String,
    unit: Option<String>,
    help: bool,
    samples: Vec<(String, BTreeMap<String, String>, f64)>,
}

/// Parses the text, and panics on any violation of the OpenMetrics 1.0 specification.
fn parse(text: &str) -> BTreeMap<String, Family> {
    assert!(text.ends_with("\n# EOF\n"), "the text must end with the EOF line");
    let mut families: BTreeMap<String, Family> = BTreeMap::new();
    let mut current = String::new();
    let mut series = BTreeSet::new();
    for line in text.strip_suffix("# EOF\n").unwrap().lines() {
        if let Some(about) = line.strip_prefix("# ") {
            let mut words = about.splitn(3, ' ');
            let (word, name, rest) =
                (words.next().unwrap(), words.next().unwrap(), words.next().unwrap_or_default());
            if word == "TYPE" {
                assert!(!families.contains_key(name), "{name} is declared twice");
                let is_counter = rest == "counter";
                assert!(
                    !is_counter || !name.ends_with("_total"),
                    "a counter's family is named without its suffix"
                );
                name.clone_into(&mut current);
                families.entry(current.clone()).or_default().kind = rest.to_owned();
            }
            assert_eq!(name, current, "a family's lines must be contiguous");
            let family = families.get_mut(name).unwrap();
            assert!(family.samples.is_empty(), "the metadata of {name} must precede its samples");
            match word {
                "TYPE" => assert!(["counter", "gauge", "histogram"].contains(&rest), "{line}"),
                "UNIT" => {
                    assert!(name.ends_with(&format!("_{rest}")), "{line}");
                    assert!(family.unit.replace(rest.to_owned()).is_none(), "{line}");
                }
                "HELP" => assert!(!std::mem::replace(&mut family.help, true) && !rest.is_empty(), "{line}"),
                _ => panic!("{line}"),
            }
            continue;
        }
        let (name, labels, value) = sample(line);
        assert!(series.insert((name.clone(), labels.clone())), "duplicate series: {line}");
        let family = families.get_mut(&current).expect("a family starts with its TYPE line");
        let suffix = name
            .strip_prefix(&current)
            .unwrap_or_else(|| panic!("{line} does not belong to family {current}"));
        let suffixes: &[&str] = match family.kind.as_str() {
            "counter" => &["_total"],
            "gauge" => &[""],
            _ => &["_bucket", "_count", "_sum"],
        };
        assert!(suffixes.contains(&suffix), "{line}");
        assert_eq!(labels.contains_key("le"), suffix == "_bucket", "{line}");
        assert!(value >= 0.0, "{line}");
        family.samples.push((suffix.to_owned(), labels, value));
    }
    families.values().filter(|family| family.kind == "histogram").for_each(check_histogram);
    families
}

/// `name{label="value",...} number`
fn sample(line: &str) -> (String, BTreeMap<String, String>, f64) {
    let is_name = |name: &str| {
        name.bytes()
            .enumerate()
            .all(|(at, byte)| byte.is_ascii_alphabetic() || byte == b'_' || (at > 0 && byte.is_ascii_digit()))
            && !name.is_empty()
    };
    let (series, value) = line.rsplit_once(' ').unwrap_or_else(|| panic!("{line}"));
    let (name, inside) = match series.split_once('{') {
        Some((name, rest)) => (name, Some(rest.strip_suffix('}').unwrap_or_else(|| panic!("{line}")))),
        None => (series, None),
    };
    assert!(is_name(name), "{line}");
    let mut labels = BTreeMap::new();
    for label in inside.iter().flat_map(|inside| inside.split(',')) {
        let (key, quoted) = label.split_once('=').unwrap_or_else(|| panic!("{line}"));
        let text = quoted.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap();
        let unescaped = text.replace(r"\\", "").replace(r#"\""#, "").replace(r"\n", "");
        assert!(is_name(key) && !unescaped.contains(['"', '\\', '\n']), "{line}");
        assert!(labels.insert(key.to_owned(), text.to_owned()).is_none(), "{line}");
    }
    let value = value.parse().unwrap_or_else(|_| panic!("{line}"));
    (name.to_owned(), labels, value)
}

/// Checks that bounds increase, counts never decrease and the last bucket holds every sample.
fn check_histogram(family: &Family) {
    let mut at = 0;
    let samples = &family.samples;
    while at < samples.len() {
        let without_le = |labels: &BTreeMap<String, String>| {
            let mut labels = labels.clone();
            labels.remove("le");
            labels
        };
        let labels = without_le(&samples[at].1);
        let (mut bound, mut count) = (f64::NEG_INFINITY, 0.0);
        while samples[at].0 == "_bucket" {
            let (_, of, value) = &samples[at];
            let le = &of["le"];
            assert!(le.contains('.') || le == "+Inf", "a bound is written as a float: {le}");
            let next = if le == "+Inf" { f64::INFINITY } else { le.parse().unwrap() };
            assert!(next > bound && *value >= count && without_le(of) == labels, "{:?}", samples[at]);
            (bound, count) = (next, *value);
            at += 1;
        }
        assert_eq!(bound, f64::INFINITY, "the last bucket must be +Inf");
        assert_eq!((samples[at].0.as_str(), samples[at].2), ("_count", count));
        assert_eq!(samples[at + 1].0, "_sum");
        assert_eq!((&samples[at].1, &samples[at + 1].1), (&labels, &labels));
        at += 2;
    }
}

/// The snapshot of a core that has seen requests with known and unknown API keys.
fn busy_snapshot() -> Snapshot {
    let metrics = Metrics::default();
    for key in [0, 1, 1, 18, -7, 9999, 31_999] {
        let frame = i16::to_be_bytes(key);
        let timing = metrics.request_started(&frame, 1_000);
        metrics.request_completed(
            &timing,
            100,
            &Completion::at(1_000 + 90_000 * u64::from(key.unsigned_abs())),
        );
    }
    metrics.request_completed(&metrics.request_started(&[], 5), 1, &Completion::at(10));
    metrics.record_durable_latency(123_456);
    metrics.flushed(Flushed { batches: 3, bytes: 8192 }, 700_000);
    metrics.flushed(Flushed { batches: 1, bytes: 4096 }, 400_000);
    metrics.flushed(Flushed::default(), 1);
    metrics.received_bytes.add(77);
    metrics.count_error(ApiKey::Fetch, ErrorCode::OFFSET_OUT_OF_RANGE);
    let (path, space) = ("/a \"b\"".to_owned(), Some(Space { total_bytes: 9, free_bytes: 8 }));
    let log_dirs = vec![LogDirMetrics {
        path,
        space,
        reserve_bytes: 1,
        is_offline: false,
        is_full: false,
        hangs: false,
    }];
    let topics =
        vec![(("t".into(), Uuid::ZERO), TopicUsage { traffic: Traffic::default(), log_bytes: Some(5) })];
    let tiered = TieredPartition {
        remote_segments: 1,
        remote_bytes: 2,
        copy_backlog_segments: 3,
        copy_backlog_bytes: 4,
        delete_backlog_segments: 5,
        last_error_ms: 6,
        ..TieredPartition::default()
    };
    let tier = Some(TierGauges::new(vec![tiered], vec![("copy", 1)], 0));
    let by_use = vec![UseAmount { name: "fetch".to_owned(), value: 6 }];
    let memory = CoreMemory { used_bytes: by_use.clone(), waits: by_use, ..CoreMemory::default() };
    let mut replicas = ReplicaCounts::default();
    replicas.lags.include_follower(2, FollowerLag { records: 8, time_ms: 9 });
    metrics.snapshot(CoreState {
        replicas,
        listeners: [("SSL".to_owned(), ListenerCounts::default())].into(),
        memory,
        memory_contention: vec![("fetch", 0)],
        roles: vec![("broker", 1)],
        memory_limit_bytes: Some(7),
        log_bytes: Some(5),
        log_dirs,
        topics,
        tier,
        ..CoreState::default()
    })
}

fn encode(scrape: &Scrape) -> String {
    super::encode(scrape, &Viewer::Unrestricted)
}

fn scrape_of(cores: Vec<Option<Snapshot>>) -> Scrape {
    Scrape::new(cores, &mut TopicSeries::new(10))
}

/// A scrape with a value for every metric, in which core 1 does not respond.
fn complete_scrape() -> Scrape {
    let mut with_groups = busy_snapshot();
    with_groups.state.groups.groups.insert(("consumer", "Stable"), 3);
    let position = |partition| Position { topic: "t".into(), partition, offset: 7 };
    let committed =
        |partition| CommittedOffset { group: "a \"g\"".into(), position: position(partition), settled: 0 };
    with_groups.state.groups.committed = vec![committed(0), committed(1)];
    with_groups.state.share.groups = vec![("workers".into(), Default::default())];
    let holder = Holder { user: "alice".into(), client_id: "".into() };
    let waited = Throttled { times: 3, time_ms: 1500 };
    with_groups.state.quotas.add(QuotaType::Produce, Some(&holder), waited);
    let controller = ControllerState {
        role: "leader",
        leader_id: Some(1),
        voter_lags: vec![(2, 7)],
        ..Default::default()
    };
    with_groups.state.controller = Some(controller);
    with_groups.state.scrub = Some(protocol::messages::ScrubResponse::default());
    with_groups.state.findings = vec![Finding { node: 3, witness: Some(1), cause: Cause::Slow }; 2];
    let scrape = scrape_of(vec![Some(busy_snapshot()), None, Some(with_groups)]);
    assert!(
        scrape.topics.is_empty() && scrape.node.is_none(),
        "a sum without one of the cores is not exported"
    );
    let process = crate::metrics::procfs::read();
    let lags = [(position(0), Lag { records: 3, age_ms: Some(1500) })].into();
    let (consumers, partition_reads) = (Some(1), Some(2));
    let gateways = vec![GatewayMetrics { name: "rest", consumers, partition_reads, ..Default::default() }];
    let Scrape { topics, node, .. } = scrape_of(vec![Some(busy_snapshot())]);
    Scrape { topics, node, lags, process, gateways, ..scrape }
}

#[test]
fn output_conforms_to_open_metrics() {
    let families = parse(&encode(&complete_scrape()));
    assert!(families.values().all(|family| family.help && !family.samples.is_empty()), "{families:?}");
    let of = |name: &str, suffix: &str, labels: &[(&str, &str)]| {
        let wanted: BTreeMap<_, _> =
            labels.iter().map(|(key, text)| ((*key).to_owned(), (*text).to_owned())).collect();
        let mut found = families[name].samples.iter().filter(|(at, of, _)| at == suffix && *of == wanted);
        let value = found.next().unwrap_or_else(|| panic!("no {name}{suffix} {labels:?} in {families:?}")).2;
        assert!(found.next().is_none());
        value
    };
    assert_eq!(of("millstream_requests", "_total", &[("core", "2"), ("request", "Fetch")]), 2.0);
    assert_eq!(of("millstream_requests", "_total", &[("core", "0"), ("request", "unknown")]), 4.0);
    assert_eq!(of("millstream_received_bytes", "_total", &[("core", "0")]), 77.0);
    assert_eq!(of("millstream_log_bytes", "", &[("core", "0")]), 5.0);
    let core = ("core", "0");
    assert_eq!(of("millstream_flush_batches", "_bucket", &[core, ("le", "1.0")]), 1.0);
    assert_eq!(of("millstream_flush_batches", "_sum", &[core]), 4.0);
    assert_eq!(of("millstream_flush_bytes", "_bucket", &[core, ("le", "8191.0")]), 1.0);
    assert_eq!(of("millstream_flush_bytes", "_bucket", &[core, ("le", "16383.0")]), 2.0);
    assert_eq!(of("millstream_flush_seconds", "_count", &[core]), 2.0);
    assert_eq!(of("millstream_durable_seconds", "_sum", &[core]), 0.000_123_456);
    assert_eq!(families["millstream_flush_seconds"].unit.as_deref(), Some("seconds"));
    assert_eq!(of("millstream_groups", "", &[("core", "2"), ("type", "consumer"), ("state", "Stable")]), 3.0);
    let of_alice = [("core", "2"), ("quota", "Produce"), ("user", "alice"), ("client_id", "")];
    assert_eq!(of("millstream_throttled_seconds", "_total", &of_alice), 1.5);
    assert_eq!(of("millstream_throttled_requests", "_total", &of_alice), 3.0);
    let partition_labels = [("group", "a \\\"g\\\""), ("topic", "t"), ("partition", "0")];
    assert_eq!(of("millstream_group_lag", "", &partition_labels), 3.0);
    assert_eq!(of("millstream_group_committed_offset", "", &partition_labels), 7.0);
    assert_eq!(families["millstream_group_lag"].samples.len(), 1, "no lag without an end offset");
    let link = [("node_id", "3"), ("witness", "1"), ("cause", "slow")];
    assert_eq!(of("millstream_health_findings", "", &link), 1.0);
    assert_eq!(of("millstream_quorum_voter_lag", "", &[("voter", "2")]), 7.0);
    assert_eq!(of("millstream_quorum_commit_seconds", "_bucket", &[("le", "+Inf")]), 0.0);
    let mut samples = families.values().flat_map(|family| &family.samples);
    assert!(samples.all(|(_, labels, _)| labels.get("core").is_none_or(|core| core != "1")));
}

#[test]
fn pushed_metrics_conform_whatever_their_names() {
    let series = |name: &str, at: usize, value| Series {
        name: name.into(),
        labels: format!("client_instance_id=\"{at}\"").into(),
        value,
    };
    let mut snapshot = busy_snapshot();
    snapshot.state.clients.pushed = vec![
        [series("sent_total", 1, 1e300), series("odd_total", 1, 1.0), series("rate", 1, 0.5)].into(),
        [series("sent_total", 2, 2.0), series("odd", 2, f64::INFINITY), series("odd_total_total", 2, 1.0)]
            .into(),
    ];
    let text = encode(&scrape_of(vec![Some(snapshot)]));
    let families = parse(&text);
    let kind = |name: &str| (families[name].kind.as_str(), families[name].samples.len());
    assert_eq!((kind("sent"), kind("rate")), (("counter", 2), ("gauge", 1)));
    assert_eq!((kind("odd"), kind("odd_total_total")), (("gauge", 1), ("gauge", 1)));
    assert!(text.contains("\nodd_total{client_instance_id=\"1\"} 1.0\n") && text.contains("\"2\"} +Inf\n"));
    assert!(text.contains("\nsent_total{client_instance_id=\"1\"} 1e300\n"));
}

#[test]
fn output_is_terminated_when_no_core_responds() {
    assert_eq!(encode(&scrape_of(vec![None])).lines().last(), Some("# EOF"));
}

#[test]
fn prometheus_format_names_counters_like_their_samples() {
    let text = "# TYPE a_seconds counter\n# UNIT a_seconds seconds\n# HELP a_seconds Time\na_seconds_total{core=\"0\"} 1\n\
                # TYPE b gauge\n# HELP b Some\nb 2\n# EOF\n";
    assert_eq!(
        to_prometheus_text(text),
        "# TYPE a_seconds_total counter\n# HELP a_seconds_total Time\na_seconds_total{core=\"0\"} 1\n\
         # TYPE b gauge\n# HELP b Some\nb 2\n"
    );
}

use super::file::{SHIPPED, load, parse};
use super::*;
use crate::failure::Failure;

const MINIMAL: &str = "name = 'x'\n[topics]\n[records]\n[produce]\nrate = 10.0\n";

fn error_of(text: &str) -> String {
    parse("w.toml", text).unwrap_err().to_string()
}

#[test]
fn built_in_workloads_are_valid_and_described() {
    for (name, _) in SHIPPED {
        let workload = load(name).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(workload.name, *name);
        assert!(workload.about.len() > 40, "{name} needs a description");
    }
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/workloads");
    let mut files: Vec<String> = std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap().trim_end_matches(".toml").to_owned())
        .collect();
    files.sort();
    let mut names: Vec<&str> = SHIPPED.iter().map(|(name, _)| *name).collect();
    names.sort_unstable();
    assert_eq!(files, names, "every workload file must be listed in SHIPPED");
}

#[test]
fn built_in_workloads_have_the_expected_parameters() {
    let paced = load("paced-1k").unwrap();
    assert_eq!((paced.produce.rate, paced.records.bytes), (Some(100_000.0), 1024));
    assert!(paced.topics.count * paced.topics.partitions >= 100);
    let single = load("durable-single").unwrap();
    assert_eq!((single.produce.arrivals, single.produce.in_flight), (Arrivals::Closed, 1));
    assert_eq!(load("many-clients").unwrap().produce.producers, 1000);
    assert_eq!(load("fan-out").unwrap().consume.consumers, 20);
    assert!(load("catch-up").unwrap().consume.backlog_records > 0);
    assert!(load("burst").unwrap().produce.burst.is_some());
    let keyed = load("keyed-1k").unwrap();
    assert_eq!((keyed.produce.producers, keyed.records.bytes, keyed.topics.partitions), (100, 1024, 512));
    assert!(keyed.produce.shared_linger && matches!(keyed.records.keys, Keys::Uniform { .. }));
    let many = load("many-partitions-10k").unwrap();
    assert_eq!(many.topics.count * many.topics.partitions, 10_000);
}

#[test]
fn unknown_name_lists_the_built_in_workloads() {
    let error = load("paced-2k").unwrap_err().to_string();
    assert!(
        error.starts_with("no built-in workload is called `paced-2k`; did you mean `paced-1k`?"),
        "{error}"
    );
    assert!(error.contains("durable-single"), "{error}");
    let error = load("./not-there.toml").unwrap_err();
    assert!(
        matches!(&error, Failure::Usage(why) if why.starts_with("./not-there.toml: No such file")),
        "{error}"
    );
}

#[test]
fn unknown_keys_are_rejected_with_their_location() {
    let check = |text: &str, expected: &str| {
        let found = error_of(text);
        assert!(found.starts_with(expected), "{text:?}\n  expected {expected}\n  found    {found}");
    };
    check(&format!("{MINIMAL}partitons = 3"), "w.toml:6:1: unknown field `partitons`");
    check(&MINIMAL.replace("[topics]", "[topics]\npartitons = 3"), "w.toml:3:1: unknown field `partitons`");
    check(&format!("durations_s = 3\n{MINIMAL}"), "w.toml:1:1: unknown field `durations_s`");
    check(&MINIMAL.replace("[records]", "[records]\nkeys = { kind = 'zipff' }"), "w.toml:4:");
    check(&MINIMAL.replace("[records]", "[records]\nkeys = { kind = 'uniform', cnt = 3 }"), "w.toml:4:");
    let stray = MINIMAL.replace("[records]", "[records]\nkeys = { kind = 'none', count = 3 }");
    assert_eq!(error_of(&stray), "w.toml:4:17: keys of kind `none` have no other settings");
    assert_eq!(parse("w.toml", &stray.replace(", count = 3", "")).unwrap().records.keys, Keys::None);
    let text = MINIMAL.replace("[topics]", "[topics]\npartitons = 3");
    assert!(error_of(&text).ends_with("; did you mean `partitions`?"), "{}", error_of(&text));
    check("name = 'x'\n[topics\n", "w.toml:2:");
    check("name = 'x'", "w.toml:1:1: nothing to measure: add producers in [produce]");
    check(&MINIMAL.replace("10.0", "'fast'"), "w.toml:5:8: invalid type");
}

#[test]
fn all_invalid_values_are_reported() {
    let check = |text: &str, expected: &str| assert_eq!(error_of(text), expected, "{text}");
    check(
        &MINIMAL.replace("rate = 10.0", ""),
        "w.toml:4:2: arrivals = \"fixed\" requires `rate`, in records per second",
    );
    check(
        &format!("{MINIMAL}arrivals = 'max'"),
        "w.toml:5:8: arrivals = \"max\" has no rate; remove `rate`, or use \"fixed\" or \"poisson\"",
    );
    check(
        &MINIMAL.replace("[records]", "[records]\nbytes = 10"),
        "w.toml:4:9: 10 bytes is too small: a value needs 36 bytes for its sequence number, timestamp and checksum",
    );
    check(
        &format!("{MINIMAL}codec = 'lz'"),
        "w.toml:6:9: unknown codec `lz`; did you mean `lz4`? (none, gzip, snappy, lz4, zstd)",
    );
    check(
        &format!("{MINIMAL}acks = 0"),
        "w.toml:6:8: acks = 0 is not supported: without acknowledgements there is nothing to measure",
    );
    check(
        &format!("{MINIMAL}burst = {{ every_s = 1.0, lasts_s = 2.0 }}"),
        "w.toml:6:36: a burst of 2 s every 1 s: must be longer than 0 s and no longer than its period",
    );
    check(
        &format!("duration_s = 0.5\n{MINIMAL}idempotent = true\nin_flight = 9\n"),
        "w.toml:1:14: 0.5 s: the duration must be 1 second to 30 days\n\
         w.toml:8:13: 9 in flight: an idempotent producer allows at most 5",
    );
    check(
        &format!("{MINIMAL}[consume]\nbacklog_records = 5"),
        "w.toml:7:19: a backlog requires from = \"beginning\" and at least one consumer",
    );
    check(
        &format!("{MINIMAL}[consume]\ncold = true"),
        "w.toml:7:8: cold = true requires a backlog; set backlog_records",
    );
}

#[test]
fn non_finite_and_out_of_range_numbers_are_rejected() {
    for text in ["duration_s = nan", "duration_s = inf", "warm_up_s = nan", "warm_up_s = -1.0"] {
        error_of(&format!("{text}\n{MINIMAL}"));
    }
    for rate in ["nan", "inf", "0.0", "-5.0"] {
        error_of(&MINIMAL.replace("10.0", rate));
    }
}

#[test]
fn workloads_round_trip_through_toml() {
    for (name, _) in SHIPPED {
        let workload = load(name).unwrap();
        let text = toml::to_string(&workload).unwrap();
        assert_eq!(parse("again.toml", &text).unwrap(), workload, "{text}");
    }
}

#[test]
fn the_partitioner_is_sticky_in_files_and_round_robin_in_results_that_name_none() {
    let workload = parse("w.toml", MINIMAL).unwrap();
    assert_eq!(workload.produce.partitioner, Partitioner::Sticky);
    let mut stored = serde_json::to_value(&workload).unwrap();
    assert_eq!(stored["produce"].as_object_mut().unwrap().remove("partitioner").unwrap(), "sticky");
    let named = parse("w.toml", &format!("{MINIMAL}partitioner = 'round_robin'")).unwrap();
    assert_eq!(named.produce.partitioner, Partitioner::RoundRobin);
    assert_eq!(serde_json::from_value::<Workload>(stored).unwrap(), named);
}

/// Without keys, a producer writes to one partition at a time, however many there are.
#[test]
fn workloads_about_partitions_have_keys() {
    for name in ["partitions-1k", "many-partitions", "many-partitions-10k"] {
        assert_ne!(load(name).unwrap().records.keys, Keys::None, "{name}");
    }
}

#[test]
fn consumers_alone_read_existing_topics_and_write_nothing() {
    let alone = "name = 'x'\n[topics]\nexisting = ['a']\n";
    assert_eq!(parse("w.toml", alone).unwrap().produce.producers, 0);
    assert_eq!(error_of(&format!("{alone}prime = true")), "w.toml:4:9: this requires at least one producer");
    assert!(error_of(&format!("{alone}[consume]\nconsumers = 0")).contains("nothing to measure"));
    assert!(error_of(&alone.replace("'a'", "'a', 'a'")).contains("repeated"));
}

#[test]
fn tables_with_only_defaults_may_be_omitted() {
    let parse = |text: &str| parse("w.toml", text).unwrap();
    let short = "name = 'x'\n[produce]\nrate = 10\n";
    assert_eq!(parse(short), parse(&format!("{short}[topics]\n[records]\n[consume]\n")));
}

use super::*;

const WORKLOAD: &str = "#\n# A licence.\n#\n\nname: 1 topic / 16 partitions # a comment\n\ntopics: 2\npartitionsPerTopic: 16\n\
    messageSize: 1024\npayloadFile: \"payload/payload-1Kb.data\"\nsubscriptionsPerTopic: 3\n\
    consumerPerSubscription: 1\nproducersPerTopic: 4\nproducerRate: 50000\nconsumerBacklogSizeGB: 0\n\
    testDurationMinutes: 15\n";
const DRIVER: &str = "name : Kafka\ndriverClass: io.openmessaging.benchmark.driver.kafka.KafkaBenchmarkDriver\n\n\
    replicationFactor: 3\n\ntopicConfig: |\n  min.insync.replicas=2\n  flush.messages=1\n\n\
    commonConfig: |\n    bootstrap.servers=localhost:9092\n\nproducerConfig: |\n    acks=all\n    linger.ms=1\n    \
    batch.size=131072\n    compression.type=lz4\n    buffer.memory=1\n\nconsumerConfig: |\n    \
    auto.offset.reset=earliest\n    fetch.min.bytes=7\n";

fn converted(text: &str) -> Converted {
    convert("w.yaml", text).unwrap()
}

fn error_of(text: &str) -> String {
    convert("w.yaml", text).unwrap_err().to_string()
}

#[test]
fn a_workload_keeps_its_meaning() {
    let Converted { workload, notes, .. } = converted(WORKLOAD);
    assert_eq!(workload.name, "1 topic / 16 partitions");
    assert_eq!((workload.topics.count, workload.topics.partitions), (2, 16));
    assert_eq!((workload.duration_s, workload.warm_up_s), (900.0, 60.0));
    assert_eq!((workload.produce.producers, workload.produce.rate), (8, Some(50_000.0)));
    assert_eq!(workload.produce.arrivals, Arrivals::Fixed);
    assert_eq!((workload.consume.consumers, workload.consume.from), (6, StartPosition::End));
    assert_eq!((workload.consume.group, workload.consume.groups), (Some(Protocol::Classic), 6));
    assert!(workload.produce.per_topic && workload.consume.per_topic);
    assert_eq!(workload.records, Records { bytes: 1024, keys: Keys::None, randomness: 1.0 });
    assert_eq!(notes, ["payloadFile payload/payload-1Kb.data is not read: values are random bytes"]);
    assert_eq!(workload.check(), []);
}

#[test]
fn lossy_conversions_are_reported() {
    let text = WORKLOAD
        .replace("producerRate: 50000", "producerRate: 0")
        .replace("messageSize: 1024", "messageSize: 20\nkeyDistributor: KEY_ROUND_ROBIN\nlogHistograms: true")
        .replace("GB: 0", "GB: 1\nsampleRateMillis: 500")
        .replace("consumerPerSubscription: 1", "consumerPerSubscription: 4")
        .replace(
            "payloadFile: \"payload/payload-1Kb.data\"",
            "useRandomizedPayloads: true\nrandomBytesRatio: 0.25",
        );
    let Converted { workload, notes, .. } = converted(&text);
    assert_eq!((workload.produce.arrivals, workload.produce.rate), (Arrivals::Max, None));
    assert_eq!(
        workload.records,
        Records { bytes: 36, keys: Keys::Uniform { count: 10_000 }, randomness: 0.25 }
    );
    assert_eq!(
        (workload.consume.from, workload.consume.backlog_records),
        (StartPosition::Beginning, (1 << 30) / 36 / 3)
    );
    assert_eq!(workload.check(), []);
    let has_note = |words: &str| notes.iter().any(|note| note.contains(words));
    for words in [
        "logHistograms",
        "messageSize 20",
        "KEY_ROUND_ROBIN",
        "\"max\"",
        "sampleRateMillis",
        "BacklogSizeGB 1",
    ] {
        assert!(has_note(words), "{words}: {notes:?}");
    }
}

#[test]
fn driver_settings_are_applied() {
    let mut both = converted(WORKLOAD);
    driver::apply("d.yaml", DRIVER, &mut both).unwrap();
    let Converted { workload, notes, .. } = &both;
    let produce = &workload.produce;
    assert_eq!((produce.acks, produce.linger_ms, produce.batch_bytes), (-1, 1.0, 131_072));
    assert_eq!((produce.codec.as_str(), produce.idempotent, produce.in_flight), ("lz4", true, 5));
    assert_eq!((workload.topics.replication_factor, workload.consume.min_bytes), (3, 7));
    let config: Vec<_> = workload.topics.config.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
    assert_eq!(config, [("flush.messages", "1"), ("min.insync.replicas", "2")]);
    assert!(notes.contains(&"producerConfig: `buffer.memory` is ignored".to_owned()), "{notes:?}");
    assert!(
        notes.contains(&"bootstrap.servers localhost:9092: pass it with --bootstrap".to_owned()),
        "{notes:?}"
    );

    let one = DRIVER.replace("acks=all", "acks=1");
    let mut both = converted(WORKLOAD);
    driver::apply("d.yaml", &one, &mut both).unwrap();
    assert_eq!((both.workload.produce.acks, both.workload.produce.idempotent), (1, false));
}

#[test]
fn converted_workload_can_be_parsed() {
    let mut both = converted(WORKLOAD);
    driver::apply("d.yaml", DRIVER, &mut both).unwrap();
    let text = to_toml(&both).unwrap();
    assert!(text.starts_with("# payloadFile"), "{text}");
    assert_eq!(crate::workload::file::parse("w.toml", &text).unwrap(), both.workload);
}

#[test]
fn invalid_input_is_rejected_with_its_line() {
    let check = |from: &str, to: &str, expected: &str| {
        let found = error_of(&WORKLOAD.replace(from, to));
        assert_eq!(found, expected, "{to}");
    };
    check("topics: 2", "topics: two", "w.yaml:7:1: `topics`: `two` is not a valid number for this setting");
    check("topics: 2", "topic: 2", "w.yaml:7:1: unknown setting `topic`; did you mean `topics`?");
    check("topics: 2", "topics: 2\ntopics: 3", "w.yaml:8:1: `topics` is given twice");
    check("topics: 2", "topics: [2]", "w.yaml:7:1: lists, mappings, anchors and tags are not supported");
    check(
        "topics: 2",
        "topics:\n  - 2",
        "w.yaml:8:1: indented lines are supported only in a block scalar (`key: |`)",
    );
    check("topics: 2", "topics", "w.yaml:7:1: the line is not `key: value`");
    check("testDurationMinutes: 15", "", "w.yaml:1:1: `testDurationMinutes` is missing");
    assert_eq!(error_of(DRIVER), "w.yaml:2:1: this is a driver file; pass it with --driver");
    let pulsar = DRIVER.replace("driver.kafka.Kafka", "driver.pulsar.Pulsar");
    let error = driver::apply("d.yaml", &pulsar, &mut converted(WORKLOAD)).unwrap_err().to_string();
    assert!(error.starts_with("d.yaml:2:1: ") && error.ends_with("is not a Kafka driver"), "{error}");
    let acks = DRIVER.replace("acks=all", "acks=some");
    let error = driver::apply("d.yaml", &acks, &mut converted(WORKLOAD)).unwrap_err().to_string();
    assert_eq!(error, "d.yaml:13:1: `acks`: invalid value `some`");
}

#[test]
fn flat_yaml_is_parsed() {
    let check = |text: &str, expected: &[(&str, &str)]| {
        let entries = yaml::parse("f", text).unwrap();
        let found: Vec<_> = entries.iter().map(|it| (it.key.as_str(), it.value.as_str())).collect();
        assert_eq!(found, expected, "{text:?}");
    };
    check("---\na: 1\r\nb : 'x # y' # z\n", &[("a", "1"), ("b", "x # y")]);
    check("a: http://host:9/x#y", &[("a", "http://host:9/x#y")]);
    check("a: |\n  x=1\n\n    y=2\nb: 2", &[("a", "x=1\n\n  y=2"), ("b", "2")]);
    check("a: >-\n  x\n  y\n", &[("a", "x y")]);
    check("a:\nb: ~\nc: # none\n", &[("a", ""), ("b", ""), ("c", "")]);
    for text in ["a: \"x", "- a", "a: {b: 1}", "a: |2\n  x", "\ta: 1", "a: 'it''s'"] {
        assert!(yaml::parse("f", text).is_err(), "{text:?}");
    }
}

#[test]
fn subscriptions_keep_their_consumers() {
    let mut both = converted(&WORKLOAD.replace("PerSubscription: 1", "PerSubscription: 16"));
    let shape = |it: &Consume| (it.consumers, it.groups, it.group);
    assert_eq!(shape(&both.workload.consume), (96, 6, Some(Protocol::Classic)));
    driver::apply("d.yaml", "consumerConfig: |\n  group.protocol=consumer\n", &mut both).unwrap();
    assert_eq!(shape(&both.workload.consume), (96, 6, Some(Protocol::Consumer)));
}

#[test]
fn single_setting_may_contain_an_equals_sign() {
    driver::apply("d.yaml", "commonConfig: |\n  client.id=zone=a\n", &mut converted(WORKLOAD)).unwrap();
}

#[test]
fn secrets_of_a_driver_are_never_quoted() {
    for block in [
        "|\n  sasl.jaas.config=M required password=\"secret\";",
        "|\n  vendor.api.key=secret",
        "|\n  ssl.keystore.key=a \\\n    secret==",
        "|\n  ssl.keystore.key=a\n  secret",
        "|\nssl.key.password=secret",
        "|\nssl.key.password=secret: a",
        "|\n  ssl.key.password=\\\nsecret",
        ">\n  bootstrap.servers=a:1\n  ssl.key.password=secret",
    ] {
        let mut both = converted(WORKLOAD);
        let applied = driver::apply("d.yaml", &format!("commonConfig: {block}\n"), &mut both);
        let shown = format!("{applied:?} {}", to_toml(&both).unwrap());
        assert!(!shown.contains("secret"), "{shown}");
    }
}

fn with_driver(workload: &str, driver: &str) -> (Workload, String) {
    let mut both = converted(workload);
    driver::apply("d.yaml", driver, &mut both).unwrap();
    (crate::workload::file::parse("w.toml", &to_toml(&both).unwrap()).unwrap(), both.notes.join("\n"))
}

#[test]
fn each_driver_class_has_its_defaults_and_notes() {
    for (class, linger_ms, expected) in [
        ("kafka.Kafka", 0.0, [true, false, false, false]),
        ("redpanda.Redpanda", 5.0, [false, true, false, false]),
        ("redpanda.swarm.Redpanda", 5.0, [true, true, true, false]),
        ("redpanda.tx.Redpanda", 5.0, [false, true, false, true]),
    ] {
        let (workload, notes) = with_driver(WORKLOAD, &format!("driverClass: driver.{class}BenchmarkDriver"));
        let produce = workload.produce;
        assert_eq!((produce.linger_ms, produce.batch_bytes, produce.idempotent), (linger_ms, 16_384, true));
        let words = ["every poll", "warmupDuration", "every worker", "WITHOUT transactions"];
        assert_eq!(words.map(|it| notes.contains(it)), expected, "{class}: {notes}");
    }
}

#[test]
fn client_blocks_override_the_common_one() {
    let driver = "producerConfig: |\n  acks=0\nconsumerConfig: |\n  enable.auto.commit=true\n\
                  commonConfig: |\n  acks=all\n  auto.commit.interval.ms=200\n";
    let (Workload { produce, consume, .. }, notes) = with_driver(WORKLOAD, driver);
    assert_eq!((produce.acks, produce.idempotent, consume.commit_interval_ms), (1, false, 200.0));
    assert!(notes.contains("acks=0 became acks=1") && !notes.contains("every poll"), "{notes}");
}

#[test]
fn topic_lists_become_existing_topics() {
    let listing = |list: &str| WORKLOAD.replace("topics: 2", &format!("existingTopicList:{list}"));
    for list in [" [a, 'b', c] # x", "\n- a\n- b\n- c", "\n  - a # x\n\n  - \"b\"\n  - c", " [a,\n  b, c,\n]"]
    {
        let (workload, _) = with_driver(&listing(list), DRIVER);
        assert_eq!(workload.topics.existing, ["a", "b", "c"], "{list}");
        assert_eq!((workload.produce.producers, workload.consume.groups), (12, 9));
        assert_eq!(workload.consume.from, StartPosition::Beginning);
    }
    for list in [" a", " [a", "\n  a: b"] {
        assert_eq!(error_of(&listing(list)), "w.yaml:7:1: expected a list of topic names");
    }
}

#[test]
fn topics_to_consume_are_never_written() {
    let text =
        WORKLOAD.replace("topics: 2", "existingProduceTopicList: [in]\nexistingConsumeTopicList: [out]");
    let (workload, notes) = with_driver(&text, DRIVER);
    assert_eq!(workload.topics.existing, ["in"]);
    assert!(notes.contains("existingConsumeTopicList is ignored"), "{notes}");
    let (workload, _) = with_driver(&text.replace("producersPerTopic: 4", "producersPerTopic: 0"), DRIVER);
    assert_eq!((workload.topics.existing, workload.produce.producers), (vec!["out".to_owned()], 0));
}

#[test]
fn too_many_clients_share_the_topics() {
    let (Workload { produce, consume, .. }, notes) =
        with_driver(&WORKLOAD.replace("topics: 2", "topics: 50000"), DRIVER);
    assert_eq!(
        (produce.producers, produce.per_topic, consume.groups, consume.per_topic),
        (4, false, 3, false)
    );
    assert!(
        notes.contains("200000 producers exceed") && notes.contains("150000 consumers exceed"),
        "{notes}"
    );
}

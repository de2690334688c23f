//! Retention deletes old records and compaction keeps topics small, in a real process that is killed in
//! between.

use std::collections::BTreeMap;
use std::fs;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use protocol::messages::delete_topics_request::DeleteTopicState;
use protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use protocol::messages::{
    CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use protocol::records::batch::{BatchHeader, batches};
use protocol::records::builder::BatchBuilder;
use protocol::records::compression::{Codec, Decompressor};
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;
use test_support::wire::Wire;

/// The timeout for background work. Generous, because the host may be busy.
const TIMEOUT: Duration = Duration::from_secs(60);

const SETTINGS: [&str; 10] = [
    "--shards",
    "2",
    "--set",
    "log.retention.check.interval.ms=100",
    "--set",
    "log.initial.task.delay.ms=50",
    "--set",
    "log.cleaner.backoff.ms=50",
    "--set",
    "log.segment.delete.delay.ms=100",
];

fn create(server: &Server, topic: &str, configs: &[(&str, &str)]) {
    create_on(&mut Wire::connect(server.address()), topic, configs);
}

fn create_on(wire: &mut Wire, topic: &str, configs: &[(&str, &str)]) {
    let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
        name: (*name).to_owned(),
        value: Some((*value).to_owned()),
    };
    let topic = CreatableTopic {
        name: topic.to_owned(),
        num_partitions: 1,
        replication_factor: 1,
        configs: configs.iter().map(config).collect(),
        ..CreatableTopic::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
    let response: CreateTopicsResponse = wire.call(5, &request);
    assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0].error_message);
}

const TOPIC: i8 = 2;
const BROKER: i8 = 4;

fn set(wire: &mut Wire, kind: i8, name: &str, setting: &str, value: &str) {
    let change =
        AlterableConfig { name: setting.to_owned(), config_operation: 0, value: Some(value.to_owned()) };
    let resource =
        AlterConfigsResource { resource_type: kind, resource_name: name.to_owned(), configs: vec![change] };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let response: IncrementalAlterConfigsResponse = wire.call(1, &request);
    assert_eq!(response.responses[0].error_code, 0, "{:?}", response.responses[0].error_message);
}

fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() as i64
}

fn record(codec: Codec, timestamp: i64, key: Option<&str>, value: Option<&str>) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchHeader { codec, ..BatchHeader::default() });
    builder.append(timestamp, key.map(str::as_bytes), value.map(str::as_bytes), &[]).expect("it fits");
    builder.build().expect("it fits")
}

fn files(server: &Server, directory: &str, suffix: &str) -> Vec<(String, u64)> {
    let entries = fs::read_dir(server.data().join(directory)).expect("the partition's directory");
    let file = |entry: fs::DirEntry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        Some((name, entry.metadata().ok()?.len()))
    };
    entries.filter_map(|entry| file(entry.ok()?)).filter(|(name, _)| name.ends_with(suffix)).collect()
}

/// Reads the topic from the start. Returns each key's newest value and the number of records read.
fn read_all(server: &Server, topic: &str) -> (BTreeMap<String, Option<String>>, usize) {
    let mut wire = Wire::connect(server.address());
    let (mut newest, mut count, mut offset) = (BTreeMap::new(), 0, 0);
    loop {
        let found = wire.fetch(topic, 0, offset, 1 << 20);
        assert_eq!(found.error_code, 0, "at offset {offset}");
        let bytes = found.records.unwrap_or_default();
        if offset >= found.high_watermark {
            return (newest, count);
        }
        let mut decompressor = Decompressor::new();
        for batch in batches(&bytes) {
            let batch = batch.expect("complete batches");
            for record in batch.records(&mut decompressor, 1 << 20).expect("records") {
                let record = record.expect("a record");
                assert!(batch.offset_of(&record) >= offset || count == 0, "offsets rise");
                let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("text");
                newest.insert(record.key.map(text).expect("a key"), record.value.map(text));
                count += 1;
            }
            offset = batch.next_offset();
        }
        if bytes.is_empty() {
            // Nothing is left up to the high watermark.
            return (newest, count);
        }
    }
}

#[test]
fn retention_deletes_old_records_and_keeps_new_ones() {
    let mut arguments = SETTINGS.to_vec();
    arguments.extend(["--set", "log.retention.hours=1"]);
    let mut server = Server::start("retention", &arguments);
    create(&server, "fading", &[("retention.ms", "3600000"), ("internal.segment.bytes", "2000")]);
    let mut wire = Wire::connect(server.address());
    let old = now_ms() - 3_600_000 + 5_000;
    for at in 0..20 {
        wire.produce("fading", 0, &record(Codec::None, old, None, Some(&format!("{at:0300}"))));
    }
    // Retention also applies to a log that has not been opened since the start.
    assert!(server.stop().success());
    server.start_again();
    let start = |server: &Server| {
        let found = Wire::connect(server.address()).fetch("fading", 0, 20, 1000);
        found.log_start_offset
    };
    wait_until(TIMEOUT, "old segments are deleted", || files(&server, "fading-0", ".log").len() == 1);
    wait_until(TIMEOUT, "the deleted files are removed", || {
        files(&server, "fading-0", ".deleted").is_empty()
    });
    assert_eq!(start(&server), 20);
    assert_eq!(Wire::connect(server.address()).fetch("fading", 0, 3, 1000).error_code, 1);
    let mut wire = Wire::connect(server.address());
    let response = wire.produce("fading", 0, &record(Codec::None, now_ms(), None, Some("new")));
    assert_eq!((response.error_code, response.base_offset), (0, 20));
    server.kill();
    server.start_again();
    thread::sleep(Duration::from_millis(300));
    assert_eq!(start(&server), 20);
    let found = Wire::connect(server.address()).fetch("fading", 0, 20, 1000);
    assert!(!found.records.unwrap_or_default().is_empty(), "new records are retained");
}

#[test]
#[ignore = "slow"]
fn compacted_topic_stays_small_whenever_the_broker_is_killed() {
    let mut server = Server::start("compaction", &SETTINGS);
    let configs = [
        ("cleanup.policy", "compact"),
        ("internal.segment.bytes", "20000"),
        ("min.cleanable.dirty.ratio", "0.1"),
        ("delete.retention.ms", "0"),
    ];
    create(&server, "table", &configs);
    let rejected =
        Wire::connect(server.address()).produce("table", 0, &record(Codec::None, 1, None, Some("x")));
    assert_eq!(rejected.error_code, 87, "records need a key");
    let mut expected: BTreeMap<String, Option<String>> = BTreeMap::new();
    let codecs = [Codec::None, Codec::Lz4, Codec::Zstd];
    for round in 0..6 {
        let mut wire = Wire::connect(server.address());
        for at in 0..400 {
            let key = format!("key-{}", at % 37);
            let value = (at % 41 != 7).then(|| format!("{round}-{at}-{}", "v".repeat(200)));
            let batch = record(codecs[at % 3], now_ms(), Some(&key), value.as_deref());
            assert_eq!(wire.produce("table", 0, &batch).error_code, 0);
            expected.insert(key, value);
        }
        if round % 2 == 1 {
            server.kill();
            server.start_again();
        }
    }
    let mut wire = Wire::connect(server.address());
    // Roll the segment, so that these records are no longer in the active one.
    for at in 0..100 {
        let batch = record(Codec::None, now_ms(), Some("filler"), Some(&format!("{at:0300}")));
        assert_eq!(wire.produce("table", 0, &batch).error_code, 0);
    }
    expected.insert("filler".to_owned(), Some(format!("{:0300}", 99)));
    expected.retain(|_, value| value.is_some());
    let newest = |server: &Server| {
        let (mut newest, count) = read_all(server, "table");
        newest.retain(|_, value| value.is_some());
        (newest, count)
    };
    wait_until(TIMEOUT, "the topic is compacted", || newest(&server).1 < 300);
    assert_eq!(newest(&server).0, expected);
    let bytes: u64 = files(&server, "table-0", ".log").iter().map(|(_, bytes)| bytes).sum();
    assert!(bytes < 200_000, "{bytes} bytes of about 600,000 are left");
    assert!(server.stop().success());
    let checkpoint =
        fs::read_to_string(server.data().join("cleaner-offset-checkpoint")).expect("written at a stop");
    assert!(checkpoint.contains("table 0 "), "{checkpoint}");
    server.start_again();
    assert_eq!(newest(&server).0, expected);
}

#[test]
fn overdue_records_are_compacted_however_clean_the_log() {
    const LAG_MS: i64 = 3_600_000;
    let server = Server::start("compaction-lag", &SETTINGS);
    let lag = LAG_MS.to_string();
    // A dirty ratio that no log exceeds.
    let configs = [
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "1"),
        ("max.compaction.lag.ms", lag.as_str()),
    ];
    let small = ("internal.segment.bytes", "2000");
    create(&server, "young", &[configs[0], configs[1], configs[2], small]);
    create(&server, "ageing", &[configs[0], configs[1], configs[2], small]);
    create(&server, "rolled", &configs);
    create(&server, "timeless", &[configs[0], configs[1], configs[2], small]);
    let mut wire = Wire::connect(server.address());
    let mut fill = |topic: &str, timestamp: i64, count: usize| {
        for at in 0..count {
            let batch = record(Codec::None, timestamp, Some("key"), Some(&format!("{at:0300}")));
            assert_eq!(wire.produce(topic, 0, &batch).error_code, 0);
        }
    };
    fill("young", now_ms(), 20);
    // The producer's timestamp is what counts.
    fill("timeless", -1, 20);
    let due_ms = now_ms() + 3_000;
    fill("ageing", due_ms - LAG_MS, 20);
    // The active segment is never compacted, but it rolls when its first record exceeds the lag.
    fill("rolled", now_ms() - LAG_MS - 1_000, 20);
    fill("rolled", now_ms(), 1);
    wait_until(TIMEOUT, "the rolled segment is compacted", || read_all(&server, "rolled").1 == 2);
    wait_until(TIMEOUT, "the overdue log is compacted", || read_all(&server, "ageing").1 < 20);
    assert!(now_ms() > due_ms, "compaction ran before the lag was exceeded");
    assert_eq!(read_all(&server, "young").1, 20);
    assert_eq!(read_all(&server, "timeless").1, 20);
    set(&mut wire, TOPIC, "young", "max.compaction.lag.ms", "1");
    wait_until(TIMEOUT, "a shorter lag takes effect", || read_all(&server, "young").1 < 20);
}

/// Creates a topic with about 600 KB under ten keys, without enabling compaction.
fn create_filled_topic(wire: &mut Wire, topic: &str) {
    create_on(wire, topic, &[("internal.segment.bytes", "100000"), ("min.cleanable.dirty.ratio", "0.01")]);
    for _ in 0..60 {
        let mut builder = BatchBuilder::new(BatchHeader::default());
        for key in 0..10_u8 {
            builder.append(now_ms(), Some(&[key]), Some(&[b'v'; 1000]), &[]).expect("it fits");
        }
        let response = wire.produce(topic, 0, &builder.build().expect("it fits"));
        assert_eq!(response.error_code, 0);
    }
}

#[test]
fn compaction_obeys_its_io_limit_and_changes_to_it() {
    const RATE: &str = "log.cleaner.io.max.bytes.per.second";
    const BYTES_PER_SECOND: u64 = 400_000;
    let directory = TestDir::new("compaction-rate");
    let settings = format!(
        "listeners = 'PLAINTEXT://127.0.0.1:0'\nhttp_listen = '127.0.0.1:0'\ncores = 1\n\
         log.cleaner.backoff.ms = 20\nlog.cleaner.io.max.bytes.per.second = {BYTES_PER_SECOND}\n"
    );
    // After a clean stop every closed segment is ready for compaction, so that each topic takes one run.
    let filled = Server::with_config(&directory, &settings);
    for topic in ["paced", "slow"] {
        create_filled_topic(&mut Wire::connect(filled.address()), topic);
    }
    filled.shut_down();
    let broker = Server::with_config(&directory, &settings);
    let mut wire = Wire::connect(broker.address());
    let runs = |broker: &Server| broker.sum("millstream_cleaner_runs_total");
    let started = Instant::now();
    set(&mut wire, TOPIC, "paced", "cleanup.policy", "compact");
    wait_until(TIMEOUT, "the topic is compacted", || runs(&broker) == 1);
    let took = started.elapsed();
    let read = broker.sum("millstream_cleaner_read_bytes_total");
    let moved = read + broker.sum("millstream_cleaner_written_bytes_total");
    assert!(read > 1_000_000, "all but the last segment is read twice: {read}");
    let min_duration = Duration::from_secs_f64(moved as f64 / BYTES_PER_SECOND as f64);
    assert!(took >= min_duration.mul_f64(0.95), "{moved} bytes in {took:?}");
    // At this rate compaction would take two weeks, until the rate is changed.
    set(&mut wire, BROKER, "", RATE, "1");
    set(&mut wire, TOPIC, "slow", "cleanup.policy", "compact");
    thread::sleep(Duration::from_millis(1_500));
    assert_eq!(runs(&broker), 1);
    set(&mut wire, BROKER, "1", RATE, "1e9");
    wait_until(TIMEOUT, "the topic is compacted at the new rate", || runs(&broker) == 2);
    // Neither a topic deletion nor a shutdown waits for a throttled compaction.
    set(&mut wire, BROKER, "1", RATE, "1");
    for topic in ["gone", "left"] {
        create_filled_topic(&mut wire, topic);
        set(&mut wire, TOPIC, topic, "cleanup.policy", "compact");
        thread::sleep(Duration::from_millis(500));
        if topic == "gone" {
            let named = DeleteTopicState { name: Some(topic.to_owned()), ..Default::default() };
            let request =
                DeleteTopicsRequest { topics: vec![named], timeout_ms: 30_000, ..Default::default() };
            let response: DeleteTopicsResponse = wire.call(6, &request);
            assert_eq!(response.responses[0].error_code, 0);
        }
    }
    assert_eq!(runs(&broker), 2);
    broker.shut_down();
}

#[test]
#[ignore = "slow"]
fn a_lone_compaction_has_the_whole_dedupe_buffer_as_last_set() {
    const KEYS: usize = 70_000;
    let server = Server::start("lone-compaction", &SETTINGS);
    let mut wire = Wire::connect(server.address());
    let mut keys = BatchBuilder::new(BatchHeader::default());
    (0..KEYS)
        .for_each(|key| _ = keys.append(now_ms(), Some(&key.to_le_bytes()[..3]), Some(b""), &[]).unwrap());
    let keys = keys.build().unwrap();
    // A mebibyte holds 47,000 keys.
    for (topic, bytes, expected_passes) in [("one", "2097152", 1), ("two", "1048577", 2)] {
        set(&mut wire, BROKER, "", "log.cleaner.dedupe.buffer.size", bytes);
        create(&server, topic, &[("cleanup.policy", "compact"), ("segment.bytes", "1048576")]);
        // The second batch seals the first one's segment.
        (0..2).for_each(|_| assert_eq!(wire.produce(topic, 0, &keys).error_code, 0));
        let passes = || -> Vec<String> {
            let is_pass = |line: &&str| line.contains("log compaction finished") && line.contains(topic);
            server.log().lines().filter(is_pass).map(str::to_owned).collect()
        };
        let end = format!("first_dirty_offset={KEYS}");
        wait_until(TIMEOUT, "the segment is compacted", || passes().iter().any(|it| it.contains(&end)));
        assert_eq!(passes().len(), expected_passes);
    }
}

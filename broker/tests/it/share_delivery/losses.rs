//! A queue gives up no record without a trace, and reads its backlog from disk about once.

use std::fs;

use protocol::records::compression::Decompressor;

use super::*;

const GROUP: (i8, &str) = (GROUP_RESOURCE, JOBS);
const DEAD_LETTERS: &str = "dlq.jobs";

impl Queue {
    fn enable_dead_letters(&mut self, topic_options: &str) {
        self.run("cluster features upgrade --feature share.version=2");
        let accepts = "errors.deadletterqueue.group.enable=true";
        self.run(&format!("topic create {DEAD_LETTERS} --partitions 1 -c {accepts}{topic_options}"));
        self.configure(GROUP, "errors.deadletterqueue.topic.name", DEAD_LETTERS);
        self.configure(GROUP, "errors.deadletterqueue.copy.record.enable", "true");
    }

    /// The offset of each letter's record, and whether the letter has its value.
    fn dead_letters(&mut self) -> Vec<(i64, bool)> {
        let (stored, mut letters) = (self.admin.fetch(DEAD_LETTERS, 0, 0, 1 << 20).records, Vec::new());
        for batch in batches(stored.as_deref().unwrap_or_default()) {
            for letter in batch.unwrap().records(&mut Decompressor::new(), usize::MAX).unwrap().flatten() {
                let offset = letter.headers().find(|it| it.key == b"__dlq.errors.offset").unwrap().value;
                let offset = String::from_utf8_lossy(offset.unwrap()).parse().unwrap();
                letters.push((offset, letter.value.is_some()));
            }
        }
        letters
    }

    fn metrics(&self) -> MetricsPage {
        MetricsPage::parse(&self.broker.metrics().1)
    }

    fn restart(&mut self) {
        self.broker.stop();
        self.broker.start_again();
        self.admin = Wire::connect(self.broker.address());
    }
}

#[test]
fn a_last_delivery_is_alone_in_its_response() {
    let mut queue = Queue::start("share-last", &[0; 4]);
    queue.configure(GROUP, "share.delivery.count.limit", "2");
    (0..4).for_each(|partition| queue.produce(partition, 1));
    let (mut crashing, mut held) = (queue.consumer("a", 0), 0);
    while held < 4 {
        held += crashing.fetch().matches("0-9#1").count();
    }
    drop(crashing);
    wait_until(TIMEOUT, "the records are released", || {
        queue.broker.sum("millstream_share_records_in_flight") == 0
    });
    let mut consumer = queue.consumer("b", 0);
    for _ in 0..40 {
        let ranges = consumer.fetch();
        let (first, last) = ranges.strip_suffix("#2").unwrap().split_once('-').unwrap();
        assert_eq!(first, last);
    }
}

#[test]
fn a_last_delivery_gets_its_turn_beside_busy_partitions() {
    let mut queue = Queue::start("share-last-turn", &[0; 4]);
    queue.configure(GROUP, "share.delivery.count.limit", "2");
    queue.produce(0, 1);
    let mut consumer = queue.consumer("a", 0);
    assert_eq!(consumer.fetch(), "0-9#1");
    consumer.acknowledge(0, 9, &[RELEASE]);
    let mut last_deliveries = 0;
    for _ in 0..40 {
        (1..4).for_each(|partition| queue.produce(partition, 1));
        last_deliveries += consumer.fetch().matches("#2").count();
        // Raises the session's epoch, as a separate acknowledgement does. Offset -1 is ignored.
        consumer.acknowledge(-1, -1, &[ACCEPT]);
    }
    assert_eq!(last_deliveries, 10);
}

#[test]
fn deleted_records_get_their_dead_letters_or_are_counted() {
    let mut queue = Queue::start("share-deleted", &[0]);
    queue.enable_dead_letters("");
    queue.produce(0, 1);
    let mut consumer = queue.consumer("a", 0);
    assert_eq!(consumer.fetch(), "0-9#1");
    queue.produce(0, 1);
    queue.delete_records(15);
    assert_eq!(consumer.fetch(), "15-19#1");
    consumer.acknowledge(0, 2, &[REJECT, REJECT, RELEASE]);
    consumer.acknowledge(15, 15, &[REJECT]);
    wait_until(TIMEOUT, "the letters are written", || queue.dead_letters().len() == 3);
    assert_eq!(queue.dead_letters(), [(0, false), (1, false), (15, true)]);
    queue.metrics().assert_values(&[
        ("share_group_deleted_records_total group=jobs", 5 + 1),
        ("share_group_discarded_records_total group=jobs", 3),
    ]);
    wait_until(TIMEOUT, "the loss is logged", || {
        queue.broker.log().contains("deleted before the share group")
    });
}

#[test]
fn a_refused_dead_letter_takes_no_other_with_it() {
    let mut queue = Queue::start("share-compacted", &[0]);
    queue.enable_dead_letters(" -c cleanup.policy=compact");
    let mut batch = BatchBuilder::new(BatchHeader::default());
    for key in [Some(&b"a"[..]), None, Some(b"c")] {
        batch.append(1, key, Some(b"job"), &[]).unwrap();
    }
    queue.admin.produce(JOBS, 0, &batch.build().unwrap());
    let mut consumer = queue.consumer("a", 0);
    assert_eq!(consumer.fetch(), "0-2#1");
    consumer.acknowledge(0, 2, &[REJECT]);
    wait_until(TIMEOUT, "the records are archived", || queue.start_and_lag() == (3, 0));
    assert_eq!(queue.dead_letters(), [(0, true), (2, true)]);
    queue.metrics().assert_values(&[
        ("share_group_dead_letter_failures_total group=jobs", 1),
        ("share_group_dead_letters_total group=jobs", 2),
    ]);
}

#[test]
fn the_lag_of_a_group_without_consumers_is_exported() {
    let mut queue = Queue::start("share-lag", &[0]);
    queue.produce(0, 3);
    let mut consumer = queue.consumer("a", 0);
    assert_eq!(consumer.fetch(), "0-29#1");
    consumer.acknowledge(0, 4, &[ACCEPT, ACCEPT, RELEASE, ACCEPT, REJECT]);
    drop(consumer);
    let page = queue.metrics();
    page.assert_values(&[("group_lag group=jobs", 26), ("group_committed_offset group=jobs", 2)]);
    // The records are from 1970.
    page.assert_within("group_lag_seconds group=jobs", 1e9..=1e10);
}

#[test]
fn a_corrupt_batch_withholds_nothing_before_it() {
    let mut queue = Queue::start("share-corrupt", &[0]);
    queue.configure((TOPIC_RESOURCE, JOBS), "segment.bytes", "1048576");
    queue.produce(0, 4);
    let filler = test_support::wire::batch_of(protocol::records::compression::Codec::None, &[0; 900_000]);
    (0..2).for_each(|_| assert_eq!(queue.admin.produce(JOBS, 0, &filler).error_code, 0));
    queue.broker.stop();
    let segment = queue.broker.data().join("jobs-0/00000000000000000000.log");
    let mut bytes = fs::read(&segment).unwrap();
    let batch_bytes = batches(&bytes).next().unwrap().unwrap().batch_len();
    bytes[2 * batch_bytes + 500] ^= 1;
    fs::write(segment, bytes).unwrap();
    queue.broker.start_again();
    let mut consumer = queue.consumer("a", 0);
    assert_eq!([consumer.fetch(), consumer.fetch()], ["0-19#1", "KAFKA_STORAGE_ERROR"]);
}

#[test]
#[ignore = "slow"]
fn a_cold_backlog_is_read_about_once_at_any_fetch_size() {
    const PARTITIONS: i32 = 40;
    const RECORD_BYTES: usize = 1000;
    // The cache cannot keep a window for each partition.
    let settings = format!("tail_cache_bytes = '1 MiB'{SETTINGS}");
    let mut queue = Queue::with_settings("share-cold", &[0; PARTITIONS as usize], &settings);
    for partition in 0..PARTITIONS {
        let mut batch = BatchBuilder::new(BatchHeader::default());
        (0..4 + partition).for_each(|_| _ = batch.append(1, None, Some(&[7; RECORD_BYTES]), &[]).unwrap());
        let batch = batch.build().unwrap();
        (0..200 / (4 + partition)).for_each(|_| _ = queue.admin.produce(JOBS, partition, &batch));
    }
    queue.restart();
    let mut consumer = queue.consumer("a", 0);
    consumer.request.share_acquire_mode = 1;
    consumer.fetch();
    let read_bytes = || {
        let io = fs::read_to_string(format!("/proc/{}/io", queue.broker.pid())).unwrap();
        io.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse::<usize>().ok()).unwrap()
    };
    for records_max in [1, 10, 500] {
        consumer.request.max_records = records_max;
        let (before, mut delivered, mut served) = (read_bytes(), 0, BTreeSet::new());
        while delivered < 1000 {
            consumer.fetch();
            let partitions = &consumer.response.responses[0].partitions;
            served.extend(partitions.iter().filter(|it| !it.records.is_empty()).map(|it| it.partition_index));
            let ranges = partitions.iter().flat_map(|it| &it.acquired_records);
            delivered += ranges.map(|it| (it.last_offset - it.first_offset + 1) as usize).sum::<usize>();
        }
        assert!(served.len() >= 10 || records_max == 500, "partitions take turns: {served:?}");
        let read = read_bytes() - before;
        assert!(
            read <= 2 * delivered * RECORD_BYTES,
            "{read} bytes for {delivered} records by {records_max}"
        );
    }
}

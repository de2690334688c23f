//! Consumers of remote records.

use std::collections::BTreeSet;

use protocol::messages::fetch_request::FetchPartition;
use protocol::messages::share_fetch_request::AcknowledgementBatch;
use protocol::messages::{FetchRequest, ShareFetchRequest};

use super::*;
use crate::share::admin::{self, DEAD_LETTERS, DEAD_LETTERS_CONFIG, Membership};
use crate::share::session::{ACCEPT, REJECT, ShareSession};

const NO_PREFETCH: &str = "rsm.config.fetch.chunk.cache.prefetch.max.size=0";
/// Two chunks per segment, and space for one chunk and one segment's indexes.
const TINY_CACHES: [&str; 3] = [
    "rsm.config.chunk.size=2200",
    "rsm.config.fetch.chunk.cache.size=1",
    "rsm.config.fetch.indexes.cache.size=1",
];

/// A broker with `count` remote records in `ORDERS`, and one local record.
fn with_remote_records(settings: &[&str], count: usize) -> Cluster {
    let cluster = Cluster::of_one(settings);
    cluster.create(TOPIC, &[&[1], &[1]], &[("index.interval.bytes", "1")]);
    cluster.produce(ORDERS, count + 1);
    cluster.wait_for_local_start(1, ORDERS, count as i64);
    // Local retention has checked the copies.
    cluster.bucket.requests.take();
    cluster
}

fn offsets(found: &PartitionData) -> Vec<i64> {
    assert_eq!(ErrorCode(found.error_code), ErrorCode::NONE);
    batches(found.records.as_deref().unwrap_or_default()).map(|it| it.unwrap().base_offset()).collect()
}

/// Also returns the milliseconds that the fetch took.
fn timed_fetch(cluster: &Cluster, request: FetchRequest) -> (Vec<PartitionData>, i64) {
    let started_ms = cluster.run.world.wall_ms();
    let mut response: FetchResponse = cluster.call(1, 12, request);
    (response.responses.remove(0).partitions, cluster.run.world.wall_ms() - started_ms)
}

/// Runs one consumer per range, which fetches one record at a time.
fn read_concurrently(cluster: &Cluster, ranges: impl Iterator<Item = Range<i64>>) {
    let (address, running) = (cluster.any_broker().address, Rc::new(()));
    for range in ranges {
        let running = running.clone();
        cluster.run.clients.spawn(async move {
            let mut client = Client::connect(address, "reader").await.unwrap();
            for offset in range {
                let request = FetchRequest { max_bytes: 100, ..fetch_request(ORDERS, offset, 30_000) };
                client.send(12, &request).await.unwrap();
                let response: FetchResponse = client.receive(TIMEOUT).await.unwrap();
                assert_eq!(offsets(&response.responses[0].partitions[0]), [offset]);
            }
            drop(running);
        });
    }
    cluster.wait_until("all consumers are done", || Rc::strong_count(&running) == 1);
}

fn downloads(cluster: &Cluster) -> [usize; 2] {
    [".log", ".indexes"].map(|suffix| cluster.request_count(Operation::Get, suffix))
}

#[test]
fn ten_readers_download_each_segment_once() {
    let cluster = with_remote_records(&[], 16);
    read_concurrently(&cluster, (0..10).map(|_| 0..17));
    assert_eq!(downloads(&cluster), [4, 4]);
    let size_of = |key: &String| cluster.bucket.objects.contents(key).unwrap().len();
    let (bytes, metrics): (usize, _) =
        (cluster.keys(TOPIC, ".log").iter().map(size_of).sum(), cluster.metrics(1));
    metrics
        .assert_values(&[("tier_downloaded_bytes_total", bytes), ("tier_fetched_bytes_total", 10 * bytes)]);
    metrics.assert_within("tier_cache_bytes", bytes as f64..=1.5 * bytes as f64);
}

#[test]
fn more_readers_than_fit_in_the_caches_take_turns() {
    let cluster = with_remote_records(&TINY_CACHES, 48);
    read_concurrently(&cluster, (0..12).map(|reader| reader * 4..reader * 4 + 4));
    assert_eq!(downloads(&cluster)[0], 24, "each chunk is downloaded once");
    cluster.metrics(1).assert_within("tier_cache_bytes", 1.0..=15_000.0);
}

#[test]
fn reads_keep_their_turns_only_while_a_fetch_wants_them() {
    let cluster = with_remote_records(&[&TINY_CACHES[..], &["remote.fetch.max.wait.ms=1"]].concat(), 48);
    for offset in (0..44).step_by(4) {
        timed_fetch(&cluster, fetch_request(ORDERS, offset, 0));
    }
    let (found, elapsed_ms) = timed_fetch(&cluster, fetch_request(ORDERS, 44, 15_000));
    assert_eq!(offsets(&found[0]).first(), Some(&44));
    assert!(elapsed_ms < 10_000 && downloads(&cluster)[0] <= 4, "{elapsed_ms} ms, {:?}", downloads(&cluster));
}

#[test]
#[ignore = "slow"]
fn a_slow_consumer_advances_while_others_fill_the_cache() {
    let cluster = with_remote_records(&[&TINY_CACHES[..], &["remote.fetch.max.wait.ms=1"]].concat(), 16);
    let mut offset = 0;
    for _ in 0..8 {
        let found = timed_fetch(&cluster, fetch_request(ORDERS, offset, 0)).0;
        offset += offsets(&found[0]).len() as i64;
        for other in [8, 10, 12, 14].into_iter().cycle().take(16) {
            timed_fetch(&cluster, fetch_request(ORDERS, other, 0));
            cluster.run.world.run_for(Duration::from_millis(500));
        }
    }
    assert!(offset >= 4, "{offset}");
}

#[test]
fn a_fetch_of_a_single_batch_prefetches_nothing() {
    let cluster = with_remote_records(&[], 16);
    let request = FetchRequest { max_bytes: 1, ..fetch_request(ORDERS, 0, 5000) };
    assert_eq!(offsets(&timed_fetch(&cluster, request).0[0]), [0]);
    cluster.run_seconds(1);
    assert_eq!(downloads(&cluster), [1, 1]);
}

#[test]
fn prefetching_crosses_segment_ends_up_to_its_limit() {
    let cluster = with_remote_records(&["rsm.config.fetch.chunk.cache.prefetch.max.size=8000"], 24);
    let without_wait = FetchRequest { min_bytes: 0, ..fetch_request(ORDERS, 0, 0) };
    assert_eq!(offsets(&timed_fetch(&cluster, without_wait).0[0]), [0, 1, 2, 3]);
    cluster.run_seconds(1);
    assert_eq!(downloads(&cluster), [3, 3]);
    cluster.stop_store();
    cluster.check_records(1, ORDERS, 0..12);
}

#[test]
fn a_slow_download_delays_no_other_partition_and_outlives_its_fetch() {
    let cluster = with_remote_records(&[NO_PREFETCH], 4);
    cluster.produce((TOPIC, 1), 1);
    cluster.bucket.fail_with(|_| Some(StoreFault::Delay(Duration::from_secs(2))));
    let mut both = fetch_request(ORDERS, 0, 30_000);
    both.topics[0].partitions.push(FetchPartition {
        partition: 1,
        partition_max_bytes: 9999,
        ..Default::default()
    });
    let (found, elapsed_ms) = timed_fetch(&cluster, both);
    assert_eq!((offsets(&found[0]), offsets(&found[1])), (vec![], vec![0]));
    assert!(elapsed_ms < 100, "{elapsed_ms} ms");
    assert!(offsets(&cluster.fetch(1, ORDERS, 0)).is_empty());
    let (found, elapsed_ms) = timed_fetch(&cluster, fetch_request(ORDERS, 0, 30_000));
    assert_eq!((offsets(&found[0]), downloads(&cluster)), (vec![0, 1, 2, 3], [1, 1]));
    assert!(elapsed_ms < 4000, "{elapsed_ms} ms");
}

#[test]
fn a_failed_download_is_a_retriable_error_until_the_store_recovers() {
    let cluster = with_remote_records(&[NO_PREFETCH], 16);
    let faults = [
        ("", StoreFault::Refuse(ErrorKind::Unavailable)),
        (".log", StoreFault::Refuse(ErrorKind::NotFound)),
        (".indexes", StoreFault::Refuse(ErrorKind::AccessDenied)),
        (".log", StoreFault::FlipBit),
    ];
    for (offset, (suffix, fault)) in (0..).step_by(4).zip(faults) {
        cluster.bucket.fail_with(move |request| request.key.ends_with(suffix).then_some(fault));
        let fetch = || ErrorCode(cluster.fetch(1, ORDERS, offset).error_code);
        let (first, attempts, second) = (fetch(), downloads(&cluster), fetch());
        assert_eq!(([first, second], downloads(&cluster)), ([ErrorCode::KAFKA_STORAGE_ERROR; 2], attempts));
        assert_eq!(offsets(&cluster.fetch(1, ORDERS, 16)), [16]);
        cluster.bucket.heal();
        cluster.check_records(1, ORDERS, offset..offset + 4);
    }
    assert!(cluster.metrics(1).get("tier_errors_total operation=read") >= 8.0);
}

#[test]
fn the_fetch_quota_limits_downloads() {
    let quota =
        ["remote.log.manager.fetch.max.bytes.per.second=2000", "remote.log.manager.fetch.quota.window.num=1"];
    let cluster = with_remote_records(&quota, 40);
    let started_ms = cluster.run.world.wall_ms();
    read_concurrently(&cluster, [0..20, 20..40].into_iter());
    let elapsed_ms = cluster.run.world.wall_ms() - started_ms;
    assert!((17_000..23_000).contains(&elapsed_ms), "{elapsed_ms} ms");
}

/// The first offsets of the aborted transactions in a response with the record at `offset`.
fn aborted_at(cluster: &Cluster, offset: i64) -> Vec<i64> {
    let request = FetchRequest { isolation_level: 1, max_bytes: 1, ..fetch_request(ORDERS, offset, 10_000) };
    let found = timed_fetch(cluster, request).0.remove(0);
    assert_eq!(offsets(&found), [offset]);
    found.aborted_transactions.unwrap().iter().map(|it| it.first_offset).collect()
}

#[test]
fn aborts_are_found_in_later_remote_and_local_segments() {
    for settings in [&[NO_PREFETCH][..], &TINY_CACHES] {
        let cluster = Cluster::of_one(settings);
        cluster.create(TOPIC, &[&[1]], &[]);
        let mut transactions = ["committed", "ends-remotely", "ends-locally"].map(|id| cluster.begin(id));
        assert_eq!(transactions.each_mut().map(|it| cluster.produce_in(it, ORDERS)), [0, 1, 2]);
        cluster.end(&transactions[0], true);
        cluster.produce(ORDERS, 11);
        cluster.end(&transactions[1], false);
        cluster.produce(ORDERS, 7);
        let last_remote = cluster.produce_in(&mut transactions[2], ORDERS);
        cluster.produce(ORDERS, 3);
        cluster.end(&transactions[2], false);
        cluster.wait_for_local_start(1, ORDERS, last_remote + 1);
        cluster.bucket.requests.take();
        assert_eq!(aborted_at(&cluster, 2), [1, 2]);
        assert_eq!(downloads(&cluster)[1], 2, "segments without aborts are skipped");
        assert_eq!([0, 1, last_remote].map(|offset| aborted_at(&cluster, offset)), [&[][..], &[1], &[2]]);
    }
}

#[test]
fn list_offsets_covers_both_tiers() {
    let cluster =
        Cluster::of_one(&[&TINY_CACHES[..], &["remote.list.offsets.request.timeout.ms=2000"]].concat());
    cluster.create(TOPIC, &[&[1]], &[("index.interval.bytes", "1")]);
    let special =
        || [-1, -2, -3, -4, -5, -6].map(|timestamp| cluster.list_offset(ORDERS, timestamp).unwrap());
    assert_eq!(special(), [0, 0, -1, 0, -1, -1]);
    let (base_ms, times) = (cluster.run.world.wall_ms(), [1, 3, 2, 5, 20, 4, 9, 8, 6, 9, 7, 2, 8, 1]);
    times.iter().for_each(|time| _ = cluster.produce_at(ORDERS, base_ms + time));
    cluster.wait_for_local_start(1, ORDERS, 12);
    cluster.bucket.fail_with(|_| Some(StoreFault::Hold));
    assert_eq!(cluster.list_offset(ORDERS, 0), Err(ErrorCode::REQUEST_TIMED_OUT));
    cluster.bucket.heal();
    for (start, newest) in [(0, 4), (5, 6), (7, 9), (10, 12)] {
        assert_eq!(cluster.delete_records(ORDERS, start), ErrorCode::NONE);
        assert_eq!(special(), [14, start, newest, 12, 11, 12]);
        for time in (0..11).chain([20, 21]) {
            let expected = (start..14).find(|offset| times[*offset as usize] >= time).unwrap_or(-1);
            assert_eq!(cluster.list_offset(ORDERS, base_ms + time), Ok(expected), "{time} from {start}");
        }
    }
    assert_eq!(ErrorCode(cluster.fetch(1, ORDERS, 9).error_code), ErrorCode::OFFSET_OUT_OF_RANGE);
}

#[test]
fn a_follower_serves_remote_records_to_consumers() {
    let cluster = Cluster::of_three(&[]);
    cluster.create(TOPIC, &[&[1, 2]], &[]);
    cluster.produce(ORDERS, 9);
    cluster.wait_for_local_start(2, ORDERS, 8);
    cluster.check_records(2, ORDERS, 0..9);
}

#[test]
#[ignore = "slow"]
fn records_that_an_unclean_election_replaced_are_not_served() {
    let mut cluster = Cluster::of_three(&[]);
    cluster.create(
        TOPIC,
        &[&[1, 2]],
        &[("unclean.leader.election.enable", "true"), ("min.insync.replicas", "1")],
    );
    cluster.produce(ORDERS, 6);
    assert!(cluster.node(2).stop(TIMEOUT));
    cluster.produce_at(ORDERS, cluster.run.world.wall_ms() + 1_800_000);
    cluster.produce(ORDERS, 6);
    cluster.wait_for_local_start(1, ORDERS, 12);
    assert!(cluster.node(1).stop(TIMEOUT));
    cluster.start(2);
    cluster.wait_until("broker 2 leads", || cluster.leader(ORDERS) == 2);
    cluster.run_seconds(1);
    assert_eq!(cluster.produce_at(ORDERS, cluster.run.world.wall_ms() + 600_000), 6);
    cluster.produce(ORDERS, 10);
    cluster.wait_for_local_start(2, ORDERS, 12);
    cluster.check_records(2, ORDERS, 0..17);
    assert_eq!(cluster.list_offset(ORDERS, cluster.run.world.wall_ms() + 900_000), Ok(-1));
}

#[test]
#[ignore = "slow"]
fn the_gaps_of_a_once_compacted_topic_are_passed() {
    let cluster = Cluster::of_one(&["log.cleaner.backoff.ms=500"]);
    let compacted = [
        ("remote.storage.enable", "false"),
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    cluster.create(TOPIC, &[&[1]], &compacted);
    for key in b"xabxxxxxcdexfgxhx" {
        let mut batch = BatchBuilder::new(BatchHeader::default());
        batch.append(cluster.run.world.wall_ms(), Some(&[*key]), Some(&[0; VALUE_BYTES]), &[]).unwrap();
        let _: ProduceResponse = cluster.call(1, 9, produce_request(ORDERS, batch.build().unwrap().into()));
    }
    let first_batches =
        || Vec::from_iter((0..17).map(|offset| offsets(&cluster.fetch(1, ORDERS, offset))[0]));
    let expected = [1, 1, 2, 8, 8, 8, 8, 8, 8, 9, 10, 12, 12, 13, 14, 15, 16];
    cluster.wait_until("the log is compacted", || first_batches() == expected);
    cluster.configure(TOPIC, &[("cleanup.policy", "delete"), ("remote.storage.enable", "true")]);
    cluster.wait_for_local_start(1, ORDERS, 16);
    assert_eq!(first_batches(), expected);
}

#[test]
fn a_share_group_starts_by_time_skips_aborts_and_writes_dead_letters() {
    let cluster = Cluster::of_one(&[&crate::share::SETTINGS[..], &[NO_PREFETCH]].concat());
    let (clients, brokers) = (&cluster.run.clients, [cluster.any_broker().address]);
    cluster.create(TOPIC, &[&[1]], &[]);
    clients.wait_for("a topic", create_topic(brokers[0], topic(DEAD_LETTERS, 1, 1, &DEAD_LETTERS_CONFIG)));
    cluster.produce_at(ORDERS, cluster.run.world.wall_ms() - 7_200_000);
    cluster.produce(ORDERS, 5);
    let mut transaction = cluster.begin("aborted");
    let aborted = cluster.produce_in(&mut transaction, ORDERS);
    cluster.produce(ORDERS, 6);
    cluster.end(&transaction, false);
    cluster.wait_for_local_start(1, ORDERS, 12);
    let config = [
        ("share.auto.offset.reset", "by_duration:PT1H"),
        ("share.isolation.level", "read_committed"),
        ("errors.deadletterqueue.topic.name", DEAD_LETTERS),
    ];
    let mut membership = Membership { member_id: "worker".to_owned(), ..Default::default() };
    let joining = retry_until_ok(async move || {
        admin::configure(brokers[0], &config).await?;
        membership.heartbeat(&brokers, &[TOPIC]).await?;
        Ok(*membership.assignment.iter().min().ok_or(std::io::ErrorKind::NotFound)?)
    });
    let delivered = clients.wait_for("all records", async move {
        let (partition, mut delivered) = (joining.await, BTreeSet::new());
        let mut session = ShareSession::connect(brokers[0], "worker").await.unwrap();
        while !delivered.contains(&12) {
            let request = session.request([(partition, Vec::new())].into());
            let (max_wait_ms, max_bytes, max_records, batch_size) = (1000, i32::MAX, 3, 3);
            let request = ShareFetchRequest { max_wait_ms, max_bytes, max_records, batch_size, ..request };
            let ranges =
                session.fetch(&request).await.unwrap().partitions[&partition].acquired_records.clone();
            assert!(!ranges.is_empty(), "a download wakes the fetch");
            for offset in ranges.iter().flat_map(|it| it.first_offset..=it.last_offset) {
                assert!(delivered.insert(offset));
                let acknowledge_types = vec![if offset == 5 { REJECT } else { ACCEPT }];
                let batch =
                    AcknowledgementBatch { first_offset: offset, last_offset: offset, acknowledge_types };
                session.acknowledge(&session.request([(partition, vec![batch])].into())).await.unwrap();
            }
        }
        delivered
    });
    assert_eq!(delivered, (1..=13).filter(|offset| *offset != aborted).collect());
    cluster.run_seconds(1);
    let letters = clients.wait_for("dead letters", async move { admin::dead_letters(&brokers).await });
    assert_eq!(Vec::from_iter(letters.unwrap().iter().map(|it| it.offset)), [5]);
}

//! What write caching saves, and how it changes elections.

use cluster::metadata::NO_LEADER;
use protocol::error_code::ErrorCode;
use protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse, ProduceResponse};
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use storage::disk::memory::{Fault, Operation};
use test_support::metrics_page::MetricsPage;

use super::*;
use crate::node::Node;
use crate::producer::produce_request;
use crate::recovery::error_log::ErrorLog;

/// Both kinds of topic, each with some durable records.
fn warm_cluster(brokers: i32) -> Run {
    let run = start_cluster(World::new(1, false), brokers);
    for (name, value) in [(TOPIC, "false"), (CACHED, "true")] {
        create(&run, name, 1, &[(CACHING.0, value), ("min.insync.replicas", "3")]);
        for _ in 0..5 {
            produce(&run, name, 1);
            run.world.run_for(Duration::from_millis(300));
        }
    }
    run
}

/// Sends records one at a time, and returns how many were acknowledged.
fn produce(run: &Run, name: &'static str, count: usize) -> usize {
    let mut client = LeaderClient::new(run.clients.brokers.clone(), name);
    run.clients.wait_for(name, async move {
        let mut acknowledged = 0;
        while acknowledged < count && client.produce(&[(None, None)], ACKS_ALL).await.is_some() {
            acknowledged += 1;
        }
        acknowledged
    })
}

fn markers(run: &Run) -> usize {
    run.nodes.iter().filter(|node| node.disk.contents("cached-0/millstream-write-caching").is_some()).count()
}

#[test]
#[ignore = "slow"]
fn records_share_their_writes_and_need_no_disk_until_one_is_overdue() {
    for brokers in [1, 3] {
        let run = warm_cluster(brokers);
        run.nodes.iter().for_each(|node| node.disk.reset_counters());
        let started_ns = run.world.now_ns();
        assert_eq!(produce(&run, CACHED, 100), 100);
        let flushes_max = (run.world.now_ns() - started_ns) / 25_000_000 + 1;
        run.world.run_for(Duration::from_millis(100));
        for writes in run.nodes.iter().map(|node| node.disk.counters().durable_writes) {
            assert!((1..=flushes_max.min(50)).contains(&writes), "{writes} writes, {flushes_max} expected");
        }
        run.nodes.iter().for_each(|node| node.hang_disk(0, Hang::All));
        assert_eq!(produce(&run, CACHED, 3), 3);
        run.world.run_for(Duration::from_millis(100));
        assert_eq!([produce(&run, CACHED, 1), produce(&run, TOPIC, 1)], [0, 0]);
    }
}

#[test]
#[ignore = "slow"]
fn crashed_replicas_count_as_incomplete_until_they_are_in_sync_again() {
    let mut run = warm_cluster(3);
    let have_leaders = |run: &Run| {
        run.world.run_for(Duration::from_secs(20));
        [TOPIC, CACHED].map(|name| run.metadata().first_partition(name).unwrap().leader != NO_LEADER)
    };
    run.nodes.iter_mut().for_each(|node| node.crash(Crash::PowerLoss));
    (0..2).for_each(|at| run.start(at));
    assert_eq!(have_leaders(&run), [true, false]);
    set_caching(&run, "false");
    run.nodes[..2].iter_mut().for_each(|node| assert!(node.stop(TIMEOUT)));
    (0..2).for_each(|at| run.start(at));
    assert_eq!((have_leaders(&run), markers(&run)), ([true, false], 3));
    run.start(2);
    assert_eq!((have_leaders(&run), markers(&run)), ([true, true], 0));
}

#[test]
#[ignore = "slow"]
fn idle_replicas_are_intact_after_a_crash() {
    let mut run = warm_cluster(3);
    let markers_after = |run: &Run, seconds| {
        run.world.run_for(Duration::from_secs(seconds));
        markers(run)
    };
    assert_eq!([20, 20].map(|seconds| markers_after(&run, seconds)), [3, 0]);
    assert_eq!(produce(&run, CACHED, 1), 1);
    assert_eq!([1, 60, 30].map(|seconds| markers_after(&run, seconds)), [3, 3, 0]);
    run.nodes.iter_mut().for_each(|node| node.crash(Crash::PowerLoss));
    (0..2).for_each(|at| run.start(at));
    assert_eq!(markers_after(&run, 20), 0);
    assert_ne!(run.metadata().first_partition(CACHED).unwrap().leader, NO_LEADER);
}

/// Sends one record of an idempotent producer, and retries it as a client would. Returns its offset.
fn produce_in_sequence(run: &Run, base_sequence: i32) -> Result<i64, ErrorCode> {
    let header = BatchHeader { producer_id: 7, producer_epoch: 0, base_sequence, ..BatchHeader::default() };
    let mut batch = BatchBuilder::new(header);
    batch.append(-1, None, None, &[]).unwrap();
    let request = produce_request((CACHED, 0), batch.build().unwrap().into());
    let brokers = run.clients.brokers.clone();
    let sending = retry_until_ok(async move || {
        let mut client = Client::connect_to_leader(&brokers, (CACHED, 0), &mut 0, "producer").await?;
        let response: ProduceResponse = client.call(9, &request).await?;
        let outcome = &response.responses[0].partition_responses[0];
        match ErrorCode(outcome.error_code) {
            ErrorCode::NONE => Ok(Ok(outcome.base_offset)),
            error if error.is_retriable() => Err(io::Error::other(error.name())),
            error => Ok(Err(error)),
        }
    });
    complete(run, sending)
}

/// Starts the nodes that are down, and returns how many losses the cluster then reports.
fn losses_after_restart(run: &mut Run) -> f64 {
    run.wait_for_all();
    run.eventually(|run| run.metadata().replica_out_of_sync());
    let brokers = run.clients.brokers.clone();
    complete(run, retry_until_ok(async move || read_keys(&brokers).await));
    let page = |node: &Node| MetricsPage::parse(&run.on(node, server::simulated::metrics()));
    run.nodes.iter().map(|node| page(node).get("log_losses_total")).sum()
}

#[test]
fn a_lost_cache_is_reported_once_and_any_later_leader_lets_its_producer_continue() {
    for brokers in [1, 3] {
        let mut run = warm_cluster(brokers);
        assert_eq!(produce_in_sequence(&run, 0), Ok(5));
        assert_eq!(produce_in_sequence(&run, 2), Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER));
        // The first batch leaves the cache.
        run.world.run_for(Duration::from_millis(500));
        run.nodes.iter().for_each(|node| node.hang_disk(0, Hang::All));
        assert_eq!(produce_in_sequence(&run, 1), Ok(6));
        run.nodes.iter_mut().for_each(|node| node.crash(Crash::Killed));
        run.nodes.iter().for_each(Node::release_disks);
        assert_eq!(losses_after_restart(&mut run), 1.0);

        let leader = run.metadata().leader_of(CACHED);
        assert!(run.nodes[leader as usize - 1].stop(TIMEOUT));
        assert_eq!(losses_after_restart(&mut run), 0.0);
        assert_eq!(produce_in_sequence(&run, 0), Ok(5), "a duplicate is still recognized");
        assert!(produce_in_sequence(&run, 2).unwrap() > 32_768);
        assert_eq!(produce_in_sequence(&run, 4), Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER));
    }
}

#[test]
#[ignore = "slow"]
fn an_ordinary_leader_change_lets_no_batch_overtake_another() {
    let mut run = warm_cluster(3);
    assert_eq!(produce_in_sequence(&run, 0), Ok(5));
    let leader = run.metadata().leader_of(CACHED);
    assert!(run.nodes[leader as usize - 1].stop(TIMEOUT));
    run.wait_for_all();
    assert_eq!(produce_in_sequence(&run, 2), Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER));

    // The new leader epoch starts with a batch of as many offsets as a gap.
    let mut client = LeaderClient::new(run.clients.brokers.clone(), CACHED);
    let records = vec![(None, None); 32_768];
    assert!(complete(&run, async move { client.produce(&records, ACKS_ALL).await }).is_some());
    assert_eq!(produce_in_sequence(&run, 2), Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER));
    assert_eq!([1, 2].map(|it| produce_in_sequence(&run, it)), [Ok(32_774), Ok(32_775)]);
}

#[test]
#[ignore = "slow"]
fn replicas_that_crash_one_at_a_time_report_no_loss() {
    let mut run = warm_cluster(3);
    for at in 0..3 {
        run.nodes[at].crash(Crash::Killed);
        assert_eq!(losses_after_restart(&mut run), 0.0);
    }
    assert!(produce_in_sequence(&run, 0).unwrap() < 100, "there is no gap");
}

#[test]
fn a_replica_starts_caching_only_in_the_isr() {
    let mut run = start_cluster(World::new(1, false), 3);
    create(&run, CACHED, 1, &[CACHING]);
    let append = |run: &Run| {
        let mut client = LeaderClient::new(run.clients.brokers.clone(), CACHED);
        complete(run, async move { while client.produce(&[(None, None)], ACKS_ALL).await.is_none() {} });
        run.world.run_for(Duration::from_secs(1));
    };
    append(&run);
    assert!(run.nodes[2].stop(TIMEOUT));
    append(&run);
    run.wait_for_all();
    run.eventually(|run| run.metadata().replica_out_of_sync());
    run.world.run_for(Duration::from_secs(1));
    assert_eq!(markers(&run), 2);
    append(&run);
    assert_eq!(markers(&run), 3);
}

#[test]
fn a_shutdown_names_the_cached_offsets_that_it_cannot_flush() {
    let errors = ErrorLog::default();
    errors.clone().capture(false, || {
        let mut run = warm_cluster(1);
        run.nodes[0].hang_disk(0, Hang::All);
        assert_eq!(produce(&run, CACHED, 3), 3);
        run.nodes[0].disk.fail(Fault::on(Operation::Write).sticky());
        run.nodes[0].release_disks();
        assert!(run.nodes[0].stop(TIMEOUT));
    });
    let lost: Vec<_> = errors.take("cached-0").into_iter().filter_map(|line| line.lost).collect();
    assert_eq!(lost, std::slice::from_ref(&(5..=7)));
}

#[test]
fn cached_records_can_be_deleted() {
    for brokers in [1, 3] {
        let run = warm_cluster(brokers);
        let mut client = LeaderClient::new(run.clients.brokers.clone(), CACHED);
        run.clients.wait_for("DeleteRecords", async move {
            let offset = client.produce(&[(None, None)], ACKS_ALL).await.unwrap() + 1;
            let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
            let topics = vec![DeleteRecordsTopic { name: CACHED.to_owned(), partitions }];
            let error = |it: &DeleteRecordsResponse| it.topics[0].partitions[0].error_code;
            let response = client.send(2, &DeleteRecordsRequest { topics, timeout_ms: 2500 }, error).await;
            assert_eq!(response.unwrap().topics[0].partitions[0].low_watermark, offset);
        });
    }
}

//! More clients than the memory limit has room for.

use std::cell::Cell;
use std::rc::Rc;

use server::queries::{MemorySample, report_memory};

use super::*;

const MIB: usize = 1 << 20;
const BATCH_BYTES: usize = 500_000;

/// Produce requests may take 4 MiB, and fetches 8.
fn tight_broker(cores: usize) -> Run {
    let mut run = Run::new(World::new(0, false));
    run.node.settings.extend(["memory_bytes=33554432", "tail_cache_bytes=8388608"].map(str::to_owned));
    run.node.disk_us_max = 0;
    run.world.end_outliers();
    run.node.start(cores);
    run.clients.create_topics(run.node.address, 1, &[]);
    run
}

/// Starts a client that pipelines `count` requests. Counts those that it has sent.
fn start_producer(run: &Run, (count, bytes): (usize, usize), expected: ErrorCode, sent: Rc<Cell<usize>>) {
    let (address, mut batch) = (run.node.address, BatchBuilder::new(BatchHeader::default()));
    batch.append(run.world.wall_ms(), None, Some(&vec![0; bytes]), &[]).unwrap();
    let request = produce_request((TOPIC, 0), batch.build().unwrap().into());
    let request = ProduceRequest { timeout_ms: 60_000, ..request };
    run.clients.spawn(async move {
        let mut client = Client::connect(address, "producer").await.unwrap();
        for _ in 0..count {
            let frame = client.start_request(9, &request);
            client.write_within(TIMEOUT, frame).await.unwrap();
            sent.update(|it| it + 1);
        }
        for _ in 0..count {
            let response: ProduceResponse = client.receive(TIMEOUT).await.unwrap();
            assert_eq!(ErrorCode(response.responses[0].partition_responses[0].error_code), expected);
        }
    });
}

fn fill(run: &Run) {
    start_producer(run, (8, BATCH_BYTES), ErrorCode::NONE, Rc::default());
    assert!(run.clients.are_done_within(TIMEOUT));
}

/// Starts a client that asks for everything, and reads the response after `delay`. Counts it if it has records.
fn start_consumer(run: &Run, delay: Duration, served: &Rc<Cell<usize>>) {
    let (address, served) = (run.node.address, served.clone());
    let mut request = FetchRequest { max_bytes: 50 << 20, ..fetch_request((TOPIC, 0), 0, 500) };
    request.topics[0].partitions[0].partition_max_bytes = 50 << 20;
    run.clients.spawn(async move {
        let mut client = Client::connect(address, "consumer").await.unwrap();
        client.send(12, &request).await.unwrap();
        host().sleep(delay).await;
        if let Ok(response) = client.receive::<FetchResponse>(TIMEOUT).await {
            served.update(|it| it + usize::from(has_records(&response.responses[0].partitions)));
        }
    });
}

#[test]
fn reading_stops_while_the_disk_is_slow_and_even_a_request_beyond_the_pool_passes() {
    let (run, sent) = (tight_broker(2), Rc::new(Cell::new(0)));
    run.node.sync_delay.set(Duration::from_secs(8));
    (0..12).for_each(|_| start_producer(&run, (3, BATCH_BYTES), ErrorCode::NONE, sent.clone()));
    run.world.run_for(Duration::from_secs(7));
    assert_eq!(sent.get(), 4 * MIB / BATCH_BYTES);
    start_producer(&run, (1, 5 * MIB), ErrorCode::MESSAGE_TOO_LARGE, sent);
    run.node.sync_delay.set(Duration::ZERO);
    assert!(run.clients.are_done_within(TIMEOUT));
    run.node.check_memory_is_returned();
}

#[test]
fn slow_consumers_take_turns_within_the_limit() {
    for cores in [1, 4] {
        let (run, served) = (tight_broker(cores), Rc::new(Cell::new(0)));
        fill(&run);
        (0..30).for_each(|_| start_consumer(&run, Duration::from_secs(3), &served));
        run.world.run_for(Duration::from_secs(2));
        // The cores may overdraw their half of the pool by half.
        let held = run.node.memory().record_bytes;
        assert!((8 * MIB..=10 * MIB).contains(&held), "{held} bytes");
        assert!(run.clients.are_done_within(TIMEOUT));
        assert_eq!(served.get(), 30);
        run.node.check_memory_is_returned();
    }
}

#[test]
fn consumers_that_do_not_read_are_closed_only_if_another_waits() {
    for (latecomers, expected) in [(0, (8, 0)), (12, (0, 12))] {
        let (run, [early, late]) = (tight_broker(1), <[Rc<Cell<usize>>; 2]>::default());
        fill(&run);
        (0..8).for_each(|_| start_consumer(&run, Duration::from_secs(40), &early));
        run.world.run_for(Duration::from_secs(20));
        (0..latecomers).for_each(|_| start_consumer(&run, Duration::from_secs(4), &late));
        assert!(run.clients.are_done_within(TIMEOUT));
        assert_eq!((early.get(), late.get()), expected);
    }
}

#[test]
fn a_short_fetch_does_not_wait_behind_consumers_that_do_not_read() {
    let run = tight_broker(1);
    fill(&run);
    start_producer(&run, (1, 100), ErrorCode::NONE, Rc::default());
    (0..30).for_each(|_| start_consumer(&run, Duration::from_secs(8), &Rc::default()));
    run.world.run_for(Duration::from_secs(2));
    let address = run.node.address;
    run.clients.wait_for("the short fetch", async move {
        let mut client = Client::connect(address, "tail").await.unwrap();
        client.send(12, &fetch_request((TOPIC, 0), 8, 500)).await.unwrap();
        let response: FetchResponse = client.receive(Duration::from_millis(100)).await.unwrap();
        assert!(has_records(&response.responses[0].partitions));
    });
}

#[test]
fn the_cache_gives_way_when_the_host_runs_short() {
    let run = tight_broker(1);
    fill(&run);
    for (spare_bytes, batches) in [(1 << 30, 8), (-1_800_000, 4)] {
        run.node.inspect(|| report_memory(MemorySample { resident_bytes: 0, spare_bytes }));
        run.world.run_for(Duration::from_millis(100));
        assert_eq!(run.node.memory().cache_bytes / BATCH_BYTES, batches);
    }
}

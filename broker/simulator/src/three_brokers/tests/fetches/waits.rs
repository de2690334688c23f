//! What a waiting consumer costs, and that neither counting nor advancing changes what it gets.

use protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};

use super::*;

const PARTITIONS: i32 = 4;
const BATCH_BYTES: i32 = 69;
const SETTLING_TIME: Duration = Duration::from_millis(20);

fn start(seed: u64) -> (Run, Session, Connection) {
    let run = leader(seed, 1, PARTITIONS, &[1]);
    run.world.end_outliers();
    let mut session = Session::new(&run, CONSUMER, seed % 4 != 3, (0..PARTITIONS).map(|index| (0, index)));
    session.request.isolation_level = (seed % 2) as i8;
    assert_eq!(session.fetch(&run, 0), []);
    let producer = Connection::new(&run);
    (run, session, producer)
}

fn hops(run: &Run) -> u64 {
    let hops = Rc::new(Cell::new(None));
    let result = hops.clone();
    run.nodes[0].spawn(async move { result.set(Some(server::simulated::hops().await)) });
    assert!(run.world.run_until(TIMEOUT, || hops.get().is_some()));
    hops.get().unwrap()
}

impl Session {
    fn wait(&mut self, run: &Run, max_wait_ms: i32) {
        self.send(run, max_wait_ms);
        run.world.run_for(SETTLING_TIME);
    }

    fn receive_count(&mut self, run: &Run) -> i32 {
        let before: i64 = self.offsets.values().sum();
        self.receive(run);
        (self.offsets.values().sum::<i64>() - before) as i32
    }
}

#[test]
fn a_fetch_completes_with_the_batch_that_reaches_its_minimum_and_does_not_read_until_then() {
    for seed in seeds(4) {
        let (run, mut session, mut producer) = start(seed);
        for batches in [2, 60, 1 + run.world.below(20) as i32] {
            session.request.min_bytes = batches * BATCH_BYTES - run.world.below(2) as i32 * (BATCH_BYTES - 1);
            session.wait(&run, WAIT_MS);
            let (before, spread) = (counts(&run).0, 1 + run.world.below(PARTITIONS as u64));
            (0..batches).for_each(|_| producer.produce(&run, (0, run.world.below(spread) as i32)));
            assert_eq!(session.receive_count(&run), batches, "seed {seed}");
            let visits = counts(&run).0 - before;
            assert!(visits <= 4 * PARTITIONS as u64, "seed {seed}: {visits} visits");
        }
    }
}

#[test]
fn counting_ends_at_the_deadline_at_a_partitions_limit_and_at_an_error() {
    let (run, mut session, mut producer) = start(0);
    (session.request.min_bytes, session.partition_max_bytes) = (50_000, 5 * BATCH_BYTES);
    session.wait(&run, 3000);
    (0..12).for_each(|index| producer.produce(&run, (0, index % PARTITIONS)));
    assert_eq!(session.receive_count(&run), 12);

    session.wait(&run, WAIT_MS);
    [1, 1, 2, 2, 0, 0, 0, 0, 0, 0].into_iter().for_each(|index| producer.produce(&run, (0, index)));
    assert_eq!(session.receive_count(&run), 9);

    session.wait(&run, WAIT_MS);
    producer.produce(&run, (0, 0));
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: -1 }];
    let topics = vec![DeleteRecordsTopic { name: "t0".to_owned(), partitions }];
    let (address, request) = (run.nodes[0].address, DeleteRecordsRequest { topics, timeout_ms: 3000 });
    let _: DeleteRecordsResponse = run.clients.wait_for("the deletion", async move {
        Client::connect(address, "admin").await.unwrap().call(2, &request).await.unwrap()
    });
    let response: FetchResponse = session.connection.receive(&run);
    assert_eq!(ErrorCode(response.responses[0].partitions[0].error_code), ErrorCode::OFFSET_OUT_OF_RANGE);
}

#[test]
fn a_tailing_consumer_sends_no_commands_and_costs_nothing_once_it_pauses() {
    let (run, mut session, mut producer) = start(0);
    let (first, mut commands) = (hops(&run), Vec::new());
    let query_hops = hops(&run) - first;
    for round in 0..24 {
        let before = hops(&run);
        session.wait(&run, WAIT_MS);
        commands.push(hops(&run) - before - query_hops);
        producer.produce(&run, (0, round % PARTITIONS));
        assert_eq!(session.receive_count(&run), 1);
    }
    // The broker's periodic tasks make a few hops too. Without advancing, every other fetch would.
    assert!(commands[4..].iter().filter(|it| **it > 0).count() <= 2, "{commands:?}");
    let before = counts(&run).0;
    (0..40).for_each(|index| producer.produce(&run, (0, index % PARTITIONS)));
    assert_eq!(counts(&run).0 - before, 4, "two pushes per core");
    session.send(&run, WAIT_MS);
    assert_eq!(session.receive_count(&run), 40);
}

#[test]
fn a_tailing_consumer_may_repeat_a_fetch_or_change_its_minimum() {
    for seed in seeds(4) {
        let (run, mut session, mut producer) = start(seed);
        for _ in 0..20 {
            let batches = if run.world.below(6) == 0 { 3 } else { 1 };
            session.request.min_bytes = (batches - 1) * BATCH_BYTES + 1;
            let offsets = session.offsets.clone();
            session.wait(&run, WAIT_MS);
            (0..batches).for_each(|_| producer.produce(&run, (0, run.world.below(PARTITIONS as u64) as i32)));
            assert_eq!(session.receive_count(&run), batches, "seed {seed}");
            if run.world.below(4) == 0 {
                session.offsets = offsets;
                session.send(&run, WAIT_MS);
                assert_eq!(session.receive_count(&run), batches, "seed {seed}");
            }
        }
    }
}

//! A transaction over many partitions costs its coordinator and the disk hardly more than one over a few.

use std::time::{Duration, Instant};

use protocol::error_code::ErrorCode;
use protocol::messages::produce_request::PartitionProduceData;
use protocol::messages::{
    EndTxnRequest, EndTxnResponse, FindCoordinatorRequest, FindCoordinatorResponse, InitProducerIdRequest,
    InitProducerIdResponse, ProduceResponse,
};
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;
use test_support::wire::{Wire, produce_request};

const ONE_CORE: &str = "
listeners = 'PLAINTEXT://127.0.0.1:0'
http_listen = '127.0.0.1:0'
'transaction.state.log.num.partitions' = 1
[[core]]
";
const TOPIC: &str = "orders";
const ID: &str = "billing";
const PARTITIONS: u64 = 64;
const ROUNDS: u64 = 20;
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn partitions_are_added_and_get_their_markers_in_batches() {
    let directory = TestDir::new("transaction-costs");
    let broker = Server::with_config(&directory, ONE_CORE);
    let mut wire = Wire::connect(broker.address());
    wire.create_topic(TOPIC, PARTITIONS as i32);
    let mut producer = init_producer(&mut wire);
    wait_until(TIMEOUT, "there is a commit log", || {
        transact(&mut wire, &mut producer);
        commit_log_writes(&broker) > 0
    });
    let records = |wire: &mut Wire| wire.fetch("__transaction_state", 0, 0, 1).high_watermark as u64;
    let before = (records(&mut wire), commit_log_writes(&broker));
    (0..ROUNDS).for_each(|_| transact(&mut wire, &mut producer));
    // Three records per transaction: ongoing, prepared and complete. No request waits for the last.
    let records = records(&mut wire) - before.0;
    assert!(records.abs_diff(3 * ROUNDS) <= 1, "{records} records of the coordinator");
    let writes = (commit_log_writes(&broker) - before.1) / ROUNDS;
    assert!(writes < PARTITIONS / 2, "{writes} writes for a transaction");
}

fn init_producer(wire: &mut Wire) -> BatchHeader {
    let request = FindCoordinatorRequest { key: ID.to_owned(), key_type: 1, ..Default::default() };
    assert_eq!(wire.call::<_, FindCoordinatorResponse>(3, &request).error_code, 0);
    let transactional_id = Some(ID.to_owned());
    let request =
        InitProducerIdRequest { transactional_id, transaction_timeout_ms: 60_000, ..Default::default() };
    let InitProducerIdResponse { error_code, producer_id, producer_epoch, .. } = wire.call(4, &request);
    assert_eq!(error_code, 0);
    BatchHeader { producer_id, producer_epoch, base_sequence: 0, transactional: true, ..Default::default() }
}

fn transact(wire: &mut Wire, producer: &mut BatchHeader) {
    let mut batch = BatchBuilder::new(*producer);
    batch.append(-1, None, Some(b"paid"), &[]).expect("one record fits");
    let records = Some(batch.build().expect("one record fits").into());
    let mut request = produce_request(TOPIC, 0, None, -1);
    request.transactional_id = Some(ID.to_owned());
    let partitions =
        (0..PARTITIONS as i32).map(|index| PartitionProduceData { index, records: records.clone() });
    request.topic_data[0].partition_data = partitions.collect();
    let started = Instant::now();
    loop {
        let response: ProduceResponse = wire.call(12, &request);
        let mut errors = response.responses[0].partition_responses.iter().map(|it| ErrorCode(it.error_code));
        let Some(error) = errors.find(|error| error.is_err()) else { break };
        // The previous transaction's markers took the disk a second to write.
        assert!(error == ErrorCode::CONCURRENT_TRANSACTIONS && started.elapsed() < TIMEOUT, "{error}");
    }
    let BatchHeader { producer_id, producer_epoch, .. } = *producer;
    let request =
        EndTxnRequest { transactional_id: ID.to_owned(), producer_id, producer_epoch, committed: true };
    let ended: EndTxnResponse = wire.call(5, &request);
    assert_eq!(ended.error_code, 0);
    producer.producer_epoch = ended.producer_epoch;
}

fn commit_log_writes(broker: &Server) -> u64 {
    broker.metric_values("millstream_commit_log_writes_total")[0]
}

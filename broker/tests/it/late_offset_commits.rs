//! A client whose response was lost repeats its offset commit, which may race with the end of the transaction.

use std::thread;
use std::time::{Duration, Instant};

use protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, EndTxnRequest, EndTxnResponse, FindCoordinatorRequest,
    FindCoordinatorResponse, InitProducerIdRequest, InitProducerIdResponse, OffsetFetchRequest,
    OffsetFetchResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use test_broker::server::Server;
use test_support::wire::Wire;

const INPUT: &str = "input";
const GROUP: &str = "transform";
const ROUNDS: i64 = 400;
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
#[ignore = "slow"]
fn late_offset_commits_never_stay_pending() {
    let server = Server::start("late-offsets", &["--shards", "2"]);
    let mut ending = Wire::connect(server.address());
    ending.create_topic(INPUT, 1);
    let id = GROUP.to_owned();
    for key_type in [0, 1] {
        let request = FindCoordinatorRequest { key: id.clone(), key_type, ..Default::default() };
        retry_until_ok(|| {
            let response: FindCoordinatorResponse = ending.call(3, &request);
            (response.error_code, ())
        });
    }
    let request = InitProducerIdRequest {
        transactional_id: Some(id.clone()),
        transaction_timeout_ms: 60_000,
        ..InitProducerIdRequest::default()
    };
    let (producer_id, producer_epoch) = retry_until_ok(|| {
        let response: InitProducerIdResponse = ending.call(2, &request);
        (response.error_code, (response.producer_id, response.producer_epoch))
    });

    for offset in 0..ROUNDS {
        let request = AddOffsetsToTxnRequest {
            transactional_id: id.clone(),
            producer_id,
            producer_epoch,
            group_id: GROUP.to_owned(),
        };
        retry_until_ok(|| {
            let response: AddOffsetsToTxnResponse = ending.call(3, &request);
            (response.error_code, ())
        });
        let commit = commit_of(offset, producer_id);
        retry_until_ok(|| (commit_offsets(&mut ending, &commit), ()));
        let mut repeating = Wire::connect(server.address());
        let repeated =
            thread::spawn(move || (0..8).map(|_| commit_offsets(&mut repeating, &commit)).collect());
        thread::sleep(Duration::from_micros(offset as u64 % 20 * 50));
        let request =
            EndTxnRequest { transactional_id: id.clone(), producer_id, producer_epoch, committed: true };
        let ended: EndTxnResponse = ending.call(4, &request);
        assert_eq!(ended.error_code, 0);
        let repeated: Vec<i16> = repeated.join().expect("every repeated commit gets a response");
        let stable = retry_until_ok(|| stable_offset(&mut ending));
        assert_eq!(stable, offset, "the repeated commits returned {repeated:?}");
    }
}

/// Retries a request until it succeeds. It can fail while an earlier decision is still being written.
fn retry_until_ok<T>(mut attempt: impl FnMut() -> (i16, T)) -> T {
    let started = Instant::now();
    loop {
        let (error, response) = attempt();
        if error == 0 {
            return response;
        }
        assert!(started.elapsed() < TIMEOUT, "error {error} for {TIMEOUT:?}");
        thread::sleep(Duration::from_millis(1));
    }
}

fn commit_of(offset: i64, producer_id: i64) -> TxnOffsetCommitRequest {
    let partitions = vec![TxnOffsetCommitRequestPartition { committed_offset: offset, ..Default::default() }];
    TxnOffsetCommitRequest {
        transactional_id: GROUP.to_owned(),
        group_id: GROUP.to_owned(),
        producer_id,
        topics: vec![TxnOffsetCommitRequestTopic {
            name: INPUT.to_owned(),
            partitions,
            ..Default::default()
        }],
        ..TxnOffsetCommitRequest::default()
    }
}

fn commit_offsets(wire: &mut Wire, commit: &TxnOffsetCommitRequest) -> i16 {
    let response: TxnOffsetCommitResponse = wire.call(3, commit);
    response.topics[0].partitions[0].error_code
}

/// Returns the error code and offset of an OffsetFetch with `require_stable`.
fn stable_offset(wire: &mut Wire) -> (i16, i64) {
    let topic = OffsetFetchRequestTopic { name: INPUT.to_owned(), partition_indexes: vec![0] };
    let request = OffsetFetchRequest {
        group_id: GROUP.to_owned(),
        topics: Some(vec![topic]),
        require_stable: true,
        ..OffsetFetchRequest::default()
    };
    let response: OffsetFetchResponse = wire.call(7, &request);
    let partition = &response.topics[0].partitions[0];
    (partition.error_code, partition.committed_offset)
}

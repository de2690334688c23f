//! The writes of coordinators have the stages of Produce.

use protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use protocol::messages::*;

use super::*;
use crate::consumer::commit_request;

const OFFSETS: &str = "__consumer_offsets";
const TRANSACTIONS: &str = "__transaction_state";

impl Recorded {
    /// Sends a request that writes to `topic` while the disk of `broker` is slow.
    fn check_write<Q: Message + 'static, A: Message + 'static>(
        &self,
        broker: usize,
        topic: &str,
        request: Q,
    ) -> A {
        let (api, mut response) = (Q::KEY.and_then(ApiKey::from_i16).unwrap(), None);
        let slowest = self.slowest(api, || {
            self.node(broker).sync_delay.set(DELAY);
            response = Some(self.0.0.call(0, 3, request));
            self.node(broker).sync_delay.set(Duration::ZERO);
        });
        let (kind, cause) =
            if broker == 1 { ("device", "the write to") } else { ("replication", "follower 2 took") };
        check(&slowest[0], kind, cause);
        assert_near(stage_us(&slowest[0], kind), DELAY_US);
        assert_eq!((slowest[0].topic.as_deref(), slowest[0].partition), (Some(topic), 0));
        response.unwrap()
    }
}

#[test]
#[ignore = "slow"]
fn commits_and_transactions_name_the_slow_disk_or_follower() {
    let (run, id) = (Recorded(Cluster::new(&[])), || "job".to_owned());
    run.0.0.world.end_outliers();
    [TOPIC, OFFSETS, TRANSACTIONS].into_iter().for_each(|name| run.0.create(name, &[&[1, 2]], MIN_ISR));
    let commit = commit_request("job", (TOPIC, 0), 0);
    let init = InitProducerIdRequest {
        transactional_id: Some(id()),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    };
    // A log's first write also creates its files.
    let _: (OffsetCommitResponse, InitProducerIdResponse) =
        (run.0.0.call(0, 3, commit.clone()), run.0.0.call(0, 3, init.clone()));

    for broker in [1, 2] {
        let _: OffsetCommitResponse = run.check_write(broker, OFFSETS, commit.clone());
    }
    let InitProducerIdResponse { producer_id, producer_epoch, .. } = run.check_write(2, TRANSACTIONS, init);
    let add = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: id(),
        v3_and_below_producer_id: producer_id,
        v3_and_below_producer_epoch: producer_epoch,
        v3_and_below_topics: vec![AddPartitionsToTxnTopic { name: TOPIC.to_owned(), partitions: vec![0] }],
        ..Default::default()
    };
    let _: AddPartitionsToTxnResponse = run.check_write(1, TRANSACTIONS, add);
    let add = AddOffsetsToTxnRequest { transactional_id: id(), producer_id, producer_epoch, group_id: id() };
    let _: AddOffsetsToTxnResponse = run.check_write(2, TRANSACTIONS, add);
    let partitions = vec![TxnOffsetCommitRequestPartition::default()];
    let commit = TxnOffsetCommitRequest {
        transactional_id: id(),
        group_id: id(),
        producer_id,
        producer_epoch,
        topics: vec![TxnOffsetCommitRequestTopic {
            name: TOPIC.to_owned(),
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    };
    let _: TxnOffsetCommitResponse = run.check_write(2, OFFSETS, commit);
    let end = EndTxnRequest { transactional_id: id(), producer_id, producer_epoch, committed: true };
    let _: EndTxnResponse = run.check_write(2, TRANSACTIONS, end);
}

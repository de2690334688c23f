//! TxnOffsetCommit (28), versions 0-6.
//!
//! Commits a group's offsets as part of a producer's transaction. v3: member id and generation. v4:
//! TRANSACTION_ABORTABLE. v5: the broker adds the group's offsets partition to the transaction (KIP-890). v6:
//! topics by id, member epochs.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::groups::{GroupCoordinator, TransactionalCommit};
use cluster::machine::ProducerEpoch;
use cluster::transactions::{AddPartitions, ClientVersion};
use config::groups::OFFSETS_TOPIC;
use protocol::error_code::ErrorCode;
use protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::offset_commit_response::OffsetCommitResponseTopic;
use protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use storage::disk::LocalFuture;

use crate::connections::Caller;
use crate::coordinator::command::GroupCommand;
use crate::flight_recorder::trace::{TraceSlot, Traced};
use crate::placement::PartitionId;
use crate::request::group::Requester;
use crate::request::offset_commit::{error_response as refused_topic, merge, validate_topic};
use crate::request::{Reply, Request, check_partition_count, random_ids};
use crate::shard::Shard;

const ABORTABLE_FROM: i16 = 4;
const ADDS_FROM: i16 = 5;
const TOPIC_IDS_FROM: i16 = 6;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<TxnOffsetCommitRequest>) -> Reply {
    let partitions = request.body.topics.iter().map(|topic| topic.partitions.len());
    if let Some(rejected) = check_partition_count(partitions) {
        return rejected;
    }
    let requester = Requester::new(caller, &request);
    let (header, body) = (request.header, request.body);
    let producer = ProducerEpoch { producer_id: body.producer_id, epoch: body.producer_epoch };
    let id = body.transactional_id.clone();
    let mut offsets = to_offset_commit(body);
    let permissions = shard.auth.permissions(caller, header.key);
    let error = match () {
        () if !permissions.allow(Operation::Write, Resource::transactional_id(&id)) => {
            ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        }
        () if !permissions.allow(Operation::Read, Resource::group(&offsets.group_id)) => {
            ErrorCode::GROUP_AUTHORIZATION_FAILED
        }
        () => ErrorCode::NONE,
    };
    if error.is_err() {
        let topics = offsets.topics.into_iter().map(|topic| refused_topic(topic, error));
        return header.reply(&build_response(topics.collect()));
    }
    let mut rejected = Vec::new();
    {
        let image = shard.context.image.borrow();
        let by_id = header.version >= TOPIC_IDS_FROM;
        let topics = std::mem::take(&mut offsets.topics);
        offsets.topics = topics
            .into_iter()
            .filter_map(|topic| validate_topic(&image, permissions, topic, by_id, &mut rejected))
            .collect();
    }
    if offsets.topics.is_empty() {
        return header.reply(&build_response(rejected));
    }
    let partition = match offsets.group_id.is_empty() {
        true => Err(ErrorCode::INVALID_GROUP_ID),
        false => shard
            .coordinators
            .coordinator_partition::<GroupCoordinator>(&offsets.group_id)
            .ok_or(ErrorCode::NOT_COORDINATOR),
    };
    let partition = match partition {
        Ok(partition) => partition,
        Err(error) => {
            merge(
                &mut rejected,
                offsets.topics.into_iter().map(|topic| refused_topic(topic, error)).collect(),
            );
            return header.reply(&build_response(rejected));
        }
    };
    let (failed, meter) = (offsets.topics.clone(), caller.meter.clone());
    let command = requester.command(random_ids(1)[0], TransactionalCommit { producer, offsets });
    let committing = Commit { id, command }.send(shard, partition);
    Reply::Later(Box::pin(async move {
        let topics = match committing.await.record_in(&meter.trace) {
            Ok(committed) => committed.topics,
            Err(error) => failed.into_iter().map(|topic| refused_topic(topic, error)).collect(),
        };
        merge(&mut rejected, topics);
        header.reply(&build_response(rejected))
    }))
}

struct Commit {
    /// The transactional id.
    id: String,
    command: GroupCommand<TransactionalCommit>,
}

impl Commit {
    fn send(
        self,
        shard: &Shard,
        partition: PartitionId,
    ) -> LocalFuture<'static, Traced<Result<OffsetCommitResponse, ErrorCode>>> {
        shard.context.mailbox.on(shard.context.owner(partition), move |shard: &Rc<Shard>| {
            let (shard, slot) = (shard.clone(), TraceSlot::default());
            Box::pin(async move {
                let result = self.execute(&shard, partition, &slot).await;
                Traced { result, trace: slot.take() }
            })
        })
    }

    /// Commits the offsets. Runs on the group's core, where transaction markers for its partition are written
    /// too.
    async fn execute(
        self,
        shard: &Rc<Shard>,
        partition: PartitionId,
        trace: &TraceSlot,
    ) -> Result<OffsetCommitResponse, ErrorCode> {
        let Self { id, command } = self;
        let (producer, version) = (command.request.producer, command.version);
        loop {
            let end_watch = shard.coordinators.txn_watches.watch(vec![partition], producer);
            verify_or_add_partition(shard, id.clone(), producer, partition, version, trace).await?;
            // If a transaction ended meanwhile, the verification applied to that one, and offsets committed
            // now would stay pending forever. Verify again.
            if !end_watch.has_ended() {
                let group = command.request.offsets.group_id.clone();
                return shard.coordinators.submit(&group, command).await.record_in(trace);
            }
        }
    }
}

/// Verifies that the group's offsets partition is part of the transaction or, from version 5, adds it.
async fn verify_or_add_partition(
    shard: &Rc<Shard>,
    id: String,
    producer: ProducerEpoch,
    partition: PartitionId,
    version: i16,
    trace: &TraceSlot,
) -> Result<(), ErrorCode> {
    let adds = version >= ADDS_FROM;
    let request = AddPartitions {
        id,
        producer,
        partitions: vec![(OFFSETS_TOPIC.to_owned(), partition.index)],
        client_version: if adds { ClientVersion::RaisesEpoch } else { ClientVersion::KeepsEpoch },
    };
    let error = match adds || shard.context.live.get().verifies_transactions {
        true => shard.coordinators.add_or_verify_partitions(request, !adds, trace).await[0],
        false => ErrorCode::NONE,
    };
    match error {
        ErrorCode::NONE => Ok(()),
        ErrorCode::PRODUCER_FENCED => Err(ErrorCode::INVALID_PRODUCER_EPOCH),
        ErrorCode::TRANSACTION_ABORTABLE if version < ABORTABLE_FROM => Err(ErrorCode::INVALID_TXN_STATE),
        error => Err(error),
    }
}

fn to_offset_commit(request: TxnOffsetCommitRequest) -> OffsetCommitRequest {
    let topics = request.topics.into_iter().map(|topic| OffsetCommitRequestTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: (topic.partitions.into_iter())
            .map(|it| OffsetCommitRequestPartition {
                partition_index: it.partition_index,
                committed_offset: it.committed_offset,
                committed_leader_epoch: it.committed_leader_epoch,
                committed_metadata: it.committed_metadata,
            })
            .collect(),
    });
    OffsetCommitRequest {
        group_id: request.group_id,
        generation_id_or_member_epoch: request.generation_id_or_member_epoch,
        member_id: request.member_id,
        group_instance_id: request.group_instance_id,
        topics: topics.collect(),
        ..OffsetCommitRequest::default()
    }
}

fn build_response(topics: Vec<OffsetCommitResponseTopic>) -> TxnOffsetCommitResponse {
    let topics = topics.into_iter().map(|topic| TxnOffsetCommitResponseTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: (topic.partitions.into_iter())
            .map(|it| TxnOffsetCommitResponsePartition {
                partition_index: it.partition_index,
                error_code: it.error_code,
            })
            .collect(),
    });
    TxnOffsetCommitResponse { topics: topics.collect(), ..TxnOffsetCommitResponse::default() }
}

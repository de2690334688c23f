//! AddOffsetsToTxn (25), versions 0-4.
//!
//! Adds the `__consumer_offsets` partition of a group to a producer's transaction. v2: PRODUCER_FENCED. v3:
//! flexible encoding. v4: TRANSACTION_ABORTABLE.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::groups::Groups;
use cluster::machine::ProducerEpoch;
use cluster::transactions::{AddPartitions, ClientVersion};
use protocol::error_code::ErrorCode;
use protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use super::{Caller, Reply, Request, fenced};
use crate::config::groups::OFFSETS_TOPIC;
use crate::shard::Shard;

const FENCED_FROM: i16 = 2;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<AddOffsetsToTxnRequest>) -> Reply {
    let (header, asked, shard) = (request.header, request.body, shard.clone());
    let answer = |error: ErrorCode| AddOffsetsToTxnResponse { error_code: error.0, ..Default::default() };
    let rights = shard.rights(caller, header.key);
    if !rights.allow(Operation::Write, Resource::transactional_id(&asked.transactional_id)) {
        return header.reply(&answer(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED));
    }
    if !rights.allow(Operation::Read, Resource::group(&asked.group_id)) {
        return header.reply(&answer(ErrorCode::GROUP_AUTHORIZATION_FAILED));
    }
    if asked.transactional_id.is_empty() {
        return header.reply(&answer(ErrorCode::INVALID_REQUEST));
    }
    let Some(partition) = shard.partition_of::<Groups>(&asked.group_id) else {
        return header.reply(&answer(ErrorCode::COORDINATOR_NOT_AVAILABLE));
    };
    Reply::Later(Box::pin(async move {
        let request = AddPartitions {
            id: asked.transactional_id,
            producer: ProducerEpoch { producer_id: asked.producer_id, epoch: asked.producer_epoch },
            partitions: vec![(OFFSETS_TOPIC.to_owned(), partition.index)],
            client_version: ClientVersion::KeepsEpoch,
        };
        let error = shard.add_partitions(request).await;
        header.reply(&answer(fenced(error, header.version >= FENCED_FROM)))
    }))
}

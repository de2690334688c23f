//! AddOffsetsToTxn (25), versions 0-4.
//!
//! Adds the `__consumer_offsets` partition of a group to a producer's transaction. v2: PRODUCER_FENCED. v3:
//! flexible encoding. v4: TRANSACTION_ABORTABLE.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::groups::GroupCoordinator;
use cluster::machine::ProducerEpoch;
use cluster::transactions::{AddPartitions, ClientVersion};
use config::groups::OFFSETS_TOPIC;
use protocol::error_code::ErrorCode;
use protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use crate::connections::Caller;
use crate::request::{Reply, Request, map_fenced_error};
use crate::shard::Shard;

const FENCED_FROM: i16 = 2;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<AddOffsetsToTxnRequest>) -> Reply {
    let (header, body, shard) = (request.header, request.body, shard.clone());
    let response = |error: ErrorCode| AddOffsetsToTxnResponse { error_code: error.0, ..Default::default() };
    let permissions = shard.auth.permissions(caller, header.key);
    if !permissions.allow(Operation::Write, Resource::transactional_id(&body.transactional_id)) {
        return header.reply(&response(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED));
    }
    if !permissions.allow(Operation::Read, Resource::group(&body.group_id)) {
        return header.reply(&response(ErrorCode::GROUP_AUTHORIZATION_FAILED));
    }
    if body.transactional_id.is_empty() {
        return header.reply(&response(ErrorCode::INVALID_REQUEST));
    }
    let meter = caller.meter.clone();
    Reply::Later(Box::pin(async move {
        let find = || shard.coordinators.coordinator_partition::<GroupCoordinator>(&body.group_id);
        if find().is_none() {
            // A producer looks for the group's coordinator only after this request.
            shard.coordinators.create_coordinator_topic::<GroupCoordinator>().await;
        }
        let Some(partition) = find() else {
            return header.reply(&response(ErrorCode::COORDINATOR_NOT_AVAILABLE));
        };
        let request = AddPartitions {
            id: body.transactional_id,
            producer: ProducerEpoch { producer_id: body.producer_id, epoch: body.producer_epoch },
            partitions: vec![(OFFSETS_TOPIC.to_owned(), partition.index)],
            client_version: ClientVersion::KeepsEpoch,
        };
        let error = shard.coordinators.add_partitions(request, &meter.trace).await;
        header.reply(&response(map_fenced_error(error, header.version >= FENCED_FROM)))
    }))
}

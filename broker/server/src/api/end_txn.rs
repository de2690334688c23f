//! EndTxn (26), versions 0-5.
//!
//! Commits or aborts a transaction. The response is sent once the decision is durable; the markers are
//! written to the partitions afterwards. v2: PRODUCER_FENCED. v3: flexible encoding. v5: the producer epoch
//! is bumped for the next transaction (KIP-890).

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::machine::ProducerEpoch;
use cluster::transactions::{ClientVersion, EndTxn};
use protocol::error_code::ErrorCode;
use protocol::messages::{EndTxnRequest, EndTxnResponse};

use crate::connections::Caller;
use crate::request::{Reply, Request, map_fenced_error};
use crate::shard::Shard;

const FENCED_FROM: i16 = 2;
const RAISES_EPOCH_FROM: i16 = 5;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<EndTxnRequest>) -> Reply {
    let (header, body, shard) = (request.header, request.body, shard.clone());
    let error_response =
        |error: ErrorCode| EndTxnResponse { error_code: error.0, ..EndTxnResponse::default() };
    let permissions = shard.auth.permissions(caller, header.key);
    if !permissions.allow(Operation::Write, Resource::transactional_id(&body.transactional_id)) {
        return header.reply(&error_response(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED));
    }
    if body.transactional_id.is_empty() {
        return header.reply(&error_response(ErrorCode::INVALID_REQUEST));
    }
    let meter = caller.meter.clone();
    Reply::Later(Box::pin(async move {
        let request = EndTxn {
            id: body.transactional_id,
            producer: ProducerEpoch { producer_id: body.producer_id, epoch: body.producer_epoch },
            is_commit: body.committed,
            client_version: match header.version {
                RAISES_EPOCH_FROM.. => ClientVersion::RaisesEpoch,
                _ => ClientVersion::KeepsEpoch,
            },
            fresh_producer_id: None,
        };
        header.reply(&match shard.coordinators.end_txn(request, &meter.trace).await {
            Ok(next) => EndTxnResponse {
                producer_id: next.producer_id,
                producer_epoch: next.epoch,
                ..EndTxnResponse::default()
            },
            Err(error) => error_response(map_fenced_error(error, header.version >= FENCED_FROM)),
        })
    }))
}

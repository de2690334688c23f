//! InitProducerId (22), versions 0-5.
//!
//! Allocates a producer id with epoch 0 for an idempotent producer. For a transactional producer, the
//! coordinator stores id and epoch and fences earlier instances. v3: the producer may send its previous id
//! (KIP-360), but without a transactional id it still gets a new one. v4: PRODUCER_FENCED.

use std::rc::Rc;

use cluster::access::{Operation, Resource, ResourceType};
use cluster::machine::ProducerEpoch;
use cluster::transactions::InitProducerId;
use protocol::error_code::ErrorCode;
use protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};

use crate::connections::Caller;
use crate::request::{Reply, Request, map_fenced_error};
use crate::shard::Shard;

const FENCED_FROM: i16 = 4;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<InitProducerIdRequest>) -> Reply {
    let (header, body) = (request.header, request.body);
    let error_response = |error: ErrorCode| InitProducerIdResponse {
        error_code: error.0,
        producer_id: -1,
        producer_epoch: -1,
        ..InitProducerIdResponse::default()
    };
    let permissions = shard.auth.permissions(caller, header.key);
    // Kafka: Write on any topic also permits idempotent writes.
    let (is_authorized, error) = match &body.transactional_id {
        Some(id) => (
            permissions.allow(Operation::Write, Resource::transactional_id(id)),
            ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        ),
        None => (
            permissions.is_visible(Operation::IdempotentWrite, Resource::CLUSTER)
                || permissions.allow_any(Operation::Write, ResourceType::Topic),
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        ),
    };
    if !is_authorized {
        return header.reply(&error_response(error));
    }
    if (body.producer_id == -1) != (body.producer_epoch == -1) {
        return header.reply(&error_response(ErrorCode::INVALID_REQUEST));
    }
    let shard = shard.clone();
    match body.transactional_id {
        None => {}
        Some(id) if id.is_empty() => return header.reply(&error_response(ErrorCode::INVALID_REQUEST)),
        Some(id) => {
            let previous = ProducerEpoch { producer_id: body.producer_id, epoch: body.producer_epoch };
            let request = InitProducerId {
                id,
                timeout_ms: body.transaction_timeout_ms,
                expected: Some(previous).filter(|previous| previous.producer_id != -1),
                fresh_producer_id: None,
            };
            let meter = caller.meter.clone();
            return Reply::Later(Box::pin(async move {
                header.reply(&match shard
                    .coordinators
                    .init_transactional_producer(request, &meter.trace)
                    .await
                {
                    Ok(producer) => InitProducerIdResponse {
                        producer_id: producer.producer_id,
                        producer_epoch: producer.epoch,
                        ..InitProducerIdResponse::default()
                    },
                    Err(error) => error_response(map_fenced_error(error, header.version >= FENCED_FROM)),
                })
            }));
        }
    }
    Reply::Later(Box::pin(async move {
        let response = match shard.coordinators.producer_ids.next_producer_id().await {
            Ok(producer_id) => InitProducerIdResponse { producer_id, ..InitProducerIdResponse::default() },
            Err(error) => {
                tracing::debug!(%error, "failed to allocate a producer id");
                error_response(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
            }
        };
        header.reply(&response)
    }))
}

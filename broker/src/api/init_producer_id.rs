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

use super::{Caller, Reply, Request, fenced};
use crate::shard::Shard;

const FENCED_FROM: i16 = 4;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<InitProducerIdRequest>) -> Reply {
    let (header, asked) = (request.header, request.body);
    let refused = |error: ErrorCode| InitProducerIdResponse {
        error_code: error.0,
        producer_id: -1,
        producer_epoch: -1,
        ..InitProducerIdResponse::default()
    };
    let rights = shard.rights(caller, header.key);
    // Kafka: Write on any topic also permits idempotent writes.
    let (may_have_one, error) = match &asked.transactional_id {
        Some(id) => (
            rights.allow(Operation::Write, Resource::transactional_id(id)),
            ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        ),
        None => (
            rights.show(Operation::IdempotentWrite, Resource::CLUSTER)
                || rights.allow_any(Operation::Write, ResourceType::Topic),
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        ),
    };
    if !may_have_one {
        return header.reply(&refused(error));
    }
    if (asked.producer_id == -1) != (asked.producer_epoch == -1) {
        return header.reply(&refused(ErrorCode::INVALID_REQUEST));
    }
    let shard = shard.clone();
    match asked.transactional_id {
        None => {}
        Some(id) if id.is_empty() => return header.reply(&refused(ErrorCode::INVALID_REQUEST)),
        Some(id) => {
            let known = ProducerEpoch { producer_id: asked.producer_id, epoch: asked.producer_epoch };
            let request = InitProducerId {
                id,
                timeout_ms: asked.transaction_timeout_ms,
                expected: Some(known).filter(|known| known.producer_id != -1),
                fresh_producer_id: None,
            };
            return Reply::Later(Box::pin(async move {
                header.reply(&match shard.introduce(request).await {
                    Ok(producer) => InitProducerIdResponse {
                        producer_id: producer.producer_id,
                        producer_epoch: producer.epoch,
                        ..InitProducerIdResponse::default()
                    },
                    Err(error) => refused(fenced(error, header.version >= FENCED_FROM)),
                })
            }));
        }
    }
    Reply::Later(Box::pin(async move {
        let answer = match shard.next_producer_id().await {
            Ok(producer_id) => InitProducerIdResponse { producer_id, ..InitProducerIdResponse::default() },
            Err(error) => {
                tracing::debug!(%error, "failed to allocate a producer id");
                refused(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
            }
        };
        header.reply(&answer)
    }))
}

//! InitProducerId (22), versions 0-5.
//!
//! Gives an idempotent producer its id, with epoch 0. Of a transactional one its coordinator remembers id and epoch, and shuts out
//! whoever had them before. 3: a producer may name the id it had (KIP-360); without a transactional id it gets a new one all the
//! same. 4: a producer that was replaced hears of it by an error of its own.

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
    // Kafka: who may write to any topic may do so without writing anything twice.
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
                tracing::debug!(%error, "producer ids cannot be allocated");
                refused(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
            }
        };
        header.reply(&answer)
    }))
}

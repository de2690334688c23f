//! AlterClientQuotas (49), versions 0-1.
//!
//! Decided by the controller. The quotas are in effect when the response is sent (`shard/quotas.rs`). v1:
//! flexible encoding.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::controller::{Command, Reply as Decided};
use protocol::error_code::ErrorCode;
use protocol::messages::alter_client_quotas_request;
use protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};

use super::{Caller, Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<AlterClientQuotasRequest>,
) -> Reply {
    let (header, asked) = (request.header, request.body);
    let entities: Vec<_> = asked.entries.iter().map(|entry| entry.entity.clone()).collect();
    if !shard.rights(caller, header.key).allow(Operation::AlterConfigs, Resource::CLUSTER) {
        let denied = |entity| {
            refused(entity, ErrorCode::CLUSTER_AUTHORIZATION_FAILED, "Cluster authorization failed.")
        };
        let entries = entities.into_iter().map(denied).collect();
        return header.reply(&AlterClientQuotasResponse { entries, ..AlterClientQuotasResponse::default() });
    }
    let deciding = shard.decide(Command::AlterClientQuotas(asked));
    Reply::Later(Box::pin(async move {
        match deciding.await {
            Ok(Decided::AlterClientQuotas(answer)) => header.reply(&answer),
            Ok(other) => unreachable!("unexpected controller reply to AlterClientQuotas: {other:?}"),
            Err(error) => {
                let failed = |entity| refused(entity, ErrorCode::KAFKA_STORAGE_ERROR, &error.to_string());
                let entries = entities.into_iter().map(failed).collect();
                header.reply(&AlterClientQuotasResponse { entries, ..AlterClientQuotasResponse::default() })
            }
        }
    }))
}

fn refused(
    entity: Vec<alter_client_quotas_request::EntityData>,
    error: ErrorCode,
    message: &str,
) -> EntryData {
    let same = |it: alter_client_quotas_request::EntityData| EntityData {
        entity_type: it.entity_type,
        entity_name: it.entity_name,
    };
    EntryData {
        error_code: error.0,
        error_message: Some(message.to_owned()),
        entity: entity.into_iter().map(same).collect(),
    }
}

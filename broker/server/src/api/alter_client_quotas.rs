//! AlterClientQuotas (49), versions 0-1.
//!
//! Decided by the controller. The quotas are in effect when the response is sent (`quota.rs`). v1:
//! flexible encoding.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse, alter_client_quotas_request};

use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<AlterClientQuotasRequest>,
) -> Reply {
    let (header, body) = (request.header, request.body);
    let entities: Vec<_> = body.entries.iter().map(|entry| entry.entity.clone()).collect();
    if !shard.auth.permissions(caller, header.key).allow(Operation::AlterConfigs, Resource::CLUSTER) {
        let denied = |entity| {
            error_response(entity, ErrorCode::CLUSTER_AUTHORIZATION_FAILED, "Cluster authorization failed.")
        };
        let entries = entities.into_iter().map(denied).collect();
        return header.reply(&AlterClientQuotasResponse { entries, ..AlterClientQuotasResponse::default() });
    }
    let decision = shard.controller.send_local(body);
    Reply::Later(Box::pin(async move {
        match decision.await {
            Ok(response) => header.reply(&response),
            Err(error) => {
                let failed = |entity| error_response(entity, error.code(), &error.to_string());
                let entries = entities.into_iter().map(failed).collect();
                header.reply(&AlterClientQuotasResponse { entries, ..AlterClientQuotasResponse::default() })
            }
        }
    }))
}

fn error_response(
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

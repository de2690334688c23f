//! IncrementalAlterConfigs (44), versions 0-1.
//!
//! Changes individual configs of topics, groups, brokers and client metrics subscriptions, and logger levels.
//! Decided by the controller; the response is sent once every core has applied the change. v1: flexible
//! encoding.

use std::rc::Rc;

use protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};

use crate::connections::Caller;
use crate::dynamic_config::{AlterConfigResult, ConfigEditor};
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<IncrementalAlterConfigsRequest>,
) -> Reply {
    let (header, body) = (request.header, request.body);
    let editor = ConfigEditor::new(&shard.context, &shard.controller);
    let altering = editor.alter_configs(caller, shard.auth.permissions(caller, header.key), body.into());
    Reply::Later(Box::pin(async move {
        let responses = altering.await.into_iter().map(resource_response).collect();
        header.reply(&IncrementalAlterConfigsResponse {
            responses,
            ..IncrementalAlterConfigsResponse::default()
        })
    }))
}

fn resource_response(altered: AlterConfigResult) -> AlterConfigsResourceResponse {
    AlterConfigsResourceResponse {
        error_code: altered.error.0,
        error_message: altered.message,
        resource_type: altered.resource_type,
        resource_name: altered.resource_name,
    }
}

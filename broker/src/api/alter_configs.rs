//! AlterConfigs (33), versions 0-2.
//!
//! All settings of a topic, a group, a broker or client metrics at once: what is not named goes back to its default. Decided
//! by the cluster's controller; answered when every core has followed. Levels of loggers are only changed one by one. 2: flexible.

use std::rc::Rc;

use protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};

use super::{Caller, Reply, Request};
use crate::shard::Shard;
use crate::shard::configs::Altered;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<AlterConfigsRequest>) -> Reply {
    let (header, asked) = (request.header, request.body);
    let altering = shard.alter_configs(caller, shard.rights(caller, header.key), asked.into());
    Reply::Later(Box::pin(async move {
        let responses = altering.await.into_iter().map(said).collect();
        header.reply(&AlterConfigsResponse { responses, ..AlterConfigsResponse::default() })
    }))
}

fn said(altered: Altered) -> AlterConfigsResourceResponse {
    AlterConfigsResourceResponse {
        error_code: altered.error.0,
        error_message: altered.message,
        resource_type: altered.resource_type,
        resource_name: altered.resource_name,
    }
}

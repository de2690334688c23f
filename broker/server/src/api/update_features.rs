//! UpdateFeatures (57), versions 0-2.
//!
//! Changes feature levels (KIP-584). Decided by the controller. v1: validate-only mode, and safe or unsafe
//! downgrades. v2: one result for all features.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::controller::UpdateFeatures;
use protocol::error_code::ErrorCode;
use protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};

use crate::auth::authorization::denial_message;
use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<UpdateFeaturesRequest>) -> Reply {
    let (header, request, shard) = (request.header, request.body, shard.clone());
    if !shard.auth.permissions(caller, header.key).allow(Operation::Alter, Resource::CLUSTER) {
        let error = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        return header.reply(&UpdateFeaturesResponse {
            error_code: error.0,
            error_message: denial_message(error),
            ..UpdateFeaturesResponse::default()
        });
    }
    Reply::Later(Box::pin(async move {
        let decided = match shard.controller.quorum_status().await {
            Ok(quorum) => {
                let kraft_version = quorum.kraft_version;
                shard.controller.send_local(UpdateFeatures { request, kraft_version }).await
            }
            Err(error) => Err(error),
        };
        match decided {
            Ok(response) => header.reply(&response),
            Err(error) => header.reply(&UpdateFeaturesResponse {
                error_code: error.code().0,
                error_message: Some(error.to_string()),
                ..UpdateFeaturesResponse::default()
            }),
        }
    }))
}

//! MovePartitionToCore (32001), version 0.
//!
//! Millstream's own: moves this broker's replica of a partition to another core, until the next restart.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::{MovePartitionToCoreRequest, MovePartitionToCoreResponse};
use reactor::host;

use crate::auth::authorization::denial_message;
use crate::connections::Caller;
use crate::core_moves::{MoveError, Mover};
use crate::mailbox;
use crate::placement::PlacementReason;
use crate::request::{Reply, Request};
use crate::shard::Shard;

/// Stands for the core that the partition is pinned to, or else the default one.
const CONFIGURED_CORE: i32 = -1;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<MovePartitionToCoreRequest>,
) -> Reply {
    let (header, body) = (request.header, request.body);
    let response =
        MovePartitionToCoreResponse { node_id: shard.context.config.node_id, ..Default::default() };
    if !shard.auth.permissions(caller, header.key).allow(Operation::Alter, Resource::CLUSTER) {
        let error = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        let (error_code, error_message) = (error.0, denial_message(error));
        return header.reply(&MovePartitionToCoreResponse { error_code, error_message, ..response });
    }
    let deadline_ns = host().now_ns() + u64::try_from(body.timeout_ms).unwrap_or(0) * 1_000_000;
    let shard = shard.clone();
    Reply::Later(Box::pin(async move {
        header.reply(&match move_partition(&shard, &body, deadline_ns).await {
            Ok(moved) => MovePartitionToCoreResponse { node_id: response.node_id, ..moved },
            Err(error) => {
                let (error_code, error_message) = (error.code().0, Some(error.to_string()));
                MovePartitionToCoreResponse { error_code, error_message, ..response }
            }
        })
    }))
}

async fn move_partition(
    shard: &Shard,
    request: &MovePartitionToCoreRequest,
    deadline_ns: u64,
) -> Result<MovePartitionToCoreResponse, MoveError> {
    let context = &shard.context;
    let id =
        context.partition_id(&request.topic, request.partition).map_err(|_| MoveError::UnknownPartition)?;
    let (core, reason) = match usize::try_from(request.core) {
        Ok(core) => (core, PlacementReason::Moved),
        Err(_) if request.core == CONFIGURED_CORE => context.placement.configured(id),
        Err(_) => return Err(MoveError::NoSuchCore { cores: context.cores }),
    };
    let moved = mailbox::local::<Mover>().move_partition(id, core, reason, deadline_ns).await?;
    let to_i32 = |core: usize| i32::try_from(core).expect("the number of cores fits into an i32");
    Ok(MovePartitionToCoreResponse {
        previous_core: to_i32(moved.previous_core),
        core: to_i32(core),
        pause_us: i64::try_from(moved.pause_ns / 1000).unwrap_or(i64::MAX),
        ..Default::default()
    })
}

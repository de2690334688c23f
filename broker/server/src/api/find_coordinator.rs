//! FindCoordinator (10), versions 0-6.
//!
//! Finds the broker that coordinates a group or transactional id. The internal topic is created on first use,
//! and the response waits for that. v1: key types. v4: several keys (KIP-699). v6: share coordinators, which
//! only brokers look up.

use std::collections::HashSet;
use std::rc::Rc;

use cluster::access::{Operation, Resource, ResourceType};
use cluster::groups::GroupCoordinator;
use cluster::share_state::{ShareKey, ShareStates};
use cluster::transactions::Transactions;
use protocol::error_code::ErrorCode;
use protocol::messages::find_coordinator_response::Coordinator;
use protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse};

use crate::auth::authorization::denial_message;
use crate::connections::Caller;
use crate::coordinator::Coordinated;
use crate::request::{Header, Reply, Request, check_group_count};
use crate::shard::Shard;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

const SEVERAL_KEYS_FROM: i16 = 4;
const SHARE_FROM: i16 = 6;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<FindCoordinatorRequest>) -> Reply {
    let (header, body) = (request.header, request.body);
    if let Some(rejection) = check_group_count(body.coordinator_keys.len()) {
        return rejection;
    }
    let keys = if header.version < SEVERAL_KEYS_FROM { vec![body.key] } else { body.coordinator_keys };
    let permissions = shard.auth.permissions(caller, header.key);
    let denied = |kind, error| {
        let denied =
            keys.iter().filter(|name| !permissions.allow(Operation::Describe, Resource { kind, name }));
        Denied { keys: denied.cloned().collect(), error }
    };
    let (error, error_message) = match body.key_type {
        GROUP => {
            let denied = denied(ResourceType::Group, ErrorCode::GROUP_AUTHORIZATION_FAILED);
            return find::<GroupCoordinator>(shard, caller, header, keys, denied);
        }
        TRANSACTION => {
            let error = ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;
            let denied = denied(ResourceType::TransactionalId, error);
            return find::<Transactions>(shard, caller, header, keys, denied);
        }
        SHARE if header.version < SHARE_FROM => {
            (ErrorCode::INVALID_REQUEST, Some("Share coordinators need version 6.".to_owned()))
        }
        SHARE if permissions.allow(Operation::ClusterAction, Resource::CLUSTER) => {
            let malformed = keys.iter().filter(|key| ShareKey::parse(key).is_none());
            let denied = Denied { keys: malformed.cloned().collect(), error: ErrorCode::INVALID_REQUEST };
            return find::<ShareStates>(shard, caller, header, keys, denied);
        }
        SHARE => {
            let error = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
            (error, denial_message(error))
        }
        _ => (ErrorCode::INVALID_REQUEST, Some("Unknown coordinator type.".to_owned())),
    };
    respond(&header, keys, |_| Coordinator { error_message: error_message.clone(), ..error_response(error) })
}

/// The keys that are malformed or that the caller is not authorized for, and the error that they get.
struct Denied {
    keys: HashSet<String>,
    error: ErrorCode,
}

impl Denied {
    fn or_else(&self, key: &str, find: impl FnOnce(&str) -> Coordinator) -> Coordinator {
        if self.keys.contains(key) { error_response(self.error) } else { find(key) }
    }
}

fn find<M: Coordinated>(
    shard: &Rc<Shard>,
    caller: &Caller,
    header: Header,
    keys: Vec<String>,
    denied: Denied,
) -> Reply {
    let topic_exists =
        shard.context.image.borrow().topics.by_name(&M::topic(&shard.context.config).name).is_some();
    if topic_exists || keys.iter().all(|key| denied.keys.contains(key)) {
        return respond(&header, keys, |key| denied.or_else(key, |key| coordinator::<M>(shard, caller, key)));
    }
    let creating = shard.coordinators.create_coordinator_topic::<M>();
    let (shard, caller) = (shard.clone(), caller.clone());
    Reply::Later(Box::pin(async move {
        creating.await;
        respond(&header, keys, |key| denied.or_else(key, |key| coordinator::<M>(&shard, &caller, key)))
    }))
}

/// The leader of the key's coordinator partition, with its endpoint on the caller's listener.
/// COORDINATOR_NOT_AVAILABLE if the partition is offline.
fn coordinator<M: Coordinated>(shard: &Shard, caller: &Caller, key: &str) -> Coordinator {
    let image = shard.context.image.borrow();
    let partition = shard
        .coordinators
        .coordinator_partition::<M>(key)
        .filter(|id| shard.partitions.log_dir(*id).is_some() && shard.context.successor(*id).is_none());
    let leader =
        shard.coordinators.coordinator_partition::<M>(key).and_then(|id| shard.context.remote_leader(id));
    let found = match (shard.context.core_nodes(&caller.listener), partition) {
        _ if leader.is_some() => {
            let broker = leader.and_then(|id| image.brokers.get(&id)).filter(|broker| !broker.is_fenced);
            broker.and_then(|broker| Some((broker.id, broker.endpoint(&caller.listener)?)))
        }
        (_, None) => None,
        (Some(cores), Some(id)) => {
            let core = shard.context.owner(id);
            cores.endpoint(&image, core).map(|endpoint| (cores.id(core), endpoint))
        }
        _ => {
            let broker = image.brokers.get(&shard.context.config.node_id).filter(|broker| !broker.is_fenced);
            let endpoint = broker.and_then(|broker| broker.endpoint(&caller.listener));
            endpoint.map(|endpoint| (shard.context.config.node_id, endpoint))
        }
    };
    match found {
        Some((node_id, endpoint)) => Coordinator {
            node_id,
            host: endpoint.host.clone(),
            port: i32::from(endpoint.port),
            ..Coordinator::default()
        },
        None => error_response(ErrorCode::COORDINATOR_NOT_AVAILABLE),
    }
}

fn error_response(error: ErrorCode) -> Coordinator {
    Coordinator { node_id: -1, port: -1, error_code: error.0, ..Coordinator::default() }
}

/// Replies with the result of `find` for each key.
fn respond(header: &Header, keys: Vec<String>, find: impl Fn(&str) -> Coordinator) -> Reply {
    if header.version < SEVERAL_KEYS_FROM {
        let found = find(&keys[0]);
        return header.reply(&FindCoordinatorResponse {
            error_code: found.error_code,
            // Kafka: before v4 the error message is always set, to "NONE" on success.
            error_message: match ErrorCode(found.error_code) {
                ErrorCode::NONE => Some("NONE".to_owned()),
                ErrorCode::COORDINATOR_NOT_AVAILABLE => Some("The coordinator is not available.".to_owned()),
                error => found.error_message.or_else(|| denial_message(error)),
            },
            node_id: found.node_id,
            host: found.host,
            port: found.port,
            ..FindCoordinatorResponse::default()
        });
    }
    let found = |key: String| Coordinator { key: key.clone(), ..find(&key) };
    let coordinators = keys.into_iter().map(found).collect();
    header.reply(&FindCoordinatorResponse { coordinators, ..FindCoordinatorResponse::default() })
}

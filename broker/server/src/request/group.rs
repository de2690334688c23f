//! Sends a client's request to its group coordinator.

use std::rc::Rc;
use std::time::Duration;

use cluster::access::{Operation, Resource};
use cluster::group_settings::ShareGroupConfig;
use cluster::groups::Client;
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use reactor::host;
use reactor::timeout::with_deadline;
use storage::disk::LocalFuture;

use super::{Request, random_ids};
use crate::auth::authorization::Permissions;
use crate::connections::Caller;
use crate::connections::meter::ConnectionMeter;
use crate::context::CoreContext;
use crate::coordinator::Coordinators;
use crate::coordinator::command::{Command, CommandResult, GroupCommand};
use crate::promise::Assured;

/// How long a request may wait for share coordinators. Clients give up after 30 s by default.
pub(crate) const SHARE_STATE_TIMEOUT: Duration = Duration::from_secs(25);

/// About what it takes to decide a member's request, or to write its response.
const MEMBER_COST_NS: u64 = 12_000;

/// Kafka: the message for a group whose description would reveal a topic.
pub(crate) const UNAUTHORIZED_TOPICS: &str =
    "The group has described topic(s) that the client is not authorized to describe.";

/// The client that sends a group request, and the request's API version.
#[derive(Clone)]
pub(crate) struct Requester {
    pub(crate) version: i16,
    client: Client,
    meter: Rc<ConnectionMeter>,
}

impl Requester {
    pub(crate) fn new<Body>(caller: &Caller, request: &Request<Body>) -> Self {
        let id = String::from_utf8_lossy(&request.client_id).into_owned();
        // Kafka: Java's `InetAddress` format, `hostname/address`, with the host name unresolved and so empty.
        let host = format!("/{}", caller.peer.ip());
        let client = Client { id, host, principal: caller.principal(), user_groups: caller.user_groups() };
        Self { version: request.header.version, client, meter: caller.meter.clone() }
    }

    pub(crate) fn command<R>(self, fresh_id: Uuid, request: R) -> GroupCommand<R> {
        GroupCommand { version: self.version, client: self.client, fresh_id, request }
    }

    /// Sends the request to the group's coordinator core. By the time this returns, the request is ordered
    /// among the other requests to that core.
    pub(crate) fn send<R>(
        self,
        coordinators: &Coordinators,
        group: &str,
        request: R,
    ) -> LocalFuture<'static, CommandResult<GroupCommand<R>>>
    where
        GroupCommand<R>: Command,
    {
        let meter = self.meter.clone();
        let pending = coordinators.submit(group, self.command(random_ids(1)[0], request));
        Box::pin(async move { pending.await.record_in(&meter.trace) })
    }

    /// Like [`Self::send`], for a request whose responses become ready for many members at once.
    pub(crate) fn send_paced<R>(
        self,
        coordinators: &Coordinators,
        group: &str,
        request: R,
    ) -> LocalFuture<'static, CommandResult<GroupCommand<R>>>
    where
        GroupCommand<R>: Command,
    {
        let meter = self.meter.clone();
        let pending = coordinators.submit(group, self.command(random_ids(1)[0], request));
        let pacer = coordinators.rebalance_pacer.clone();
        Box::pin(async move {
            let result = pending.await.record_in(&meter.trace);
            pacer.admit(MEMBER_COST_NS).await;
            result
        })
    }
}

/// Returns the wait of a request that many members send at once, unless it may be handled now.
pub(crate) fn pace_request(coordinators: &Coordinators, frame: &[u8]) -> Option<Assured<()>> {
    use ApiKey::{ConsumerGroupHeartbeat, Heartbeat, JoinGroup, LeaveGroup, SyncGroup};
    const PACED: [ApiKey; 5] = [JoinGroup, SyncGroup, Heartbeat, LeaveGroup, ConsumerGroupHeartbeat];
    let key = i16::from_be_bytes(*frame.first_chunk()?);
    PACED
        .iter()
        .find(|it| it.as_i16() == key)
        .and_then(|_| coordinators.rebalance_pacer.enter(MEMBER_COST_NS))
}

/// Checks that share groups are enabled, and that the caller may perform the operation on this one.
pub(crate) fn check_share_group(
    context: &CoreContext,
    permissions: Permissions<'_>,
    operation: Operation,
    group: &str,
) -> Result<(), ErrorCode> {
    if !ShareGroupConfig::is_enabled(&context.image.borrow()) {
        return Err(ErrorCode::UNSUPPORTED_VERSION);
    }
    match permissions.allow(operation, Resource::group(group)) {
        true => Ok(()),
        false => Err(ErrorCode::GROUP_AUTHORIZATION_FAILED),
    }
}

/// What an operation on a group's share state counts towards a request's limits. Every operation hashes and
/// copies the group id.
pub(crate) fn share_operation_weight(group: &str) -> usize {
    const GROUP_ID_BYTES_PER_OPERATION: usize = 512;
    1 + group.len() / GROUP_ID_BYTES_PER_OPERATION
}

/// Kafka: at most as long as a UUID in its longest spelling.
pub(crate) fn is_valid_share_member_id(id: &str) -> bool {
    (1..=36).contains(&id.encode_utf16().count())
}

/// Limits the wait for a reply that depends on share coordinators, from now. The request may still take
/// effect afterwards.
pub(crate) fn with_share_state_timeout<T: 'static>(
    pending: LocalFuture<'static, Result<T, ErrorCode>>,
) -> LocalFuture<'static, Result<T, ErrorCode>> {
    let limited = with_deadline(host().now_ns() + SHARE_STATE_TIMEOUT.as_nanos() as u64, pending);
    Box::pin(async move { limited.await.unwrap_or(Err(ErrorCode::COORDINATOR_NOT_AVAILABLE)) })
}

/// The message for an error that has no more specific one.
pub(crate) fn error_text(error: ErrorCode) -> &'static str {
    match error {
        ErrorCode::NON_EMPTY_GROUP => "The group is not empty.",
        ErrorCode::GROUP_ID_NOT_FOUND => "The group id does not exist.",
        ErrorCode::GROUP_AUTHORIZATION_FAILED => "Group authorization failed.",
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => "Topic authorization failed.",
        ErrorCode::UNSUPPORTED_VERSION => "The version of API is not supported.",
        other => other.name(),
    }
}

//! Sends a client's request to its group coordinator.

use cluster::groups::Client;
use protocol::ids::Uuid;
use storage::disk::LocalFuture;

use super::{Request, random_ids};
use crate::connections::Caller;
use crate::coordinator::Coordinators;
use crate::coordinator::command::{Command, CommandResult, GroupCommand};

/// The client that sends a group request, and the request's API version.
#[derive(Clone)]
pub(crate) struct Requester {
    pub(crate) version: i16,
    client: Client,
}

impl Requester {
    pub(crate) fn new<Body>(caller: &Caller, request: &Request<Body>) -> Self {
        let id = String::from_utf8_lossy(&request.client_id).into_owned();
        // Kafka: Java's `InetAddress` format, `hostname/address`, with the host name unresolved and so empty.
        let host = format!("/{}", caller.peer.ip());
        Self { version: request.header.version, client: Client { id, host, principal: caller.principal() } }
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
        Box::pin(coordinators.submit(group, self.command(random_ids(1)[0], request)))
    }
}

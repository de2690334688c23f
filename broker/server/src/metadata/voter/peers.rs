//! The connections to other controllers, one per [`Channel`].

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use client::peer::{Credentials, Peer, PeerError};
use cluster::quorum::{Channel, Request, Response, SendError};
use protocol::node::Address;
use reactor::host;
use reactor::log_limit::FailureStreak;

use crate::metadata::Node;

pub(super) struct Peers {
    client_id: String,
    credentials: Credentials,
    snapshot_bytes_max: i32,
    /// The channels without a request in flight.
    idle: RefCell<BTreeMap<Channel, Link>>,
}

struct Link {
    peer: Peer,
    failures: FailureStreak,
}

/// Addresses come and go with the voters, so the table is emptied when it reaches this size.
const IDLE_MAX: usize = 64;

impl Peers {
    pub(super) fn new(node: &Node, credentials: Credentials) -> Self {
        Self {
            client_id: format!("raft-client-{}", node.settings.node_id),
            credentials,
            snapshot_bytes_max: node.quorum.fetch_snapshot_max_bytes,
            idle: RefCell::default(),
        }
    }

    pub(super) async fn send(
        &self,
        channel: &Channel,
        mut request: Request,
        timeout: Duration,
    ) -> Result<Response, SendError> {
        if let Request::FetchSnapshot(it) = &mut request {
            it.max_bytes = self.snapshot_bytes_max;
        }
        let idle = self.idle.borrow_mut().remove(channel);
        let mut link = idle.unwrap_or_else(|| {
            let address = Address { host: channel.address.host.clone(), port: channel.address.port };
            let peer = Peer::new(address, &*self.client_id, &self.credentials);
            Link { peer, failures: FailureStreak::default() }
        });
        let result = link.send(&request, timeout).await;
        let mut idle = self.idle.borrow_mut();
        if idle.len() >= IDLE_MAX {
            idle.clear();
        }
        idle.insert(channel.clone(), link);
        result.map_err(|error| match error {
            PeerError::Refused { .. } => SendError::Refused,
            PeerError::UnsupportedApi { .. } | PeerError::UnsupportedVersion { .. } => SendError::Unsupported,
            _ => SendError::Failed,
        })
    }
}

impl Link {
    async fn send(&mut self, request: &Request, timeout: Duration) -> Result<Response, PeerError> {
        let (was_connected, started_ns) = (self.peer.is_connected(), host().now_ns());
        let mut result = exchange(&mut self.peer, request, timeout).await;
        // Only a new connection shows whether the node has died, or has restarted or closed an idle
        // connection. Every KRaft request may be repeated.
        if was_connected && matches!(result, Err(PeerError::Unreachable { .. })) {
            let remaining = timeout.saturating_sub(Duration::from_nanos(host().now_ns() - started_ns));
            result = exchange(&mut self.peer, request, remaining).await;
        }
        match &result {
            Ok(_) => {
                if let Some(lasted) = self.failures.succeeded(host().now_ns()) {
                    tracing::info!(address = %self.peer.address(), ?lasted, "another controller responds again");
                }
            }
            Err(PeerError::UnsupportedVersion { .. }) => {}
            Err(error) => match self.failures.failed(host().now_ns()) {
                Some(failing_for) => {
                    tracing::warn!(%error, ?failing_for, "failed to reach another controller; retrying");
                }
                None => tracing::debug!(%error, "failed to reach another controller"),
            },
        }
        result
    }
}

async fn exchange(peer: &mut Peer, request: &Request, timeout: Duration) -> Result<Response, PeerError> {
    match request {
        Request::Vote(it) => peer.send(it, timeout).await.map(Response::Vote),
        Request::BeginQuorumEpoch(it) => peer.send(it, timeout).await.map(Response::BeginQuorumEpoch),
        Request::EndQuorumEpoch(it) => peer.send(it, timeout).await.map(Response::EndQuorumEpoch),
        Request::Fetch(it) => peer.send(it, timeout).await.map(Response::Fetch),
        Request::FetchSnapshot(it) => peer.send(it, timeout).await.map(Response::FetchSnapshot),
        Request::DescribeQuorum(it) => peer.send(it, timeout).await.map(Response::DescribeQuorum),
        Request::AddRaftVoter(it) => peer.send(it, timeout).await.map(Response::AddRaftVoter),
        Request::RemoveRaftVoter(it) => peer.send(it, timeout).await.map(Response::RemoveRaftVoter),
        Request::UpdateRaftVoter(it) => peer.send(it, timeout).await.map(Response::UpdateRaftVoter),
        Request::ApiVersions(it) => peer.send(it, timeout).await.map(Response::ApiVersions),
    }
}

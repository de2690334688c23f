//! A member of a classic group.

use bytes::Bytes;
use protocol::messages::group_metadata_value::MemberMetadata;
use protocol::messages::join_group_request::JoinGroupRequestProtocol;

use crate::groups::Client;
use crate::groups::name::Name;
use crate::groups::timers::Alarm;
use crate::machine::Ticket;

#[derive(Debug)]
pub(in crate::groups) struct Member {
    pub(in crate::groups) id: Name,
    /// A static member's `group.instance.id`, which outlives its member ids.
    pub(in crate::groups) instance: Option<Box<str>>,
    pub(in crate::groups) client: Client,
    pub(in crate::groups) rebalance_timeout_ms: i32,
    pub(in crate::groups) session_timeout_ms: i32,
    pub(in crate::groups) protocols: Protocols,
    pub(in crate::groups) assignment: Bytes,
    pub(super) session: Alarm,
    /// The parked JoinGroup, waiting for the other members.
    pub(super) joining: Option<Parked>,
    /// The parked SyncGroup, waiting for the leader.
    pub(super) syncing: Option<Ticket>,
    /// The member joined this generation and has not sent SyncGroup yet.
    pub(super) owes_sync: bool,
    /// The member has not received its id yet, so it cannot send heartbeats.
    pub(super) is_new: bool,
}

/// A JoinGroup that is waiting for its response.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Parked {
    pub(super) ticket: Ticket,
    pub(super) version: i16,
}

/// The protocols that a member supports, with their metadata, in order of preference.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::groups) struct Protocols(Box<[(Box<str>, Bytes)]>);

impl Protocols {
    /// If a protocol is repeated, the first entry wins.
    pub(super) fn new(requested: &[JoinGroupRequestProtocol]) -> Self {
        let mut protocols: Vec<(Box<str>, Bytes)> = Vec::with_capacity(requested.len());
        for protocol in requested {
            if !protocols.iter().any(|(name, _)| **name == *protocol.name) {
                protocols.push((protocol.name.as_str().into(), protocol.metadata.clone()));
            }
        }
        Self(protocols.into())
    }

    pub(in crate::groups) fn iter(&self) -> impl Iterator<Item = &(Box<str>, Bytes)> {
        self.0.iter()
    }

    pub(in crate::groups) fn contains(&self, name: &str) -> bool {
        self.0.iter().any(|(known, _)| &**known == name)
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.iter().map(|(name, metadata)| name.len() + metadata.len()).sum()
    }

    /// The metadata for a protocol, empty if the member does not support it.
    pub(in crate::groups) fn metadata(&self, name: &str) -> Bytes {
        self.0.iter().find(|(known, _)| &**known == name).map_or(Bytes::new(), |(_, it)| it.clone())
    }
}

impl Member {
    /// Restores a member from the log, which keeps only the group's selected protocol.
    pub(super) fn restored(it: &MemberMetadata, protocol: &str) -> Self {
        // Kafka: version 0 of the record had no rebalance timeout.
        let rebalance_timeout_ms = match it.rebalance_timeout {
            -1 => it.session_timeout,
            timeout_ms => timeout_ms,
        };
        let protocols = Protocols([(protocol.into(), it.subscription.clone())].into());
        Self {
            instance: it.group_instance_id.as_deref().map(Into::into),
            client: Client { id: it.client_id.clone(), host: it.client_host.clone(), ..Client::default() },
            rebalance_timeout_ms,
            session_timeout_ms: it.session_timeout,
            assignment: it.assignment.clone(),
            ..Self::new(it.member_id.as_str().into(), protocols)
        }
    }

    pub(super) fn new(id: Name, protocols: Protocols) -> Self {
        Self {
            id,
            instance: None,
            client: Client::default(),
            rebalance_timeout_ms: 0,
            session_timeout_ms: 0,
            protocols,
            assignment: Bytes::new(),
            session: Alarm::default(),
            joining: None,
            syncing: None,
            owes_sync: false,
            is_new: false,
        }
    }
}

//! What ShareFetch and ShareAcknowledge have in common: authorization, the session and acknowledgements.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::group_settings::ShareGroupConfig;
use cluster::share_partition::{Acknowledgements, SessionId};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::leader_hint::CurrentLeader;
use protocol::topic_key::TopicKey;

use super::group::{check_share_group, is_valid_share_member_id};
use super::records::is_leadership_error;
use super::{Header, Reply};
use crate::connections::Caller;
use crate::mailbox::timed::timed;
use crate::placement::PartitionId;
use crate::promise::spawn_task;
use crate::shard::Shard;
use crate::share::sessions::SessionKey;

/// Each partition of a request with its acknowledgements, or with the reason why they are malformed.
pub(crate) type PartitionAcknowledgements = Vec<(PartitionId, Result<Acknowledgements, ErrorCode>)>;

/// A request of a caller that may read as its group.
pub(crate) struct SessionRequest {
    pub(crate) shard: Rc<Shard>,
    pub(crate) caller: Caller,
    pub(crate) header: Header,
    pub(crate) key: SessionKey,
    /// The metadata version at which the group was authorized.
    authorized_version: Cell<u64>,
    /// Whether the caller may read the topic that was checked last. A topic's partitions are adjacent.
    last_topic: Cell<Option<(Uuid, bool)>>,
}

impl SessionRequest {
    pub(crate) fn admit(
        shard: &Rc<Shard>,
        caller: &Caller,
        header: &Header,
        group: Option<&str>,
        member: Option<&str>,
    ) -> Result<Self, ErrorCode> {
        let (context, group, member) =
            (&shard.context, group.unwrap_or_default(), member.unwrap_or_default());
        check_share_group(context, shard.auth.permissions(caller, header.key), Operation::Read, group)?;
        if group.is_empty() || !is_valid_share_member_id(member) {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        let core_node = context.core_nodes(&caller.listener).map(|_| context.core);
        Ok(Self {
            shard: shard.clone(),
            caller: caller.clone(),
            header: header.clone(),
            key: SessionKey { member: member.into(), group: group.into(), core_node },
            authorized_version: Cell::new(shard.fetch.metadata_version()),
            last_topic: Cell::new(None),
        })
    }

    /// Runs `work` after the connection's earlier requests. It gets its own task, because it changes state on
    /// several cores, and so must not be cancelled or stalled with its connection.
    pub(crate) fn serve(self, work: impl AsyncFnOnce(&Self) -> Reply + 'static) -> Reply {
        let serving = async move {
            let (mailbox, working) = (&self.shard.context.mailbox, work(&self));
            let spend = |time_ns| self.caller.quota_state.add_cpu_time(time_ns + mailbox.take_spent_ns());
            if mailbox.is_timed() { timed(working, spend).await } else { working.await }
        };
        Reply::Later(Box::pin(async move { spawn_task(serving).await }))
    }

    /// Checks that the caller may read a partition now, and that it exists.
    pub(crate) fn check_partition(&self, id: PartitionId) -> Result<(), ErrorCode> {
        let permissions = self.shard.auth.permissions(&self.caller, self.header.key);
        let (topic, version) = (TopicKey::Id(id.topic), self.shard.fetch.metadata_version());
        if self.authorized_version.get() != version {
            if !permissions.allow(Operation::Read, Resource::group(&self.key.group)) {
                return Err(ErrorCode::GROUP_AUTHORIZATION_FAILED);
            }
            self.authorized_version.set(version);
            self.last_topic.set(None);
        }
        let may_read = match self.last_topic.get() {
            Some((checked, may_read)) if checked == id.topic => may_read,
            _ => permissions.allow_topic(Operation::Read, topic),
        };
        self.last_topic.set(Some((id.topic, may_read)));
        if !may_read {
            return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        }
        self.shard.context.find_partition(topic, id.index).map(drop)
    }

    /// Applies acknowledgements, and returns the result of each partition once they are stored.
    pub(crate) async fn acknowledge(
        &self,
        session: SessionId,
        partitions: PartitionAcknowledgements,
    ) -> BTreeMap<PartitionId, ErrorCode> {
        let mut unique = BTreeMap::new();
        for (id, parsed) in partitions {
            // One result could not confirm two entries.
            unique.entry(id).and_modify(|twice| *twice = Err(ErrorCode::INVALID_REQUEST)).or_insert(parsed);
        }
        let (mut results, mut valid) = (BTreeMap::new(), Vec::new());
        for (id, parsed) in unique {
            match self.check_partition(id).and(parsed) {
                Ok(acknowledgements) if !acknowledgements.is_empty() => valid.push((id, acknowledgements)),
                checked => _ = results.insert(id, checked.err().unwrap_or(ErrorCode::NONE)),
            }
        }
        let ids = Vec::from_iter(valid.iter().map(|(id, _)| *id));
        let stored = self.shard.share.deliveries.acknowledge(&self.key.group, session, valid).await;
        results.extend(ids.into_iter().zip(stored));
        results
    }

    pub(crate) fn lock_duration_ms(&self) -> i32 {
        let context = &self.shard.context;
        ShareGroupConfig::of(&context.config.group_defaults, &context.image.borrow(), &self.key.group)
            .record_lock_duration_ms
    }

    /// The leader to report with an error. A client that sees the cores as nodes has to send Metadata.
    pub(crate) fn leader_hint(&self, id: PartitionId, error: ErrorCode) -> Option<CurrentLeader> {
        is_leadership_error(error).then(|| {
            let known = self.shard.context.current_leader(TopicKey::Id(id.topic), id.index);
            known
                .filter(|_| self.key.core_node.is_none())
                .unwrap_or(CurrentLeader { leader_id: -1, leader_epoch: -1 })
        })
    }
}

pub(crate) fn error_message(error: ErrorCode) -> Option<&'static str> {
    Some(match error {
        ErrorCode::NONE => return None,
        ErrorCode::UNSUPPORTED_VERSION => "Share groups are disabled. Upgrade the feature share.version.",
        ErrorCode::INVALID_REQUEST => "An id, a limit or an acknowledgement in the request is invalid.",
        ErrorCode::INVALID_RECORD_STATE => {
            "The member does not hold all of these records, or may not renew them. Their locks may have expired."
        }
        ErrorCode::COORDINATOR_NOT_AVAILABLE => {
            "The acknowledgements are not stored yet. The records may be delivered again."
        }
        ErrorCode::UNKNOWN_SERVER_ERROR => {
            "The group has no state for this partition until it is assigned to a member."
        }
        ErrorCode::SHARE_SESSION_LIMIT_REACHED => "The broker has reached group.share.max.share.sessions.",
        other => other.name(),
    })
}

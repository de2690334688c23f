//! A group of any type, and the operations that all types support.

use protocol::error_code::ErrorCode;
use protocol::messages::OffsetCommitRequest;

use super::classic::ClassicGroup;
use super::consumer::ConsumerGroup;
use super::consumer_protocol::PROTOCOL_TYPE;
use super::context::DecisionContext;
use super::name::Name;
use super::offsets::{OffsetView, Offsets, Retention, commit};
use super::record::CoordinatorRecord;
use super::share::ShareGroup;
use super::streams::StreamsGroup;

/// A group and its committed offsets. The offsets survive a change of protocol.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) offsets: Offsets,
    pub(super) kind: Kind,
}

#[derive(Debug)]
pub(super) enum Kind {
    /// Also used for a group without members that only commits offsets.
    Classic(Box<ClassicGroup>),
    Consumer(Box<ConsumerGroup>),
    /// Has no committed offsets; its progress is stored by the share coordinators.
    Share(Box<ShareGroup>),
    Streams(Box<StreamsGroup>),
}

impl Group {
    pub(super) fn new(id: &Name) -> Self {
        Self { offsets: Offsets::default(), kind: Kind::Classic(Box::new(ClassicGroup::new(id))) }
    }

    pub(super) fn classic(&self) -> Option<&ClassicGroup> {
        match &self.kind {
            Kind::Classic(group) => Some(group),
            _ => None,
        }
    }

    /// The state's name in ListGroups.
    pub(super) fn state_name(&self) -> &'static str {
        match &self.kind {
            Kind::Classic(group) => group.state().name(),
            Kind::Consumer(group) => group.state_name(),
            Kind::Share(group) => group.state_name(),
            Kind::Streams(group) => group.state_name(),
        }
    }

    pub(super) fn type_name(&self) -> &'static str {
        match &self.kind {
            Kind::Classic(_) => "classic",
            Kind::Consumer(_) => "consumer",
            Kind::Share(_) => "share",
            Kind::Streams(_) => "streams",
        }
    }

    pub(super) fn protocol_type(&self) -> &str {
        match &self.kind {
            Kind::Classic(group) => group.protocol_type().unwrap_or_default(),
            Kind::Consumer(_) => PROTOCOL_TYPE,
            Kind::Share(_) | Kind::Streams(_) => self.type_name(),
        }
    }

    pub(super) fn member_count(&self) -> usize {
        match &self.kind {
            Kind::Classic(group) => group.members().len(),
            Kind::Consumer(group) => group.member_count(),
            Kind::Share(group) => group.member_count(),
            Kind::Streams(group) => group.member_count(),
        }
    }

    /// Whether the group has no members, and so may be deleted.
    pub(super) fn is_empty(&self) -> bool {
        match &self.kind {
            Kind::Classic(group) => group.is_empty(),
            Kind::Consumer(group) => group.is_empty(),
            Kind::Share(group) => group.is_empty(),
            Kind::Streams(group) => group.is_empty(),
        }
    }

    /// Whether the group has no members and no pending members.
    pub(super) fn is_abandoned(&self) -> bool {
        match &self.kind {
            Kind::Classic(group) => group.is_empty() && !group.has_pending_members(),
            _ => self.is_empty(),
        }
    }

    /// Validates an offset commit. In a classic group, a commit also renews the member's session.
    pub(super) fn validate_commit(
        &mut self,
        request: &OffsetCommitRequest,
        version: i16,
        ctx: &mut DecisionContext<'_>,
    ) -> Result<(), ErrorCode> {
        let will_be_kept = |metadata: Option<&str>| commit::is_metadata_within_limit(metadata, ctx.settings);
        match &mut self.kind {
            Kind::Classic(group) => group.validate_commit(request, ctx),
            Kind::Consumer(group) => group.validate_commit(request, version, &ctx.image.topics, will_be_kept),
            Kind::Share(_) => Err(ErrorCode::GROUP_ID_NOT_FOUND),
            Kind::Streams(group) => group.validate_commit(request, version, will_be_kept),
        }
    }

    /// Validates an offset fetch.
    pub(super) fn validate_fetch(&self, member: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        match &self.kind {
            Kind::Classic(_) | Kind::Share(_) => Ok(()),
            Kind::Consumer(group) => group.validate_fetch(member, epoch),
            Kind::Streams(group) => group.validate_fetch(member, epoch),
        }
    }

    /// Whether OffsetDelete is allowed in the group's current state.
    pub(super) fn validate_offset_delete(&self) -> Result<(), ErrorCode> {
        match &self.kind {
            Kind::Classic(group) if group.is_empty() || group.uses_consumer_protocol() => Ok(()),
            Kind::Classic(_) => Err(ErrorCode::NON_EMPTY_GROUP),
            Kind::Consumer(_) | Kind::Streams(_) => Ok(()),
            Kind::Share(_) => Err(ErrorCode::GROUP_ID_NOT_FOUND),
        }
    }

    pub(super) fn is_subscribed_to(&self, topic: &str) -> bool {
        match &self.kind {
            Kind::Classic(group) => group.is_subscribed_to(topic),
            Kind::Consumer(group) => group.is_subscribed_to(topic),
            Kind::Share(_) => false,
            Kind::Streams(group) => group.is_subscribed_to(topic),
        }
    }

    pub(super) fn retention(&self) -> Retention {
        match &self.kind {
            Kind::Classic(group) => group.retention(),
            Kind::Consumer(_) | Kind::Streams(_) => Retention::SinceCommit,
            // Kafka: share groups do not expire.
            Kind::Share(_) => Retention::Never,
        }
    }

    /// Appends the tombstones that delete the group. Its offsets have their own tombstones.
    pub(super) fn push_tombstones(&self, records: &mut Vec<CoordinatorRecord>) {
        match &self.kind {
            Kind::Classic(group) => records.push(group.tombstone().into()),
            Kind::Consumer(group) => group.push_tombstones(records),
            Kind::Share(group) => group.push_tombstones(records),
            Kind::Streams(group) => group.push_tombstones(records),
        }
    }
}

impl Retention {
    pub(super) fn is_expired(self, offset: OffsetView<'_>, retention_ms: i64, now: i64) -> bool {
        let since = match self {
            Self::Never => return false,
            Self::SinceCommit => offset.commit_timestamp(),
            Self::Since(timestamp) => timestamp,
        };
        match offset.expire_timestamp() {
            Some(at) => now >= at,
            None => now.saturating_sub(since) >= retention_ms,
        }
    }
}

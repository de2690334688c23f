//! Validation of offset commits and fetches for a streams group.

use protocol::error_code::ErrorCode;
use protocol::messages::OffsetCommitRequest;

use super::StreamsGroup;
use super::member::Member;
use super::tasks::Task;
use crate::groups::member_epoch;

impl StreamsGroup {
    /// `will_be_kept` returns whether a partition's metadata is short enough. Partitions that fail it are not
    /// validated here.
    pub(in crate::groups) fn validate_commit(
        &self,
        request: &OffsetCommitRequest,
        version: i16,
        will_be_kept: impl Fn(Option<&str>) -> bool,
    ) -> Result<(), ErrorCode> {
        let epoch = request.generation_id_or_member_epoch;
        if epoch < 0 && self.members.is_empty() {
            return Ok(());
        }
        let member = self.members.get(&*request.member_id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        if version < member_epoch::IN_COMMITS_SINCE {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        // A commit races with heartbeats, so an older epoch is valid for tasks that the member had then.
        let had_all = || {
            request.topics.iter().all(|topic| {
                let kept =
                    topic.partitions.iter().filter(|it| will_be_kept(it.committed_metadata.as_deref()));
                let mut since = kept.map(|it| self.active_since(member, &topic.name, it.partition_index));
                since.all(|since| since.is_some_and(|since| since <= epoch))
            })
        };
        let is_valid = epoch == member.epoch || (epoch < member.epoch && had_all());
        if is_valid { Ok(()) } else { Err(ErrorCode::STALE_MEMBER_EPOCH) }
    }

    fn active_since(&self, member: &Member, topic: &str, partition: i32) -> Option<i32> {
        let subtopology = self.topology.as_ref()?.reader_of(topic)?.clone();
        member.active_since.get(&Task { subtopology, partition }).copied()
    }

    /// A fetch without a member id is always allowed.
    pub(in crate::groups) fn validate_fetch(
        &self,
        member: Option<&str>,
        epoch: i32,
    ) -> Result<(), ErrorCode> {
        if member.is_none() && epoch < 0 {
            return Ok(());
        }
        let member = member.and_then(|id| self.members.get(id)).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        if epoch == member.epoch { Ok(()) } else { Err(ErrorCode::STALE_MEMBER_EPOCH) }
    }
}

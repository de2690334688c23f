//! Deprecated aliases for public items that were renamed. Nothing in this workspace uses them.
//!
//! The items of each module here are re-exported by the module of that name. Enums and tuple structs are
//! aliased by `pub use`, because variant imports and constructors do not work through a type alias; the
//! compiler does not warn about those.
#![allow(deprecated, unused_qualifications, clippy::use_self, reason = "forwarding code with full paths")]

pub(crate) mod root {
    #[deprecated(note = "use `storage::partition_dir`")]
    pub mod folder {
        pub use crate::partition_dir::*;
    }
}

pub(crate) mod catalogue {
    #[deprecated(note = "use `MergedCatalogue`")]
    pub type Known = crate::catalogue::MergedCatalogue;
}

pub(crate) mod checkpoint {
    #[deprecated(note = "use `read_small_file`")]
    pub async fn read_whole(
        disk: &dyn crate::disk::Disk,
        path: &str,
        bytes_max: usize,
    ) -> Result<Option<bytes::Bytes>, crate::Error> {
        crate::checkpoint::read_small_file(disk, path, bytes_max).await
    }
}

pub(crate) mod commit_log {
    #[deprecated(note = "use `LeftoverCommitLog`")]
    pub type Left = crate::commit_log::LeftoverCommitLog;

    #[deprecated(note = "use `WriteStats`")]
    pub type Written = crate::commit_log::WriteStats;
}

pub(crate) mod compaction {
    #[deprecated(note = "use `CompactionSummary`")]
    pub type Facts = crate::compaction::CompactionSummary;

    #[deprecated(note = "use `CompactionHooks`")]
    pub type Means = crate::compaction::CompactionHooks;

    #[deprecated(note = "use `CompactionStats`")]
    pub type Compacted = crate::compaction::CompactionStats;
}

pub(crate) mod copy {
    #[deprecated(note = "use `CopyThrottle`")]
    pub type Pause = crate::copy::CopyThrottle;

    #[deprecated(note = "use `StableSegment`")]
    pub type Lasting = crate::copy::StableSegment;

    #[deprecated(note = "use `LogCopier`")]
    pub type Copy = crate::copy::LogCopier;
}

pub(crate) mod data_dir {
    #[deprecated(note = "use `PartitionDirName`")]
    pub type Folder = crate::data_dir::PartitionDirName;

    #[deprecated(note = "use `PartitionDirState`")]
    pub use crate::data_dir::PartitionDirState as FolderState;

    #[deprecated(note = "use `partition_dir_name`")]
    pub fn folder_name(topic: &str, partition: i32) -> String {
        crate::data_dir::partition_dir_name(topic, partition)
    }

    #[deprecated(note = "use `suffixed_dir_name`")]
    pub fn folder_name_aside(
        topic: &str,
        partition: i32,
        state: crate::data_dir::PartitionDirState,
        id: protocol::ids::Uuid,
    ) -> String {
        crate::data_dir::suffixed_dir_name(topic, partition, state, id)
    }

    #[deprecated(note = "use `parse_partition_dir_name`")]
    pub fn parse_folder_name(name: &str) -> Option<crate::data_dir::PartitionDirName> {
        crate::data_dir::parse_partition_dir_name(name)
    }
}

pub(crate) mod format {
    #[deprecated(note = "use `TEMP_SUFFIX`")]
    pub const ASIDE: &str = crate::format::TEMP_SUFFIX;

    #[deprecated(note = "use `FileState`")]
    pub use crate::format::FileState as Fate;

    #[deprecated(note = "use `Corruption`")]
    pub type Damage = crate::format::Corruption;
}

pub(crate) mod log {
    #[deprecated(note = "use `DiscardedRange`")]
    pub type GivenUp = crate::log::DiscardedRange;

    #[deprecated(note = "use `DiscardReason`")]
    pub use crate::log::DiscardReason as Why;

    #[deprecated(note = "use `TimestampAndOffset`")]
    pub type Timestamped = crate::log::TimestampAndOffset;

    #[deprecated(note = "use `LogIdentity`")]
    pub type LogDir = crate::log::LogIdentity;
}

pub(crate) mod producers {
    #[deprecated(note = "use `CompletedTransaction`")]
    pub type Completed = crate::producers::CompletedTransaction;
}

pub(crate) mod recovery {
    #[deprecated(note = "use `TruncatedRange`")]
    pub type Cut = crate::recovery::TruncatedRange;

    #[deprecated(note = "use `TruncationReason`")]
    pub use crate::recovery::TruncationReason as Reason;

    #[deprecated(note = "use `TailVerdict`")]
    pub use crate::recovery::TailVerdict as Verdict;

    #[deprecated(note = "use `classify_tail`")]
    pub async fn judge(
        file: &std::rc::Rc<dyn crate::disk::File>,
        end: crate::recovery::BatchBoundary,
        len: u32,
        found: &str,
        config: &crate::log::LogConfig,
    ) -> std::io::Result<crate::recovery::TailVerdict> {
        crate::recovery::classify_tail(file, end, len, found, config).await
    }

    #[deprecated(note = "use `BatchBoundary`")]
    pub type Place = crate::recovery::BatchBoundary;
}

pub(crate) mod retention {
    #[deprecated(note = "use `DeletableSegments`")]
    pub type Due = crate::retention::DeletableSegments;

    #[deprecated(note = "use `deletable_segments`")]
    pub fn due(
        segments: &[crate::log::SegmentInfo],
        start_offset: i64,
        durable_offset: i64,
        limits: &crate::retention::Limits,
        now_ms: i64,
    ) -> crate::retention::DeletableSegments {
        crate::retention::deletable_segments(segments, start_offset, durable_offset, limits, now_ms)
    }
}

impl crate::buffer::Buffer {
    #[deprecated(note = "use `spare_capacity`")]
    pub fn room(&self) -> usize {
        Self::spare_capacity(self)
    }

    #[deprecated(note = "use `as_mut_capacity`")]
    pub fn whole(&mut self) -> &mut [u8] {
        Self::as_mut_capacity(self)
    }
}

impl crate::cache::TailCache {
    #[deprecated(note = "use `clear`")]
    pub fn keep_nothing(&self) {
        Self::clear(self);
    }
}

impl crate::catalogue::Entry {
    #[deprecated(note = "use `compaction_summary`")]
    pub fn compaction_facts(&self) -> crate::compaction::CompactionSummary {
        Self::compaction_summary(self)
    }
}

impl crate::commit_log::CommitLog {
    #[deprecated(note = "use `needs_maintenance`")]
    pub fn wants_upkeep(&self) -> bool {
        Self::needs_maintenance(self)
    }

    #[deprecated(note = "use `maintain`")]
    pub fn upkeep(self: &std::rc::Rc<Self>) -> crate::disk::LocalFuture<'static, Result<(), crate::Error>> {
        Self::maintain(self)
    }
}

impl crate::compaction::Cleanable {
    #[deprecated(note = "use `has_work`")]
    pub fn is_any(&self) -> bool {
        Self::has_work(self)
    }
}

impl crate::Error {
    #[deprecated(note = "use `is_transient`")]
    pub fn passes(&self) -> bool {
        Self::is_transient(self)
    }
}

impl crate::log::Removal {
    #[deprecated(note = "use `directory`")]
    pub fn folder(&self) -> &str {
        Self::directory(self)
    }
}

impl crate::leader_epochs::LeaderEpochs {
    #[deprecated(note = "use `extend_from`")]
    pub fn go_on_as(&mut self, other: &Self, from: i64, before: i64) {
        Self::extend_from(self, other, from, before);
    }
}

impl crate::log::LogIdentity {
    #[deprecated(note = "use `directory`")]
    pub fn folder(&self) -> String {
        Self::directory(self)
    }
}

impl crate::log::Log {
    #[deprecated(note = "use `revoke_discarded`")]
    pub async fn disown_left(&self) -> Result<(), crate::Error> {
        Self::revoke_discarded(self).await
    }

    #[deprecated(note = "use `compaction_summary`")]
    pub fn compaction_facts(&self) -> crate::compaction::CompactionSummary {
        Self::compaction_summary(self)
    }

    #[deprecated(note = "use `retry_maintenance`")]
    pub fn retry_upkeep(&self) {
        Self::retry_maintenance(self);
    }

    #[deprecated(note = "use `take_maintenance_errors`")]
    pub fn take_late(&self) -> Vec<crate::Error> {
        Self::take_maintenance_errors(self)
    }

    #[deprecated(note = "use `needs_maintenance`")]
    pub fn wants_upkeep(&self) -> bool {
        Self::needs_maintenance(self)
    }

    #[deprecated(note = "use `maintain`")]
    pub fn upkeep(self: &std::rc::Rc<Self>) -> crate::disk::LocalFuture<'static, ()> {
        Self::maintain(self)
    }

    #[deprecated(note = "use `stable_segments`")]
    pub fn lasting(&self) -> Vec<crate::copy::StableSegment> {
        Self::stable_segments(self)
    }

    #[deprecated(note = "use `set_disk_full_flag`")]
    pub fn watch_room(&self, is_full: std::rc::Rc<std::cell::Cell<bool>>) {
        Self::set_disk_full_flag(self, is_full);
    }

    #[deprecated(note = "use `take_truncations`")]
    pub fn take_cuts(&self) -> Vec<crate::recovery::TruncatedRange> {
        Self::take_truncations(self)
    }
}

impl crate::producers::Producers {
    #[deprecated(note = "use `record_write`")]
    pub fn heard(&mut self, producer_id: i64, now_ms: i64) {
        Self::record_write(self, producer_id, now_ms);
    }

    #[deprecated(note = "use `reset_idle_times`")]
    pub fn heard_all(&mut self, now_ms: i64) {
        Self::reset_idle_times(self, now_ms);
    }

    #[deprecated(note = "use `inherit_from`")]
    pub fn remember(&mut self, later: &Self) {
        Self::inherit_from(self, later);
    }

    #[deprecated(note = "use `roll_back`")]
    pub fn take_back(&mut self, producer_id: i64, before: Option<crate::producers::Producer>) {
        Self::roll_back(self, producer_id, before);
    }
}

//! Applies records to the groups. A record with a value creates its group or sets the group's type. A
//! tombstone for a missing group or one of another type is ignored, because compaction leaves such behind.

use protocol::messages::{GroupMetadataValue, OffsetCommitKey, OffsetCommitValue};

use super::classic::ClassicGroup;
use super::consumer::ConsumerGroup;
use super::group::{Group, Kind};
use super::record::{GroupRecord, ShareRecord, StreamsRecord};
use super::share::ShareGroup;
use super::streams::StreamsGroup;
use super::{GroupCoordinator, get_or_create};

impl GroupCoordinator {
    pub(super) fn apply_group(&mut self, record: &GroupRecord) {
        match record {
            GroupRecord::OffsetCommit(entry) => self.apply_offset(&entry.key, entry.value.as_ref()),
            GroupRecord::GroupMetadata(entry) => match &entry.value {
                Some(value) => self.apply_classic(&entry.key.group, value),
                None => self.remove_classic(&entry.key.group),
            },
            record => self.apply_consumer(record),
        }
    }

    fn apply_offset(&mut self, key: &OffsetCommitKey, value: Option<&OffsetCommitValue>) {
        let group = match value {
            // Kafka: committing an offset creates the group, even without members.
            Some(_) => get_or_create(&mut self.groups, &key.group),
            None => match self.groups.get_mut(&*key.group) {
                Some(group) => group,
                None => return,
            },
        };
        let before = group.offsets.len();
        match value {
            Some(value) => group.offsets.set(&key.topic, key.partition, value),
            None => group.offsets.remove(&key.topic, key.partition),
        }
        self.offsets = self.offsets + group.offsets.len() - before;
    }

    fn apply_classic(&mut self, id: &str, value: &GroupMetadataValue) {
        let kind = &mut get_or_create(&mut self.groups, id).kind;
        // Early versions let a classic group take the name of a group that they did not serve.
        if matches!(kind, Kind::Share(_) | Kind::Streams(_)) {
            *kind = Kind::Classic(Box::new(ClassicGroup::new(&id.into())));
        }
        // A consumer group's tombstones always precede the classic group's record.
        if let Kind::Classic(group) = kind {
            group.apply(value);
        }
    }

    fn apply_consumer(&mut self, record: &GroupRecord) {
        let id = record.group();
        let Some(kind) = self.kind_for_record(id, record.is_tombstone()) else { return };
        if !record.is_tombstone() && !matches!(kind, Kind::Consumer(_)) {
            *kind = Kind::Consumer(Box::new(ConsumerGroup::new(&id.into())));
        }
        let Kind::Consumer(group) = kind else { return };
        match record {
            GroupRecord::ConsumerGroupMetadata(_) if record.is_tombstone() => self.remove(id),
            _ => group.apply(record),
        }
    }

    pub(super) fn apply_share(&mut self, record: &ShareRecord) {
        let id = record.group();
        let Some(kind) = self.kind_for_record(id, record.is_tombstone()) else { return };
        if !record.is_tombstone() && !matches!(kind, Kind::Share(_)) {
            *kind = Kind::Share(Box::new(ShareGroup::new(&id.into())));
        }
        let Kind::Share(group) = kind else { return };
        match record {
            ShareRecord::Metadata(_) if record.is_tombstone() => self.remove(id),
            _ => group.apply(record),
        }
    }

    pub(super) fn apply_streams(&mut self, record: &StreamsRecord) {
        let id = record.group();
        let Some(kind) = self.kind_for_record(id, record.is_tombstone()) else { return };
        if !record.is_tombstone() && !matches!(kind, Kind::Streams(_)) {
            *kind = Kind::Streams(Box::new(StreamsGroup::new(&id.into())));
        }
        let Kind::Streams(group) = kind else { return };
        match record {
            StreamsRecord::Metadata(_) if record.is_tombstone() => self.remove(id),
            _ => group.apply(record),
        }
    }

    fn kind_for_record(&mut self, id: &str, is_tombstone: bool) -> Option<&mut Kind> {
        let group = if is_tombstone { self.groups.get_mut(id)? } else { get_or_create(&mut self.groups, id) };
        Some(&mut group.kind)
    }

    fn remove_classic(&mut self, id: &str) {
        if matches!(self.groups.get(id), Some(Group { kind: Kind::Classic(_), .. })) {
            self.remove(id);
        }
    }

    fn remove(&mut self, id: &str) {
        let Some((name, group)) = self.groups.remove_entry(id) else { return };
        // Offsets are removed by their own tombstones, so keep them.
        if !group.offsets.is_empty() || group.offsets.has_pending() {
            let group = Group { offsets: group.offsets, ..Group::new(&name) };
            self.groups.insert(name, group);
        }
    }
}

//! Tracks writes that are applied but above the high watermark. A read waits only for its own group's writes.
//! OffsetFetch does not even wait for those: it returns the offsets as of the high watermark.

use std::collections::VecDeque;

use protocol::messages::OffsetCommitValue;

use super::offsets::{OffsetView, Offsets};
use super::{
    Command, CoordinatorCommand, CoordinatorRecord, GroupCoordinator, GroupRecord, ShareCommand,
    StreamsCommand,
};
use crate::machine::{Barriers, Change, Write};

#[derive(Debug, Default)]
pub(super) struct Unreplicated {
    /// By group: writes of members, epochs and assignments.
    membership: Barriers,
    /// By group: offsets that an earlier leader may have acknowledged, so older ones must not be returned.
    inherited_offsets: Barriers,
    /// In log order.
    undo: VecDeque<Undo>,
}

/// A committed offset as it was before a write.
#[derive(Debug)]
struct Undo {
    end_offset: i64,
    group: Box<str>,
    topic: Box<str>,
    partition: i32,
    before: Option<OffsetCommitValue>,
    was_pending: bool,
}

impl GroupCoordinator {
    pub(super) fn track(&mut self, write: &Write<'_, CoordinatorRecord>) {
        let Self { groups, in_transaction, unreplicated, .. } = self;
        let offsets_of = |group: &str| groups.get(group).map(|group| &group.offsets);
        let mut raise = |group| unreplicated.membership.raise(group, write.end_offset);
        match write.change {
            Change::Record(CoordinatorRecord::Group(GroupRecord::OffsetCommit(entry))) => {
                let key = &entry.key;
                unreplicated.track_offset(
                    write,
                    &key.group,
                    offsets_of(&key.group),
                    (&key.topic, key.partition),
                );
            }
            Change::Record(CoordinatorRecord::Group(record)) => raise(record.group()),
            Change::Record(CoordinatorRecord::Share(record)) => raise(record.group()),
            Change::Record(CoordinatorRecord::Streams(record)) => raise(record.group()),
            Change::Marker { producer_id } => {
                for group in in_transaction.get(&producer_id).into_iter().flatten() {
                    let offsets = offsets_of(group);
                    for partition in offsets.into_iter().flat_map(|it| it.pending_of(producer_id)) {
                        unreplicated.track_offset(write, group, offsets, partition);
                    }
                }
            }
        }
    }
}

impl Unreplicated {
    fn track_offset(
        &mut self,
        write: &Write<'_, CoordinatorRecord>,
        group: &str,
        offsets: Option<&Offsets>,
        (topic, partition): (&str, i32),
    ) {
        if write.is_inherited {
            return self.inherited_offsets.raise(group, write.end_offset);
        }
        self.undo.push_back(Undo {
            end_offset: write.end_offset,
            group: group.into(),
            topic: topic.into(),
            partition,
            before: offsets.and_then(|it| it.get(topic, partition)).map(OffsetView::to_value),
            was_pending: offsets.is_some_and(|it| it.is_pending(topic, partition)),
        });
    }

    pub(super) fn advance(&mut self, high_watermark: i64) {
        self.membership.advance(high_watermark);
        self.inherited_offsets.advance(high_watermark);
        while self.undo.front().is_some_and(|undo| undo.end_offset <= high_watermark) {
            self.undo.pop_front();
        }
    }

    pub(super) fn depends_on(&self, command: &CoordinatorCommand) -> Option<i64> {
        match command {
            CoordinatorCommand::Group(command) => self.group_command_depends_on(command),
            CoordinatorCommand::Share(ShareCommand::Describe(_))
            | CoordinatorCommand::Streams(StreamsCommand::Describe(_)) => Some(0),
            _ => Some(self.membership.of(command.group()?)),
        }
    }

    fn group_command_depends_on(&self, command: &Command) -> Option<i64> {
        match command {
            Command::OffsetFetch(_) => Some(self.inherited_offsets.of(command.group()?)),
            Command::JoinGroup(_)
            | Command::SyncGroup(_)
            | Command::Heartbeat(_)
            | Command::LeaveGroup(_)
            | Command::ConsumerGroupHeartbeat(_) => Some(self.membership.of(command.group()?)),
            // These report in-memory state, much of which is never logged.
            Command::ListGroups(_) | Command::DescribeGroup(_) | Command::DescribeConsumerGroup(_) => Some(0),
            _ => None,
        }
    }

    /// A group's offsets at the high watermark. `None` if they are the current ones.
    pub(super) fn replicated_offsets(&self, group: &str, current: Option<&Offsets>) -> Option<Offsets> {
        let mut undos = self.undo.iter().rev().filter(|undo| &*undo.group == group).peekable();
        undos.peek()?;
        let mut offsets = current.cloned().unwrap_or_default();
        for Undo { topic, partition, before, was_pending, .. } in undos {
            match before {
                Some(value) => offsets.set(topic, *partition, value),
                None => offsets.remove(topic, *partition),
            }
            if *was_pending {
                // The producer id does not matter to a fetch.
                offsets.set_pending(-1, topic, *partition, OffsetCommitValue::default());
            }
        }
        Some(offsets)
    }
}

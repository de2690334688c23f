//! The context in which the group coordinator decides one command.

use super::settings::GroupSettings;
use super::timers::Timers;
use super::unserved::UnservedGroups;
use super::watch::Watch;
use super::{Answer, GroupRecord, Reply};
use crate::machine::{Decision, Ticket, Timestamp, Uptime};
use crate::metadata::Image;

/// The inputs of a decision, and the records and replies that it has produced so far.
pub(super) struct Turn<'a> {
    pub(super) settings: &'a GroupSettings,
    pub(super) image: &'a Image,
    pub(super) now: Uptime,
    pub(super) wall: Timestamp,
    pub(super) timers: &'a mut Timers,
    pub(super) watch: &'a mut Watch,
    pub(super) tally: &'a mut Tally,
    pub(super) unserved: &'a UnservedGroups,
    pub(super) records: Vec<GroupRecord>,
    pub(super) answers: Vec<Answer>,
}

/// Event counts since the state machine was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Completed rebalances of classic groups.
    pub classic_rebalances: u64,
    /// Epoch bumps of consumer groups.
    pub consumer_rebalances: u64,
    pub offsets_expired: u64,
    pub offsets_deleted: u64,
}

impl Turn<'_> {
    pub(super) fn record(&mut self, record: impl Into<GroupRecord>) {
        self.records.push(record.into());
    }

    pub(super) fn answer(&mut self, ticket: Ticket, reply: Reply) {
        self.answers.push(Answer { ticket, reply });
    }

    pub(super) fn after(&self, ms: i32) -> Uptime {
        Uptime(self.now.0.saturating_add(i64::from(ms.max(0))))
    }

    pub(super) fn over(self) -> Decision<GroupRecord, Vec<Answer>> {
        Decision { records: self.records, reply: self.answers }
    }
}

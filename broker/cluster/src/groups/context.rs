//! The context in which the group coordinator decides one command.

use super::settings::GroupSettings;
use super::timers::Timers;
use super::transient::TransientState;
use super::{CoordinatorRecord, CoordinatorReply};
use crate::group_settings::GroupDefaults;
use crate::machine::{Decision, Ticket, TicketReply, Timestamp, Uptime};
use crate::metadata::Image;

pub(super) type CoordinatorDecision = Decision<CoordinatorRecord, Vec<TicketReply<CoordinatorReply>>>;

/// The inputs of a decision, and the records and replies that it has produced so far.
pub(super) struct DecisionContext<'a> {
    pub(super) settings: &'a GroupSettings,
    pub(super) defaults: &'a GroupDefaults,
    pub(super) image: &'a Image,
    pub(super) now: Uptime,
    pub(super) wall: Timestamp,
    pub(super) timers: &'a mut Timers,
    pub(super) transient: &'a mut TransientState,
    pub(super) tally: &'a mut Tally,
    /// Epoch bumps of share and streams groups.
    pub(super) rebalances: &'a mut u64,
    pub(super) records: Vec<CoordinatorRecord>,
    pub(super) replies: Vec<TicketReply<CoordinatorReply>>,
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

impl DecisionContext<'_> {
    pub(super) fn record(&mut self, record: impl Into<CoordinatorRecord>) {
        self.records.push(record.into());
    }

    pub(super) fn record_all(&mut self, records: impl IntoIterator<Item: Into<CoordinatorRecord>>) {
        self.records.extend(records.into_iter().map(Into::into));
    }

    pub(super) fn respond(&mut self, ticket: Ticket, reply: impl Into<CoordinatorReply>) {
        self.replies.push(TicketReply { ticket, reply: reply.into() });
    }

    pub(super) fn after(&self, ms: i32) -> Uptime {
        Uptime(self.now.0.saturating_add(i64::from(ms.max(0))))
    }

    pub(super) fn finish(self) -> CoordinatorDecision {
        Decision { records: self.records, reply: self.replies }
    }
}

//! Deletion of a group whose offsets do not fit in one batch. They are deleted in parts, the group with the
//! last part, so that a crash leaves a smaller group. Commands for the group are held until the deletion
//! completes.

use std::collections::{BTreeMap, VecDeque};

use protocol::error_code::ErrorCode;

use super::command::{CoordinatorCommand, Reply};
use super::context::DecisionContext;
use super::group::Group;
use super::limits::RECORD_BYTES;
use super::name::Name;
use super::offsets::delete::offset_tombstone;
use super::timers::Timer;
use crate::machine::{Ticket, Uptime};

/// The deletions in progress, by group.
#[derive(Debug, Default)]
pub(super) struct Deletions(BTreeMap<Name, Deletion>);

#[derive(Debug)]
struct Deletion {
    /// The DeleteGroups request, until it has its reply.
    ticket: Option<Ticket>,
    /// When the deletion completed.
    completed_at: Option<Uptime>,
    /// The held commands, in arrival order.
    waiting: VecDeque<CoordinatorCommand>,
}

/// The record bytes per decision, about Kafka's maximum batch size.
const PART_BYTES: usize = 1 << 20;

impl Deletions {
    /// Holds a command for a group that is being deleted, and returns any other command.
    pub(super) fn hold(&mut self, command: CoordinatorCommand) -> Option<CoordinatorCommand> {
        let deletion = command.group().and_then(|group| self.0.get_mut(group));
        match deletion {
            Some(deletion) => {
                deletion.waiting.push_back(command);
                None
            }
            None => Some(command),
        }
    }

    /// Releases the next held command of a completed deletion. It must be decided on its own, because it may
    /// depend on a group that the previous one creates.
    pub(super) fn release(&mut self) -> Option<CoordinatorCommand> {
        let (name, deletion) = self.0.iter_mut().find(|(_, deletion)| deletion.completed_at.is_some())?;
        let command = deletion.waiting.pop_front();
        if deletion.waiting.is_empty() {
            let name = name.clone();
            self.0.remove(&name);
        }
        command
    }

    /// When the next held command should be released.
    pub(super) fn deadline(&self) -> Option<Uptime> {
        self.0.values().find_map(|deletion| deletion.completed_at)
    }

    /// Deletes an empty group, at once or in parts.
    pub(super) fn start(
        &mut self,
        name: &Name,
        group: &Group,
        ticket: Ticket,
        ctx: &mut DecisionContext<'_>,
    ) {
        if !delete_part(name, group, ctx) {
            let deletion = Deletion { ticket: Some(ticket), completed_at: None, waiting: VecDeque::new() };
            self.0.insert(name.clone(), deletion);
            return;
        }
        ctx.respond(ticket, Reply::DeleteGroup(ErrorCode::NONE));
    }

    /// Deletes the next part when the timer fires.
    pub(super) fn resume(
        &mut self,
        name: &Name,
        groups: &BTreeMap<Name, Group>,
        ctx: &mut DecisionContext<'_>,
    ) {
        let Some(deletion) = self.0.get_mut(name) else { return };
        // The group may be gone already, because it expired in the meantime.
        if groups.get(name).is_none_or(|group| delete_part(name, group, ctx)) {
            if let Some(ticket) = deletion.ticket.take() {
                ctx.respond(ticket, Reply::DeleteGroup(ErrorCode::NONE));
            }
            deletion.completed_at = Some(ctx.now);
            if deletion.waiting.is_empty() {
                self.0.remove(name);
            }
        }
    }
}

/// Deletes one part. Returns true if nothing is left, and otherwise schedules a timer for the rest.
fn delete_part(name: &Name, group: &Group, ctx: &mut DecisionContext<'_>) -> bool {
    let mut left = PART_BYTES;
    for (topic, offset) in group.offsets.iter_back() {
        if left == 0 {
            ctx.timers.push(ctx.now, Timer::Delete(name.clone()));
            return false;
        }
        left = left.saturating_sub(name.len() + topic.len() + RECORD_BYTES);
        ctx.record(offset_tombstone(name, topic, offset.partition()));
        ctx.tally.offsets_deleted += 1;
    }
    group.push_tombstones(&mut ctx.records);
    true
}

//! Schedules the changes that share groups make to their state in the share coordinators.
//!
//! A group has one change in flight at a time, so that a deletion and an initialization cannot overtake each
//! other. Admin requests go first, and are attempted once. Whatever the log still lists as initializing or
//! deleting is retried until it succeeds.
//!
//! Changes start only in ticks, whose replies wait for the entire log. So no change is sent before its record
//! is durable.

use std::collections::{BTreeMap, VecDeque};
use std::mem::take;

use protocol::backoff::Backoff;
use protocol::error_code::ErrorCode;

use super::admin::{
    AdminRequest, Errors, PendingReply, STATE_CHANGE_FAILED, initialization_error, topic_error,
};
use super::lookup::{Groups, existing};
use super::state_partitions::Actions;
use super::{ShareGroup, records};
use crate::groups::context::DecisionContext;
use crate::groups::member_error::MemberError;
use crate::groups::name::Name;
use crate::groups::timers::Timer;
use crate::groups::{ShareReply, StateAction, StateChange, StateChangeOutcome};
use crate::machine::{Ticket, Uptime};

#[derive(Debug, Default)]
pub(in crate::groups) struct StateChanges {
    /// Only for groups that have something to do.
    queues: BTreeMap<Name, Queue>,
    /// Started, but not yet taken by the broker.
    unsent: Vec<StateChange>,
    waiter: Option<Ticket>,
}

#[derive(Debug, Default)]
struct Queue {
    in_flight: Option<InFlight>,
    requests: VecDeque<(Ticket, AdminRequest)>,
    /// Set after an attempt that failed or whose outcome is unknown.
    retry_at: Option<Uptime>,
    retries: u32,
}

#[derive(Debug)]
struct InFlight {
    actions: Actions,
    reply: Option<(Ticket, PendingReply)>,
}

const QUEUED_REQUESTS_MAX: usize = 64;
const BACKOFF_FIRST_MS: u64 = 500;
/// How fast and how far a group's epoch is raised when its initialization is fenced.
const FENCED_EPOCH_FACTOR: i32 = 16;
const FENCED_EPOCH_MAX: i32 = i32::MAX / 2;

impl StateChanges {
    /// Continues what an earlier coordinator left unfinished.
    pub(in crate::groups) fn resume(&mut self, group: &ShareGroup, ctx: &mut DecisionContext<'_>) {
        if group.state.has_pending_actions() {
            self.queues.entry(group.id.clone()).or_default().retry_at = Some(ctx.now);
            ctx.timers.push(ctx.now, Timer::StateChange(group.id.clone()));
        }
    }

    pub(in crate::groups) fn submit(
        &mut self,
        id: &Name,
        groups: &Groups,
        ticket: Ticket,
        request: AdminRequest,
        ctx: &mut DecisionContext<'_>,
    ) {
        if let Err(error) = request.validate(groups, id) {
            return ctx.respond(ticket, request.rejection(error));
        }
        let requests = &mut self.queues.entry(id.clone()).or_default().requests;
        if requests.len() >= QUEUED_REQUESTS_MAX {
            let text = "Too many requests are waiting to change the group's state.";
            let error = MemberError::new(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, text);
            return ctx.respond(ticket, request.rejection(error));
        }
        requests.push_back((ticket, request));
        ctx.timers.push(ctx.now, Timer::StateChange(id.clone()));
    }

    pub(super) fn has_admin_request(&self, id: &str) -> bool {
        self.queues.get(id).is_some_and(|queue| {
            !queue.requests.is_empty() || queue.in_flight.as_ref().is_some_and(|it| it.reply.is_some())
        })
    }

    pub(in crate::groups) fn has_waiter(&self) -> bool {
        self.waiter.is_some()
    }

    /// Parks the broker's request for changes until there are some.
    pub(super) fn wait(&mut self, ticket: Ticket, ctx: &mut DecisionContext<'_>) {
        self.waiter = Some(ticket);
        self.send(ctx);
    }

    fn send(&mut self, ctx: &mut DecisionContext<'_>) {
        if let Some(ticket) = self.waiter.take_if(|_| !self.unsent.is_empty()) {
            ctx.respond(ticket, ShareReply::NextStateChanges(take(&mut self.unsent)));
        }
    }

    /// Starts the group's next change, if one is due.
    pub(in crate::groups) fn start_next(
        &mut self,
        id: &Name,
        groups: &Groups,
        ctx: &mut DecisionContext<'_>,
    ) {
        let queue = self.queues.entry(id.clone()).or_default();
        if queue.in_flight.is_some() {
            return;
        }
        if let Some((ticket, request)) = queue.requests.pop_front() {
            queue.in_flight = start_request(id, groups, ticket, request, ctx);
            if queue.in_flight.is_none() {
                ctx.timers.push(ctx.now, Timer::StateChange(id.clone()));
            }
        } else if queue.retry_at.is_none_or(|at| at <= ctx.now) {
            let is_retry = queue.retry_at.take().is_some();
            queue.in_flight = existing(groups, id).ok().and_then(|group| start_pending(group, is_retry, ctx));
            if queue.in_flight.is_none() {
                self.queues.remove(id);
                return;
            }
        }
        if let Some(InFlight { actions, .. }) = &queue.in_flight {
            self.unsent.push(StateChange { group: id.as_ref().to_owned(), actions: actions.clone() });
            self.send(ctx);
        }
    }

    pub(super) fn complete(
        &mut self,
        outcome: &StateChangeOutcome,
        groups: &Groups,
        ctx: &mut DecisionContext<'_>,
    ) {
        let Ok(group) = existing(groups, &outcome.group) else { return };
        let Some(queue) = self.queues.get_mut(&group.id) else { return };
        let Some(in_flight) = queue.in_flight.take() else { return };
        in_flight.complete(group, &outcome.errors, ctx);
        let mut next_at = ctx.now;
        if !outcome.errors.is_empty() {
            // Otherwise each request would wait for the timeouts of all those before it.
            for (ticket, request) in queue.requests.drain(..) {
                let error = MemberError::new(ErrorCode::COORDINATOR_NOT_AVAILABLE, STATE_CHANGE_FAILED);
                ctx.respond(ticket, request.rejection(error));
            }
            let max_ms = ctx.defaults.share_initialize_retry_interval_ms as u64;
            let delay = Backoff::from_millis(BACKOFF_FIRST_MS, max_ms).delay(queue.retries, 0);
            queue.retries = queue.retries.saturating_add(1);
            next_at = ctx.after(delay.as_millis() as i32);
            queue.retry_at = Some(next_at);
        }
        ctx.timers.push(next_at, Timer::StateChange(group.id.clone()));
    }
}

/// Returns `None` if the request already has its reply.
fn start_request(
    id: &Name,
    groups: &Groups,
    ticket: Ticket,
    request: AdminRequest,
    ctx: &mut DecisionContext<'_>,
) -> Option<InFlight> {
    let new_group = ShareGroup::new(id);
    // An earlier request may have deleted the group.
    let group = match request.validate(groups, id) {
        Ok(group) => group.unwrap_or(&new_group),
        Err(error) => {
            ctx.respond(ticket, request.rejection(error));
            return None;
        }
    };
    let (actions, reply) = request.start(group, ctx);
    if actions.is_empty() {
        reply.complete(ticket, group, &Errors::new(), ctx);
        return None;
    }
    Some(InFlight { actions, reply: Some((ticket, reply)) })
}

fn start_pending(group: &ShareGroup, is_retry: bool, ctx: &mut DecisionContext<'_>) -> Option<InFlight> {
    // A new state epoch fences the earlier attempt, which could arrive late and reset a partition in use.
    let epoch = group.epoch + i32::from(is_retry);
    let actions = group.state.pending_actions(epoch, &ctx.image.topics);
    if is_retry && actions.values().any(|action| *action != StateAction::Delete) {
        ctx.record(records::epoch(&group.id, epoch, group.metadata_hash));
    }
    (!actions.is_empty()).then_some(InFlight { actions, reply: None })
}

impl InFlight {
    fn complete(self, group: &ShareGroup, errors: &Errors, ctx: &mut DecisionContext<'_>) {
        let mut state = group.state.clone();
        for ((topic, partition), action) in self.actions {
            match action {
                StateAction::Initialize { .. }
                    if initialization_error(group, errors, topic, partition).is_none() =>
                {
                    state.finish_initializing(topic, partition);
                }
                StateAction::Delete if topic_error(errors, topic).is_none() => state.forget(topic),
                _ => (),
            }
        }
        ctx.record_all(group.state_record(&state));
        // An earlier group of this name has left state behind. Retries could take days to pass its epoch.
        if group.epoch < FENCED_EPOCH_MAX && errors.values().any(|it| *it == ErrorCode::FENCED_STATE_EPOCH) {
            let epoch = group.epoch.saturating_mul(FENCED_EPOCH_FACTOR).min(FENCED_EPOCH_MAX);
            ctx.record(records::epoch(&group.id, epoch, group.metadata_hash));
        }
        if let Some((ticket, reply)) = self.reply {
            reply.complete(ticket, group, errors, ctx);
        }
    }
}

//! Runs the timers that are due.

use std::collections::BTreeMap;

use super::context::DecisionContext;
use super::deletion::Deletions;
use super::group::{Group, Kind};
use super::name::Name;
use super::share::state_changes::StateChanges;
use super::sweep::Sweep;
use super::timers::Timer;

/// A tick stops at this many records, so that they fit in one batch. The next tick continues.
const TICK_RECORDS_MAX: usize = 500;

pub(super) fn tick(
    groups: &mut BTreeMap<Name, Group>,
    sweep: &mut Sweep,
    deletions: &mut Deletions,
    state_changes: &mut StateChanges,
    ctx: &mut DecisionContext<'_>,
) {
    while ctx.records.len() < TICK_RECORDS_MAX {
        let Some((at, timer)) = ctx.timers.pop(ctx.now) else { return };
        match timer {
            Timer::Session { group, member } => {
                if let Some(Kind::Classic(group)) = groups.get_mut(&group).map(|group| &mut group.kind) {
                    group.on_session_timer(&member, at, ctx);
                }
            }
            Timer::Join(group) => {
                if let Some(Kind::Classic(group)) = groups.get_mut(&group).map(|group| &mut group.kind) {
                    group.on_join_timer(at, ctx);
                }
            }
            Timer::Sync(group) => {
                if let Some(Kind::Classic(group)) = groups.get_mut(&group).map(|group| &mut group.kind) {
                    group.on_sync_timer(at, ctx);
                }
            }
            Timer::Member { group, member, wait } => {
                match groups.get_mut(&group).map(|group| &mut group.kind) {
                    Some(Kind::Consumer(group)) => group.on_timer(&member, wait, at, ctx),
                    Some(Kind::Share(group)) => group.on_session_timer(&member, at, ctx),
                    Some(Kind::Streams(group)) => group.on_timer(&member, wait, at, ctx),
                    _ => ctx.transient.forget_group(&group),
                }
                // The next timer may concern the same group, to which these records have not been applied
                // yet.
                if !ctx.records.is_empty() {
                    return;
                }
            }
            Timer::Resolve(group) => {
                if let Some(Kind::Consumer(group)) = groups.get(&group).map(|group| &group.kind) {
                    return group.resolve_patterns(ctx);
                }
            }
            Timer::Downgraded { group, rebalance } => {
                if let Some(Kind::Classic(group)) = groups.get_mut(&group).map(|group| &mut group.kind) {
                    group.on_downgraded(rebalance, ctx);
                }
            }
            Timer::InitialDelay(group) => {
                if let Some(Kind::Streams(group)) = groups.get_mut(&group).map(|group| &mut group.kind) {
                    return group.on_initial_delay(at, ctx);
                }
            }
            Timer::Delete(group) => return deletions.resume(&group, groups, ctx),
            Timer::StateChange(group) => return state_changes.start_next(&group, groups, ctx),
            Timer::Sweep => return sweep.resume(groups, ctx),
        }
    }
}

//! Periodic cleanup of expired offsets, of groups without members and offsets, and of the offsets of deleted
//! topics. It works on a few groups at a time, so that requests are not delayed.

use std::collections::BTreeMap;
use std::ops::Bound;

use protocol::ids::Uuid;

use super::context::DecisionContext;
use super::group::{Group, Kind};
use super::name::Name;
use super::offsets::Retention;
use super::offsets::delete::offset_tombstone;
use super::timers::Timer;
use crate::machine::Uptime;

#[derive(Debug, Default)]
pub(super) struct Sweep {
    /// When the next expiry round starts.
    next: Option<Uptime>,
    /// The last group processed in the current expiry round.
    expiry_cursor: Option<Name>,
    is_expiring: bool,
    /// The cleanup of deleted topics that is in progress.
    topic_cleanup: Option<TopicCleanup>,
}

#[derive(Debug)]
struct TopicCleanup {
    topics: Vec<(String, Uuid)>,
    since: i64,
    after: Option<Name>,
}

/// Limits per decision: records written, and groups and offsets examined.
const RECORDS_MAX: usize = 2_000;
const EXAMINED_MAX: usize = 20_000;

type Groups = BTreeMap<Name, Group>;

impl Sweep {
    pub(super) fn schedule_next_round(&mut self, ctx: &mut DecisionContext<'_>) {
        let interval_ms = ctx.settings.offsets_retention_check_interval_ms.max(1);
        self.next = Some(Uptime(ctx.now.0.saturating_add(interval_ms)));
        self.schedule(ctx);
    }

    pub(super) fn on_topics_deleted(
        &mut self,
        topics: Vec<(String, Uuid)>,
        groups: &Groups,
        ctx: &mut DecisionContext<'_>,
    ) {
        match &mut self.topic_cleanup {
            // Restart from the first group, for all deleted topics.
            Some(topic_cleanup) => {
                topic_cleanup.topics.extend(topics);
                topic_cleanup.since = ctx.wall.0;
                topic_cleanup.after = None;
            }
            None => self.topic_cleanup = Some(TopicCleanup { topics, since: ctx.wall.0, after: None }),
        }
        self.resume(groups, ctx);
    }

    /// Continues the cleanup when the timer fires.
    pub(super) fn resume(&mut self, groups: &Groups, ctx: &mut DecisionContext<'_>) {
        let mut budget = EXAMINED_MAX;
        self.clean_deleted_topics(groups, &mut budget, ctx);
        if !self.is_expiring && self.next.is_some_and(|next| next <= ctx.now) {
            self.is_expiring = true;
            self.schedule_next_round(ctx);
        }
        self.expire_some(groups, &mut budget, ctx);
        if self.is_expiring || self.topic_cleanup.is_some() {
            ctx.timers.push(ctx.now, Timer::Sweep);
        }
    }

    fn schedule(&self, ctx: &mut DecisionContext<'_>) {
        if let Some(next) = self.next {
            ctx.timers.push(next, Timer::Sweep);
        }
    }

    fn expire_some(&mut self, groups: &Groups, budget: &mut usize, ctx: &mut DecisionContext<'_>) {
        if !self.is_expiring {
            return;
        }
        for (name, group) in after(groups, self.expiry_cursor.as_ref()) {
            if *budget == 0 || ctx.records.len() >= RECORDS_MAX {
                return;
            }
            *budget = budget.saturating_sub(1 + group.offsets.len());
            if !expire(name, group, ctx) {
                return;
            }
            self.expiry_cursor = Some(name.clone());
        }
        (self.is_expiring, self.expiry_cursor) = (false, None);
    }

    fn clean_deleted_topics(&mut self, groups: &Groups, budget: &mut usize, ctx: &mut DecisionContext<'_>) {
        let Some(topic_cleanup) = &mut self.topic_cleanup else { return };
        for (name, group) in after(groups, topic_cleanup.after.as_ref()) {
            if *budget == 0 || ctx.records.len() >= RECORDS_MAX {
                return;
            }
            *budget = budget.saturating_sub(1);
            for (topic, id) in &topic_cleanup.topics {
                let of_it = group.offsets.of(topic).filter(|it| match it.topic_id() {
                    unknown if unknown.is_zero() => it.commit_timestamp() <= topic_cleanup.since,
                    known => known == *id,
                });
                for offset in of_it {
                    if ctx.records.len() >= RECORDS_MAX {
                        return;
                    }
                    ctx.record(offset_tombstone(name, topic, offset.partition()));
                    ctx.tally.offsets_deleted += 1;
                }
            }
            if let Kind::Share(group) = &group.kind {
                ctx.record_all(
                    group.forget_topics(|id| topic_cleanup.topics.iter().any(|(_, it)| *it == id)),
                );
            }
            topic_cleanup.after = Some(name.clone());
        }
        self.topic_cleanup = None;
    }
}

fn after<'a>(
    groups: &'a Groups,
    last: Option<&Name>,
) -> impl Iterator<Item = (&'a Name, &'a Group)> + use<'a> {
    let from = last.map_or(Bound::Unbounded, |name| Bound::Excluded(name.clone()));
    groups.range((from, Bound::Unbounded))
}

/// Deletes the group's expired offsets, and the group if nothing is left. Returns false if the record limit
/// was reached first.
fn expire(name: &Name, group: &Group, ctx: &mut DecisionContext<'_>) -> bool {
    let (offsets, retention) = (&group.offsets, group.retention());
    // A topic may have been deleted while no coordinator was loaded.
    if let Kind::Share(group) = &group.kind {
        ctx.record_all(group.forget_topics(|id| ctx.image.topics.by_id(id).is_none()));
    }
    if retention == Retention::Never {
        return true;
    }
    let before = ctx.records.len();
    for topic in offsets.topics().filter(|topic| !group.is_subscribed_to(topic)) {
        for offset in offsets.of(topic) {
            let is_expired = retention.is_expired(offset, ctx.settings.offsets_retention_ms, ctx.wall.0);
            if is_expired && !offsets.is_pending(topic, offset.partition()) {
                if ctx.records.len() >= RECORDS_MAX {
                    ctx.tally.offsets_expired += (ctx.records.len() - before) as u64;
                    return false;
                }
                ctx.record(offset_tombstone(name, topic, offset.partition()));
            }
        }
    }
    let expired = ctx.records.len() - before;
    ctx.tally.offsets_expired += expired as u64;
    if expired == offsets.len() && !offsets.has_pending() && group.is_abandoned() {
        group.push_tombstones(&mut ctx.records);
    }
    true
}

//! A share group's epoch and target assignment, which heartbeats bring up to date.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::Uuid;

use super::{ShareGroup, assignor, records};
use crate::groups::assignment::Assignment;
use crate::groups::assignor::{Subscriber, is_too_soon};
use crate::groups::context::DecisionContext;
use crate::groups::timers::Timer;
use crate::metadata::{Topic, Topics};

/// The subscription of the member whose heartbeat is being decided. The group may not have it yet.
#[derive(Clone, Copy)]
pub(super) struct Subscription<'a> {
    pub(super) member: &'a str,
    /// Sorted.
    pub(super) topics: &'a [String],
    pub(super) is_new: bool,
}

impl Subscription<'_> {
    pub(super) fn contains(&self, topic: &str) -> bool {
        self.topics.binary_search_by(|name| name.as_str().cmp(topic)).is_ok()
    }
}

impl ShareGroup {
    /// Returns the group epoch, bumped if the target is outdated. Starts initializing new partitions.
    pub(super) fn next_epoch(&self, own: Subscription<'_>, ctx: &mut DecisionContext<'_>) -> i32 {
        let image = ctx.image;
        if self.checked_at.replace(Some(image.offset)) == Some(image.offset) && !own.is_new {
            return self.epoch;
        }
        let names = self.subscribed_topics(own);
        let topics: Vec<&Topic> = names.iter().filter_map(|name| image.topics.by_name(name)).collect();
        let hash = ctx.transient.metadata_hash(names.into_iter(), image);
        let mut epoch = self.epoch;
        if own.is_new
            || hash != self.metadata_hash
            || (self.target_epoch >= epoch && self.has_unassigned(&topics))
        {
            epoch += 1;
            ctx.record(records::epoch(&self.id, epoch, hash));
            *ctx.rebalances += 1;
        }
        self.initialize_missing(&topics, ctx);
        epoch
    }

    pub(super) fn subscribed_topics<'a>(&'a self, own: Subscription<'a>) -> BTreeSet<&'a str> {
        let mut subscriptions: Vec<&[String]> = self.subscriptions(own).into_values().collect();
        // Usually all are equal.
        subscriptions.dedup();
        subscriptions.into_iter().flatten().map(String::as_str).collect()
    }

    /// Topic names by member.
    fn subscriptions<'a>(&'a self, own: Subscription<'a>) -> BTreeMap<&'a str, &'a [String]> {
        let stored = self.members.iter().map(|(id, it)| (&**id, &*it.metadata.subscribed_topic_names));
        let mut subscriptions: BTreeMap<_, _> = stored.collect();
        subscriptions.insert(own.member, own.topics);
        subscriptions
    }

    /// Whether partitions were initialized since the target was computed.
    fn has_unassigned(&self, topics: &[&Topic]) -> bool {
        topics.iter().any(|topic| {
            let assigned: BTreeSet<&i32> = self.targets.values().flat_map(|it| it.of(topic.id)).collect();
            self.state.initialized(topic.id).any(|partition| !assigned.contains(&partition))
        })
    }

    fn initialize_missing(&self, topics: &[&Topic], ctx: &mut DecisionContext<'_>) {
        let mut state = self.state.clone();
        // A topic whose state is being deleted is initialized afterwards.
        for topic in topics.iter().filter(|topic| !self.state.is_deleting(topic.id)) {
            topic.partitions().iter().for_each(|partition| state.start_initializing(topic, partition.index));
        }
        ctx.record_all(self.state_record(&state));
        if state.has_pending_actions() {
            ctx.timers.push(ctx.now, Timer::StateChange(self.id.clone()));
        }
    }

    /// Returns the assignment epoch and the member's target, computing a new target if one is due.
    pub(super) fn next_target(
        &self,
        epoch: i32,
        own: Subscription<'_>,
        interval_ms: i32,
        ctx: &mut DecisionContext<'_>,
    ) -> (i32, Cow<'_, Assignment>) {
        if self.target_epoch >= epoch || is_too_soon(self.target_timestamp, interval_ms, ctx.wall) {
            return (
                self.target_epoch,
                self.targets.get(own.member).map_or_else(Cow::default, Cow::Borrowed),
            );
        }
        let subscriptions = self.subscriptions(own);
        let mut own_target = Assignment::default();
        for (member, target) in subscriptions.keys().zip(self.assign(&subscriptions, &ctx.image.topics)) {
            if self.targets.get(*member) != Some(&target) {
                ctx.record(records::target(&self.id, member, &target));
            }
            if *member == own.member {
                own_target = target;
            }
        }
        ctx.record(records::target_epoch(&self.id, epoch, ctx.wall.0));
        (epoch, Cow::Owned(own_target))
    }

    fn assign(&self, subscriptions: &BTreeMap<&str, &[String]>, topics: &Topics) -> Vec<Assignment> {
        let topic_ids = |names: &&[String]| {
            let ids = names.iter().filter_map(|name| Some(topics.by_name(name)?.id));
            Vec::from_iter(ids.collect::<BTreeSet<_>>())
        };
        let subscribed: Vec<Vec<Uuid>> = subscriptions.values().map(topic_ids).collect();
        let nothing = Assignment::default();
        let subscribers = subscriptions.keys().zip(&subscribed).map(|(member_id, topics)| Subscriber {
            member_id,
            instance_id: None,
            topics,
            has: self.targets.get(*member_id).unwrap_or(&nothing),
        });
        assignor::assign(&self.initialized_partitions(), &subscribers.collect::<Vec<_>>())
    }
}

//! The group epoch, which grows when members join, leave or change their subscriptions, and when their topics
//! change.

use std::collections::{BTreeMap, BTreeSet};

use super::member::Member;
use super::{ConsumerGroup, records};
use crate::groups::context::DecisionContext;

impl ConsumerGroup {
    /// The group epoch after a member changes from `old` to `new`. Topic metadata is checked once per image.
    pub(super) fn next_epoch(
        &self,
        is_new_epoch: bool,
        (old, new): (&Member, &Member),
        ctx: &mut DecisionContext<'_>,
    ) -> i32 {
        let (offset, epoch) = self.hash_checked_at.get();
        // A cached epoch above the group's means that the request that bumped it was rejected after all.
        if !is_new_epoch && offset == ctx.image.offset && epoch <= self.epoch {
            return self.epoch;
        }
        let topics = self.topics_after(old, new);
        let hash = ctx.transient.metadata_hash(topics.into_iter(), ctx.image);
        let mut epoch = self.epoch;
        if is_new_epoch || hash != self.metadata_hash {
            epoch += 1;
            ctx.record(records::epoch(&self.id, epoch, hash));
            ctx.tally.consumer_rebalances += 1;
        }
        self.hash_checked_at.set((ctx.image.offset, epoch));
        if self.has_partition_metadata {
            ctx.record(records::partition_metadata_tombstone(&self.id));
        }
        epoch
    }

    /// All subscribed topics after one member's change.
    fn topics_after<'a>(&'a self, old: &'a Member, new: &'a Member) -> BTreeSet<&'a str> {
        let mut lost: Vec<&str> = Vec::new();
        if old.topics() != new.topics() {
            lost.extend(old.topics().iter().map(String::as_str));
        }
        if let Some(pattern) = old.pattern().filter(|pattern| new.pattern() != Some(*pattern))
            && self.patterns.get(pattern) == Some(&1)
        {
            lost.extend(self.resolved_topics(pattern));
        }
        let mut topics = self.topics_without(&lost);
        // A new member's topics are not counted until its record is applied.
        topics.extend(new.topics().iter().map(String::as_str));
        topics
    }

    /// All subscribed topics after removing these members and the patterns that only they use.
    pub(super) fn topics_without_members(&self, removed: &[&Member], patterns: &[&str]) -> BTreeSet<&str> {
        let names = removed.iter().flat_map(|member| member.topics().iter().map(String::as_str));
        let lost: Vec<&str> =
            names.chain(patterns.iter().flat_map(|pattern| self.resolved_topics(pattern))).collect();
        self.topics_without(&lost)
    }

    /// The topics that a pattern matched when it was last resolved.
    pub(super) fn resolved_topics<'a>(&'a self, pattern: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let resolved = self.resolved.get(pattern);
        resolved.into_iter().flat_map(|resolved| resolved.topics.iter().map(String::as_str))
    }

    pub(super) fn topics_without(&self, lost: &[&str]) -> BTreeSet<&str> {
        let mut losses: BTreeMap<&str, usize> = BTreeMap::new();
        lost.iter().for_each(|topic| *losses.entry(topic).or_default() += 1);
        let left = self.topics.iter().map(|(topic, count)| (&**topic, *count));
        let left = left.filter(|(topic, count)| losses.get(topic).is_none_or(|lost| lost < count));
        left.map(|(topic, _)| topic).collect()
    }
}

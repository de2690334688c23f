//! Regex subscriptions. They are resolved after the heartbeat that introduces them, because the cost grows
//! with the number of topics. The next heartbeat sees the result.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;

use super::member::Member;
use super::{ConsumerGroup, MemberError, records};
use crate::groups::Client;
use crate::groups::context::DecisionContext;
use crate::groups::subscription::TopicPattern;
use crate::groups::timers::Timer;

/// How a member's regex changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    None,
    /// The member has a new regex that is not resolved yet.
    Updated,
    /// The member has a new regex that is already resolved, or has dropped its regex.
    Resolved,
}

/// The minimum time between two resolutions, however often topics are created or members join.
const RESOLVE_INTERVAL_MIN_MS: i64 = 10_000;

impl ConsumerGroup {
    /// Handles the regex of a member that changes from `old` to `new`.
    pub(super) fn change_pattern(
        &self,
        (old, new): (&Member, &Member),
        client: &Client,
        ctx: &mut DecisionContext<'_>,
    ) -> Result<Change, MemberError> {
        let mut change = Change::None;
        let mut is_unknown = false;
        if old.metadata.subscribed_topic_regex != new.metadata.subscribed_topic_regex {
            change = Change::Updated;
            if let Some(old) = old.pattern().filter(|old| self.patterns.get(*old) == Some(&1)) {
                ctx.record(records::pattern_tombstone(&self.id, old));
            }
            match (old.pattern(), new.pattern()) {
                (_, Some(new)) if !self.patterns.contains_key(new) => {
                    check(new)?;
                    is_unknown = true;
                }
                (_, Some(new)) if self.resolved.contains_key(new) => change = Change::Resolved,
                (Some(_), None) => change = Change::Resolved,
                _ => (),
            }
        }
        if is_unknown || !self.patterns.is_empty() {
            self.schedule_resolution(is_unknown, (old, new), client, ctx);
        }
        Ok(change)
    }

    fn schedule_resolution(
        &self,
        is_unknown: bool,
        (old, new): (&Member, &Member),
        client: &Client,
        ctx: &mut DecisionContext<'_>,
    ) {
        if ctx.transient.is_resolving(&self.id) {
            return;
        }
        let (version, timestamp) =
            self.resolved.values().next().map_or((0, None), |it| (it.version, Some(it.timestamp)));
        let since_ms = timestamp.map_or(i64::MAX, |timestamp| ctx.wall.0.saturating_sub(timestamp));
        // Negative if the clock was set back. The elapsed time is then unknown.
        if (0..=RESOLVE_INTERVAL_MIN_MS).contains(&since_ms) {
            return;
        }
        let patterns = self.patterns_after(old, new);
        let is_due = is_unknown
            || patterns.len() != self.resolved.len()
            || version < ctx.transient.topics_changed(ctx.image)
            || !(0..=i64::from(ctx.settings.consumer_regex_refresh_interval_ms)).contains(&since_ms);
        if is_due && !patterns.is_empty() && ctx.transient.schedule_resolution(&self.id, client) {
            ctx.timers.push(ctx.now, Timer::Resolve(self.id.clone()));
        }
    }

    fn patterns_after<'a>(&'a self, old: &Member, new: &'a Member) -> BTreeSet<&'a str> {
        let mut patterns: BTreeSet<&str> = self.patterns.keys().map(|pattern| &**pattern).collect();
        if let Some(old) = old.pattern().filter(|old| self.patterns.get(*old) == Some(&1)) {
            patterns.remove(old);
        }
        patterns.extend(new.pattern());
        patterns
    }

    /// Resolves the members' regexes. Kafka: all are authorized as the client whose heartbeat triggered the
    /// resolution.
    pub(in crate::groups) fn resolve_patterns(&self, ctx: &mut DecisionContext<'_>) {
        let client = ctx.transient.take_resolution(&self.id).unwrap_or_default();
        let (version, timestamp) = (ctx.image.offset, ctx.wall.0);
        let mut lost = Vec::new();
        let mut gained: Vec<String> = Vec::new();
        let mut is_new = false;
        for pattern in self.patterns.keys() {
            // It was valid when it arrived, but may have been written to the log by another version.
            let parsed = TopicPattern::parse(pattern);
            let may_see = |topic: &&str| ctx.settings.may_describe(&client, topic, ctx.image);
            let topics: Vec<String> = parsed.map_or(Vec::new(), |parsed| {
                parsed.topics(&ctx.image.topics).filter(may_see).map(str::to_owned).collect()
            });
            let known = self.resolved.get(pattern).map_or(&[][..], |resolved| &resolved.topics);
            if known != topics {
                is_new = true;
                lost.extend(self.resolved_topics(pattern));
                gained.extend(topics.iter().cloned());
            }
            ctx.record(records::pattern(&self.id, pattern, topics, version, timestamp));
        }
        let mut topics = self.topics_without(&lost);
        topics.extend(gained.iter().map(String::as_str));
        let hash = ctx.transient.metadata_hash(topics.into_iter(), ctx.image);
        if is_new || hash != self.metadata_hash {
            ctx.record(records::epoch(&self.id, self.epoch + 1, hash));
            ctx.tally.consumer_rebalances += 1;
            self.hash_checked_at.set((ctx.image.offset, self.epoch + 1));
        }
    }
}

fn check(pattern: &str) -> Result<(), MemberError> {
    match TopicPattern::parse(pattern) {
        Ok(_) => Ok(()),
        Err(reason) => {
            let text =
                format!("SubscribedTopicRegex `{pattern}` is not a valid regular expression: {reason}.");
            Err(MemberError::new(ErrorCode::INVALID_REGULAR_EXPRESSION, text))
        }
    }
}

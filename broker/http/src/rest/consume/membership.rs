//! A consumer's subscription, and the group session that follows the topics that it selects.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::time::{Duration, Instant};

use client::Client;
use client::admin::groups::CommittedOffsets;
use client::error::ClientError;
use client::group::{Assignment, GroupSession, MemberSettings};
use cluster::groups::subscription::TopicPattern;

use super::command::mixed_modes;
use crate::rest::error::RestError;

const METADATA_INTERVAL: Duration = Duration::from_secs(3);

pub(super) enum Subscription {
    Topics(BTreeSet<String>),
    Pattern(TopicPattern),
}

pub(super) struct Membership {
    pub(super) session: GroupSession,
    subscription: Subscription,
    /// The selected topics that exist.
    existing: Vec<String>,
    refreshed_at: Option<Instant>,
    /// Whether the consumer has the session's assignment. A join can fail after the group has accepted it.
    has_joined: bool,
    /// The member id of the last join, and whether the one before had another.
    member_id: String,
    was_evicted: bool,
}

impl Membership {
    pub(super) fn new(group: String, session_timeout_ms: i32, subscription: Subscription) -> Self {
        let metadata_interval_ms = METADATA_INTERVAL.as_millis() as u64;
        let session = GroupSession::new(MemberSettings { group, session_timeout_ms, metadata_interval_ms });
        let (existing, refreshed_at, has_joined, member_id, was_evicted) = Default::default();
        Self { session, subscription, existing, refreshed_at, has_joined, member_id, was_evicted }
    }

    pub(super) fn subscribe(&mut self, subscription: Subscription) -> Result<(), RestError> {
        if discriminant(&subscription) != discriminant(&self.subscription) {
            return Err(mixed_modes());
        }
        (self.subscription, self.refreshed_at) = (subscription, None);
        Ok(())
    }

    pub(super) fn topics(&self) -> Vec<&String> {
        match &self.subscription {
            Subscription::Topics(names) => names.iter().collect(),
            Subscription::Pattern(_) => self.existing.iter().collect(),
        }
    }

    /// Whether the consumer's partitions are those of the member's generation.
    pub(super) fn has_joined(&self) -> bool {
        self.has_joined
    }

    /// Whether the group had removed the consumer before its last join.
    pub(super) fn was_evicted(&self) -> bool {
        self.was_evicted
    }

    pub(super) fn invalidate_topics(&mut self) {
        self.refreshed_at = None;
    }

    /// Looks for topics and sends a heartbeat when these are due. Returns false if the member must join.
    pub(super) fn keep_alive(&mut self, client: &mut Client) -> Result<bool, ClientError> {
        if self.refreshed_at.is_none_or(|at| at.elapsed() >= METADATA_INTERVAL) {
            self.existing = client.retry(|client| self.subscription.existing(client))?;
            self.existing.sort_unstable();
            self.session.subscribe(self.existing.clone());
            self.refreshed_at = Some(Instant::now());
        }
        Ok(self.session.keep_alive(client, &CommittedOffsets::new())? && self.has_joined)
    }

    /// Waits for an assignment. Returns `None` if cancelled.
    pub(super) fn join(
        &mut self,
        client: &mut Client,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<Option<Assignment>, ClientError> {
        let joined = self.session.join(client, is_cancelled);
        self.has_joined = matches!(joined, Ok(Some(_)));
        if self.has_joined {
            let previous = std::mem::replace(&mut self.member_id, self.session.member_id().to_owned());
            self.was_evicted = !previous.is_empty() && previous != self.member_id;
        }
        joined
    }
}

impl Subscription {
    fn existing(&self, client: &mut Client) -> Result<Vec<String>, ClientError> {
        match self {
            Self::Topics(names) => {
                let mut topics = client.topics_named(names.iter().map(String::as_str))?;
                topics.retain(|it| !matches!(it, Err(ClientError::NoSuchTopic(_))));
                topics.into_iter().map(|it| it.map(|(topic, _)| topic.name)).collect()
            }
            Self::Pattern(pattern) => {
                let names = client.topics()?.into_iter().filter(|it| !it.is_internal).map(|it| it.name);
                Ok(names.filter(|name| pattern.matches(name)).collect())
            }
        }
    }
}

//! Kafka's two server-side assignors. As in Kafka, neither is rack-aware.

mod range;
mod uniform;

#[cfg(test)]
mod properties;

use protocol::ids::Uuid;

use super::assignment::Assignment;
use crate::machine::Timestamp;

/// A strategy for assigning partitions to members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// Balances partition counts with as few moves as possible.
    Uniform,
    /// Assigns each member a range of each topic. Topics of equal size get the same ranges, so that they can
    /// be joined by key.
    Range,
}

/// An assignor's view of a member.
#[derive(Clone, Copy, Debug)]
pub struct Subscriber<'a> {
    pub member_id: &'a str,
    pub instance_id: Option<&'a str>,
    /// Sorted, and a subset of the topics being assigned.
    pub topics: &'a [Uuid],
    /// The member's previous target assignment.
    pub has: &'a Assignment,
}

/// A topic and how many partitions it has.
pub type TopicSize = (Uuid, i32);

impl Assignor {
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        [Self::Uniform, Self::Range].into_iter().find(|it| it.name() == name)
    }

    pub const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Returns one assignment per subscriber, in the same order. `topics` must be sorted.
    pub fn assign(self, topics: &[TopicSize], subscribers: &[Subscriber<'_>]) -> Vec<Assignment> {
        match self {
            Self::Uniform => uniform::assign(topics, subscribers),
            Self::Range => range::assign(topics, subscribers),
        }
    }
}

/// Whether the assignment interval still runs for a target computed at `computed_at`, where 0 means never.
pub(super) fn is_too_soon(computed_at: i64, interval_ms: i32, now: Timestamp) -> bool {
    // A range check, so that a clock set back does not delay the assignment.
    computed_at != 0 && (computed_at..computed_at.saturating_add(interval_ms.into())).contains(&now.0)
}

/// The indexes of the subscribed topics in `topics`. Unknown topics are skipped.
fn topic_indexes<'a>(topics: &'a [TopicSize], subscribed: &'a [Uuid]) -> impl Iterator<Item = usize> + 'a {
    subscribed.iter().filter_map(|topic| topics.binary_search_by_key(topic, |(id, _)| *id).ok())
}

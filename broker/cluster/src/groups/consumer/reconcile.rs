//! Reconciliation: one step of a member towards its target assignment. It first revokes partitions, then
//! acquires those that others have released.

use std::collections::BTreeSet;
use std::rc::Rc;

use protocol::ids::Uuid;
use protocol::messages::consumer_group_heartbeat_request::TopicPartitions;

use super::member::{Member, OwnedPartitions, State};
use crate::groups::assignment::Assignment;

/// The inputs of one reconciliation step.
pub(super) struct Step<'a> {
    pub(super) target_epoch: i32,
    pub(super) target: &'a Assignment,
    /// The member's current subscription. The target may be older.
    pub(super) subscribed: &'a BTreeSet<Uuid>,
    pub(super) has_subscription_changed: bool,
    /// The partitions that the member reports owning, or `None` if it did not report them.
    pub(super) owns: Option<&'a [TopicPartitions]>,
    /// Whether any member, possibly this one, owns a partition.
    pub(super) is_owned: &'a dyn Fn(Uuid, i32) -> bool,
}

/// The member's state is unknown, so it must rejoin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct UnknownState;

impl Step<'_> {
    pub(super) fn of(&self, member: &Member) -> Result<Member, UnknownState> {
        Ok(match member.state {
            State::Stable if member.epoch != self.target_epoch => self.next(member, member.epoch),
            State::UnrevokedPartitions if !self.still_owns(&member.revoking) => {
                self.next(member, member.epoch)
            }
            State::UnreleasedPartitions => self.next(member, member.epoch),
            State::Stable | State::UnrevokedPartitions if self.has_subscription_changed => {
                self.without_unsubscribed(member)
            }
            State::Stable | State::UnrevokedPartitions => member.clone(),
            State::Unknown if self.owns.is_none_or(|owns| !owns.is_empty()) => return Err(UnknownState),
            State::Unknown => self.next(member, self.target_epoch),
        })
    }

    /// Whether the member reports owning any of these partitions, or did not report at all.
    fn still_owns(&self, some: &OwnedPartitions) -> bool {
        let Some(owns) = self.owns else { return true };
        let has_any = |topic: &TopicPartitions| {
            topic.partitions.iter().any(|partition| some.contains(topic.topic_id, *partition))
        };
        owns.iter().any(has_any)
    }

    /// Revokes the partitions of unsubscribed topics without waiting for a new target.
    fn without_unsubscribed(&self, member: &Member) -> Member {
        if member.assigned.topics().all(|(topic, _)| self.subscribed.contains(&topic)) {
            return member.clone();
        }
        let mut assigned = (*member.assigned).clone();
        let unsubscribed = assigned.split_off_topics(|topic| self.subscribed.contains(&topic));
        let mut revoking = (*member.revoking).clone();
        revoking.extend(unsubscribed);
        if self.still_owns(&revoking) {
            moved(member, State::UnrevokedPartitions, member.epoch, assigned, revoking)
        } else {
            Member {
                revoking: member.revoking.clone(),
                ..moved(member, member.state, member.epoch, assigned, OwnedPartitions::default())
            }
        }
    }

    fn next(&self, member: &Member, epoch_while_revoking: i32) -> Member {
        let is_target = |topic: Uuid, partition: i32| {
            self.subscribed.contains(&topic) && self.target.contains(topic, partition)
        };
        let has = || member.assigned.iter();
        let mut assigned: OwnedPartitions = has().filter(|(topic, it, _)| is_target(*topic, *it)).collect();
        let revoking: OwnedPartitions = has().filter(|(topic, it, _)| !is_target(*topic, *it)).collect();
        if !revoking.is_empty() && self.still_owns(&revoking) {
            return moved(member, State::UnrevokedPartitions, epoch_while_revoking, assigned, revoking);
        }
        let mut waits = false;
        for (topic, partitions) in self.target.iter().filter(|(topic, _)| self.subscribed.contains(topic)) {
            for &partition in partitions.iter().filter(|it| !member.assigned.contains(topic, **it)) {
                // A partition that this member just revoked is free for it.
                if (self.is_owned)(topic, partition) && !member.revoking.contains(topic, partition) {
                    waits = true;
                } else {
                    assigned.insert(topic, partition, self.target_epoch);
                }
            }
        }
        let state = if waits { State::UnreleasedPartitions } else { State::Stable };
        moved(member, state, self.target_epoch, assigned, OwnedPartitions::default())
    }
}

fn moved(
    member: &Member,
    state: State,
    epoch: i32,
    assigned: OwnedPartitions,
    revoking: OwnedPartitions,
) -> Member {
    Member {
        id: member.id.clone(),
        metadata: member.metadata.clone(),
        epoch,
        previous_epoch: member.epoch,
        state,
        assigned: Rc::new(assigned),
        revoking: Rc::new(revoking),
    }
}

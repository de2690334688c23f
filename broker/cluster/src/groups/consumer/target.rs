//! The target assignment: what each member should own as of a group epoch.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use protocol::ids::Uuid;

use super::member::Member;
use super::{ConsumerGroup, records};
use crate::groups::assignment::Assignment;
use crate::groups::assignor::{Assignor, Subscriber, TopicSize, is_too_soon};
use crate::groups::context::DecisionContext;
use crate::groups::settings::GroupSettings;
use crate::metadata::{Image, Topics};

impl ConsumerGroup {
    /// Returns the assignment epoch and the updated `member`'s target, computing a new target if due. The
    /// target lags the group epoch by up to the assignment interval, so that members joining together share
    /// one computation.
    pub(super) fn next_target(
        &self,
        epoch: i32,
        member: &Member,
        ctx: &mut DecisionContext<'_>,
    ) -> (i32, Cow<'_, Assignment>) {
        let interval_ms = || ctx.settings.assignment_interval_ms(&self.id, ctx.image);
        if self.target.epoch >= epoch || is_too_soon(self.target.timestamp, interval_ms(), ctx.wall) {
            return (self.target.epoch, self.target_of(member).map_or_else(Cow::default, Cow::Borrowed));
        }
        let members = self.members_with(member);
        let assignor = preferred_assignor(&members, ctx.settings);
        let assignments = self.assign(assignor, &members, ctx.image);
        let mut of_member = Assignment::default();
        for (other, assignment) in members.iter().zip(assignments) {
            if self.target.members.get(&other.id) != Some(&assignment) {
                ctx.record(records::target(&self.id, &other.id, &assignment));
            }
            if other.id == member.id {
                of_member = assignment;
            }
        }
        ctx.record(records::target_epoch(&self.id, epoch, ctx.wall.0));
        (epoch, Cow::Owned(of_member))
    }

    /// The members including the updated `member`, which may be new or replace another.
    fn members_with<'a>(&'a self, member: &'a Member) -> Vec<&'a Member> {
        let replaced = member.instance().and_then(|instance| self.instances.get(instance));
        let others = self.members.values().filter(|it| it.id != member.id && Some(&it.id) != replaced);
        let mut members: Vec<&Member> = others.collect();
        let at = members.partition_point(|it| it.id < member.id);
        members.insert(at, member);
        members
    }

    fn assign(&self, assignor: Assignor, members: &[&Member], image: &Image) -> Vec<Assignment> {
        let mut subscriptions = Subscriptions { group: self, topics: &image.topics, known: BTreeMap::new() };
        let subscribed: Vec<Rc<[Uuid]>> = members.iter().map(|it| subscriptions.of(it)).collect();
        let nothing = Assignment::default();
        let subscriber =
            |(member, topics): (&&'_ Member, &'_ Rc<[Uuid]>)| (member.id.clone(), topics.clone());
        let named: Vec<_> = members.iter().zip(&subscribed).map(subscriber).collect();
        let subscribers = named.iter().zip(members).map(|((id, topics), member)| Subscriber {
            member_id: id,
            instance_id: member.instance(),
            topics,
            // A returning static member keeps the target of its instance id.
            has: self.target_of(member).unwrap_or(&nothing),
        });
        let all: BTreeSet<Uuid> =
            subscriptions.known.values().flat_map(|topics| topics.iter().copied()).collect();
        let size = |id: Uuid| -> TopicSize {
            let count = image.topics.by_id(id).map_or(0, |topic| topic.partitions().len());
            (id, i32::try_from(count).unwrap_or(i32::MAX))
        };
        let topics: Vec<TopicSize> = all.into_iter().map(size).collect();
        assignor.assign(&topics, &subscribers.collect::<Vec<_>>())
    }

    /// The topics that a member is subscribed to and that exist.
    pub(super) fn subscribed_topics(&self, member: &Member, topics: &Topics) -> BTreeSet<Uuid> {
        let names = member.topics().iter().map(String::as_str);
        let matched = member.pattern().into_iter().flat_map(|pattern| self.resolved_topics(pattern));
        names.chain(matched).filter_map(|name| topics.by_name(name)).map(|topic| topic.id).collect()
    }
}

/// Topic names and a regex.
type SubscriptionKey<'a> = (&'a [String], Option<&'a str>);

/// Caches topic ids per subscription, which most members share.
struct Subscriptions<'a> {
    group: &'a ConsumerGroup,
    topics: &'a Topics,
    known: BTreeMap<SubscriptionKey<'a>, Rc<[Uuid]>>,
}

impl<'a> Subscriptions<'a> {
    fn of(&mut self, member: &'a Member) -> Rc<[Uuid]> {
        let find = || self.group.subscribed_topics(member, self.topics).into_iter().collect();
        self.known.entry((member.topics(), member.pattern())).or_insert_with(find).clone()
    }
}

/// The assignor that most members request, or else the broker's first.
pub(super) fn preferred_assignor(members: &[&Member], settings: &GroupSettings) -> Assignor {
    let votes = |assignor: &Assignor| {
        let name = Some(assignor.name());
        members.iter().filter(|member| member.metadata.server_assignor.as_deref() == name).count()
    };
    let preferred =
        [Assignor::Range, Assignor::Uniform].into_iter().filter(|it| votes(it) > 0).max_by_key(votes);
    let broker = || settings.consumer_assignors.iter().find_map(|name| Assignor::from_name(name));
    preferred.or_else(broker).unwrap_or(Assignor::Uniform)
}

//! The state of consumer, share and streams groups that is not logged: member deadlines, scheduled regex
//! resolutions and cached topic hashes.

use std::collections::BTreeMap;

use crate::groups::Client;
use crate::groups::name::Name;
use crate::groups::timers::{Alarm, Timer, Timers, Wait};
use crate::machine::{Timestamp, Uptime};
use crate::metadata::Image;

#[derive(Debug, Default)]
pub(super) struct TransientState {
    members: BTreeMap<Name, BTreeMap<Name, Alarms>>,
    /// Groups with a scheduled regex resolution, each with the client that triggered it.
    resolving: BTreeMap<Name, Client>,
    topics: TopicsSeen,
    hashes: Hashes,
}

#[derive(Debug, Default)]
struct Alarms {
    session: Alarm,
    revoke: Alarm,
    /// The member epoch at which the pending revocation started.
    revoke_epoch: i32,
    last_heartbeat: Option<Timestamp>,
    /// The join and sync alarms, which only classic members need.
    classic: Option<Box<(Alarm, Alarm)>>,
}

/// A checksum of the topic ids in the image that was last checked.
#[derive(Debug, Default)]
struct TopicsSeen {
    at: Option<i64>,
    sum: u128,
    /// The image offset at which the set of topics last changed.
    changed: i64,
}

/// Topic hashes, cached for one image.
#[derive(Debug, Default)]
struct Hashes {
    at: Option<i64>,
    of: BTreeMap<Box<str>, u64>,
}

impl TransientState {
    pub(super) fn set(
        &mut self,
        (group, member): (&Name, &Name),
        wait: Wait,
        due: Uptime,
        timers: &mut Timers,
    ) {
        let timer = || Timer::Member { group: group.clone(), member: member.clone(), wait };
        self.alarms(group, member).of(wait).set(due, timers, timer);
    }

    pub(super) fn set_if_absent(
        &mut self,
        (group, member): (&Name, &Name),
        wait: Wait,
        due: Uptime,
        timers: &mut Timers,
    ) {
        if self.alarms(group, member).of(wait).due().is_none() {
            self.set((group, member), wait, due, timers);
        }
    }

    /// Records a heartbeat. Returns the time of the previous one, if there was one since the log was loaded.
    pub(super) fn record_heartbeat(
        &mut self,
        group: &Name,
        member: &Name,
        wall: Timestamp,
    ) -> Option<Timestamp> {
        self.alarms(group, member).last_heartbeat.replace(wall)
    }

    pub(super) fn set_revoke_epoch(&mut self, group: &Name, member: &Name, epoch: i32) {
        self.alarms(group, member).revoke_epoch = epoch;
    }

    pub(super) fn stop(&mut self, group: &str, member: &str, wait: Wait) {
        let alarms = self.members.get_mut(group).and_then(|members| members.get_mut(member));
        if let Some(alarms) = alarms {
            alarms.of(wait).stop();
        }
    }

    pub(super) fn forget(&mut self, group: &str, member: &str) {
        if let Some(members) = self.members.get_mut(group) {
            members.remove(member);
            if members.is_empty() {
                self.members.remove(group);
            }
        }
    }

    pub(super) fn forget_group(&mut self, group: &str) {
        self.members.remove(group);
    }

    /// Handles a member's timer that was queued for `at`. If its deadline has passed, returns the member's
    /// revocation epoch.
    pub(super) fn fire(
        &mut self,
        (group, member): (&Name, &Name),
        wait: Wait,
        (at, now): (Uptime, Uptime),
        timers: &mut Timers,
    ) -> Option<i32> {
        let alarms = self.members.get_mut(group)?.get_mut(member)?;
        let epoch = alarms.revoke_epoch;
        let timer = Timer::Member { group: group.clone(), member: member.clone(), wait };
        alarms.of(wait).fire(at, now, timers, timer).then_some(epoch)
    }

    /// Returns false if a resolution was already scheduled.
    pub(super) fn schedule_resolution(&mut self, group: &Name, client: &Client) -> bool {
        self.resolving.insert(group.clone(), client.clone()).is_none()
    }

    pub(super) fn is_resolving(&self, group: &str) -> bool {
        self.resolving.contains_key(group)
    }

    pub(super) fn take_resolution(&mut self, group: &str) -> Option<Client> {
        self.resolving.remove(group)
    }

    /// The image offset at which the current set of topics was first seen.
    pub(super) fn topics_changed(&mut self, image: &Image) -> i64 {
        let seen = &mut self.topics;
        if seen.at != Some(image.offset) {
            let ids = image.topics.iter().map(|topic| u128::from_be_bytes(topic.id.0));
            let sum = ids.fold(0, u128::wrapping_add);
            if seen.at.is_none() || seen.sum != sum {
                (seen.sum, seen.changed) = (sum, image.offset);
            }
            seen.at = Some(image.offset);
        }
        seen.changed
    }

    /// See [`metadata_hash`](crate::groups::metadata_hash).
    pub(super) fn metadata_hash<'a>(&mut self, topics: impl Iterator<Item = &'a str>, image: &Image) -> i64 {
        let hashes = &mut self.hashes;
        if hashes.at != Some(image.offset) {
            hashes.of.clear();
            hashes.at = Some(image.offset);
        }
        let of_topics = topics.filter_map(|name| {
            if let Some(hash) = hashes.of.get(name) {
                return Some(*hash);
            }
            let hash = crate::groups::metadata_hash::of_topic(image.topics.by_name(name)?, &image.brokers);
            hashes.of.insert(name.into(), hash);
            Some(hash)
        });
        crate::groups::metadata_hash::of_hashes(of_topics) as i64
    }

    fn alarms(&mut self, group: &Name, member: &Name) -> &mut Alarms {
        if !self.members.contains_key(group) {
            self.members.insert(group.clone(), BTreeMap::new());
        }
        let members = self.members.get_mut(group).expect("the group was just inserted");
        if !members.contains_key(member) {
            members.insert(member.clone(), Alarms::default());
        }
        members.get_mut(member).expect("the member was just inserted")
    }
}

impl Alarms {
    fn of(&mut self, wait: Wait) -> &mut Alarm {
        match wait {
            Wait::Session => &mut self.session,
            Wait::Revoke => &mut self.revoke,
            Wait::Join => &mut self.classic.get_or_insert_default().0,
            Wait::Sync => &mut self.classic.get_or_insert_default().1,
        }
    }
}

/// Whether the member may have missed the last response. Clients abandon a late response, and not all of them
/// then send a full request as they should. Without the assignment from that response they would never revoke
/// or receive partitions. Uses wall-clock time, because the members' clock is paused while responses are
/// delayed.
pub(super) fn may_have_missed(
    last_heartbeat: Option<Timestamp>,
    heartbeat_interval_ms: i32,
    now: Timestamp,
) -> bool {
    let waits_ms = i64::from(heartbeat_interval_ms) * 3 / 2;
    last_heartbeat
        .is_none_or(|last_heartbeat| !(0..=waits_ms).contains(&now.0.saturating_sub(last_heartbeat.0)))
}

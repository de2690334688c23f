//! The group coordinator's timer queue.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::rc::Rc;

use crate::machine::Uptime;

/// What a member must do before its deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Wait {
    /// Send a heartbeat.
    Session,
    /// Revoke the partitions that are no longer assigned to it.
    Revoke,
    /// Rejoin (classic protocol).
    Join,
    /// Send SyncGroup (classic protocol).
    Sync,
}

/// A scheduled event.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// The session timeout of a classic member or pending member.
    Session { group: Rc<str>, member: Rc<str> },
    /// The timeout of a classic group's join phase.
    Join(Rc<str>),
    /// The timeout of a classic group's sync phase.
    Sync(Rc<str>),
    /// A timeout of a member of a consumer, share or streams group.
    Member { group: Rc<str>, member: Rc<str>, wait: Wait },
    /// Resolve a consumer group's regexes.
    Resolve(Rc<str>),
    /// A consumer group has become a classic group.
    Downgraded { group: Rc<str>, rebalance: bool },
    /// The end of a streams group's initial rebalance delay.
    InitialDelay(Rc<str>),
    /// Delete the next part of a group that is being deleted.
    Delete(Rc<str>),
    /// Start a share group's next state change, if it has one.
    StateChange(Rc<str>),
    /// Clean up expired offsets and groups.
    Sweep,
}

#[derive(Debug, Default)]
pub(super) struct Timers {
    queue: BinaryHeap<Reverse<(Uptime, Timer)>>,
}

impl Timers {
    pub(super) fn push(&mut self, at: Uptime, timer: Timer) {
        self.queue.push(Reverse((at, timer)));
    }

    /// Pops the next timer that is due, with its scheduled time.
    pub(super) fn pop(&mut self, now: Uptime) -> Option<(Uptime, Timer)> {
        let Reverse((at, _)) = self.queue.peek()?;
        if *at > now { None } else { self.queue.pop().map(|Reverse(next)| next) }
    }

    /// Never later than the first real deadline, but possibly earlier, because a postponed alarm stays queued
    /// at its old time.
    pub(super) fn deadline(&self) -> Option<Uptime> {
        self.queue.peek().map(|Reverse((at, _))| *at)
    }
}

/// A deadline that is cheap to postpone: the queued timer stays, and is queued again when it fires early.
#[derive(Clone, Debug, Default)]
pub(super) struct Alarm {
    due: Option<Uptime>,
    queued: Option<Uptime>,
}

impl Alarm {
    pub(super) fn set(&mut self, due: Uptime, timers: &mut Timers, timer: impl FnOnce() -> Timer) {
        self.due = Some(due);
        if self.queued.is_none_or(|queued| due < queued) {
            timers.push(due, timer());
            self.queued = Some(due);
        }
    }

    pub(super) fn due(&self) -> Option<Uptime> {
        self.due
    }

    pub(super) fn stop(&mut self) {
        self.due = None;
    }

    /// Handles the timer that was queued for `at`. Returns true, and clears the alarm, if the current
    /// deadline has passed.
    pub(super) fn fire(&mut self, at: Uptime, now: Uptime, timers: &mut Timers, timer: Timer) -> bool {
        if self.queued != Some(at) {
            return false;
        }
        self.queued = None;
        match self.due {
            Some(due) if due <= now => {
                self.due = None;
                true
            }
            Some(due) => {
                self.set(due, timers, || timer);
                false
            }
            None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn postponed_alarm_fires_once_at_its_last_deadline() {
        let (mut timers, mut alarm) = (Timers::default(), Alarm::default());
        for due in [30, 20, 50] {
            alarm.set(Uptime(due), &mut timers, || Timer::Sweep);
        }
        let mut fired = Vec::new();
        for now in (0..70).map(Uptime) {
            while let Some((at, timer)) = timers.pop(now) {
                if alarm.fire(at, now, &mut timers, timer) {
                    fired.push(now.0);
                }
            }
        }
        assert_eq!(fired, [50]);
        assert_eq!(timers.deadline(), None);
    }

    #[test]
    fn stopped_alarm_does_not_fire() {
        let (mut timers, mut alarm) = (Timers::default(), Alarm::default());
        alarm.set(Uptime(5), &mut timers, || Timer::Sweep);
        alarm.stop();
        let (at, timer) = timers.pop(Uptime(9)).unwrap();
        assert!(!alarm.fire(at, Uptime(9), &mut timers, timer));
    }
}

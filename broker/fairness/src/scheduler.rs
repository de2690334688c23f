//! Decides which jobs may occupy a thread. The user who has had the least time goes first, and within a user
//! the topic or subject that has.
//!
//! Jobs cannot be suspended. A preemptive scheduler therefore has a long job stop and start again
//! later, when another owner has nothing running. That is a newer job, so that one can end. The
//! oldest yields only to a short job, and only after a time that doubles with each of its attempts, up to a
//! limit.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};

use crate::{Name, Owner, lock};

/// Clones share their state.
#[derive(Clone, Debug)]
pub struct Scheduler(Arc<Mutex<State>>);

/// A job's place in the queue, and then its right to a thread, until it is dropped.
#[derive(Debug)]
pub struct Ticket {
    scheduler: Scheduler,
    owner: Owner,
    id: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    pub running: usize,
    pub waiting: usize,
}

#[derive(Debug, Default)]
struct State {
    slots: usize,
    is_preemptive: bool,
    next_id: u64,
    /// The ids of the running jobs with their times so far, oldest first.
    running: Vec<(u64, u64)>,
    /// How long a job that has yielded before may run once it is the oldest.
    protected_ns: BTreeMap<u64, u64>,
    /// Only those with a job.
    users: BTreeMap<Option<Name>, User>,
}

#[derive(Debug, Default)]
struct User {
    used_ns: u64,
    running: usize,
    resources: BTreeMap<Name, Resource>,
}

#[derive(Debug, Default)]
struct Resource {
    used_ns: u64,
    running: usize,
    /// Whether its latest job was long. The next one then has less of a claim to preempt another.
    is_slow: bool,
    waiting: BTreeMap<u64, Option<Waker>>,
}

impl Scheduler {
    /// For jobs that cannot be stopped. Users are limited as their topics are.
    pub fn new(slots: usize) -> Self {
        Self(Arc::new(Mutex::new(State { slots, ..State::default() })))
    }

    pub fn preemptive(slots: usize) -> Self {
        Self(Arc::new(Mutex::new(State { slots, is_preemptive: true, ..State::default() })))
    }

    pub fn enqueue(&self, owner: Owner) -> Ticket {
        let state = &mut *lock(&self.0);
        let id = state.enqueue(owner);
        state.dispatch();
        Ticket { scheduler: self.clone(), owner, id }
    }

    pub fn load(&self) -> Load {
        let state = lock(&self.0);
        let resources = state.users.values().flat_map(|user| user.resources.values());
        Load { running: state.running.len(), waiting: resources.map(|it| it.waiting.len()).sum() }
    }
}

impl Ticket {
    /// Waits until the job may run.
    pub async fn turn(&self) {
        poll_fn(|context| self.poll_turn(context.waker())).await;
    }

    pub fn poll_turn(&self, waker: &Waker) -> Poll<()> {
        let state = &mut *lock(&self.scheduler.0);
        let Some(slot) = state.resource(self.owner).waiting.get_mut(&self.id) else { return Poll::Ready(()) };
        *slot = Some(waker.clone());
        Poll::Pending
    }

    /// Adds to the time that the job has run. Returns whether it should stop and [`Self::requeue`].
    pub fn charge(&self, time_ns: u64) -> bool {
        let state = &mut *lock(&self.scheduler.0);
        let ran_ns = state.charge(self.id, self.owner, time_ns);
        state.should_yield(self.id, self.owner, ran_ns)
    }

    /// Gives up the thread, and waits again. Unlike a new ticket, this keeps what the owner was charged.
    pub fn requeue(&mut self) {
        let state = &mut *lock(&self.scheduler.0);
        let previous = std::mem::replace(&mut self.id, state.enqueue(self.owner));
        let ran_ns = state.running.iter().find(|it| it.0 == previous).map_or(0, |it| it.1);
        let protected_ns = state.protected_ns(previous).max(if ran_ns >= LONG_NS { 2 * ran_ns } else { 0 });
        state.protected_ns.insert(self.id, protected_ns.min(PROTECTED_NS_MAX));
        state.remove(previous, self.owner);
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        lock(&self.scheduler.0).remove(self.id, self.owner);
    }
}

impl State {
    fn enqueue(&mut self, owner: Owner) -> u64 {
        self.next_id += 1;
        let user = self.users.entry(owner.user).or_default();
        user.resources.entry(owner.resource).or_default().waiting.insert(self.next_id, None);
        self.next_id
    }

    fn remove(&mut self, id: u64, owner: Owner) {
        self.protected_ns.remove(&id);
        let was_running = self.running.extract_if(.., |it| it.0 == id).count();
        let user = self.users.get_mut(&owner.user).expect(HAS_JOB);
        let resource = user.resources.get_mut(&owner.resource).expect(HAS_JOB);
        resource.waiting.remove(&id);
        resource.running -= was_running;
        user.running -= was_running;
        if resource.running == 0 && resource.waiting.is_empty() {
            user.resources.remove(&owner.resource);
        }
        if user.resources.is_empty() {
            self.users.remove(&owner.user);
        }
        if was_running > 0 {
            self.dispatch();
        }
    }

    fn dispatch(&mut self) {
        while let Some(owner) = self.next_owner() {
            self.users.get_mut(&owner.user).expect(HAS_JOB).running += 1;
            let resource = self.resource(owner);
            resource.running += 1;
            let (id, waker) = resource.waiting.pop_first().expect("the next owner has a waiting job");
            self.running.push((id, 0));
            waker.into_iter().for_each(Waker::wake);
        }
    }

    fn next_owner(&self) -> Option<Owner> {
        let free = Some(self.slots - self.running.len()).filter(|free| *free > 0)?;
        let is_limited = |name: &Option<Name>| name.is_some() && !self.is_preemptive;
        let candidates = self.users.iter().flat_map(|(name, user)| {
            // A topic must also leave some of its user's share to the user's other topics.
            let of_user = if is_limited(name) { user.running } else { 0 };
            user.resources.iter().filter(move |(_, it)| of_user + it.running < free).filter_map(
                |(resource, it)| {
                    let (first_id, _) = it.waiting.first_key_value()?;
                    Some(((user.used_ns, it.used_ns, *first_id), Owner { user: *name, resource: *resource }))
                },
            )
        });
        candidates.min_by_key(|(order, _)| *order).map(|(_, owner)| owner)
    }

    /// Returns the job's time so far.
    fn charge(&mut self, id: u64, owner: Owner, time_ns: u64) -> u64 {
        let (_, ran_ns) =
            self.running.iter_mut().find(|it| it.0 == id).expect("only a running job takes time");
        *ran_ns += time_ns;
        let ran_ns = *ran_ns;
        let resource = self.resource(owner);
        (resource.used_ns, resource.is_slow) = (resource.used_ns + time_ns, ran_ns >= SHORT_NS);
        let user = self.users.get_mut(&owner.user).expect(HAS_JOB);
        user.used_ns += time_ns;
        if user.used_ns > HISTORY_NS {
            for user in self.users.values_mut() {
                user.used_ns /= 2;
                user.resources.values_mut().for_each(|it| it.used_ns /= 2);
            }
        }
        ran_ns
    }

    fn should_yield(&self, id: u64, owner: Owner, ran_ns: u64) -> bool {
        let is_stuck = self.running.len() == self.slots && self.running.iter().all(|it| it.1 >= SHORT_NS);
        if !self.is_preemptive || !is_stuck {
            return false;
        }
        let (oldest_id, oldest_ns) = self.running[0];
        let yields_to_short = (oldest_id == id) == (oldest_ns >= self.protected_ns(oldest_id));
        let yields_to_long = oldest_id != id && ran_ns >= LONG_NS;
        let own_user = &self.users[&owner.user];
        let own_ns = (own_user.used_ns, own_user.resources[&owner.resource].used_ns);
        self.users.values().any(|user| {
            let mut starved = user.resources.values().filter(|it| it.running == 0);
            let yields_to = |it: &Resource| if it.is_slow { yields_to_long } else { yields_to_short };
            starved.any(|it| (user.used_ns, it.used_ns) < own_ns && yields_to(it))
        })
    }

    fn protected_ns(&self, id: u64) -> u64 {
        self.protected_ns.get(&id).copied().unwrap_or(LONG_NS)
    }

    fn resource(&mut self, owner: Owner) -> &mut Resource {
        self.users.get_mut(&owner.user).and_then(|it| it.resources.get_mut(&owner.resource)).expect(HAS_JOB)
    }
}

const HAS_JOB: &str = "an owner is known as long as it has a ticket";
/// How long a job may run before it yields to a short job, and to one that is long itself.
const SHORT_NS: u64 = 50_000_000;
const LONG_NS: u64 = 2_000_000_000;
/// While the oldest job is protected, short jobs keep restarting the others, which must meet their deadlines.
const PROTECTED_NS_MAX: u64 = 4 * LONG_NS;
/// All times are halved when one reaches this, so that an hour of ordinary work is not held against a user.
const HISTORY_NS: u64 = 8 * LONG_NS;

#[cfg(test)]
mod tests {
    use super::*;

    fn owner(user: &str, resource: &str) -> Owner {
        Owner { user: (!user.is_empty()).then(|| Name::of(user)), resource: Name::of(resource) }
    }

    fn runs(ticket: &Ticket) -> bool {
        ticket.poll_turn(Waker::noop()).is_ready()
    }

    #[test]
    fn a_flood_leaves_slots_for_others() {
        let flood = |scheduler: &Scheduler, user, topics: usize| -> Vec<Ticket> {
            (0..100).map(|it| scheduler.enqueue(owner(user, &(it % topics).to_string()))).collect()
        };
        for (user, topics, expected) in [("", 1, 8), ("mallory", 1, 6), ("mallory", 100, 8), ("", 100, 16)] {
            let scheduler = Scheduler::new(16);
            let tickets = flood(&scheduler, user, topics);
            assert_eq!(scheduler.load(), Load { running: expected, waiting: 100 - expected });
            assert_eq!(runs(&scheduler.enqueue(owner("alice", "a"))), expected < 16);
            assert_eq!(runs(&scheduler.enqueue(owner(user, "other"))), topics == 1);
            drop(tickets);
            assert!(lock(&scheduler.0).users.is_empty());
        }
    }

    #[test]
    fn the_user_with_the_least_time_is_next_however_many_topics_another_has() {
        let scheduler = Scheduler::preemptive(1);
        let mut flood: Vec<_> =
            (0..50).map(|it| scheduler.enqueue(owner("mallory", &it.to_string()))).collect();
        let late = scheduler.enqueue(owner("alice", "a"));
        flood.remove(0).charge(1);
        assert!(runs(&late) && !flood.iter().any(runs));
    }

    #[test]
    fn long_jobs_yield_to_a_short_one_but_the_oldest_goes_on() {
        for user in ["", "mallory"] {
            let scheduler = Scheduler::preemptive(2);
            let [oldest, mut second] = ["a", "b"].map(|topic| scheduler.enqueue(owner(user, topic)));
            let _more = ["a", "b"].map(|topic| scheduler.enqueue(owner(user, topic)));
            assert!(!oldest.charge(SHORT_NS) && !second.charge(SHORT_NS), "only their own jobs wait");
            let short = scheduler.enqueue(owner(user, "c"));
            assert!(!runs(&short) && !oldest.charge(1) && second.charge(1));
            second.requeue();
            assert!(runs(&short) && !runs(&second));
        }
    }

    #[test]
    fn a_job_that_has_proved_long_yields_instead_of_a_newer_one() {
        let scheduler = Scheduler::preemptive(2);
        let [slow, ordinary, _short] = ["a", "b", "c"].map(|topic| scheduler.enqueue(owner("", topic)));
        slow.charge(LONG_NS);
        assert!(!ordinary.charge(SHORT_NS) && slow.charge(1));
    }

    #[test]
    fn long_jobs_all_end_beside_a_stream_of_short_ones() {
        let scheduler = Scheduler::preemptive(2);
        let mut jobs = Vec::from(["a", "b", "c"].map(|topic| (scheduler.enqueue(owner("", topic)), 0)));
        let mut short = scheduler.enqueue(owner("", "short"));
        // 20 s, for three jobs of 3 s.
        for _ in 0..400 {
            if runs(&short) {
                drop(short);
                short = scheduler.enqueue(owner("", "short"));
            }
            for (ticket, ran_ns) in jobs.iter_mut().filter(|(ticket, _)| runs(ticket)) {
                *ran_ns += SHORT_NS;
                if ticket.charge(SHORT_NS) {
                    ticket.requeue();
                    *ran_ns = 0;
                }
            }
            jobs.retain(|(_, ran_ns)| *ran_ns < 60 * SHORT_NS);
        }
        assert!(jobs.is_empty(), "{jobs:?}");
    }

    #[test]
    fn an_endless_job_is_protected_for_a_bounded_time() {
        let scheduler = Scheduler::preemptive(1);
        let mut endless = scheduler.enqueue(owner("mallory", "a"));
        endless.charge(100 * LONG_NS);
        endless.requeue();
        let _short = scheduler.enqueue(owner("alice", "b"));
        assert!(!endless.charge(4 * LONG_NS - 1) && endless.charge(1));
    }

    #[test]
    fn long_jobs_preempt_each_other_rarely() {
        let scheduler = Scheduler::preemptive(2);
        let [oldest, mut second, third] = ["a", "b", "c"].map(|topic| scheduler.enqueue(owner("", topic)));
        assert!(!oldest.charge(SHORT_NS) && second.charge(SHORT_NS));
        second.requeue();
        assert!(!third.charge(LONG_NS - 1) && third.charge(1));
    }
}

//! Keeps the cluster's own work ahead of clients by keeping the rounds of the event loop short.
//!
//! Clients' work reaches a core as the *tasks* of their connections, and as *jobs* from other cores. Once a
//! round has taken [`ROUND_NS`], both wait here in order of arrival, and each kind gets that long in every
//! further round. Nothing else waits here, so a vote or a replica's fetch is about one round behind at each
//! step. Reads and coordinator commands that an admitted request sends to other cores do not queue again.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use reactor::budget::{BUDGET_NS, ROUND_NS};
use reactor::host;
use storage::disk::Class;

use crate::promise::{Assured, promise};

#[cfg(test)]
mod tests;

/// A round calls this many tasks more than twice as many as the last one had time for.
const EXTRA_CALLS: usize = 16;
/// Twice what tasks and jobs get together. A longer round was not their doing.
const GIVEN_NS_MAX: u64 = 4 * ROUND_NS;

pub(crate) struct ClientQueue {
    /// Returns this queue to a message on its core.
    find: fn() -> Rc<Self>,
    /// A task's waker is taken when it is called.
    tasks: RefCell<BTreeMap<Ticket, Option<Waker>>>,
    next_number: Cell<u64>,
    task_time: TimeSlice,
    jobs: RefCell<VecDeque<Box<dyn FnOnce()>>>,
    job_time: TimeSlice,
    is_running_jobs: Cell<bool>,
    is_running_rounds: Cell<bool>,
    precedences: Cell<u64>,
}

/// While this exists, clients give way after every round, and not only after a full one.
#[must_use]
pub(crate) struct Precedence(Rc<ClientQueue>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Ticket {
    position: Position,
    number: u64,
}

/// Where a task joins the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Position {
    Front,
    Middle,
    Back,
}

/// One task's access to the queue.
pub(crate) struct Turns<'a> {
    queue: &'a Rc<ClientQueue>,
    ticket: Option<Ticket>,
}

/// What one kind of work gets of a round. It starts with its first use, so every round makes progress.
#[derive(Default)]
struct TimeSlice {
    ends_ns: Cell<u64>,
    admitted: Cell<usize>,
    is_spent: Cell<bool>,
}

impl ClientQueue {
    pub(crate) fn new(find: fn() -> Rc<Self>) -> Rc<Self> {
        Rc::new(Self {
            find,
            tasks: RefCell::default(),
            next_number: Cell::new(0),
            task_time: TimeSlice::default(),
            jobs: RefCell::default(),
            job_time: TimeSlice::default(),
            is_running_jobs: Cell::new(false),
            is_running_rounds: Cell::new(false),
            precedences: Cell::new(0),
        })
    }

    /// For long work in a single task, which would get one budget per round however many clients get one too.
    pub(crate) fn take_precedence(self: &Rc<Self>) -> Precedence {
        self.precedences.update(|it| it + 1);
        Precedence(self.clone())
    }

    pub(crate) fn turns(self: &Rc<Self>) -> Turns<'_> {
        Turns { queue: self, ticket: None }
    }

    /// Runs a job after all earlier ones, which is at once unless the core is saturated.
    #[inline]
    pub(crate) fn run(self: &Rc<Self>, job: impl FnOnce() + 'static) {
        if self.jobs.borrow().is_empty() && self.has_time() {
            return job();
        }
        self.jobs.borrow_mut().push_back(Box::new(job));
        self.start_rounds();
    }

    /// Waits for the jobs that have arrived so far.
    pub(crate) async fn finish_jobs(self: &Rc<Self>) {
        let (promise, promised) = promise();
        self.run(|| promise.fulfil(()));
        Assured(promised).await;
    }

    #[inline]
    fn has_time(&self) -> bool {
        self.precedences.get() == 0 && !host().is_round_spent()
    }

    fn start_rounds(self: &Rc<Self>) {
        if !self.is_running_rounds.replace(true) {
            let used_ns = if host().is_round_spent() { ROUND_NS } else { 0 };
            host().spawn(Class::Append, Box::pin(self.clone().run_rounds(used_ns)));
        }
    }

    async fn run_rounds(self: Rc<Self>, used_ns: u64) {
        self.give_way(used_ns).await;
        while !self.tasks.borrow().is_empty() || !self.jobs.borrow().is_empty() {
            let started_ns = host().now_ns();
            self.call_tasks();
            self.job_time.reset();
            if !self.is_running_jobs.get() {
                self.schedule_job();
            }
            host().yield_as(Class::Append).await;
            if self.task_time.is_spent.get() || self.job_time.is_spent.get() || self.precedences.get() > 0 {
                self.give_way(host().now_ns() - started_ns).await;
            }
        }
        self.is_running_rounds.set(false);
    }

    /// Gives long work that is not a client's up to twice the time that clients have used. Two short yields
    /// in a row show that there is none. One does not, because tokio reverses the order of tasks that yield.
    async fn give_way(&self, used_ns: u64) {
        let (mut owed_ns, mut short_yields) = ((2 * used_ns).min(GIVEN_NS_MAX), 0);
        while owed_ns > 0 && short_yields < 2 {
            let yielded_ns = host().now_ns();
            host().yield_as(Class::Append).await;
            let took_ns = host().now_ns() - yielded_ns;
            short_yields = if took_ns < BUDGET_NS { short_yields + 1 } else { 0 };
            owed_ns = owed_ns.saturating_sub(match self.precedences.get() {
                0 => took_ns,
                // The rest went to the clients' commits, or to another thread.
                tasks => took_ns.min(tasks * BUDGET_NS),
            });
        }
    }

    /// Tasks are woken together, so that they share commits and sends. Those for which no time is left keep
    /// their places.
    fn call_tasks(&self) {
        let calls = 2 * self.task_time.admitted.get() + EXTRA_CALLS;
        self.task_time.reset();
        self.tasks.borrow_mut().values_mut().take(calls).filter_map(Option::take).for_each(Waker::wake);
    }

    /// Each job runs as a message again, and so has its own budget.
    fn schedule_job(&self) {
        let (find, is_due) = (self.find, !self.jobs.borrow().is_empty() && !self.job_time.is_spent.get());
        self.is_running_jobs.set(is_due);
        if is_due {
            host().send(host().core(), Box::new(move || find().run_next_job()));
        }
    }

    fn run_next_job(&self) {
        if self.job_time.admit() {
            let job = self.jobs.borrow_mut().pop_front().expect("one job is scheduled at a time");
            job();
        }
        self.schedule_job();
    }
}

impl Drop for Precedence {
    fn drop(&mut self) {
        self.0.precedences.update(|it| it - 1);
    }
}

impl Turns<'_> {
    /// Precedes each poll of the task.
    #[inline]
    pub(crate) fn poll_next(&mut self, position: Position, context: &Context<'_>) -> Poll<()> {
        if self.ticket.is_none() && self.queue.tasks.borrow().is_empty() && self.queue.has_time() {
            return Poll::Ready(());
        }
        self.poll_queued(position, context)
    }

    #[cold]
    fn poll_queued(&mut self, position: Position, context: &Context<'_>) -> Poll<()> {
        let queue = self.queue;
        let mut tasks = queue.tasks.borrow_mut();
        let ticket = match self.ticket.take() {
            None => Ticket { position, number: queue.next_number.replace(queue.next_number.get() + 1) },
            Some(ticket) if tasks[&ticket].is_none() && queue.task_time.admit() => {
                tasks.remove(&ticket);
                return Poll::Ready(());
            }
            Some(ticket) => ticket,
        };
        self.ticket = Some(ticket);
        tasks.insert(ticket, Some(context.waker().clone()));
        drop(tasks);
        queue.start_rounds();
        Poll::Pending
    }
}

impl Drop for Turns<'_> {
    fn drop(&mut self) {
        let waker = self.ticket.and_then(|ticket| self.queue.tasks.borrow_mut().remove(&ticket));
        // Order: a waker may own a task, so it is dropped after the borrow has ended.
        drop(waker);
    }
}

impl TimeSlice {
    fn reset(&self) {
        self.admitted.set(0);
        self.is_spent.set(false);
    }

    fn admit(&self) -> bool {
        let now_ns = host().now_ns();
        if self.admitted.get() == 0 {
            self.ends_ns.set(now_ns + ROUND_NS);
        }
        let has_time = now_ns < self.ends_ns.get();
        self.admitted.update(|it| it + usize::from(has_time));
        self.is_spent.set(!has_time);
        has_time
    }
}

//! Virtual time and what happens in it. One thread; the seed decides who goes first.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::hash::Hasher;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use storage::disk::memory::Random;

use crate::network::Network;
use crate::process::Process;
use crate::told;

/// A handle; clones share the world.
#[derive(Clone)]
pub(crate) struct World(Rc<State>);

struct State {
    now_ns: Cell<u64>,
    /// By time, then in the order they were planned.
    events: RefCell<BTreeMap<Due, Event>>,
    planned: Cell<u64>,
    random: RefCell<Random>,
    processes: RefCell<Vec<Rc<Process>>>,
    network: RefCell<Network>,
    /// Of all that happened: two runs of one seed have the same.
    digest: Cell<u64>,
    /// The story goes to standard error as it happens.
    is_told: bool,
}

type Due = (u64, u64);
type Event = Box<dyn FnOnce()>;

/// What a core does in one go takes this long at most.
const TURN_NS_MAX: u64 = 2000;

impl World {
    pub(crate) fn new(seed: u64, is_told: bool) -> Self {
        Self(Rc::new(State {
            now_ns: Cell::new(0),
            events: RefCell::default(),
            planned: Cell::new(0),
            random: RefCell::new(Random::new(seed)),
            processes: RefCell::default(),
            network: RefCell::default(),
            digest: Cell::new(seed),
            is_told,
        }))
    }

    pub(crate) fn now_ns(&self) -> u64 {
        self.0.now_ns.get()
    }

    /// A number in `0..bound`.
    pub(crate) fn below(&self, bound: u64) -> u64 {
        self.0.random.borrow_mut().below(bound)
    }

    /// A source of its own for somebody whose draws are to shift nobody else's.
    pub(crate) fn fork_random(&self) -> Random {
        self.0.random.borrow_mut().fork()
    }

    pub(crate) fn network(&self) -> std::cell::RefMut<'_, Network> {
        self.0.network.borrow_mut()
    }

    /// Tells a step of the story.
    pub(crate) fn tell(&self, step: fmt::Arguments<'_>) {
        let text = step.to_string();
        self.note(text.as_bytes());
        if self.0.is_told {
            eprintln!("{} {text}", told::clock(self.now_ns()));
        }
    }

    /// Something happened that has to happen again in the next run of this seed.
    pub(crate) fn note(&self, what: &[u8]) {
        let mut hasher = std::hash::DefaultHasher::new();
        hasher.write_u64(self.0.digest.get());
        hasher.write_u64(self.now_ns());
        hasher.write(what);
        self.0.digest.set(hasher.finish());
    }

    pub(crate) fn digest(&self) -> u64 {
        self.0.digest.get()
    }

    /// Has something done later. It must not wait.
    pub(crate) fn after(&self, delay: Duration, event: impl FnOnce() + 'static) -> Due {
        let number = self.0.planned.replace(self.0.planned.get() + 1);
        let due = (self.now_ns() + delay.as_nanos() as u64, number);
        self.0.events.borrow_mut().insert(due, Box::new(event));
        due
    }

    pub(crate) fn sleep(&self, duration: Duration) -> Sleep {
        let until_ns = self.now_ns().saturating_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX));
        Sleep { world: self.clone(), until_ns, waker: Rc::default(), due: None }
    }

    pub(crate) fn add(&self, process: Rc<Process>) {
        self.0.processes.borrow_mut().push(process);
    }

    pub(crate) fn remove(&self, process: &Rc<Process>) {
        self.0.processes.borrow_mut().retain(|it| !Rc::ptr_eq(it, process));
    }

    /// Lets one thing happen; false if nothing ever will.
    pub(crate) fn step(&self) -> bool {
        let first = self.0.events.borrow().keys().next().copied();
        if let Some(due) = first.filter(|(at_ns, _)| *at_ns <= self.now_ns()) {
            self.happen(due);
            return true;
        }
        if let Some((process, core)) = self.choose_ready() {
            process.turn(core);
            self.0.now_ns.set(self.now_ns() + 1 + self.below(TURN_NS_MAX));
            return true;
        }
        let Some(due) = first else { return false };
        self.0.now_ns.set(due.0);
        self.happen(due);
        true
    }

    /// One of the cores that can go on, each as likely as the others.
    fn choose_ready(&self) -> Option<(Rc<Process>, usize)> {
        let (mut chosen, mut count) = (None, 0);
        for process in self.0.processes.borrow().iter() {
            for core in (0..process.cores()).filter(|core| process.is_ready(*core)) {
                count += 1;
                if self.below(count) == 0 {
                    chosen = Some((process.clone(), core));
                }
            }
        }
        chosen
    }

    fn happen(&self, due: Due) {
        let event = self.0.events.borrow_mut().remove(&due);
        if let Some(event) = event {
            event();
        }
    }

    /// Lets so many things happen, wherever that leads: most of them happen while much is under way.
    pub(crate) fn run_steps(&self, steps: u64) {
        for _ in 0..steps {
            if !self.step() {
                return;
            }
        }
    }

    pub(crate) fn run_for(&self, duration: Duration) {
        self.run_until(duration, || false);
    }

    /// Runs until something is so; false if it was not within that time.
    pub(crate) fn run_until(&self, patience: Duration, is_so: impl Fn() -> bool) -> bool {
        let until_ns = self.now_ns() + patience.as_nanos() as u64;
        // So that time gets there, whatever else happens.
        self.after(patience, || {});
        while !is_so() {
            if self.now_ns() >= until_ns || !self.step() {
                return false;
            }
        }
        true
    }
}

/// Waits for a moment of virtual time.
pub(crate) struct Sleep {
    world: World,
    until_ns: u64,
    /// Of whoever asked last.
    waker: Rc<RefCell<Option<Waker>>>,
    due: Option<Due>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.world.now_ns() >= self.until_ns {
            return Poll::Ready(());
        }
        *self.waker.borrow_mut() = Some(context.waker().clone());
        if self.due.is_none() {
            let waker = self.waker.clone();
            let wake = move || {
                let waker = waker.take();
                if let Some(waker) = waker {
                    waker.wake();
                }
            };
            self.due =
                Some(self.world.after(Duration::from_nanos(self.until_ns - self.world.now_ns()), wake));
        }
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(due) = self.due {
            self.world.0.events.borrow_mut().remove(&due);
        }
    }
}

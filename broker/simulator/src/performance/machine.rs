//! Cores that run in parallel in virtual time.
//!
//! A step runs one job or polls one task, and keeps its core busy for as long as its work costs. What it sent
//! is released when it ends. As in the ring, wakeups and transfers wait until the core is idle, or for 50 µs.
//! One more core runs the producers, at no cost.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use reactor::host::set_host;
use reactor::{Host, Job};
use server::simulated::{Broker, Here, produced};
use slab::Slab;
use storage::disk::LocalFuture;

use super::costs::Work;
use super::device::{Device, Queue};
use crate::world::World;

const DEFERRAL_NS: u64 = 50_000;
/// Time passes even in a step without costs.
const STEP_NS_MIN: u64 = 50;

pub(super) struct Machine {
    pub(super) world: World,
    broker: Broker,
    cores: Vec<Core>,
    device: Queue,
    woken: Arc<WokenTasks>,
}

type Effect = Box<dyn FnOnce()>;
type Task = (LocalFuture<'static, ()>, Waker);

struct Core {
    host: Rc<dyn Host>,
    locals: RefCell<Here>,
    /// `None` while it is polled.
    tasks: RefCell<Slab<Option<Task>>>,
    queue: RefCell<VecDeque<Step>>,
    is_awake: Cell<bool>,
    work: Cell<Work>,
    /// Released at the end of this step.
    sent: RefCell<Vec<Effect>>,
    /// With the time of each.
    deferred: RefCell<Vec<(u64, Effect)>>,
}

enum Step {
    Job(Job),
    Poll(usize),
}

/// By core and key.
#[derive(Default)]
struct WokenTasks(Mutex<VecDeque<(usize, usize)>>);

impl WokenTasks {
    fn lock(&self) -> MutexGuard<'_, VecDeque<(usize, usize)>> {
        self.0.lock().expect("only one thread uses it")
    }
}

struct TaskWaker(Arc<WokenTasks>, (usize, usize));

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.0.lock().push_back(self.1);
    }
}

impl Machine {
    /// `host` makes each core's `Host`.
    pub(super) fn start(
        world: &World,
        broker: Broker,
        (cores, device): (usize, Device),
        host: impl Fn(&Weak<Self>, usize) -> Rc<dyn Host>,
    ) -> Rc<Self> {
        let machine = Rc::new_cyclic(|machine| {
            let core = |core| {
                let (locals, tasks, queue, is_awake, work, sent, deferred) = Default::default();
                Core { host: host(machine, core), locals, tasks, queue, is_awake, work, sent, deferred }
            };
            let (cores, device) = ((0..=cores).map(core).collect(), Queue::new(device));
            Self { world: world.clone(), broker, cores, device, woken: Arc::default() }
        });
        (0..cores).for_each(|core| machine.spawn(core, machine.broker.core()));
        machine
    }

    pub(super) fn broker(&self) -> &Broker {
        &self.broker
    }

    pub(super) fn client_core(&self) -> usize {
        self.cores.len() - 1
    }

    /// What the broker's cores have done so far.
    pub(super) fn work(&self) -> Work {
        (0..self.client_core()).fold(Work::default(), |sum, core| sum.plus(&self.work_of(core)))
    }

    pub(super) fn work_of(&self, core: usize) -> Work {
        self.cores[core].work.get()
    }

    pub(super) fn charge(&self, core: usize, count: impl FnOnce(&mut Work)) {
        if core != self.client_core() {
            let mut work = self.work_of(core);
            count(&mut work);
            self.cores[core].work.set(work);
        }
    }

    pub(super) fn spawn(&self, core: usize, task: LocalFuture<'static, ()>) {
        let mut tasks = self.cores[core].tasks.borrow_mut();
        let waker = Waker::from(Arc::new(TaskWaker(self.woken.clone(), (core, tasks.vacant_key()))));
        waker.wake_by_ref();
        tasks.insert(Some((task, waker)));
    }

    /// Returns whether the receiver is asleep.
    pub(super) fn send(self: &Rc<Self>, from: usize, to: usize, job: Job) -> bool {
        self.charge(from, |work| work.message_ends += 1);
        let this = self.clone();
        self.after_step(from, move || {
            this.cores[to].queue.borrow_mut().push_back(Step::Job(job));
            if !this.cores[to].is_awake.get() {
                this.clone().defer(from, move || this.wake(to));
            }
        });
        !self.cores[to].is_awake.get()
    }

    pub(super) fn after_step(&self, core: usize, effect: impl FnOnce() + 'static) {
        self.cores[core].sent.borrow_mut().push(Box::new(effect));
    }

    pub(super) fn defer(&self, core: usize, effect: impl FnOnce() + 'static) {
        self.cores[core].deferred.borrow_mut().push((self.world.now_ns(), Box::new(effect)));
    }

    pub(super) fn transfer(&self, bytes: u64, complete: impl FnOnce() + 'static) {
        let now_ns = self.world.now_ns();
        self.world.after(Duration::from_nanos(self.device.submit(now_ns, bytes) - now_ns), complete);
    }

    /// Returns false if `condition` does not hold within `timeout`.
    pub(super) fn run_until(self: &Rc<Self>, timeout: Duration, condition: impl Fn() -> bool) -> bool {
        self.world.run_until(timeout, || {
            self.queue_woken_tasks();
            condition()
        })
    }

    fn queue_woken_tasks(self: &Rc<Self>) {
        while let Some((core, key)) = self.woken.lock().pop_front() {
            self.cores[core].queue.borrow_mut().push_back(Step::Poll(key));
            self.wake(core);
        }
    }

    fn wake(self: &Rc<Self>, core: usize) {
        if !self.cores[core].is_awake.replace(true) {
            self.work_and_continue(core, || self.charge(core, |work| work.wakeups += 1));
        }
    }

    fn work_and_continue(self: &Rc<Self>, core: usize, work: impl FnOnce()) {
        let before_ns = self.work_of(core).cpu_ns();
        work();
        let (this, cost_ns) = (self.clone(), self.work_of(core).cpu_ns() - before_ns);
        let minimum_ns = if core == self.client_core() { 0 } else { STEP_NS_MIN };
        self.world.after(Duration::from_nanos(cost_ns.max(minimum_ns)), move || this.next_step(core));
    }

    fn next_step(self: &Rc<Self>, index: usize) {
        let core = &self.cores[index];
        core.sent.take().into_iter().for_each(|effect| effect());
        let step = core.queue.borrow_mut().pop_front();
        let is_due = |(since_ns, _): &(u64, Effect)| self.world.now_ns() >= since_ns + DEFERRAL_NS;
        if step.is_none() || core.deferred.borrow().first().is_some_and(is_due) {
            core.deferred.take().into_iter().for_each(|(_, effect)| effect());
        }
        let Some(step) = step else { return core.is_awake.set(false) };
        self.work_and_continue(index, || self.on(index, || self.run(index, step)));
    }

    fn run(&self, core: usize, step: Step) {
        match step {
            Step::Job(job) => {
                self.charge(core, |work| work.message_ends += 1);
                job();
            }
            Step::Poll(key) => self.poll(core, key),
        }
        if self.broker.is_open() {
            self.charge(core, |work| (work.batches, work.appended_bytes) = produced());
        }
    }

    fn poll(&self, core: usize, key: usize) {
        let tasks = &self.cores[core].tasks;
        let Some((mut task, waker)) = tasks.borrow_mut().get_mut(key).and_then(Option::take) else { return };
        self.charge(core, |work| work.polls += 1);
        if task.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
            tasks.borrow_mut().remove(key);
        } else {
            tasks.borrow_mut()[key] = Some((task, waker));
        }
    }

    fn on(&self, core: usize, work: impl FnOnce()) {
        let core = &self.cores[core];
        set_host(core.host.clone());
        core.locals.borrow_mut().swap();
        work();
        core.locals.borrow_mut().swap();
    }

    /// Drops all tasks, and everything else that refers to the machine.
    pub(super) fn stop(&self) {
        for (index, core) in self.cores.iter().enumerate() {
            self.on(index, || drop((core.tasks.take(), core.queue.take())));
            drop(core.locals.take());
        }
        self.cores.iter().for_each(|core| drop((core.tasks.take(), core.sent.take(), core.deferred.take())));
        self.world.cancel_events();
    }
}

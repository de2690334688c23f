//! A simulated process: cores that are polled one at a time, each with its own `Host`. It can be killed at
//! any step.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::{Rc, Weak};
use std::time::Duration;

use reactor::buffers::BufferPool;
use reactor::host::set_host;
use reactor::{Conn, Host, Job, Listener, Load, Pool, Socket, Stream};
use server::simulated::Here;
use storage::disk::memory::{Executor, Random, pause};
use storage::disk::{Class, Disk, LocalFuture};
#[cfg(test)]
use test_support::allocations::HeapTraffic;

use crate::connection::{self, SimulatedConn, SimulatedListener};
use crate::network::{SharedNetwork, Teardown};
use crate::timeline::Timeline;
use crate::trace;

pub(crate) struct Process {
    name: Rc<str>,
    pub(crate) address: IpAddr,
    pub(crate) number: u64,
    timeline: Timeline,
    network: SharedNetwork,
    cores: Vec<Core>,
    random: RefCell<Random>,
    /// The offset of the wall clock from the true time.
    clock_offset_ms: Cell<i64>,
    /// Whether it has exited or was killed.
    is_dead: Cell<bool>,
    is_killed: Cell<bool>,
    /// As after SIGSTOP: no core runs, but the kernel still accepts connections and data.
    pub(crate) is_frozen: Cell<bool>,
    /// The longest time for which a core loses its CPU to other processes.
    preemption_ns_max: Cell<u64>,
    /// The number of cores whose main task has returned.
    returned: Cell<usize>,
    /// Whether the process called `exit`.
    has_exited: Cell<bool>,
    /// The number of tasks and timers that the process has started.
    pub(crate) tasks_and_timers: Cell<u64>,
    pub(crate) polls: Cell<u64>,
    /// A step takes no virtual time while it runs, so its budget is spent after this many checks.
    budget_checks: Cell<u32>,
    checks_left: Cell<u32>,
    /// The most that one job or poll has done.
    #[cfg(test)]
    largest_step: Cell<HeapTraffic>,
}

struct Core {
    executor: Executor,
    /// Jobs sent to this core, by sender. Each sender's jobs stay in order; the order between senders is
    /// random.
    mailbox: RefCell<Vec<VecDeque<Job>>>,
    /// The virtual time that this core's steps have taken.
    busy_ns: Cell<u64>,
    /// As in a blocking system call: this core does not run, but the others do.
    is_stuck: Cell<bool>,
    core_locals: RefCell<Here>,
    buffers: Rc<BufferPool>,
    disks: RefCell<Vec<Rc<dyn Disk>>>,
}

/// The panic payload with which a process unwinds when it calls `exit`.
struct Exit;

impl Process {
    /// Use `World::start_process`, which also schedules it.
    pub(crate) fn new(
        timeline: &Timeline,
        network: &SharedNetwork,
        name: &str,
        address: IpAddr,
        cores: usize,
        disks: &[Rc<dyn Disk>],
    ) -> Rc<Self> {
        let mut random = timeline.fork_random();
        let mut core = || Core {
            executor: Executor::new(random.any()),
            mailbox: RefCell::new((0..cores).map(|_| VecDeque::new()).collect()),
            busy_ns: Cell::new(0),
            is_stuck: Cell::new(false),
            core_locals: RefCell::default(),
            buffers: Rc::new(BufferPool::poisoned()),
            disks: RefCell::new(disks.to_vec()),
        };
        let all = (0..cores).map(|_| core()).collect();
        let number = random.any();
        let process = Rc::new(Self {
            name: Rc::from(name),
            address,
            number,
            timeline: timeline.clone(),
            network: network.clone(),
            cores: all,
            random: RefCell::new(random),
            clock_offset_ms: Cell::new(0),
            is_dead: Cell::new(false),
            is_killed: Cell::new(false),
            is_frozen: Cell::new(false),
            preemption_ns_max: Cell::new(0),
            returned: Cell::new(0),
            has_exited: Cell::new(false),
            tasks_and_timers: Cell::new(0),
            polls: Cell::new(0),
            budget_checks: Cell::new(BUDGET_CHECKS[number as usize % BUDGET_CHECKS.len()]),
            checks_left: Cell::new(0),
            #[cfg(test)]
            largest_step: Cell::default(),
        });
        network.borrow_mut().set_power(address, true);
        process
    }

    pub(crate) fn spawn(self: &Rc<Self>, core: usize, task: impl Future<Output = ()> + 'static) {
        self.cores[core].executor.spawn(task);
    }

    /// Spawns a core's main task. The process has finished when all of them have returned.
    pub(crate) fn run(self: &Rc<Self>, core: usize, main: impl Future<Output = ()> + 'static) {
        let process = Rc::downgrade(self);
        self.spawn(core, async move {
            main.await;
            if let Some(process) = process.upgrade() {
                process.returned.set(process.returned.get() + 1);
            }
        });
    }

    pub(crate) fn has_returned(&self) -> bool {
        self.returned.get() == self.cores.len()
    }

    /// Runs `work` on a core, with that core's thread-local state installed.
    pub(crate) fn on<R>(self: &Rc<Self>, core: usize, work: impl FnOnce() -> R) -> R {
        set_host(Rc::new(CoreHost { process: Rc::downgrade(self), core, timeline: self.timeline.clone() }));
        trace::set_current_process(&self.name);
        let core_locals = &self.cores[core].core_locals;
        core_locals.borrow_mut().swap();
        let done = catch_unwind(AssertUnwindSafe(work));
        core_locals.borrow_mut().swap();
        done.unwrap_or_else(|panic| resume_unwind(panic))
    }

    pub(crate) fn cores(&self) -> usize {
        self.cores.len()
    }

    /// Whether the core has a job or task to run.
    pub(crate) fn is_ready(&self, core: usize) -> bool {
        let core = &self.cores[core];
        let has_jobs = core.mailbox.borrow().iter().any(|mailbox| !mailbox.is_empty());
        let is_stopped = self.is_dead.get() || self.is_frozen.get() || core.is_stuck.get();
        !is_stopped && (has_jobs || !core.executor.is_idle())
    }

    pub(crate) fn set_stuck(&self, core: usize, is_stuck: bool) {
        self.cores[core].is_stuck.set(is_stuck);
    }

    /// Returns the most that one step does during `run`, with the smallest budget. Offloaded work is no step.
    #[cfg(test)]
    pub(crate) fn largest_step_of(&self, run: impl FnOnce()) -> HeapTraffic {
        self.budget_checks.set(BUDGET_CHECKS[0]);
        self.largest_step.take();
        run();
        self.largest_step.get()
    }

    /// Runs one job, or polls one task.
    pub(crate) fn step(self: &Rc<Self>, core: usize) {
        let job = self.next_job(core);
        let step = || match job {
            Some(job) => job(),
            None => self.polls.update(|polls| polls + u64::from(self.cores[core].executor.step())),
        };
        #[cfg(test)]
        let step = || self.largest_step.update(|it| it.max_with(step));
        self.checks_left.set(self.budget_checks.get());
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| self.on(core, step))) {
            if !panic.is::<Exit>() {
                resume_unwind(panic);
            }
            self.has_exited.set(true);
            self.is_dead.set(true);
        }
        if self.preemption_ns_max.get() > 0 && self.timeline.below(TIME_SLICE_STEPS) == 0 {
            let time = Duration::from_nanos(self.timeline.below(self.preemption_ns_max.get()));
            let this = self.clone();
            self.set_stuck(core, true);
            self.timeline.after(time, move || this.set_stuck(core, false));
        }
    }

    pub(crate) fn set_preemption(&self, time_max: Duration) {
        self.preemption_ns_max.set(time_max.as_nanos() as u64);
    }

    pub(crate) fn add_busy_time(&self, core: usize, time_ns: u64) {
        self.cores[core].busy_ns.update(|busy_ns| busy_ns + time_ns);
    }

    fn next_job(&self, core: usize) -> Option<Job> {
        let core = &self.cores[core];
        let mut mailbox = core.mailbox.borrow_mut();
        let mut random = self.random.borrow_mut();
        let senders: Vec<usize> = (0..mailbox.len()).filter(|sender| !mailbox[*sender].is_empty()).collect();
        if senders.is_empty() || (!core.executor.is_idle() && random.one_in(2)) {
            return None;
        }
        mailbox[senders[random.below(senders.len() as u64) as usize]].pop_front()
    }

    pub(crate) fn has_exited(&self) -> bool {
        self.has_exited.get()
    }

    pub(crate) fn is_killed(&self) -> bool {
        self.is_killed.get()
    }

    /// Makes the wall clock jump.
    pub(crate) fn set_clock_offset_ms(&self, offset_ms: i64) {
        self.clock_offset_ms.set(offset_ms);
    }

    /// Kills the process at once. `teardown` determines what its peers notice.
    pub(crate) fn kill(self: &Rc<Self>, teardown: Teardown) {
        self.is_dead.set(true);
        self.is_killed.set(true);
        self.network.borrow_mut().set_power(self.address, teardown == Teardown::Closed);
        self.network.borrow_mut().abandon(self.number, teardown);
        for core in 0..self.cores.len() {
            self.on(core, || {
                self.cores[core].executor.kill();
                let jobs: Vec<_> =
                    self.cores[core].mailbox.borrow_mut().iter_mut().map(std::mem::take).collect();
                drop(jobs);
            });
            drop(self.cores[core].core_locals.take());
            self.cores[core].disks.take();
        }
    }
}

/// A core's `Host`. It refers to its process weakly, because the process owns everything that holds a host.
struct CoreHost {
    process: Weak<Process>,
    core: usize,
    timeline: Timeline,
}

impl CoreHost {
    fn process(&self) -> Rc<Process> {
        self.process.upgrade().expect("a process outlives its tasks")
    }
}

impl Host for CoreHost {
    fn core(&self) -> usize {
        self.core
    }

    fn cores(&self) -> usize {
        self.process().cores.len()
    }

    fn now_ns(&self) -> u64 {
        self.timeline.now_ns()
    }

    fn wall_ms(&self) -> i64 {
        self.timeline.wall_ms() + self.process().clock_offset_ms.get()
    }

    fn random(&self) -> u64 {
        self.process().random.borrow_mut().any()
    }

    fn sleep(&self, duration: Duration) -> LocalFuture<'static, ()> {
        self.process().tasks_and_timers.update(|count| count + 1);
        Box::pin(self.timeline.sleep(duration))
    }

    fn spawn(&self, _class: Class, task: LocalFuture<'static, ()>) {
        let process = self.process();
        process.tasks_and_timers.update(|count| count + 1);
        // Tasks spawned by a dying process never run.
        if !process.is_dead.get() {
            process.cores[self.core].executor.spawn(task);
        }
    }

    fn yield_as(&self, _class: Class) -> LocalFuture<'static, ()> {
        Box::pin(pause(1))
    }

    fn is_budget_spent(&self) -> bool {
        let left = &self.process().checks_left;
        left.replace(left.get().saturating_sub(1)) == 0
    }

    fn is_round_spent(&self) -> bool {
        self.timeline.has_saturated_cores() && self.process().random.borrow_mut().one_in(4)
    }

    fn send(&self, core: usize, job: Job) -> bool {
        let process = self.process();
        if process.is_dead.get() {
            return false;
        }
        let was_waiting = !process.is_ready(core);
        process.cores[core].mailbox.borrow_mut()[self.core].push_back(job);
        was_waiting
    }

    fn offload_to(&self, _pool: Pool, work: Job) -> LocalFuture<'static, u64> {
        let (process, timeline) = (self.process(), self.timeline.clone());
        let done = Rc::new(Cell::new(false));
        let is_done = done.clone();
        let delay = Duration::from_nanos(timeline.below(OFFLOADED_NS_MAX));
        timeline.after(delay, move || {
            if !process.is_dead.get() {
                work();
                done.set(true);
            }
        });
        Box::pin(async move {
            timeline.sleep(delay).await;
            while !is_done.get() {
                pause(1).await;
            }
            0
        })
    }

    fn listen(&self, address: SocketAddr, backlog: i32) -> io::Result<Rc<dyn Listener>> {
        self.bind(address, backlog).and_then(|socket| socket.listen().map(|()| socket))
    }

    fn bind(&self, address: SocketAddr, _backlog: i32) -> io::Result<Rc<dyn Listener>> {
        let process = self.process();
        if address.ip() != process.address {
            return Err(io::ErrorKind::AddrNotAvailable.into());
        }
        process.network.borrow_mut().bind(process.number, address)?;
        Ok(Rc::new(SimulatedListener { network: process.network.clone(), process: process.number, address }))
    }

    fn connect(&self, address: SocketAddr) -> LocalFuture<'static, io::Result<Rc<dyn Conn>>> {
        let process = self.process();
        Box::pin(connection::connect(process.network.clone(), process.number, process.address, address))
    }

    fn adopt(&self, socket: Socket) -> io::Result<Rc<dyn Conn>> {
        match socket.stream {
            Stream::Simulated(end) => Ok(SimulatedConn::open(&self.process().network, end)),
            Stream::Kernel(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    fn connections_max(&self) -> usize {
        CONNECTIONS_MAX
    }

    fn buffers(&self) -> Rc<BufferPool> {
        self.process().cores[self.core].buffers.clone()
    }

    fn disks(&self) -> Vec<Rc<dyn Disk>> {
        self.process().cores[self.core].disks.borrow().clone()
    }

    fn load(&self) -> Load {
        let mailbox = self.process().cores[self.core].mailbox.borrow().iter().map(VecDeque::len).sum();
        Load { mailbox, ..Load::default() }
    }

    fn busy_ns(&self) -> u64 {
        self.process().cores[self.core].busy_ns.get()
    }

    fn exit(&self, _status: i32) -> ! {
        resume_unwind(Box::new(Exit))
    }
}

const BUDGET_CHECKS: [u32; 4] = [1, 4, 32, 1000];
/// On a busy CPU, a core runs this many steps at a time on average.
const TIME_SLICE_STEPS: u64 = 50;
const CONNECTIONS_MAX: usize = 1000;
/// How long a helper thread may take for its work.
const OFFLOADED_NS_MAX: u64 = 3_000_000;

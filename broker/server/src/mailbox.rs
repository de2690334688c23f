//! Messages between cores. Each core registers its components by type, and a message is addressed to one of
//! them: `mailbox.on(core, |maintenance: &Rc<Maintenance>| ...)`.
//!
//! The synchronous part of the work runs on the target core in the order sent, per pair of cores. Its future
//! completes there, and the result comes back as another message.
//!
//! Work *for a client* passes through the target's [`ClientQueue`]. It stays in order, and behind all earlier
//! messages, but on a saturated core other messages overtake it.

use std::any::{Any, TypeId, type_name};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;

use foldhash::HashMap;
use reactor::stalls::{Work, name_work};
use reactor::{Handle, Job, Message, host};
use storage::disk::{Class, LocalFuture};

use crate::client_queue::ClientQueue;
use crate::metrics::Metrics;
use crate::placement::Placement;
use crate::promise::{Assured, Promise, promise};

mod scatter;
pub(crate) mod timed;

use timed::timed;

/// The work's result, and the nanoseconds that the other core spent on it if quotas are set.
type WorkResult = (Box<dyn Any + Send>, u64);

/// One core's components, by type. There are few, so a linear search is the fastest lookup.
#[derive(Default)]
pub(crate) struct Components(Vec<(TypeId, Box<dyn Any>)>);

thread_local! {
    static COMPONENTS: RefCell<Components> = const { RefCell::new(Components(Vec::new())) };
}

/// Makes `component` the recipient of this core's messages for its type. Called when the core starts.
pub(crate) fn register<T: 'static>(component: &Rc<T>) {
    COMPONENTS.with_borrow_mut(|all| all.0.push((TypeId::of::<T>(), Box::new(component.clone()))));
}

/// Returns the current core's component of this type, for work that arrives from another thread.
///
/// # Panics
/// If no such component is registered.
#[inline]
pub(crate) fn local<T: 'static>() -> Rc<T> {
    find_local().expect("components are registered when the core starts")
}

/// Like [`local`], for a component that only some nodes have.
#[inline]
pub(crate) fn find_local<T: 'static>() -> Option<Rc<T>> {
    COMPONENTS.with_borrow(|all| {
        let (_, component) = all.0.iter().find(|(type_id, _)| *type_id == TypeId::of::<T>())?;
        component.downcast_ref().cloned()
    })
}

/// Makes a message of work for a client.
pub(crate) fn for_client(work: impl FnOnce() + Send + 'static) -> Job {
    Box::new(move || local::<Mailbox>().clients.run(work))
}

/// Swaps the thread's components, for the simulator, which runs all cores on one thread.
pub(crate) fn swap_components(other: &mut Components) {
    COMPONENTS.with_borrow_mut(|all| std::mem::swap(all, other));
}

/// Sends one core's messages and receives their results.
pub(crate) struct Mailbox {
    core: usize,
    cores: usize,
    metrics: Rc<Metrics>,
    placement: Rc<Placement>,
    pub(crate) clients: Rc<ClientQueue>,
    next_id: Cell<u64>,
    /// The results that this core is waiting for, by the id sent with the work.
    waiting: RefCell<HashMap<u64, Promise<WorkResult>>>,
    cores_used: Cell<CoresUsed>,
    is_timed: Cell<bool>,
    spent_ns: Cell<u64>,
    /// The work for a partition that is being moved, in order.
    held: RefCell<Vec<HeldWork>>,
}

/// Sends work to the core that it is given.
type HeldWork = Box<dyn FnOnce(usize)>;

/// Which cores were given work since the last [`Mailbox::take_cores_used`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CoresUsed {
    #[default]
    Unused,
    /// Exactly one other core, which was asleep.
    Woken(usize),
    /// Exactly one other core, which was awake.
    Awake(usize),
    /// This core, or several cores.
    Mixed,
}

impl CoresUsed {
    fn and(self, core: usize, woken: bool) -> Self {
        match self {
            Self::Unused if woken => Self::Woken(core),
            Self::Unused => Self::Awake(core),
            Self::Woken(before) | Self::Awake(before) if before == core => self,
            _ => Self::Mixed,
        }
    }
}

impl Mailbox {
    pub(crate) fn new(core: usize, cores: usize, metrics: Rc<Metrics>, placement: Rc<Placement>) -> Self {
        let (next_id, waiting, cores_used, is_timed, spent_ns, held) = Default::default();
        let clients = ClientQueue::new(|| local::<Self>().clients.clone());
        Self {
            core,
            cores,
            metrics,
            placement,
            clients,
            next_id,
            waiting,
            cores_used,
            is_timed,
            spent_ns,
            held,
        }
    }

    /// Whether other cores measure the time that they spend on this core's work, for request quotas.
    pub(crate) fn is_timed(&self) -> bool {
        self.is_timed.get()
    }

    pub(crate) fn set_timed(&self, is_timed: bool) {
        self.is_timed.set(is_timed);
    }

    fn expect_result(&self) -> (u64, Assured<WorkResult>) {
        let id = self.next_id.get();
        self.next_id.set(id + 1);
        let (promise, promised) = promise();
        self.waiting.borrow_mut().insert(id, promise);
        (id, Assured(promised))
    }

    /// Returns a function that a thread outside the cores must call with a result, and the wait for that.
    pub(crate) fn expect_from_thread<R: Send + 'static>(
        &self,
        cores: Handle,
    ) -> (impl FnOnce(R) + Send + use<R>, LocalFuture<'static, R>) {
        let ((id, promised), core) = (self.expect_result(), self.core);
        let deliver = move |result: R| {
            cores.send(core, Box::new(move || local::<Self>().deliver(id, (Box::new(result), 0))))
        };
        (
            deliver,
            Box::pin(async move { *promised.await.0.downcast().expect("the result has the expected type") }),
        )
    }

    pub(crate) fn take_cores_used(&self) -> CoresUsed {
        self.cores_used.take()
    }

    /// Records that the request being handled has work on this core.
    pub(crate) fn record_local_work(&self) {
        self.cores_used.set(CoresUsed::Mixed);
    }

    pub(crate) fn add_spent_ns(&self, spent_ns: u64) {
        self.spent_ns.set(self.spent_ns.get() + spent_ns);
    }

    /// Returns and resets the time that other cores have spent on work that this core waited for.
    pub(crate) fn take_spent_ns(&self) -> u64 {
        self.spent_ns.take()
    }

    fn deliver(&self, id: u64, result: WorkResult) {
        let promise = self.waiting.borrow_mut().remove(&id);
        promise.expect("each result is awaited exactly once").fulfil(result);
    }

    /// Runs `work` on the component `T` of `core`, and resolves to its result. On the current core the work
    /// starts at once.
    pub(crate) fn on<T, R, F>(&self, core: usize, work: F) -> LocalFuture<'static, R>
    where
        T: 'static,
        R: Send + 'static,
        F: FnOnce(&Rc<T>) -> LocalFuture<'static, R> + Send + 'static,
    {
        if core == self.core {
            self.record_local_work();
            return work(&local());
        }
        let (sender, promised) = self.expect_reply(type_name::<F>());
        self.post(core, Box::new(move || sender.reply(sender.start(), work(&local()))));
        result_of(promised)
    }

    /// Like [`Self::on`], for work that must stay in order with clients' appends.
    pub(crate) fn on_for_client<T, R, F>(&self, core: usize, work: F) -> LocalFuture<'static, R>
    where
        T: 'static,
        R: Send + 'static,
        F: FnOnce(&Rc<T>) -> LocalFuture<'static, R> + Send + 'static,
    {
        if core == self.core {
            self.record_local_work();
            return work(&local());
        }
        let (sender, promised) = self.expect_reply(type_name::<F>());
        self.post(core, for_client(move || sender.reply(sender.start(), work(&local()))));
        result_of(promised)
    }

    fn expect_reply(&self, work: &'static str) -> (Sender, Assured<WorkResult>) {
        let (id, promised) = self.expect_result();
        (Sender { core: self.core, id, is_timed: self.is_timed(), work: Work::Named(work) }, promised)
    }

    /// Like [`Self::on`], for work of many requests, whose time counts towards no client's quota.
    pub(crate) fn on_unmetered<T, R, F>(&self, core: usize, work: F) -> LocalFuture<'static, R>
    where
        T: 'static,
        R: Send + 'static,
        F: FnOnce(&Rc<T>) -> LocalFuture<'static, R> + Send + 'static,
    {
        let was_timed = self.is_timed.replace(false);
        let result = self.on(core, work);
        self.is_timed.set(was_timed);
        result
    }

    /// Sends a job to another core and counts the hop.
    pub(crate) fn post(&self, core: usize, job: Job) {
        self.count_hop(core, host().send(core, job));
    }

    /// Like [`Self::post`], for a message that is used again.
    #[inline]
    pub(crate) fn post_message(&self, core: usize, message: Box<dyn Message>) {
        self.count_hop(core, host().send_message(core, message));
    }

    fn count_hop(&self, core: usize, woken: bool) {
        self.metrics.hops.add(1);
        self.cores_used.set(self.cores_used.get().and(core, woken));
    }

    /// Keeps work for the partition that is being moved. Afterwards `send` is called with its owner.
    pub(crate) fn hold(&self, send: impl FnOnce(usize) + 'static) {
        self.held.borrow_mut().push(Box::new(send));
    }

    /// Ends the pause of a move. The held work is sent before any later work can be.
    pub(crate) fn release_held(&self) {
        let core = self.placement.resume();
        self.held.take().into_iter().for_each(|send| send(core));
    }

    /// Runs `work` on the component `T` of every core and waits for all results.
    pub(crate) async fn on_every_core<T, R, F>(&self, work: F) -> Vec<R>
    where
        T: 'static,
        R: Send + 'static,
        F: Fn(&Rc<T>) -> LocalFuture<'static, R> + Clone + Send + 'static,
    {
        in_order(self.cores, &mut move |core| self.on(core, work.clone())).await
    }
}

// These are compiled once for each type of result, whereas their callers are compiled for each closure.

/// The core that waits for a result.
#[derive(Clone, Copy)]
struct Sender {
    core: usize,
    id: u64,
    is_timed: bool,
    work: Work,
}

impl Sender {
    fn start(self) -> u64 {
        name_work(self.work);
        self.clock_ns()
    }

    /// Stands still unless the work is timed.
    fn clock_ns(self) -> u64 {
        if self.is_timed { host().now_ns() } else { 0 }
    }

    /// Completes the work that started at `started_ns`, and sends its result.
    #[inline(never)]
    fn reply<R: Send + 'static>(self, started_ns: u64, mut running: LocalFuture<'static, R>) {
        let spent_ns = Cell::new(self.clock_ns() - started_ns);
        let running = poll_fn(move |context| {
            name_work(self.work);
            running.as_mut().poll(context)
        });
        let completing = async move {
            let output = if self.is_timed {
                timed(running, |time_ns| spent_ns.set(spent_ns.get() + time_ns)).await
            } else {
                running.await
            };
            self.send((Box::new(output), spent_ns.get()));
        };
        host().spawn(Class::Append, Box::pin(completing));
    }

    fn send(self, result: WorkResult) {
        host().send(self.core, Box::new(move || local::<Mailbox>().deliver(self.id, result)));
    }
}

fn result_of<R: 'static>(promised: Assured<WorkResult>) -> LocalFuture<'static, R> {
    Box::pin(async move {
        let (output, spent_ns) = promised.await;
        if spent_ns > 0 {
            local::<Mailbox>().add_spent_ns(spent_ns);
        }
        *output.downcast::<R>().expect("the result has the work's return type")
    })
}

/// Starts the work of every core, and then collects the results.
async fn in_order<R>(cores: usize, start: &mut dyn FnMut(usize) -> LocalFuture<'static, R>) -> Vec<R> {
    let running: Vec<_> = (0..cores).map(start).collect();
    let mut results = Vec::with_capacity(cores);
    for result in running {
        results.push(result.await);
    }
    results
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_woken_core_is_distinguished_from_other_cases() {
        assert_eq!(CoresUsed::Unused.and(1, true), CoresUsed::Woken(1));
        assert_eq!(
            CoresUsed::Woken(1).and(1, false),
            CoresUsed::Woken(1),
            "more work for a core that was just woken"
        );
        assert_eq!(CoresUsed::Woken(1).and(2, true), CoresUsed::Mixed);
        assert_eq!(CoresUsed::Unused.and(1, false), CoresUsed::Awake(1));
        assert_eq!(CoresUsed::Mixed.and(1, true), CoresUsed::Mixed);
    }
}

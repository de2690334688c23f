//! The io_uring runtime: each core has a glommio executor, plus our own ring for sockets and direct file I/O.
//!
//! glommio only schedules tasks. It does no I/O, because its rings interrupt the core for each completion and
//! its files may end up polling a device that does not support polling. It never sleeps either; see `event_loop`.
#![allow(unsafe_code)]

mod conn;
mod driver;
mod event_loop;
mod executor;
mod file;
mod inbox;
mod input;
mod lanes;
mod open_file;
mod pacing;
mod registered;
mod sends;
mod setup;
mod slots;
mod tasks;
mod timers;
mod transfer;
mod wakeups;
mod yields;

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use glommio::task::JoinHandle;
use glommio::{Latency, LocalExecutor, Shares, TaskQueueHandle, executor, spawn_local_into};
use storage::disk::{Class, Disk, LocalFuture};

use self::conn::{RingConn, RingListener};
use self::driver::Driver;
use self::event_loop::EventLoop;
use self::file::RingDisk;
pub use self::lanes::background_transfers_max;

use self::wakeups::Eventfd;
use self::yields::YieldClass;
use crate::affinity;
use crate::blocking::BlockingDisk;
use crate::buffers::BufferPool;

use crate::clock;
use crate::core_context::CoreContext;
use crate::host::{Conn, Host, Job, Listener, Load, Message, Pool, Socket, clear_host, set_host};
use crate::mailbox::{Mail, Mailbox, Wakeup};
use crate::plan::{Hardware, Kind, Layout, Options};
use crate::socket;
use crate::stalls::Work;

/// Creates a mailbox and the eventfd that wakes its core.
pub(crate) fn mailbox() -> io::Result<(Arc<Mailbox>, OwnedFd)> {
    let wakeup = Eventfd::new()?;
    let eventfd = wakeup.try_clone()?;
    Ok((Arc::new(Mailbox::new(Box::new(wakeup))), eventfd))
}

/// Tests whether a core can sleep in its ring. Returns the missing kernel feature, if any.
pub(crate) fn probe_sleep() -> io::Result<Option<&'static str>> {
    let wakeup = Eventfd::new()?;
    let driver = Driver::new(wakeup.try_clone()?, 0, 1, 1)?;
    // The second wakeup distinguishes a multishot poll (Linux 5.13) from one that must be re-armed.
    for _ in 0..2 {
        wakeup.signal();
        match driver.wait(Some(PROBE_TIMEOUT.as_nanos() as u64)) {
            // `IORING_ENTER_EXT_ARG` needs Linux 5.11.
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => return Ok(Some("EXT_ARG")),
            waited => waited?,
        }
        driver.reap();
        if !driver.is_wakeup_armed() {
            return Ok(Some("multishot POLL_ADD"));
        }
    }
    Ok(None)
}

/// The body of a core's thread.
pub(crate) fn run(
    ctx: CoreContext,
    eventfd: OwnedFd,
    options: &Options,
    main: &dyn Fn() -> LocalFuture<'static, ()>,
    ready: &dyn Fn(io::Result<()>) -> bool,
) {
    let (executor, driver) = match set_up(&ctx, eventfd, options) {
        Ok(parts) => parts,
        Err(error) => {
            ready(Err(error));
            return;
        }
    };
    if !ready(Ok(())) {
        return;
    }
    let ctx = Rc::new(ctx);
    let _panic_guard = ctx.panic_guard();
    executor.run(async {
        let ring = Rc::new(RingHost::new(ctx.clone(), driver.clone(), options));
        set_host(ring.clone());
        ring.spawn(Class::Append, Box::pin(ctx.main(main())));
        let event_loop = ring.event_loop.clone();
        ring.spawn_task(Class::Append, Box::pin(async move { event_loop.share_core().await })).await;
    });
    // Order: drop the tasks first, since they hold the driver's futures; then wait for the transfers that
    // they left in flight.
    drop(executor);
    clear_host();
    if let Err(error) = driver.drain_transfers() {
        tracing::error!(%error, core = ctx.core, "failed to wait for in-flight writes at shutdown");
    }
}

fn set_up(ctx: &CoreContext, wakeup: OwnedFd, options: &Options) -> io::Result<(LocalExecutor, Rc<Driver>)> {
    // Set up one core at a time; see `executor`.
    static SETUP_LOCK: Mutex<()> = Mutex::new(());
    let _guard = SETUP_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    // Order: allocate the ring on the core's NUMA node, but start glommio's thread from the helper CPUs.
    affinity::bind(ctx.cpu.as_slice())?;
    let driver =
        Driver::new(wakeup, ctx.plan.registered_bytes, ctx.shared.dirs.len(), ctx.shared.mailboxes.len())?;
    driver.apply_options(options, ctx.core);
    if options.napi_us(ctx.core).is_some() {
        ctx.stalls.expect_kernel_polling();
    }
    options.affinity.bind_helper()?;
    let executor = executor::create()?;
    affinity::bind(ctx.cpu.as_slice())?;
    Ok((executor, driver))
}

/// glommio's task queues, one per class.
#[derive(Clone, Copy)]
struct Queues {
    append: TaskQueueHandle,
    read: TaskQueueHandle,
    background: TaskQueueHandle,
}

impl Queues {
    fn new(ctx: &CoreContext) -> Self {
        let queue =
            |shares, name| executor().create_task_queue(Shares::Static(shares), Latency::NotImportant, name);
        let shares = ctx.plan.shares;
        Self {
            append: queue(shares.append, "append"),
            read: queue(shares.read, "read"),
            background: queue(shares.background, "background"),
        }
    }

    fn of(&self, class: Class) -> TaskQueueHandle {
        match class {
            Class::Append => self.append,
            Class::Read => self.read,
            Class::Background => self.background,
        }
    }
}

struct RingHost {
    ctx: Rc<CoreContext>,
    driver: Rc<Driver>,
    event_loop: Rc<EventLoop>,
    queues: Queues,
    disks: Vec<Rc<dyn Disk>>,
}

impl RingHost {
    fn new(ctx: Rc<CoreContext>, driver: Rc<Driver>, options: &Options) -> Self {
        let disks = (0..ctx.shared.dirs.len()).map(|dir| {
            let blocking = BlockingDisk::new(ctx.clone(), dir);
            let disk: Rc<dyn Disk> = Rc::new(RingDisk::new(ctx.clone(), driver.clone(), blocking));
            disk
        });
        let polls_in_kernel = options.napi_us(ctx.core).is_some();
        Self {
            event_loop: Rc::new(EventLoop::new(ctx.clone(), driver.clone(), polls_in_kernel)),
            queues: Queues::new(&ctx),
            disks: disks.collect(),
            ctx,
            driver,
        }
    }

    fn yield_in(&self, class: YieldClass) -> LocalFuture<'static, ()> {
        let (resumed, driver) = (self.event_loop.yields.wait(class), self.driver.clone());
        Box::pin(async move {
            resumed.await;
            // The task is likely to use its whole budget again, which no response should wait for.
            driver.submit_sends();
        })
    }

    #[track_caller]
    fn spawn_task(&self, class: Class, task: LocalFuture<'static, ()>) -> JoinHandle<()> {
        let event_loop = self.event_loop.clone();
        let task = event_loop.tasks.add(task, class, Work::of_caller());
        let running = poll_fn(move |context| {
            let _panic_guard = event_loop.ctx.panic_guard();
            task.run(context, |class, work| event_loop.end_poll(class, work))
        });
        spawn_local_into(running, self.queues.of(class)).expect(QUEUE).detach()
    }
}

const QUEUE: &str = "task queues live as long as the executor";

impl Host for RingHost {
    fn core(&self) -> usize {
        self.ctx.core
    }

    fn cores(&self) -> usize {
        self.ctx.shared.mailboxes.len()
    }

    fn layout(&self) -> Layout {
        Layout { kind: Kind::Ring, pinned_cpus: self.ctx.shared.pinned_cpus.clone() }
    }

    fn hardware(&self) -> Hardware {
        self.ctx.shared.hardware.clone()
    }

    fn now_ns(&self) -> u64 {
        self.ctx.stalls.now_ns()
    }

    fn wall_ms(&self) -> i64 {
        clock::wall_ms()
    }

    fn random(&self) -> u64 {
        self.ctx.random.next()
    }

    fn sleep(&self, duration: Duration) -> LocalFuture<'static, ()> {
        let duration_ns = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Box::pin(self.event_loop.timers.until(self.now_ns().saturating_add(duration_ns)))
    }

    fn spawn(&self, class: Class, task: LocalFuture<'static, ()>) {
        self.spawn_task(class, task);
    }

    fn yield_as(&self, class: Class) -> LocalFuture<'static, ()> {
        self.yield_in(class.into())
    }

    fn yield_as_client(&self) -> LocalFuture<'static, ()> {
        self.yield_in(YieldClass::Client)
    }

    fn is_round_spent(&self) -> bool {
        self.ctx.is_round_spent()
    }

    fn is_budget_spent(&self) -> bool {
        self.ctx.stalls.is_budget_spent()
    }

    fn send(&self, core: usize, job: Job) -> bool {
        self.event_loop.wakeups.send(core, Mail::Job(job), || self.now_ns())
    }

    fn send_message(&self, core: usize, message: Box<dyn Message>) -> bool {
        self.event_loop.wakeups.send(core, Mail::Message(message), crate::recent_ns)
    }

    fn offload_to(&self, pool: Pool, job: Job) -> LocalFuture<'static, u64> {
        self.ctx.offload_to(pool, job)
    }

    fn listen(&self, address: SocketAddr, backlog: i32) -> io::Result<Rc<dyn Listener>> {
        self.bind(address, backlog).and_then(|socket| socket.listen().map(|()| socket))
    }

    fn bind(&self, address: SocketAddr, backlog: i32) -> io::Result<Rc<dyn Listener>> {
        Ok(Rc::new(RingListener::new(self.driver.clone(), socket::bind(address)?, backlog)?))
    }

    fn connect(&self, address: SocketAddr) -> LocalFuture<'static, io::Result<Rc<dyn Conn>>> {
        let (ctx, driver, runnable) =
            (self.ctx.clone(), self.driver.clone(), self.event_loop.runnable.clone());
        Box::pin(async move {
            let stream = conn::connect(&driver, address).await?;
            let conn: Rc<dyn Conn> = Rc::new(RingConn::new(ctx, driver, runnable, stream)?);
            Ok(conn)
        })
    }

    fn adopt(&self, socket: Socket) -> io::Result<Rc<dyn Conn>> {
        let stream = socket.stream.into_tcp()?;
        Ok(Rc::new(RingConn::new(
            self.ctx.clone(),
            self.driver.clone(),
            self.event_loop.runnable.clone(),
            stream,
        )?))
    }

    fn connections_max(&self) -> usize {
        self.ctx.connections_max()
    }

    fn buffers(&self) -> Rc<BufferPool> {
        self.ctx.buffers.clone()
    }

    fn disks(&self) -> Vec<Rc<dyn Disk>> {
        self.disks.clone()
    }

    fn busy_ns(&self) -> u64 {
        self.event_loop.busy_ns()
    }

    fn load(&self) -> Load {
        let (transfers, transfers_waiting) = self.driver.load();
        Load { mailbox: self.ctx.mailbox().len(), transfers, transfers_waiting }
    }
}

/// Timeout for the trial sleep; ample for an eventfd that is already signaled.
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);

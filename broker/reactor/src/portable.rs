//! The portable runtime, for hosts where io_uring is unavailable: a tokio current-thread runtime (epoll) per
//! core, with file I/O on helper threads. It has the same guarantees as the io_uring runtime, but is slower.

mod conn;

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use storage::disk::{Class, Disk, LocalFuture};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Notify;
use tokio::task::{LocalSet, spawn_local, yield_now};

use self::conn::{EpollConn, EpollListener};
use crate::affinity;
use crate::blocking::BlockingDisk;
use crate::buffers::BufferPool;
use crate::clock;
use crate::core_context::{CoreContext, GuardedTask};
use crate::host::{Conn, Host, Job, Listener, Load, Pool, Socket, clear_host, set_host};
use crate::mailbox::{Mailbox, Wakeup};
use crate::plan::{Hardware, Kind, Layout};
use crate::socket;
use crate::stalls::{UNSEEN_PAUSE_NS, Work};

impl Wakeup for Arc<Notify> {
    fn signal(&self) {
        self.notify_one();
    }
}

/// Creates a mailbox and the `Notify` that its core sleeps on.
pub(crate) fn mailbox() -> (Arc<Mailbox>, Arc<Notify>) {
    let wakeup = Arc::new(Notify::new());
    (Arc::new(Mailbox::new(Box::new(wakeup.clone()))), wakeup)
}

/// The body of a core's thread.
pub(crate) fn run(
    ctx: CoreContext,
    wakeup: Arc<Notify>,
    main: &dyn Fn() -> LocalFuture<'static, ()>,
    ready: &dyn Fn(io::Result<()>) -> bool,
) {
    let runtime = match set_up(&ctx) {
        Ok(runtime) => runtime,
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
    set_host(Rc::new(PortableHost::new(ctx.clone())));
    let local = LocalSet::new();
    local.block_on(&runtime, async {
        spawn_timed(ctx.clone(), ctx.main(main()));
        serve(&ctx, &wakeup).await;
    });
    // Order: drop the tasks first, while the host that they use still exists.
    drop(local);
    clear_host();
}

fn set_up(ctx: &CoreContext) -> io::Result<Runtime> {
    affinity::bind(ctx.cpu.as_slice())?;
    Builder::new_current_thread().enable_io().enable_time().on_thread_unpark(|| HAS_PARKED.set(true)).build()
}

/// Runs jobs from the mailbox until the runtime stops.
async fn serve(ctx: &CoreContext, wakeup: &Notify) {
    let mailbox = ctx.mailbox();
    loop {
        start_slice(ctx);
        let more = ctx.run_jobs();
        // Order: check after running the jobs, since the stop notification may have been one of them.
        if ctx.shared.is_stopping() {
            return;
        }
        if more {
            yield_now().await;
        } else if mailbox.begin_wait() {
            wakeup.notified().await;
        }
    }
}

#[track_caller]
fn spawn_timed(ctx: Rc<CoreContext>, mut task: GuardedTask) {
    let work = Work::of_caller();
    spawn_local(poll_fn(move |context| {
        start_slice(&ctx);
        let polled = Pin::new(&mut task).poll(context);
        ctx.stalls.end_slice(work);
        if PAUSE_CHECK_NS.get().is_none() && ctx.stalls.has_file_operations() {
            schedule_pause_check(ctx.clone());
        }
        polled
    }));
}

/// Ends any sleep within [`UNSEEN_PAUSE_NS`], and repeats that while the core waits for a disk.
fn schedule_pause_check(ctx: Rc<CoreContext>) {
    PAUSE_CHECK_NS.set(Some(ctx.stalls.slice_started_ns() + UNSEEN_PAUSE_NS));
    let timer = tokio::time::sleep(Duration::from_nanos(UNSEEN_PAUSE_NS - TIMER_ROUNDING_NS));
    spawn_local(async move {
        timer.await;
        start_slice(&ctx);
        PAUSE_CHECK_NS.set(None);
        if ctx.stalls.has_file_operations() {
            schedule_pause_check(ctx);
        }
    });
}

/// tokio does not report its rounds. One starts after a sleep, and when a task that has yielded resumes.
fn start_slice(ctx: &CoreContext) {
    if !HAS_PARKED.take() {
        ctx.stalls.end_slice(Work::EVENT_LOOP);
    } else if ctx.stalls.end_park(PAUSE_CHECK_NS.get(), ctx.woken_ns()) >= SLEEP_NS_MIN {
        ctx.start_round();
    }
}

thread_local! {
    /// Tells a sleep from a preemption.
    static HAS_PARKED: Cell<bool> = const { Cell::new(false) };
    /// The time by which the scheduled pause check is due.
    static PAUSE_CHECK_NS: Cell<Option<u64>> = const { Cell::new(None) };
}

/// tokio may also park for a moment while tasks are runnable.
const SLEEP_NS_MIN: u64 = 100_000;
/// tokio rounds a deadline up and the current time down, each to a millisecond.
const TIMER_ROUNDING_NS: u64 = 2_000_000;

struct PortableHost {
    ctx: Rc<CoreContext>,
    disks: Vec<Rc<dyn Disk>>,
}

impl PortableHost {
    fn new(ctx: Rc<CoreContext>) -> Self {
        let disks = (0..ctx.shared.dirs.len()).map(|dir| {
            let disk: Rc<dyn Disk> = Rc::new(BlockingDisk::new(ctx.clone(), dir));
            disk
        });
        let disks = disks.collect();
        Self { ctx, disks }
    }
}

impl Host for PortableHost {
    fn core(&self) -> usize {
        self.ctx.core
    }

    fn cores(&self) -> usize {
        self.ctx.shared.mailboxes.len()
    }

    fn layout(&self) -> Layout {
        Layout { kind: Kind::Portable, pinned_cpus: self.ctx.shared.pinned_cpus.clone() }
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
        Box::pin(tokio::time::sleep(duration))
    }

    fn spawn(&self, _class: Class, task: LocalFuture<'static, ()>) {
        // tokio has no task classes, so fairness relies on tasks that yield.
        spawn_timed(self.ctx.clone(), self.ctx.guard(task));
    }

    fn yield_as(&self, _class: Class) -> LocalFuture<'static, ()> {
        let ctx = self.ctx.clone();
        Box::pin(async move {
            let round = ctx.round_started_ns();
            // The task resumes only after tokio has polled epoll and the timers.
            yield_now().await;
            if ctx.round_started_ns() == round {
                ctx.start_round();
            }
        })
    }

    fn is_round_spent(&self) -> bool {
        self.ctx.is_round_spent()
    }

    fn is_budget_spent(&self) -> bool {
        self.ctx.stalls.is_budget_spent()
    }

    fn send(&self, core: usize, job: Job) -> bool {
        self.ctx.send(core, job)
    }

    fn offload_to(&self, pool: Pool, job: Job) -> LocalFuture<'static, u64> {
        self.ctx.offload_to(pool, job)
    }

    fn listen(&self, address: SocketAddr, backlog: i32) -> io::Result<Rc<dyn Listener>> {
        self.bind(address, backlog).and_then(|socket| socket.listen().map(|()| socket))
    }

    fn bind(&self, address: SocketAddr, backlog: i32) -> io::Result<Rc<dyn Listener>> {
        Ok(Rc::new(EpollListener::new(socket::bind(address)?, backlog)?))
    }

    fn connect(&self, address: SocketAddr) -> LocalFuture<'static, io::Result<Rc<dyn Conn>>> {
        let ctx = self.ctx.clone();
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            let conn: Rc<dyn Conn> = Rc::new(EpollConn::new(ctx, stream.into_std()?)?);
            Ok(conn)
        })
    }

    fn adopt(&self, socket: Socket) -> io::Result<Rc<dyn Conn>> {
        Ok(Rc::new(EpollConn::new(self.ctx.clone(), socket.stream.into_tcp()?)?))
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

    fn load(&self) -> Load {
        let pools = self.ctx.shared.files.iter().filter(|_| self.ctx.core == 0).map(|pool| pool.load());
        let (transfers, transfers_waiting) = pools.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
        Load { mailbox: self.ctx.mailbox().len(), transfers, transfers_waiting }
    }
}

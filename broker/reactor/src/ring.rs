//! The io_uring runtime: each core has a glommio executor, plus our own ring for sockets and direct file I/O.
//!
//! glommio only schedules tasks. It does no I/O, because its rings interrupt the core for each completion and
//! its files may end up polling a device that does not support polling. It never sleeps either; see `pump`.
#![allow(unsafe_code)]

mod arena;
mod conn;
mod driver;
mod executor;
mod file;
mod inbox;
mod lanes;
mod pump;
mod setup;
mod slots;
mod tasks;
mod timers;
mod transfer;
mod wakeups;

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use glommio::{Latency, LocalExecutor, Shares, TaskQueueHandle, executor, spawn_local_into};
use storage::disk::{Class, Disk, LocalFuture};

use self::conn::{Accepting, Connected};
use self::driver::Driver;
use self::file::RingDisk;
use self::pump::{Breaths, Eventfd};
use self::tasks::{Counted, Due};
use self::timers::Timers;
use self::wakeups::Wakeups;
use crate::blocking::Directory;
use crate::clock;
use crate::host::{Conn, Host, Job, Listener, Load, Socket, clear_host, set_host};
use crate::mailbox::{Bell, Mailbox};
use crate::seat::{Guarded, Seat};
use crate::socket;

/// Creates a mailbox and the eventfd that wakes its core.
pub(crate) fn mailbox() -> io::Result<(Arc<Mailbox>, OwnedFd)> {
    let bell = Eventfd::new()?;
    let eventfd = bell.try_clone()?;
    Ok((Arc::new(Mailbox::new(Box::new(bell))), eventfd))
}

/// Tests whether a core can sleep in its ring. Returns the missing kernel feature, if any.
pub(crate) fn try_to_sleep() -> io::Result<Option<&'static str>> {
    let bell = Eventfd::new()?;
    let driver = Driver::new(bell.try_clone()?, 0)?;
    // The second wakeup distinguishes a multishot poll (Linux 5.13) from one that must be re-armed.
    for _ in 0..2 {
        bell.ring();
        match driver.wait(Some(TRIAL)) {
            // `IORING_ENTER_EXT_ARG` needs Linux 5.11.
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => return Ok(Some("EXT_ARG")),
            waited => waited?,
        }
        driver.reap();
        if !driver.hears() {
            return Ok(Some("multishot POLL_ADD"));
        }
    }
    Ok(None)
}

/// The body of a core's thread.
pub(crate) fn run(
    seat: Seat,
    eventfd: OwnedFd,
    main: &dyn Fn() -> LocalFuture<'static, ()>,
    ready: &dyn Fn(io::Result<()>) -> bool,
) {
    let (executor, driver) = match set_up(&seat, eventfd) {
        Ok(parts) => parts,
        Err(error) => {
            ready(Err(error));
            return;
        }
    };
    if !ready(Ok(())) {
        return;
    }
    let seat = Rc::new(seat);
    let _alarm = seat.alarm();
    executor.run(async {
        let ring = Rc::new(Ring::new(seat.clone(), driver.clone()));
        set_host(ring.clone());
        ring.spawn_into(ring.queues.append, seat.main(main()));
        let queue = ring.queues.append;
        let pumping = async move {
            let Ring { seat, driver, timers, breaths, due, wakeups, .. } = &*ring;
            pump::pump(seat, driver, timers, breaths, due, wakeups).await;
        };
        spawn_local_into(seat.guard(Box::pin(pumping)), queue).expect(QUEUE).await;
    });
    // Order: drop the tasks first, since they hold the driver's futures; then wait for the transfers that
    // they left in flight.
    drop(executor);
    clear_host();
    if let Err(error) = driver.outwait_transfers() {
        tracing::error!(%error, core = seat.core, "failed to wait for in-flight writes at shutdown");
    }
}

fn set_up(seat: &Seat, bell: OwnedFd) -> io::Result<(LocalExecutor, Rc<Driver>)> {
    // Set up one core at a time; see `executor`.
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let driver = Driver::new(bell, seat.plan.registered_bytes)?;
    let executor = executor::make(seat.cpu)?;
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
    fn new(seat: &Seat) -> Self {
        let queue =
            |shares, name| executor().create_task_queue(Shares::Static(shares), Latency::NotImportant, name);
        let shares = seat.plan.shares;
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

struct Ring {
    seat: Rc<Seat>,
    driver: Rc<Driver>,
    timers: Rc<Timers>,
    breaths: Rc<Breaths>,
    due: Arc<Due>,
    wakeups: Wakeups,
    queues: Queues,
    disks: Vec<Rc<dyn Disk>>,
}

impl Ring {
    fn new(seat: Rc<Seat>, driver: Rc<Driver>) -> Self {
        let disks = seat.shared.dirs.iter().map(|dir| {
            let directory = Directory::new(seat.clone(), dir);
            let disk: Rc<dyn Disk> = Rc::new(RingDisk::new(seat.clone(), driver.clone(), directory));
            disk
        });
        Self {
            timers: Rc::default(),
            breaths: Rc::new(Breaths::new(seat.plan.shares)),
            due: Due::new(seat.mailbox().clone()),
            wakeups: Wakeups::new(seat.shared.mailboxes.clone()),
            queues: Queues::new(&seat),
            disks: disks.collect(),
            seat,
            driver,
        }
    }

    fn spawn_into(&self, queue: TaskQueueHandle, task: Guarded) {
        spawn_local_into(Counted::new(task, &self.due), queue).expect(QUEUE).detach();
    }
}

const QUEUE: &str = "task queues live as long as the executor";

impl Host for Ring {
    fn core(&self) -> usize {
        self.seat.core
    }

    fn cores(&self) -> usize {
        self.seat.shared.mailboxes.len()
    }

    fn now_ns(&self) -> u64 {
        self.seat.shared.clock.now_ns()
    }

    fn wall_ms(&self) -> i64 {
        clock::wall_ms()
    }

    fn random(&self) -> u64 {
        self.seat.random.next()
    }

    fn sleep(&self, duration: Duration) -> LocalFuture<'static, ()> {
        let duration_ns = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Box::pin(self.timers.until(self.now_ns().saturating_add(duration_ns)))
    }

    fn spawn(&self, class: Class, task: LocalFuture<'static, ()>) {
        self.spawn_into(self.queues.of(class), self.seat.guard(task));
    }

    fn breathe(&self) -> LocalFuture<'static, ()> {
        self.breaths.breathe()
    }

    fn send(&self, core: usize, job: Job) -> bool {
        self.wakeups.send(core, job, || self.now_ns())
    }

    fn offload(&self, work: Job) -> LocalFuture<'static, ()> {
        self.seat.offload(work)
    }

    fn offload_promptly(&self, work: Job) -> LocalFuture<'static, ()> {
        self.seat.offload_promptly(work)
    }

    fn listen(&self, address: SocketAddr, backlog: i32) -> io::Result<Rc<dyn Listener>> {
        Ok(Rc::new(Accepting::new(self.driver.clone(), socket::bind(address, backlog)?)?))
    }

    fn connect(&self, address: SocketAddr) -> LocalFuture<'static, io::Result<Rc<dyn Conn>>> {
        let (seat, driver) = (self.seat.clone(), self.driver.clone());
        Box::pin(async move {
            let stream = conn::connect(&driver, address).await?;
            let conn: Rc<dyn Conn> = Rc::new(Connected::new(seat, driver, stream)?);
            Ok(conn)
        })
    }

    fn adopt(&self, socket: Socket) -> io::Result<Rc<dyn Conn>> {
        Ok(Rc::new(Connected::new(self.seat.clone(), self.driver.clone(), socket.stream.of_kernel()?)?))
    }

    fn connections_max(&self) -> usize {
        self.seat.connections_max()
    }

    fn disks(&self) -> Vec<Rc<dyn Disk>> {
        self.disks.clone()
    }

    fn load(&self) -> Load {
        let (transfers, transfers_waiting) = self.driver.load();
        Load { mailbox: self.seat.mailbox().len(), transfers, transfers_waiting }
    }
}

/// Timeout for the trial sleep; ample for an eventfd that is already signaled.
const TRIAL: Duration = Duration::from_millis(100);

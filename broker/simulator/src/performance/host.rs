//! The `Host` of a modelled core.

use std::cell::RefCell;
use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::time::Duration;

use reactor::buffers::BufferPool;
use reactor::{Conn, Hardware, Host, Job, Listener, Load, Pool, Socket};
use storage::disk::memory::{MemoryDisk, Random, pause};
use storage::disk::{Class, Disk, LocalFuture};

use super::disk::{ModelDisk, Transfers};
use super::link::Links;
use super::machine::Machine;
use crate::world::World;

pub(super) const MEMORY_BYTES_PER_CORE: u64 = 4 << 30;

pub(super) struct ModelHost {
    machine: Weak<Machine>,
    core: usize,
    cores: usize,
    world: World,
    links: Rc<Links>,
    random: RefCell<Random>,
    disk: Rc<dyn Disk>,
    buffers: Rc<BufferPool>,
}

impl ModelHost {
    pub(super) fn new(
        machine: &Weak<Machine>,
        (core, cores): (usize, usize),
        world: &World,
        files: &MemoryDisk,
        links: &Rc<Links>,
    ) -> Self {
        let transfers = Transfers::new(machine.clone(), core, cores);
        let (disk, random) = (Rc::new(ModelDisk { files: files.clone(), transfers }), world.fork_random());
        Self {
            machine: machine.clone(),
            core,
            cores,
            world: world.clone(),
            links: links.clone(),
            random: random.into(),
            disk,
            buffers: Rc::new(BufferPool::new(|job| job())),
        }
    }

    fn machine(&self) -> Rc<Machine> {
        self.machine.upgrade().expect("a machine outlives its tasks")
    }
}

impl Host for ModelHost {
    fn core(&self) -> usize {
        self.core
    }

    fn cores(&self) -> usize {
        self.cores
    }

    fn hardware(&self) -> Hardware {
        Hardware { memory_bytes: MEMORY_BYTES_PER_CORE * self.cores as u64, ..Hardware::default() }
    }

    fn now_ns(&self) -> u64 {
        self.world.now_ns()
    }

    fn wall_ms(&self) -> i64 {
        self.world.wall_ms()
    }

    fn random(&self) -> u64 {
        self.random.borrow_mut().any()
    }

    fn sleep(&self, duration: Duration) -> LocalFuture<'static, ()> {
        Box::pin(self.world.sleep(duration))
    }

    fn spawn(&self, _class: Class, task: LocalFuture<'static, ()>) {
        self.machine().spawn(self.core, task);
    }

    fn yield_as(&self, _class: Class) -> LocalFuture<'static, ()> {
        Box::pin(pause(1))
    }

    fn send(&self, core: usize, job: Job) -> bool {
        self.machine().send(self.core, core, job)
    }

    fn offload_to(&self, _pool: Pool, work: Job) -> LocalFuture<'static, u64> {
        work();
        Box::pin(async {
            pause(1).await;
            0
        })
    }

    fn listen(&self, address: SocketAddr, _backlog: i32) -> io::Result<Rc<dyn Listener>> {
        Ok(self.links.listen(address))
    }

    fn connect(&self, address: SocketAddr) -> LocalFuture<'static, io::Result<Rc<dyn Conn>>> {
        Box::pin(ready(self.links.adopt(&self.machine(), self.core, self.links.connect(address))))
    }

    fn adopt(&self, socket: Socket) -> io::Result<Rc<dyn Conn>> {
        self.links.adopt(&self.machine(), self.core, socket)
    }

    fn connections_max(&self) -> usize {
        1 << 20
    }

    fn buffers(&self) -> Rc<BufferPool> {
        self.buffers.clone()
    }

    fn disks(&self) -> Vec<Rc<dyn Disk>> {
        vec![self.disk.clone()]
    }

    fn load(&self) -> Load {
        Load::default()
    }

    fn busy_ns(&self) -> u64 {
        self.machine().work_of(self.core).cpu_ns()
    }
}

//! One core's own io_uring: readiness of sockets, direct reads and writes. Lives on one core.
//!
//! Operations are queued by tasks and handed to the kernel by the pump, which also reaps and waits: the
//! ring is the one place where a core sleeps.
//!
//! Why this is sound: memory that the kernel may touch belongs to a [`Transfer`], and a transfer stays
//! in the slab from before its entry is queued until its last completion has been reaped, whatever
//! becomes of the future that waits for it. The driver does not go away before that either: a transfer
//! holds its file, and a file holds the driver.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::VecDeque;
use std::fs::File;
use std::future::Future;
use std::io;
use std::net::TcpStream;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use io_uring::squeue::Entry;
use io_uring::types::{SubmitArgs, Timespec};
use io_uring::{IoUring, cqueue, opcode};
use slab::Slab;
use storage::buffer::Buffer;

use super::arena::{Arena, Fresh};
use super::inbox::{Inbox, Received};
use super::lanes::{Lane, Lanes};
use super::setup::{allow_workers, build, is_passing, named};
use super::slots::Slots;
use super::transfer::{Progress, Transfer};

pub(super) struct Driver {
    ring: RefCell<IoUring>,
    state: RefCell<State>,
    arena: RefCell<Arena>,
    /// None where the kernel has no use for one.
    inbox: Option<RefCell<Inbox>>,
    slots: Slots,
    /// What other threads wake this core with.
    bell: OwnedFd,
    /// The ring watches the bell.
    hears: Cell<bool>,
}

#[derive(Default)]
struct State {
    ops: Slab<Op>,
    /// Entries that found the submission queue full.
    overflow: VecDeque<Entry>,
    lanes: Lanes,
}

struct Op {
    body: Body,
    waker: Option<Waker>,
    /// Nobody waits any more.
    dropped: bool,
}

enum Body {
    Poll,
    /// Keeps the socket open: another one with its number would lose what it receives.
    Receive(#[expect(dead_code, reason = "held")] Rc<TcpStream>),
    Transfer(Transfer),
    Finished(i32, Outcome),
}

/// What an operation leaves behind, beside what the kernel said.
pub(super) enum Outcome {
    Nothing,
    Received(Received),
    Transfer(Transfer),
}

impl Driver {
    /// Must be called on the thread of its core.
    pub(super) fn new(bell: OwnedFd, registered_bytes: usize) -> io::Result<Rc<Self>> {
        let ring = build()?;
        let submitter = ring.submitter();
        allow_workers(&submitter);
        let slots = Slots::new(&submitter);
        let arena = Arena::new(registered_bytes)?;
        let chunks = u32::try_from(arena.chunks_max()).expect("bounded by CHUNKS_MAX");
        // Where this is refused (old kernel), so is each chunk, and memory goes unregistered.
        let _ = submitter.register_buffers_sparse(chunks);
        let inbox = Inbox::new(&submitter).ok().map(RefCell::new);
        Ok(Rc::new(Self {
            ring: RefCell::new(ring),
            state: RefCell::default(),
            arena: RefCell::new(arena),
            inbox,
            slots,
            bell,
            hears: Cell::new(false),
        }))
    }

    pub(super) fn buffer(&self, bytes: usize) -> Buffer {
        self.arena.borrow_mut().buffer(bytes, |fresh| self.register(&fresh))
    }

    fn register(&self, fresh: &Fresh) -> bool {
        let index = u32::try_from(fresh.index).expect("bounded by CHUNKS_MAX");
        let ring = self.ring.borrow();
        // SAFETY: the chunk stays mapped as long as any buffer of it is in use, and only such buffers are
        // named in entries; the ring itself only pins the pages.
        let result = unsafe { ring.submitter().register_buffers_update(index, &[fresh.memory], None) };
        if let Err(error) = &result {
            tracing::debug!(%error, "memory for direct I/O stays unregistered");
        }
        result.is_ok()
    }

    /// Gives back memory that nobody needs any more; to be called now and then.
    pub(super) fn look_for_spare_memory(&self) {
        self.arena.borrow_mut().look(|index| self.unregister(index));
    }

    fn unregister(&self, index: usize) -> bool {
        let index = u32::try_from(index).expect("bounded by CHUNKS_MAX");
        let nothing = libc::iovec { iov_base: std::ptr::null_mut(), iov_len: 0 };
        // SAFETY: no buffer of the chunk is lent, so no entry names it.
        unsafe { self.ring.borrow().submitter().register_buffers_update(index, &[nothing], None) }.is_ok()
    }

    /// The registered buffer that holds this memory, if any does.
    pub(super) fn registered(&self, memory: &[u8]) -> Option<u16> {
        self.arena.borrow().registered(memory)
    }

    /// A place for a file in the ring's table, if there is one.
    pub(super) fn enter(&self, file: &File) -> Option<u32> {
        self.slots.enter(&self.ring.borrow().submitter(), file.as_raw_fd())
    }

    /// Takes a file that nothing uses any more.
    pub(super) fn leave(&self, slot: Option<u32>, file: Arc<File>) {
        self.slots.leave(slot, file);
    }

    /// Waits until a descriptor is ready for `events`, once.
    pub(super) fn ready(self: &Rc<Self>, fd: RawFd, events: u32) -> Pending {
        let key = self.insert(Body::Poll);
        self.queue(opcode::PollAdd::new(io_uring::types::Fd(fd), events).build().user_data(key as u64));
        Pending { driver: self.clone(), key, cancel: true }
    }

    /// Waits until something comes from a peer, and takes it; None where the kernel cannot do that.
    pub(super) fn receive(self: &Rc<Self>, socket: &Rc<TcpStream>) -> Option<Pending> {
        self.inbox.as_ref()?;
        let key = self.insert(Body::Receive(socket.clone()));
        self.queue(Inbox::entry(io_uring::types::Fd(socket.as_raw_fd())).user_data(key as u64));
        Some(Pending { driver: self.clone(), key, cancel: true })
    }

    /// Starts a transfer, or queues it behind others of its lane. It goes on if the future is dropped.
    pub(super) fn transfer(self: &Rc<Self>, transfer: Transfer) -> Pending {
        let (lane, bytes) = (transfer.lane(), transfer.bytes());
        let key = self.insert(Body::Transfer(transfer));
        self.state.borrow_mut().lanes.line_up(lane, key, bytes);
        self.start_waiting(lane);
        Pending { driver: self.clone(), key, cancel: false }
    }

    /// Starts those whose turn it is.
    fn start_waiting(&self, lane: Lane) {
        loop {
            let next = self.state.borrow_mut().lanes.begin(lane);
            let Some(next) = next else { return };
            self.start(next);
        }
    }

    /// Transfers under way, and waiting for their turn.
    pub(super) fn load(&self) -> (usize, usize) {
        self.state.borrow().lanes.load()
    }

    fn insert(&self, body: Body) -> usize {
        self.state.borrow_mut().ops.insert(Op { body, waker: None, dropped: false })
    }

    fn start(&self, key: usize) {
        let mut state = self.state.borrow_mut();
        let Body::Transfer(transfer) = &mut state.ops[key].body else {
            unreachable!("only transfers wait in a lane")
        };
        let entry = transfer.entry(|memory| self.registered(memory)).user_data(key as u64);
        drop(state);
        self.queue(entry);
    }

    fn queue(&self, entry: Entry) {
        if !self.push(&entry) {
            self.state.borrow_mut().overflow.push_back(entry);
        }
    }

    /// False if the submission queue is full.
    fn push(&self, entry: &Entry) -> bool {
        let mut ring = self.ring.borrow_mut();
        // SAFETY: what the entry points to is owned by a transfer in the slab until the completion has
        // been reaped (see the top of this file); entries of other kinds point to nothing.
        unsafe { ring.submission().push(entry) }.is_ok()
    }

    /// Files to close where closing may block.
    pub(super) fn take_left(&self) -> Vec<Arc<File>> {
        self.slots.take_left()
    }

    /// Hands what is queued to the kernel.
    pub(super) fn turn(&self) -> io::Result<()> {
        self.prepare();
        self.submit()
    }

    /// Reaps what is done, without a system call.
    pub(super) fn reap(&self) {
        loop {
            let next = self.ring.borrow_mut().completion().next();
            let Some(completion) = next else { return };
            match completion.user_data() {
                NOBODY => {}
                BELL => self.hears.set(cqueue::more(completion.flags())),
                key => {
                    let key = usize::try_from(key).expect("a slab key");
                    self.complete(key, &completion);
                }
            }
        }
    }

    /// Hands what is queued to the kernel, and waits on the thread itself until something is to be reaped
    /// (the bell counts) or the time is over. One thing is enough: to wait up to 200 µs for more of them took between 0 and a
    /// tenth off the CPU time of 10,000 small records a second.
    pub(super) fn wait(&self, timeout: Option<Duration>) -> io::Result<()> {
        self.prepare();
        // A full queue may have left no room for the watch on the bell: without it nobody could end the wait.
        if !self.hears.get() || !self.state.borrow().overflow.is_empty() {
            return self.submit();
        }
        let timespec = timeout.map(Timespec::from);
        let arguments = match &timespec {
            Some(timespec) => SubmitArgs::new().timespec(timespec),
            None => SubmitArgs::new(),
        };
        match self.ring.borrow().submitter().submit_with_args(1, &arguments) {
            Ok(_) => Ok(()),
            Err(error) if error.raw_os_error() == Some(libc::ETIME) || is_passing(&error) => Ok(()),
            Err(error) => Err(named(error)),
        }
    }

    /// Whether the bell is watched from now on, without being asked for again.
    pub(super) fn hears(&self) -> bool {
        self.hears.get()
    }

    fn prepare(&self) {
        self.slots.release(&self.ring.borrow().submitter());
        self.hear();
    }

    /// Watches the bell. Nobody reads its counter: every ring is an event of its own.
    fn hear(&self) {
        if !self.hears.get() {
            let fd = io_uring::types::Fd(self.bell.as_raw_fd());
            let entry = opcode::PollAdd::new(fd, libc::POLLIN as u32).multi(true).build().user_data(BELL);
            self.hears.set(self.push(&entry));
        }
    }

    fn submit(&self) -> io::Result<()> {
        loop {
            let mut ring = self.ring.borrow_mut();
            let queue = ring.submission();
            let idle = queue.is_empty() && !queue.taskrun() && !queue.cq_overflow();
            drop(queue);
            if idle {
                return Ok(());
            }
            match ring.submit() {
                Ok(_) => {}
                Err(error) if is_passing(&error) => return Ok(()),
                Err(error) => return Err(named(error)),
            }
            drop(ring);
            if !self.refill() {
                return Ok(());
            }
        }
    }

    /// Moves entries that had found no room; true if there were any.
    fn refill(&self) -> bool {
        let mut moved = false;
        loop {
            let Some(entry) = self.state.borrow_mut().overflow.pop_front() else { return moved };
            if !self.push(&entry) {
                self.state.borrow_mut().overflow.push_front(entry);
                return moved;
            }
            moved = true;
        }
    }

    fn complete(&self, key: usize, completion: &cqueue::Entry) {
        let result = completion.result();
        let mut state = self.state.borrow_mut();
        let op = &mut state.ops[key];
        let result = match &mut op.body {
            Body::Poll | Body::Receive(_) => result,
            Body::Transfer(transfer) => match transfer.completed(result) {
                Progress::Again => {
                    drop(state);
                    return self.start(key);
                }
                Progress::Done => 0,
                Progress::Failed(errno) => -errno,
            },
            Body::Finished(..) => unreachable!("completed twice"),
        };
        let outcome = match std::mem::replace(&mut op.body, Body::Finished(result, Outcome::Nothing)) {
            Body::Transfer(transfer) => Outcome::Transfer(transfer),
            Body::Receive(_) => {
                let inbox = self.inbox.as_ref().expect("or nothing is received");
                Outcome::Received(inbox.borrow_mut().take(result, completion.flags()))
            }
            Body::Poll | Body::Finished(..) => Outcome::Nothing,
        };
        let ended = match &outcome {
            Outcome::Transfer(transfer) => Some((transfer.lane(), transfer.bytes())),
            _ => None,
        };
        if let Some((lane, bytes)) = ended {
            state.lanes.end(lane, bytes);
        }
        state.finish(key, result, outcome);
        if let Some((lane, _)) = ended {
            self.start_waiting(lane);
        }
    }

    /// Waits, on the thread itself, until no transfer is under way.
    pub(super) fn outwait_transfers(&self) -> io::Result<()> {
        while self.load() != (0, 0) {
            self.refill();
            match self.ring.borrow().submit_and_wait(1) {
                Ok(_) => {}
                Err(error) if is_passing(&error) => {}
                Err(error) => return Err(named(error)),
            }
            self.reap();
        }
        Ok(())
    }
}

trait Finish {
    fn finish(self, key: usize, result: i32, outcome: Outcome);
}

impl Finish for RefMut<'_, State> {
    /// Gives a result to whoever waits. Ends the borrow first: a waker, or memory given back, runs code
    /// that comes here again.
    fn finish(mut self, key: usize, result: i32, outcome: Outcome) {
        if self.ops[key].dropped {
            let op = self.ops.remove(key);
            drop(self);
            drop((op, outcome));
            return;
        }
        let op = &mut self.ops[key];
        op.body = Body::Finished(result, outcome);
        let waker = op.waker.take();
        drop(self);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if let Some(inbox) = &self.inbox {
            inbox.borrow().leave(&self.ring.borrow().submitter());
        }
    }
}

/// The result of an operation: what the kernel said, and what it leaves.
pub(super) struct Pending {
    driver: Rc<Driver>,
    key: usize,
    /// Whether the operation ends with the future.
    cancel: bool,
}

impl Future for Pending {
    type Output = (i32, Outcome);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = self.driver.state.borrow_mut();
        let op = &mut state.ops[self.key];
        if !matches!(op.body, Body::Finished(..)) {
            if op.waker.as_ref().is_none_or(|known| !known.will_wake(context.waker())) {
                op.waker = Some(context.waker().clone());
            }
            return Poll::Pending;
        }
        let Body::Finished(result, outcome) = state.ops.remove(self.key).body else {
            unreachable!("just looked at")
        };
        drop(state);
        self.key = usize::MAX;
        Poll::Ready((result, outcome))
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        if self.key == usize::MAX {
            return;
        }
        let mut state = self.driver.state.borrow_mut();
        if matches!(state.ops[self.key].body, Body::Finished(..)) {
            let op = state.ops.remove(self.key);
            drop(state);
            drop(op);
            return;
        }
        let op = &mut state.ops[self.key];
        op.dropped = true;
        let waker = op.waker.take();
        drop(state);
        drop(waker);
        if self.cancel {
            self.driver.queue(opcode::AsyncCancel::new(self.key as u64).build().user_data(NOBODY));
        }
    }
}

/// Completions that nobody waits for. No slab grows this far.
const NOBODY: u64 = u64::MAX;
/// Events of the bell.
const BELL: u64 = u64::MAX - 1;

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::super::pump::Eventfd;
    use super::super::setup::SUBMISSIONS;
    use super::*;
    use crate::mailbox::Bell;

    #[test]
    fn the_bell_is_heard_behind_a_full_queue() {
        let bell = Eventfd::new().unwrap();
        let Ok(driver) = Driver::new(bell.try_clone().unwrap(), 0) else {
            return println!("no io_uring here");
        };
        let silent = Eventfd::new().unwrap().try_clone().unwrap();
        let waits = (0..SUBMISSIONS).map(|_| driver.ready(silent.as_raw_fd(), libc::POLLIN as u32));
        let waits: Vec<_> = waits.collect();
        let began = Instant::now();
        bell.ring();
        for _ in 0..2 {
            driver.wait(Some(Duration::from_secs(5))).unwrap();
        }
        assert!(began.elapsed() < Duration::from_secs(4), "it slept through {:?}", began.elapsed());
        drop(waits);
    }
}

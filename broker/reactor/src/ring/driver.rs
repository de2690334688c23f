//! A core's io_uring, for sockets and direct reads and writes. Used by that core only.
//!
//! Tasks queue operations. The event loop submits them to the kernel, reaps completions and waits: the ring is
//! the only place where a core sleeps.
//!
//! Soundness: memory that the kernel may access belongs to a [`Transfer`]. A transfer stays in the slab from
//! before its entry is queued until its last completion has been reaped, even if the future waiting for it is
//! dropped. A driver that is dropped before then leaks the slab. The [`Message`] of a send stays in the slab
//! likewise, and the kernel reads it only during a submission.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::VecDeque;
use std::fs::File;
use std::future::Future;
use std::io;
use std::net::TcpStream;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use io_uring::squeue::{Entry, Flags};
use io_uring::types::{SubmitArgs, Timespec};
use io_uring::{EnterFlags, IoUring, cqueue, opcode};
use slab::Slab;
use storage::buffer::Buffer;

use super::inbox::Inbox;
use super::input::{Input, InputState};
use super::lanes::{Kind, Lane, Lanes};
use super::open_file::OpenFile;
use super::registered::RegisteredBuffers;
use super::sends::{Message, SendBatch};
use super::setup::{
    apply_options, build, explain_error, is_transient, raise_worker_limit, report_missing_inbox,
};
use super::slots::{FileSlots, Released};
use super::transfer::{Progress, Transfer};
use crate::buffers::BufferPool;
use crate::plan::Options;
use crate::sys::monotonic_ns;

pub(super) struct Driver {
    ring: RefCell<IoUring>,
    state: RefCell<State>,
    buffers: RefCell<RegisteredBuffers>,
    /// `None` if the kernel does not support provided buffer rings.
    inbox: Option<RefCell<Inbox>>,
    slots: FileSlots,
    sends: SendBatch,
    /// The eventfd that other threads wake this core with.
    wakeup: OwnedFd,
    /// Whether the ring is polling the wakeup eventfd.
    is_wakeup_armed: Cell<bool>,
    /// The most urgent transfer that has not been submitted.
    queued_transfer: Cell<Option<Urgency>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    Batched,
    /// A client waits for it, and so does the device.
    Immediate,
}

#[derive(Default)]
struct State {
    ops: Slab<Op>,
    /// Those that are waiting.
    inputs: Slab<Rc<Input>>,
    /// Entries that did not fit in the submission queue.
    overflow: VecDeque<Entry>,
    lanes: Lanes,
}

struct Op {
    operand: Operand,
    /// The kernel's result code, once the operation has finished.
    result: Option<i32>,
    waker: Option<Waker>,
    /// The future waiting for this operation has been dropped.
    dropped: bool,
}

/// What an operation owns, and returns with its result.
pub(super) enum Operand {
    Nothing,
    Send(#[expect(dead_code, reason = "held")] Message),
    Transfer(Transfer),
}

impl Driver {
    /// Must be called on the core's own thread.
    pub(super) fn new(
        wakeup: OwnedFd,
        registered_bytes: usize,
        dirs: usize,
        cores: usize,
    ) -> io::Result<Rc<Self>> {
        let ring = build()?;
        let submitter = ring.submitter();
        raise_worker_limit(&submitter, dirs);
        let slots = FileSlots::new(&submitter);
        let buffers = RefCell::new(RegisteredBuffers::new(&submitter, registered_bytes));
        let inbox = Inbox::new(&submitter)
            .inspect_err(|it| report_missing_inbox(&submitter, it))
            .ok()
            .map(RefCell::new);
        Ok(Rc::new(Self {
            ring: RefCell::new(ring),
            state: RefCell::new(State { lanes: Lanes::new(cores), ..State::default() }),
            buffers,
            inbox,
            slots,
            sends: SendBatch::default(),
            wakeup,
            is_wakeup_armed: Cell::new(false),
            queued_transfer: Cell::new(None),
        }))
    }

    pub(super) fn apply_options(&self, options: &Options, core: usize) {
        apply_options(&self.ring.borrow().submitter(), options, core);
    }

    #[inline]
    pub(super) fn buffer(&self, bytes: usize, pool: &BufferPool) -> Buffer {
        let registered = self.buffers.borrow_mut().take(&self.ring.borrow().submitter(), pool, bytes);
        registered.unwrap_or_else(|| pool.take(bytes))
    }

    /// Releases unused registered memory. Must be called periodically.
    pub(super) fn reclaim_memory(&self) {
        self.buffers.borrow_mut().reclaim(&self.ring.borrow().submitter());
    }

    /// Returns the index of the registered buffer that contains `memory`, if any.
    pub(super) fn registered(&self, memory: &[u8]) -> Option<u16> {
        self.buffers.borrow().index_of(memory)
    }

    /// Registers a file with the ring. Returns its slot, or `None` if none is available.
    pub(super) fn register_file(&self, file: &File) -> Option<u32> {
        self.slots.register(&self.ring.borrow().submitter(), file.as_raw_fd())
    }

    /// Call before dropping `file`. If nothing else uses it, queues it for unregistering and closing.
    pub(super) fn release_file(&self, file: &Rc<OpenFile>) {
        if Rc::strong_count(file) == 1 {
            self.slots.release_file(file);
        }
    }

    /// Waits until a descriptor is ready for `events`, once.
    pub(super) fn ready(self: &Rc<Self>, fd: RawFd, events: u32) -> Pending {
        let key = self.insert(Operand::Nothing);
        self.queue(opcode::PollAdd::new(io_uring::types::Fd(fd), events).build().user_data(key as u64));
        Pending { driver: self.clone(), key, cancel: true }
    }

    /// Starts waiting for a socket's next data. If the client `is_quiet`, it goes into a provided buffer.
    pub(super) fn start_input(&self, input: &Rc<Input>, is_quiet: bool) {
        let key = self.state.borrow_mut().inputs.insert(input.clone());
        self.queue(input.start(key, is_quiet && self.inbox.is_some()).user_data(INPUT | key as u64));
    }

    pub(super) fn cancel_input(&self, input: &Input) {
        if let InputState::Waiting { key, .. } = input.state() {
            self.cancel(INPUT | key as u64);
        }
    }

    fn cancel(&self, user_data: u64) {
        self.queue(opcode::AsyncCancel::new(user_data).build().user_data(IGNORED));
    }

    /// See [`SendBatch::is_open`].
    pub(super) fn is_batching(&self, may_others_follow: bool) -> bool {
        self.sends.is_open(may_others_follow)
    }

    /// Queues a send, which may be short. It takes place even if the future is dropped.
    pub(super) fn send(self: &Rc<Self>, socket: &Rc<TcpStream>, gather: &[Bytes]) -> Pending {
        let message = Message::new(socket.clone(), gather);
        let entry = message.entry();
        let key = self.insert(Operand::Send(message));
        self.queue(entry.user_data(key as u64));
        self.sends.add(gather);
        if self.sends.is_due() {
            self.submit_sends();
        }
        Pending { driver: self.clone(), key, cancel: false }
    }

    /// Must precede a send that bypasses the ring. That may take long, so the batch goes first.
    pub(super) fn begin_direct_send(&self) {
        self.submit_sends();
        self.sends.record_direct_send();
    }

    /// Call after a poll that others follow. Returns whether the queued entries should not wait for those.
    pub(super) fn end_poll(&self, duration_ns: u64) -> bool {
        self.sends.add_delay(duration_ns);
        self.sends.is_due() || self.queued_transfer.get() == Some(Urgency::Immediate)
    }

    /// Must be called after each round of tasks. Returns whether there are sends to submit.
    pub(super) fn end_round(&self) -> bool {
        self.sends.end_round();
        !self.sends.is_empty()
    }

    /// Whether a submission would start a transfer or post completions.
    pub(super) fn has_pending_io(&self) -> bool {
        self.queued_transfer.get().is_some() || self.ring.borrow_mut().submission().taskrun()
    }

    /// Submits all queued entries if a send is among them.
    pub(super) fn submit_sends(&self) {
        if !self.sends.is_empty() {
            self.submit().expect(RING_FAILED);
        }
    }

    /// Submits all queued entries if a transfer is among them.
    pub(super) fn submit_transfers(&self) {
        if self.queued_transfer.get().is_some() {
            self.submit().expect(RING_FAILED);
        }
    }

    /// Whether [`Self::signal`] works (Linux 5.17). A completion for each signal would end the next wait.
    pub(super) fn can_signal(&self) -> bool {
        self.ring.borrow().params().is_feature_skip_cqe_on_success()
    }

    /// Queues a write to another core's eventfd, which stays open for as long as any core runs.
    #[inline]
    pub(super) fn signal(&self, eventfd: RawFd) {
        let write = opcode::Write::new(io_uring::types::Fd(eventfd), INCREMENT.as_ptr(), 8).build();
        self.queue(
            write.flags(Flags::SKIP_SUCCESS).user_data(FAILED_SIGNAL | u64::from(eventfd.unsigned_abs())),
        );
    }

    /// Starts a transfer, or queues it behind others in its lane. The transfer continues if the future is
    /// dropped.
    #[inline]
    pub(super) fn transfer(self: &Rc<Self>, transfer: Transfer) -> Pending {
        let (lane, bytes) = (transfer.lane(), transfer.bytes());
        let key = self.insert(Operand::Transfer(transfer));
        let may_start = self.state.borrow_mut().lanes.admit(lane, key, bytes);
        if may_start {
            self.start(key)
        } else {
            self.start_waiting(lane)
        }
        Pending { driver: self.clone(), key, cancel: false }
    }

    /// Starts queued transfers while the lane's limits allow.
    fn start_waiting(&self, lane: Lane) {
        loop {
            let next = self.state.borrow_mut().lanes.start_next(lane, monotonic_ns);
            let Some(next) = next else { return };
            self.start(next);
        }
    }

    pub(super) fn has_transfers(&self) -> bool {
        !self.state.borrow().lanes.is_empty()
    }

    /// Returns the number of transfers in flight and queued.
    pub(super) fn load(&self) -> (usize, usize) {
        self.state.borrow().lanes.load()
    }

    /// The age of a data directory's oldest transfer, without its time in a lane.
    pub(super) fn longest_in_flight(&self, dir: usize) -> Duration {
        let age = |(_, op): (usize, &Op)| match &op.operand {
            Operand::Transfer(transfer) if transfer.lane().dir == dir => transfer.time_in_flight(),
            _ => Duration::ZERO,
        };
        self.state.borrow().ops.iter().map(age).max().unwrap_or_default()
    }

    #[inline]
    fn insert(&self, operand: Operand) -> usize {
        self.state.borrow_mut().ops.insert(Op { operand, result: None, waker: None, dropped: false })
    }

    #[inline]
    fn start(&self, key: usize) {
        let mut state = self.state.borrow_mut();
        let Operand::Transfer(transfer) = &mut state.ops[key].operand else {
            unreachable!("only transfers are queued in a lane")
        };
        let entry = transfer.entry(|memory| self.registered(memory)).user_data(key as u64);
        let urgency = if transfer.is_awaited_write() { Urgency::Immediate } else { Urgency::Batched };
        drop(state);
        self.queued_transfer.update(|it| it.max(Some(urgency)));
        self.queue(entry);
    }

    #[inline]
    fn queue(&self, entry: Entry) {
        if !self.push(&entry) {
            self.state.borrow_mut().overflow.push_back(entry);
        }
    }

    /// Returns false if the submission queue is full.
    #[inline]
    fn push(&self, entry: &Entry) -> bool {
        let mut ring = self.ring.borrow_mut();
        // SAFETY: the memory that the entry points to is static, or owned by a transfer or a message in the
        // slab until the completion has been reaped (see the top of this file).
        unsafe { ring.submission().push(entry) }.is_ok()
    }

    pub(super) fn has_released_files(&self) -> bool {
        self.slots.has_released()
    }

    /// Returns the files to close. Closing may block, so it belongs on a helper thread.
    pub(super) fn take_files_to_close(&self) -> Vec<Released> {
        self.slots.take_files_to_close()
    }

    /// Submits queued entries to the kernel without waiting.
    pub(super) fn submit_queued(&self) -> io::Result<()> {
        self.prepare();
        self.submit()
    }

    /// Reaps completions, and starts the writes whose pause has ended.
    #[inline]
    pub(super) fn reap(&self) {
        if self.reap_posted() >= POSTED_PER_CALL {
            self.reap_burst();
        }
        if self.state.borrow().lanes.resume_ns().is_some() {
            self.resume_writes();
        }
    }

    /// Only a burst takes system calls: its last event would otherwise wait for a round of the event loop per
    /// [`POSTED_PER_CALL`] earlier ones.
    #[cold]
    fn reap_burst(&self) {
        loop {
            let (ring, flags) = (self.ring.borrow(), EnterFlags::GETEVENTS.bits());
            // SAFETY: the call submits nothing and has no argument.
            if let Err(error) = unsafe { ring.submitter().enter::<libc::sigset_t>(0, 0, flags, None) } {
                assert!(is_transient(&error), "{RING_FAILED}: {}", explain_error(error));
            }
            drop(ring);
            if self.reap_posted() < POSTED_PER_CALL {
                return;
            }
        }
    }

    fn resume_writes(&self) {
        if self.pause_left_ns() == Some(0) {
            let lanes = self.state.borrow_mut().lanes.resume();
            lanes.for_each(|lane| self.start_waiting(lane));
        }
    }

    /// The time until a paced write may start, if one waits for that.
    fn pause_left_ns(&self) -> Option<u64> {
        Some(self.state.borrow().lanes.resume_ns()?.saturating_sub(monotonic_ns()))
    }

    /// Returns the number of completions.
    #[inline]
    fn reap_posted(&self) -> usize {
        let (mut count, mut is_last) = (0, false);
        while !is_last {
            let next = {
                let mut ring = self.ring.borrow_mut();
                let mut queue = ring.completion();
                is_last = queue.len() <= 1;
                queue.next()
            };
            let Some(completion) = next else { break };
            count += 1;
            match completion.user_data() {
                IGNORED => {}
                WAKEUP => self.is_wakeup_armed.set(cqueue::more(completion.flags())),
                key if key & FAILED_SIGNAL != 0 => {
                    // SAFETY: see `signal`.
                    let eventfd = unsafe { BorrowedFd::borrow_raw((key ^ FAILED_SIGNAL) as RawFd) };
                    let _ = rustix::io::write(eventfd, &INCREMENT);
                }
                key if key & INPUT != 0 => self.complete_input((key ^ INPUT) as usize, &completion),
                key => self.complete(key as usize, completion.result()),
            }
        }
        count
    }

    /// Submits queued entries and blocks the thread until there is a completion (a wakeup is one) or the
    /// timeout expires. One completion is enough: waiting up to 200 µs for more saved only 0 to 10% of CPU
    /// time at 10,000 small records per second.
    #[inline]
    pub(super) fn wait(&self, timeout_ns: Option<u64>) -> io::Result<()> {
        self.prepare();
        // The poll on the wakeup eventfd may not have fit in a full queue. Without it, no other thread could
        // interrupt the wait.
        if !self.is_wakeup_armed.get() || !self.state.borrow().overflow.is_empty() {
            return self.submit();
        }
        self.queued_transfer.set(None);
        let timeout_ns = self.pause_left_ns().map(|it| it.min(timeout_ns.unwrap_or(it))).or(timeout_ns);
        let timespec = timeout_ns.map(|it| Timespec::from(Duration::from_nanos(it)));
        let arguments = match &timespec {
            Some(timespec) => SubmitArgs::new().timespec(timespec),
            None => SubmitArgs::new(),
        };
        match self.ring.borrow().submitter().submit_with_args(1, &arguments) {
            Ok(_) => Ok(()),
            Err(error) if error.raw_os_error() == Some(libc::ETIME) || is_transient(&error) => Ok(()),
            Err(error) => Err(explain_error(error)),
        }
    }

    /// The number of completions that are ready to be reaped.
    #[inline]
    pub(super) fn posted(&self) -> usize {
        self.ring.borrow_mut().completion().len()
    }

    /// Whether the poll on the wakeup eventfd is still armed.
    pub(super) fn is_wakeup_armed(&self) -> bool {
        self.is_wakeup_armed.get()
    }

    #[inline]
    fn prepare(&self) {
        if self.slots.has_released() {
            self.slots.unregister_released(&self.ring.borrow().submitter());
        }
        self.arm_wakeup();
    }

    /// Arms a multishot poll on the wakeup eventfd. Its counter is never read, since every write causes a new
    /// event.
    fn arm_wakeup(&self) {
        if !self.is_wakeup_armed.get() {
            let fd = io_uring::types::Fd(self.wakeup.as_raw_fd());
            let entry = opcode::PollAdd::new(fd, libc::POLLIN as u32).multi(true).build().user_data(WAKEUP);
            self.is_wakeup_armed.set(self.push(&entry));
        }
    }

    fn submit(&self) -> io::Result<()> {
        self.sends.clear();
        self.queued_transfer.set(None);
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
                Err(error) if is_transient(&error) => return Ok(()),
                Err(error) => return Err(explain_error(error)),
            }
            drop(ring);
            if !self.refill() {
                return Ok(());
            }
        }
    }

    /// Moves overflow entries to the submission queue. Returns true if any were moved.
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

    fn complete_input(&self, key: usize, completion: &cqueue::Entry) {
        let input = self.state.borrow_mut().inputs.remove(key);
        input.complete(completion, self.inbox.as_ref().and_then(|it| it.borrow_mut().take(completion)));
    }

    fn complete(&self, key: usize, result: i32) {
        let state = self.state.borrow_mut();
        match state.ops[key].operand {
            Operand::Transfer(_) => self.continue_transfer(state, key, result),
            Operand::Nothing | Operand::Send(_) => self.finish(state, key, result),
        }
    }

    fn continue_transfer(&self, mut state: RefMut<'_, State>, key: usize, result: i32) {
        let State { ops, lanes, .. } = &mut *state;
        let Operand::Transfer(transfer) = &mut ops[key].operand else {
            unreachable!("the caller has checked")
        };
        let lane = transfer.lane();
        let bytes = transfer.bytes();
        let started_ns = transfer.take_start_ns();
        if lane.kind == Kind::BackgroundWrite {
            lanes.pacing(lane.dir).record_background_write(started_ns..monotonic_ns());
        } else if transfer.is_awaited_write() {
            lanes.pacing(lane.dir).record_awaited_write(started_ns);
        }
        let result = match transfer.completed(result) {
            Progress::Done => 0,
            Progress::Failed(errno) => -errno,
            Progress::Again => {
                lanes.requeue(lane, key, bytes, transfer.bytes());
                drop(state);
                return self.start_waiting(lane);
            }
        };
        lanes.complete(lane, bytes);
        let has_waiting = lanes.has_waiting(lane);
        self.finish(state, key, result);
        if has_waiting {
            self.start_waiting(lane);
        }
    }

    /// Stores the result and wakes the waiting task. Releases the borrow first, because waking or freeing
    /// memory runs code that re-enters the driver.
    #[inline]
    fn finish(&self, mut state: RefMut<'_, State>, key: usize, result: i32) {
        let op = &mut state.ops[key];
        assert!(op.result.replace(result).is_none(), "an operation completes once");
        if op.dropped {
            let op = state.ops.remove(key);
            drop(state);
            // The transfer may have outlived every handle of its file.
            if let Operand::Transfer(transfer) = &op.operand {
                self.release_file(transfer.file());
            }
            return;
        }
        let waker = op.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Blocks the thread until no transfer is in flight or queued.
    pub(super) fn drain_transfers(&self) -> io::Result<()> {
        while self.has_transfers() {
            self.wait(None)?;
            self.reap();
        }
        Ok(())
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        // Only after a panic or a failure of the ring. Closing the ring does not wait for the device.
        if self.has_transfers() {
            std::mem::forget(std::mem::take(&mut self.state.get_mut().ops));
        }
        if let Some(inbox) = &self.inbox {
            inbox.borrow().unregister(&self.ring.borrow().submitter());
        }
    }
}

/// A future for an operation's result code and [`Operand`].
pub(super) struct Pending {
    driver: Rc<Driver>,
    key: usize,
    /// Whether dropping the future cancels the operation.
    cancel: bool,
}

impl Pending {
    /// The result code, without the operand. The operation stays until this is dropped.
    #[inline]
    pub(super) fn poll_result(&self, context: &Context<'_>) -> Poll<i32> {
        let op = &mut self.driver.state.borrow_mut().ops[self.key];
        if op.result.is_none() && op.waker.as_ref().is_none_or(|known| !known.will_wake(context.waker())) {
            op.waker = Some(context.waker().clone());
        }
        op.result.map_or(Poll::Pending, Poll::Ready)
    }

    /// Call once, after the result is ready.
    #[inline]
    pub(super) fn take_operand(&mut self) -> Operand {
        let mut state = self.driver.state.borrow_mut();
        assert!(state.ops[self.key].result.is_some(), "the kernel has finished with the operand");
        state.ops.remove(std::mem::replace(&mut self.key, usize::MAX)).operand
    }
}

impl Future for Pending {
    type Output = (i32, Operand);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.poll_result(context).map(|result| (result, self.take_operand()))
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        if self.key == usize::MAX {
            return;
        }
        let mut state = self.driver.state.borrow_mut();
        if state.ops[self.key].result.is_some() {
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
            self.driver.cancel(self.key as u64);
        }
    }
}

/// The `user_data` of completions that are ignored. Slab keys never get this large.
const IGNORED: u64 = u64::MAX;
/// The `user_data` of the poll on the wakeup eventfd.
const WAKEUP: u64 = u64::MAX - 1;
/// Set in the `user_data` of a signal, next to the descriptor. Only a signal that fails has a completion.
const FAILED_SIGNAL: u64 = 1 << 62;
/// Set in the `user_data` of an [`Input`], next to its key.
const INPUT: u64 = 1 << 61;
static INCREMENT: [u8; 8] = 1_u64.to_ne_bytes();

pub(super) const RING_FAILED: &str = "io_uring_enter failed; a core cannot continue without its ring";

/// From Linux 6.13 on, one system call may post no more deferred completions than this.
const POSTED_PER_CALL: usize = 20;

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::thread;

    use storage::disk::Class;
    use test_support::polling::wait_until;
    use test_support::prerequisites::skip;

    use super::super::setup::SUBMISSIONS;
    use super::super::wakeups::Eventfd;
    use super::*;
    use crate::file_system::Inline;
    use crate::mailbox::Wakeup;

    /// Starts a read and drops its future. Returns a driver whose slab is the only owner of the file.
    fn with_abandoned_transfer(open_token: &Arc<()>) -> io::Result<Rc<Driver>> {
        let driver = Driver::new(Eventfd::new()?.try_clone()?, 0, 1, 1)?;
        let file = File::open("/dev/null")?;
        let slot = driver.register_file(&file);
        let open = Rc::new(OpenFile::new(file, 0, slot, Inline::All, open_token));
        drop(driver.transfer(Transfer::read(open.clone(), 0, Buffer::heap(4096), 4096, Class::Read)));
        driver.release_file(&open);
        Ok(driver)
    }

    #[test]
    fn an_abandoned_transfer_releases_its_file_when_it_completes() {
        let Ok(driver) = with_abandoned_transfer(&Arc::default()) else {
            return skip("io_uring is not available");
        };
        assert!(!driver.has_released_files());
        driver.drain_transfers().unwrap();
        driver.submit_queued().unwrap();
        assert_eq!(driver.take_files_to_close().len(), 1);
    }

    #[test]
    fn a_dropped_driver_frees_no_transfer_in_flight() {
        let open_token = Arc::default();
        let Ok(driver) = with_abandoned_transfer(&open_token) else {
            return skip("io_uring is not available");
        };
        driver.submit_queued().unwrap();
        drop(driver);
        assert!(Arc::strong_count(&open_token) > 1);
    }

    #[test]
    fn a_burst_of_events_is_reaped_in_one_round() {
        let [wakeup, event] = [(); 2].map(|()| Eventfd::new().unwrap());
        let Ok(driver) = Driver::new(wakeup.try_clone().unwrap(), 0, 1, 1) else {
            return skip("io_uring is not available");
        };
        let waits: Vec<_> =
            (0..200).map(|_| driver.ready(event.eventfd().unwrap(), libc::POLLIN as u32)).collect();
        driver.submit_queued().unwrap();
        event.signal();
        driver.submit_queued().unwrap();
        driver.reap();
        let state = driver.state.borrow();
        let finished = waits.iter().filter(|it| state.ops[it.key].result.is_some());
        assert_eq!(finished.count(), 200);
    }

    #[test]
    fn wakeup_works_with_a_full_submission_queue() {
        let waiting = thread::spawn(wait_with_a_full_submission_queue);
        wait_until(Duration::from_secs(60), "the wakeup ends the wait", || waiting.is_finished());
        waiting.join().unwrap();
    }

    fn wait_with_a_full_submission_queue() {
        let wakeup = Eventfd::new().unwrap();
        let Ok(driver) = Driver::new(wakeup.try_clone().unwrap(), 0, 1, 1) else {
            return skip("io_uring is not available");
        };
        let silent = Eventfd::new().unwrap().try_clone().unwrap();
        let waits = (0..SUBMISSIONS).map(|_| driver.ready(silent.as_raw_fd(), libc::POLLIN as u32));
        let waits: Vec<_> = waits.collect();
        wakeup.signal();
        for _ in 0..2 {
            driver.wait(None).unwrap();
        }
        drop(waits);
    }
}

//! Runs the group or transaction state machine of one partition of an internal topic: decide a command,
//! append and apply its records, and respond once they are durable.
//!
//! Records are applied as soon as they are appended, without yielding, so the next command sees them even if
//! they are not durable yet. A response is held back until everything it depends on is durable; the state
//! machine reports that offset.
//!
//! If a write fails, the state machine is dropped and reloaded from the log. Clients then look up their
//! coordinator again, as after a failover.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::future::ready as ready_now;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cluster::machine::{Answer, Decision, Machine, Moment, Ticket, Timestamp, Uptime};
use cluster::metadata::Image;
use protocol::error_code::ErrorCode;
use reactor::host;
use storage::disk::{Class, LocalFuture};
use storage::log::Log;

use crate::log_limit::LogLimit;
use crate::partition::Partition;
use crate::partition::transactions::{MARKER_TIMEOUT, Marker};
use crate::patience::{before, now_ms, within};
use crate::promise::{Promise, promise};

mod loading;
mod member_clock;
mod ready;
mod resting;

use member_clock::MemberClock;
use ready::{NotWritten, Ready};
use resting::Resting;

/// Builds a request's command from the ticket assigned to the request.
pub(crate) type Question<M> = Box<dyn FnOnce(Ticket) -> <M as Machine>::Command + Send>;

/// The state machine's reply to a request, or an error code.
pub(crate) type Answered<M> = Result<<M as Machine>::Reply, ErrorCode>;

/// A request that a later command will complete.
struct Parked<M: Machine> {
    /// Receives a future that resolves once the response is durable.
    promise: Promise<LocalFuture<'static, Answered<M>>>,
    patience: Option<Duration>,
}

/// The responses to send, and the offset up to which the log must be durable first.
type Decided<M> = (Vec<Answer<<M as Machine>::Reply>>, i64);

enum State<M> {
    /// The log is being read. Requests are queued and decided afterwards, in order.
    Loading(Vec<Box<dyn FnOnce()>>),
    Ready(Box<Ready<M>>),
    /// The log is moving to another log directory. The state is kept; requests are queued and decided
    /// afterwards.
    Resting(Box<Resting<M>>, Vec<Box<dyn FnOnce()>>),
    /// The log is corrupt or has failed, or the broker is shutting down.
    Closed,
}

/// The state machine of one partition and the requests that wait for it.
pub(crate) struct Coordinator<M: Machine> {
    partition: Rc<Partition>,
    settings: Arc<M::Settings>,
    /// How long a response may wait for replication.
    patience: Option<Duration>,
    image: Rc<RefCell<Image>>,
    state: RefCell<State<M>>,
    next_ticket: Cell<u64>,
    /// Requests that a later command will complete, such as a JoinGroup that waits for the other members.
    parked: RefCell<BTreeMap<Ticket, Parked<M>>>,
    /// When the state machine's next tick is due, if at all.
    wakes_at: Cell<Option<Uptime>>,
    clock: MemberClock,
    generation: Cell<u64>,
    failure_log: LogLimit,
}

/// The delay before a tick or a load is retried, for example while the disk is full.
const RETRY: Duration = Duration::from_secs(1);

/// How long a request waits for the log to be loaded. `WAITING_MAX` limits the number of such requests.
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);
const WAITING_MAX: usize = 50_000;
const LOADING: ErrorCode = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;

/// Makes clients look up their coordinator again.
const LOST: ErrorCode = ErrorCode::NOT_COORDINATOR;
/// Kafka: the equivalent error for a transaction marker. The transaction coordinator would not retry after
/// [`COORDINATOR_LOST`].
const NOT_LED: ErrorCode = ErrorCode::NOT_LEADER_OR_FOLLOWER;

impl<M: Machine + 'static> Coordinator<M> {
    /// Creates the coordinator and starts loading its log.
    pub(crate) fn new(
        partition: Rc<Partition>,
        settings: Arc<M::Settings>,
        patience: Option<Duration>,
        image: Rc<RefCell<Image>>,
    ) -> Rc<Self> {
        let coordinator = Rc::new(Self {
            partition,
            settings,
            patience,
            image,
            state: RefCell::new(State::Loading(Vec::new())),
            next_ticket: Cell::default(),
            parked: RefCell::default(),
            wakes_at: Cell::default(),
            clock: MemberClock::default(),
            generation: Cell::default(),
            failure_log: LogLimit::default(),
        });
        coordinator.load();
        coordinator
    }

    /// Submits a request. Resolves when its outcome is durable; a parked request first waits for the command
    /// that completes it. Requests are decided in submission order.
    pub(crate) fn ask(self: &Rc<Self>, question: Question<M>) -> LocalFuture<'static, Answered<M>> {
        self.when_ready(LOAD_TIMEOUT, LOADING, |this| this.answer(question, this.patience))
    }

    /// Like [`Coordinator::submit`] without the replication timeout, for the broker's own requests, whose
    /// replies are produced only once. An error means that the request was not decided or the state machine
    /// was dropped.
    pub(crate) fn ask_without_deadline(
        self: &Rc<Self>,
        question: Question<M>,
    ) -> LocalFuture<'static, Answered<M>> {
        self.when_ready(LOAD_TIMEOUT, LOADING, |this| this.answer(question, None))
    }

    /// Runs `work` now, or once the state machine is loaded. After the timeout, fails with `timeout_error`
    /// and never runs `work`.
    fn when_ready<T: 'static>(
        self: &Rc<Self>,
        timeout: Duration,
        late: ErrorCode,
        work: impl FnOnce(&Rc<Self>) -> LocalFuture<'static, Result<T, ErrorCode>> + 'static,
    ) -> LocalFuture<'static, Result<T, ErrorCode>> {
        let mut state = self.state.borrow_mut();
        let (State::Loading(waiting) | State::Resting(_, waiting)) = &mut *state else {
            drop(state);
            return work(self);
        };
        if waiting.len() >= WAITING_MAX {
            return Box::pin(ready_now(Err(late)));
        }
        let (this, (promise, promised)) = (self.clone(), promise());
        let deadline_ns = host().now_ns() + timeout.as_nanos() as u64;
        waiting.push(Box::new(move || promise.fulfil((host().now_ns() < deadline_ns).then(|| work(&this)))));
        let this = self.clone();
        Box::pin(async move {
            let Some(begun) = before(deadline_ns, promised).await.flatten() else {
                this.partition.home().metrics.coordinators.timeouts.add(1);
                this.warn("the partition is still being loaded");
                return Err(late);
            };
            begun.await
        })
    }

    /// Submits a command whose result is not awaited.
    pub(crate) fn tell(self: &Rc<Self>, command: M::Command) {
        if let State::Loading(waiting) | State::Resting(_, waiting) = &mut *self.state.borrow_mut() {
            let this = self.clone();
            return waiting.push(Box::new(move || this.carry_out(command)));
        }
        self.carry_out(command);
    }

    /// Appends a transaction marker and applies it to the state machine. Resolves when the marker is durable.
    pub(crate) fn end_transaction(
        self: &Rc<Self>,
        marker: Marker,
    ) -> LocalFuture<'static, Result<(), ErrorCode>> {
        self.when_ready(MARKER_TIMEOUT, ErrorCode::REQUEST_TIMED_OUT, move |this| this.end_now(marker))
    }

    fn end_now(self: &Rc<Self>, marker: Marker) -> LocalFuture<'static, Result<(), ErrorCode>> {
        let mut state = self.state.borrow_mut();
        let State::Ready(ready) = &mut *state else { return Box::pin(ready_now(Err(NOT_LED))) };
        let replication = match self.partition.append_marker(&ready.log, &marker) {
            Ok(replication) => replication,
            Err(error) => return Box::pin(ready_now(Err(error))),
        };
        ready.end_transaction(&self.partition, &marker);
        let (this, log) = (self.clone(), ready.log.clone());
        Box::pin(async move {
            replication.await.ok_or(ErrorCode::REQUEST_TIMED_OUT)?.map_err(|error| {
                this.lost(&log, &error.into());
                NOT_LED
            })
        })
    }

    /// A counter that changes whenever the state machine is dropped.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.get()
    }

    pub(crate) fn leader_epoch(&self) -> i32 {
        self.partition.leader_epoch.get()
    }

    pub(crate) fn is_closed(&self) -> bool {
        matches!(&*self.state.borrow(), State::Closed)
    }

    /// Executes a command that has no request of its own. It may complete parked requests.
    fn carry_out(self: &Rc<Self>, command: M::Command) {
        if let Ok((answers, end_offset)) = self.decide(command) {
            self.give(answers, end_offset);
        }
    }

    fn answer(
        self: &Rc<Self>,
        question: Question<M>,
        patience: Option<Duration>,
    ) -> LocalFuture<'static, Answered<M>> {
        let ticket = Ticket(self.next_ticket.get());
        self.next_ticket.set(ticket.0 + 1);
        let (mut answers, end_offset) = match self.decide(question(ticket)) {
            Ok(decided) => decided,
            Err(error) => return Box::pin(ready_now(Err(error))),
        };
        let own =
            answers.iter().position(|answer| answer.ticket == ticket).map(|at| answers.remove(at).reply);
        self.give(answers, end_offset);
        if let Some(reply) = own {
            return self.once_durable(reply, end_offset, patience);
        }
        let (promise, promised) = promise();
        self.parked.borrow_mut().insert(ticket, Parked { promise, patience });
        Box::pin(async move { promised.await.await })
    }

    /// Decides a command and appends its records. Returns the responses and the offset up to which the log
    /// must be durable first.
    fn decide(self: &Rc<Self>, command: M::Command) -> Result<Decided<M>, ErrorCode> {
        // Order: reject before deciding. If a decided write finds the disk full, the entire state machine is
        // dropped.
        if self.partition.home().is_full.get() && M::may_write(&command) {
            return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
        }
        let mut state = self.state.borrow_mut();
        let State::Ready(ready) = &mut *state else { return Err(LOST) };
        if M::needs_replicas(&command) && !self.partition.has_enough_in_sync() {
            self.partition.home().metrics.coordinators.writes_refused.add(1);
            self.warn("the ISR is smaller than min.insync.replicas");
            return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
        }
        let (now, transaction) = (self.now(&ready.log), M::transaction_of(&command));
        // Order: reject before deciding, as above. The producer's transaction has ended meanwhile, or a newer
        // epoch replaced it.
        if transaction.is_some_and(|producer| ready.is_replaced(producer)) {
            return Err(ErrorCode::INVALID_PRODUCER_EPOCH);
        }
        let depends_on = ready.depends_on(&self.partition, &command);
        let Decision { records, reply } = ready.machine.decide(command, &self.image.borrow(), now);
        if let Err(error) = ready.write(&self.partition, &records, transaction, now.wall) {
            let log = ready.log.clone();
            drop(state);
            self.lost(&log, &error);
            return Err(LOST);
        }
        let end_offset = if records.is_empty() { depends_on } else { ready.log.end_offset() };
        let deadline = ready.machine.deadline();
        drop(state);
        self.wake_at(deadline, now.uptime);
        Ok((reply, end_offset))
    }

    fn warn(&self, cause: &str) {
        if let Some(suppressed) = self.failure_log.admit(host().now_ns()) {
            tracing::warn!(partition = %self.partition.dir(), cause, suppressed, "coordinator requests for {} are failing", M::SUBJECT);
        }
    }

    fn once_durable(
        self: &Rc<Self>,
        reply: M::Reply,
        end_offset: i64,
        patience: Option<Duration>,
    ) -> LocalFuture<'static, Answered<M>> {
        let log = match &*self.state.borrow() {
            State::Ready(ready) => ready.log.clone(),
            // The log is flushed before it is closed for the move.
            State::Resting(resting, _) => resting.ready.log.clone(),
            _ => return Box::pin(ready_now(Err(LOST))),
        };
        if end_offset <= self.partition.high_watermark(&log) {
            return Box::pin(ready_now(Ok(reply)));
        }
        // Order: register the wait before yielding after the append; later the offsets could belong to
        // another batch.
        let (this, durable) = (self.clone(), self.partition.kept(&log, end_offset));
        let waits = M::PAUSES_IN_STALLS.then(|| Waits {
            coordinator: self.clone(),
            number: self.clock.begin_wait(end_offset, now_ms()),
        });
        let patience = patience.filter(|_| !self.partition.is_alone());
        Box::pin(async move {
            let durable = match patience {
                Some(patience) => within(patience, durable).await,
                None => Some(durable.await),
            };
            this.uptime(&log);
            drop(waits);
            match durable {
                Some(Ok(())) => Ok(reply),
                // Kafka: another broker may have become the leader unnoticed, so make clients look up the
                // coordinator.
                None => {
                    this.partition.home().metrics.coordinators.timeouts.add(1);
                    this.warn("a write was not replicated in time");
                    Err(ErrorCode::COORDINATOR_NOT_AVAILABLE)
                }
                Some(Err(error)) => {
                    this.lost(&log, &error.into());
                    Err(LOST)
                }
            }
        })
    }

    /// Handles a failed write. The applied state may be ahead of the log, so it is dropped and reloaded.
    fn lost(self: &Rc<Self>, log: &Rc<Log>, error: &NotWritten) {
        let is_ready = matches!(&*self.state.borrow(), State::Ready(ready) if Rc::ptr_eq(&ready.log, log));
        if !is_ready {
            return;
        }
        tracing::error!(partition = %self.partition.dir(), %error, "{} could not be written to the coordinator's log; reloading them", M::SUBJECT);
        self.close();
        if log.fenced().is_none() {
            *self.state.borrow_mut() = State::Loading(Vec::new());
            self.load();
        }
    }

    fn now(&self, log: &Log) -> Moment {
        Moment { wall: Timestamp(host().wall_ms()), uptime: self.uptime(log) }
    }

    fn uptime(&self, log: &Log) -> Uptime {
        self.clock.at(now_ms(), self.partition.high_watermark(log))
    }

    /// Fails all waiting requests and stops deciding commands.
    pub(crate) fn close(&self) {
        let before = self.state.replace(State::Closed);
        self.end_generation();
        if let State::Loading(waiting) | State::Resting(_, waiting) = before {
            waiting.into_iter().for_each(|ask| ask());
        }
    }

    /// Fails the parked requests, which the dropped state machine will never complete.
    fn end_generation(&self) {
        self.generation.set(self.generation.get() + 1);
        self.wakes_at.set(None);
        for (_, Parked { promise, .. }) in self.parked.take() {
            promise.fulfil(Box::pin(ready_now(Err(LOST))));
        }
    }

    /// Schedules the state machine's next tick for `deadline`.
    fn wake_at(self: &Rc<Self>, deadline: Option<Uptime>, now: Uptime) {
        let Some(due) = deadline else { return };
        if self.wakes_at.get().is_some_and(|wakes_at| wakes_at <= due) {
            return;
        }
        self.wakes_at.set(Some(due));
        let patience = Duration::from_millis((due.0 - now.0).max(0).unsigned_abs());
        self.wake_in(patience, due);
    }

    fn wake_in(self: &Rc<Self>, patience: Duration, due: Uptime) {
        let this = self.clone();
        host().spawn(
            Class::Append,
            Box::pin(async move {
                host().sleep(patience).await;
                this.until_durable().await;
                // Otherwise an earlier tick was scheduled since, or the tick was canceled.
                if this.wakes_at.get() == Some(due) {
                    this.wakes_at.set(None);
                    this.tick(due);
                }
            }),
        );
    }

    /// Waits for the log to be durable, so that work done tick by tick does not outrun the disk.
    async fn until_durable(&self) {
        let log = match &*self.state.borrow() {
            State::Ready(ready) => ready.log.clone(),
            _ => return,
        };
        // If the write fails, the next command handles the error.
        let _ = log.durable(log.end_offset()).await;
    }

    fn tick(self: &Rc<Self>, due: Uptime) {
        match self.decide(M::tick()) {
            Ok((answers, end_offset)) => self.give(answers, end_offset),
            Err(ErrorCode::COORDINATOR_NOT_AVAILABLE) => {
                self.wakes_at.set(Some(due));
                self.wake_in(RETRY, due);
            }
            Err(_) => {}
        }
    }

    fn give(self: &Rc<Self>, answers: Vec<Answer<M::Reply>>, end_offset: i64) {
        for Answer { ticket, reply } in answers {
            let parked = self.parked.borrow_mut().remove(&ticket);
            if let Some(Parked { promise, patience }) = parked {
                // Order: register the wait before yielding after the append. By the time the parked task
                // runs, a full disk may have rolled the records back, and the task would wait for other
                // records at their offsets.
                promise.fulfil(self.once_durable(reply, end_offset, patience));
            }
        }
    }

    /// Returns the current state, for metrics.
    pub(crate) fn measure(&self) -> Measured<'_, M> {
        let parked = self.parked.borrow().len();
        let state = self.state.borrow();
        let is_loading = matches!(&*state, State::Loading(_));
        let machine = Ref::filter_map(state, |state| match state {
            State::Ready(ready) => Some(&ready.machine),
            State::Resting(resting, _) => Some(&resting.ready.machine),
            State::Loading(_) | State::Closed => None,
        });
        Measured { machine: machine.ok(), is_loading, parked }
    }
}

/// A view of a coordinator for metrics.
pub(crate) struct Measured<'a, M> {
    /// `None` while the coordinator is loading or closed.
    pub(crate) machine: Option<Ref<'a, M>>,
    pub(crate) is_loading: bool,
    /// The number of requests that wait for a later command.
    pub(crate) parked: usize,
}

/// Registers a response's wait for the log with the [`MemberClock`], until it is dropped.
struct Waits<M: Machine> {
    coordinator: Rc<Coordinator<M>>,
    number: u64,
}

impl<M: Machine> Drop for Waits<M> {
    fn drop(&mut self) {
        self.coordinator.clock.end_wait(self.number);
    }
}

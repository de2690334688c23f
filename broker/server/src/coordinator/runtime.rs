//! Runs a coordinator's state machine for one partition of an internal topic: decide a command,
//! append and apply its records, and respond once they are durable.
//!
//! Records are applied as soon as they are appended, without yielding, so the next command sees them even if
//! they are not durable yet. A response is held back until everything it depends on is durable; the state
//! machine reports that offset.
//!
//! If a write fails, the state machine is dropped and reloaded from the log. Clients then look up their
//! coordinator again, as after a failover.

use std::cell::{Cell, Ref, RefCell, RefMut};
use std::collections::{BTreeMap, VecDeque};
use std::future::ready as ready_now;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use reactor::host;

use cluster::machine::{Decision, Machine, Moment, Ticket, TicketReply, Timestamp, Uptime};
use protocol::error_code::ErrorCode;
use storage::disk::{Class, LocalFuture};
use storage::log::Log;

use crate::context::CoreContext;
use crate::flight_recorder::trace::Traced;
use crate::partition::Partition;
use crate::partition::append::InLog;
use crate::partition::transactions::{MARKER_TIMEOUT, Marker};
use crate::promise::{Assured, Promise, promise};
use reactor::log_limit::LogLimit;
use reactor::timeout::{now_ms, with_deadline, with_timeout};

mod loading;
mod member_clock;
mod paused;
mod ready;
mod tracer;

use member_clock::MemberClock;
use paused::Paused;
use ready::{Ready, UnloadHook, WriteError};
pub(super) use tracer::Tracer;

/// Builds a request's command from the ticket assigned to the request.
pub(crate) type CommandBuilder<M> = Box<dyn FnOnce(Ticket) -> <M as Machine>::Command + Send>;

/// The state machine's reply to a request, or an error code.
pub(crate) type CoordinatorResult<M> = Result<<M as Machine>::Reply, ErrorCode>;

pub(crate) type PendingResult<M> = LocalFuture<'static, Traced<CoordinatorResult<M>>>;

/// A request that a later command will complete. It waits by design, so it is not traced.
struct ParkedRequest<M: Machine> {
    /// Receives a future that resolves once the response is durable.
    promise: Promise<PendingResult<M>>,
    replication_timeout: Option<Duration>,
}

/// The responses to send, and the offset up to which the log must be durable first.
type PendingResponses<M> = (Vec<TicketReply<<M as Machine>::Reply>>, i64);

/// Requests that are yet to be decided, in order.
type Undecided = VecDeque<Box<dyn FnOnce()>>;

enum State<M> {
    /// The log is being read. Requests are queued and decided afterwards, in order.
    Loading(Undecided),
    Ready(Box<Ready<M>>),
    /// The log is moving to another log directory. The state is kept; requests are queued and decided
    /// afterwards.
    Paused(Box<Paused<M>>, Undecided),
    /// The log is corrupt or has failed, or the broker is shutting down.
    Closed,
}

/// The state machine of one partition and the requests that wait for it.
pub(crate) struct Coordinator<M: Machine> {
    partition: Rc<Partition>,
    settings: Arc<M::Settings>,
    /// How long a response may wait for replication.
    replication_timeout: Option<Duration>,
    context: Rc<CoreContext>,
    on_unload: UnloadHook<M>,
    state: RefCell<State<M>>,
    /// What had waited for the state machine, and did not fit into one time slice once that was ready.
    backlog: RefCell<Undecided>,
    next_ticket: Cell<u64>,
    /// Requests that a later command will complete, such as a JoinGroup that waits for the other members.
    parked: RefCell<BTreeMap<Ticket, ParkedRequest<M>>>,
    /// When the state machine's next tick is due, if at all.
    next_tick: Cell<Option<Uptime>>,
    clock: MemberClock,
    generation: Cell<u64>,
    failure_log: LogLimit,
}

/// The delay before a tick or a load is retried, for example while the disk is full.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// How long a request waits for the log to be loaded. `WAITING_MAX` limits the number of such requests.
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);
const WAITING_MAX: usize = 50_000;
const LOADING: ErrorCode = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;

/// Makes clients look up their coordinator again.
const COORDINATOR_LOST: ErrorCode = ErrorCode::NOT_COORDINATOR;
/// Kafka: the equivalent error for a transaction marker. The transaction coordinator would not retry after
/// [`COORDINATOR_LOST`].
const LEADERSHIP_LOST: ErrorCode = ErrorCode::NOT_LEADER_OR_FOLLOWER;

impl<M: Machine + 'static> Coordinator<M> {
    /// Creates the coordinator and starts loading its log.
    pub(crate) fn new(
        partition: Rc<Partition>,
        settings: Arc<M::Settings>,
        replication_timeout: Option<Duration>,
        context: Rc<CoreContext>,
        on_unload: UnloadHook<M>,
    ) -> Rc<Self> {
        let coordinator = Rc::new(Self {
            partition,
            settings,
            replication_timeout,
            context,
            on_unload,
            state: RefCell::new(State::Loading(Undecided::new())),
            backlog: RefCell::default(),
            next_ticket: Cell::default(),
            parked: RefCell::default(),
            next_tick: Cell::default(),
            clock: MemberClock::default(),
            generation: Cell::default(),
            failure_log: LogLimit::default(),
        });
        coordinator.load();
        coordinator
    }

    /// Submits a request. Resolves when its outcome is durable; a parked request first waits for the command
    /// that completes it. Requests are decided in submission order.
    pub(crate) fn submit(
        self: &Rc<Self>,
        build_command: CommandBuilder<M>,
        tracer: Tracer,
    ) -> PendingResult<M> {
        let (timed_out, tracer) = (Traced::without_trace(Err(LOADING)), tracer.arrive());
        self.when_ready(LOAD_TIMEOUT, timed_out, move |this| {
            this.reply(build_command, this.replication_timeout, tracer)
        })
    }

    /// Like [`Coordinator::submit`] without the replication timeout, for the broker's own requests, whose
    /// replies are produced only once. An error means that the request was not decided or the state machine
    /// was dropped.
    pub(crate) fn submit_without_deadline(
        self: &Rc<Self>,
        build_command: CommandBuilder<M>,
    ) -> impl Future<Output = CoordinatorResult<M>> + use<M> {
        let timed_out = Traced::without_trace(Err(LOADING));
        let pending =
            self.when_ready(LOAD_TIMEOUT, timed_out, |this| this.reply(build_command, None, Tracer::OFF));
        async move { pending.await.result }
    }

    /// Runs `work` now, or once the state machine is loaded. After the timeout, resolves to `timed_out`
    /// and never runs `work`.
    fn when_ready<T: 'static>(
        self: &Rc<Self>,
        timeout: Duration,
        timed_out: T,
        work: impl FnOnce(&Rc<Self>) -> LocalFuture<'static, T> + 'static,
    ) -> LocalFuture<'static, T> {
        let Some(mut waiting) = self.waiting() else { return work(self) };
        if waiting.len() >= WAITING_MAX {
            return Box::pin(ready_now(timed_out));
        }
        let (this, (promise, promised)) = (self.clone(), promise());
        let deadline_ns = host().now_ns() + timeout.as_nanos() as u64;
        waiting.push_back(Box::new(move || {
            promise.fulfil((host().now_ns() < deadline_ns).then(|| work(&this)))
        }));
        let this = self.clone();
        Box::pin(async move {
            let Some(Ok(Some(started))) = with_deadline(deadline_ns, promised).await else {
                this.partition.log_dir().metrics.coordinators.timeouts.add(1);
                this.warn("the partition is still being loaded");
                return timed_out;
            };
            started.await
        })
    }

    /// The queue that a new request must join, if any.
    fn waiting(&self) -> Option<RefMut<'_, Undecided>> {
        let of_state = RefMut::filter_map(self.state.borrow_mut(), |state| match state {
            State::Loading(waiting) | State::Paused(_, waiting) => Some(waiting),
            State::Ready(_) | State::Closed => None,
        });
        of_state.ok().or_else(|| Some(self.backlog.borrow_mut()).filter(|it| !it.is_empty()))
    }

    /// Submits a command whose result is not awaited.
    pub(crate) fn notify(self: &Rc<Self>, command: M::Command) {
        if let Some(mut waiting) = self.waiting() {
            let this = self.clone();
            return waiting.push_back(Box::new(move || this.execute(command)));
        }
        self.execute(command);
    }

    /// Appends a transaction marker and applies it to the state machine. Resolves when the marker is durable.
    pub(crate) fn end_transaction(
        self: &Rc<Self>,
        marker: Marker,
    ) -> LocalFuture<'static, Result<(), ErrorCode>> {
        self.when_ready(MARKER_TIMEOUT, Err(ErrorCode::REQUEST_TIMED_OUT), move |this| {
            this.append_marker(marker)
        })
    }

    fn append_marker(self: &Rc<Self>, marker: Marker) -> LocalFuture<'static, Result<(), ErrorCode>> {
        self.reload_if_rolled_back();
        let mut state = self.state.borrow_mut();
        let State::Ready(ready) = &mut *state else { return Box::pin(ready_now(Err(LEADERSHIP_LOST))) };
        let replication = match self.partition.append_marker(&ready.log, &marker) {
            Ok(replication) => replication,
            Err(error) => return Box::pin(ready_now(Err(error))),
        };
        ready.end_transaction(&self.partition, &marker);
        let (this, log) = (self.clone(), ready.log.clone());
        Box::pin(async move {
            replication.await.ok_or(ErrorCode::REQUEST_TIMED_OUT)?.map_err(|error| {
                this.handle_write_failure(&log, &error.into());
                LEADERSHIP_LOST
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
    fn execute(self: &Rc<Self>, command: M::Command) {
        if let Ok((responses, end_offset)) = self.decide(command) {
            self.complete_parked(responses, end_offset);
        }
    }

    fn reply(
        self: &Rc<Self>,
        build_command: CommandBuilder<M>,
        replication_timeout: Option<Duration>,
        tracer: Tracer,
    ) -> PendingResult<M> {
        let ticket = Ticket(self.next_ticket.get());
        self.next_ticket.set(ticket.0 + 1);
        let command = build_command(ticket);
        if self.partition.is_handing_over() && M::may_write(&command) {
            return self.respond_now(Err(COORDINATOR_LOST), tracer);
        }
        let (mut responses, end_offset) = match self.decide(command) {
            Ok(decided) => decided,
            Err(error) => return self.respond_now(Err(error), tracer),
        };
        let own =
            responses.iter().position(|reply| reply.ticket == ticket).map(|at| responses.remove(at).reply);
        self.complete_parked(responses, end_offset);
        if let Some(reply) = own {
            return self.respond_when_durable(reply, end_offset, replication_timeout, tracer);
        }
        let (promise, promised) = promise();
        self.parked.borrow_mut().insert(ticket, ParkedRequest { promise, replication_timeout });
        Box::pin(async move { Assured(promised).await.await })
    }

    /// Decides a command and appends its records. Returns the responses and the offset up to which the log
    /// must be durable first.
    fn decide(self: &Rc<Self>, command: M::Command) -> Result<PendingResponses<M>, ErrorCode> {
        // Order: reject before deciding. If a decided write finds the disk full, the entire state machine is
        // dropped.
        if self.partition.log_dir().health.is_full() && M::may_write(&command) {
            return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
        }
        self.reload_if_rolled_back();
        let mut state = self.state.borrow_mut();
        let State::Ready(ready) = &mut *state else { return Err(COORDINATOR_LOST) };
        if M::needs_replicas(&command) && !self.partition.has_min_isr() {
            self.partition.log_dir().metrics.coordinators.writes_rejected.add(1);
            self.warn("the ISR is smaller than min.insync.replicas");
            return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
        }
        let (now, transaction) = (self.now(&ready.log), M::transaction_of(&command));
        // Order: reject before deciding, as above. The producer's transaction has ended meanwhile, or a newer
        // epoch replaced it.
        if transaction.is_some_and(|producer| ready.is_producer_fenced(producer)) {
            return Err(ErrorCode::INVALID_PRODUCER_EPOCH);
        }
        let depends_on = ready.depends_on(&self.partition, &command);
        let Decision { records, reply } = ready.machine.decide(command, &self.context.image.borrow(), now);
        if let Err(error) = ready.write(&self.partition, &records, transaction, now.wall) {
            let log = ready.log.clone();
            drop(state);
            self.handle_write_failure(&log, &error);
            return Err(COORDINATOR_LOST);
        }
        let end_offset = if records.is_empty() { depends_on } else { ready.log.end_offset() };
        let deadline = ready.machine.deadline();
        drop(state);
        self.schedule_tick(deadline, now.uptime);
        Ok((reply, end_offset))
    }

    fn warn(&self, cause: &str) {
        if let Some(suppressed) = self.failure_log.admit(host().now_ns()) {
            tracing::warn!(partition = %self.partition.dir(), cause, suppressed, "coordinator requests for {} are failing", M::SUBJECT);
        }
    }

    fn respond_now(&self, result: CoordinatorResult<M>, tracer: Tracer) -> PendingResult<M> {
        let trace = tracer.finish(&self.context, &self.partition, None, false);
        Box::pin(ready_now(Traced { result, trace }))
    }

    fn respond_when_durable(
        self: &Rc<Self>,
        reply: M::Reply,
        end_offset: i64,
        replication_timeout: Option<Duration>,
        tracer: Tracer,
    ) -> PendingResult<M> {
        let log = match &*self.state.borrow() {
            State::Ready(ready) => ready.log.clone(),
            // The log is flushed before it is closed for the move.
            State::Paused(paused, _) => paused.ready.log.clone(),
            _ => return self.respond_now(Err(COORDINATOR_LOST), tracer),
        };
        if end_offset <= self.partition.high_watermark(&log) {
            return self.respond_now(Ok(reply), tracer);
        }
        // Order: register the wait before yielding after the append; later the offsets could belong to
        // another batch.
        let (this, durable) = (self.clone(), self.partition.wait_committed(&log, end_offset));
        let (since_ns, awaits_flush) = (host().now_ns(), end_offset > log.durable_offset());
        let appended = InLog { offset: end_offset - 1, since_ns, awaits_flush };
        let wait_guard = M::PAUSES_IN_STALLS.then(|| WaitGuard {
            coordinator: self.clone(),
            wait_id: self.clock.start_wait(end_offset, (since_ns / 1_000_000) as i64),
        });
        let replication_timeout = replication_timeout.filter(|_| !self.partition.is_sole_replica());
        Box::pin(async move {
            let has_waited = end_offset > this.partition.high_watermark(&log);
            let durable = match replication_timeout {
                Some(replication_timeout) => with_timeout(replication_timeout, durable).await,
                None => Some(durable.await),
            };
            if let Some(wait_guard) = wait_guard {
                this.uptime(&log);
                drop(wait_guard);
            }
            let trace = tracer.finish(&this.context, &this.partition, Some(appended), has_waited);
            let result = match durable {
                Some(Ok(())) => Ok(reply),
                // Kafka: another broker may have become the leader unnoticed, so make clients look up the
                // coordinator.
                None => {
                    this.partition.log_dir().metrics.coordinators.timeouts.add(1);
                    this.warn("a write was not replicated in time");
                    Err(ErrorCode::COORDINATOR_NOT_AVAILABLE)
                }
                Some(Err(error)) => {
                    this.handle_write_failure(&log, &error.into());
                    Err(COORDINATOR_LOST)
                }
            };
            Traced { result, trace }
        })
    }

    /// A full disk may roll back a write for which no request waits, such as a tick's.
    fn reload_if_rolled_back(self: &Rc<Self>) {
        let log = match &*self.state.borrow() {
            State::Ready(ready) if ready.is_ahead_of_log() => ready.log.clone(),
            _ => return,
        };
        self.handle_write_failure(&log, &WriteError::RolledBack);
    }

    /// Handles a failed write. The applied state may be ahead of the log, so it is dropped and reloaded.
    fn handle_write_failure(self: &Rc<Self>, log: &Rc<Log>, error: &WriteError) {
        let is_ready = matches!(&*self.state.borrow(), State::Ready(ready) if Rc::ptr_eq(&ready.log, log));
        if !is_ready {
            return;
        }
        tracing::error!(partition = %self.partition.dir(), %error, "{} could not be written to the coordinator's log; reloading them", M::SUBJECT);
        self.close();
        if log.fenced().is_none() {
            *self.state.borrow_mut() = State::Loading(Undecided::new());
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
        if let State::Loading(waiting) | State::Paused(_, waiting) = before {
            waiting.into_iter().for_each(|request| request());
        }
    }

    /// Fails the parked requests, which the dropped state machine will never complete.
    fn end_generation(&self) {
        self.generation.set(self.generation.get() + 1);
        self.next_tick.set(None);
        for (_, ParkedRequest { promise, .. }) in self.parked.take() {
            promise.fulfil(self.respond_now(Err(COORDINATOR_LOST), Tracer::OFF));
        }
    }

    /// Schedules the state machine's next tick for `deadline`.
    fn schedule_tick(self: &Rc<Self>, deadline: Option<Uptime>, now: Uptime) {
        let Some(due) = deadline else { return };
        if self.next_tick.get().is_some_and(|next_tick| next_tick <= due) {
            return;
        }
        self.next_tick.set(Some(due));
        let delay = Duration::from_millis((due.0 - now.0).max(0).unsigned_abs());
        self.tick_after(delay, due);
    }

    fn tick_after(self: &Rc<Self>, delay: Duration, due: Uptime) {
        let this = self.clone();
        host().spawn(
            Class::Append,
            Box::pin(async move {
                host().sleep(delay).await;
                this.until_durable().await;
                // Otherwise an earlier tick was scheduled since, or the tick was canceled.
                if this.next_tick.get() == Some(due) {
                    this.next_tick.set(None);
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
            Ok((responses, end_offset)) => self.complete_parked(responses, end_offset),
            Err(ErrorCode::COORDINATOR_NOT_AVAILABLE) => {
                self.next_tick.set(Some(due));
                self.tick_after(RETRY_BACKOFF, due);
            }
            Err(_) => {}
        }
    }

    fn complete_parked(self: &Rc<Self>, responses: Vec<TicketReply<M::Reply>>, end_offset: i64) {
        for TicketReply { ticket, reply } in responses {
            let parked = self.parked.borrow_mut().remove(&ticket);
            if let Some(ParkedRequest { promise, replication_timeout }) = parked {
                // Order: register the wait before yielding after the append. By the time the parked task
                // runs, a full disk may have rolled the records back, and the task would wait for other
                // records at their offsets.
                promise.fulfil(self.respond_when_durable(
                    reply,
                    end_offset,
                    replication_timeout,
                    Tracer::OFF,
                ));
            }
        }
    }

    /// Returns the current state, for metrics.
    pub(crate) fn stats(&self) -> CoordinatorStats<'_, M> {
        let parked = self.parked.borrow().len();
        let state = self.state.borrow();
        let is_loading = matches!(&*state, State::Loading(_));
        let machine = Ref::filter_map(state, |state| match state {
            State::Ready(ready) => Some(&ready.machine),
            State::Paused(paused, _) => Some(&paused.ready.machine),
            State::Loading(_) | State::Closed => None,
        });
        CoordinatorStats { machine: machine.ok(), is_loading, parked }
    }
}

/// A view of a coordinator for metrics.
pub(crate) struct CoordinatorStats<'a, M> {
    /// `None` while the coordinator is loading or closed.
    pub(crate) machine: Option<Ref<'a, M>>,
    pub(crate) is_loading: bool,
    /// The number of requests that wait for a later command.
    pub(crate) parked: usize,
}

/// Registers a response's wait for the log with the [`MemberClock`], until it is dropped.
struct WaitGuard<M: Machine> {
    coordinator: Rc<Coordinator<M>>,
    wait_id: u64,
}

impl<M: Machine> Drop for WaitGuard<M> {
    fn drop(&mut self) {
        self.coordinator.clock.end_wait(self.wait_id);
    }
}

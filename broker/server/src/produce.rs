//! Routes the appends of a Produce request as one batch per core: one message to each other core, which comes
//! back with the outcomes.
//!
//! This file runs on the core that serves the connection. `appends.rs` appends on the core that owns the
//! partitions, and `responders.rs` waits there on behalf of another core.

use std::cell::RefCell;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::topic_key::TopicKey;
use reactor::timeout::Timer;
use reactor::{Message, host};
use slab::Slab;

use crate::context::CoreContext;
use crate::coordinator::Coordinators;

use crate::mailbox;
use crate::partition::append::ProduceOutcome;
use crate::partition::append::sequence_gaps::{BatchId, UNKNOWN_PARTITION};
use crate::partition::partitions::Partitions;
use crate::placement::PartitionId;
use crate::spares::{Reusable, Spares};

mod appends;
mod batch;
mod outline;
mod responders;
mod txn_verifier;

use appends::Appends;
pub(crate) use batch::ProduceParams;
use batch::{Batch, Entry, Origin};
pub(crate) use outline::Outline;
use responders::Responders;
use txn_verifier::TxnVerifier;

/// One core's state of the produce path.
pub(crate) struct ProduceService {
    context: Rc<CoreContext>,
    partitions: Rc<Partitions>,
    coordinators: Rc<Coordinators>,
    txn_verifier: TxnVerifier,
    /// The batches that have been sent to other cores or held for a move.
    remote: RefCell<Slab<RemoteBatch>>,
    responders: Responders,
    /// The batches for other cores of the request that is being built.
    building: RefCell<BatchesByCore>,
    spare_requests: Spares<Box<RequestState>>,
    spare_batches: Spares<Box<Batch>>,
}

enum RemoteBatch {
    Waiting(Option<Waker>),
    Returned(Box<Batch>),
    /// Its connection has closed.
    Abandoned,
}

/// A request's cost depends on the cores that it uses, and not on all.
struct BatchesByCore {
    /// Each core's place in `batches`. One more is for a partition that is moving to another core.
    positions: Vec<Option<usize>>,
    batches: Vec<(usize, Box<Batch>)>,
}

impl ProduceService {
    pub(crate) fn new(
        context: Rc<CoreContext>,
        partitions: Rc<Partitions>,
        coordinators: Rc<Coordinators>,
    ) -> Self {
        let building = BatchesByCore { positions: vec![None; context.cores + 1], batches: Vec::new() };
        Self {
            context,
            partitions,
            coordinators,
            txn_verifier: TxnVerifier::default(),
            remote: RefCell::default(),
            responders: Responders::default(),
            building: RefCell::new(building),
            spare_requests: Spares::default(),
            spare_batches: Spares::default(),
        }
    }

    /// Whether another broker leads the partition now.
    fn is_replaced(&self, id: PartitionId) -> bool {
        self.context.remote_leader(id).is_some() || self.context.successor(id).is_some()
    }

    /// Stores a batch that another core has returned.
    #[inline]
    fn receive(&self, batch: Box<Batch>) {
        let key = batch.origin.key;
        let previous = std::mem::replace(&mut self.remote.borrow_mut()[key], RemoteBatch::Returned(batch));
        match previous {
            RemoteBatch::Waiting(waker) => waker.into_iter().for_each(Waker::wake),
            RemoteBatch::Abandoned => _ = self.remote.borrow_mut().remove(key),
            RemoteBatch::Returned(_) => unreachable!("a batch returns once"),
        }
    }

    /// Prepares a batch whose outcomes will be delivered by message, and returns its key.
    fn expect_back(&self, batch: &mut Batch, params: &ProduceParams) -> usize {
        let key = self.remote.borrow_mut().insert(RemoteBatch::Waiting(None));
        batch.origin = Origin { core: self.context.core, key, is_timed: self.context.mailbox.is_timed() };
        batch.params = Some(params.clone());
        key
    }

    fn send_batch(self: &Rc<Self>, core: usize, batch: Box<Batch>) {
        if core == self.context.core {
            // A held batch. Order: append it now, or the next request would overtake it.
            return responders::serve(self, batch);
        }
        self.context.mailbox.post_message(core, batch);
    }

    #[inline]
    fn poll_remote(&self, key: usize, context: &Context<'_>) -> Poll<Box<Batch>> {
        let mut remote = self.remote.borrow_mut();
        if let RemoteBatch::Waiting(waker) = &mut remote[key] {
            if !waker.as_ref().is_some_and(|it| it.will_wake(context.waker())) {
                *waker = Some(context.waker().clone());
            }
            return Poll::Pending;
        }
        match remote.remove(key) {
            RemoteBatch::Returned(batch) => Poll::Ready(batch),
            _ => unreachable!("a batch is awaited once"),
        }
    }

    fn abandon(&self, key: usize) {
        let mut remote = self.remote.borrow_mut();
        if let RemoteBatch::Returned(_) = std::mem::replace(&mut remote[key], RemoteBatch::Abandoned) {
            remote.remove(key);
        }
    }
}

impl Message for Batch {
    fn deliver(self: Box<Self>) {
        let service = mailbox::local::<ProduceService>();
        if self.params.is_none() {
            return service.receive(self);
        }
        let clients = service.context.mailbox.clients.clone();
        clients.run(move || responders::serve(&service, self));
    }
}

/// What a request keeps until its response.
#[derive(Default)]
struct RequestState {
    outline: Outline,
    /// The partitions of this core that have no outcome yet.
    own: Batch,
    appends: Box<Appends>,
}

impl Reusable for Box<RequestState> {
    fn clear(&mut self) {
        self.outline.clear();
        self.own.entries.clear();
        self.appends.clear();
    }

    fn memory_bytes(&self) -> usize {
        size_of::<RequestState>()
            + self.outline.memory_bytes()
            + self.own.entries.memory_bytes()
            + self.appends.memory_bytes()
    }
}

/// Collects a request's partitions, in request order. It must be started before the next one is created.
pub(crate) struct RequestBuilder<'a> {
    service: &'a Rc<ProduceService>,
    state: Box<RequestState>,
    has_shared_refusal: bool,
}

impl<'a> RequestBuilder<'a> {
    pub(crate) fn new(service: &'a Rc<ProduceService>) -> Self {
        assert!(service.building.borrow().batches.is_empty(), "one request is built at a time");
        Self { service, state: service.spare_requests.take(), has_shared_refusal: false }
    }

    #[cold]
    pub(crate) fn reject(&mut self, index: i32, error: ErrorCode, records: &Bytes) {
        // The partition may appear on any core before the producer's next batch, so every core gets to refuse
        // this one. Once is enough, because a request has one producer.
        let refused = &self.service.partitions.refused_batches;
        if error.is_retriable()
            && !self.has_shared_refusal
            && let Some(batch) = BatchId::of(records)
            && !refused.has_recent_unknown_partition(batch, Duration::from_nanos(host().now_ns()))
        {
            self.has_shared_refusal = true;
            (0..self.service.context.cores)
                .for_each(|core| self.add(core, UNKNOWN_PARTITION, records.clone()));
        }
        self.state.outline.partitions.push((index, ProduceOutcome::rejected(error)));
    }

    pub(crate) fn append(&mut self, id: PartitionId, records: Bytes) {
        let context = &self.service.context;
        self.add(context.placement.route(id).unwrap_or(context.cores), id, records);
        // Replaced by the entry's outcome, unless the entry is held until the deadline.
        self.state
            .outline
            .partitions
            .push((id.index, ProduceOutcome::rejected(ErrorCode::REQUEST_TIMED_OUT)));
    }

    #[inline]
    pub(crate) fn end_topic(&mut self, key: TopicKey<'_>) {
        self.state.outline.end_topic(key);
    }

    #[inline]
    fn add(&mut self, core: usize, id: PartitionId, records: Bytes) {
        let entry = Entry::new(self.state.outline.partitions.len(), id, records);
        if core == self.service.context.core {
            return self.state.own.entries.push(entry);
        }
        let BatchesByCore { positions, batches } = &mut *self.service.building.borrow_mut();
        let position = *positions[core].get_or_insert_with(|| {
            batches.push((core, self.service.spare_batches.take()));
            batches.len() - 1
        });
        batches[position].1.entries.push(entry);
    }

    /// The ordered part of the request: when this returns, all records are in their logs, in their cores'
    /// mailboxes or held for a move.
    #[inline]
    pub(crate) fn start(self, params: &ProduceParams) -> Request {
        let Self { service, mut state, .. } = self;
        let RequestState { outline, own, appends } = &mut *state;
        let CoreContext { cores, mailbox, .. } = &*service.context;
        let mut held = None;
        let BatchesByCore { positions, batches } = &mut *service.building.borrow_mut();
        while let Some((core, mut batch)) = batches.pop() {
            positions[core] = None;
            if core == *cores {
                let key = service.expect_back(&mut batch, params);
                outline.remote.insert(0, key);
                held = Some((key, params.deadline_ns));
                let sender = service.clone();
                mailbox.hold(move |core| sender.send_batch(core, batch));
            } else {
                outline.remote.push(service.expect_back(&mut batch, params));
                service.send_batch(core, batch);
            }
        }
        if !own.entries.is_empty() {
            mailbox.record_local_work();
            appends.start(service, own, params);
        }
        Request { service: service.clone(), state: Some(state), held }
    }
}

/// A Produce request whose appends have started.
pub(crate) struct Request {
    service: Rc<ProduceService>,
    /// `None` while it is being dropped.
    state: Option<Box<RequestState>>,
    /// The key and the deadline of a batch that was held for a move. It is awaited last.
    held: Option<(usize, u64)>,
}

impl Request {
    /// Waits for one outcome per partition. A connection awaits its requests in order, which `timer` relies
    /// on. Other cores apply the deadline to their own batches.
    #[inline]
    pub(crate) fn poll(&mut self, timer: &Timer, context: &mut Context<'_>) -> Poll<&mut Outline> {
        let service = &self.service;
        let RequestState { outline, own, appends } =
            &mut **self.state.as_mut().expect("a request has its state");
        if !own.entries.is_empty() {
            ready!(appends.poll(own, timer, &|id| service.is_replaced(id), context));
            appends.finish(own, service);
            outline.collect(own);
        }
        while let Some(&key) = outline.remote.last() {
            let Poll::Ready(mut batch) = service.poll_remote(key, context) else {
                return match self.held {
                    Some((held, deadline_ns)) if held == key => {
                        timer.poll_until(deadline_ns, context).map(|()| outline)
                    }
                    _ => Poll::Pending,
                };
            };
            outline.remote.pop();
            service.context.mailbox.add_spent_ns(batch.spent_ns);
            outline.collect(&mut batch);
            service.spare_batches.put(batch);
        }
        Poll::Ready(outline)
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        let Some(state) = self.state.take() else { return };
        state.outline.remote.iter().for_each(|key| self.service.abandon(*key));
        self.service.spare_requests.put(state);
    }
}

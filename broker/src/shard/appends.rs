//! Routes the appends of a Produce request as one batch per core: one message to each other core, and one
//! back.
//!
//! This file runs on the core that serves the connection. `batch.rs` appends on the core that owns the
//! partitions, and `responders.rs` waits there on behalf of another core.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::ops::Range;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use foldhash::HashMap;
use protocol::error_code::ErrorCode;

use super::setbacks::Setbacks;
use super::spares::Spares;
use super::{PartitionId, Shard, here};
use crate::partition::append::{Appending, Outcome};
use crate::patience::Timer;

mod batch;
mod responders;

pub(crate) use batch::Terms;
use batch::{Batch, Entry};
use responders::{Origin, Responders};

/// One core's state of the produce path.
#[derive(Default)]
pub(crate) struct Appends {
    /// Batches sent to other cores, by id. Each belongs to a [`Request`], which removes it.
    remote: RefCell<HashMap<u64, Remote>>,
    next_number: Cell<u64>,
    responders: Responders,
    spare_outcomes: Spares<Outcome>,
    spare_cores: Spares<Vec<Entry>>,
    spare_entries: Spares<Entry>,
    spare_waits: Spares<Appending>,
}

enum Remote {
    Waiting(Waker),
    /// The entries, and the nanoseconds that the other core spent on them if quotas are set.
    Returned(Vec<Entry>, u64),
}

impl Appends {
    /// Stores a batch that another core has returned. If the connection has closed, the request is gone and
    /// the batch is dropped.
    fn deliver(&self, number: u64, entries: Vec<Entry>, spent_ns: u64) {
        let returned = Remote::Returned(entries, spent_ns);
        let before = self.remote.borrow_mut().get_mut(&number).map(|it| std::mem::replace(it, returned));
        if let Some(Remote::Waiting(waker)) = before {
            waker.wake();
        }
    }

    fn poll_remote(&self, number: u64, context: &Context<'_>) -> Poll<(Vec<Entry>, u64)> {
        let mut remote = self.remote.borrow_mut();
        if let Some(Remote::Waiting(waker)) = remote.get_mut(&number) {
            waker.clone_from(context.waker());
            return Poll::Pending;
        }
        match remote.remove(&number) {
            Some(Remote::Returned(entries, spent_ns)) => Poll::Ready((entries, spent_ns)),
            _ => unreachable!("a batch is awaited once"),
        }
    }
}

/// Collects a request's partitions, in request order.
pub(crate) struct RequestBuilder<'a> {
    shard: &'a Rc<Shard>,
    outcomes: Vec<Outcome>,
    by_core: Vec<Vec<Entry>>,
}

impl<'a> RequestBuilder<'a> {
    pub(crate) fn new(shard: &'a Rc<Shard>) -> Self {
        let mut by_core = shard.appends.spare_cores.take();
        by_core.resize_with(shard.cores, Vec::new);
        Self { shard, outcomes: shard.appends.spare_outcomes.take(), by_core }
    }

    pub(crate) fn refuse(&mut self, error: ErrorCode) {
        self.outcomes.push(Outcome::refused(error));
    }

    pub(crate) fn append(&mut self, id: PartitionId, records: Bytes) {
        let entries = &mut self.by_core[self.shard.owner(id)];
        if entries.is_empty() {
            *entries = self.shard.appends.spare_entries.take();
        }
        entries.push(Entry::new(self.outcomes.len(), id, records));
        // A placeholder, replaced later by the entry's outcome.
        self.refuse(ErrorCode::UNKNOWN_SERVER_ERROR);
    }

    /// The ordered part of the request: when this returns, all records are in their logs or in their cores'
    /// mailboxes.
    pub(crate) fn start(self, terms: &Terms) -> Request {
        let Self { shard, outcomes, mut by_core } = self;
        let appends = &shard.appends;
        let own = std::mem::take(&mut by_core[shard.core]);
        let first = appends.next_number.get();
        for (core, entries) in by_core.drain(..).enumerate().filter(|(_, entries)| !entries.is_empty()) {
            let number = appends.next_number.replace(appends.next_number.get() + 1);
            appends.remote.borrow_mut().insert(number, Remote::Waiting(Waker::noop().clone()));
            let origin = Origin { core: shard.core, number, is_timed: shard.quotas.are_set() };
            let terms = terms.clone();
            shard.post(core, Box::new(move || responders::serve(&here(), origin, entries, &terms)));
        }
        appends.spare_cores.give(by_core);
        let local = (!own.is_empty()).then(|| {
            shard.mailbox.note_own_work();
            Batch::append(shard, own, terms)
        });
        Request { shard: shard.clone(), outcomes, local, remote: first..appends.next_number.get() }
    }
}

/// A Produce request whose appends have started.
pub(crate) struct Request {
    shard: Rc<Shard>,
    outcomes: Vec<Outcome>,
    local: Option<Batch>,
    /// The ids of the remote batches that have not been collected yet.
    remote: Range<u64>,
}

impl Request {
    /// Waits for one outcome per partition, in request order. A connection awaits its requests in order,
    /// which both `timer` and `retries` rely on. Other cores apply the deadline to their own batches.
    pub(crate) async fn outcomes(&mut self, timer: &Timer, setbacks: &RefCell<Setbacks>) -> &[Outcome] {
        if let Some(batch) = &mut self.local {
            let entries = batch.finish(&self.shard, timer).await;
            self.collect(entries, setbacks);
        }
        while !self.remote.is_empty() {
            let (appends, number) = (&self.shard.appends, self.remote.start);
            let (entries, spent_ns) = poll_fn(|context| appends.poll_remote(number, context)).await;
            self.remote.start += 1;
            self.shard.mailbox.add_spent_ns(spent_ns);
            self.collect(entries, setbacks);
        }
        &self.outcomes
    }

    fn collect(&mut self, mut entries: Vec<Entry>, setbacks: &RefCell<Setbacks>) {
        let mut setbacks = setbacks.borrow_mut();
        for Entry { position, id, outcome, .. } in entries.drain(..) {
            self.outcomes[position] = setbacks.told(id, outcome);
        }
        self.shard.appends.spare_entries.give(entries);
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        let appends = &self.shard.appends;
        for number in self.remote.clone() {
            appends.remote.borrow_mut().remove(&number);
        }
        appends.spare_outcomes.give(std::mem::take(&mut self.outcomes));
    }
}

//! One core's part of `memory_bytes`.
//!
//! Work acquires a [`Charge`] in a [`Lane`] before it takes a buffer. Within the core's allotment that needs no
//! message; otherwise core 0 grants it in a round. Whatever nobody holds of the core's pool is cache.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use config::MemoryPlan;
use reactor::buffers::BufferPool;
use reactor::host;
use storage::cache::TailCache;
use storage::disk::Class;
use storage::wait::{Notifier, promise};

use crate::mailbox::local;

mod account;
mod allotment;
mod arbiter;
mod cache_shares;
mod disk_gate;
mod lane;
#[cfg(test)]
mod tests;

pub(crate) use account::Need;
use account::{Account, Ticket};
use allotment::{Allotment, Allotter, Report};
pub(crate) use arbiter::MemoryArbiter;
use cache_shares::CoreUsage;
pub use cache_shares::MemorySample;
pub(crate) use disk_gate::DiskGate;
pub(crate) use lane::{Lane, Pace, Use};
pub(crate) use storage::charge::Charge;

/// How long a read waits for memory. It is well below the time after which clients give up on a request.
pub(crate) const READ_WAIT_NS: u64 = 5_000_000_000;
/// A consumer gets this much from the cache under any pressure.
pub(crate) const SHORT_READ_BYTES: usize = 128 << 10;

pub(crate) struct Memory {
    plan: MemoryPlan,
    cores: usize,
    accounts: [RefCell<Account>; Lane::COUNT],
    /// Since this core's last report.
    has_requested_round: Cell<bool>,
    buffers: Rc<BufferPool>,
    cache: Rc<TailCache>,
    /// `tail_cache_bytes`, if it is set.
    cache_bytes_max: Option<usize>,
    cache_bytes_min: Cell<usize>,
    allotted_bytes: Cell<usize>,
    must_shrink: Notifier,
}

impl Memory {
    pub(crate) fn new(
        plan: &MemoryPlan,
        cores: usize,
        buffers: Rc<BufferPool>,
        cache_bytes_max: Option<usize>,
    ) -> Rc<Self> {
        let memory = Rc::new(Self {
            plan: *plan,
            cores,
            accounts: Default::default(),
            has_requested_round: Cell::new(false),
            buffers,
            cache: Rc::new(TailCache::new(0)),
            cache_bytes_max,
            cache_bytes_min: Cell::new(0),
            allotted_bytes: Cell::new(0),
            must_shrink: Notifier::default(),
        });
        memory.buffers.evict_from(&memory.cache);
        memory.apply(Allotter::new(plan, cores).decide(&vec![Report::default(); cores], None, 0).remove(0));
        memory
    }

    /// Shrinks the cache in small steps, for as long as the core runs.
    pub(crate) async fn run(self: Rc<Self>) {
        loop {
            if self.fit() {
                self.must_shrink.notified().await;
            } else {
                host().yield_as(Class::Append).await;
            }
        }
    }

    pub(crate) fn cache(&self) -> &Rc<TailCache> {
        &self.cache
    }

    /// Accounts for memory that is already allocated, even beyond the limit.
    #[inline]
    pub(crate) fn charge(&self, lane: Lane, bytes: usize) -> Charge {
        let account = self.account(lane).borrow();
        let charge = account.charge(bytes);
        if lane.pace != Pace::Unchecked
            && !account.state().is_contended
            && account.excess_bytes() > self.core_bytes(lane) / 4
        {
            self.request_round();
        }
        charge
    }

    /// Waits behind the needs with an earlier `since_ns`, on all cores. The caller must hold nothing but what the
    /// need declares. `None` if an optional need is refused. Cancel safe.
    pub(crate) async fn acquire(&self, lane: Lane, need: Need, since_ns: u64) -> Option<Charge> {
        let account = self.account(lane);
        let charge = account.borrow().try_acquire(need.bytes_max);
        if charge.is_some() || (need.is_optional && account.borrow().state().is_contended) {
            return charge;
        }
        let (promise, promised) = promise();
        let ticket = account.borrow_mut().enqueue(since_ns, need, promise);
        let _waiting = WaitGuard { account, ticket };
        if account.borrow().needs_round() {
            self.request_round();
        }
        promised.await.ok()
    }

    /// Work that would hold up most of a prompt lane takes the slow one.
    pub(crate) fn lane_for(&self, lane: Lane, bytes: usize) -> Lane {
        if bytes > self.share_bytes(lane.usage.at(Pace::Prompt)) / 2 {
            lane.usage.at(Pace::Slow)
        } else {
            lane
        }
    }

    /// Compaction has a dynamic setting. Running compactions keep their memory.
    pub(crate) fn limit_compaction(bytes: usize) {
        host().send(0, Box::new(move || local::<MemoryArbiter>().limit_compaction(bytes)));
    }

    pub(crate) fn share_bytes(&self, lane: Lane) -> usize {
        lane.share_bytes(&self.plan)
    }

    /// A new limit costs a message to every core of a fetch, so there are few different ones.
    pub(crate) fn response_bytes_max(&self, lane: Lane) -> usize {
        1 << self.account(lane).borrow().state().offered_bytes.max(SHORT_READ_BYTES).ilog2()
    }

    pub(crate) fn core_bytes(&self, lane: Lane) -> usize {
        self.share_bytes(lane) / self.cores
    }

    /// Whether the rest of the lane is kept for clients that have nothing in flight.
    pub(crate) fn is_scarce(&self, lane: Lane) -> bool {
        self.account(lane).borrow().used_bytes() > lane.guaranteed_bytes(&self.plan) / self.cores / 2
    }

    /// Partial uploads that filled a cap would leave none of them the memory to finish. They count in any lane,
    /// because they take their buffers along when they turn out to be slow.
    pub(crate) fn admits_partial_upload(&self, lane: Lane) -> bool {
        let Some(cap_bytes) = lane.usage.cap_bytes(&self.plan) else { return true };
        if lane.pace == Pace::Slow {
            return !self.is_scarce(lane);
        }
        let blocked_bytes = self.account(lane.usage.at(Pace::Slow)).borrow().blocked_bytes();
        blocked_bytes + self.account(lane).borrow().used_bytes() < cap_bytes / self.cores / 8 * 5
    }

    /// Whether responses from the cache have left next to nothing that could be evicted.
    pub(crate) fn is_overdrawn(&self, lane: Lane) -> bool {
        self.account(lane).borrow().state().is_overdrawn
    }

    /// Whether work on any core waits for others to release memory.
    pub(crate) fn is_contended(&self, usage: Use) -> bool {
        self.accounts_of(usage).any(|it| it.borrow().state().is_contended)
    }

    pub(crate) fn used_bytes(&self, usage: Use) -> usize {
        self.accounts_of(usage).map(|it| it.borrow().used_bytes()).sum()
    }

    /// How often this core's allotment was not enough.
    pub(crate) fn waits(&self, usage: Use) -> u64 {
        self.accounts_of(usage).map(|it| it.borrow().waits()).sum()
    }

    fn account(&self, lane: Lane) -> &RefCell<Account> {
        &self.accounts[lane.index()]
    }

    fn accounts_of(&self, usage: Use) -> impl Iterator<Item = &RefCell<Account>> {
        Pace::ALL.into_iter().map(move |pace| self.account(usage.at(pace)))
    }

    fn request_round(&self) {
        if !self.has_requested_round.replace(true) {
            host().send(0, Box::new(|| local::<MemoryArbiter>().request_round()));
        }
    }

    fn report(&self) -> Report {
        self.has_requested_round.set(false);
        Report { usage: self.usage(), accounts: self.accounts.each_ref().map(|it| it.borrow().report()) }
    }

    fn apply(&self, allotment: Allotment) {
        self.allotted_bytes.set(allotment.bytes);
        self.cache_bytes_min.set(allotment.cache_bytes_min);
        for (account, allotment) in self.accounts.iter().zip(allotment.accounts) {
            account.borrow_mut().apply(allotment);
        }
        if self.accounts.iter().any(|it| it.borrow().needs_round()) {
            self.request_round();
        }
        if !self.fit() {
            self.must_shrink.notify_all();
        }
    }

    /// Takes a step towards the allotment, and returns false if more are needed. Evicting a buffer that a
    /// response refers to frees nothing, so each step counts again.
    fn fit(&self) -> bool {
        let left = self.allotted_bytes.get().saturating_sub(self.usage().held_bytes);
        let cache_bytes = left.max(self.cache_bytes_min.get());
        self.cache.set_floor(self.cache_bytes_min.get());
        self.cache.set_limit(self.cache_bytes_max.map_or(cache_bytes, |it| it.min(cache_bytes)));
        let did_fit = self.cache.held_bytes() <= cache_bytes;
        let is_trimmed = self.cache.trim();
        let pool_bytes = self.allotted_bytes.get().saturating_sub(self.charged_bytes(false));
        self.buffers.set_limit(cache_shares::with_gaps(pool_bytes));
        did_fit && is_trimmed
    }

    fn usage(&self) -> CoreUsage {
        let pool = self.buffers.usage();
        let heap_bytes = self.charged_bytes(false);
        let uncached_bytes = pool.lent_bytes.saturating_sub(self.cache.held_bytes());
        CoreUsage {
            resident_bytes: heap_bytes + pool.resident_bytes,
            held_bytes: heap_bytes + uncached_bytes,
            committed_bytes: heap_bytes + uncached_bytes.max(self.charged_bytes(true)),
            cache_bytes: self.cache.held_bytes(),
            cache_bytes_max: self.cache_bytes_max,
            written_bytes: self.cache.usage().written_bytes,
        }
    }

    fn charged_bytes(&self, is_pooled: bool) -> usize {
        let lanes = Lane::all().filter(|it| it.is_pooled() == is_pooled);
        lanes.map(|it| self.account(it).borrow().used_bytes() * it.footprint()).sum()
    }
}

/// Withdraws a need whose caller has given up.
struct WaitGuard<'a> {
    account: &'a RefCell<Account>,
    ticket: Ticket,
}

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.account.borrow_mut().withdraw(self.ticket);
    }
}

//! What clients take of their quotas, and how long they have to wait for it.
//!
//! A limit is for all connections of its holder together, and these lie on many cores. So every core counts everything: what its
//! own connections take at once, and what others' take as soon as it matters, when those cores say so. Each can then tell on its
//! own how long a client has to wait, and all come to the same.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cluster::access::Principal;
use cluster::machine::Uptime;
use cluster::quota::{self, Holder, Limit, Mutations, QuotaType, Rate, TokenBucket};
use reactor::host;

use super::connections::Caller;
use super::{Shard, here};
use crate::config::quotas::Windows;
use crate::metrics::quotas::{QuotaMetrics, Throttled};

/// Holders that are measured at a time. Clients can make up ids, and those beyond go unmeasured. Users are not made up:
/// they are measured in any case.
const METERS_MAX: usize = 20_000;
/// All other cores together may not know of this part of what can be taken at once.
const UNTOLD_MAX: f64 = 0.05;

/// One core's.
pub(crate) struct Quotas {
    windows: Windows,
    are_set: Cell<bool>,
    /// Grows when something is set anew.
    version: Cell<u64>,
    meters: RefCell<BTreeMap<(QuotaType, Holder), Rc<Meter>>>,
    /// Core 0, which decides what they are for.
    buckets: RefCell<BTreeMap<Holder, TokenBucket>>,
    throttled: RefCell<QuotaMetrics>,
}

/// What a holder has taken.
#[derive(Default)]
struct Meter {
    rate: RefCell<Rate>,
    /// On this core, and the others do not know.
    untold: Cell<f64>,
}

/// How a connection stands with the quotas of its client.
#[derive(Default)]
pub(crate) struct Account {
    /// None of its requests is handled until then.
    muted_until_ns: Cell<u64>,
    /// Time of cores that was for it and is not counted yet.
    spent_ns: Cell<u64>,
    limits: RefCell<Option<Rc<Limits>>>,
}

/// What holds for a client, as long as nothing is set anew.
struct Limits {
    version: u64,
    principal: Arc<Principal>,
    client_id: Box<[u8]>,
    by_type: [Option<(Limit, Rc<Meter>)>; 4],
}

/// Who creates or deletes partitions, if that is limited.
#[derive(Clone, Debug)]
pub(crate) struct Mutator {
    limit: Limit,
    is_strict: bool,
}

impl Account {
    /// How long no request may be handled yet.
    pub(crate) fn muted_for(&self) -> Option<Duration> {
        let until_ns = self.muted_until_ns.get();
        let left_ns = if until_ns == 0 { 0 } else { until_ns.saturating_sub(host().now_ns()) };
        if left_ns == 0 {
            self.muted_until_ns.set(0);
        }
        (left_ns > 0).then(|| Duration::from_nanos(left_ns))
    }

    pub(crate) fn mute(&self, time_ms: i32) {
        if time_ms <= 0 {
            return;
        }
        let until_ns = host().now_ns() + u64::from(time_ms.unsigned_abs()) * 1_000_000;
        self.muted_until_ns.set(self.muted_until_ns.get().max(until_ns));
    }

    pub(crate) fn spend(&self, time_ns: u64) {
        self.spent_ns.set(self.spent_ns.get() + time_ns);
    }

    /// Time that no quota is for.
    pub(crate) fn forgive(&self) {
        self.spent_ns.set(0);
    }
}

impl Quotas {
    pub(super) fn new(windows: Windows) -> Self {
        Self {
            windows,
            are_set: Cell::new(false),
            version: Cell::new(0),
            meters: RefCell::default(),
            buckets: RefCell::default(),
            throttled: RefCell::default(),
        }
    }

    /// Whether any client has a limit.
    pub(crate) fn are_set(&self) -> bool {
        self.are_set.get()
    }

    fn meter(&self, of: QuotaType, holder: &Holder) -> Option<Rc<Meter>> {
        let mut meters = self.meters.borrow_mut();
        let key = (of, holder.clone());
        if let Some(meter) = meters.get(&key) {
            return Some(meter.clone());
        }
        (meters.len() < METERS_MAX || holder.client_id.is_empty())
            .then(|| meters.entry(key).or_default().clone())
    }

    /// What another core's clients took.
    fn hear(&self, of: QuotaType, holder: &Holder, amount: f64) {
        if let Some(meter) = self.meter(of, holder) {
            meter.rate.borrow_mut().count(amount, self.windows.clients, now());
        }
    }

    /// What nobody took anything of for long.
    pub(super) fn forget_idle(&self) {
        let (window, now) = (self.windows.clients, now());
        let is_used =
            |meter: &Rc<Meter>| Rc::strong_count(meter) > 1 || !meter.rate.borrow().is_idle(window, now);
        self.meters.borrow_mut().retain(|_, meter| is_used(meter));
        self.buckets.borrow_mut().retain(|_, bucket| !bucket.is_full_at(self.windows.mutations, now));
    }

    pub(super) fn measure(&self) -> QuotaMetrics {
        self.throttled.borrow().clone()
    }
}

impl Shard {
    /// Limits were set, changed or removed.
    pub(super) fn follow_quotas(&self) {
        let quotas = &self.quotas;
        quotas.are_set.set(quota::are_set(&self.image.borrow().security.quotas));
        quotas.version.set(quotas.version.get() + 1);
    }

    /// Counts what a client takes. How long it has to wait, in milliseconds.
    pub(crate) fn take_quota(&self, caller: &Caller, client_id: &[u8], of: QuotaType, amount: f64) -> i32 {
        let limits = self.limits(caller, client_id);
        let Some((limit, meter)) = &limits.by_type[of as usize] else { return 0 };
        let (window, now) = (self.quotas.windows.clients, now());
        let mut rate = meter.rate.borrow_mut();
        let wait_ms = match of {
            QuotaType::Fetch => rate.take_if_within(amount, limit.rate, window, now),
            _ => rate.take(amount, limit.rate, window, now),
        };
        drop(rate);
        // What is read is given only to who has not to wait.
        if of != QuotaType::Fetch || wait_ms == 0 {
            self.tell_others(of, limit, meter, amount);
        }
        // Kafka: nobody waits longer for a core's time than a sample lasts.
        let wait_ms = if of == QuotaType::Request { wait_ms.min(window.sample_ms) } else { wait_ms };
        i32::try_from(wait_ms).unwrap_or(i32::MAX)
    }

    /// Counts the time that cores have spent on a connection. How long its client has to wait.
    pub(crate) fn take_time(&self, caller: &Caller, client_id: &[u8]) -> i32 {
        // In percent of a second.
        let percent = caller.account.spent_ns.take() as f64 / 1e7;
        self.take_quota(caller, client_id, QuotaType::Request, percent)
    }

    /// Counts what a client is about to be given to read, and the time that it took. If that is too much it gets nothing and
    /// has to wait.
    pub(crate) fn take_fetched(&self, caller: &Caller, client_id: &[u8], bytes: usize) -> i32 {
        let time_ms = self.take_time(caller, client_id);
        let bytes_ms = self.take_quota(caller, client_id, QuotaType::Fetch, bytes as f64);
        let (of, wait_ms) =
            if time_ms > bytes_ms { (QuotaType::Request, time_ms) } else { (QuotaType::Fetch, bytes_ms) };
        if wait_ms > 0 {
            self.note_throttled(caller, client_id, of, wait_ms);
        }
        wait_ms
    }

    /// Most bytes that a client may read at a time, or it would be too much for ever.
    pub(crate) fn fetch_bytes_max(&self, caller: &Caller, client_id: &[u8]) -> usize {
        let limits = self.limits(caller, client_id);
        let limit = limits.by_type[QuotaType::Fetch as usize].as_ref();
        limit.map_or(usize::MAX, |(limit, _)| self.quotas.windows.clients.volume(limit.rate) as usize)
    }

    /// Who creates or deletes partitions, if that is limited. `is_strict`: this version knows an error for it.
    pub(crate) fn mutator(&self, caller: &Caller, client_id: &[u8], is_strict: bool) -> Option<Mutator> {
        if !self.quotas.are_set() {
            return None;
        }
        let limits = self.limits(caller, client_id);
        let (limit, _) = limits.by_type[QuotaType::ControllerMutation as usize].as_ref()?;
        Some(Mutator { limit: limit.clone(), is_strict })
    }

    /// What is left to who asks for a change. Core 0 calls it when the change's turn has come.
    pub(super) fn mutations(&self, mutator: Option<&Mutator>) -> Mutations {
        let Some(Mutator { limit, is_strict }) = mutator else { return Mutations::unlimited() };
        let (window, now) = (self.quotas.windows.mutations, now());
        let bucket = self.quotas.buckets.borrow_mut().remove(&limit.holder);
        let mut bucket = bucket.unwrap_or_else(|| TokenBucket::new(limit.rate, window, now));
        bucket.refill(limit.rate, window, now);
        Mutations::limited(bucket, *is_strict)
    }

    /// As it is left when the change is decided.
    pub(super) fn keep_mutations(&self, mutator: Option<Mutator>, mutations: Mutations) {
        if let (Some(mutator), Some(bucket)) = (mutator, mutations.into_bucket()) {
            self.quotas.buckets.borrow_mut().insert(mutator.limit.holder, bucket);
        }
    }

    /// A client has to wait.
    pub(crate) fn note_throttled(&self, caller: &Caller, client_id: &[u8], of: QuotaType, time_ms: i32) {
        let limits = self.limits(caller, client_id);
        let holder = limits.by_type[of as usize].as_ref().map(|(limit, _)| &limit.holder);
        let throttled = Throttled { times: 1, time_ms: u64::from(time_ms.unsigned_abs()) };
        self.quotas.throttled.borrow_mut().add(of, holder, throttled);
    }

    fn limits(&self, caller: &Caller, client_id: &[u8]) -> Rc<Limits> {
        let mut known = caller.account.limits.borrow_mut();
        let identity = caller.identity.borrow();
        let is_current = |it: &&Rc<Limits>| {
            it.version == self.quotas.version.get()
                && *it.client_id == *client_id
                && Arc::ptr_eq(&it.principal, &identity.principal)
        };
        if let Some(limits) = known.as_ref().filter(is_current) {
            return limits.clone();
        }
        let limits = Rc::new(self.find_limits(&identity.principal, client_id));
        *known = Some(limits.clone());
        limits
    }

    fn find_limits(&self, principal: &Arc<Principal>, client_id: &[u8]) -> Limits {
        let image = self.image.borrow();
        let id = String::from_utf8_lossy(client_id);
        let by_type = QuotaType::ALL.map(|of| {
            let limit = quota::find(&image.security.quotas, of, &principal.name, &id)?;
            let meter = match of {
                // Core 0 has their buckets.
                QuotaType::ControllerMutation => Rc::default(),
                _ => self.quotas.meter(of, &limit.holder)?,
            };
            Some((limit, meter))
        });
        let (principal, client_id) = (principal.clone(), client_id.into());
        Limits { version: self.quotas.version.get(), principal, client_id, by_type }
    }

    /// As soon as it matters.
    fn tell_others(&self, of: QuotaType, limit: &Limit, meter: &Meter, amount: f64) {
        let untold = meter.untold.get() + amount;
        let untold_max = self.quotas.windows.clients.volume(limit.rate) * UNTOLD_MAX / self.cores as f64;
        if self.cores == 1 || untold < untold_max {
            return meter.untold.set(untold);
        }
        meter.untold.set(0.0);
        for core in (0..self.cores).filter(|core| *core != self.core) {
            let holder = limit.holder.clone();
            host().send(core, Box::new(move || here().quotas.hear(of, &holder, untold)));
        }
    }
}

pub(super) fn now() -> Uptime {
    Uptime((host().now_ns() / 1_000_000) as i64)
}

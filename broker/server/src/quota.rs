//! Client quotas: measures what clients use and computes their throttle times.
//!
//! A quota covers all connections of its entity, and those are spread over the cores. So every core tracks
//! the total usage: that of its own connections immediately, and that of other cores when they report a
//! significant amount. Each core can then compute the throttle time locally, and all reach about the same
//! result.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use reactor::host;

use cluster::access::Principal;
use cluster::machine::Uptime;
use cluster::quota::{self, Holder, Limit, QuotaType, Rate};
use config::quotas::Windows;

use crate::context::CoreContext;
use crate::mailbox;
use crate::metadata::mutation_quota::MutationQuota;
use crate::metrics::quotas::{QuotaMetrics, Throttled};
use reactor::timeout::now_ms;

/// The maximum number of metered entities. Clients can invent client ids, and those beyond the limit are not
/// metered. Users cannot be invented and are always metered.
const METERS_MAX: usize = 20_000;
/// The fraction of a quota window's volume that all cores together may leave unreported.
const UNREPORTED_FRACTION_MAX: f64 = 0.05;

/// One core's quota state.
pub(crate) struct Quotas {
    context: Rc<CoreContext>,
    windows: Windows,
    are_set: Cell<bool>,
    /// Incremented whenever a quota changes.
    version: Cell<u64>,
    meters: RefCell<BTreeMap<(QuotaType, Holder), Rc<Meter>>>,

    throttled: RefCell<QuotaMetrics>,
}

/// The usage of one quota entity.
#[derive(Default)]
struct Meter {
    rate: RefCell<Rate>,
    /// Usage on this core that has not been reported to the other cores.
    unreported: Cell<f64>,
}

/// A connection's quota state.
#[derive(Default)]
pub(crate) struct ConnectionQuota {
    /// No request of the connection is handled until this time.
    muted_until_ns: Cell<u64>,
    /// CPU time spent on the connection that has not been counted against its quota yet.
    spent_ns: Cell<u64>,
    limits: RefCell<Option<Rc<ClientLimits>>>,
}

/// The sender of a request, as quotas identify it.
pub(crate) struct QuotaClient<'a> {
    pub(crate) connection: &'a ConnectionQuota,
    pub(crate) principal: Arc<Principal>,
    pub(crate) client_id: &'a [u8],
}

/// The quotas that apply to a client, cached until a quota changes.
struct ClientLimits {
    version: u64,
    principal: Arc<Principal>,
    client_id: Box<[u8]>,
    by_type: [Option<(Limit, Rc<Meter>)>; 4],
}

impl ConnectionQuota {
    /// Returns how much longer the connection stays muted.
    #[inline]
    pub(crate) fn muted_for(&self) -> Option<Duration> {
        if self.muted_until_ns.get() == 0 { None } else { self.remaining_mute() }
    }

    #[cold]
    fn remaining_mute(&self) -> Option<Duration> {
        let remaining_ns = self.muted_until_ns.get().saturating_sub(host().now_ns());
        if remaining_ns == 0 {
            self.muted_until_ns.set(0);
        }
        (remaining_ns > 0).then(|| Duration::from_nanos(remaining_ns))
    }

    pub(crate) fn mute(&self, time_ms: i32) {
        if time_ms <= 0 {
            return;
        }
        let until_ns = host().now_ns() + u64::from(time_ms.unsigned_abs()) * 1_000_000;
        self.muted_until_ns.set(self.muted_until_ns.get().max(until_ns));
    }

    pub(crate) fn add_cpu_time(&self, time_ns: u64) {
        self.spent_ns.set(self.spent_ns.get() + time_ns);
    }

    /// Discards the accumulated CPU time, for work that is exempt from quotas.
    pub(crate) fn discard_cpu_time(&self) {
        self.spent_ns.set(0);
    }
}

impl Quotas {
    pub(crate) fn new(context: Rc<CoreContext>) -> Self {
        Self {
            windows: context.config.quotas,
            context,
            are_set: Cell::new(false),
            version: Cell::new(0),
            meters: RefCell::default(),

            throttled: RefCell::default(),
        }
    }

    /// Whether any quota is configured.
    pub(crate) fn are_set(&self) -> bool {
        self.are_set.get()
    }

    fn meter(&self, quota_type: QuotaType, holder: &Holder) -> Option<Rc<Meter>> {
        let mut meters = self.meters.borrow_mut();
        let key = (quota_type, holder.clone());
        if let Some(meter) = meters.get(&key) {
            return Some(meter.clone());
        }
        (meters.len() < METERS_MAX || holder.client_id.is_empty())
            .then(|| meters.entry(key).or_default().clone())
    }

    /// Adds usage that another core reported.
    fn add_remote_usage(&self, quota_type: QuotaType, holder: &Holder, amount: f64) {
        if let Some(meter) = self.meter(quota_type, holder) {
            meter.rate.borrow_mut().count(amount, self.windows.clients, now());
        }
    }

    /// Drops the meters that have been idle for long.
    pub(crate) fn remove_idle(&self) {
        let (window, now) = (self.windows.clients, now());
        let is_used =
            |meter: &Rc<Meter>| Rc::strong_count(meter) > 1 || !meter.rate.borrow().is_idle(window, now);
        self.meters.borrow_mut().retain(|_, meter| is_used(meter));
    }

    pub(crate) fn metrics(&self) -> QuotaMetrics {
        self.throttled.borrow().clone()
    }

    /// Reloads the quotas after they were set, changed or removed.
    pub(crate) fn reload(&self) {
        self.are_set.set(quota::are_set(&self.context.image.borrow().security.quotas));
        self.context.mailbox.set_timed(self.are_set());
        self.version.set(self.version.get() + 1);
    }

    /// Records usage against a client's quota. Returns the throttle time in milliseconds.
    pub(crate) fn record_usage(&self, client: &QuotaClient<'_>, quota_type: QuotaType, amount: f64) -> i32 {
        self.charge(client, quota_type, amount, false)
    }

    /// With `can_refuse`, a request that is throttled is not served, and so uses no quota.
    fn charge(&self, client: &QuotaClient<'_>, quota_type: QuotaType, amount: f64, can_refuse: bool) -> i32 {
        let limits = self.limits(client);
        let Some((limit, meter)) = &limits.by_type[quota_type as usize] else { return 0 };
        let (window, now) = (self.windows.clients, now());
        let mut rate = meter.rate.borrow_mut();
        let throttle_ms = match can_refuse {
            true => rate.take_if_within(amount, limit.rate, window, now),
            false => rate.take(amount, limit.rate, window, now),
        };
        drop(rate);
        if !can_refuse || throttle_ms == 0 {
            self.share_usage(quota_type, limit, meter, amount);
        }
        // Kafka: the request quota never throttles for longer than one sample window.
        let throttle_ms =
            if quota_type == QuotaType::Request { throttle_ms.min(window.sample_ms) } else { throttle_ms };
        i32::try_from(throttle_ms).unwrap_or(i32::MAX)
    }

    /// Records the CPU time spent on a connection against its request quota. Returns the throttle time.
    pub(crate) fn record_request_time(&self, client: &QuotaClient<'_>) -> i32 {
        // The request quota is in percent of a second.
        let percent = client.connection.spent_ns.take() as f64 / 1e7;
        self.record_usage(client, QuotaType::Request, percent)
    }

    /// Records the bytes that a fetch is about to return, and its CPU time. Returns the throttle time; a
    /// throttled fetch must return no records.
    pub(crate) fn record_fetch_usage(&self, client: &QuotaClient<'_>, bytes: usize) -> i32 {
        let time_ms = self.record_request_time(client);
        let bytes_ms = self.charge(client, QuotaType::Fetch, bytes as f64, true);
        let (quota_type, throttle_ms) =
            if time_ms > bytes_ms { (QuotaType::Request, time_ms) } else { (QuotaType::Fetch, bytes_ms) };
        if throttle_ms > 0 {
            self.record_throttled(client, quota_type, throttle_ms);
        }
        throttle_ms
    }

    /// The most bytes that one fetch may return. A larger response would exceed the quota forever.
    pub(crate) fn fetch_bytes_max(&self, client: &QuotaClient<'_>) -> usize {
        let limits = self.limits(client);
        let limit = limits.by_type[QuotaType::Fetch as usize].as_ref();
        limit.map_or(usize::MAX, |(limit, _)| self.windows.clients.volume(limit.rate) as usize)
    }

    /// Returns the client's controller mutation quota, if it has one. `is_strict` means that the request's
    /// version supports the throttling error.
    pub(crate) fn mutation_quota(&self, client: &QuotaClient<'_>, is_strict: bool) -> Option<MutationQuota> {
        if !self.are_set() {
            return None;
        }
        let limits = self.limits(client);
        let (limit, _) = limits.by_type[QuotaType::ControllerMutation as usize].as_ref()?;
        Some(MutationQuota { limit: limit.clone(), is_strict })
    }

    /// Counts a throttled request in the metrics.
    pub(crate) fn record_throttled(&self, client: &QuotaClient<'_>, quota_type: QuotaType, time_ms: i32) {
        let limits = self.limits(client);
        let holder = limits.by_type[quota_type as usize].as_ref().map(|(limit, _)| &limit.holder);
        let throttled = Throttled { times: 1, time_ms: u64::from(time_ms.unsigned_abs()) };
        self.throttled.borrow_mut().add(quota_type, holder, throttled);
    }

    fn limits(&self, client: &QuotaClient<'_>) -> Rc<ClientLimits> {
        let mut cached = client.connection.limits.borrow_mut();

        let is_current = |it: &&Rc<ClientLimits>| {
            it.version == self.version.get()
                && *it.client_id == *client.client_id
                && Arc::ptr_eq(&it.principal, &client.principal)
        };
        if let Some(limits) = cached.as_ref().filter(is_current) {
            return limits.clone();
        }
        let limits = Rc::new(self.find_limits(&client.principal, client.client_id));
        *cached = Some(limits.clone());
        limits
    }

    fn find_limits(&self, principal: &Arc<Principal>, client_id: &[u8]) -> ClientLimits {
        let image = self.context.image.borrow();
        let id = String::from_utf8_lossy(client_id);
        let by_type = QuotaType::ALL.map(|quota_type| {
            let limit = quota::find(&image.security.quotas, quota_type, &principal.name, &id)?;
            let meter = match quota_type {
                // Mutations use token buckets on core 0 instead of meters.
                QuotaType::ControllerMutation => Rc::default(),
                _ => self.meter(quota_type, &limit.holder)?,
            };
            Some((limit, meter))
        });
        let (principal, client_id) = (principal.clone(), client_id.into());
        ClientLimits { version: self.version.get(), principal, client_id, by_type }
    }

    /// Reports usage to the other cores once enough has accumulated to matter.
    fn share_usage(&self, quota_type: QuotaType, limit: &Limit, meter: &Meter, amount: f64) {
        let unreported = meter.unreported.get() + amount;
        let unreported_max =
            self.windows.clients.volume(limit.rate) * UNREPORTED_FRACTION_MAX / self.context.cores as f64;
        if self.context.cores == 1 || unreported < unreported_max {
            return meter.unreported.set(unreported);
        }
        meter.unreported.set(0.0);
        for core in (0..self.context.cores).filter(|core| *core != self.context.core) {
            let holder = limit.holder.clone();
            host().send(
                core,
                Box::new(move || mailbox::local::<Self>().add_remote_usage(quota_type, &holder, unreported)),
            );
        }
    }
}

pub(crate) fn now() -> Uptime {
    Uptime(now_ms())
}

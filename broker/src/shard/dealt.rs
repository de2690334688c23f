//! Decides on core 0 when a new connection is admitted and which core serves it. Enforces the limits on
//! connection count and creation rate, for the broker, per listener and per address.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cluster::machine::Uptime;
use cluster::quota::{Rate, Window, address_limit};
use reactor::host;
use storage::disk::LocalFuture;

use super::Shard;
use super::quotas::now;
use crate::config::connections::{ConnectionLimits, Limit};
use crate::promise::{Promise, Promised, promise};

/// Counts connections by core, listener and address. Only core 0's instance is used.
#[derive(Default)]
pub(crate) struct Dealt {
    /// Briefly negative if one core reports a connection's close before another has reported its move.
    by_core: Vec<isize>,
    by_listener: BTreeMap<Arc<str>, usize>,
    by_address: HashMap<IpAddr, usize>,
    total: usize,
    /// Connections that arrived while a limit was reached, in arrival order.
    waiting: VecDeque<(Newcomer, Promise<Admission>)>,
    /// Whether connections were waiting at the last check.
    is_full: bool,
    rates: Rates,
}

#[derive(Clone, Debug)]
pub(crate) struct Newcomer {
    pub(crate) from: IpAddr,
    pub(crate) listener: Arc<str>,
    /// The core that accepted the connection, if that core has its own listener.
    pub(crate) came_to: Option<usize>,
}

/// The decision on a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// The connection is served by this core.
    Served(usize),
    /// The client's address has reached its connection limit.
    TooMany,
    /// The client's address has exceeded its connection creation rate, and is throttled for this many
    /// milliseconds.
    TooEarly(i64),
}

/// The limits currently in effect.
#[derive(Clone, Copy)]
struct Limits<'a> {
    set: &'a ConnectionLimits,
    /// The most connections that still leave enough file descriptors for files.
    possible: usize,
    /// The inter-broker listener, which is exempt from the broker-wide limits.
    of_brokers: Option<&'a str>,
}

/// Recent connection creation rates.
#[derive(Default)]
struct Rates {
    all: Rate,
    by_listener: BTreeMap<Arc<str>, Rate>,
    by_address: HashMap<IpAddr, Rate>,
}

/// The maximum number of addresses whose rates are tracked at a time; IPv6 allows very many.
const ADDRESSES_MAX: usize = 20_000;

impl Limits<'_> {
    fn is_of_brokers(&self, listener: &str) -> bool {
        self.of_brokers == Some(listener)
    }

    fn of_listener(&self, listener: &str) -> Limit {
        self.set.by_listener.get(listener).copied().unwrap_or(self.set.all)
    }
}

impl Shard {
    /// Core 0 only: waits until the limits allow a new connection, then assigns it to a core or refuses it.
    pub(crate) fn deal(self: &Rc<Self>, newcomer: Newcomer) -> LocalFuture<'static, Admission> {
        let shard = self.clone();
        Box::pin(async move {
            let window = shard.config.quotas.clients;
            let delay_ms =
                shard.with_limits(|dealt, limits| dealt.delay_ms(&newcomer.listener, limits, window, now()));
            if delay_ms > 0 {
                host().sleep(Duration::from_millis(delay_ms.unsigned_abs())).await;
            }
            let a_second = address_limit(&shard.image.borrow().security.quotas, newcomer.from.to_canonical());
            if let Some(a_second) = a_second {
                let from = newcomer.from;
                let wait_ms = shard.with_limits(|dealt, _| dealt.too_early_ms(from, a_second, window, now()));
                if wait_ms > 0 {
                    return Admission::TooEarly(wait_ms);
                }
            }
            let dealing = shard.with_limits(|dealt, limits| dealt.deal(newcomer, limits));
            dealing.await
        })
    }

    /// Core 0 only: admits waiting connections as far as the limits allow.
    pub(crate) fn admit_waiting(&self) {
        self.with_limits(Dealt::admit);
    }

    /// Core 0 only: admits connections that waited for file descriptors, and logs when connections start or
    /// stop waiting.
    pub(super) fn look_after_newcomers(&self) {
        self.with_limits(|dealt, limits| {
            dealt.admit(limits);
            let limit = if dealt.total >= limits.possible { "open files" } else { "max.connections" };
            match dealt.news_of_waiting() {
                Some(true) => {
                    tracing::warn!(limit, open = dealt.total, "connection limit reached; new connections wait until others end");
                }
                Some(false) => tracing::info!(open = dealt.total, "below the connection limit again; new connections need not wait any more"),
                None => {}
            }
        });
    }

    fn with_limits<T>(&self, work: impl FnOnce(&mut Dealt, Limits<'_>) -> T) -> T {
        let set = self.connection_limits.borrow();
        // Kafka: with a single listener, inter-broker connections wait like all others.
        let membership = self.config.membership.as_ref().filter(|_| self.config.listeners.len() > 1);
        let of_brokers = membership.map(|it| it.inter_broker_listener.as_str());
        let limits = Limits { set: &set, possible: host().connections_max(), of_brokers };
        work(&mut self.dealt.borrow_mut(), limits)
    }
}

impl Dealt {
    pub(crate) fn new(cores: usize) -> Self {
        Self { by_core: vec![0; cores], ..Self::default() }
    }

    /// Counts a new connection against the creation rate limits. Returns how long it, and later connections
    /// on the same listener, must wait.
    fn delay_ms(&mut self, listener: &Arc<str>, limits: Limits<'_>, window: Window, now: Uptime) -> i64 {
        let limit = limits.of_listener(listener).a_second;
        let mut delay_ms = 0;
        if limit < i32::MAX {
            let rate = self.rates.by_listener.entry(listener.clone()).or_default();
            delay_ms = rate.take(1.0, f64::from(limit), window, now);
        }
        let all = limits.set.all.a_second;
        if all < i32::MAX && !limits.is_of_brokers(listener) {
            delay_ms = delay_ms.max(self.rates.all.take(1.0, f64::from(all), window, now));
        }
        delay_ms.min(window.sample_ms)
    }

    /// Counts a new connection against its address's creation rate limit. Returns the throttle time, or 0 if
    /// it is within the limit.
    fn too_early_ms(&mut self, from: IpAddr, limit: f64, window: Window, now: Uptime) -> i64 {
        let by_address = &mut self.rates.by_address;
        if by_address.len() >= ADDRESSES_MAX {
            by_address.retain(|_, rate| !rate.is_idle(window, now));
        }
        if by_address.len() >= ADDRESSES_MAX && !by_address.contains_key(&from) {
            return 0;
        }
        let wait_ms = by_address.entry(from).or_default().take_if_within(1.0, limit, window, now);
        wait_ms.min(window.sample_ms)
    }

    /// Queues a connection. Once the limits allow it, it is assigned to the core that accepted it if that has
    /// its own listener, and otherwise to the least loaded core.
    fn deal(&mut self, newcomer: Newcomer, limits: Limits<'_>) -> Promised<Admission> {
        let (dealt, promised) = promise();
        self.waiting.push_back((newcomer, dealt));
        self.admit(limits);
        promised
    }

    /// Admits waiting connections as far as the limits allow. A full listener does not block connections on
    /// other listeners.
    fn admit(&mut self, limits: Limits<'_>) {
        for _ in 0..self.waiting.len() {
            let Some((newcomer, dealt)) = self.waiting.pop_front() else { return };
            if self.has_room(&newcomer.listener, limits) {
                dealt.fulfil(self.place(newcomer, limits.set));
            } else {
                self.waiting.push_back((newcomer, dealt));
            }
        }
    }

    fn has_room(&self, listener: &Arc<str>, limits: Limits<'_>) -> bool {
        let mine = self.by_listener.get(listener).copied().unwrap_or(0);
        self.total < limits.possible
            && mine < limits.of_listener(listener).connections
            && (self.total < limits.set.all.connections || limits.is_of_brokers(listener))
    }

    /// Returns whether connections are waiting, if that has changed since the last call.
    fn news_of_waiting(&mut self) -> Option<bool> {
        let is_full = !self.waiting.is_empty();
        (std::mem::replace(&mut self.is_full, is_full) != is_full).then_some(is_full)
    }

    fn place(&mut self, newcomer: Newcomer, limits: &ConnectionLimits) -> Admission {
        let Newcomer { from, listener, came_to } = newcomer;
        let mine = self.by_address.get(&from).copied().unwrap_or(0);
        if mine >= limits.of_address(from) {
            return Admission::TooMany;
        }
        let least_loaded = || (0..self.by_core.len()).min_by_key(|core| self.by_core[*core]);
        let core = came_to.or_else(least_loaded).unwrap_or(0);
        self.by_core[core] += 1;
        self.total += 1;
        self.by_address.insert(from, mine + 1);
        *self.by_listener.entry(listener).or_default() += 1;
        Admission::Served(core)
    }

    pub(crate) fn moved(&mut self, from: usize, to: usize) {
        self.by_core[from] -= 1;
        self.by_core[to] += 1;
    }

    pub(crate) fn ended(&mut self, core: usize, listener: &Arc<str>, from: IpAddr) {
        self.by_core[core] -= 1;
        self.total -= 1;
        if let Some(count) = self.by_listener.get_mut(listener) {
            *count -= 1;
        }
        if let Some(count) = self.by_address.get_mut(&from) {
            *count -= 1;
            if *count == 0 {
                self.by_address.remove(&from);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::Future;
    use std::pin::Pin;
    use std::task::{Context, Poll, Waker};

    use super::Admission::{Served, TooMany};
    use super::*;

    const WINDOW: Window = Window { samples: 11, sample_ms: 1000 };

    fn limit(connections: usize) -> Limit {
        Limit { connections, a_second: i32::MAX }
    }

    fn limits(all: usize, per_address: usize) -> ConnectionLimits {
        let by_listener = BTreeMap::from([("L".to_owned(), limit(all))]);
        ConnectionLimits { all: limit(all), by_listener, per_address, by_address: BTreeMap::new() }
    }

    fn hold(set: &ConnectionLimits) -> Limits<'_> {
        Limits { set, possible: 100, of_brokers: None }
    }

    fn newcomer(from: &str, came_to: Option<usize>) -> Newcomer {
        Newcomer { from: from.parse().unwrap(), listener: "L".into(), came_to }
    }

    /// Returns the decision if it is available without waiting.
    fn now(mut told: Promised<Admission>) -> Option<Admission> {
        match Pin::new(&mut told).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(admission) => Some(admission),
            Poll::Pending => None,
        }
    }

    const A: &str = "10.0.0.1";
    const B: &str = "10.0.0.2";

    #[test]
    fn connections_are_dealt_evenly_and_limits_hold() {
        let mut dealt = Dealt::new(2);
        let set = limits(3, 2);
        let deal = |dealt: &mut Dealt, from| now(dealt.deal(newcomer(from, None), hold(&set)));
        assert_eq!(deal(&mut dealt, A), Some(Served(0)));
        assert_eq!(deal(&mut dealt, A), Some(Served(1)));
        assert_eq!(deal(&mut dealt, A), Some(TooMany));
        assert_eq!(deal(&mut dealt, B), Some(Served(0)));
        let [first, second, third] = [B, A, B].map(|from| dealt.deal(newcomer(from, None), hold(&set)));
        assert_eq!((dealt.news_of_waiting(), dealt.news_of_waiting()), (Some(true), None));
        dealt.ended(1, &"L".into(), A.parse().unwrap());
        dealt.admit(hold(&set));
        assert_eq!(now(first), Some(Served(1)), "connections are admitted in arrival order");
        dealt.ended(0, &"L".into(), B.parse().unwrap());
        dealt.admit(hold(&set));
        assert_eq!((now(second), now(third)), (Some(Served(0)), None));
        dealt.admit(hold(&limits(4, 2)));
        assert_eq!(dealt.news_of_waiting(), Some(false));
    }

    #[test]
    fn a_full_listener_is_in_nobody_elses_way_and_brokers_do_not_wait_for_clients() {
        let mut dealt = Dealt::new(1);
        let mut set = limits(2, 9);
        set.by_listener =
            [("L", 1), ("M", 2), ("B", 2)].map(|(name, max)| (name.to_owned(), limit(max))).into();
        let limits = Limits { of_brokers: Some("B"), ..hold(&set) };
        let mut deal = |listener: &str| {
            now(dealt.deal(Newcomer { listener: listener.into(), ..newcomer(A, None) }, limits))
        };
        assert_eq!((deal("L"), deal("L"), deal("M")), (Some(Served(0)), None, Some(Served(0))));
        assert_eq!(
            (deal("M"), deal("B"), deal("B"), deal("B")),
            (None, Some(Served(0)), Some(Served(0)), None)
        );
    }

    #[test]
    fn addresses_may_have_limits_of_their_own() {
        let mut dealt = Dealt::new(1);
        let mut set = limits(100, 1);
        set.by_address.insert(B.parse().unwrap(), 2);
        let mut deal = |from| now(dealt.deal(newcomer(from, None), hold(&set)));
        assert_eq!((deal(A), deal("::ffff:10.0.0.1")), (Some(Served(0)), Some(Served(0))), "two addresses");
        assert_eq!(
            (deal(A), deal(B), deal(B), deal(B)),
            (Some(TooMany), Some(Served(0)), Some(Served(0)), Some(TooMany))
        );
    }

    #[test]
    fn too_many_new_ones_a_second_are_held_up_or_are_too_early() {
        let mut dealt = Dealt::new(1);
        let mut set = limits(100, 100);
        set.by_listener.insert("L".to_owned(), Limit { connections: 100, a_second: 2 });
        let mut delay_ms = |now| dealt.delay_ms(&"L".into(), hold(&set), WINDOW, Uptime(now));
        assert_eq!([0; 20].map(&mut delay_ms), [0; 20]);
        assert_eq!((delay_ms(0), delay_ms(0)), (500, 1000));
        let mut too_early_ms = |now| dealt.too_early_ms(A.parse().unwrap(), 1.0, WINDOW, Uptime(now));
        assert_eq!([0; 10].map(&mut too_early_ms), [0; 10]);
        assert_eq!([0, 0].map(&mut too_early_ms), [1000; 2], "refused connections do not count towards the rate");
    }

    fn served(dealt: &mut Dealt, from: &str, came_to: Option<usize>) -> usize {
        match now(dealt.deal(newcomer(from, came_to), hold(&limits(9, 9)))) {
            Some(Served(core)) => core,
            other => panic!("expected the connection to be served, got {other:?}"),
        }
    }

    #[test]
    fn a_connection_that_moved_counts_where_it_is() {
        let mut dealt = Dealt::new(2);
        assert_eq!([(); 2].map(|()| served(&mut dealt, A, None)), [0, 1]);
        dealt.moved(0, 1);
        assert_eq!([(); 2].map(|()| served(&mut dealt, A, None)), [0; 2], "core 1 has two");
        dealt.ended(1, &"L".into(), A.parse().unwrap());
        assert_eq!(served(&mut dealt, A, None), 1);
    }

    #[test]
    fn a_cores_own_connections_count_and_the_others_make_up_for_them() {
        let mut dealt = Dealt::new(2);
        assert_eq!([(); 2].map(|()| served(&mut dealt, A, Some(0))), [0; 2]);
        assert_eq!([(); 3].map(|()| served(&mut dealt, A, None)), [1, 1, 0]);
    }
}

//! Distinguishes a dead process from a dropped connection, to fence a broker before its session expires.
//!
//! The only proof is a refused connection at an address where the same incarnation has accepted one. A
//! timeout may be a slow network. An address that never accepted may be unreachable from here, or not open
//! yet: Apache Kafka's brokers listen only after they are unfenced. Standby controllers look for such an
//! address too, because a broker may die together with the active controller.

use core::net::{IpAddr, SocketAddr};
use std::collections::BTreeMap;

use crate::controller::BrokerEpoch;
use crate::machine::Uptime;
use crate::metadata::{Broker, Endpoint, Image};

/// A request to open a TCP connection to a broker, and to close it again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    pub broker: BrokerEpoch,
    pub target: ProbeTarget,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeTarget {
    /// The broker's registered endpoints, to be tried in this order until one accepts.
    Endpoints(Vec<Endpoint>),
    /// The address of the endpoint that has accepted.
    Address(SocketAddr),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeOutcome {
    Accepted(SocketAddr),
    Refused,
    /// A timeout or any other error.
    Inconclusive,
}

#[derive(Debug, Default)]
pub(super) struct FailureDetector {
    brokers: BTreeMap<i32, WatchedBroker>,
}

#[derive(Debug)]
struct WatchedBroker {
    epoch: i64,
    address: Option<SocketAddr>,
    is_probing: bool,
    due: Uptime,
    /// The pause after the next probe.
    interval_ms: i64,
}

/// The listening socket of a killed process may accept for some milliseconds after its connections closed.
const INTERVAL_MIN_MS: i64 = 5;
const SUSPECT_INTERVAL_MAX_MS: i64 = 320;
/// The longest pause between attempts to find an endpoint that accepts.
const SEARCH_INTERVAL_MAX_MS: i64 = 30_000;

impl FailureDetector {
    /// Watches these brokers and forgets all others.
    pub(super) fn watch<'a>(&mut self, brokers: impl Iterator<Item = &'a Broker>, now: Uptime) {
        let mut before = std::mem::take(&mut self.brokers);
        for broker in brokers {
            let watched = before.remove(&broker.id).filter(|it| it.epoch == broker.epoch);
            let new = WatchedBroker {
                epoch: broker.epoch,
                address: None,
                is_probing: false,
                due: now,
                interval_ms: INTERVAL_MIN_MS,
            };
            self.brokers.insert(broker.id, watched.unwrap_or(new));
        }
    }

    pub(super) fn probe_now(&mut self, broker_id: i32, now: Uptime) {
        if let Some(watched) = self.brokers.get_mut(&broker_id).filter(|it| it.address.is_some()) {
            (watched.due, watched.interval_ms) = (now, INTERVAL_MIN_MS);
        }
    }

    pub(super) fn deadline(&self, is_suspect: impl Fn(i32) -> bool) -> Option<Uptime> {
        self.brokers.iter().filter_map(|(id, watched)| watched.next_probe(is_suspect(*id))).min()
    }

    pub(super) fn take_probes(
        &mut self,
        image: &Image,
        now: Uptime,
        is_suspect: impl Fn(i32) -> bool,
    ) -> Vec<Probe> {
        let mut probes = Vec::new();
        for (&broker_id, watched) in &mut self.brokers {
            if watched.next_probe(is_suspect(broker_id)).is_some_and(|due| due <= now) {
                watched.is_probing = true;
                let search = || ProbeTarget::Endpoints(ranked_endpoints(&image.brokers[&broker_id]));
                let target = watched.address.map_or_else(search, ProbeTarget::Address);
                probes.push(Probe { broker: BrokerEpoch { broker_id, broker_epoch: watched.epoch }, target });
            }
        }
        probes
    }

    /// Returns whether the outcome proves that the broker no longer listens.
    pub(super) fn record(&mut self, probe: &Probe, outcome: ProbeOutcome, now: Uptime) -> bool {
        let watched = self.brokers.get_mut(&probe.broker.broker_id);
        let Some(watched) = watched.filter(|it| it.epoch == probe.broker.broker_epoch) else { return false };
        if let (None, ProbeOutcome::Accepted(address)) = (watched.address, outcome) {
            (watched.address, watched.interval_ms) = (Some(address), INTERVAL_MIN_MS);
        }
        let max_ms = if watched.address.is_some() { SUSPECT_INTERVAL_MAX_MS } else { SEARCH_INTERVAL_MAX_MS };
        watched.is_probing = false;
        watched.due = Uptime(now.0 + watched.interval_ms);
        watched.interval_ms = (2 * watched.interval_ms).min(max_ms);
        outcome == ProbeOutcome::Refused && matches!(probe.target, ProbeTarget::Address(_))
    }
}

impl WatchedBroker {
    fn next_probe(&self, is_suspect: bool) -> Option<Uptime> {
        (!self.is_probing && (is_suspect || self.address.is_none())).then_some(self.due)
    }
}

/// Loopback addresses count only if the broker has no others: on another machine they lead to another
/// process, whose end would fence this broker. Listeners without TLS come first, because a probe costs them
/// the least.
fn ranked_endpoints(broker: &Broker) -> Vec<Endpoint> {
    let is_loopback =
        |host: &str| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let mut endpoints = broker.endpoints.clone();
    if endpoints.iter().any(|it| !is_loopback(&it.host)) {
        endpoints.retain(|it| !is_loopback(&it.host));
    }
    endpoints.sort_by_key(|it| it.protocol.is_encrypted());
    endpoints
}

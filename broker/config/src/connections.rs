//! The `max.connections*` and `max.connection.creation.rate` limits: broker-wide, per listener and per IP
//! address.

use std::collections::BTreeMap;
use std::net::IpAddr;

use settings::setting::address_limits;

use super::Listener;
use super::keys::*;
use super::values::Values;

#[derive(Clone, Debug)]
pub struct ConnectionLimits {
    pub all: Limit,
    /// By the listener's name.
    pub by_listener: BTreeMap<String, Limit>,
    pub per_address: usize,
    /// The overrides of `per_address`.
    pub by_address: BTreeMap<IpAddr, usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    pub connections: usize,
    /// The maximum number of new connections per second.
    pub creation_rate: i32,
}

impl Limit {
    const NONE: Self = Self { connections: usize::MAX, creation_rate: i32::MAX };

    /// A controller listener does not inherit the broker-wide limits, which are meant for clients.
    fn of_listener(values: &Values, listener: &Listener) -> Self {
        let limit = Self::of(&values.narrowed_to(&listener.name));
        let source = |name| match listener.is_controller && !values.is_given_for(&listener.name, name) {
            true => Self::NONE,
            false => limit,
        };
        Self {
            connections: source(MAX_CONNECTIONS.name).connections,
            creation_rate: source(MAX_CONNECTION_CREATION_RATE.name).creation_rate,
        }
    }

    fn of(values: &Values) -> Self {
        Self {
            connections: values.get(MAX_CONNECTIONS),
            creation_rate: values.get(MAX_CONNECTION_CREATION_RATE),
        }
    }
}

impl ConnectionLimits {
    pub(crate) fn of(values: &Values, listeners: &[Listener]) -> Self {
        let narrowed = |it: &Listener| (it.name.clone(), Limit::of_listener(values, it));
        let by_address = values.get(MAX_CONNECTIONS_PER_IP_OVERRIDES);
        let by_address = address_limits(&by_address).unwrap_or_default();
        Self {
            all: Limit::of(values),
            by_listener: listeners.iter().map(narrowed).collect(),
            per_address: values.get(MAX_CONNECTIONS_PER_IP),
            by_address: by_address.into_iter().map(|(address, it)| (address.to_canonical(), it)).collect(),
        }
    }

    /// The limits of the controller listeners: their own, and the per-address limits of 0, which deny access.
    pub fn for_controller_listeners(&self) -> Self {
        let denial_only = |limit: usize| if limit == 0 { 0 } else { usize::MAX };
        Self {
            all: Limit::NONE,
            by_listener: self.by_listener.clone(),
            per_address: denial_only(self.per_address),
            by_address: self.by_address.iter().map(|(address, it)| (*address, denial_only(*it))).collect(),
        }
    }

    pub fn of_address(&self, address: IpAddr) -> usize {
        self.by_address.get(&address.to_canonical()).copied().unwrap_or(self.per_address)
    }
}

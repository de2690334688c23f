//! The `max.connections*` and `max.connection.creation.rate` limits: broker-wide, per listener and per IP
//! address.

use std::collections::BTreeMap;
use std::net::IpAddr;

use cluster::setting::address_limits;

use super::Listener;
use super::values::Values;

#[derive(Clone, Debug)]
pub(crate) struct ConnectionLimits {
    pub(crate) all: Limit,
    /// By the listener's name.
    pub(crate) by_listener: BTreeMap<String, Limit>,
    pub(crate) per_address: usize,
    /// The overrides of `per_address`.
    pub(crate) by_address: BTreeMap<IpAddr, usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limit {
    pub(crate) connections: usize,
    /// The maximum number of new connections per second.
    pub(crate) creation_rate: i32,
}

impl Limit {
    fn of(values: &Values) -> Self {
        Self {
            connections: values.size("max.connections"),
            creation_rate: values.int("max.connection.creation.rate"),
        }
    }
}

impl ConnectionLimits {
    pub(super) fn of(values: &Values, listeners: &[Listener]) -> Self {
        let narrowed = |it: &Listener| (it.name.clone(), Limit::of(&values.narrowed_to(&it.name)));
        let by_address = values.text("max.connections.per.ip.overrides").unwrap_or_default();
        let by_address = address_limits(&by_address).unwrap_or_default();
        Self {
            all: Limit::of(values),
            by_listener: listeners.iter().map(narrowed).collect(),
            per_address: values.size("max.connections.per.ip"),
            by_address: by_address.into_iter().map(|(address, it)| (address.to_canonical(), it)).collect(),
        }
    }

    pub(crate) fn of_address(&self, address: IpAddr) -> usize {
        self.by_address.get(&address.to_canonical()).copied().unwrap_or(self.per_address)
    }
}

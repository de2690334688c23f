//! The dynamic configs of topics, brokers, groups and client metrics.

use std::collections::BTreeMap;

pub use settings::layers::{DescribedConfig, DescribedSynonym, Layers, Overrides, Source};

/// A config resource type, with Kafka's code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ResourceKind {
    Topic = 2,
    Broker = 4,
    BrokerLogger = 8,
    ClientMetrics = 16,
    Group = 32,
}

impl ResourceKind {
    pub const ALL: [Self; 5] =
        [Self::Topic, Self::Broker, Self::BrokerLogger, Self::ClientMetrics, Self::Group];

    pub const fn code(self) -> i8 {
        self as i8
    }

    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.code() == code)
    }
}

/// The overrides of every resource. A broker's are stored under its id, the cluster-wide defaults under the
/// empty name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configs(BTreeMap<ResourceKind, BTreeMap<Box<str>, Overrides>>);

impl Configs {
    pub fn of(&self, kind: ResourceKind, name: &str) -> Option<&Overrides> {
        self.0.get(&kind)?.get(name)
    }

    /// All resources that have overrides, by kind and name.
    pub fn iter(&self) -> impl Iterator<Item = (ResourceKind, &str, &Overrides)> {
        self.0.iter().flat_map(|(kind, named)| named.iter().map(|(name, set)| (*kind, &**name, set)))
    }

    /// The resources of one kind that have overrides, by name.
    pub fn names(&self, kind: ResourceKind) -> impl Iterator<Item = &str> {
        self.0.get(&kind).into_iter().flat_map(|named| named.keys().map(|name| &**name))
    }

    pub(super) fn set(&mut self, kind: ResourceKind, name: &str, key: &str, value: Option<&str>) {
        let named = self.0.entry(kind).or_default();
        match value {
            Some(value) => named.entry(name.into()).or_default().set(key, value),
            None => {
                if let Some(set) = named.get_mut(name) {
                    set.remove(key);
                    if set.is_empty() {
                        named.remove(name);
                    }
                }
            }
        }
        if named.is_empty() {
            self.0.remove(&kind);
        }
    }

    pub(super) fn forget(&mut self, kind: ResourceKind, name: &str) {
        if let Some(named) = self.0.get_mut(&kind) {
            named.remove(name);
            if named.is_empty() {
                self.0.remove(&kind);
            }
        }
    }
}

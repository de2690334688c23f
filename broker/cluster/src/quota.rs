//! Client quotas: which limit applies, how much of it is used, and the throttle time for exceeding it.
//!
//! - [`find`]: the limit, and the clients that share it.
//! - [`Rate`]: usage over the last seconds, for bytes, request time and connections.
//! - [`TokenBucket`], [`Mutations`]: partitions created and deleted.

mod holder;
mod mutations;
mod rate;
mod token_bucket;

pub(crate) use holder::CONNECTION_CREATION_RATE;
pub use holder::{Holder, Limit, address_limit, are_set, find};
pub use mutations::Mutations;
pub use rate::Rate;
pub use token_bucket::TokenBucket;

/// What a quota limits, under Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum QuotaType {
    Produce,
    Fetch,
    /// The time that cores spend on requests.
    Request,
    ControllerMutation,
}

impl QuotaType {
    pub const ALL: [Self; 4] = [Self::Produce, Self::Fetch, Self::Request, Self::ControllerMutation];

    /// The quota's key in AlterClientQuotas.
    pub const fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::ControllerMutation => "controller_mutation_rate",
        }
    }

    pub const fn name(self) -> &'static str {
        match self {
            Self::Produce => "Produce",
            Self::Fetch => "Fetch",
            Self::Request => "Request",
            Self::ControllerMutation => "ControllerMutation",
        }
    }
}

/// The measurement window of quotas: `samples` samples of `sample_ms` each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    pub samples: i64,
    pub sample_ms: i64,
}

impl Window {
    /// The burst that an idle client may use at once, for a limit of `rate` per second.
    pub fn volume(self, rate: f64) -> f64 {
        rate * ((self.samples - 1).max(1) * self.sample_ms) as f64 / 1000.0
    }

    fn length_ms(self) -> i64 {
        self.samples * self.sample_ms
    }
}

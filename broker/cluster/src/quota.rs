//! Quotas: whose limit holds for a client, how much was taken of it, and how long to wait where that was too much.
//!
//! - [`find`]: the limit, and who shares it.
//! - [`Rate`]: what was taken over the last seconds, for bytes, time and connections.
//! - [`TokenBucket`], [`Mutations`]: partitions created and deleted.

mod holder;
mod mutations;
mod rate;
mod token_bucket;

pub use holder::{CONNECTION_CREATION_RATE, Holder, Limit, address_limit, are_set, find};
pub use mutations::Mutations;
pub use rate::Rate;
pub use token_bucket::TokenBucket;

/// What a quota limits. Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum QuotaType {
    Produce,
    Fetch,
    /// The time of cores.
    Request,
    ControllerMutation,
}

impl QuotaType {
    pub const ALL: [Self; 4] = [Self::Produce, Self::Fetch, Self::Request, Self::ControllerMutation];

    /// As AlterClientQuotas calls it.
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

/// Over how long quotas are measured: so many samples of so many milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    pub samples: i64,
    pub sample_ms: i64,
}

impl Window {
    /// What may be taken at once by who took nothing for long, at so much a second.
    pub fn volume(self, rate: f64) -> f64 {
        rate * ((self.samples - 1).max(1) * self.sample_ms) as f64 / 1000.0
    }

    fn length_ms(self) -> i64 {
        self.samples * self.sample_ms
    }
}

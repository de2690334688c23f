//! What a row of the [registry](super::registry) consists of.

use super::groups::CommittedOffset;
use super::histogram::Histogram;
use super::quotas::Throttled;
use super::state::CoreState;
use super::{ApiMetrics, Metrics, Snapshot};

/// The prefix of the broker's own metric names. Clients may not push metrics that start with it.
pub(crate) const PREFIX: &str = "millstream_";

/// A metric family.
pub(crate) struct Metric {
    /// The name without [`PREFIX`], and for a counter without `_total`.
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) source: Source,
    /// Shown on `/metrics` and in `docs/metrics.md`.
    pub(crate) help: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Counter,
    Gauge,
    Histogram,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }

    /// What the name of a sample adds to the name of its family. A histogram has several suffixes instead.
    pub(crate) fn suffix(self) -> &'static str {
        if self == Self::Counter { "_total" } else { "" }
    }
}

/// Which series a metric has, and how the value of each is read.
pub(crate) enum Source {
    /// One number per core. It is read on that core, because [`Metrics`] cannot be shared between threads.
    Core(fn(&Core<'_>) -> u64),
    CoreHistogram(&'static Buckets, fn(&Snapshot) -> &Histogram),
    Api(fn(&ApiMetrics) -> u64),
    ApiHistogram(&'static Buckets, fn(&ApiMetrics) -> &Histogram),
    /// The number of groups of each type and state.
    GroupState,
    Quota(fn(&Throttled) -> Number),
    /// One series per committed offset, unless the function returns `None`. Its second argument is the
    /// partition's end offset, if known. There is no `core` label, because a group and its partitions are on
    /// different cores.
    Offset(fn(&CommittedOffset, Option<i64>) -> Option<i64>),
}

impl Source {
    pub(crate) fn labels(&self) -> &'static [&'static str] {
        match self {
            Self::Core(_) | Self::CoreHistogram(..) => &["core"],
            Self::Api(_) | Self::ApiHistogram(..) => &["core", "request"],
            Self::GroupState => &["core", "type", "state"],
            Self::Quota(_) => &["core", "quota", "user", "client_id"],
            Self::Offset(_) => &["group", "topic", "partition"],
        }
    }
}

/// What [`Source::Core`] reads from.
pub(crate) struct Core<'a> {
    pub(crate) metrics: &'a Metrics,
    pub(crate) state: &'a CoreState,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Number {
    Integer(u64),
    Float(f64),
}

/// The exported buckets of a histogram.
pub(crate) struct Buckets {
    /// Upper bounds, in the recorded unit.
    pub(crate) bounds: &'static [u64],
    /// Recorded units per exported unit, such as nanoseconds per second.
    pub(crate) scale: f64,
}

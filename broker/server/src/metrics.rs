//! Per-core metrics. They are plain numbers owned by the core; a scrape collects a snapshot from each core.
//! [`registry`] declares the name, type, labels and help text under which each is exported.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use cluster::share_partition::Tally;
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use reactor::stalls::{self, Work};
use storage::log::Flushed;

pub(crate) mod auth;
pub(crate) mod clients;
pub(crate) mod controller;
pub(crate) mod coordinators;
pub(crate) mod exposition;
pub(crate) mod groups;
pub(crate) mod histogram;
#[cfg(test)]
mod kafka_names;
pub(crate) mod latencies;
pub(crate) mod membership;
pub(crate) mod metric;
mod node;
pub(crate) mod phases;
pub(crate) mod process;
pub mod procfs;
pub mod prometheus;
pub(crate) mod quotas;
pub(crate) mod recent;
#[cfg(test)]
mod reference;
pub(crate) mod registry;
pub(crate) mod replication;
pub(crate) mod schemas;
pub mod scrape;
pub(crate) mod software;
pub(crate) mod state;
pub(crate) mod tier;
pub mod topics;
pub(crate) mod users;
pub mod viewer;

use auth::AuthMetrics;
use controller::ControllerMetrics;
use coordinators::CoordinatorMetrics;
use histogram::{BATCHES, BYTES, Histogram, LATENCY};
use membership::MembershipMetrics;
use metric::{Core, Number, Source};
use phases::{Completion, Handling, RequestPhases};
use recent::RecentCounts;
use replication::ReplicationMetrics;
use schemas::SchemaMetrics;
use state::CoreState;
use tier::TierMetrics;
use topics::TopicTable;

/// The key under which requests with an unknown API key are counted.
const UNKNOWN_API: i16 = -1;

/// A monotonically increasing counter.
#[derive(Debug, Default)]
pub(crate) struct Counter(Cell<u64>);

impl Counter {
    pub(crate) fn add(&self, count: u64) {
        self.0.set(self.0.get() + count);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.get()
    }
}

/// Request metrics of one API.
#[derive(Clone, Debug, Default)]
pub(crate) struct ApiMetrics {
    pub(crate) requests: u64,
    pub(crate) request_bytes: u64,
    pub(crate) response_bytes: u64,
    /// Time from reading a complete request until its response is written.
    pub(crate) latency_ns: Histogram,
    phases: RequestPhases,
    /// Errors in responses, by the name of their code.
    pub(crate) errors: BTreeMap<&'static str, u64>,
}

/// One core's metrics.
#[derive(Debug, Default)]
pub(crate) struct Metrics {
    apis: RefCell<BTreeMap<i16, ApiMetrics>>,
    pub(crate) connections_refused: Counter,
    pub(crate) handshakes_failed: Counter,
    /// Connections migrated to the core that owns their partitions or groups.
    pub(crate) connections_moved: Counter,
    /// Partitions moved to this core.
    partitions_moved: Counter,
    move_pause_ns: RefCell<Histogram>,
    /// Work sent to another core.
    pub(crate) hops: Counter,
    pub(crate) controller_request_failures: Counter,
    pub(crate) produced_batches: Counter,
    pub(crate) produced_bytes: Counter,
    pub(crate) produced_records: Counter,
    pub(crate) schema_rejected_batches: Counter,
    pub(crate) schema_undecided_batches: Counter,
    pub(crate) fetched_bytes: Counter,
    pub(crate) follower_fetched_bytes: Counter,
    pub(crate) fetch_partition_visits: Counter,
    pub(crate) replicated_bytes: Counter,
    /// Segments deleted by retention.
    pub(crate) deleted_segments: Counter,
    pub(crate) deleted_bytes: Counter,
    pub(crate) log_losses: Counter,
    pub(crate) cleaner_runs: Counter,
    pub(crate) cleaner_read_bytes: Counter,
    pub(crate) cleaner_written_bytes: Counter,
    /// Bytes by which compaction shrank logs.
    pub(crate) cleaner_removed_bytes: Counter,
    /// All bytes read from client connections.
    pub(crate) received_bytes: Counter,
    pub(crate) sent_bytes: Counter,
    pub(crate) audit_lines_dropped: Counter,
    pub(crate) topics: TopicTable,
    pub(crate) recent: RecentCounts,
    pub(crate) coordinators: CoordinatorMetrics,
    pub(crate) schemas: SchemaMetrics,
    pub(crate) tier: TierMetrics,
    /// Deliveries to share groups.
    pub(crate) share: RefCell<Tally>,
    pub(crate) auth: AuthMetrics,
    pub(crate) controller: ControllerMetrics,
    pub(crate) membership: MembershipMetrics,
    pub(crate) replication: ReplicationMetrics,
    /// Time from appending a batch until it is durable.
    durable_ns: RefCell<Histogram>,
    fsync_ns: RefCell<Histogram>,
    flushes: RefCell<FlushMetrics>,
}

/// Statistics of group commits, each of which makes a log's pending batches durable in one write.
#[derive(Clone, Debug, Default)]
pub(crate) struct FlushMetrics {
    pub(crate) batches: Histogram,
    pub(crate) bytes: Histogram,
    pub(crate) duration_ns: Histogram,
}

/// Measurement state of one request in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestTiming {
    pub(crate) api: i16,
    api_name: &'static str,
    pub(crate) request_bytes: u32,
    pub(crate) started_ns: u64,
    /// How long the request waited for its core before that.
    pub(crate) queue_ns: u64,
    pub(crate) handling: Handling,
    pub(crate) is_follower_fetch: bool,
}

impl RequestTiming {
    /// Attributes a stall of the running task to this request's API.
    pub(crate) fn name_work(&self) {
        stalls::name_work(Work::Named(self.api_name));
    }
}

impl Metrics {
    /// Starts timing a request; `frame` starts with its API key. Unknown keys share one series, so that
    /// clients cannot create arbitrary series.
    pub(crate) fn request_started(&self, frame: &[u8], now_ns: u64) -> RequestTiming {
        let key = frame.first_chunk::<2>().map_or(UNKNOWN_API, |key| i16::from_be_bytes(*key));
        let (api, api_name) =
            ApiKey::from_i16(key).map_or((UNKNOWN_API, "an unknown API"), |it| (key, it.name()));
        RequestTiming {
            api,
            api_name,
            request_bytes: frame.len() as u32,
            started_ns: now_ns,
            queue_ns: 0,
            handling: Handling::Waiting(now_ns),
            is_follower_fetch: false,
        }
    }

    pub(crate) fn request_completed(
        &self,
        timing: &RequestTiming,
        response_bytes: usize,
        completion: &Completion,
    ) {
        let mut apis = self.apis.borrow_mut();
        let api = apis.entry(timing.api).or_default();
        api.phases.record(timing, completion);
        api.requests += 1;
        api.request_bytes += u64::from(timing.request_bytes);
        api.response_bytes += response_bytes as u64;
        let latency_ns = completion.sent_ns.saturating_sub(timing.started_ns);
        api.latency_ns.record(&LATENCY, latency_ns);
        if timing.api == ApiKey::Produce as i16 {
            self.recent.produce_latencies.borrow_mut().record(latency_ns / 1000);
        }
    }

    /// Counts an error code in a response, unless it is NONE.
    #[inline]
    pub(crate) fn count_error(&self, api: ApiKey, error: ErrorCode) {
        if error.is_err() {
            self.count_errors(api, error, 1);
        }
    }

    pub(crate) fn count_errors(&self, api: ApiKey, error: ErrorCode, count: u64) {
        if error.is_err() {
            let mut apis = self.apis.borrow_mut();
            *apis.entry(api as i16).or_default().errors.entry(error.name()).or_default() += count;
        }
    }

    /// Whether any response of the API has had this error.
    pub(crate) fn has_error(&self, api: ApiKey, error: ErrorCode) -> bool {
        self.apis.borrow().get(&(api as i16)).is_some_and(|it| it.errors.contains_key(error.name()))
    }

    pub(crate) fn record_durable_latency(&self, duration_ns: u64) {
        self.durable_ns.borrow_mut().record(&LATENCY, duration_ns);
    }

    pub(crate) fn record_partition_move(&self, pause_ns: u64) {
        self.partitions_moved.add(1);
        self.move_pause_ns.borrow_mut().record(&LATENCY, pause_ns);
    }

    pub(crate) fn record_fsync(&self, duration_ns: u64) {
        self.fsync_ns.borrow_mut().record(&LATENCY, duration_ns);
    }

    pub(crate) fn fsyncs(&self) -> u64 {
        self.fsync_ns.borrow().count()
    }

    /// Records a durable write to a log. A failed write has no batches and is not counted.
    #[inline]
    pub(crate) fn flushed(&self, flushed: Flushed, duration_ns: u64) {
        if flushed.batches > 0 {
            let mut flushes = self.flushes.borrow_mut();
            flushes.batches.record(&BATCHES, flushed.batches.into());
            flushes.bytes.record(&BYTES, flushed.bytes);
            flushes.duration_ns.record(&LATENCY, duration_ns);
        }
    }

    /// Copies the current values for the control thread.
    pub(crate) fn snapshot(&self, state: CoreState) -> Snapshot {
        let core = Core { metrics: self, state: &state };
        let values = registry::all().filter_map(|metric| match metric.source {
            Source::Core(read) => Some((metric.name, Number::Integer(read(&core)))),
            Source::CoreIfKnown(read) => Some((metric.name, read(&core)?)),
            Source::Tier(read) if state.tier.is_some() => {
                Some((metric.name, Number::Integer(read(&self.tier))))
            }
            Source::TierGauge(read) => Some((metric.name, Number::Integer(read(state.tier.as_ref()?)))),
            Source::TierSum(read) => Some((metric.name, Number::Integer(state.tier.as_ref()?.sum(read)?))),
            _ => None,
        });
        let values = values.collect();
        Snapshot {
            values,
            apis: self.apis.borrow().clone(),
            follower_fetched_bytes: self.follower_fetched_bytes.get(),
            durable_ns: self.durable_ns.borrow().clone(),
            flushes: self.flushes.borrow().clone(),
            fsync_ns: self.fsync_ns.borrow().clone(),
            move_pause_ns: self.move_pause_ns.borrow().clone(),
            state,
        }
    }
}

/// A point-in-time copy of one core's metrics.
#[derive(Debug)]
pub struct Snapshot {
    /// The known values of the metrics that have one series per core, by name.
    pub(crate) values: BTreeMap<&'static str, Number>,
    pub(crate) apis: BTreeMap<i16, ApiMetrics>,
    follower_fetched_bytes: u64,
    pub(crate) durable_ns: Histogram,
    pub(crate) flushes: FlushMetrics,
    pub(crate) fsync_ns: Histogram,
    pub(crate) move_pause_ns: Histogram,
    pub(crate) state: CoreState,
}

//! Per-core metrics. They are plain numbers owned by the core; a scrape collects a snapshot from each core.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use protocol::api_key::ApiKey;
use storage::log::Flushed;

pub(crate) mod auth;
pub(crate) mod clients;
pub(crate) mod coordinators;
pub(crate) mod exposition;
pub(crate) mod groups;
pub(crate) mod histogram;
pub(crate) mod membership;
pub(crate) mod quotas;
pub(crate) mod replication;

use auth::AuthMetrics;
use clients::ClientMetrics;
use coordinators::CoordinatorMetrics;
use groups::GroupMetrics;
use histogram::Histogram;
use membership::MembershipMetrics;
use quotas::QuotaMetrics;
use replication::ReplicationMetrics;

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
}

/// One core's metrics.
#[derive(Debug, Default)]
pub(crate) struct Metrics {
    apis: RefCell<BTreeMap<i16, ApiMetrics>>,
    pub(crate) connections_refused: Counter,
    pub(crate) handshakes_failed: Counter,
    /// Connections migrated to the core that owns their partitions or groups.
    pub(crate) connections_moved: Counter,
    /// Work sent to another core.
    pub(crate) hops: Counter,
    pub(crate) controller_request_failures: Counter,
    pub(crate) produced_batches: Counter,
    pub(crate) produced_bytes: Counter,
    pub(crate) produced_records: Counter,
    pub(crate) fetched_bytes: Counter,
    pub(crate) fetch_partition_visits: Counter,
    pub(crate) replicated_bytes: Counter,
    /// Segments deleted by retention.
    pub(crate) deleted_segments: Counter,
    pub(crate) deleted_bytes: Counter,
    pub(crate) cleaner_runs: Counter,
    pub(crate) cleaner_read_bytes: Counter,
    pub(crate) cleaner_written_bytes: Counter,
    /// Bytes by which compaction shrank logs.
    pub(crate) cleaner_removed_bytes: Counter,
    /// All bytes read from client connections.
    pub(crate) received_bytes: Counter,
    pub(crate) sent_bytes: Counter,
    pub(crate) audit_lines_dropped: Counter,
    pub(crate) coordinators: CoordinatorMetrics,
    pub(crate) auth: AuthMetrics,
    pub(crate) membership: MembershipMetrics,
    pub(crate) replication: ReplicationMetrics,
    /// Time from appending a batch until it is durable.
    durable_ns: RefCell<Histogram>,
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
    api: i16,
    request_bytes: u32,
    started_ns: u64,
}

impl Metrics {
    /// Starts timing a request; `frame` starts with its API key. Unknown keys share one series, so that
    /// clients cannot create arbitrary series.
    pub(crate) fn request_started(&self, frame: &[u8], now_ns: u64) -> RequestTiming {
        let key = frame.first_chunk::<2>().map_or(UNKNOWN_API, |key| i16::from_be_bytes(*key));
        let api = if ApiKey::from_i16(key).is_some() { key } else { UNKNOWN_API };
        RequestTiming { api, request_bytes: frame.len() as u32, started_ns: now_ns }
    }

    pub(crate) fn request_completed(&self, timing: &RequestTiming, response_bytes: usize, now_ns: u64) {
        let mut apis = self.apis.borrow_mut();
        let api = apis.entry(timing.api).or_default();
        api.requests += 1;
        api.request_bytes += u64::from(timing.request_bytes);
        api.response_bytes += response_bytes as u64;
        api.latency_ns.record(now_ns.saturating_sub(timing.started_ns));
    }

    pub(crate) fn record_durable_latency(&self, duration_ns: u64) {
        self.durable_ns.borrow_mut().record(duration_ns);
    }

    /// Records a durable write to a log. A failed write has no batches and is not counted.
    pub(crate) fn flushed(&self, flushed: Flushed, duration_ns: u64) {
        if flushed.batches > 0 {
            let mut flushes = self.flushes.borrow_mut();
            flushes.batches.record(flushed.batches.into());
            flushes.bytes.record(flushed.bytes);
            flushes.duration_ns.record(duration_ns);
        }
    }

    fn values(&self) -> Vec<Value> {
        vec![
            Value::counter(
                "connections_refused",
                "Connections refused because of a connection limit",
                &self.connections_refused,
            ),
            Value::counter("tls_handshakes_failed", "TLS handshakes that failed", &self.handshakes_failed),
            Value::counter(
                "connections_moved",
                "Connections migrated to the core that owns their partitions or groups",
                &self.connections_moved,
            ),
            Value::counter("core_hops", "Units of request work sent to another core", &self.hops),
            Value::counter("produced_batches", "Batches appended for producers", &self.produced_batches),
            Value::counter("produced_records", "Records appended for producers", &self.produced_records),
            Value::counter("produced_bytes", "Bytes appended for producers", &self.produced_bytes),
            Value::counter("fetched_bytes", "Record bytes returned in Fetch responses", &self.fetched_bytes),
            Value::counter(
                "fetch_partition_visits",
                "Partitions visited by fetches, on the owning core and on the connection's core",
                &self.fetch_partition_visits,
            ),
            Value::counter("replicated_bytes", "Record bytes fetched from leaders", &self.replicated_bytes),
            Value::counter("deleted_segments", "Segments deleted by retention", &self.deleted_segments),
            Value::counter("deleted_bytes", "Bytes of segments deleted by retention", &self.deleted_bytes),
            Value::counter("cleaner_runs", "Log compaction runs", &self.cleaner_runs),
            Value::counter("cleaner_read_bytes", "Bytes read by compaction", &self.cleaner_read_bytes),
            Value::counter(
                "cleaner_written_bytes",
                "Bytes written by compaction",
                &self.cleaner_written_bytes,
            ),
            Value::counter(
                "cleaner_removed_bytes",
                "Bytes removed by compaction",
                &self.cleaner_removed_bytes,
            ),
            Value::counter(
                "controller_request_failures",
                "Requests to the controller that timed out or were rejected",
                &self.controller_request_failures,
            ),
            Value::counter("received_bytes", "Bytes received from clients", &self.received_bytes),
            Value::counter("sent_bytes", "Bytes sent to clients", &self.sent_bytes),
            Value::counter(
                "audit_lines_dropped",
                "Audit log lines dropped because there were too many",
                &self.audit_lines_dropped,
            ),
        ]
    }

    /// Copies the current values for the control thread.
    pub(crate) fn snapshot(&self) -> Snapshot {
        Snapshot {
            apis: self.apis.borrow().clone(),
            values: [
                self.values(),
                self.coordinators.values(),
                self.auth.values(),
                self.membership.values(),
                self.replication.values(),
            ]
            .concat(),
            durable_ns: self.durable_ns.borrow().clone(),
            flushes: self.flushes.borrow().clone(),
            groups: GroupMetrics::default(),
            clients: ClientMetrics::default(),
            quotas: QuotaMetrics::default(),
        }
    }
}

/// A point-in-time copy of one core's metrics.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) apis: BTreeMap<i16, ApiMetrics>,
    pub(crate) values: Vec<Value>,
    pub(crate) durable_ns: Histogram,
    pub(crate) flushes: FlushMetrics,
    pub(crate) groups: GroupMetrics,
    pub(crate) clients: ClientMetrics,
    pub(crate) quotas: QuotaMetrics,
}

/// One counter or gauge in a snapshot.
#[derive(Clone, Debug)]
pub(crate) struct Value {
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    /// True for a counter, false for a gauge.
    pub(crate) is_counter: bool,
    pub(crate) value: u64,
}

impl Value {
    fn counter(name: &'static str, help: &'static str, counter: &Counter) -> Self {
        Self::count(name, help, counter.get())
    }

    pub(crate) fn count(name: &'static str, help: &'static str, value: u64) -> Self {
        Self { name, help, is_counter: true, value }
    }

    pub(crate) fn gauge(name: &'static str, help: &'static str, value: u64) -> Self {
        Self { name, help, is_counter: false, value }
    }
}

//! The accounting behind the console: each core's load, and the partitions and clients that cause it.
//!
//! The request path only adds to meters (`partition/meter.rs`, `connections/meter.rs`, `metrics/recent.rs`).
//! Once a second, each core turns the meters that were used into a [`Window`], which any core may then read.
//! Every ten seconds it sends its totals to core 0, which keeps the history.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use reactor::host;
use storage::disk::Class;

use crate::connections::Connections;
use crate::connections::balancer::load_factor;
use crate::context::CoreContext;
use crate::mailbox;
use crate::maintenance::Maintenance;
use crate::metrics::recent::ByPartition;
use crate::partition::partitions::Partitions;
use crate::placement::PartitionId;

pub(crate) mod census;
pub(crate) mod history;
pub(crate) mod steps;
pub(crate) mod window;

use census::CensusCache;
use history::{History, Interval, Sample};
use steps::Steps;
use window::Window;

const TICK_MS: i64 = 1000;
/// After a late tick or a jump of the clock, a tick is skipped instead of measuring a shorter time than this.
const WINDOW_MS_MIN: i64 = 500;

/// One core's activity.
pub(crate) struct Activity {
    context: Rc<CoreContext>,
    partitions: Rc<Partitions>,
    connections: Rc<Connections>,
    pub(crate) census: Rc<CensusCache>,
    started_ns: u64,
    last_reading: Cell<Reading>,
    window: RefCell<Arc<Window>>,
    interval: RefCell<Interval>,
    /// Empty except on core 0.
    history: RefCell<History>,
    /// Since the last load report. Empty unless this broker sends them.
    written_bytes: RefCell<ByPartition<u64>>,
}

/// A core's load in the last second, as a fraction of one CPU.
#[derive(Clone, Debug, Default)]
pub(crate) struct CoreLoad {
    pub(crate) load: f64,
    /// The parts of the load that its partitions cause, busiest first. The rest is that of its connections.
    pub(crate) partitions: Vec<(PartitionId, f64)>,
}

/// The values of counters that are never reset.
#[derive(Clone, Copy, Default)]
struct Reading {
    now_ns: u64,
    busy_ns: u64,
    hops: u64,
    fsyncs: u64,
}

impl Activity {
    pub(crate) fn new(
        context: Rc<CoreContext>,
        partitions: Rc<Partitions>,
        maintenance: Rc<Maintenance>,
        connections: Rc<Connections>,
    ) -> Self {
        Self {
            census: Rc::new(CensusCache::new(context.clone(), partitions.clone(), maintenance)),
            history: RefCell::new(History::new(context.cores)),
            started_ns: host().now_ns(),
            last_reading: Cell::default(),
            window: RefCell::default(),
            interval: RefCell::default(),
            written_bytes: RefCell::default(),
            context,
            partitions,
            connections,
        }
    }

    /// Starts the ticks. They fall on whole seconds of the wall clock, so that the windows of all cores and
    /// brokers cover the same time.
    pub(crate) fn start(self: &Rc<Self>) {
        self.last_reading.set(self.read_counters());
        self.interval.replace(Interval::starting_at(host().wall_ms()));
        let this = self.clone();
        let ticking = async move {
            while !this.context.is_closing() {
                let left_ms = TICK_MS - host().wall_ms().rem_euclid(TICK_MS);
                let sleep_ms = if left_ms < WINDOW_MS_MIN { left_ms + TICK_MS } else { left_ms };
                host().sleep(Duration::from_millis(sleep_ms.unsigned_abs())).await;
                this.tick().await;
            }
        };
        host().spawn(Class::Background, Box::pin(ticking));
    }

    /// The last complete window.
    pub(crate) fn window(&self) -> Arc<Window> {
        self.window.borrow().clone()
    }

    pub(crate) fn core_load(&self) -> CoreLoad {
        let window = self.window();
        let is_here = |(id, _): &(PartitionId, f64)| self.partitions.existing(*id).is_some();
        CoreLoad { load: window.load(), partitions: window.busiest_partitions().filter(is_here).collect() }
    }

    pub(crate) fn take_written_bytes(&self) -> ByPartition<u64> {
        self.written_bytes.take()
    }

    pub(crate) fn uptime_ms(&self) -> u64 {
        (host().now_ns() - self.started_ns) / 1_000_000
    }

    /// The broker's samples that are newer than `since_ms`, oldest first. Only core 0 has them.
    pub(crate) fn history_since(&self, since_ms: i64) -> Vec<Sample> {
        self.history.borrow().since(since_ms)
    }

    async fn tick(&self) {
        let wall_ms = host().wall_ms();
        let window = self.take_window().await;
        let finished = self.interval.borrow_mut().add(&window, wall_ms);
        let (core, factor) = (self.context.core, load_factor(window.load()));
        if factor != load_factor(self.window.replace(Arc::new(window)).load()) {
            host().send(
                0,
                Box::new(move || mailbox::local::<Self>().connections.set_load_factor(core, factor)),
            );
        }
        if let Some(interval) = finished {
            let record = move || mailbox::local::<Self>().history.borrow_mut().record(&interval);
            host().send(0, Box::new(record));
        }
    }

    /// Empties the meters into a new window.
    async fn take_window(&self) -> Window {
        let (recent, now) = (&self.context.metrics.recent, self.read_counters());
        let before = self.last_reading.replace(now);
        let mut window =
            Window::new(self.context.cores, now.now_ns - before.now_ns, now.busy_ns - before.busy_ns);
        (window.hops, window.fsyncs) = (now.hops - before.hops, now.fsyncs - before.fsyncs);
        (window.stages, window.produce_latencies) = (recent.stages.take(), recent.produce_latencies.take());
        let (active, consumed) = (recent.partitions.borrow_mut().take(), recent.take_consumed_bytes());
        window.partitions.reserve(active.len());
        let mut steps = Steps::default();
        let reports_load = self.context.config.quorum.auto_balance_load && self.context.is_cluster_member();
        for (id, counts) in active {
            if reports_load {
                *self.written_bytes.borrow_mut().entry(id).or_default() += counts.written_bytes;
            }
            window.add_partition(id, counts);
            steps.advance(1).await;
        }
        window.set_clients(self.connections.take_client_counts().await);
        for (id, bytes) in &consumed {
            window.add_consumed(*id, self.context.owner(*id), *bytes);
            steps.advance(1).await;
        }
        window.finish(consumed)
    }

    fn read_counters(&self) -> Reading {
        let metrics = &self.context.metrics;
        let (now_ns, busy_ns) = (host().now_ns(), host().busy_ns());
        Reading { now_ns, busy_ns, hops: metrics.hops.get(), fsyncs: metrics.fsyncs() }
    }
}

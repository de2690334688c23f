//! Counts a core's replicas and sums their sizes by topic. That visits every partition, so it is done only on
//! request, in steps, and the result is reused for a time that grows with the number of partitions.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cluster::metadata::Partition as PartitionState;
use foldhash::fast::FixedState;
use protocol::ids::Uuid;
use reactor::host;
use reactor::timeout::{with_deadline, with_timeout};
use storage::disk::Class;

use super::steps::{ENTRIES_PER_STEP, Steps};
use crate::context::CoreContext;
use crate::maintenance::Maintenance;
use crate::partition::partitions::Partitions;
use crate::placement::PartitionId;
use crate::promise::Notifier;

/// 10 s at 100,000 partitions, which is hundreds of times what a census takes.
const REUSE_NS_PER_PARTITION: u64 = 100_000;
/// How long the first census after a crash waits for the logs to be opened.
const SIZES_TIMEOUT: Duration = Duration::from_millis(300);

/// The replicas of one core.
#[derive(Debug, Default)]
pub(crate) struct Census {
    pub(crate) replicas: usize,
    pub(crate) bytes_by_topic: HashMap<Uuid, u64, FixedState>,
}

/// One core's last census.
pub(crate) struct CensusCache {
    context: Rc<CoreContext>,
    partitions: Rc<Partitions>,
    maintenance: Rc<Maintenance>,
    last: RefCell<Arc<Census>>,
    taken_ns: Cell<Option<u64>>,
    /// Whether any census has had the logs of unknown size opened.
    has_sizes: Cell<bool>,
    is_running: Cell<bool>,
    finished: Notifier,
}

impl CensusCache {
    pub(super) fn new(
        context: Rc<CoreContext>,
        partitions: Rc<Partitions>,
        maintenance: Rc<Maintenance>,
    ) -> Self {
        let (last, taken_ns, has_sizes, is_running, finished) = Default::default();
        Self { context, partitions, maintenance, last, taken_ns, has_sizes, is_running, finished }
    }

    /// Starts a census, unless one is recent or running. With `needs_sizes`, logs whose size is unknown after
    /// a crash are opened.
    pub(crate) fn refresh(self: &Rc<Self>, needs_sizes: bool) {
        let reuse_ns = self.context.image.borrow().topics.partition_count() as u64 * REUSE_NS_PER_PARTITION;
        let is_recent = self.taken_ns.get().is_some_and(|taken_ns| host().now_ns() - taken_ns < reuse_ns);
        let is_sufficient = is_recent && (self.has_sizes.get() || !needs_sizes);
        if is_sufficient || self.is_running.replace(true) {
            return;
        }
        let this = self.clone();
        let refreshing = async move {
            if needs_sizes {
                with_timeout(SIZES_TIMEOUT, this.maintenance.find_log_sizes()).await;
                this.has_sizes.set(true);
            }
            let census = this.take().await;
            this.last.replace(Arc::new(census));
            this.taken_ns.set(Some(host().now_ns()));
            this.is_running.set(false);
            this.finished.notify_all();
        };
        host().spawn(Class::Background, Box::pin(refreshing));
    }

    /// Returns the running census if it finishes by the deadline, and otherwise the last one.
    pub(crate) async fn get(&self, deadline_ns: u64) -> Arc<Census> {
        with_deadline(deadline_ns, self.finished.until(|| (!self.is_running.get()).then_some(()))).await;
        self.last.borrow().clone()
    }

    async fn take(&self) -> Census {
        let mut census = Census::default();
        let topics: Vec<Uuid> = self.context.image.borrow().topics.iter().map(|topic| topic.id).collect();
        visit_replicas(&self.context, &topics, |id, topic, state| {
            if self.context.owner(id) == self.context.core {
                let log_dir = self.partitions.log_dir_of(id, state);
                let bytes = log_dir.and_then(|log_dir| self.partitions.known_bytes(id, topic, &log_dir));
                census.replicas += 1;
                *census.bytes_by_topic.entry(id.topic).or_default() += bytes.unwrap_or(0);
            }
        })
        .await;
        census
    }
}

/// Visits this broker's replicas of the topics, whichever core owns them, with their topic's name.
pub(crate) async fn visit_replicas(
    context: &CoreContext,
    topics: &[Uuid],
    mut visit: impl FnMut(PartitionId, &str, &PartitionState),
) {
    let mut visit_step = |id: Uuid, step: usize| {
        let image = context.image.borrow();
        let topic = image.topics.by_id(id)?;
        let states = topic.partitions().chunks(ENTRIES_PER_STEP).nth(step)?;
        for state in states.iter().filter(|state| state.replicas.contains(&context.config.node_id)) {
            visit(PartitionId { topic: id, index: state.index }, &topic.name, state);
        }
        Some(states.len())
    };
    let mut steps = Steps::default();
    for id in topics {
        let mut step = 0;
        while let Some(visited) = visit_step(*id, step) {
            step += 1;
            steps.advance(visited).await;
        }
    }
}

//! Collects the last window of every core, and combines them into the rows of a response.

use std::rc::Rc;
use std::sync::Arc;

use protocol::ids::Uuid;
use protocol::messages::describe_activity_response::{
    ClientActivity, CoreActivity, PartitionActivity, TopicActivity,
};
use reactor::host;
use reactor::timeout::with_deadline;
use storage::disk::LocalFuture;

use crate::activity::census::Census;
use crate::activity::steps::Steps;
use crate::activity::window::Window;
use crate::context::CoreContext;
use crate::placement::PartitionId;
use crate::shard::Shard;

/// A core that takes longer to report is unresponsive.
pub(super) const REPORT_TIMEOUT_NS: u64 = 1_000_000_000;
/// A census runs at low priority. A core that is too busy to finish it reports the previous one.
const CENSUS_TIMEOUT_NS: u64 = 700_000_000;
/// The client id under which clients beyond the limit are summed.
const OTHER_CLIENTS: &str = "(other)";

/// One report per core.
pub(super) struct CoreReports(Vec<CoreReport>);

/// Empty for a core that did not respond.
#[derive(Default)]
struct CoreReport {
    is_responsive: bool,
    window: Arc<Window>,
    connections: usize,
    census: Arc<Census>,
}

impl CoreReports {
    pub(super) async fn collect(context: &CoreContext, needs_sizes: bool) -> Self {
        let (mailbox, started_ns) = (&context.mailbox, host().now_ns());
        let report = move |shard: &Rc<Shard>| -> LocalFuture<'static, CoreReport> {
            let (activity, connections) = (shard.monitoring.activity.clone(), shard.connections.len());
            activity.census.refresh(needs_sizes);
            Box::pin(async move {
                let census = activity.census.get(started_ns + CENSUS_TIMEOUT_NS).await;
                CoreReport { is_responsive: true, window: activity.window(), connections, census }
            })
        };
        let requests: Vec<_> = (0..context.cores).map(|core| mailbox.on(core, report)).collect();
        let mut reports = Vec::with_capacity(requests.len());
        for request in requests {
            reports.push(with_deadline(started_ns + REPORT_TIMEOUT_NS, request).await.unwrap_or_default());
        }
        Self(reports)
    }

    pub(super) fn is_responsive(&self, core: usize) -> bool {
        self.0[core].is_responsive
    }

    pub(super) fn windows(&self) -> impl Iterator<Item = &Window> {
        self.0.iter().map(|report| &*report.window)
    }

    /// Sums a count of each core as a rate. The cores' windows may differ in length.
    fn rate(&self, count: impl Fn(&Window) -> Option<u64>) -> f64 {
        self.windows().map(|window| window.rate(count(window).unwrap_or(0))).sum()
    }

    pub(super) fn cores(&self) -> Vec<CoreActivity> {
        let cpus = host().layout().pinned_cpus;
        let describe = |(core, report): (usize, &CoreReport)| {
            let window = &report.window;
            CoreActivity {
                core: core as i32,
                cpu: cpus.get(core).map_or(-1, |cpu| *cpu as i32),
                is_responsive: report.is_responsive,
                load: window.load(),
                connections: report.connections as i32,
                partition_count: report.census.replicas as i32,
                request_rate: window.rate(window.requests),
                records_in_rate: window.rate(window.total.records_in),
                bytes_in_rate: window.rate(window.total.bytes_in),
                bytes_out_rate: self.rate(|it| it.consumed_bytes_by_core.get(core).copied()),
                hop_rate: window.rate(window.hops),
                fsync_rate: window.rate(window.fsyncs),
                produce_p50_us: or_unknown(window.produce_latencies.percentile_us(50)),
                produce_p99_us: or_unknown(window.produce_latencies.percentile_us(99)),
                queue_us: or_unknown(window.stages.queue.us()),
                hop_us: or_unknown(window.stages.hop.us()),
                fsync_us: or_unknown(window.stages.fsync.us()),
                replication_us: or_unknown(window.stages.replication.us()),
            }
        };
        self.0.iter().enumerate().map(describe).collect()
    }

    /// The `count` busiest clients of each core, busiest first.
    pub(super) async fn clients(&self, count: usize) -> Vec<ClientActivity> {
        let (mut clients, mut steps) = (Vec::new(), Steps::default());
        for (core, window) in self.windows().enumerate() {
            for (key, counts) in window.ranked_clients.iter().take(count) {
                let key = key.as_ref();
                let client_id = key.map_or(OTHER_CLIENTS, |key| key.client_id.as_deref().unwrap_or_default());
                clients.push(ClientActivity {
                    core: core as i32,
                    client_id: client_id.to_owned(),
                    principal: key.map(|key| key.principal.to_string()).unwrap_or_default(),
                    host: key.map(|key| key.host.to_string()).unwrap_or_default(),
                    connections: counts.connections as i32,
                    load: window.client_load(counts),
                    request_rate: window.rate(counts.requests),
                    bytes_in_rate: window.rate(counts.received_bytes),
                    bytes_out_rate: window.rate(counts.sent_bytes),
                });
                steps.advance(1).await;
            }
        }
        clients.sort_by(|a, b| b.load.total_cmp(&a.load));
        clients
    }

    /// Fills in a partition's load and rates. After a move, they are still in its previous core's window.
    pub(super) fn partition(&self, id: PartitionId) -> PartitionActivity {
        let bytes_out_rate = self.rate(|window| window.consumed_bytes.get(&id).copied());
        let mut row = PartitionActivity { bytes_out_rate, ..PartitionActivity::default() };
        for window in self.windows() {
            let Some(counts) = window.partitions.get(&id) else { continue };
            row.load += window.partition_load(counts);
            row.records_in_rate += window.rate(counts.produced_records);
            row.bytes_in_rate += window.rate(counts.produced_bytes);
        }
        row
    }

    /// `None` if this broker has no replica of the topic.
    pub(super) fn topic(&self, id: Uuid, name: &str) -> Option<TopicActivity> {
        let sizes = self.0.iter().filter_map(|report| report.census.bytes_by_topic.get(&id).copied());
        // A new topic can have traffic long before the next census.
        let has_traffic = self.windows().any(|window| window.topics.contains_key(&id));
        let size_bytes = sizes.reduce(u64::saturating_add).or(has_traffic.then_some(0))?;
        Some(TopicActivity {
            size_bytes: i64::try_from(size_bytes).unwrap_or(i64::MAX),
            name: name.to_owned(),
            records_in_rate: self.rate(|window| Some(window.topics.get(&id)?.records_in)),
            bytes_in_rate: self.rate(|window| Some(window.topics.get(&id)?.bytes_in)),
            bytes_out_rate: self.rate(|window| Some(window.topics.get(&id)?.bytes_out)),
        })
    }
}

/// The protocol has -1 for a time without samples.
pub(super) fn or_unknown(time_us: Option<u64>) -> i64 {
    time_us.and_then(|time_us| i64::try_from(time_us).ok()).unwrap_or(-1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::activity::window::Throughput;

    #[test]
    fn a_topic_that_is_newer_than_the_census_shows_its_traffic() {
        let mut window = Window::default();
        window.duration_ns = 1_000_000_000;
        window.topics.insert(Uuid::ZERO, Throughput { records_in: 7, ..Throughput::default() });
        let reports = CoreReports(vec![CoreReport { window: window.into(), ..CoreReport::default() }]);
        assert_eq!(reports.topic(Uuid::ZERO, "new").map(|it| it.records_in_rate), Some(7.0));
        assert_eq!(CoreReports(vec![CoreReport::default()]).topic(Uuid::ZERO, "elsewhere"), None);
    }
}

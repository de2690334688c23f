//! What one core did between two ticks, and the estimate of each partition's and client's part in its load.

use std::cmp::Reverse;
use std::collections::HashMap;

use foldhash::fast::FixedState;
use protocol::ids::Uuid;

use crate::connections::meter::{ClientCounts, ClientKey, CountsByClient};
use crate::metrics::latencies::Latencies;
use crate::metrics::recent::{ByPartition, PartitionCounts, Stages};
use crate::placement::PartitionId;

/// How many of a core's busiest partitions and clients are ranked.
pub(crate) const RANKED_MAX: usize = 1000;

// The weights by which a core's load is divided: rough costs in nanoseconds, of which only the ratios matter.
const REQUEST_COST: u64 = 8000;
const OPERATION_COST: u64 = 4000;
const RECORD_COST: u64 = 20;
const WRITTEN_BYTES_PER_NS: u64 = 1;
const SOCKET_BYTES_PER_NS: u64 = 2;
const READ_BYTES_PER_NS: u64 = 8;
/// Nothing is charged more than this multiple of its cost. A core that is busy with compaction would
/// otherwise blame the one client that sends it a heartbeat.
const COST_FACTOR_MAX: f64 = 100.0;

/// The traffic of producers and consumers. Replication is not included, so that it adds up over brokers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Throughput {
    pub(crate) records_in: u64,
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
}

/// One core's counts of about a second. It does not change once it is finished. Until a broker's first
/// window has ended, an empty one is reported, whose length and rates are 0.
#[derive(Debug, Default)]
pub(crate) struct Window {
    pub(crate) duration_ns: u64,
    pub(crate) busy_ns: u64,
    pub(crate) requests: u64,
    pub(crate) hops: u64,
    pub(crate) fsyncs: u64,
    pub(crate) stages: Stages,
    pub(crate) produce_latencies: Latencies,
    /// Writes are counted by the partition's core, and bytes out by the core of the consumer's connection.
    pub(crate) total: Throughput,
    pub(crate) topics: HashMap<Uuid, Throughput, FixedState>,
    /// The bytes out, by partition and by the core that owns it.
    pub(crate) consumed_bytes: ByPartition<u64>,
    pub(crate) consumed_bytes_by_core: Vec<u64>,
    pub(crate) partitions: ByPartition<PartitionCounts>,
    /// Partitions with their costs, and clients; busiest first.
    ranked_partitions: Vec<(u64, PartitionId)>,
    pub(crate) ranked_clients: Vec<(Option<ClientKey>, ClientCounts)>,
    total_cost: u64,
}

impl Window {
    pub(super) fn new(cores: usize, duration_ns: u64, busy_ns: u64) -> Self {
        Self { duration_ns, busy_ns, consumed_bytes_by_core: vec![0; cores], ..Self::default() }
    }

    pub(super) fn add_partition(&mut self, id: PartitionId, counts: PartitionCounts) {
        for sum in [&mut self.total, self.topics.entry(id.topic).or_default()] {
            sum.records_in += counts.produced_records;
            sum.bytes_in += counts.produced_bytes;
        }
        self.partitions.entry(id).or_default().add(counts);
    }

    pub(super) fn add_consumed(&mut self, id: PartitionId, owner: usize, bytes: u64) {
        self.total.bytes_out += bytes;
        self.topics.entry(id.topic).or_default().bytes_out += bytes;
        self.consumed_bytes_by_core[owner] += bytes;
    }

    pub(super) fn set_clients(&mut self, clients: CountsByClient) {
        self.requests = clients.values().map(|counts| counts.requests).sum();
        self.total_cost += clients.values().map(client_cost).sum::<u64>();
        self.ranked_clients = clients.into_iter().collect();
    }

    pub(super) fn finish(mut self, consumed_bytes: ByPartition<u64>) -> Self {
        self.ranked_partitions = self.partitions.iter().map(|(id, it)| (partition_cost(it), *id)).collect();
        self.total_cost += self.ranked_partitions.iter().map(|(cost, _)| cost).sum::<u64>();
        rank(&mut self.ranked_partitions, |(cost, _)| *cost);
        rank(&mut self.ranked_clients, |(_, counts)| client_cost(counts));
        Self { consumed_bytes, ..self }
    }

    /// Converts a count of this window to a rate per second.
    pub(crate) fn rate(&self, count: u64) -> f64 {
        count as f64 * 1e9 / self.duration_ns.max(1) as f64
    }

    pub(crate) fn load(&self) -> f64 {
        (self.rate(self.busy_ns) / 1e9).min(1.0)
    }

    pub(crate) fn busiest_partitions(&self) -> impl Iterator<Item = (PartitionId, f64)> {
        self.ranked_partitions.iter().map(|(cost, id)| (*id, self.load_of(*cost)))
    }

    pub(crate) fn partition_load(&self, counts: &PartitionCounts) -> f64 {
        self.load_of(partition_cost(counts))
    }

    pub(crate) fn client_load(&self, counts: &ClientCounts) -> f64 {
        self.load_of(client_cost(counts))
    }

    fn load_of(&self, cost: u64) -> f64 {
        let share = cost as f64 / self.total_cost.max(1) as f64;
        (self.load() * share).min(self.rate(cost) / 1e9 * COST_FACTOR_MAX)
    }
}

fn partition_cost(counts: &PartitionCounts) -> u64 {
    counts.operations * OPERATION_COST
        + counts.produced_records * RECORD_COST
        + counts.written_bytes / WRITTEN_BYTES_PER_NS
        + counts.read_bytes / READ_BYTES_PER_NS
}

fn client_cost(counts: &ClientCounts) -> u64 {
    counts.requests * REQUEST_COST + (counts.received_bytes + counts.sent_bytes) / SOCKET_BYTES_PER_NS
}

/// Keeps the [`RANKED_MAX`] entries with the highest costs, in descending order.
fn rank<T>(entries: &mut Vec<T>, cost: impl Fn(&T) -> u64) {
    if entries.len() > RANKED_MAX {
        entries.select_nth_unstable_by_key(RANKED_MAX, |entry| Reverse(cost(entry)));
        entries.truncate(RANKED_MAX);
        entries.shrink_to_fit();
    }
    entries.sort_unstable_by_key(|entry| Reverse(cost(entry)));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A core at half load with these operations on partitions 0, 1 and so on, and one client's requests.
    fn window(operations: impl IntoIterator<Item = u64>, requests: u64) -> Window {
        let mut window = Window::new(1, 2_000_000_000, 1_000_000_000);
        for (index, operations) in (0..).zip(operations) {
            let counts = PartitionCounts { operations, ..PartitionCounts::default() };
            window.add_partition(PartitionId { topic: Uuid::ZERO, index }, counts);
        }
        window.set_clients([(None, ClientCounts { requests, ..ClientCounts::default() })].into());
        window.finish(ByPartition::default())
    }

    #[test]
    fn the_load_is_divided_among_partitions_and_clients() {
        let window = window([10_000, 30_000], 20_000);
        let loads: Vec<_> = window.busiest_partitions().map(|(id, load)| (id.index, load)).collect();
        assert_eq!(loads, [(1, 0.1875), (0, 0.0625)]);
        assert_eq!(window.client_load(&window.ranked_clients[0].1), 0.25);
    }

    #[test]
    fn light_traffic_is_not_blamed_for_background_work() {
        let window = window([2], 0);
        assert_eq!(window.load(), 0.5);
        assert!(window.busiest_partitions().all(|(_, load)| load < 0.001));
    }

    #[test]
    fn only_the_busiest_partitions_are_ranked() {
        let window = window(1..=3000, 0);
        let ranked: Vec<_> = window.busiest_partitions().map(|(id, _)| id.index).collect();
        assert_eq!(ranked, (2000..3000).rev().collect::<Vec<_>>());
        assert_eq!(window.partitions.len(), 3000);
    }
}

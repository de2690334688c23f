//! What one update shows, combined from the brokers' responses. Rates are per second.

use std::collections::BTreeMap;

use client::admin::activity::placement_name;
use client::admin::core_events::RecordedEvent;
use client::admin::slow_requests::SlowRequests;
use client::omissions::{OmissionReason, Omissions};
use protocol::messages::DescribeActivityResponse;
use protocol::messages::describe_activity_response::{ClientActivity, CoreActivity, PartitionActivity};
use serde::Serialize;

use crate::group::lag_figures::LagFigures;
use crate::output::JSON_VERSION;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum View {
    /// Each core's load, and the partitions and clients that cause it
    Cores,
    /// Each topic's throughput and size
    Topics,
    /// Each consumer group's lag
    Groups,
    /// The slowest requests of the last ten minutes, and their causes
    Slow,
    /// Each core's longest stalls, pauses and writes of the last ten minutes
    Events,
}

#[derive(Serialize)]
pub(super) struct Snapshot {
    version: u32,
    #[serde(flatten)]
    pub(super) rows: Rows,
    pub(super) omissions: Omissions,
    /// The messages of `omissions`, except for missing commits, which are normal in a new group.
    pub(super) problems: Vec<String>,
}

#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum Rows {
    Cores { cores: Vec<CoreRow>, partitions: Vec<PartitionRow>, clients: Vec<ClientRow> },
    Topics { topics: Vec<TopicRow> },
    Groups { groups: Vec<GroupRow> },
    Slow(SlowRequests),
    Events { events: Vec<RecordedEvent> },
}

#[derive(Serialize)]
pub(super) struct CoreRow {
    pub(super) broker: i32,
    pub(super) core: i32,
    /// `None` if the core did not respond.
    pub(super) load: Option<f64>,
    pub(super) connections: i32,
    pub(super) request_rate: f64,
    pub(super) bytes_in_rate: f64,
    pub(super) bytes_out_rate: f64,
    pub(super) produce_p99_us: Option<i64>,
    pub(super) queue_us: Option<i64>,
    pub(super) hop_us: Option<i64>,
    pub(super) fsync_us: Option<i64>,
    pub(super) replication_us: Option<i64>,
}

#[derive(Serialize)]
pub(super) struct PartitionRow {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) broker: i32,
    pub(super) core: i32,
    pub(super) is_leader: bool,
    pub(super) placement: &'static str,
    pub(super) load: f64,
    pub(super) records_in_rate: f64,
    pub(super) bytes_in_rate: f64,
    pub(super) bytes_out_rate: f64,
}

#[derive(Serialize)]
pub(super) struct ClientRow {
    pub(super) client_id: String,
    pub(super) principal: String,
    pub(super) host: String,
    pub(super) broker: i32,
    pub(super) core: i32,
    pub(super) load: f64,
    pub(super) request_rate: f64,
    pub(super) bytes_in_rate: f64,
    pub(super) bytes_out_rate: f64,
}

#[derive(Default, Serialize)]
pub(super) struct TopicRow {
    pub(super) name: String,
    /// The size of all replicas.
    pub(super) size_bytes: i64,
    pub(super) records_in_rate: f64,
    pub(super) bytes_in_rate: f64,
    pub(super) bytes_out_rate: f64,
}

#[derive(Serialize)]
pub(super) struct GroupRow {
    pub(super) name: String,
    pub(super) state: String,
    pub(super) members: Option<usize>,
    pub(super) topics: Vec<String>,
    #[serde(flatten)]
    pub(super) lag: LagFigures,
}

impl Snapshot {
    pub(super) fn new(rows: Rows, omissions: Omissions) -> Self {
        let problems = omissions.iter().filter(|it| it.reason != OmissionReason::NoCommit);
        let problems = problems.map(|it| it.message.clone()).collect();
        Self { version: JSON_VERSION, rows, omissions, problems }
    }
}

impl Rows {
    /// Lists the cores in order, and the partitions and clients with the busiest first.
    pub(super) fn of_cores(brokers: Vec<DescribeActivityResponse>) -> Self {
        let (mut cores, mut partitions, mut clients) = (Vec::new(), Vec::new(), Vec::new());
        for broker in brokers {
            let id = broker.node_id;
            cores.extend(broker.cores.iter().map(|it| CoreRow::new(id, it)));
            partitions.extend(broker.partitions.into_iter().map(|it| PartitionRow::new(id, it)));
            clients.extend(broker.clients.into_iter().map(|it| ClientRow::new(id, it)));
        }
        partitions.sort_by(|a, b| b.load.total_cmp(&a.load));
        clients.sort_by(|a, b| b.load.total_cmp(&a.load));
        Self::Cores { cores, partitions, clients }
    }

    /// Sums each topic over the brokers. Those with the most traffic come first, then by name.
    pub(super) fn of_topics(brokers: Vec<DescribeActivityResponse>) -> Self {
        let mut by_name: BTreeMap<String, TopicRow> = BTreeMap::new();
        for topic in brokers.into_iter().flat_map(|broker| broker.topics) {
            let sum = by_name.entry(topic.name).or_default();
            sum.size_bytes += topic.size_bytes;
            sum.records_in_rate += topic.records_in_rate;
            sum.bytes_in_rate += topic.bytes_in_rate;
            sum.bytes_out_rate += topic.bytes_out_rate;
        }
        let mut topics: Vec<_> = by_name.into_iter().map(|(name, sum)| TopicRow { name, ..sum }).collect();
        let traffic = |topic: &TopicRow| topic.bytes_in_rate + topic.bytes_out_rate;
        topics.sort_by(|a, b| traffic(b).total_cmp(&traffic(a)));
        Self::Topics { topics }
    }
}

impl CoreRow {
    fn new(broker: i32, core: &CoreActivity) -> Self {
        let measured = |time_us: i64| (time_us >= 0).then_some(time_us);
        Self {
            broker,
            core: core.core,
            load: core.is_responsive.then_some(core.load),
            connections: core.connections,
            request_rate: core.request_rate,
            bytes_in_rate: core.bytes_in_rate,
            bytes_out_rate: core.bytes_out_rate,
            produce_p99_us: measured(core.produce_p99_us),
            queue_us: measured(core.queue_us),
            hop_us: measured(core.hop_us),
            fsync_us: measured(core.fsync_us),
            replication_us: measured(core.replication_us),
        }
    }
}

impl PartitionRow {
    fn new(broker: i32, partition: PartitionActivity) -> Self {
        Self {
            topic: partition.topic,
            partition: partition.partition,
            broker,
            core: partition.core,
            is_leader: partition.is_leader,
            placement: placement_name(partition.placement),
            load: partition.load,
            records_in_rate: partition.records_in_rate,
            bytes_in_rate: partition.bytes_in_rate,
            bytes_out_rate: partition.bytes_out_rate,
        }
    }
}

impl ClientRow {
    fn new(broker: i32, client: ClientActivity) -> Self {
        Self {
            client_id: client.client_id,
            principal: client.principal,
            host: client.host,
            broker,
            core: client.core,
            load: client.load,
            request_rate: client.request_rate,
            bytes_in_rate: client.bytes_in_rate,
            bytes_out_rate: client.bytes_out_rate,
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::describe_activity_response::TopicActivity;

    use super::*;

    #[test]
    fn topics_are_summed_over_brokers_and_ordered_by_traffic() {
        let topic = |name: &str, size_bytes, bytes_in_rate| TopicActivity {
            name: name.to_owned(),
            size_bytes,
            bytes_in_rate,
            ..TopicActivity::default()
        };
        let broker = |topics| DescribeActivityResponse { topics, ..DescribeActivityResponse::default() };
        let first = broker(vec![topic("idle", 1, 0.0), topic("one", 10, 5.0), topic("two", 100, 3.0)]);
        let second = broker(vec![topic("two", 200, 4.0), topic("empty", 0, 0.0)]);
        let Rows::Topics { topics } = Rows::of_topics(vec![first, second]) else { unreachable!() };
        let rows: Vec<_> =
            topics.iter().map(|it| (it.name.as_str(), it.size_bytes, it.bytes_in_rate)).collect();
        assert_eq!(rows, [("two", 300, 7.0), ("one", 10, 5.0), ("empty", 0, 0.0), ("idle", 1, 0.0)]);
    }
}

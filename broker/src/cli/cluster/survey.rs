//! What brokers, controllers and partitions say of themselves, at one moment.

use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;
use protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;

use crate::cli::client::cluster::{Node, Place};
use crate::cli::client::reassignments::Reassignment;
use crate::cli::client::{Client, ClientError, Partition};

pub(super) struct Survey {
    pub(super) cluster_id: String,
    /// By id.
    pub(super) brokers: Vec<Broker>,
    pub(super) partitions: BTreeMap<Place, Partition>,
    pub(super) reassignments: BTreeMap<Place, Reassignment>,
    /// Bytes that are written in a second; empty unless that was measured.
    pub(super) traffic: BTreeMap<Place, u64>,
}

pub(super) struct Broker {
    pub(super) node: Node,
    /// Bytes of each partition that lies there.
    pub(super) held: BTreeMap<Place, u64>,
    /// In all of its directories; none if the broker does not say.
    pub(super) free_bytes: Option<u64>,
    /// Why it, or some of its directories, cannot be used.
    pub(super) trouble: Option<String>,
}

impl Survey {
    /// With what is under way.
    pub(super) fn take_whole(client: &mut Client) -> Result<Self, ClientError> {
        let reassignments = client.retry(Client::reassignments)?;
        Self::take(client, reassignments)
    }

    /// What is under way is told by the controllers, and comes from whoever knows whether they can be asked.
    pub(super) fn take(
        client: &mut Client,
        reassignments: BTreeMap<Place, Reassignment>,
    ) -> Result<Self, ClientError> {
        let (cluster_id, nodes) = client.retry(Client::nodes)?;
        let mut partitions = BTreeMap::new();
        for topic in client.retry(Client::topics)? {
            let name = topic.name;
            partitions.extend(topic.partitions.into_iter().map(|it| ((name.clone(), it.index), it)));
        }
        let brokers = nodes.into_iter().map(|node| Broker::ask(client, node)).collect();
        Ok(Self { cluster_id, brokers, partitions, reassignments, traffic: BTreeMap::new() })
    }

    pub(super) fn broker(&self, id: i32) -> Option<&Broker> {
        self.brokers.iter().find(|broker| broker.node.id == id)
    }

    pub(super) fn traffic_of(&self, place: &Place) -> u64 {
        self.traffic.get(place).copied().unwrap_or(0)
    }

    /// Of one replica: the leader's, or the largest if that does not say.
    pub(super) fn bytes(&self, place: &Place) -> u64 {
        let leader = self.partitions.get(place).and_then(|partition| partition.leader);
        let led = leader.and_then(|leader| self.broker(leader)?.held.get(place));
        let largest = || self.brokers.iter().filter_map(|broker| broker.held.get(place)).max();
        led.or_else(largest).copied().unwrap_or(0)
    }
}

impl Broker {
    /// One that does not answer is shown as such, and does not keep the others from being shown.
    fn ask(client: &mut Client, node: Node) -> Self {
        let mut broker = Self { node, held: BTreeMap::new(), free_bytes: None, trouble: None };
        if broker.node.is_fenced {
            return broker;
        }
        match client.log_dirs_of(broker.node.id, None) {
            Ok(dirs) => dirs.into_iter().for_each(|dir| broker.add(dir)),
            Err(error) => broker.trouble = Some(error.to_string()),
        }
        broker
    }

    fn add(&mut self, dir: DescribeLogDirsResult) {
        if dir.error_code != 0 {
            self.trouble = Some(format!("{}: {}", dir.log_dir, ErrorCode(dir.error_code).name()));
            return;
        }
        if let Ok(free) = u64::try_from(dir.usable_bytes) {
            *self.free_bytes.get_or_insert(0) += free;
        }
        for topic in dir.topics {
            for it in topic.partitions.iter().filter(|it| !it.is_future_key) {
                let bytes = it.partition_size.try_into().unwrap_or(0);
                self.held.insert((topic.name.clone(), it.partition_index), bytes);
            }
        }
    }
}

//! Looks up the end offsets of the partitions that groups consume, to compute consumer lag. Unknown offsets
//! are omitted.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use reactor::host;

use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

use crate::broker_connections::Lane;
use crate::coordinator::Coordinators;
use crate::promise::spawn_task;
use reactor::timeout::with_deadline;

/// Topic, partition and high watermark.
pub(crate) type EndOffset = (Box<str>, i32, i64);

/// How long a metrics scrape waits for other brokers.
const TIMEOUT: Duration = Duration::from_secs(2);
const LATEST: i64 = -1;
const CONSUMER_REPLICA_ID: i32 = -1;

impl Coordinators {
    /// Returns the end offsets of those partitions that this core owns and has an in-sync replica of.
    pub(crate) fn local_end_offsets(&self, partitions: &[(Box<str>, i32)]) -> Vec<EndOffset> {
        let end = |(topic, index): &(Box<str>, i32)| {
            let id = self
                .context
                .partition_id(topic, *index)
                .ok()
                .filter(|id| self.context.owner(*id) == self.context.core)?;
            let partition = self.partitions.get(id).ok()?;
            let is_in_sync = || {
                self.context
                    .partition_state(id)
                    .is_some_and(|it| it.isr.contains(&self.context.config.node_id))
            };
            let is_current = partition.check_leader().is_ok() || (partition.has_caught_up() && is_in_sync());
            Some((topic.clone(), *index, partition.known_end_offset().filter(|_| is_current)?))
        };
        partitions.iter().filter_map(end).collect()
    }

    /// Returns the end offsets of those partitions that other brokers lead. All leaders are queried
    /// concurrently.
    pub(crate) async fn remote_end_offsets(
        self: Rc<Self>,
        partitions: Vec<(Box<str>, i32)>,
    ) -> Vec<EndOffset> {
        let mut by_leader: BTreeMap<i32, BTreeMap<Box<str>, Vec<ListOffsetsPartition>>> = BTreeMap::new();
        for (topic, partition_index) in partitions {
            let id = self.context.partition_id(&topic, partition_index).ok();
            if let Some(leader) = id.and_then(|id| self.context.remote_leader(id)) {
                let requests =
                    ListOffsetsPartition { partition_index, current_leader_epoch: -1, timestamp: LATEST };
                by_leader.entry(leader).or_default().entry(topic).or_default().push(requests);
            }
        }
        let deadline_ns = host().now_ns() + TIMEOUT.as_nanos() as u64;
        let mut requests = Vec::new();
        for (leader, topics) in by_leader {
            let topic =
                |(name, partitions): (Box<str>, _)| ListOffsetsTopic { name: name.into(), partitions };
            let topics = topics.into_iter().map(topic).collect();
            let request =
                ListOffsetsRequest { replica_id: CONSUMER_REPLICA_ID, topics, ..Default::default() };
            let coordinators = self.clone();
            requests.push(spawn_task(async move {
                coordinators
                    .brokers
                    .send_to_broker::<_, ListOffsetsResponse>(leader, Lane::EndOffsets, &request)
                    .await
            }));
        }
        let mut ends = Vec::new();
        for response in requests {
            let Some(Ok(response)) = with_deadline(deadline_ns, response).await else { continue };
            for topic in response.topics {
                let known = topic.partitions.iter().filter(|it| it.error_code == 0 && it.offset >= 0);
                ends.extend(known.map(|it| (topic.name.as_str().into(), it.partition_index, it.offset)));
            }
        }
        ends
    }
}

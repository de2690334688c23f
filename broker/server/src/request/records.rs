//! What the responses that carry records have in common: those of Fetch and ShareFetch.

use std::rc::Rc;

use cluster::metadata::Image;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::leader_hint::NodeEndpoint;

use crate::connections::Caller;
use crate::context::CoreContext;
use crate::metrics::topics::TopicCounters;
use crate::placement::PartitionId;

/// Counts the bytes and records of a consumer's response by topic and partition. The owning cores cannot,
/// because not all that they read is sent.
#[inline]
pub(crate) fn count_traffic(context: &CoreContext, sent: impl Iterator<Item = (PartitionId, usize, u64)>) {
    let topics = &context.metrics.topics;
    let mut consumed_bytes = context.metrics.recent.consumed_bytes.borrow_mut();
    let mut current: Option<(Uuid, Option<Rc<TopicCounters>>)> = None;
    for (id, bytes, records) in sent {
        match consumed_bytes.get_mut(&id) {
            Some(sum) => *sum += bytes as u64,
            None => _ = consumed_bytes.insert(id, bytes as u64),
        }
        // A topic's partitions are adjacent, so each topic is looked up once.
        current.take_if(|(topic, _)| *topic != id.topic);
        let (_, counters) = current.get_or_insert_with(|| {
            let add = || context.topic_name(id.topic).map(|_| topics.find_or_add(id.topic));
            (id.topic, topics.find(id.topic).or_else(add))
        });
        if let Some(counters) = counters {
            counters.fetched_bytes.add(bytes as u64);
            counters.fetched_records.add(records);
        }
    }
}

pub(crate) fn is_leadership_error(error: ErrorCode) -> bool {
    matches!(error, ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::FENCED_LEADER_EPOCH)
}

pub(crate) fn endpoint<'a>(image: &'a Image, caller: &Caller, id: i32) -> Option<NodeEndpoint<'a>> {
    let broker = image.brokers.get(&id).filter(|broker| !broker.is_fenced)?;
    let endpoint = broker.endpoint(&caller.listener)?;
    Some(NodeEndpoint {
        node_id: id,
        host: &endpoint.host,
        port: endpoint.port.into(),
        rack: broker.rack.as_deref(),
    })
}

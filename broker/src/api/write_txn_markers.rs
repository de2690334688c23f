//! WriteTxnMarkers (27), versions 1-2.
//!
//! The end of a transaction is written into partitions: what a coordinator tells other brokers, and whoever aborts a transaction that
//! hangs. 2: whether each transaction has an epoch of its own.

use std::collections::BTreeMap;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::machine::ProducerEpoch;
use protocol::error_code::ErrorCode;
use protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

use super::{Caller, Reply, Request};
use crate::partition::transactions::Marker;
use crate::shard::Shard;
use crate::shard::transactions::end_transaction;

/// transaction.version from which each transaction has an epoch of its own.
const RAISES_EPOCH: i8 = 2;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<WriteTxnMarkersRequest>) -> Reply {
    let (header, asked) = (request.header, request.body);
    let topics = asked.markers.iter().flat_map(|marker| &marker.topics);
    if let Some(refused) = super::too_many(topics.map(|topic| topic.partition_indexes.len())) {
        return refused;
    }
    let rights = shard.rights(caller, header.key);
    // Who aborts a transaction that hangs, or a coordinator.
    let may_write = rights.show(Operation::Alter, Resource::CLUSTER)
        || rights.allow(Operation::ClusterAction, Resource::CLUSTER);
    let (mut works, mut places) = (Vec::new(), Vec::new());
    // By marker, then topic and partition: what is named twice is answered once.
    let mut errors: Vec<BTreeMap<String, BTreeMap<i32, ErrorCode>>> = Vec::new();
    for (at, asked) in asked.markers.iter().enumerate() {
        let marker = Marker {
            producer: ProducerEpoch { producer_id: asked.producer_id, epoch: asked.producer_epoch },
            is_commit: asked.transaction_result,
            coordinator_epoch: asked.coordinator_epoch,
            raises_epoch: asked.transaction_version >= RAISES_EPOCH,
        };
        let mut of_marker = BTreeMap::new();
        for topic in &asked.topics {
            let of_topic: &mut BTreeMap<_, _> = of_marker.entry(topic.name.clone()).or_default();
            for &index in &topic.partition_indexes {
                let found = match may_write {
                    true => shard.partition_id(&topic.name, index),
                    false => Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED),
                };
                let is_new = of_topic.insert(index, found.err().unwrap_or(ErrorCode::NONE)).is_none();
                if let (Ok(id), true) = (found, is_new) {
                    works.push((id, marker));
                    places.push((at, topic.name.clone(), index));
                }
            }
        }
        errors.push(of_marker);
    }
    let writing = shard.scatter(works, end_transaction);
    Reply::Later(Box::pin(async move {
        for ((at, topic, index), written) in places.into_iter().zip(writing.await) {
            if let Err(error) = written {
                errors[at].entry(topic).or_default().insert(index, error);
            }
        }
        let markers = asked.markers.iter().zip(errors).map(|(marker, topics)| WritableTxnMarkerResult {
            producer_id: marker.producer_id,
            topics: topics.into_iter().map(result).collect(),
        });
        header.reply(&WriteTxnMarkersResponse { markers: markers.collect() })
    }))
}

fn result((name, partitions): (String, BTreeMap<i32, ErrorCode>)) -> WritableTxnMarkerTopicResult {
    let partition = |(partition_index, error): (i32, ErrorCode)| WritableTxnMarkerPartitionResult {
        partition_index,
        error_code: error.0,
    };
    WritableTxnMarkerTopicResult { name, partitions: partitions.into_iter().map(partition).collect() }
}

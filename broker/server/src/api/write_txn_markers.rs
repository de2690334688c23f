//! WriteTxnMarkers (27), versions 1-2.
//!
//! Writes commit or abort markers to partitions. Sent by transaction coordinators, and by administrators to
//! abort a hanging transaction. v2: the transaction version.

use std::collections::BTreeMap;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::machine::ProducerEpoch;
use protocol::error_code::ErrorCode;
use protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

use crate::connections::Caller;
use crate::coordinator::transactions::write_marker;
use crate::partition::transactions::Marker;
use crate::request::{Reply, Request, check_partition_count};
use crate::shard::Shard;

/// The `transaction.version` from which the producer epoch is bumped with each transaction.
const RAISES_EPOCH: i8 = 2;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<WriteTxnMarkersRequest>) -> Reply {
    let (header, body) = (request.header, request.body);
    let topics = body.markers.iter().flat_map(|marker| &marker.topics);
    if let Some(rejection) = check_partition_count(topics.map(|topic| topic.partition_indexes.len())) {
        return rejection;
    }
    let permissions = shard.auth.permissions(caller, header.key);
    // An administrator needs Alter, a coordinator ClusterAction.
    let may_write = permissions.is_visible(Operation::Alter, Resource::CLUSTER)
        || permissions.allow(Operation::ClusterAction, Resource::CLUSTER);
    let (mut work_items, mut positions) = (Vec::new(), Vec::new());
    // Errors by marker, topic and partition. A partition listed twice appears once in the response.
    let mut errors: Vec<BTreeMap<String, BTreeMap<i32, ErrorCode>>> = Vec::new();
    for (at, body) in body.markers.iter().enumerate() {
        let marker = Marker {
            producer: ProducerEpoch { producer_id: body.producer_id, epoch: body.producer_epoch },
            is_commit: body.transaction_result,
            coordinator_epoch: body.coordinator_epoch,
            raises_epoch: body.transaction_version >= RAISES_EPOCH,
        };
        let mut marker_errors = BTreeMap::new();
        for topic in &body.topics {
            let topic_errors: &mut BTreeMap<_, _> = marker_errors.entry(topic.name.clone()).or_default();
            for &index in &topic.partition_indexes {
                let found = match may_write {
                    true => shard.context.partition_id(&topic.name, index),
                    false => Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED),
                };
                let is_new = topic_errors.insert(index, found.err().unwrap_or(ErrorCode::NONE)).is_none();
                if let (Ok(id), true) = (found, is_new) {
                    work_items.push((id, marker));
                    positions.push((at, topic.name.clone(), index));
                }
            }
        }
        errors.push(marker_errors);
    }
    let writing = shard.context.mailbox.scatter(work_items, write_marker);
    Reply::Later(Box::pin(async move {
        for ((at, topic, index), written) in positions.into_iter().zip(writing.await) {
            if let Err(error) = written {
                errors[at].entry(topic).or_default().insert(index, error);
            }
        }
        let markers = body.markers.iter().zip(errors).map(|(marker, topics)| WritableTxnMarkerResult {
            producer_id: marker.producer_id,
            topics: topics.into_iter().map(topic_result).collect(),
        });
        header.reply(&WriteTxnMarkersResponse { markers: markers.collect() })
    }))
}

fn topic_result((name, partitions): (String, BTreeMap<i32, ErrorCode>)) -> WritableTxnMarkerTopicResult {
    let partition = |(partition_index, error): (i32, ErrorCode)| WritableTxnMarkerPartitionResult {
        partition_index,
        error_code: error.0,
    };
    WritableTxnMarkerTopicResult { name, partitions: partitions.into_iter().map(partition).collect() }
}

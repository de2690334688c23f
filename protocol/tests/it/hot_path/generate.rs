//! Random Produce and Fetch messages of any version.

use protocol::ids::Uuid;
use protocol::messages::{
    FetchRequest, FetchResponse, ProduceRequest, ProduceResponse, fetch_request, fetch_response,
    produce_request, produce_response,
};
use test_vectors::mutations::Rng;

pub(crate) fn produce_request(rng: &mut Rng, version: i16) -> ProduceRequest {
    ProduceRequest {
        transactional_id: rng.maybe(Rng::text),
        acks: rng.below(3) as i16 - 1,
        timeout_ms: rng.i32(),
        topic_data: rng.many(4, |rng| produce_request::TopicProduceData {
            name: if version < 13 { rng.text() } else { String::new() },
            topic_id: if version < 13 { Uuid::ZERO } else { rng.uuid() },
            partition_data: rng.many(4, |rng| produce_request::PartitionProduceData {
                index: rng.i32(),
                records: rng.maybe(Rng::records),
            }),
        }),
    }
}

pub(crate) fn produce_response(rng: &mut Rng, version: i16) -> ProduceResponse {
    let partition = |rng: &mut Rng| produce_response::PartitionProduceResponse {
        index: rng.i32(),
        error_code: rng.i32() as i16,
        base_offset: rng.i64(),
        log_append_time_ms: rng.i64(),
        log_start_offset: rng.i64(),
        record_errors: rng.many(3, |rng| produce_response::BatchIndexAndErrorMessage {
            batch_index: rng.i32(),
            batch_index_error_message: rng.maybe(Rng::text),
        }),
        error_message: rng.maybe(Rng::text),
        current_leader: match version {
            10.. if rng.one_in(2) => {
                produce_response::LeaderIdAndEpoch { leader_id: rng.i32(), leader_epoch: rng.i32() }
            }
            _ => Default::default(),
        },
    };
    ProduceResponse {
        responses: rng.many(4, |rng| produce_response::TopicProduceResponse {
            name: if version < 13 { rng.text() } else { String::new() },
            topic_id: if version < 13 { Uuid::ZERO } else { rng.uuid() },
            partition_responses: rng.many(4, partition),
        }),
        throttle_time_ms: rng.i32(),
        node_endpoints: if version < 10 {
            Vec::new()
        } else {
            rng.many(2, |rng| produce_response::NodeEndpoint {
                node_id: rng.i32(),
                host: rng.text(),
                port: rng.i32(),
                rack: rng.maybe(Rng::text),
            })
        },
    }
}

pub(crate) fn fetch_request(rng: &mut Rng, version: i16) -> FetchRequest {
    let partition = |rng: &mut Rng| fetch_request::FetchPartition {
        partition: rng.i32(),
        current_leader_epoch: rng.i32(),
        fetch_offset: rng.i64(),
        last_fetched_epoch: if version < 12 { -1 } else { rng.i32() },
        log_start_offset: rng.i64(),
        partition_max_bytes: rng.i32(),
        replica_directory_id: if rng.one_in(2) { Uuid::ZERO } else { rng.uuid() },
        high_watermark: if rng.one_in(2) { i64::MAX } else { rng.i64() },
    };
    let defaults = FetchRequest::default();
    FetchRequest {
        pacing: None,
        cluster_id: rng.maybe(Rng::text),
        replica_id: if version < 15 { rng.i32() } else { -1 },
        replica_state: match version {
            15.. if rng.one_in(2) => {
                fetch_request::ReplicaState { replica_id: rng.i32(), replica_epoch: rng.i64() }
            }
            _ => defaults.replica_state,
        },
        max_wait_ms: rng.i32(),
        min_bytes: rng.i32(),
        max_bytes: rng.i32(),
        isolation_level: rng.below(3) as i8,
        session_id: rng.i32(),
        session_epoch: rng.i32(),
        topics: rng.many(4, |rng| fetch_request::FetchTopic {
            topic: if version < 13 { rng.text() } else { String::new() },
            topic_id: if version < 13 { Uuid::ZERO } else { rng.uuid() },
            partitions: rng.many(4, partition),
        }),
        forgotten_topics_data: if version < 7 {
            Vec::new()
        } else {
            rng.many(3, |rng| fetch_request::ForgottenTopic {
                topic: if version < 13 { rng.text() } else { String::new() },
                topic_id: if version < 13 { Uuid::ZERO } else { rng.uuid() },
                partitions: rng.many(4, Rng::i32),
            })
        },
        rack_id: rng.text(),
    }
}

pub(crate) fn fetch_response(rng: &mut Rng, version: i16) -> FetchResponse {
    FetchResponse {
        throttle_time_ms: rng.i32(),
        error_code: rng.i32() as i16,
        session_id: if version < 7 { 0 } else { rng.i32() },
        responses: rng.many(4, |rng| fetch_response::FetchableTopicResponse {
            topic: if version < 13 { rng.text() } else { String::new() },
            topic_id: if version < 13 { Uuid::ZERO } else { rng.uuid() },
            partitions: rng.many(4, |rng| fetched(rng, version)),
        }),
        node_endpoints: if version < 16 {
            Vec::new()
        } else {
            rng.many(2, |rng| fetch_response::NodeEndpoint {
                node_id: rng.i32(),
                host: rng.text(),
                port: rng.i32(),
                rack: rng.maybe(Rng::text),
            })
        },
    }
}

fn fetched(rng: &mut Rng, version: i16) -> fetch_response::PartitionData {
    let mut partition = fetch_response::PartitionData {
        partition_index: rng.i32(),
        error_code: rng.i32() as i16,
        high_watermark: rng.i64(),
        last_stable_offset: rng.i64(),
        log_start_offset: rng.i64(),
        aborted_transactions: rng.maybe(|rng| {
            rng.many(3, |rng| fetch_response::AbortedTransaction {
                producer_id: rng.i64(),
                first_offset: rng.i64(),
            })
        }),
        preferred_read_replica: if version < 11 { -1 } else { rng.i32() },
        records: Some(rng.records()),
        ..Default::default()
    };
    if version >= 12 && rng.one_in(2) {
        partition.diverging_epoch =
            fetch_response::EpochEndOffset { epoch: rng.i32(), end_offset: rng.i64() };
    }
    if version >= 12 && rng.one_in(2) {
        partition.current_leader =
            fetch_response::LeaderIdAndEpoch { leader_id: rng.i32(), leader_epoch: rng.i32() };
    }
    if version >= 12 && rng.one_in(2) {
        partition.snapshot_id = fetch_response::SnapshotId { end_offset: rng.i64(), epoch: rng.i32() };
    }
    partition
}

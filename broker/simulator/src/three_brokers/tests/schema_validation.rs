//! Schema validation on a broker that has no replica of `_schemas`.

use protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};

use super::*;
use crate::clients::{create_topic, topic};

const SCHEMAS: &str = "_schemas";
/// The index of the broker that has the only replica of `_schemas`.
const REGISTRY: usize = 2;

fn cluster(seed: u64) -> Run {
    let run = Run::healthy(seed, &[("millstream.value.payload.validation", "true")]);
    let assignments = vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![3] }];
    let schemas = CreatableTopic { assignments, ..topic(SCHEMAS, -1, -1, &[("cleanup.policy", "compact")]) };
    run.clients.wait_for(SCHEMAS, create_topic(CONTROLLER, schemas));
    run.world.run_for(Duration::from_secs(5));
    run
}

fn send(run: &Run, at: usize, topic: &str, batch: BatchBuilder) -> ErrorCode {
    let request = produce_request((topic, 0), batch.build().unwrap().into());
    let response: ProduceResponse =
        run.call(at, 9, ProduceRequest { acks: -1, timeout_ms: 30_000, ..request });
    ErrorCode(response.responses[0].partition_responses[0].error_code)
}

/// Registers a schema or hard-deletes it, as an external registry does.
fn set_registered(run: &Run, id: u8, is_registered: bool) {
    let version = format!(r#""subject":"{TOPIC}-value","version":{id}"#);
    let key = format!(r#"{{"keytype":"SCHEMA",{version},"magic":1}}"#);
    let value =
        format!(r#"{{{version},"id":{id},"schema":"{{\"type\":\"int\",\"n\":{id}}}","deleted":false}}"#);
    let mut batch = BatchBuilder::new(BatchHeader::default());
    batch.append(-1, Some(key.as_bytes()), is_registered.then_some(value.as_bytes()), &[]).unwrap();
    assert_eq!(send(run, REGISTRY, SCHEMAS, batch), ErrorCode::NONE);
}

fn produce(run: &Run, producer_id: i64, base_sequence: i32, id: u8) -> ErrorCode {
    let header = BatchHeader { producer_id, producer_epoch: 0, base_sequence, ..BatchHeader::default() };
    let mut batch = BatchBuilder::new(header);
    batch.append(-1, None, Some(&[0, 0, 0, 0, id, 2]), &[]).unwrap();
    send(run, 0, TOPIC, batch)
}

#[test]
fn a_new_id_is_accepted_at_once_and_a_deleted_one_is_soon_rejected() {
    let run = cluster(1);
    for (sequence, id) in (0..).zip(1..=5) {
        assert_eq!(produce(&run, 7, sequence, id), ErrorCode::INVALID_RECORD);
        set_registered(&run, id, true);
        assert_eq!(produce(&run, 7, sequence, id), ErrorCode::NONE);
    }
    set_registered(&run, 5, false);
    run.world.run_for(Duration::from_secs(2));
    assert_eq!(produce(&run, 7, 5, 5), ErrorCode::INVALID_RECORD);
}

#[test]
#[ignore = "slow"]
fn without_the_registry_an_unknown_id_is_retriable_and_is_not_overtaken() {
    let mut run = cluster(2);
    set_registered(&run, 1, true);
    assert_eq!(produce(&run, 7, 0, 1), ErrorCode::NONE);
    run.nodes[REGISTRY].crash(Crash::Killed);
    assert_eq!(produce(&run, 8, 0, 2), ErrorCode::NOT_ENOUGH_REPLICAS);
    assert_eq!(produce(&run, 8, 1, 1), ErrorCode::NOT_ENOUGH_REPLICAS);
    assert_eq!(produce(&run, 7, 1, 1), ErrorCode::NONE);
    run.wait_for_all();
    run.world.run_for(Duration::from_secs(10));
    set_registered(&run, 2, true);
    assert_eq!([produce(&run, 8, 0, 2), produce(&run, 8, 1, 1)], [ErrorCode::NONE; 2]);
}

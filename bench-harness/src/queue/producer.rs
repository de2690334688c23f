//! Fills one partition. Nobody else writes to it, so a record's sequence number is its offset.

use bytes::Bytes;
use protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::messages::{ProduceRequest, ProduceResponse};
use protocol::records::compression::Codec;

use super::load::{BATCH_BYTES_MAX, Load, TIMEOUT};
use crate::client::batch::{BatchPool, ProducerIdentity};
use crate::client::connection::Connection;
use crate::client::error::ClientError;
use crate::client::security::Security;
use crate::clock;
use crate::payload::{Bodies, Stamp};
use crate::random::Random;
use crate::stop::Stop;

/// The newest version that identifies topics by name.
const PRODUCE_MAX: i16 = 12;

pub(super) fn fill(
    leader: &str,
    security: &Security,
    topic: &str,
    slot: u32,
    load: &Load,
    stop: &Stop,
) -> Result<(), ClientError> {
    let mut connection = Connection::open(leader, security, TIMEOUT)?;
    let mut bodies = Bodies::new(load.size, 1.0, false, Random::new(slot.into()));
    let (mut pool, mut sequence) = (BatchPool::default(), 0);
    while sequence < load.records_per_partition() && !stop.is_set() {
        let (intended_ns, now_ms) = (clock::now_ns(), clock::wall_ms());
        let end = load.records_per_partition().min(sequence + u64::from(load.batch));
        let mut batch = pool.open(sequence, intended_ns, now_ms);
        while sequence < end && batch.has_capacity(load.size, BATCH_BYTES_MAX) {
            batch.push(
                &Stamp { run: 0, producer: 0, slot, sequence, intended_ns },
                None,
                bodies.next(),
                now_ms,
            );
            sequence += 1;
        }
        batch.seal(Codec::None, ProducerIdentity::NONE);
        produce(&mut connection, topic, slot as i32, batch.encoded())?;
        pool.recycle(batch);
    }
    Ok(())
}

fn produce(connection: &mut Connection, topic: &str, index: i32, batch: &[u8]) -> Result<(), ClientError> {
    let partition_data = vec![PartitionProduceData { index, records: Some(Bytes::copy_from_slice(batch)) }];
    let request = ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: TIMEOUT.as_millis() as i32,
        topic_data: vec![TopicProduceData { name: topic.to_owned(), partition_data, ..Default::default() }],
    };
    let response: ProduceResponse = connection.call(&request, PRODUCE_MAX)?;
    response.responses.into_iter().flat_map(|it| it.partition_responses).try_for_each(|it| {
        ClientError::check(it.error_code, it.error_message, || format!("cannot write to {topic} [{index}]"))
    })
}

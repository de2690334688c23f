//! Creates, fills and reads topics.

use client::Client;
use client::admin::{IfMissing, Target};
use client::error::ClientError;
use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use protocol::messages::{ProduceRequest, ProduceResponse};
use protocol::records::batch::{BatchHeader, batches};
use protocol::records::builder::BatchBuilder;
use protocol::records::compression::{Codec, Decompressor};
use protocol::records::record::Header;
use test_support::wire::{Wire, produce_request};

use crate::server::Server;
use crate::test_records::{ByPartition, TestRecord};

/// A batch is sent once it has this size.
const BATCH_BYTES: usize = 256 << 10;

pub fn create(broker: &Server, topic: &str, partitions: i32, settings: &[(&str, &str)]) {
    let config =
        |&(name, value): &(&str, &str)| CreatableTopicConfig { name: name.into(), value: Some(value.into()) };
    let topic = CreatableTopic {
        name: topic.to_owned(),
        num_partitions: partitions,
        replication_factor: 1,
        configs: settings.iter().map(config).collect(),
        ..Default::default()
    };
    broker.client().create_topic(topic, false).unwrap();
}

/// Produces to the leader of each partition, with acks=all.
pub fn produce(broker: &Server, topic: &str, codec: &str, all: &ByPartition) {
    let (mut client, codec) = (broker.client(), Codec::from_name(codec).unwrap());
    for (index, records) in (0..).zip(all) {
        let mut records = records.iter().peekable();
        while records.peek().is_some() {
            let mut batch = BatchBuilder::new(BatchHeader { codec, ..Default::default() });
            while let Some(record) = records.next_if(|_| batch.uncompressed_bytes() < BATCH_BYTES) {
                let headers = record
                    .headers
                    .iter()
                    .map(|(key, value)| Header { key: key.as_bytes(), value: Some(value) });
                let (key, value) = (record.key.as_deref(), record.value.as_deref());
                batch.append(record.timestamp_ms, key, value, &Vec::from_iter(headers)).unwrap();
            }
            send(&mut client, &produce_request(topic, index, Some(&batch.build().unwrap()), -1));
        }
    }
}

/// Reads the first `partitions` partitions from offset 0 to their ends. The broker must lead them.
pub fn consume(broker: &Server, topic: &str, partitions: usize) -> ByPartition {
    let mut wire = Wire::connect(broker.address());
    (0..partitions as i32).map(|index| read_partition(&mut wire, topic, index)).collect()
}

/// Sends a request for one partition until its leader accepts it.
pub(crate) fn send(client: &mut Client, request: &ProduceRequest) {
    let topic = &request.topic_data[0];
    let attempt = |client: &mut Client| {
        let leader = client.topic(&topic.name, IfMissing::Create)?.leader(topic.partition_data[0].index)?;
        let response: ProduceResponse = client.request(Target::Node(leader), request, 9)?;
        let result = &response.responses[0].partition_responses[0];
        ClientError::check(result.error_code, result.error_message.as_deref(), || topic.name.clone())
    };
    client.retry(attempt).unwrap();
}

fn read_partition(wire: &mut Wire, topic: &str, index: i32) -> Vec<TestRecord> {
    let (mut found, mut decompressor) = (Vec::new(), Decompressor::new());
    loop {
        let response = wire.fetch(topic, index, found.len() as i64, 8 << 20);
        assert_eq!(response.error_code, 0);
        if found.len() as i64 == response.high_watermark {
            return found;
        }
        for batch in batches(&response.records.unwrap()).map(Result::unwrap) {
            batch.verify_crc().unwrap();
            for record in batch.records(&mut decompressor, usize::MAX).unwrap().map(Result::unwrap) {
                assert_eq!(batch.offset_of(&record), found.len() as i64, "offsets have no gaps");
                let header =
                    |it: Header<'_>| (it.key_text().into_owned(), it.value.unwrap_or(b"null").to_vec());
                found.push(TestRecord {
                    key: record.key.map(<[u8]>::to_vec),
                    value: record.value.map(<[u8]>::to_vec),
                    headers: record.headers().map(header).collect(),
                    timestamp_ms: batch.timestamp_of(&record),
                });
            }
        }
    }
}

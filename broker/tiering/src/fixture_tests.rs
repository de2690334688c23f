//! Reads the tier and the metadata that Apache Kafka has written with Aiven's plug-in.
#![allow(clippy::disallowed_methods, reason = "the fixture is a set of files")]

use std::collections::BTreeMap;
use std::path::Path;

use protocol::records::batch::batches;
use protocol::records::record::records;

use crate::layout::{ObjectKind, fetch_indexes, object_key};
use crate::metadata::{Record, RemoteMetadata, metadata_partition};
use crate::store::config::StoreConfig;
use crate::store::service::{StoreService, block_on};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/kafka-4.4");

fn replay() -> RemoteMetadata {
    let mut metadata = RemoteMetadata::default();
    for index in [1, 4] {
        let log = std::fs::read(format!("{FIXTURE}/metadata-{index}.log")).unwrap();
        for record in batches(&log).flatten().flat_map(|batch| records(batch.records_bytes(), batch.count()))
        {
            let value = record.unwrap().value.unwrap();
            let record = Record::decode(value).unwrap();
            assert_eq!(record.encode().unwrap(), value);
            assert_eq!(metadata_partition(record.partition.topic_id, record.partition.index, 5), index);
            metadata.apply(record).unwrap();
        }
    }
    metadata
}

#[test]
fn kafkas_metadata_leads_to_its_objects() {
    let config = StoreConfig::parse(&BTreeMap::new(), &Path::new(FIXTURE).join("tier")).unwrap();
    let store = StoreService::start(&config, None).unwrap().store();
    let mut found = Vec::new();
    for (partition, log) in replay().iter() {
        for segment in log.segments() {
            let key = object_key(partition, segment, ObjectKind::Log);
            let bytes = block_on(store.get(&key, segment.bytes)).unwrap();
            assert_eq!(batches(&bytes).flatten().last().unwrap().last_offset(), segment.last_offset);
            let indexes = block_on(fetch_indexes(&*store, partition, segment)).unwrap();
            assert_eq!(indexes.leader_epochs, "0\n1\n0 0\n");
            assert_eq!(indexes.txn_index.is_empty(), segment.is_txn_index_empty);
            found.push((partition.index, segment.start_offset));
        }
    }
    assert_eq!(found, [(0, 0), (0, 10), (0, 20), (1, 10), (1, 20)]);
}

use std::sync::Arc;

use cluster::metadata::{MetadataRecord, ResourceKind};
use config::CommandLine;
use protocol::messages::{ConfigRecord, PartitionRecord, TopicRecord};
use server::tier::cluster_backup::{Authorization, Header};
use storage::leader_epochs::LeaderEpochs;
use storage::log::RemotePrefix;
use tiering::backup::{Revision, Subject};
use tiering::segment::{RemotePartition, RemoteSegment, SegmentEpoch, SegmentState};

use super::*;
use crate::offline::tier::restore::report::activity_warnings;
use crate::process::command::load_config;

const HOUR_MS: i64 = 3_600_000;
const BACKUP_HOUR: i64 = 10;

fn id(number: u64) -> Uuid {
    Uuid::from_u64_pair(1, number)
}

/// Topics have a name, an id and settings, and one partition. The default retention is 99 ms.
fn backup(topics: &[(&str, u64, &str)]) -> Option<ClusterBackup> {
    let mut image = Image::new("old");
    for &(name, number, settings) in topics {
        let mut add = |record| image.apply(&record, 0).unwrap();
        add(MetadataRecord::Topic(TopicRecord { name: name.to_owned(), topic_id: id(number) }));
        let (topic_id, replicas) = (id(number), vec![3, 1, 2]);
        add(MetadataRecord::Partition(PartitionRecord {
            partition_id: 0,
            topic_id,
            replicas,
            removing_replicas: vec![2],
            ..Default::default()
        }));
        for (setting, value) in settings.split(' ').filter_map(|it| it.split_once('=')) {
            add(MetadataRecord::Config(ConfigRecord {
                resource_type: ResourceKind::Topic.code(),
                resource_name: name.to_owned(),
                name: setting.to_owned(),
                value: Some(value.to_owned()),
            }));
        }
    }
    let (created_ms, authorization) = (BACKUP_HOUR * HOUR_MS, Authorization::Disabled);
    let header = Header {
        cluster_id: "old".to_owned(),
        created_ms,
        retention_ms: 99,
        retention_bytes: -1,
        authorization,
        super_users: Default::default(),
        oauth_groups_claim: String::new(),
        listener_groups_claims: BTreeMap::new(),
        brokers: BTreeMap::new(),
        scram: Default::default(),
    };
    Some(ClusterBackup { header, image })
}

/// Partition 1 of a topic, with a segment that was copied at `hour`.
fn copied(topic: &str, number: u64, hour: i64) -> RestoredPartition {
    let segment = RemoteSegment {
        id: id(100 + number),
        state: SegmentState::CopyFinished,
        start_offset: 0,
        last_offset: 9,
        max_timestamp_ms: 0,
        bytes: 100,
        epochs: [SegmentEpoch { epoch: 5000, start_offset: 0 }].into(),
        is_txn_index_empty: true,
        broker_id: 1,
        event_ms: hour * HOUR_MS,
        custom_metadata: None,
    };
    RestoredPartition {
        other_branches: Vec::new(),
        abandoned: 0,
        unfinished: 0,
        partition: RemotePartition { topic_id: id(number), index: 1, topic: topic.into() },
        prefix: RemotePrefix { offsets: 0..10, epochs: LeaderEpochs::default(), producers: Vec::new() },
        segments: vec![Arc::new(segment)],
        gaps: Vec::new(),
        errors: Vec::new(),
        is_start_known: true,
        highest_epoch: 5000,
    }
}

fn plan(bucket: Bucket, has_unlimited_retention: bool) -> Plan {
    let config = &load_config(None, &CommandLine { dev: true, ..CommandLine::default() }).unwrap();
    let (cluster_id, log_dirs) = ("new".to_owned(), vec![id(98)]);
    let target = Target {
        config,
        cluster_id,
        metadata_topic_id: id(99),
        log_dirs,
        has_unlimited_retention,
        new_users: Vec::new(),
        now_ms: 0,
    };
    Plan::new(bucket, &target).unwrap()
}

#[test]
fn only_the_topics_that_existed_last_are_restored() {
    let mut bucket = Bucket {
        backup: backup(&[("kept", 1, ""), ("recreated", 2, ""), ("deleted-later", 3, "")]),
        partitions: vec![
            copied("recreated", 2, 9),
            copied("recreated", 4, 11),
            copied("kept", 5, 9),
            copied("deleted-earlier", 6, 9),
            copied("new", 7, BACKUP_HOUR),
            copied(METADATA_TOPIC, 8, 11),
        ],
        ..Bucket::default()
    };
    bucket.inventory.backups.insert(Subject::DeletedTopic(id(3)), Revision::default());
    let plan = plan(bucket, false);
    let topics = Vec::from_iter(plan.image.topics.iter().map(|it| (&*it.name, it.id, it.partitions().len())));
    assert_eq!(
        topics,
        [(METADATA_TOPIC, id(99), 50), ("kept", id(1), 1), ("new", id(7), 2), ("recreated", id(4), 2)]
    );
    assert_eq!(Vec::from_iter(plan.partitions.keys().copied()), [(id(4), 1), (id(7), 1)]);
    assert!(plan.image.topics.iter().flat_map(Topic::partitions).all(|it| it.leader_epoch > 5000));
    assert_eq!(
        plan.assignment()["partitions"][0],
        json!({"topic": "kept", "partition": 0, "replicas": [3, 1]})
    );
    assert_eq!(plan.old_brokers(), Some(vec![3]));
}

#[test]
fn the_new_nodes_defaults_expire_nothing() {
    for (old, is_unlimited, expected) in [
        ("remote.storage.enable=true retention.ms=5", false, 5),
        ("remote.storage.enable=true retention.ms=5", true, -1),
        ("remote.storage.enable=true", false, 99),
        // The topic was tiered after the backup.
        ("cleanup.policy=compact retention.ms=5", false, -1),
    ] {
        let bucket = Bucket {
            backup: backup(&[("t", 1, old)]),
            partitions: vec![copied("t", 1, 11)],
            ..Bucket::default()
        };
        let config = plan(bucket, is_unlimited).image.topic_config("t", 1, &Default::default());
        assert_eq!((config.retention_ms, config.cleanup_compact), (expected, false), "{old}");
    }
}

#[test]
fn a_backup_that_is_much_older_than_the_segments_is_reported() {
    for (hour, is_outdated) in [(BACKUP_HOUR, false), (BACKUP_HOUR + 2, true)] {
        let (backup, partitions) = (backup(&[("t", 1, "")]), vec![copied("t", 1, hour)]);
        let plan = plan(Bucket { backup, partitions, ..Bucket::default() }, false);
        assert_eq!(activity_warnings(&plan, 0).concat().contains("OUTDATED"), is_outdated);
    }
}

#[test]
fn a_node_without_the_groups_claim_has_weaker_authorization() {
    let overrides =
        vec!["authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned()];
    let config = load_config(None, &CommandLine { dev: true, overrides, ..CommandLine::default() }).unwrap();
    let header = Header::new(&Image::new("old"), &config, 0);
    assert!(!header.is_stricter_than(&config));
    let listener_groups_claims = [("listener.name.a.oauth_groups_claim".to_owned(), "g".to_owned())].into();
    assert!(Header { listener_groups_claims, ..header.clone() }.is_stricter_than(&config));
    assert!(Header { oauth_groups_claim: "groups".to_owned(), ..header }.is_stricter_than(&config));
}

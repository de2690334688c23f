//! The periodic backup of the cluster's metadata.

use std::net::{IpAddr, Ipv4Addr};

use ::tiering::backup::{Backup, PREFIX, Revision, Subject};
use ::tiering::metadata::METADATA_TOPIC;
use ::tiering::owner::OWNER_KEY;
use protocol::messages::MovePartitionToCoreResponse;
use storage::format::METADATA_LOG;

use super::*;

const SCHEMAS: TopicPartition = ("_schemas", 0);

impl Cluster {
    fn backup_keys(&self) -> Vec<String> {
        let mut keys = self.bucket.objects.keys();
        keys.retain(|key| key.starts_with(&format!("{PREFIX}cluster/")));
        keys
    }

    fn has_backup_of(&self, topic: &str) -> bool {
        let newest = self.backup_keys().iter().max().and_then(|key| self.bucket.objects.contents(key));
        newest.is_some_and(|bytes| String::from_utf8_lossy(&bytes).contains(topic))
    }

    fn contested_backups(&self) -> Vec<String> {
        let keys = self.bucket.objects.keys();
        keys.iter().filter_map(|key| key.strip_suffix(".contested")).map(str::to_owned).collect()
    }

    fn restart_only_node(&mut self) {
        self.node(1).crash(Crash::Killed);
        self.start(1);
        self.run_seconds(3);
    }

    fn move_writer(&self, partition: TopicPartition, core: i32) {
        let response: MovePartitionToCoreResponse =
            self.call(1, 0, crate::core_moves::request(partition, core));
        assert_eq!(response.error_code, 0);
    }

    /// Holds the next listing of the backups of `kind`, and no other request.
    fn hold_listing(&self, kind: &str) {
        let mut prefix = Some(format!("{PREFIX}{kind}/"));
        self.bucket.fail_with(move |request| {
            let held =
                prefix.take_if(|it| request.operation == Operation::List && request.key.starts_with(&*it));
            held.map(|_| StoreFault::Hold)
        });
        self.wait_until("a writer waits for its listing", || self.bucket.has_held_requests());
    }

    fn await_first_backup(&self) {
        self.create(TOPIC, &[&[1]], &[]);
        self.produce(ORDERS, 5);
        self.wait_until("there is a backup", || self.has_backup_of(TOPIC));
    }
}

#[test]
#[ignore = "slow"]
fn a_change_is_backed_up_promptly_after_an_outage_and_by_a_new_leader() {
    let cluster = Cluster::of_three(&["tier_backup_interval_ms=3600000"]);
    cluster.await_first_backup();
    cluster.stop_store();
    cluster.create("during-outage", &[&[2]], &[]);
    cluster.run_seconds(3);
    cluster.bucket.heal();
    cluster.wait_until("the backup is retried", || cluster.has_backup_of("during-outage"));

    cluster.elect(METADATA_TOPIC, cluster.leader((METADATA_TOPIC, 0)) % 3 + 1);
    cluster.create("after-election", &[&[2]], &[]);
    cluster.wait_until("the new leader writes", || cluster.has_backup_of("after-election"));
    cluster.run_seconds(3);
    let keys = cluster.backup_keys();
    cluster.run_seconds(5);
    assert_eq!((keys.len(), cluster.backup_keys()), (2, keys));
}

#[test]
fn a_cluster_that_has_lost_the_prefix_writes_no_backup() {
    let cluster = Cluster::of_one(&["tier_backup_interval_ms=1000"]);
    cluster.await_first_backup();
    let owner = r#"{"version":1,"cluster_id":"restored","metadata_topic_id":"MkU3OEVBNTcwNTJENDM2Qg"}"#;
    cluster.bucket.objects.insert(OWNER_KEY, owner);
    cluster.create("too-late", &[&[1]], &[]);
    cluster.run_seconds(5);
    assert!(!cluster.has_backup_of("too-late"));
}

#[test]
fn a_stored_backup_is_superseded_only_if_it_knows_no_more() {
    let cluster = Cluster::of_one(&["tier_backup_interval_ms=1000"]);
    cluster.await_first_backup();
    let newest = cluster.backup_keys().pop().unwrap();
    let (_, own) = Subject::parse_key(&newest).unwrap();
    let backup = Backup::decode(cluster.bucket.objects.contents(&newest).unwrap()).unwrap();
    for (offset, topic, contested) in [(own.offset, "second", 0), (1 << 40, "third", 1)] {
        let revision = Revision { epoch: 99, offset };
        cluster
            .bucket
            .objects
            .insert(&Subject::Cluster.key(revision), Backup { revision, ..backup.clone() }.encode());
        cluster.create(topic, &[&[1]], &[]);
        cluster.run_seconds(3);
        assert_eq!((cluster.has_backup_of(topic), cluster.contested_backups().len()), (true, contested));
    }
}

#[test]
fn a_test_of_a_disk_backup_is_another_branch_and_a_restart_is_none() {
    let mut cluster = Cluster::of_one(&["tier_backup_interval_ms=1000"]);
    cluster.await_first_backup();
    cluster.restart_only_node();
    assert_eq!(cluster.contested_backups().len(), 0);

    let host = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 200));
    let (from, to) = (format!("://{}:", cluster.node(1).address.ip()), format!("://{host}:"));
    let settings: Vec<_> = cluster.node(1).settings.iter().map(|it| it.replace(&from, &to)).collect();
    let mut twin = Node::on_host(&cluster.run.world, 1, host, &settings);
    twin.restore(&cluster.node(1).back_up());
    twin.bucket = Some(cluster.bucket.clone());
    twin.start(1);
    cluster.run_seconds(8);
    twin.crash(Crash::Killed);
    cluster.configure(TOPIC, &[("retention.ms", "987654321")]);
    cluster.run_seconds(3);
    // The twin's first backup and its last.
    let contested = cluster.contested_backups();
    assert_eq!((cluster.has_backup_of("987654321"), contested.len()), (true, 2));
    cluster.restart_only_node();
    assert_eq!(cluster.contested_backups(), contested);
}

#[test]
fn the_backup_of_a_lost_log_stays_for_the_grace_period() {
    let mut cluster = Cluster::of_one(&["tier_backup_interval_ms=1000", "grace_period_ms=15000"]);
    cluster.await_first_backup();
    cluster.create(SCHEMAS.0, &[&[1]], &[("remote.storage.enable", "false")]);
    cluster.produce(SCHEMAS, 1);
    cluster.restart_only_node();
    let last_good = cluster.bucket.objects.keys().into_iter().rfind(|it| it.contains("/logs/")).unwrap();
    assert!(cluster.node(1).stop(TIMEOUT));
    cluster.node(1).keep_only(|path| path.starts_with(METADATA_LOG) || path == "meta.properties");
    // The new log overtakes the backup before it is first compared.
    cluster.stop_store();
    cluster.start(1);
    cluster.produce(SCHEMAS, 2);
    cluster.bucket.heal();
    for is_kept in [true, false] {
        for _ in 0..4 {
            cluster.produce(SCHEMAS, 1);
            cluster.run_seconds(3);
        }
        assert_eq!(cluster.bucket.objects.contents(&last_good).is_some(), is_kept);
        assert_eq!(cluster.contested_backups(), Vec::from_iter(is_kept.then(|| last_good.clone())));
    }
}

#[test]
fn a_prefix_with_the_backups_of_another_cluster_is_not_claimed() {
    let mut cluster = Cluster::of_one(&["tier_backup_interval_ms=1000"]);
    cluster.await_first_backup();
    cluster.node(1).crash(Crash::Killed);
    cluster.node(1).replace_disk();
    cluster.bucket.objects.remove(OWNER_KEY).unwrap();
    let before = cluster.bucket.objects.keys();
    cluster.start(1);
    cluster.create("new", &[&[1]], &[]);
    cluster.run_seconds(10);
    assert_eq!(cluster.bucket.objects.keys(), before);

    before
        .iter()
        .filter(|key| key.starts_with(PREFIX))
        .for_each(|key| _ = cluster.bucket.objects.remove(key));
    cluster.wait_until("the new cluster has the prefix", || cluster.has_backup_of("new"));
}

#[test]
fn a_removed_backup_of_an_idle_partition_is_written_again() {
    let cluster = Cluster::of_one(&["tier_backup_interval_ms=1000"]);
    cluster.await_first_backup();
    cluster.create("_schemas", &[&[1]], &[("remote.storage.enable", "false"), ("cleanup.policy", "compact")]);
    let key =
        || cluster.bucket.objects.keys().into_iter().find(|it| it.starts_with(&format!("{PREFIX}logs/")));
    cluster.wait_until("the partition is backed up", || key().is_some());
    cluster.bucket.objects.remove(&key().unwrap());
    cluster.wait_until("it is backed up again", || key().is_some());
}

#[test]
fn a_writer_that_has_moved_to_another_core_is_not_another_branch() {
    for (partition, kind) in [((METADATA_TOPIC, 0), "cluster"), (SCHEMAS, "logs")] {
        let cluster = Cluster::of_one(&["tier_backup_interval_ms=1000"]);
        cluster.await_first_backup();
        cluster.create(SCHEMAS.0, &[&[1]], &[("remote.storage.enable", "false")]);
        cluster.move_writer(partition, 0);
        cluster.run_seconds(3);
        cluster.hold_listing(kind);
        cluster.move_writer(partition, 1);
        cluster.create("after-move", &[&[1]], &[]);
        cluster.produce(SCHEMAS, 1);
        cluster.run_seconds(3);
        cluster.move_writer(partition, 0);
        cluster.bucket.heal();
        cluster.run_seconds(3);
        assert_eq!(cluster.contested_backups(), [""; 0], "{kind}");
        assert!(cluster.has_backup_of("after-move"), "{kind}");
    }
}

//! The periodic backup of the cluster's metadata.

use ::tiering::backup::{PREFIX, Revision, Subject};
use ::tiering::metadata::METADATA_TOPIC;
use ::tiering::owner::OWNER_KEY;

use super::*;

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
fn a_stored_backup_is_outranked_only_if_it_knows_no_more() {
    let cluster = Cluster::of_one(&["tier_backup_interval_ms=1000"]);
    cluster.await_first_backup();
    for (offset, topic, is_outranked) in [(0, "second", true), (1 << 40, "third", false)] {
        let before = cluster.metrics(1);
        cluster.bucket.objects.insert(&Subject::Cluster.key(Revision { epoch: 99, offset }), "of a twin");
        cluster.create(topic, &[&[1]], &[]);
        cluster.run_seconds(3);
        let errors = cluster.metrics(1).since(&before).get("tier_errors_total operation=backup");
        assert_eq!([cluster.has_backup_of(topic), errors == 0.0], [is_outranked; 2]);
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

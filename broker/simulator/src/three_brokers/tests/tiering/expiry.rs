//! Which remote objects are deleted, and which must not be.

use ::tiering::metadata::METADATA_TOPIC;
use protocol::ids::Uuid;

use super::*;

const NOT_TIERED: [(&str, &str); 2] = [("remote.storage.enable", "false"), ("local.retention.bytes", "-2")];

/// Creates a partition whose first three segments are only remote.
fn fill(cluster: &Cluster, replicas: &[i32], settings: &[(&str, &str)]) {
    cluster.create(TOPIC, &[replicas], settings);
    cluster.produce(ORDERS, 13);
    replicas.iter().for_each(|broker| cluster.wait_for_local_start(*broker, ORDERS, 12));
}

/// Broker 3 has the metadata topic.
fn three_brokers(settings: &[&str]) -> Cluster {
    let cluster = Cluster::of_three(settings);
    cluster.create(METADATA_TOPIC, &[&[3], &[3]], &NOT_TIERED);
    cluster
}

#[test]
fn objects_stay_until_the_isr_has_the_new_log_start() {
    let mut cluster = three_brokers(&[]);
    fill(&cluster, &[1, 2], &[]);
    cluster.run.world.separate(cluster.run.nodes[0].address.ip(), cluster.run.nodes[1].address.ip());
    cluster.configure(TOPIC, &[("retention.bytes", "5000")]);
    cluster.run_seconds(10);
    assert_eq!((cluster.list_offset(ORDERS, EARLIEST), cluster.keys(TOPIC, "").len()), (Ok(8), 9));
    assert!(cluster.node(2).stop(TIMEOUT));
    cluster.wait_until("two segments are deleted", || cluster.keys(TOPIC, "").len() == 3);
}

#[test]
#[ignore = "slow"]
fn a_deposed_leader_does_not_apply_its_stale_retention() {
    let cluster = three_brokers(&[]);
    fill(&cluster, &[1, 2], &[("retention.ms", "20000")]);
    cluster.run.world.partition(CONTROLLER.ip(), cluster.run.nodes[0].address.ip());
    cluster.elect(TOPIC, 2);
    let request = config_request(ResourceKind::Topic, TOPIC, &[("retention.ms", "-1")]);
    cluster.call::<_, IncrementalAlterConfigsResponse>(2, 1, request);
    cluster.run_seconds(30);
    cluster.run.world.heal_network();
    cluster.run.wait_for_full_isr();
    cluster.elect(TOPIC, 1);
    cluster.check_tier();
    cluster.check_records(1, ORDERS, 0..13);
}

#[test]
#[ignore = "slow"]
fn a_topic_that_a_stale_image_lacks_is_not_deleted() {
    let cluster = three_brokers(&["broker.session.timeout.ms=600000"]);
    cluster.run.world.partition(CONTROLLER.ip(), cluster.run.nodes[2].address.ip());
    fill(&cluster, &[1], &[]);
    cluster.run_seconds(10);
    cluster.run.world.heal_network();
    cluster.run_seconds(10);
    assert_eq!(cluster.keys(TOPIC, "").len(), 9);
    assert_eq!(cluster.delete_topic(TOPIC), ErrorCode::NONE);
    cluster.wait_until("the segments are deleted", || cluster.keys(TOPIC, "").is_empty());
}

#[test]
#[ignore = "slow"]
fn an_unclean_leader_skips_the_records_that_its_predecessor_deleted() {
    let mut cluster = three_brokers(&[]);
    fill(&cluster, &[1, 2], &[("unclean.leader.election.enable", "true")]);
    let key = cluster.keys(TOPIC, ".rsm-manifest").remove(0);
    let manifest = cluster.bucket.objects.contents(&key).unwrap();
    assert!(cluster.node(2).stop(TIMEOUT));
    cluster.run_seconds(1);
    assert_eq!(cluster.delete_records(ORDERS, 8), ErrorCode::NONE);
    cluster.check_tier();
    assert!(cluster.node(1).stop(TIMEOUT));
    // It looks as if only the metadata had been lost.
    cluster.bucket.objects.insert(&key, manifest);
    cluster.node(2).start_with(2, tier::FREQUENT_SWEEPS.map(str::to_owned).into());
    cluster.wait_until("broker 2 leads", || cluster.leader(ORDERS) == 2);
    cluster.run_seconds(15);
    assert_eq!(cluster.list_offset(ORDERS, EARLIEST), Ok(0));

    assert!(cluster.bucket.objects.remove(&key).is_some(), "the sweep keeps what may be the only copy");
    cluster.wait_until("the log start moves", || cluster.list_offset(ORDERS, EARLIEST) == Ok(8));
    cluster.check_records(2, ORDERS, 8..13);
}

#[test]
fn an_object_that_cannot_be_deleted_keeps_only_its_own_segment() {
    let cluster = Cluster::of_one(&[]);
    fill(&cluster, &[1], &[]);
    let locked = cluster.keys(TOPIC, ".log").remove(0);
    let key = locked.clone();
    cluster
        .bucket
        .fail_with(move |it| (it.key == key).then_some(StoreFault::Refuse(ErrorKind::AccessDenied)));
    assert_eq!(cluster.delete_records(ORDERS, 12), ErrorCode::NONE);
    cluster.run_seconds(20);
    assert_eq!(cluster.keys(TOPIC, ""), [locked]);
    let records = (0..2).map(|index| cluster.list_offset((METADATA_TOPIC, index), LATEST).unwrap());
    assert_eq!(records.sum::<i64>(), 3 * 4 - 1);
    cluster.bucket.heal();
    cluster.check_tier();
}

#[test]
fn the_sweep_spares_a_copy_of_a_deleted_topic_under_a_longer_prefix() {
    let cluster = Cluster::of_one(&tier::FREQUENT_SWEEPS);
    fill(&cluster, &[1], &[]);
    let (objects, key) = (&cluster.bucket.objects, cluster.keys(TOPIC, ".log").remove(0));
    assert_eq!(cluster.delete_topic(TOPIC), ErrorCode::NONE);
    cluster.check_tier();
    let copy = format!("0{key}");
    [&key, &copy].into_iter().for_each(|key| objects.insert(key, ""));
    cluster.run_seconds(15);
    assert_eq!([&key, &copy].map(|key| objects.contents(key).is_some()), [false, true]);
}

#[test]
fn the_sweep_deletes_only_old_unlisted_segments_of_known_topics() {
    let cluster = Cluster::of_one(&["tier_sweep_interval_ms=2000", "tier_sweep_min_age_ms=10000"]);
    // Its tombstone makes the sweep list the whole bucket.
    fill(&cluster, &[1], &[]);
    assert_eq!(cluster.delete_topic(TOPIC), ErrorCode::NONE);
    cluster.check_tier();
    fill(&cluster, &[1], &[]);
    let (objects, key) = (&cluster.bucket.objects, cluster.keys(TOPIC, ".log").remove(0));
    let topic_id = cluster.run.metadata().image().topics.by_name(TOPIC).unwrap().id.to_string();
    let unknown = Uuid([7; 16]).to_string();
    let orphan = key.replace(&cluster.remote_segments(ORDERS)[0].id.to_string(), &unknown);
    objects.insert(&orphan.replace(&topic_id, &unknown), "");
    objects.insert(&format!("{orphan}.backup"), "");
    let kept = cluster.keys(TOPIC, "");
    objects.insert(&orphan, "");
    cluster.run_seconds(5);
    assert!(objects.contents(&orphan).is_some());
    cluster.run_seconds(10);
    assert_eq!(cluster.keys(TOPIC, ""), kept);
    cluster.metrics(1).assert_values(&[("tier_swept_objects_total", 1)]);
}

#[test]
#[ignore = "slow"]
fn enabling_again_during_the_deletion_loses_no_local_record() {
    for (leader, has_new_disk) in [(1, false), (2, false), (2, true)] {
        let delays = (0..10_000).step_by(150).map(Duration::from_millis);
        let runs = delays
            .map(|delay| enable_again(delay, leader, has_new_disk))
            .position(|were_deleted| were_deleted);
        assert!(runs.is_some_and(|runs| runs > 1), "{runs:?} runs preceded the deletion");
    }
}

/// Disables tiering. From `delay` later on, the writes of broker 1 to the metadata topic are held until
/// `leader` has had time to rely on the copies again. Returns whether those had been deleted by `delay`.
fn enable_again(delay: Duration, leader: i32, has_new_disk: bool) -> bool {
    let mut cluster = three_brokers(&["follower.fetch.last.tiered.offset.enable=true"]);
    cluster.create(TOPIC, &[&[1, 2]], &[("local.retention.bytes", "-2")]);
    cluster.produce(ORDERS, 13);
    cluster.check_tier();
    cluster.configure(TOPIC, &tier::DISABLE);
    cluster.run.world.run_for(delay);
    let were_deleted = cluster.keys(TOPIC, "").is_empty();
    cluster.run.world.separate(cluster.run.nodes[0].address.ip(), cluster.run.nodes[2].address.ip());
    cluster.run_seconds(2);
    let enable = [
        ("remote.storage.enable", "true"),
        ("remote.log.delete.on.disable", "false"),
        ("local.retention.bytes", "1"),
    ];
    cluster.configure(TOPIC, &enable);
    // After a restart, nothing in the config shows that tiering was ever disabled.
    assert!(cluster.node(2).stop(TIMEOUT));
    if has_new_disk {
        cluster.node(2).replace_disk();
    }
    cluster.start(2);
    cluster.run.wait_for_full_isr();
    if leader != 1 {
        cluster.elect(TOPIC, leader);
    }
    cluster.run_seconds(3);
    cluster.run.world.heal_network();
    cluster.run_seconds(15);
    (1..=2).for_each(|broker| cluster.wait_for_local_start(broker, ORDERS, 12));
    assert_eq!(cluster.list_offset(ORDERS, EARLIEST), Ok(0), "after {delay:?}");
    cluster.check_tier();
    cluster.check_records(leader, ORDERS, 0..13);
    cluster.run.all_nodes_mut().for_each(|node| node.crash(Crash::Killed));
    were_deleted
}

#[test]
fn segments_whose_metadata_is_lost_are_listed_again() {
    let mut cluster = Cluster::of_one(&tier::FREQUENT_SWEEPS);
    fill(&cluster, &[1], &[]);
    let node = cluster.node(1);
    assert!(node.stop(TIMEOUT));
    let mut lost = node.disk.paths();
    lost.retain(|path| path.contains("catalogue") || path.ends_with("checkpoint"));
    lost.extend((0..2).map(|index| partition_dir_name(METADATA_TOPIC, index)));
    lost.iter().for_each(|name| node.remove_directory(name));
    cluster.start(1);
    cluster.produce(ORDERS, 4);
    cluster.run_seconds(20);
    assert_eq!((cluster.list_offset(ORDERS, EARLIEST), cluster.keys(TOPIC, "").len()), (Ok(0), 12));
    cluster.check_tier();
    cluster.check_records(1, ORDERS, 0..17);
}

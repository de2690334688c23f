//! DescribeActivity on leaders and followers.

use protocol::messages::DescribeActivityRequest;

use super::overlap::{COMMIT_LOG, cluster};
use super::*;
use crate::activity::{
    RECORDS_PER_BATCH, assert_near, batch, describe, everything, request_to, start_producer,
};

#[test]
#[ignore = "slow"]
fn a_slow_follower_shows_in_the_replication_stage() {
    // At the higher rate, several appends wait at once, and also for the follower's previous write.
    for (acks, rate, expected_ms) in [(-1, 2, 290..330), (-1, 20, 300..650), (1, 20, 0..1)] {
        let run = cluster(1, 1, &COMMIT_LOG);
        let leader = run.nodes[0].address;
        run.nodes[0].sync_delay.set(Duration::from_millis(10));
        run.nodes[2].sync_delay.set(Duration::from_millis(310));
        let request = ProduceRequest { acks, ..request_to(TOPIC, &[0]) };
        start_producer(&run.clients, (leader, "producer"), request, (rate, 5));
        run.world.run_for(Duration::from_secs(4));
        let core = &describe(&run.clients, leader, everything()).cores[0];
        assert!(expected_ms.contains(&(core.replication_us / 1000)) && core.replication_us >= 0, "{core:?}");
        assert_near(core.fsync_us as f64, 10_000.0);
    }
}

#[test]
#[ignore = "slow"]
fn replication_counts_as_load_but_not_as_traffic() {
    let run = cluster(1, 1, &COMMIT_LOG);
    start_producer(&run.clients, (run.nodes[0].address, "producer"), request_to(TOPIC, &[0]), (100, 5));
    run.world.run_for(Duration::from_secs(3));
    for (at, rate) in [100.0, 0.0, 0.0].into_iter().enumerate() {
        let request = DescribeActivityRequest { topics: Some(vec![TOPIC.to_owned()]), ..everything() };
        let activity = describe(&run.clients, run.nodes[at].address, request);
        let (partition, topic) = (&activity.partitions[0], &activity.topics[0]);
        assert!(partition.load > 0.0 && partition.is_leader == (at == 0), "{activity:?}");
        assert!(topic.size_bytes > 250 * batch().len() as i64, "{activity:?}");
        assert_near(topic.records_in_rate, rate * RECORDS_PER_BATCH);
        assert_near(partition.bytes_in_rate, rate * batch().len() as f64);
        assert_eq!((partition.bytes_out_rate, topic.bytes_out_rate), (0.0, 0.0));
    }
}

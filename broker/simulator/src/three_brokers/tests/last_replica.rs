//! The last replica in the ISR is changed by hand while its broker is down.

use protocol::ids::Uuid;
use storage::checkpoint::{parse_meta_properties, print_meta_properties};
use storage::format::{META_PROPERTIES, METADATA_LOG};
use test_support::seeds::seeds;

use super::*;

const SETTLE: Duration = Duration::from_secs(15);

/// A cluster in which all replicas have one record and only the first broker runs.
fn alone_in_the_isr() -> Run {
    let mut run = Run::healthy(1, &[("retention.ms", "-1")]);
    assert_eq!(run.produce(100, -1), ErrorCode::NONE);
    run.nodes[1..].iter_mut().for_each(|node| node.crash(Crash::Killed));
    run.world.run_for(SETTLE);
    run
}

fn leader(run: &Run) -> i32 {
    run.metadata().image().topics.by_name(TOPIC).unwrap().partitions()[0].leader
}

#[test]
#[ignore = "slow"]
fn a_data_directory_that_is_formatted_again_keeps_its_replicas() {
    for is_clean_stop in [true, false] {
        let mut run = alone_in_the_isr();
        let node = &mut run.nodes[0];
        assert!(!is_clean_stop || node.stop(TIMEOUT));
        node.crash(Crash::Killed);
        let mut properties = parse_meta_properties(&node.disk.contents(META_PROPERTIES).unwrap()).unwrap();
        properties.directory_id = Some(Uuid::from_u64_pair(7, 7));
        node.disk.put(META_PROPERTIES, &print_meta_properties(&properties));
        run.world.run_for(SETTLE);
        run.start(0);
        run.world.run_for(SETTLE);
        assert_eq!(leader(&run), 1, "clean stop: {is_clean_stop}");
        assert!(run.fetch(0).unwrap() > 100);
    }
}

/// Without its metadata log a broker does not trust its catalogues.
#[test]
#[ignore = "slow"]
fn a_replica_that_was_removed_with_the_metadata_log_does_not_lead_empty() {
    let mut run = alone_in_the_isr();
    assert!(run.nodes[0].stop(TIMEOUT));
    [METADATA_LOG, "orders-0"].into_iter().for_each(|name| run.nodes[0].remove_directory(name));
    run.start(0);
    run.world.run_for(SETTLE);
    run.wait_for_all();
    run.world.run_for(SETTLE);
    assert_eq!(leader(&run), -1);
    run.elect_uncleanly(TOPIC);
    run.elect(1);
    assert!(run.fetch(0).unwrap() > 100);
}

/// The old catalogue names segments that the repaired replica does not have.
#[test]
fn a_replica_that_is_killed_right_after_its_repair_can_lead() {
    for seed in seeds(4) {
        let mut run = Run::healthy(seed, &[("retention.ms", "-1")]);
        (0..3).for_each(|_| assert_eq!(run.produce(100, -1), ErrorCode::NONE));
        assert!(run.nodes[1].stop(TIMEOUT));
        run.nodes[1].remove_directory("orders-0");
        // The replica's new segment starts inside the old one.
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 2 }];
        let topics = vec![DeleteRecordsTopic { name: TOPIC.to_owned(), partitions }];
        let _: DeleteRecordsResponse = run.call(0, 2, DeleteRecordsRequest { topics, timeout_ms: 5000 });
        run.wait_for_all();
        run.wait_for_full_isr();
        run.nodes.iter_mut().for_each(|node| node.crash(Crash::Killed));
        let only = PartitionChangeRecord { isr: Some(vec![2]), leader: 2, ..Default::default() };
        run.change_all(&only);
        run.start(1);
        run.world.run_for(SETTLE);
        assert_eq!(leader(&run), 2, "seed {seed}");
        let response: FetchResponse = run.call(1, 12, fetch_request((TOPIC, 0), 2, 0));
        assert_eq!(response.responses[0].partitions[0].error_code, 0, "seed {seed}");
    }
}

//! The bystander of the scenario `pressure`, on a leader with a frozen follower.

use protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};

use super::*;
use crate::clients::topic;
use crate::pressure::MEMORY_BYTES;
use crate::pressure::crowd::{Behavior, Crowd};
use crate::pressure::workload::Workload;

#[test]
#[ignore = "slow"]
fn producers_that_wait_for_a_frozen_follower_delay_nobody_else() {
    let limit = format!("memory_bytes={MEMORY_BYTES}");
    let mut run = Run::with_settings(World::new(0, false), &[&limit, "commit_log_bytes=1048576"]);
    run.world.end_outliers();
    run.nodes.iter_mut().for_each(|node| node.disk_us_max = 0);
    run.wait_for_all();
    let leader = &run.nodes[0];
    let mut workload = Workload::new(&run.world, leader.address);
    for (name, follower) in [("live", 2), ("stuck", 3)] {
        let assignments =
            vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![1, follower] }];
        workload
            .create(CreatableTopic { assignments, ..topic(name, -1, -1, &[("min.insync.replicas", "2")]) });
        workload.fill(&[(name, 0)], 1, 100);
    }
    workload.start_bystander(("live", 0));
    // Together they send more than the limit.
    let producers =
        Crowd::new(140, Behavior::Upload { bytes: 250_000, time: Duration::ZERO }, &[("stuck", 0)]);
    workload.add(Crowd { is_established: true, ..producers });
    run.nodes[2].set_frozen(true);
    workload.run_for(leader, Duration::from_secs(5));
    workload.stop_bystander(leader);
    run.nodes[2].set_frozen(false);
    workload.finish_and_check(leader);
}

//! Three combined nodes lose power at once.

use super::*;
use crate::clients::{create_topic, topic};

#[test]
#[ignore = "slow"]
fn partitions_get_leaders_although_one_node_stays_down() {
    for lost in 0..3 {
        let topology = Topology::new(Layout::Combined, Voters::Dynamic);
        let mut run = Run::of(World::new(1, false), topology, &[]);
        run.all_nodes_mut().for_each(|node| node.disk_us_max = 0);
        run.wait_for_all();
        let orders = topic(TOPIC, 3, 3, &[("min.insync.replicas", "2")]);
        run.clients.wait_for(TOPIC, create_topic(run.nodes[0].address, orders));
        run.world.run_for(Duration::from_secs(2));
        run.nodes.iter_mut().for_each(|node| node.crash(Crash::PowerLoss));
        (0..3).filter(|at| *at != lost).for_each(|at| run.start(at));
        run.world.run_for(Duration::from_secs(30));
        let metadata = run.metadata();
        for partition in metadata.image().topics.by_name(TOPIC).unwrap().partitions() {
            assert!(partition.leader >= 0 && partition.isr.len() == 2, "node {lost} is lost: {partition:?}");
        }
    }
}

//! The disk of a combined node's metadata log is full.

use storage::disk::Disk;
use storage::format::BALLAST;

use super::*;
use crate::clients::{create_topic, topic};

impl Run {
    fn combined_with_ballast(bytes: usize) -> Self {
        let topology = Topology::new(Layout::Combined, Voters::Dynamic);
        let mut run = Self::of(World::new(1, false), topology, &[]);
        run.all_nodes_mut().for_each(|node| node.disk_us_max = 0);
        run.wait_for_all();
        run.world.run_for(Duration::from_secs(2));
        run.nodes.iter().for_each(|node| node.disk.put(BALLAST, &vec![1; bytes]));
        run
    }

    fn fill_disk_of(&self, at: usize) {
        let disk = &self.nodes[at].disk;
        let space = disk.space().unwrap();
        disk.set_capacity(space.total_bytes - space.free_bytes);
    }

    /// Creates five topics, whose configs take 150 KB: more than the metadata log has preallocated.
    fn create_large_topics(&self, through: usize) {
        let replicas = format!("{}0:1", "0:1,".repeat(7500));
        for name in ["a", "b", "c", "d", "e"] {
            let topic = topic(name, 1, 1, &[("leader.replication.throttled.replicas", &replicas)]);
            self.clients.wait_for(name, create_topic(self.nodes[through].address, topic));
        }
    }
}

#[test]
fn a_quorum_whose_disks_are_all_full_still_commits() {
    let run = Run::combined_with_ballast(1 << 20);
    (0..3).for_each(|at| run.fill_disk_of(at));
    run.create_large_topics(0);
    run.world.run_for(Duration::from_secs(2));
    assert!(run.metadata().image().topics.by_name("e").is_some());
    assert!(run.nodes.iter().all(|node| node.disk.contents(BALLAST).is_none()));
}

#[test]
#[ignore = "slow"]
fn a_node_that_cannot_write_metadata_serves_no_clients_until_it_can() {
    let mut run = Run::combined_with_ballast(0);
    let active = run.active_controller().unwrap();
    let full = (active + 1) % 3;
    run.nodes[full].disk.set_capacity(4096);
    run.create_large_topics(active);
    run.world.run_for(Duration::from_secs(20));
    run.reap_all();
    assert!(!run.nodes[full].is_running());
    assert!(run.metadata().image().brokers[&run.nodes[full].id].is_fenced);
    run.start(full);
    run.world.run_for(Duration::from_secs(5));
    assert!(!run.nodes[full].is_open());
    run.heal();
    run.wait_for_all();
}

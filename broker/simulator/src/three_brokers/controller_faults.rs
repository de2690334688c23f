//! Random events in the controller quorum. In a combined node they hit the broker too.

use std::time::Duration;

use cluster::metadata::features::KRAFT_VERSION;

use super::Run;
use super::operations::UPGRADE;
use crate::node::Crash;
use crate::topology::Voters;

impl Run {
    pub(super) fn inject_controller_fault(&mut self, crash: Crash) {
        let any = self.random.below(self.quorum().len() as u64) as usize;
        let at = self.active_controller().filter(|_| self.random.one_in(2)).unwrap_or(any);
        // Requests in flight, whose outcome the fault leaves open.
        if self.random.one_in(2) {
            self.change_topics(any);
            self.world.run_steps(self.random.below(1500));
        }
        match self.random.below(14) {
            0..3 => self.quorum_mut()[at].crash(crash),
            3 => self.quorum_mut().iter_mut().for_each(|node| node.crash(crash)),
            4 => {
                let timeout = Duration::from_secs(self.random.below(10));
                self.quorum_mut()[at].stop(timeout);
            }
            5 => self.quorum()[at].set_frozen(true),
            6..9 => self.isolate_controller(at),
            9 => {
                self.world.trace(format_args!("the disk of node {} is full", self.quorum()[at].id));
                self.quorum()[at].disk.set_capacity(4096);
            }
            10..12 => self.replace_controller_disk(at),
            _ => self.change_voters(at),
        }
        if self.random.one_in(2) {
            self.world.run_for(Duration::from_millis(self.random.below(6000)));
        }
    }

    /// Partitions a controller from one or all of the others, in one direction or both.
    fn isolate_controller(&mut self, at: usize) {
        let (direction, count) = (self.random.below(3), 1 + self.random.below(2) as usize);
        let quorum = self.quorum();
        for other in quorum.iter().cycle().skip(at + 1).take(count.min(quorum.len() - 1)) {
            self.partition(quorum[at].address.ip(), other.address.ip(), direction);
        }
    }

    /// A controller loses its disk and comes back with an empty one, as a new replica. The others must be a
    /// majority without it.
    pub(super) fn replace_controller_disk(&mut self, at: usize) {
        if self.topology.voters == Voters::Static || self.quorum().len() < 3 {
            return;
        }
        self.heal();
        self.start_all();
        if !self.has_all_voters_soon() {
            return;
        }
        self.quorum_mut()[at].crash(Crash::Killed);
        if self.controllers.is_empty() && !self.becomes_dispensable(at) {
            return;
        }
        // The node that the cluster grew from would otherwise start a new one.
        let quorum_setting = self.topology.quorum_setting();
        self.quorum_mut()[at].settings.push(quorum_setting);
        self.quorum_mut()[at].replace_disk();
    }

    fn has_all_voters_soon(&self) -> bool {
        (0..5).any(|attempt| {
            self.world.run_for(Duration::from_millis(300 * attempt));
            self.restore_voters().is_none()
        })
    }

    fn change_voters(&mut self, at: usize) {
        if self.topology.voters == Voters::Static {
            self.set_feature(KRAFT_VERSION.name, 1, UPGRADE);
        } else if self.restore_voters().is_none() && self.topology.voters == Voters::Dynamic {
            let node = &self.quorum()[at];
            self.remove_voter((node.id, node.directory_id().expect("a voter is formatted")));
        }
    }
}

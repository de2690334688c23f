//! The phases without faults: the quorum has to recover, and then to replace its leader quickly.

use cluster::quorum::{Quorum, ReplicaKey};

use super::disk::key;
use super::driver::Node;
use super::network::Release;
use super::{Event, Reached, World};

/// From the death of a leader, or from its resignation, to its successor's first commit.
const FAILOVER_MAX_MS: u64 = 400;
const HANDOVER_MAX_MS: u64 = 300;
/// The time to recover, in fetch timeouts.
const RECOVERY_TIMEOUTS_MAX: u64 = 40;

/// The nodes that have to follow the leader.
#[derive(Clone, Copy, PartialEq)]
enum Followers {
    All,
    /// All but the observers in a later epoch: a stranded node, and those that have asked it for the leader.
    NotAhead,
}

impl World {
    pub(super) fn check_liveness(&mut self) {
        self.stop_faults();
        if !self.has_pre_votes() && self.has_stranded_node() {
            self.coverage.stranded_runs += 1;
            return self.check_recovery(Followers::NotAhead);
        }
        self.check_recovery(Followers::All);
        self.check_failover();
    }

    fn stop_faults(&mut self) {
        self.network.fault_odds = None;
        self.events.retain(|_, event| !matches!(**event, Event::Start(_)));
        for id in 0..self.plan.nodes {
            let Some(process) = &mut self.nodes[id].process else { continue };
            process.effects_left = None;
            if process.is_stopping {
                self.kill(id, true);
            }
        }
        self.heal(0);
        // By then every delayed message has arrived, and every lost one has timed out.
        self.run_for(3 * self.plan.timeouts.fetch_ms);
    }

    fn has_pre_votes(&self) -> bool {
        self.plan.release.is_none_or(|it| it == Release::Latest)
    }

    /// Without pre-votes, a removed voter that is in a later epoch than the leader, and knows none of the
    /// current voters, cannot follow until they reach that epoch. It may have the record of its removal: after
    /// a restart, it does not know that this was committed.
    fn has_stranded_node(&self) -> bool {
        let Some(leader) = self.established_leader() else { return false };
        self.nodes.iter().any(|node| {
            let known = node.disk.voters();
            let is_current = |it: &ReplicaKey| leader.voters().iter().any(|voter| it.names(key(voter)));
            node.disk.election.epoch > leader.leadership().epoch
                && known.iter().chain(&node.disk.previous_voters()).any(|it| it.names(node.disk.key))
                && !known.iter().any(is_current)
        })
    }

    fn check_recovery(&mut self, followers: Followers) {
        self.await_agreement(followers);
        let committed = self.history.committed.len();
        self.propose(0);
        self.await_agreement(followers);
        assert!(self.history.committed.len() > committed, "the recovered quorum commits");
    }

    fn await_agreement(&mut self, followers: Followers) {
        let deadline_ms = self.now_ms + RECOVERY_TIMEOUTS_MAX * self.plan.timeouts.fetch_ms;
        while let Err(missing) = self.check_agreement(followers) {
            assert!(self.now_ms < deadline_ms, "liveness: {missing}");
            if self.nodes.iter().filter_map(Node::quorum).all(|it| it.kraft_version() == 0) {
                self.upgrade(0);
            }
            self.run_for(self.plan.timeouts.fetch_ms / 4);
        }
    }

    fn check_agreement(&self, followers: Followers) -> Result<(), &'static str> {
        let require = |holds: bool, what| if holds { Ok(()) } else { Err(what) };
        let leader = self.established_leader().ok_or("a leader commits")?;
        require(leader.kraft_version() == 1 || !self.can_upgrade(), "a static quorum can be upgraded")?;
        for node in &self.nodes {
            let quorum = node.quorum().ok_or("every node runs")?;
            let listed = leader.voters().iter().find(|voter| key(voter) == node.disk.key);
            let is_ahead = quorum.leadership().epoch > leader.leadership().epoch;
            if followers == Followers::NotAhead && is_ahead && listed.is_none() {
                continue;
            }
            let [own, leaders] =
                [quorum, leader].map(|it| (it.leadership().epoch, it.leadership().leader_id));
            require(own == leaders, "every node follows the leader")?;
            require(quorum.high_watermark() == leader.end_offset(), "every node commits the whole log")?;
            require(listed.is_none_or(|it| it.endpoints[0].host == node.host), "endpoints are updated")?;
        }
        require(!self.plan.auto_join || !self.lists_lost_disk(leader), "a new disk replaces the lost one")
    }

    fn established_leader(&self) -> Option<&Quorum> {
        self.nodes[self.leader()?].quorum().filter(|it| it.established_epoch().is_some())
    }

    fn lists_lost_disk(&self, leader: &Quorum) -> bool {
        self.lost_disk.as_ref().is_some_and(|lost| leader.voters().iter().any(|voter| key(voter) == lost.key))
    }

    fn check_failover(&mut self) {
        if self.plan.auto_join && self.can_upgrade() {
            self.check_auto_join();
        }
        let (id, leader) = self.leader().zip(self.established_leader()).expect("the quorum has recovered");
        if leader.voters().len() < 3 || self.lists_lost_disk(leader) {
            return;
        }
        // Sometimes the followers differ in what they have fetched.
        if self.random.one_in(2) {
            self.propose(id);
            let pause_ms = self.random.below(12);
            self.run_for(pause_ms);
        }
        let (began_ms, is_graceful) = (self.now_ms, self.random.one_in(3));
        if is_graceful {
            self.shut_down(id)
        } else {
            self.kill(id, true)
        }
        let has_pre_votes = self.has_pre_votes();
        let limit_ms = match (has_pre_votes, is_graceful) {
            (true, true) => HANDOVER_MAX_MS,
            (true, false) => FAILOVER_MAX_MS,
            // A voter that is behind cannot find that out without spending an epoch.
            (false, _) => RECOVERY_TIMEOUTS_MAX * self.plan.timeouts.fetch_ms,
        };
        while self.established_leader().is_none() {
            assert!(self.now_ms - began_ms < limit_ms, "liveness: a leader is replaced within {limit_ms} ms");
            self.run_for(5);
        }
        if has_pre_votes {
            self.coverage.count(if is_graceful { Reached::Handover } else { Reached::FastFailover });
            self.coverage.failover_max_ms = self.now_ms - began_ms;
        }
    }

    /// A node that was removed stays out until it restarts. Then it joins again.
    fn check_auto_join(&mut self) {
        let deadline_ms = self.now_ms + RECOVERY_TIMEOUTS_MAX * self.plan.timeouts.fetch_ms;
        for id in 0..self.plan.nodes {
            let is_voter = |world: &Self| world.nodes[id].disk.voters().contains(&world.nodes[id].disk.key);
            if is_voter(self) {
                continue;
            }
            self.kill(id, true);
            self.start(id);
            while !is_voter(self) {
                assert!(self.now_ms < deadline_ms, "liveness: node {id} joins by itself");
                self.run_for(self.plan.timeouts.fetch_ms / 4);
            }
            self.coverage.count(Reached::AutoJoin);
        }
        self.await_agreement(Followers::All);
        if self.lost_disk.is_some() {
            self.coverage.count(Reached::LostDiskReplaced);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::quorum::explore;

    /// It restarts with the record of its removal, and the only voter that it knows is then removed too.
    #[test]
    fn the_quorum_recovers_beside_a_stranded_voter_that_knows_of_its_removal() {
        assert_eq!(explore(8_131_191_959_423_402, false).stranded_runs, 1);
    }
}

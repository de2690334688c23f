//! The first phase of a run: faults, proposals and the requests of operators.

use cluster::quorum::{Input, ReplicaKey, Request, Role};
use protocol::ids::Uuid;
use protocol::messages::add_raft_voter_request::Listener;
use protocol::messages::{AddRaftVoterRequest, RemoveRaftVoterRequest};
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;

use super::disk::{Disk, HOSTS, LISTENER};
use super::network::Release;
use super::{Event, Reached, World};

type Action = fn(&mut World, usize);

/// Each action with its greatest weight. A seed draws its own weights, so that some runs are all of one kind.
const ACTIONS: [(u64, Action); 14] = [
    (12, World::propose),
    (4, World::take_snapshot),
    (5, World::add_voter),
    (5, World::remove_voter),
    (3, World::upgrade),
    (4, World::kill_now),
    (6, World::kill_soon),
    (2, World::restart_gracefully),
    (2, World::freeze),
    (2, World::fill_disk),
    (2, World::lose_disk),
    (5, World::partition),
    (4, World::heal),
    (3, World::kill_in_election),
];
const ACTIONS_PER_RUN: usize = 36;

impl World {
    pub(super) fn run_faults(&mut self) {
        let mut actions: Vec<Action> = vec![Self::propose, Self::heal];
        for (weight, action) in ACTIONS {
            let weight = if self.random.one_in(4) { 0 } else { 1 + self.random.below(weight) };
            actions.extend((0..weight).map(|_| action));
        }
        self.network.fault_odds = [8, 30, 100].get(self.random.below(4) as usize).copied();
        for _ in 0..ACTIONS_PER_RUN {
            // Bursts hit the quorum in the middle of an exchange, and pauses let it get somewhere.
            let fetch_ms = self.plan.timeouts.fetch_ms;
            let pause_max_ms = if self.leader().is_some() {
                [2, 20, fetch_ms / 2, fetch_ms]
            } else {
                [20, fetch_ms, fetch_ms, fetch_ms]
            };
            let pause_max_ms = pause_max_ms[self.random.below(4) as usize];
            let pause_ms = self.random.below(pause_max_ms);
            self.run_for(pause_ms);
            let any = self.any_node();
            let target = self.leader().filter(|_| self.random.one_in(2)).unwrap_or(any);
            actions[self.random.below(actions.len() as u64) as usize](self, target);
        }
    }

    fn any_node(&mut self) -> usize {
        self.random.below(self.plan.nodes as u64) as usize
    }

    /// The target if it leads, even an old epoch, and otherwise the latest leader.
    fn leader_or(&self, id: usize) -> usize {
        if self.nodes[id].led_epoch().is_some() { id } else { self.leader().unwrap_or(id) }
    }

    pub(super) fn propose(&mut self, id: usize) {
        let id = self.leader_or(id);
        let Some(quorum) = self.nodes[id].quorum() else { return };
        let (epoch, base_offset) = (quorum.leadership().epoch, quorum.end_offset());
        let mut batches = Vec::new();
        for _ in 0..=self.random.below(2) {
            let mut batch = BatchBuilder::new(BatchHeader::default());
            for _ in 0..=self.random.below(2) {
                batch.append(0, None, Some(&self.next_serial().to_be_bytes()), &[]).expect("it is small");
            }
            batches.extend(batch.build().expect("it is small"));
        }
        self.submit(id, None, |token| Input::Propose { token, epoch, base_offset, batches });
    }

    fn take_snapshot(&mut self, id: usize) {
        let node = &mut self.nodes[id];
        let Some(high_watermark) = node.quorum().map(|it| it.high_watermark()).filter(|it| *it > 0) else {
            return;
        };
        let disk = &mut node.disk;
        disk.snapshotted = disk.batches_below(high_watermark);
        let snapshot = disk.log[disk.snapshotted - 1].snapshot_id();
        self.step(id, Input::SnapshotTaken(snapshot));
        let disk = &mut self.nodes[id].disk;
        let trimmed = disk.snapshotted.saturating_sub(self.random.below(3) as usize);
        if trimmed > disk.trimmed {
            disk.trimmed = trimmed;
            let start_offset = disk.log[trimmed - 1].end_offset;
            self.coverage.count(Reached::LogTrimmed);
            self.step(id, Input::LogTrimmed { start_offset });
        }
    }

    fn add_voter(&mut self, id: usize) {
        let leader = self.leader_or(id);
        let voters = self.nodes[leader].disk.voters();
        let first = self.any_node();
        let mut nodes = self.nodes[first..].iter().chain(&self.nodes);
        let Some(node) = nodes.find(|node| !voters.contains(&node.disk.key)) else { return };
        let ReplicaKey { id: voter_id, directory_id: voter_directory_id } = node.disk.key;
        let request = AddRaftVoterRequest {
            voter_id,
            voter_directory_id,
            listeners: vec![Listener {
                name: LISTENER.into(),
                host: node.host.into(),
                port: voter_id as u16,
            }],
            ack_when_committed: self.random.one_in(2),
            cluster_id: None,
            timeout_ms: 0,
        };
        self.request(leader, Request::AddRaftVoter(request));
    }

    fn remove_voter(&mut self, id: usize) {
        let leader = self.leader_or(id);
        let voters = self.nodes[leader].disk.voters();
        let Some(&voter) = voters.get(self.random.below(voters.len().max(1) as u64) as usize) else { return };
        // The voters that are left must be able to do without the lost one.
        if voters.len() > 3 || self.lost_disk.as_ref().is_none_or(|lost| lost.key == voter) {
            let request = RemoveRaftVoterRequest {
                cluster_id: None,
                voter_id: voter.id,
                voter_directory_id: voter.directory_id,
            };
            self.request(leader, Request::RemoveRaftVoter(request));
        }
    }

    fn request(&mut self, id: usize, request: Request) {
        self.submit(id, None, |token| Input::Request { token, listener: LISTENER.into(), request });
    }

    pub(super) fn upgrade(&mut self, id: usize) {
        let id = self.leader_or(id);
        if let Some(epoch) = self.nodes[id].led_epoch().filter(|_| self.can_upgrade()) {
            self.submit(id, None, |token| Input::UpgradeVersion { token, epoch, validate_only: false });
        }
    }

    pub(super) fn can_upgrade(&self) -> bool {
        self.plan.release != Some(Release::BeforeDynamicVoters)
    }

    fn kill_now(&mut self, id: usize) {
        self.coverage.count(Reached::Kill);
        if self.random.one_in(4) {
            self.nodes[id].host = HOSTS[self.random.below(2) as usize];
        }
        self.crash(id);
    }

    fn kill_soon(&mut self, id: usize) {
        if let Some(process) = &mut self.nodes[id].process {
            process.effects_left = Some(self.random.below(8));
        }
        self.propose(id);
    }

    /// Kills the leader, and some of the others in the middle of the election or just after it.
    fn kill_in_election(&mut self, id: usize) {
        self.crash(self.leader_or(id));
        for process in self.nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
            process.effects_left = self.random.one_in(2).then(|| self.random.below(24));
        }
    }

    fn restart_gracefully(&mut self, id: usize) {
        self.shut_down(id);
        let at_ms = self.now_ms + self.plan.timeouts.fetch_ms / 2;
        self.schedule(at_ms, Event::Start(id));
    }

    pub(super) fn shut_down(&mut self, id: usize) {
        if let Some(process) = &mut self.nodes[id].process {
            process.is_stopping = true;
            self.step(id, Input::Shutdown);
        }
    }

    fn freeze(&mut self, id: usize) {
        if let Some(process) = &mut self.nodes[id].process {
            let until_ms = self.now_ms + self.random.below(2 * self.plan.timeouts.fetch_ms);
            process.busy_until_ms = process.busy_until_ms.max(until_ms);
            self.coverage.count(Reached::Freeze);
        }
    }

    fn fill_disk(&mut self, id: usize) {
        self.nodes[id].disk.is_full = true;
        self.propose(id);
    }

    /// Once per run, and only where KRaft can survive it: with three voters or more that have all caught up
    /// once, none of them static, and not in the middle of a voter change, when the most recent log can be
    /// that of a node that does not stand.
    fn lose_disk(&mut self, id: usize) {
        let committed = &self.history.committed;
        let is_redundant = |disk: &Disk| {
            let is_changing = disk.log.iter().skip(committed.len().max(1)).any(|it| it.has_voters_record);
            let lacks_vote = disk.is_incomplete && disk.voters().contains(&disk.key);
            !lacks_vote && (!disk.holds(committed) || !is_changing && !matches!(disk.voters().len(), 1 | 2))
        };
        if self.plan.is_static
            || self.lost_disk.is_some()
            || !self.nodes.iter().all(|it| is_redundant(&it.disk))
        {
            return;
        }
        self.crash(id);
        let key = ReplicaKey { id: id as i32, directory_id: Uuid::from_u64_pair(2, id as u64) };
        self.lost_disk = Some(std::mem::replace(&mut self.nodes[id].disk, Disk::formatted(key, &[])));
        self.trace(format_args!("n{id} loses its disk"));
        self.coverage.count(Reached::LostDisk);
    }

    /// Isolates a node from some or all others, in one direction or both.
    fn partition(&mut self, id: usize) {
        let (is_total, directions) = (self.random.one_in(2), self.random.below(4));
        self.network.blocked.clear();
        for other in (0..self.plan.nodes).filter(|_| is_total || self.random.one_in(2)) {
            self.network.blocked.extend((directions != 0).then_some((id, other)));
            self.network.blocked.extend((directions != 1).then_some((other, id)));
        }
        self.trace(format_args!("the network is partitioned: {:?}", self.network.blocked));
        self.coverage.count(Reached::Partition);
        // A leader that is isolated goes on writing, and may change its voters.
        if self.nodes[id].quorum().is_some_and(|it| it.leadership().role == Role::Leader) {
            if self.random.one_in(4) { self.remove_voter(id) } else { self.propose(id) }
        }
    }

    pub(super) fn heal(&mut self, _: usize) {
        self.trace(format_args!("the network and the disks are repaired"));
        self.network.blocked.clear();
        for id in 0..self.plan.nodes {
            self.nodes[id].disk.is_full = false;
            self.start(id);
        }
    }
}

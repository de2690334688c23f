//! Safety: the invariants of the TLA+ specification of KRaft with reconfiguration, and a few stronger ones.
//!
//! Each is checked after every effect that could break it, against the disks and not against what the state
//! machines believe.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cluster::quorum::{Election, Leadership, ReplicaKey, Response, Role};

use super::disk::{Batch, Disk};
use super::{Reached, World};

/// What has happened in the whole quorum.
#[derive(Default)]
pub(super) struct History {
    pub(super) committed: Vec<Rc<Batch>>,
    /// For each epoch that has committed, how many batches were committed by its end.
    committed_by_epoch: BTreeMap<i32, usize>,
    /// The digest of every batch ever written, by epoch and offset.
    batches: BTreeMap<(i32, i64), u64>,
    /// The winner of each epoch, and the epochs in which it has begun to lead.
    winners: BTreeMap<i32, ReplicaKey>,
    led_epochs: BTreeSet<i32>,
    candidacies: BTreeSet<i32>,
    /// The candidate that each replica has granted its vote to, by epoch.
    votes: BTreeMap<(i32, ReplicaKey), i32>,
}

impl World {
    /// Before `quorum-state` is written.
    pub(super) fn check_election(&mut self, id: usize, election: Election) {
        let disk = &self.nodes[id].disk;
        assert!(election.epoch >= disk.election.epoch, "an epoch never goes back");
        if election.leader_id == Some(disk.key.id) {
            let winner = *self.history.winners.entry(election.epoch).or_insert(disk.key);
            assert_eq!(winner, disk.key, "one leader per epoch");
        }
        self.check_named_leader(election.epoch, election.leader_id.unwrap_or(-1));
    }

    pub(super) fn check_leadership(&mut self, id: usize, Leadership { role, epoch, .. }: Leadership) {
        let disk = &self.nodes[id].disk;
        match role {
            Role::Leader => {
                assert!(self.history.led_epochs.insert(epoch), "one leader per epoch, and it leads once");
                let earlier = self.history.committed_by_epoch.range(..epoch).map(|(_, count)| *count).max();
                let committed = &self.history.committed[..earlier.unwrap_or(0)];
                assert!(disk.holds(committed), "leader completeness: node {id} lacks committed records");
                self.coverage.count(Reached::Election);
                if !disk.voters().iter().any(|voter| voter.names(disk.key)) {
                    self.coverage.count(Reached::LeavingVoterElected);
                }
            }
            Role::Candidate => {
                if !self.history.candidacies.insert(epoch) {
                    self.coverage.count(Reached::ContestedEpoch);
                }
                self.check_vote(id, epoch, id as i32);
            }
            Role::Resigned => self.coverage.count(Reached::Resignation),
            Role::Unattached | Role::Prospective | Role::Follower => {}
        }
    }

    /// When a node lets a candidate know that it has its vote.
    pub(super) fn check_vote(&mut self, id: usize, epoch: i32, candidate: i32) {
        let first = *self.history.votes.entry((epoch, self.nodes[id].disk.key)).or_insert(candidate);
        assert_eq!(first, candidate, "one vote per epoch: node {id} voted twice in epoch {epoch}");
    }

    pub(super) fn check_response(&self, response: &Response) {
        let named = match response {
            Response::Vote(it) => {
                it.topics.first().map(|it| &it.partitions[0]).map(|it| (it.leader_epoch, it.leader_id))
            }
            Response::Fetch(it) => {
                let leader = it.responses.first().map(|it| &it.partitions[0].current_leader);
                leader.map(|it| (it.leader_epoch, it.leader_id))
            }
            _ => None,
        };
        if let Some((epoch, leader_id)) = named {
            self.check_named_leader(epoch, leader_id);
        }
    }

    fn check_named_leader(&self, epoch: i32, leader_id: i32) {
        let winner = self.history.winners.get(&epoch).map(|it| it.id);
        assert!(
            leader_id < 0 || winner == Some(leader_id),
            "only the winner of epoch {epoch} is named its leader"
        );
    }

    /// After a batch is appended.
    pub(super) fn check_append(&mut self, id: usize) {
        let disk = &self.nodes[id].disk;
        let batch = &disk.log[disk.log.len() - 1];
        assert!(batch.epoch <= disk.election.epoch, "an epoch is durable before its records are");
        let digest = *self.history.batches.entry((batch.epoch, batch.base_offset)).or_insert_with(|| {
            assert_eq!(
                self.history.winners.get(&batch.epoch),
                Some(&disk.key),
                "only the leader writes records"
            );
            batch.digest
        });
        assert_eq!(
            digest, batch.digest,
            "log matching: logs with the same epoch at an offset agree up to it"
        );
        if self.nodes[id].led_epoch().is_some() {
            self.check_voter_change(id);
        }
        self.check_electable();
    }

    /// After the leader appends a batch.
    fn check_voter_change(&self, id: usize) {
        let (disk, committed) = (&self.nodes[id].disk, self.history.committed.len());
        let last = disk.log.len() - 1;
        if disk.voters_after(last).len() != disk.voters().len() {
            let is_first = !disk.log[..last].iter().skip(committed).any(|batch| batch.has_voters_record);
            assert!(is_first, "one voter change at a time");
            let has_committed = self.history.committed.iter().any(|batch| batch.epoch == disk.election.epoch);
            assert!(has_committed, "a leader commits in its epoch before it changes the voters");
        }
    }

    pub(super) fn check_commit(&mut self, id: usize, high_watermark: i64) {
        let disk = &self.nodes[id].disk;
        let (count, known) = (disk.batches_below(high_watermark), self.history.committed.len());
        assert!(disk.holds(&self.history.committed[..count.min(known)]), "a committed record never changes");
        if count <= known {
            return;
        }
        let epoch = disk.election.epoch;
        assert_eq!(self.history.winners.get(&epoch), Some(&disk.key), "only the leader commits new records");
        // A disk that was lost after its acknowledgement still counts.
        let disks = self.nodes.iter().map(|node| &node.disk).chain(&self.lost_disk);
        let holders = disks.filter(|it| it.holds(&disk.log[..count]));
        assert!(is_majority(&disk.voters(), holders), "committed records are on a majority of the voters");
        self.history.committed.extend_from_slice(&disk.log[known..count]);
        self.history.committed_by_epoch.insert(epoch, count);
        (known..count).for_each(|at| self.count_committed(id, at));
        self.check_electable();
    }

    fn count_committed(&mut self, id: usize, at: usize) {
        let disk = &self.nodes[id].disk;
        self.coverage.count(Reached::Commit);
        if disk.log[at].epoch < disk.election.epoch {
            self.coverage.count(Reached::CommitOfEarlierEpoch);
        }
        if at == 0 || !disk.log[at].has_voters_record {
            return;
        }
        let (before, after) = (disk.voters_after(at), disk.voters_after(at + 1));
        let kept = after.iter().filter(|voter| before.iter().any(|it| it.names(**voter))).count();
        self.coverage.count(match (before.len() - kept, after.len() - kept) {
            _ if disk.log[at - 1].voters.is_none() => Reached::Upgrade,
            (0, 0) => Reached::VoterUpdated,
            (0, 1) => Reached::VoterAdded,
            (1, 0) if after.contains(&disk.key) => Reached::VoterRemoved,
            (1, 0) => Reached::LeaderRemoved,
            _ => panic!("a voters record changes one voter: {before:?} became {after:?}"),
        });
    }

    /// No committed record can be lost: a log that lacks one is less recent than the logs of so many of its
    /// voters that it cannot win. This finds a violation without waiting for the election that would show it.
    pub(super) fn check_electable(&self) {
        let disks = self.nodes.iter().map(|node| &node.disk);
        for disk in disks.clone().filter(|disk| !disk.holds(&self.history.committed)) {
            let supporters = disks.clone().filter(|it| it.recency() <= disk.recency());
            let can_win = is_majority(&disk.voters(), supporters);
            assert!(!can_win, "no committed record is lost: {} lacks one and could be elected", disk.key);
        }
    }

    /// After a step and its writes.
    pub(super) fn check_index(&self, id: usize) {
        let node = &self.nodes[id];
        let Some(quorum) = node.quorum() else { return };
        assert_eq!(quorum.end_offset(), node.disk.recency().1, "the index describes the log");
        assert_eq!(quorum.leadership().epoch, node.disk.election.epoch, "the epoch is durable");
    }
}

fn is_majority<'a>(voters: &[ReplicaKey], disks: impl Iterator<Item = &'a Disk>) -> bool {
    2 * disks.filter(|disk| voters.iter().any(|voter| voter.names(disk.key))).count() > voters.len()
}

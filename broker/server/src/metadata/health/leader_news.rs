//! Brokers tell each other of new leaders in PeerHealth, so that one whose metadata has stopped advancing can
//! still redirect its clients. This module does no I/O.
//!
//! Each message has the metadata offset up to which its sender knows the leaders, and the recent changes
//! beyond the receiver's. Healthy brokers therefore send none, and lost ones are repeated.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use protocol::leader_hint::CurrentLeader;

use crate::context::successors::Successors;
use crate::placement::PartitionId;

/// A healthy peer gets a change from the controller within this time.
const PROPAGATION_MS: i64 = 100;
/// Bounds the changes that are kept for peers, and those taken from them.
const CHANGES_MAX: usize = 32_768;
const CHANGES_PER_MESSAGE: usize = 2048;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaderChange {
    /// The offset of its record in the metadata log.
    pub(crate) offset: i64,
    pub(crate) id: PartitionId,
    pub(crate) leader: CurrentLeader,
}

/// Core 0's side of the exchange.
#[derive(Default)]
pub(crate) struct LeaderNews {
    /// This broker's latest changes by offset, and when it applied them.
    applied: VecDeque<(LeaderChange, i64)>,
    /// The offset that each peer has last reported, and when.
    peers: BTreeMap<i32, (i64, i64)>,
    /// The offset of the latest change that a peer has sent.
    received_offset: i64,
    successors: Successors,
    published_version: u64,
}

impl LeaderNews {
    pub(crate) fn record_applied(&mut self, change: LeaderChange, now_ms: i64) {
        if self.applied.len() == CHANGES_MAX {
            self.applied.pop_front();
        }
        self.applied.push_back((change, now_ms));
    }

    /// The offset to report to peers.
    pub(crate) fn known_offset(&self, image_offset: i64) -> i64 {
        image_offset.max(self.received_offset)
    }

    pub(crate) fn record_peer_offset(&mut self, peer: i32, offset: i64, now_ms: i64) {
        self.peers.insert(peer, (offset, now_ms));
    }

    /// The changes that a peer should have had when it last reported. Each report is answered once.
    pub(crate) fn take_missed_by(&mut self, peer: i32) -> Vec<LeaderChange> {
        let Some((offset, reported_ms)) = self.peers.remove(&peer) else { return Vec::new() };
        let unknown = self.applied.range(self.applied.partition_point(|(it, _)| it.offset <= offset)..);
        let missed = unknown.take_while(|(_, applied_ms)| applied_ms + PROPAGATION_MS <= reported_ms);
        missed.take(CHANGES_PER_MESSAGE).map(|(change, _)| *change).collect()
    }

    pub(crate) fn receive(&mut self, change: LeaderChange, node_id: i32, image_offset: i64) {
        if change.offset <= self.known_offset(image_offset) {
            return;
        }
        self.received_offset = change.offset;
        // This broker cannot lead in an epoch that its metadata lacks.
        if change.leader.leader_id != node_id && self.successors.leaders.len() < CHANGES_MAX {
            Arc::make_mut(&mut self.successors.leaders).insert(change.id, change.leader);
            self.successors.version += 1;
        }
    }

    /// Returns the successors if they have changed. The peers' are dropped once the metadata has them all.
    pub(crate) fn update(&mut self, image_offset: i64, is_isolated: bool) -> Option<Successors> {
        let successors = &mut self.successors;
        if image_offset >= self.received_offset && !successors.leaders.is_empty() {
            successors.leaders = Arc::default();
            successors.version += 1;
        }
        successors.version += u64::from(successors.is_isolated != is_isolated);
        successors.is_isolated = is_isolated;
        let published = std::mem::replace(&mut self.published_version, successors.version);
        (published != successors.version).then(|| successors.clone())
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::Uuid;

    use super::*;

    fn change(offset: i64, index: i32, leader_id: i32) -> LeaderChange {
        let id = PartitionId { topic: Uuid([1; 16]), index };
        LeaderChange { offset, id, leader: CurrentLeader { leader_id, leader_epoch: offset as i32 } }
    }

    #[test]
    fn a_peer_gets_only_what_it_should_have_had() {
        let mut news = LeaderNews::default();
        news.record_applied(change(10, 0, 2), 1000);
        news.record_applied(change(20, 1, 2), 2000);
        for (offset, now_ms, expected) in
            [(9, 1050, &[][..]), (9, 2050, &[10]), (9, 2100, &[10, 20]), (10, 9000, &[20]), (20, 9000, &[])]
        {
            news.record_peer_offset(1, offset, now_ms);
            let sent: Vec<i64> = news.take_missed_by(1).iter().map(|it| it.offset).collect();
            assert_eq!(sent, expected, "offset {offset} at {now_ms} ms");
            assert!(news.take_missed_by(1).is_empty());
        }
    }

    #[test]
    fn many_changes_arrive_in_several_messages_and_end_with_the_lag() {
        let (mut current, mut stale) = (LeaderNews::default(), LeaderNews::default());
        (1..=3000).for_each(|index| current.record_applied(change(index.into(), index, 2), 0));
        for expected in [2048, 952, 0] {
            current.record_peer_offset(1, stale.known_offset(0), 1000);
            let sent = current.take_missed_by(1);
            assert_eq!(sent.len(), expected);
            sent.into_iter().for_each(|it| stale.receive(it, 1, 0));
        }
        assert_eq!(stale.update(2999, false).unwrap().leaders.len(), 3000);
        assert!(stale.update(3000, false).unwrap().leaders.is_empty());
    }

    #[test]
    fn older_changes_and_own_leaderships_are_ignored() {
        let mut news = LeaderNews::default();
        for received in [change(5, 7, 2), change(20, 0, 3), change(10, 0, 2), change(30, 1, 1)] {
            news.receive(received, 1, 5);
        }
        assert!(news.update(5, false).unwrap().leaders.values().eq([&change(20, 0, 3).leader]));
        assert_eq!(news.known_offset(5), 30);
    }
}

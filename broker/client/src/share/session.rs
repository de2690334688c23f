//! A member's share session on one broker. It builds the requests, and does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::Uuid;
use protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use protocol::messages::share_fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest};

use super::locks::{Locks, PartitionId};
use super::member::Member;

#[derive(Default)]
pub(super) struct Session {
    /// The epoch of the next request; 0 opens the session.
    epoch: i32,
    partitions: BTreeSet<PartitionId>,
}

const CLOSE_EPOCH: i32 = -1;
/// The acquire mode that never exceeds `max_records`. Releasing a surplus would use up its deliveries.
const RECORD_LIMIT: i8 = 1;
const FETCH_BYTES_MAX: i32 = 4 << 20;

impl Session {
    pub(super) fn fetch_request(
        &mut self,
        member: &Member,
        partitions: BTreeSet<PartitionId>,
        records_max: i32,
        wait_ms: i32,
    ) -> ShareFetchRequest {
        let partition = |partition_index| FetchPartition { partition_index, ..Default::default() };
        let topics = by_topic(partitions.iter().map(|(topic, index)| (*topic, partition(*index))))
            .map(|(topic_id, partitions)| FetchTopic { topic_id, partitions })
            .collect();
        let forgotten_topics_data = by_topic(self.partitions.difference(&partitions).copied())
            .map(|(topic_id, partitions)| ForgottenTopic { topic_id, partitions })
            .collect();
        self.partitions = partitions;
        ShareFetchRequest {
            group_id: Some(member.group.clone()),
            member_id: Some(member.id.clone()),
            share_session_epoch: self.next_epoch(),
            max_wait_ms: wait_ms,
            min_bytes: 1,
            max_bytes: FETCH_BYTES_MAX,
            max_records: records_max,
            batch_size: records_max,
            share_acquire_mode: RECORD_LIMIT,
            is_renew_ack: false,
            topics,
            forgotten_topics_data,
        }
    }

    pub(super) fn acknowledge_request(
        &mut self,
        member: &Member,
        topics: Vec<AcknowledgeTopic>,
        is_renew_ack: bool,
    ) -> ShareAcknowledgeRequest {
        ShareAcknowledgeRequest {
            group_id: Some(member.group.clone()),
            member_id: Some(member.id.clone()),
            share_session_epoch: self.next_epoch(),
            is_renew_ack,
            topics,
        }
    }

    /// The broker then releases the records that the member still holds.
    pub(super) fn close_request(mut self, member: &Member) -> ShareAcknowledgeRequest {
        self.epoch = CLOSE_EPOCH;
        self.acknowledge_request(member, Vec::new(), false)
    }

    fn next_epoch(&mut self) -> i32 {
        let epoch = self.epoch;
        self.epoch = epoch.checked_add(1).unwrap_or(1);
        epoch
    }
}

/// Collects the batches that `select` returns for each partition.
pub(super) fn acknowledge_topics(
    locks: &mut BTreeMap<PartitionId, Locks>,
    select: fn(&mut Locks) -> Vec<AcknowledgementBatch>,
) -> Vec<AcknowledgeTopic> {
    let partitions = locks.iter_mut().map(|(&(topic, partition_index), locks)| {
        (topic, AcknowledgePartition { partition_index, acknowledgement_batches: select(locks) })
    });
    by_topic(partitions.filter(|(_, it)| !it.acknowledgement_batches.is_empty()))
        .map(|(topic_id, partitions)| AcknowledgeTopic { topic_id, partitions })
        .collect()
}

fn by_topic<T>(items: impl Iterator<Item = (Uuid, T)>) -> impl Iterator<Item = (Uuid, Vec<T>)> {
    let mut topics: BTreeMap<Uuid, Vec<T>> = BTreeMap::new();
    items.for_each(|(topic, item)| topics.entry(topic).or_default().push(item));
    topics.into_iter()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_apis_advance_the_epoch_and_revoked_partitions_are_forgotten() {
        let (member, mut session) = (Member::new("g".to_owned(), "m".to_owned()), Session::default());
        let opening = session.fetch_request(&member, [(Uuid::ONE, 0), (Uuid::ONE, 1)].into(), 1, 0);
        assert_eq!((opening.share_session_epoch, opening.topics[0].partitions.len()), (0, 2));
        assert_eq!(session.acknowledge_request(&member, Vec::new(), false).share_session_epoch, 1);
        let next = session.fetch_request(&member, [(Uuid::ONE, 1)].into(), 1, 0);
        assert_eq!((next.share_session_epoch, &next.forgotten_topics_data[0].partitions), (2, &vec![0]));
        session.epoch = i32::MAX;
        assert_eq!([session.next_epoch(), session.next_epoch()], [i32::MAX, 1]);
        assert_eq!(session.close_request(&member).share_session_epoch, -1);
    }
}

//! The follower's side of an incremental fetch session (KIP-227), in which a request names only the changes.

use std::collections::BTreeMap;

use config::replication::Replication;
use protocol::ids::Uuid;
use protocol::messages::FetchRequest;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic, ReplicaState};

use crate::partition::follower::FetchPosition;
use crate::placement::PartitionId;

/// A fetch session with one leader. Its `id` is 0 until the leader has created it.
#[derive(Default)]
pub(super) struct Session {
    id: i32,
    epoch: i32,
    /// The positions that the leader will know after the next request. A failed request ends the session.
    positions: BTreeMap<PartitionId, FetchPosition>,
    /// The partitions that the next request adds, changes or, with `None`, removes.
    updates: Vec<(PartitionId, Option<FetchPosition>)>,
    /// When each partition last got records, as a sequence number. The leader fills its response in request
    /// order, so the partitions that have waited longest go first.
    last_served: BTreeMap<PartitionId, u64>,
    serve_count: u64,
}

impl Session {
    /// Sets a partition's fetch position, at most once per request. `None` removes the partition.
    pub(super) fn update(&mut self, id: PartitionId, position: Option<FetchPosition>) {
        let before = match position {
            Some(position) => self.positions.insert(id, position),
            None => {
                self.last_served.remove(&id);
                self.positions.remove(&id)
            }
        };
        if before != position {
            self.updates.push((id, position));
        }
    }

    /// The position from which the leader reads a partition.
    pub(super) fn position(&self, id: PartitionId) -> Option<FetchPosition> {
        self.positions.get(&id).copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }

    /// Builds a request with the updates since the last response.
    pub(super) fn request(&self, node_id: i32, broker_epoch: i64, replication: &Replication) -> FetchRequest {
        let mut changed: Vec<_> = self.updates.iter().filter_map(|(id, it)| Some((*id, (*it)?))).collect();
        if !self.is_incremental() {
            changed.sort_by_key(|(id, _)| self.last_served.get(id));
        }
        let partition = |(id, position): &(PartitionId, FetchPosition)| FetchPartition {
            partition: id.index,
            current_leader_epoch: position.leader_epoch,
            fetch_offset: position.offset,
            last_fetched_epoch: position.last_epoch,
            log_start_offset: position.log_start_offset,
            partition_max_bytes: replication.fetch_max_bytes,
            ..FetchPartition::default()
        };
        let topics = changed.chunk_by(|(one, _), (next, _)| one.topic == next.topic).map(|run| FetchTopic {
            topic_id: run[0].0.topic,
            partitions: run.iter().map(partition).collect(),
            ..FetchTopic::default()
        });
        let mut forgotten: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
        for (id, _) in self.updates.iter().filter(|(_, position)| position.is_none()) {
            forgotten.entry(id.topic).or_default().push(id.index);
        }
        let forget =
            |(topic_id, partitions)| ForgottenTopic { topic_id, partitions, ..ForgottenTopic::default() };
        FetchRequest {
            replica_state: ReplicaState { replica_id: node_id, replica_epoch: broker_epoch },
            max_wait_ms: i32::try_from(replication.fetch_wait_max.as_millis()).unwrap_or(i32::MAX),
            min_bytes: replication.fetch_min_bytes,
            max_bytes: replication.fetch_response_max_bytes,
            session_id: self.id,
            session_epoch: self.epoch,
            topics: topics.collect(),
            forgotten_topics_data: forgotten.into_iter().map(forget).collect(),
            ..FetchRequest::default()
        }
    }

    /// Makes the next request a full fetch, which closes this session and opens another.
    pub(super) fn reset(&mut self) {
        self.epoch = 0;
    }

    /// Forgets all positions. Call before the updates of a full fetch.
    pub(super) fn clear(&mut self) {
        self.positions.clear();
        self.updates.clear();
    }

    pub(super) fn is_incremental(&self) -> bool {
        self.epoch != 0
    }

    /// Records that the response had records for this partition.
    pub(super) fn mark_served(&mut self, id: PartitionId) {
        self.serve_count += 1;
        self.last_served.insert(id, self.serve_count);
    }

    /// Advances the session after a response. `id` is 0 if the leader keeps no session.
    pub(super) fn handle_response(&mut self, id: i32) {
        self.updates.clear();
        if !self.is_incremental() {
            self.last_served.retain(|id, _| self.positions.contains_key(id));
        }
        if id == 0 {
            self.id = 0;
            self.reset();
            return;
        }
        self.epoch = if id == self.id { self.epoch.checked_add(1).unwrap_or(1) } else { 1 };
        self.id = id;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn id(index: i32) -> PartitionId {
        PartitionId { topic: Uuid([3; 16]), index }
    }

    fn position(offset: i64) -> FetchPosition {
        FetchPosition { leader_epoch: 1, offset, last_epoch: 1, log_start_offset: 0 }
    }

    fn summarize(request: &FetchRequest) -> (i32, Vec<i32>, Vec<i32>) {
        let requested = request.topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.partition);
        let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| topic.partitions.clone());
        (request.session_epoch, requested.collect(), forgotten.collect())
    }

    fn replication() -> Replication {
        Replication {
            fetch_backoff: Duration::ZERO,
            fetch_wait_max: Duration::from_millis(500),
            fetch_min_bytes: 1,
            fetch_max_bytes: 1 << 20,
            fetch_response_max_bytes: 10 << 20,
            socket_timeout: Duration::from_secs(30),
            lag_max_ms: 30_000,
            is_rack_aware: false,
            commit_timeout: Duration::from_secs(5),
            checkpoint_interval: Duration::from_secs(5),
        }
    }

    /// Builds the request after these updates, each a partition and its offset.
    fn next(
        session: &mut Session,
        updates: &[(i32, Option<i64>)],
        session_id: i32,
    ) -> (i32, Vec<i32>, Vec<i32>) {
        if !session.is_incremental() {
            session.clear();
        }
        updates.iter().for_each(|(index, offset)| session.update(id(*index), offset.map(position)));
        let request = session.request(2, 77, &replication());
        session.handle_response(session_id);
        summarize(&request)
    }

    #[test]
    fn without_a_session_partitions_that_got_records_go_last() {
        let mut session = Session::default();
        let mut order_after = |served: &[i32]| {
            served.iter().for_each(|index| session.mark_served(id(*index)));
            next(&mut session, &[(0, Some(5)), (1, Some(5)), (2, Some(5))], 0).1
        };
        assert_eq!(order_after(&[]), [0, 1, 2]);
        assert_eq!(order_after(&[0, 2]), [1, 0, 2]);
        assert_eq!(order_after(&[1]), [0, 2, 1]);
    }

    #[test]
    fn incremental_request_names_only_changes() {
        let session = &mut Session::default();
        assert_eq!(next(session, &[(0, Some(5)), (1, Some(6))], 9), (0, vec![0, 1], vec![]));
        assert_eq!(next(session, &[(0, Some(5)), (1, Some(8))], 9), (1, vec![1], vec![]));
        assert_eq!(next(session, &[(0, None), (2, None)], 9), (2, vec![], vec![0]));
        assert_eq!(session.position(id(1)), Some(position(8)));
        assert_eq!(next(session, &[(0, Some(5))], 0), (3, vec![0], vec![]));
        assert_eq!(next(session, &[(0, Some(5)), (1, Some(8))], 0), (0, vec![0, 1], vec![]));
    }
}

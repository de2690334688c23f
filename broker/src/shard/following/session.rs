//! The follower's side of an incremental fetch session (KIP-227), in which a request names only the changes.

use std::collections::BTreeMap;

use protocol::ids::Uuid;
use protocol::messages::FetchRequest;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic, ReplicaState};

use crate::config::replication::Replication;
use crate::partition::follow::Wanted;
use crate::shard::PartitionId;

/// A fetch session with one leader. Its `id` is 0 until the leader has created it.
#[derive(Default)]
pub(super) struct Session {
    id: i32,
    epoch: i32,
    /// The positions that the leader will know after the next request. A failed request ends the session.
    told: BTreeMap<PartitionId, Wanted>,
    /// The partitions that the next request adds, changes or, with `None`, removes.
    updates: Vec<(PartitionId, Option<Wanted>)>,
    /// When each partition last got records, as a sequence number. The leader fills its response in request
    /// order, so the partitions that have waited longest go first.
    served_in: BTreeMap<PartitionId, u64>,
    turns: u64,
}

impl Session {
    /// Sets a partition's fetch position, at most once per request. `None` removes the partition.
    pub(super) fn update(&mut self, id: PartitionId, wanted: Option<Wanted>) {
        let before = match wanted {
            Some(wanted) => self.told.insert(id, wanted),
            None => {
                self.served_in.remove(&id);
                self.told.remove(&id)
            }
        };
        if before != wanted {
            self.updates.push((id, wanted));
        }
    }

    /// The position from which the leader reads a partition.
    pub(super) fn position(&self, id: PartitionId) -> Option<Wanted> {
        self.told.get(&id).copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.told.is_empty()
    }

    /// Builds a request with the updates since the last response.
    pub(super) fn request(&self, node_id: i32, broker_epoch: i64, rules: &Replication) -> FetchRequest {
        let mut changed: Vec<_> = self.updates.iter().filter_map(|(id, it)| Some((*id, (*it)?))).collect();
        if !self.is_incremental() {
            changed.sort_by_key(|(id, _)| self.served_in.get(id));
        }
        let partition = |(id, wanted): &(PartitionId, Wanted)| FetchPartition {
            partition: id.index,
            current_leader_epoch: wanted.leader_epoch,
            fetch_offset: wanted.offset,
            last_fetched_epoch: wanted.last_epoch,
            log_start_offset: wanted.log_start_offset,
            partition_max_bytes: rules.fetch_max_bytes,
            ..FetchPartition::default()
        };
        let topics = changed.chunk_by(|(one, _), (next, _)| one.topic == next.topic).map(|run| FetchTopic {
            topic_id: run[0].0.topic,
            partitions: run.iter().map(partition).collect(),
            ..FetchTopic::default()
        });
        let mut forgotten: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
        for (id, _) in self.updates.iter().filter(|(_, wanted)| wanted.is_none()) {
            forgotten.entry(id.topic).or_default().push(id.index);
        }
        let forget =
            |(topic_id, partitions)| ForgottenTopic { topic_id, partitions, ..ForgottenTopic::default() };
        FetchRequest {
            replica_state: ReplicaState { replica_id: node_id, replica_epoch: broker_epoch },
            max_wait_ms: i32::try_from(rules.fetch_wait_max.as_millis()).unwrap_or(i32::MAX),
            min_bytes: rules.fetch_min_bytes,
            max_bytes: rules.fetch_response_max_bytes,
            session_id: self.id,
            session_epoch: self.epoch,
            topics: topics.collect(),
            forgotten_topics_data: forgotten.into_iter().map(forget).collect(),
            ..FetchRequest::default()
        }
    }

    /// Makes the next request a full fetch, which closes this session and opens another.
    pub(super) fn begin_anew(&mut self) {
        self.epoch = 0;
    }

    /// Forgets all positions. Call before the updates of a full fetch.
    pub(super) fn clear(&mut self) {
        self.told.clear();
        self.updates.clear();
    }

    pub(super) fn is_incremental(&self) -> bool {
        self.epoch != 0
    }

    /// Records that the response had records for this partition.
    pub(super) fn served(&mut self, id: PartitionId) {
        self.turns += 1;
        self.served_in.insert(id, self.turns);
    }

    /// Advances the session after a response. `id` is 0 if the leader keeps no session.
    pub(super) fn heard(&mut self, id: i32) {
        self.updates.clear();
        if !self.is_incremental() {
            self.served_in.retain(|id, _| self.told.contains_key(id));
        }
        if id == 0 {
            self.id = 0;
            self.begin_anew();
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

    fn wanted(offset: i64) -> Wanted {
        Wanted { leader_epoch: 1, offset, last_epoch: 1, log_start_offset: 0 }
    }

    fn told(request: &FetchRequest) -> (i32, Vec<i32>, Vec<i32>) {
        let asked = request.topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.partition);
        let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| topic.partitions.clone());
        (request.session_epoch, asked.collect(), forgotten.collect())
    }

    fn rules() -> Replication {
        Replication {
            fetch_backoff: Duration::ZERO,
            fetch_wait_max: Duration::from_millis(500),
            fetch_min_bytes: 1,
            fetch_max_bytes: 1 << 20,
            fetch_response_max_bytes: 10 << 20,
            socket_timeout: Duration::from_secs(30),
            lag_max_ms: 30_000,
            serves_near: false,
            commit_timeout: Duration::from_secs(5),
            checkpoint_interval: Duration::from_secs(5),
        }
    }

    /// Builds the request after these updates, each a partition and its offset.
    fn next(
        session: &mut Session,
        updates: &[(i32, Option<i64>)],
        answered: i32,
    ) -> (i32, Vec<i32>, Vec<i32>) {
        if !session.is_incremental() {
            session.clear();
        }
        updates.iter().for_each(|(index, offset)| session.update(id(*index), offset.map(wanted)));
        let request = session.request(2, 77, &rules());
        session.heard(answered);
        told(&request)
    }

    #[test]
    fn without_a_session_partitions_that_got_records_go_last() {
        let mut session = Session::default();
        let mut order_after = |served: &[i32]| {
            served.iter().for_each(|index| session.served(id(*index)));
            next(&mut session, &[(0, Some(5)), (1, Some(5)), (2, Some(5))], 0).1
        };
        assert_eq!(order_after(&[]), [0, 1, 2]);
        assert_eq!(order_after(&[0, 2]), [1, 0, 2]);
        assert_eq!(order_after(&[1]), [0, 2, 1]);
    }

    #[test]
    fn only_what_is_new_is_said() {
        let session = &mut Session::default();
        assert_eq!(next(session, &[(0, Some(5)), (1, Some(6))], 9), (0, vec![0, 1], vec![]));
        assert_eq!(next(session, &[(0, Some(5)), (1, Some(8))], 9), (1, vec![1], vec![]));
        assert_eq!(next(session, &[(0, None), (2, None)], 9), (2, vec![], vec![0]));
        assert_eq!(session.position(id(1)), Some(wanted(8)));
        assert_eq!(next(session, &[(0, Some(5))], 0), (3, vec![0], vec![]));
        assert_eq!(next(session, &[(0, Some(5)), (1, Some(8))], 0), (0, vec![0, 1], vec![]));
    }
}

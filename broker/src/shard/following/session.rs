//! A fetch session as who fetches sees it: only what is new is said (KIP-227).

use std::collections::BTreeMap;

use protocol::ids::Uuid;
use protocol::messages::FetchRequest;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic, ReplicaState};

use crate::config::replication::Replication;
use crate::partition::follow::Wanted;
use crate::shard::PartitionId;

/// 0: there is none yet.
#[derive(Default)]
pub(super) struct Session {
    id: i32,
    epoch: i32,
    /// What the leader knows of it.
    told: BTreeMap<PartitionId, Wanted>,
    /// In which turn each partition last got records. A leader fills its response in the order of the
    /// request, so those that have waited longest go first.
    served_in: BTreeMap<PartitionId, u64>,
    turns: u64,
}

impl Session {
    /// A request for all that is wanted, by what the leader does not know yet.
    pub(super) fn request(
        &self,
        wanted: &[(PartitionId, Wanted)],
        node_id: i32,
        broker_epoch: i64,
        rules: &Replication,
    ) -> FetchRequest {
        let mut changed: Vec<_> =
            wanted.iter().filter(|(id, wanted)| self.told.get(id) != Some(wanted)).copied().collect();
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
        let is_wanted = |id: &PartitionId| wanted.binary_search_by_key(id, |(id, _)| *id).is_ok();
        let mut forgotten: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
        for id in self.told.keys().filter(|id| !is_wanted(id)) {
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

    /// The next request closes it and opens another, in which both sides say everything.
    pub(super) fn begin_anew(&mut self) {
        self.epoch = 0;
        self.told.clear();
    }

    pub(super) fn is_incremental(&self) -> bool {
        self.epoch != 0
    }

    /// The response had records of this partition.
    pub(super) fn served(&mut self, id: PartitionId) {
        self.turns += 1;
        self.served_in.insert(id, self.turns);
    }

    /// The request was answered. `id`: 0 if the leader keeps no session.
    pub(super) fn heard(&mut self, id: i32, wanted: Vec<(PartitionId, Wanted)>) {
        if !self.is_incremental() || self.served_in.len() > 2 * wanted.len() {
            self.served_in.retain(|id, _| wanted.binary_search_by_key(id, |(id, _)| *id).is_ok());
        }
        if id == 0 {
            self.id = 0;
            self.begin_anew();
            return;
        }
        self.epoch = if id == self.id { self.epoch.checked_add(1).unwrap_or(1) } else { 1 };
        self.id = id;
        self.told = wanted.into_iter().collect();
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

    #[test]
    fn without_a_session_partitions_that_got_records_go_last() {
        let mut session = Session::default();
        let all = [(id(0), wanted(5)), (id(1), wanted(5)), (id(2), wanted(5))];
        let mut order_after = |served: &[i32]| {
            session.heard(0, all.to_vec());
            served.iter().for_each(|index| session.served(id(*index)));
            told(&session.request(&all, 2, 77, &rules())).1
        };
        assert_eq!(order_after(&[]), [0, 1, 2]);
        assert_eq!(order_after(&[0, 2]), [1, 0, 2]);
        assert_eq!(order_after(&[1]), [0, 2, 1]);
    }

    #[test]
    fn only_what_is_new_is_said() {
        let (mut session, rules) = (Session::default(), rules());
        let mut request = |wanted: &[(PartitionId, Wanted)], answered| {
            let request = session.request(wanted, 2, 77, &rules);
            session.heard(answered, wanted.to_vec());
            told(&request)
        };
        assert_eq!(request(&[(id(0), wanted(5)), (id(1), wanted(6))], 9), (0, vec![0, 1], vec![]));
        assert_eq!(request(&[(id(0), wanted(5)), (id(1), wanted(8))], 9), (1, vec![1], vec![]));
        assert_eq!(request(&[(id(1), wanted(8))], 9), (2, vec![], vec![0]));
        assert_eq!(request(&[(id(0), wanted(5)), (id(1), wanted(8))], 0), (3, vec![0], vec![]));
        assert_eq!(request(&[(id(0), wanted(5)), (id(1), wanted(8))], 0), (0, vec![0, 1], vec![]));
    }
}

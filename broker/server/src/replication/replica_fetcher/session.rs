//! The follower's side of an incremental fetch session (KIP-227), in which a request names only the changes.
//!
//! In a pipelined session the leader sends each partition's records as a *stream*, which starts at a position
//! that it has checked. Whatever is not a plain append breaks the stream: the responses in flight are then
//! ignored for that partition, and a new stream starts once its whole log is stored.

use std::collections::BTreeMap;

use config::replication::Replication;
use protocol::ids::Uuid;
use protocol::messages::FetchRequest;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};

use crate::partition::follower::FetchPosition;
use crate::placement::PartitionId;

/// A fetch session with one leader. Its `id` is 0 until the leader has created it.
#[derive(Default)]
pub(super) struct Session {
    id: i32,
    /// That of the next request.
    epoch: i32,
    is_pipelined: bool,
    /// The number of the last request.
    requests: u64,
    /// What the leader will know after the next request. A failed request ends the session.
    streams: BTreeMap<PartitionId, Stream>,
    /// The partitions that the next request adds, changes or, with `None`, removes.
    updates: Vec<(PartitionId, Option<FetchPosition>)>,
    /// When each partition last got records, as a sequence number. The leader fills its response in request
    /// order, so the partitions that have waited longest go first.
    last_served: BTreeMap<PartitionId, u64>,
    serve_count: u64,
}

struct Stream {
    reported: FetchPosition,
    /// The offset after the appended records. `None` once the stream is broken.
    received_offset: Option<i64>,
    /// The numbers of the requests with its first and its latest position.
    started_in: u64,
    reported_in: u64,
}

impl Stream {
    fn received(&self) -> Option<FetchPosition> {
        Some(FetchPosition { offset: self.received_offset?, ..self.reported })
    }
}

impl Session {
    /// The first request closes the session `id`, which would otherwise keep its slot on the leader.
    pub(super) fn replacing(id: i32) -> Self {
        Self { id, ..Self::default() }
    }

    pub(super) fn id(&self) -> i32 {
        self.id
    }

    /// Has the leader read a partition from `position`. `None` removes the partition. Call this or
    /// [`Self::report`] at most once per request.
    pub(super) fn update(&mut self, id: PartitionId, position: Option<FetchPosition>) {
        let number = self.requests + 1;
        let before = match position {
            Some(reported) => {
                let received_offset = Some(reported.offset);
                self.streams
                    .insert(id, Stream { reported, received_offset, started_in: number, reported_in: number })
            }
            None => {
                self.last_served.remove(&id);
                self.streams.remove(&id)
            }
        };
        if self.is_pipelined && before.is_some() && position.is_some() {
            self.updates.extend([(id, None), (id, position)]);
        } else if before.map(|it| it.reported) != position {
            self.updates.push((id, position));
        }
    }

    /// Reports how much of a stream is stored. Returns whether that is all of it.
    pub(super) fn report(&mut self, id: PartitionId, position: FetchPosition) -> bool {
        let stream = self.streams.get_mut(&id).expect("the partition has a stream");
        // Invariant: only records of the stream are acknowledged, and only to the leader that sent them.
        assert!(
            position.leader_epoch == stream.reported.leader_epoch
                && Some(position.offset) <= stream.received_offset,
            "{position:?} is not within the stream that ends at {:?}",
            stream.received()
        );
        if std::mem::replace(&mut stream.reported, position) != position {
            stream.reported_in = self.requests + 1;
            self.updates.push((id, Some(position)));
        }
        Some(position.offset) == stream.received_offset
    }

    /// Where the leader of a pipelined session continues without a new position.
    pub(super) fn continuation(&self, id: PartitionId) -> Option<FetchPosition> {
        self.streams.get(&id).filter(|_| self.is_pipelined)?.received()
    }

    /// Where the log must end for a response that does not reflect the last `unseen` requests. `None` if it
    /// belongs to a stream that has ended.
    pub(super) fn expected(&self, id: PartitionId, unseen: u64) -> Option<FetchPosition> {
        self.streams.get(&id).filter(|it| it.started_in + unseen <= self.requests)?.received()
    }

    /// Whether the leader knew the log's present end when it made such a response.
    pub(super) fn is_end_known(&self, id: PartitionId, unseen: u64) -> bool {
        let stream = self.streams.get(&id).filter(|it| it.reported_in + unseen <= self.requests);
        stream.is_some_and(|it| it.received_offset == Some(it.reported.offset))
    }

    /// Records the log's end after a response. `None` breaks the stream.
    pub(super) fn set_received(&mut self, id: PartitionId, offset: Option<i64>) {
        self.streams.entry(id).and_modify(|stream| stream.received_offset = offset);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.streams.is_empty()
    }

    /// Builds the next request, with the updates since the last one.
    pub(super) fn request(&mut self, replication: &Replication) -> FetchRequest {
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
        let session_epoch = self.epoch;
        if self.is_incremental() {
            self.epoch = session_epoch.checked_add(1).unwrap_or(1);
        }
        self.requests += 1;
        self.updates.clear();
        FetchRequest {
            min_bytes: replication.fetch_min_bytes,
            max_bytes: replication.fetch_response_max_bytes,
            session_id: self.id,
            session_epoch,
            topics: topics.collect(),
            forgotten_topics_data: forgotten.into_iter().map(forget).collect(),
            ..FetchRequest::default()
        }
    }

    /// Makes the next request a full fetch, which closes this session and opens another.
    pub(super) fn reset(&mut self) {
        (self.epoch, self.is_pipelined) = (0, false);
    }

    /// Forgets all positions. Call before the updates of a full fetch.
    pub(super) fn clear(&mut self) {
        self.streams.clear();
        self.updates.clear();
    }

    pub(super) fn is_incremental(&self) -> bool {
        self.epoch != 0
    }

    pub(super) fn is_pipelined(&self) -> bool {
        self.is_pipelined
    }

    /// Records that the response had records for this partition.
    pub(super) fn mark_served(&mut self, id: PartitionId) {
        self.serve_count += 1;
        self.last_served.insert(id, self.serve_count);
    }

    /// Opens or ends the session after a response. `id` is 0 if the leader keeps no session.
    pub(super) fn handle_response(&mut self, id: i32, is_pipelined: bool) {
        if !self.is_incremental() {
            self.last_served.retain(|id, _| self.streams.contains_key(id));
            (self.id, self.epoch, self.is_pipelined) = (id, 1, is_pipelined);
        }
        if id == 0 || id != self.id {
            self.id = id;
            self.reset();
        }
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
        let request = session.request(&replication());
        session.handle_response(session_id, false);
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
    fn responses_in_flight_count_only_for_the_position_that_the_leader_had() {
        let (mut session, id) = (Session::default(), id(0));
        let send = |session: &mut Session| summarize(&session.request(&replication()));
        session.update(id, Some(position(5)));
        send(&mut session);
        session.handle_response(9, true);
        session.set_received(id, Some(8));
        assert!(!session.report(id, position(6)));
        assert_eq!(send(&mut session), (1, vec![0], vec![]));
        assert_eq!((session.expected(id, 1), session.is_end_known(id, 0)), (Some(position(8)), false));
        assert!(session.report(id, position(8)));
        send(&mut session);
        assert_eq!([1, 0].map(|unseen| session.is_end_known(id, unseen)), [false, true]);
        session.set_received(id, None);
        assert_eq!([session.expected(id, 0), session.continuation(id)], [None; 2]);
        session.update(id, Some(position(8)));
        assert_eq!(send(&mut session), (3, vec![0], vec![0]), "a stream restarts even at the same offset");
        assert_eq!([1, 0].map(|unseen| session.expected(id, unseen)), [None, Some(position(8))]);
    }

    #[test]
    fn incremental_request_names_only_changes() {
        let session = &mut Session::default();
        assert_eq!(next(session, &[(0, Some(5)), (1, Some(6))], 9), (0, vec![0, 1], vec![]));
        assert_eq!(next(session, &[(0, Some(5)), (1, Some(8))], 9), (1, vec![1], vec![]));
        assert_eq!(next(session, &[(0, None), (2, None)], 9), (2, vec![], vec![0]));
        assert_eq!(session.expected(id(1), 0), Some(position(8)));
        assert_eq!(next(session, &[(0, Some(5))], 0), (3, vec![0], vec![]));
        assert_eq!(next(session, &[(0, Some(5)), (1, Some(8))], 0), (0, vec![0, 1], vec![]));
    }
}

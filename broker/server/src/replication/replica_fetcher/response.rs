//! Applies a leader's fetch response to the followers' logs.

use std::rc::Rc;

use protocol::error_code::ErrorCode;
use protocol::fetch::{FetchResponseView, FetchedPartition};
use protocol::topic_key::TopicKey;
use reactor::{budget, host};
use storage::log::Log;

use super::failures::{self, FetchError};
use super::file_work::FileWork;
use super::link::{Link, Write};
use super::window::Content;
use super::{FollowerState, Lane, ReplicaFetcher};
use crate::partition::Partition;
use crate::partition::follower::FetchPosition;
use crate::placement::PartitionId;
use crate::replication::Replication;
use crate::replication::throttles::ThrottleSide;

/// A response that is being applied.
struct Applying<'a> {
    replication: &'a Rc<Replication>,
    fetcher: &'a ReplicaFetcher,
    link: &'a mut Link,
    /// The number of requests that were sent, but that the response does not reflect.
    unseen: u64,
    content: Content,
    write: Write,
}

impl Replication {
    /// `sent_ns` is when the request was sent, if that needed no new connection.
    pub(super) async fn process_response(
        self: &Rc<Self>,
        fetcher: &ReplicaFetcher,
        link: &mut Link,
        (version, body): (i16, &[u8]),
        sent_ns: Option<u64>,
    ) -> Result<(), FetchError> {
        let received_ns = host().now_ns();
        let response = FetchResponseView::parse(body, version)
            .map_err(|error| FetchError::Malformed(error.to_string()))?;
        let status = response.pipeline.as_ref();
        if response.error_code.is_err() {
            return Err(FetchError::Rejected(response.error_code));
        }
        if link.session.is_pipelined() && status.is_none() {
            // It is unknown which positions the response is for.
            link.session.reset();
            return Ok(());
        }
        link.session.handle_response(response.session_id, status.is_some());
        if let Some((status, sent_ns)) = status.zip(sent_ns) {
            let round_trip_ns = (received_ns - sent_ns).saturating_sub(u64::from(status.held_us) * 1000);
            link.window.record_round_trip(round_trip_ns, received_ns);
        }
        let unseen =
            (link.in_flight() as u64).saturating_sub(status.map_or(0, |it| it.requests_ahead.into()));
        let content = match response.records_bytes {
            0 => Content::Empty,
            _ if status.is_some_and(|it| it.is_full) => Content::Full,
            _ => Content::Records,
        };
        let write = Write { waits: Vec::new(), bytes: response.records_bytes };
        Applying { replication: self, fetcher, link, unseen, content, write }.run(&response).await;
        failures::fetch_succeeded(&fetcher.failures, fetcher.leader_id);
        for (follower, position) in &link.retried {
            let (partition, health) = (&follower.partition, follower.health.borrow());
            if follower.backoff_until_ns.get() < received_ns
                && link.session.expected(partition.id(), unseen).is_some()
            {
                self.replica_fetchers.reporter.report_success(
                    &health,
                    partition,
                    fetcher.leader_id,
                    *position,
                );
            }
        }
        Ok(())
    }
}

impl Applying<'_> {
    async fn run(mut self, response: &FetchResponseView<'_>) {
        let mut read_offsets = response.pipeline.iter().flat_map(|it| &it.read_offsets).copied();
        for topic in response.topics() {
            let TopicKey::Id(topic_id) = topic.key else { continue };
            for fetched in topic.partitions {
                // A full fetch lists every partition. A run of appends is not split, so it shares a commit.
                if fetched.records_at.is_empty() {
                    budget::yield_if_spent().await;
                }
                let id = PartitionId { topic: topic_id, index: fetched.index };
                self.process_partition(id, &fetched, read_offsets.next());
            }
        }
        self.link.window.record_response(self.content);
        if !self.write.waits.is_empty() {
            self.link.add_write(self.write);
        }
    }

    fn process_partition(
        &mut self,
        id: PartitionId,
        fetched: &FetchedPartition<'_>,
        read_offset: Option<i64>,
    ) {
        let Some(position) = self.link.session.expected(id, self.unseen) else { return };
        self.fetcher.changed.borrow_mut().insert(id);
        self.count_records(id, fetched.records_at.len());
        // The log accepts a gap, as compaction leaves them, so the offset of the read has to be checked. An
        // error or a divergence is about the position that the leader knew.
        let is_append = fetched.error_code.is_none() && fetched.diverging_epoch.is_none();
        let fits = read_offset.is_none_or(|it| it == position.offset)
            && (is_append || self.link.session.is_end_known(id, self.unseen))
            && !self.replication.context.is_closing();
        let follower = self.fetcher.partitions.borrow().get(&id).filter(|_| fits).cloned();
        let Some((log, follower)) =
            follower.and_then(|it| Some((it.partition.log_if_ends_at(position)?, it)))
        else {
            // Only a new stream or a full fetch makes the leader repeat its high watermark.
            match self.link.session.is_pipelined() {
                true => self.break_stream(id),
                false => self.link.session.reset(),
            }
            return;
        };
        match apply(&follower.partition, &log, position, fetched) {
            Ok(None) => {
                self.link.session.set_received(id, Some(log.end_offset()));
                follower.is_behind.set(log.end_offset() < fetched.high_watermark);
                if log.end_offset() > position.offset {
                    self.await_write(follower, &log, fetched.records_at.len());
                }
            }
            Ok(Some(work)) => {
                self.break_stream(id);
                self.replication.start_file_work(self.fetcher, follower, work);
            }
            Err(error) => {
                self.break_stream(id);
                self.replication.back_off(self.fetcher, &follower, &error);
            }
        }
    }

    /// No producer waits for the backlog's lane, which may fetch much more than its disk takes. A session that
    /// is not pipelined waits for a roll, because the partition's return would cost it its connection.
    fn await_write(&mut self, follower: Rc<FollowerState>, log: &Rc<Log>, bytes: usize) {
        if self.fetcher.lane == Lane::InSync
            && log.needs_file_work()
            && (self.link.session.is_pipelined() || log.is_cold())
            && let Some(work) = self.replication.replica_fetchers.file_work.admit_write(bytes)
        {
            self.replication.start_file_work(self.fetcher, follower, work);
        } else if self.link.session.is_pipelined() {
            self.write.waits.push((follower, log.acknowledged(log.end_offset())));
        }
    }

    fn count_records(&mut self, id: PartitionId, bytes: usize) {
        if bytes == 0 {
            return;
        }
        let Replication { context, throttles, .. } = &**self.replication;
        context.metrics.replicated_bytes.add(bytes as u64);
        throttles.count_throttled(ThrottleSide::Follower, id, context.config.node_id, bytes);
        if self.fetcher.lane == Lane::Backlog
            && throttles.applies(ThrottleSide::Follower, id, context.config.node_id)
        {
            self.content = Content::Throttled;
        }
        self.link.session.mark_served(id);
    }

    fn break_stream(&mut self, id: PartitionId) {
        self.link.session.set_received(id, None);
        self.link.record_news();
    }
}

/// Appends the records, or returns the work that must come before the next fetch.
fn apply(
    partition: &Rc<Partition>,
    log: &Rc<Log>,
    position: FetchPosition,
    fetched: &FetchedPartition<'_>,
) -> Result<Option<FileWork>, FetchError> {
    match fetched.error_code {
        ErrorCode::NONE => {
            let mismatch = partition.apply_fetched(log, position.leader_epoch, fetched)?;
            Ok(mismatch
                .map(|it| FileWork::Truncate(FetchPosition { offset: log.end_offset(), ..position }, it)))
        }
        ErrorCode::OFFSET_OUT_OF_RANGE => Ok(Some(FileWork::OutOfRange(position))),
        ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE => Ok(Some(FileWork::StartFromTier)),
        error => Err(FetchError::of_partition(error)),
    }
}

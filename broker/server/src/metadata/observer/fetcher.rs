//! The task that fetches the metadata log from the active controller and reports its failures.

use std::rc::Rc;
use std::time::Duration;

use reactor::host;

use cluster::metadata::MetadataRecord;
use cluster::quorum::{BatchId, ReplicaKey};
use protocol::error_code::ErrorCode;
use protocol::messages::FetchRequest;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use protocol::messages::fetch_response::{NodeEndpoint, PartitionData};
use protocol::records::batch::batches;
use storage::Error;

use super::backlog::Backlog;
use super::discovery::{Fetched, fetch_from_any};
use super::verification::{check_history, check_not_voter};
use super::{FETCH_MAX_BYTES, FetchError, Observer};
use crate::metadata::METADATA_TOPIC;
use crate::metadata::feed::CatchUpError;
use crate::metadata::quorum_state::QuorumState;
use crate::metadata::reader::MetadataReader;
use crate::metadata::snapshot::SnapshotId;
use client::peer::Peer;
use protocol::node::Address;
use reactor::log_limit::FailureStreak;

/// Kafka's leader id for an unknown leader.
const NO_LEADER: i32 = -1;
const FETCH_MAX_WAIT_MS: i32 = 500;
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

pub(super) struct Fetcher {
    observer: Rc<Observer>,
    backlog: Backlog,
    /// The epoch last written to `quorum-state`.
    persisted_epoch: Option<i32>,
    /// The address and the epoch of the last leader that has passed `verification.rs`.
    verified: Option<(Address, i32)>,
    fetch_failures: FailureStreak,
    write_failures: FailureStreak,
    failing_since_ns: Option<u64>,
}

/// The outcome of a successful fetch.
enum FetchOutcome {
    FromLeader,
    /// The response only announced a newer epoch, or showed that its sender may be fetched from.
    Redirect,
}

impl Fetcher {
    pub(super) fn new(observer: Rc<Observer>) -> Self {
        Self {
            observer,
            backlog: Backlog::default(),
            persisted_epoch: None,
            verified: None,
            fetch_failures: FailureStreak::default(),
            write_failures: FailureStreak::default(),
            failing_since_ns: None,
        }
    }

    /// Fetches until the log is closed or has to be replaced.
    pub(super) async fn run(mut self) {
        let observer = self.observer.clone();
        let mut cached_peer: Option<Peer> = None;
        while observer.log.fenced().is_none() {
            let fetched = self.fetch(&mut cached_peer).await;
            if !observer.is_closing.get() {
                self.write_backlog().await;
            }
            match fetched {
                Ok(FetchOutcome::FromLeader) => self.record_success(),
                Ok(FetchOutcome::Redirect) => {}
                Err(error @ FetchError::Diverged(_)) if !observer.feed.is_in_use() => {
                    return observer.feed.end(CatchUpError::Diverged(error.to_string()));
                }
                Err(error @ FetchError::IsVoter(_)) => {
                    return observer.feed.end(CatchUpError::Refused(error.to_string()));
                }
                Err(error) => host().sleep(self.record_failure(&error)).await,
            }
        }
        if let Some(error) = observer.log.fenced() {
            observer.feed.end(CatchUpError::Log(error));
        }
    }

    fn record_success(&mut self) {
        self.failing_since_ns = None;
        self.observer.feed.set_failure(None);
        self.observer.feed.metrics().membership.metadata_fetch_failing.set(false);
        if let Some(lasted) = self.fetch_failures.succeeded(host().now_ns()) {
            tracing::info!(?lasted, "fetching metadata from the controllers works again");
        }
    }

    /// Records a failed fetch and returns the backoff: short during an election, longer as the failure lasts.
    fn record_failure(&mut self, error: &FetchError) -> Duration {
        let (observer, now_ns) = (&self.observer, host().now_ns());
        if matches!(error, FetchError::Peer(_) | FetchError::OtherCluster(_) | FetchError::Snapshot(_)) {
            observer.feed.active().forget_leader();
        } else if matches!(error, FetchError::OtherHistory(_)) {
            observer.feed.active().reject_leader();
        }
        observer.feed.set_failure(Some(error.to_string()));
        observer.feed.metrics().membership.metadata_fetch_failures.add(1);
        match self.fetch_failures.failed(now_ns) {
            Some(failing_for) => {
                observer.feed.metrics().membership.metadata_fetch_failing.set(true);
                tracing::warn!(%error, ?failing_for, "failed to fetch metadata from the controllers; retrying");
            }
            None => tracing::debug!(%error, "failed to fetch metadata"),
        }
        let failing_for = Duration::from_nanos(now_ns - *self.failing_since_ns.get_or_insert(now_ns));
        (failing_for / 10).clamp(BACKOFF_MIN, BACKOFF_MAX)
    }

    async fn write_backlog(&mut self) {
        let (observer, before) = (&self.observer, self.backlog.bytes());
        let written = self.backlog.write_to(&observer.log).await;
        let unwritten_bytes = self.backlog.bytes();
        observer.maintenance.record_appended(before - unwritten_bytes);
        observer.feed.metrics().membership.metadata_unwritten_bytes.set(unwritten_bytes as u64);
        match written {
            Ok(()) => {
                if let Some(lasted) = self.write_failures.succeeded(host().now_ns()) {
                    tracing::info!(?lasted, "the metadata log can be written again");
                }
            }
            Err(error) if self.write_failures.failed(host().now_ns()).is_some() => {
                tracing::warn!(
                    %error,
                    unwritten_bytes,
                    "failed to write the metadata log; new metadata is kept in memory. Free space on its disk"
                );
            }
            Err(_) => {}
        }
    }

    async fn fetch(&mut self, cached_peer: &mut Option<Peer>) -> Result<FetchOutcome, FetchError> {
        if self.backlog.is_full() {
            return Err(FetchError::BacklogFull);
        }
        let active = self.observer.feed.active().clone();
        let (request_epoch, sent_ns) = (active.epoch(), host().now_ns());
        let is_verified =
            self.verified.as_ref().is_some_and(|(address, epoch)| active.is_led_at(address, *epoch));
        let request = if is_verified { self.request() } else { self.sample_request() };
        let (peer, response) = self.send_fetch(&request, cached_peer.take()).await;
        let peer = cached_peer.insert(peer);
        let (address, response) = (peer.address().clone(), response?);
        let rejected = |code| FetchError::Rejected { address: address.clone(), code: ErrorCode(code) };
        if response.error_code == ErrorCode::INCONSISTENT_CLUSTER_ID.0 {
            return Err(FetchError::OtherCluster(self.observer.cluster_id.clone()));
        }
        let partition = response.responses.into_iter().next().and_then(|it| it.partitions.into_iter().next());
        let Some(partition) = partition.filter(|_| response.error_code == 0) else {
            active.forget_leader();
            return Err(rejected(response.error_code));
        };
        let leader = leader_address(&partition, &response.node_endpoints, &address);
        active.update_leader(
            partition.current_leader.leader_id,
            partition.current_leader.leader_epoch,
            leader.clone(),
        );
        if partition.error_code != 0 {
            if active.epoch() > request_epoch {
                return Ok(FetchOutcome::Redirect);
            }
            if leader.is_none_or(|leader| leader == address) {
                active.forget_leader();
            }
            return Err(rejected(partition.error_code));
        }
        if !is_verified {
            return self.verify(peer, &partition).await.map(|()| FetchOutcome::Redirect);
        }
        self.handle_response(peer, &partition, sent_ns).await?;
        Ok(FetchOutcome::FromLeader)
    }

    async fn verify(&mut self, peer: &mut Peer, sample: &PartitionData) -> Result<(), FetchError> {
        let observer = &self.observer;
        check_history(&observer.recent.borrow(), sample)?;
        if self.verified.is_none() {
            check_not_voter(peer, ReplicaKey { id: observer.node_id, directory_id: observer.metadata_dir })
                .await?;
        }
        let active = observer.feed.active();
        self.verified = active.leader_address().map(|address| (address, active.epoch()));
        Ok(())
    }

    /// Without a batch to compare, it only finds the leader.
    fn sample_request(&self) -> FetchRequest {
        let mut request = FetchRequest {
            replica_state: ReplicaState::default(),
            max_wait_ms: 0,
            max_bytes: 1,
            ..self.request()
        };
        if let Some(sample) = self.observer.recent.borrow().sample(self.observer.feed.active().epoch()) {
            request.topics[0].partitions = vec![sample];
        }
        request
    }

    async fn send_fetch(&self, request: &FetchRequest, cached_peer: Option<Peer>) -> Fetched {
        let active = self.observer.feed.active();
        let client_id = || format!("raft-client-{}", self.observer.node_id);
        let peer_at = |address| Peer::new(address, client_id(), &active.credentials);
        let address = active.fetch_address();
        let others = async { active.alternatives_to(&address).await.into_iter().map(peer_at).collect() };
        let first =
            cached_peer.filter(|peer| *peer.address() == address).unwrap_or_else(|| peer_at(address.clone()));
        fetch_from_any(request, first, others).await
    }

    async fn handle_response(
        &mut self,
        peer: &mut Peer,
        partition: &PartitionData,
        sent_ns: u64,
    ) -> Result<(), FetchError> {
        let (epoch, last_epoch) = (self.observer.feed.active().epoch(), self.end().1);
        if epoch < last_epoch {
            return Err(FetchError::Diverged(format!(
                "the local log has epoch {last_epoch}, but the controllers are in epoch {epoch}"
            )));
        }
        self.persist_epoch().await?;
        if partition.snapshot_id.end_offset >= 0 {
            let id =
                SnapshotId { offset: partition.snapshot_id.end_offset, epoch: partition.snapshot_id.epoch };
            self.observer.install_snapshot(peer, id).await?;
            self.backlog = Backlog::default();
            self.observer.recent.take();
            Ok(())
        } else if partition.diverging_epoch.end_offset >= 0 {
            self.truncate(partition.diverging_epoch.epoch, partition.diverging_epoch.end_offset).await
        } else {
            self.append_records(partition).await?;
            self.observer.feed.record_high_watermark(partition.high_watermark, sent_ns);
            Ok(())
        }
    }

    fn request(&self) -> FetchRequest {
        let observer = &self.observer;
        let ((end_offset, last_epoch), epoch) = (self.end(), observer.feed.active().epoch());
        let partition = FetchPartition {
            partition: 0,
            current_leader_epoch: epoch,
            fetch_offset: end_offset,
            // Kafka: rejects a request as invalid if its last fetched epoch is above its current leader
            // epoch.
            last_fetched_epoch: last_epoch.min(epoch),
            partition_max_bytes: 0,
            replica_directory_id: observer.metadata_dir,
            high_watermark: observer.feed.committed_offset(),
            ..FetchPartition::default()
        };
        let topic =
            FetchTopic { topic_id: METADATA_TOPIC, partitions: vec![partition], ..Default::default() };
        FetchRequest {
            cluster_id: Some(observer.cluster_id.clone()),
            replica_state: ReplicaState { replica_id: observer.node_id, replica_epoch: -1 },
            max_wait_ms: FETCH_MAX_WAIT_MS,
            min_bytes: 0,
            max_bytes: FETCH_MAX_BYTES,
            topics: vec![topic],
            ..FetchRequest::default()
        }
    }

    /// The offset after the last fetched record, and that record's epoch. Both may come from a snapshot.
    fn end(&self) -> (i64, i32) {
        let Observer { log, maintenance, .. } = &*self.observer;
        self.backlog.end().unwrap_or_else(|| {
            (log.end_offset(), log.latest_epoch().or_else(|| Some(maintenance.newest()?.epoch)).unwrap_or(0))
        })
    }

    /// Writes the current epoch to Kafka's `quorum-state` file, for the next process that starts on this
    /// data.
    async fn persist_epoch(&mut self) -> Result<(), Error> {
        let epoch = self.observer.feed.active().epoch();
        if self.persisted_epoch != Some(epoch) {
            let leader_id = self.observer.feed.active().leader_id().unwrap_or(NO_LEADER);
            match QuorumState::of_follower(epoch).write(&*self.observer.disk, leader_id).await {
                Ok(()) => self.persisted_epoch = Some(epoch),
                Err(error) if error.is_transient() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn append_records(&mut self, partition: &PartitionData) -> Result<(), FetchError> {
        let mut decoded = Vec::new();
        let result = self.decode(partition.records.as_deref().unwrap_or_default(), &mut decoded).await;
        let end_offset = self.end().0;
        // Invariant: pending records belong to complete batches, even if decoding failed partway.
        decoded.retain(|(offset, _)| *offset < end_offset);
        self.observer.feed.append(decoded);
        self.observer.feed.commit(partition.high_watermark.min(end_offset));
        self.observer.recent.borrow_mut().commit(partition.high_watermark.min(end_offset));
        result
    }

    async fn decode(
        &mut self,
        records: &[u8],
        decoded: &mut Vec<(i64, MetadataRecord)>,
    ) -> Result<(), FetchError> {
        let mut reader = MetadataReader::new(|record, offset| {
            decoded.push((offset, record));
            Ok(())
        });
        for batch in batches(records) {
            let batch = batch.map_err(|error| FetchError::Batch(error.to_string()))?;
            batch.verify_crc().map_err(|error| FetchError::Batch(error.to_string()))?;
            let (base_offset, end_offset) = (batch.base_offset(), self.end().0);
            if base_offset != end_offset {
                let why = format!(
                    "the local log ends at offset {end_offset}, but the controllers' next batch starts \
                     at {base_offset}"
                );
                return Err(FetchError::Diverged(why));
            }
            reader.batch(&batch, None).await?;
            self.observer.recent.borrow_mut().push(BatchId::of(&batch, self.end().1));
            self.backlog.push(&batch);
            self.observer.feed.raise_kraft_version(reader.quorum.level());
            self.observer.feed.record_progress();
        }
        Ok(())
    }

    /// Truncates the local log where it diverges from the leader's. Records that the leader lacks were never
    /// committed.
    async fn truncate(&mut self, epoch: i32, end_offset: i64) -> Result<(), FetchError> {
        let observer = self.observer.clone();
        let (high_watermark, is_in_use) = (observer.feed.committed_offset(), observer.feed.is_in_use());
        let diverged =
            || FetchError::Diverged(format!("the controllers' epoch {epoch} ends at offset {end_offset}"));
        // A log from an earlier run may diverge anywhere if the controllers were restored from a backup
        // since.
        if !is_in_use {
            return Err(diverged());
        }
        let mut truncated = Ok(());
        if self.backlog.end().is_some() {
            if !self.backlog.truncate(high_watermark) {
                return Err(diverged());
            }
        } else {
            let offset = match observer.log.end_offset_for_epoch(epoch) {
                Some((known, own)) if known != epoch => own,
                Some((_, own)) => own.min(end_offset),
                None => end_offset,
            };
            if offset < high_watermark {
                return Err(diverged());
            }
            tracing::info!(offset, "truncating the local metadata log to match the controllers");
            truncated = observer.log.truncate(offset).await;
        }
        // Drop pending records even after an error, because truncation can fail after removing them from the
        // log.
        observer.feed.truncate(self.end().0);
        observer.recent.borrow_mut().truncate(self.end().0);
        Ok(truncated?)
    }
}

/// Returns the active controller's address, if the response from `responder` reveals it.
fn leader_address(partition: &PartitionData, nodes: &[NodeEndpoint], responder: &Address) -> Option<Address> {
    let node = nodes.iter().find(|it| it.node_id == partition.current_leader.leader_id);
    let named =
        node.and_then(|it| Some(Address { host: it.host.clone(), port: u16::try_from(it.port).ok()? }));
    // Kafka: controllers before 3.9 send no endpoints, but only the leader responds without an error.
    named.or_else(|| (partition.error_code == 0).then(|| responder.clone()))
}

#[cfg(test)]
mod tests {
    use protocol::messages::fetch_response::LeaderIdAndEpoch;

    use super::*;

    #[test]
    fn controller_without_endpoints_is_leader_if_it_responds_without_error() {
        let responder = Address { host: "responder".to_owned(), port: 9093 };
        let current_leader = LeaderIdAndEpoch { leader_id: 7, leader_epoch: 1 };
        let leader = PartitionData { current_leader, ..PartitionData::default() };
        let follower = PartitionData { error_code: ErrorCode::NOT_LEADER_OR_FOLLOWER.0, ..leader.clone() };
        assert_eq!(leader_address(&leader, &[], &responder).as_ref(), Some(&responder));
        assert_eq!(leader_address(&follower, &[], &responder), None);
        let named = NodeEndpoint { node_id: 7, host: "named".to_owned(), port: 9094, rack: None };
        assert_eq!(leader_address(&follower, &[named], &responder).unwrap().to_string(), "named:9094");
    }
}

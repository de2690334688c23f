//! The task that fetches the metadata log from the active controller and reports its failures.

use std::rc::Rc;
use std::time::Duration;

use cluster::metadata::MetadataRecord;
use protocol::error_code::ErrorCode;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use protocol::messages::fetch_response::{NodeEndpoint, PartitionData};
use protocol::messages::{FetchRequest, FetchResponse};
use protocol::records::batch::batches;
use reactor::host;
use storage::Error;

use super::backlog::Backlog;
use super::{ANSWER_BYTES, ObserveError, Observer, PATIENCE};
use crate::config::membership::Address;
use crate::controller::METADATA_TOPIC;
use crate::controller::history::History;
use crate::controller::quorum_state::QuorumState;
use crate::controller::snapshot::SnapshotId;
use crate::log_limit::FailureStreak;
use crate::peer::Peer;

/// Kafka's leader id for an unknown leader.
const NOBODY: i32 = -1;
const WAIT_MS: i32 = 500;
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

pub(super) struct Fetcher {
    observer: Rc<Observer>,
    backlog: Backlog,
    /// The epoch last written to `quorum-state`.
    noted_epoch: Option<i32>,
    fetch_failures: FailureStreak,
    write_failures: FailureStreak,
    failing_since_ns: Option<u64>,
}

/// The outcome of a successful fetch.
enum Fetched {
    FromLeader,
    /// The response only announced a newer epoch.
    Redirect,
}

impl Fetcher {
    pub(super) fn new(observer: Rc<Observer>) -> Self {
        Self {
            observer,
            backlog: Backlog::default(),
            noted_epoch: None,
            fetch_failures: FailureStreak::default(),
            write_failures: FailureStreak::default(),
            failing_since_ns: None,
        }
    }

    /// Fetches until the log is closed or has to be replaced.
    pub(super) async fn run(mut self) {
        let observer = self.observer.clone();
        let mut known: Option<Peer> = None;
        while observer.log.fenced().is_none() {
            let address = observer.active.to_ask();
            let mut peer = known.take().filter(|peer| *peer.address() == address).unwrap_or_else(|| {
                Peer::new(address, format!("raft-client-{}", observer.node_id), &observer.active.credentials)
            });
            let fetched = self.fetch(&mut peer).await;
            known = Some(peer);
            self.write_backlog().await;
            match fetched {
                Ok(Fetched::FromLeader) => self.note_success(),
                Ok(Fetched::Redirect) => {}
                Err(error @ ObserveError::Diverged(_)) if !observer.state.borrow().is_in_use => {
                    observer.state.borrow_mut().divergence = Some(error.to_string());
                    return;
                }
                Err(error) => host().sleep(self.note_failure(&error)).await,
            }
        }
    }

    fn note_success(&mut self) {
        self.failing_since_ns = None;
        self.observer.state.borrow_mut().failure = None;
        self.observer.metrics.membership.metadata_fetch_failing.set(false);
        if let Some(lasted) = self.fetch_failures.succeeded(host().now_ns()) {
            tracing::info!(?lasted, "fetching metadata from the controllers works again");
        }
    }

    /// Records a failed fetch and returns the backoff: short during an election, longer as the failure lasts.
    fn note_failure(&mut self, error: &ObserveError) -> Duration {
        let (observer, now_ns) = (&self.observer, host().now_ns());
        if matches!(error, ObserveError::Peer(_) | ObserveError::OtherCluster(_) | ObserveError::Snapshot(_))
        {
            observer.active.lose();
        }
        observer.state.borrow_mut().failure = Some(error.to_string());
        observer.metrics.membership.metadata_fetch_failures.add(1);
        match self.fetch_failures.failed(now_ns) {
            Some(failing_for) => {
                observer.metrics.membership.metadata_fetch_failing.set(true);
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
        observer.upkeep.note_appended(before - unwritten_bytes);
        observer.metrics.membership.metadata_unwritten_bytes.set(unwritten_bytes as u64);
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

    async fn fetch(&mut self, peer: &mut Peer) -> Result<Fetched, ObserveError> {
        if self.backlog.is_full() {
            return Err(ObserveError::BacklogFull);
        }
        let (active, address) = (self.observer.active.clone(), peer.address().clone());
        let (asked_epoch, sent_ns) = (active.epoch(), host().now_ns());
        let response: FetchResponse = peer.ask(&self.request(), PATIENCE).await?;
        let refused = |code| ObserveError::Refused { address: address.clone(), code: ErrorCode(code) };
        if response.error_code == ErrorCode::INCONSISTENT_CLUSTER_ID.0 {
            return Err(ObserveError::OtherCluster(self.observer.cluster_id.clone()));
        }
        let found = response.responses.into_iter().next().and_then(|it| it.partitions.into_iter().next());
        let Some(found) = found.filter(|_| response.error_code == 0) else {
            active.lose();
            return Err(refused(response.error_code));
        };
        let leader = leader_address(&found, &response.node_endpoints, &address);
        active.hear(found.current_leader.leader_id, found.current_leader.leader_epoch, leader.clone());
        if found.error_code != 0 {
            if active.epoch() > asked_epoch {
                return Ok(Fetched::Redirect);
            }
            if leader.is_none_or(|leader| leader == address) {
                active.lose();
            }
            return Err(refused(found.error_code));
        }
        self.take(peer, &found, sent_ns).await?;
        Ok(Fetched::FromLeader)
    }

    async fn take(
        &mut self,
        peer: &mut Peer,
        found: &PartitionData,
        sent_ns: u64,
    ) -> Result<(), ObserveError> {
        let (epoch, last_epoch) = (self.observer.active.epoch(), self.end().1);
        if epoch < last_epoch {
            return Err(ObserveError::Diverged(format!("the local log has epoch {last_epoch}, but the controllers are in epoch {epoch}")));
        }
        self.note_epoch().await?;
        if found.snapshot_id.end_offset >= 0 {
            let id = SnapshotId { offset: found.snapshot_id.end_offset, epoch: found.snapshot_id.epoch };
            self.observer.take_snapshot(peer, id).await?;
            self.backlog = Backlog::default();
            Ok(())
        } else if found.diverging_epoch.end_offset >= 0 {
            self.truncate(found.diverging_epoch.epoch, found.diverging_epoch.end_offset).await
        } else {
            self.take_records(found).await.inspect(|()| self.observer.note_fetch(sent_ns))
        }
    }

    fn request(&self) -> FetchRequest {
        let observer = &self.observer;
        let ((end_offset, last_epoch), epoch) = (self.end(), observer.active.epoch());
        let partition = FetchPartition {
            partition: 0,
            current_leader_epoch: epoch,
            fetch_offset: end_offset,
            // Kafka: rejects a request as invalid if its last fetched epoch is above its current leader
            // epoch.
            last_fetched_epoch: last_epoch.min(epoch),
            partition_max_bytes: 0,
            replica_directory_id: observer.metadata_dir,
            high_watermark: observer.state.borrow().high_watermark,
            ..FetchPartition::default()
        };
        let topic =
            FetchTopic { topic_id: METADATA_TOPIC, partitions: vec![partition], ..Default::default() };
        FetchRequest {
            cluster_id: Some(observer.cluster_id.clone()),
            replica_state: ReplicaState { replica_id: observer.node_id, replica_epoch: -1 },
            max_wait_ms: WAIT_MS,
            min_bytes: 0,
            max_bytes: ANSWER_BYTES,
            topics: vec![topic],
            ..FetchRequest::default()
        }
    }

    /// The offset after the last fetched record, and that record's epoch. Both may come from a snapshot.
    fn end(&self) -> (i64, i32) {
        let Observer { log, upkeep, .. } = &*self.observer;
        self.backlog.end().unwrap_or_else(|| {
            (log.end_offset(), log.latest_epoch().or_else(|| Some(upkeep.newest()?.epoch)).unwrap_or(0))
        })
    }

    /// Writes the current epoch to Kafka's `quorum-state` file, for the next process that starts on this
    /// data.
    async fn note_epoch(&mut self) -> Result<(), Error> {
        let epoch = self.observer.active.epoch();
        if self.noted_epoch != Some(epoch) {
            let leader_id = self.observer.active.leader_id().unwrap_or(NOBODY);
            match QuorumState::of_follower(epoch).write(&*self.observer.disk, leader_id).await {
                Ok(()) => self.noted_epoch = Some(epoch),
                Err(error) if error.passes() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn take_records(&mut self, found: &PartitionData) -> Result<(), ObserveError> {
        let mut decoded = Vec::new();
        let taken = self.decode(found.records.as_deref().unwrap_or_default(), &mut decoded).await;
        let end_offset = self.end().0;
        // Invariant: pending records belong to complete batches, even if decoding failed partway.
        decoded.retain(|(at, _)| *at < end_offset);
        self.observer.take_records(decoded, end_offset, found.high_watermark);
        taken
    }

    async fn decode(
        &mut self,
        records: &[u8],
        decoded: &mut Vec<(i64, MetadataRecord)>,
    ) -> Result<(), ObserveError> {
        let mut history = History::new(|record, at| {
            decoded.push((at, record));
            Ok(())
        });
        for batch in batches(records) {
            let batch = batch.map_err(|error| ObserveError::Batch(error.to_string()))?;
            batch.verify_crc().map_err(|error| ObserveError::Batch(error.to_string()))?;
            let (base_offset, end_offset) = (batch.base_offset(), self.end().0);
            if base_offset != end_offset {
                let why = format!("the local log ends at offset {end_offset}, but the controllers' next batch starts \
                     at {base_offset}");
                return Err(ObserveError::Diverged(why));
            }
            history.batch(&batch, None).await?;
            self.backlog.push(&batch);
            let observer = &self.observer;
            observer.kraft_version.set(observer.kraft_version.get().max(history.quorum.level()));
            observer.progress_ns.set(host().now_ns());
        }
        Ok(())
    }

    /// Truncates the local log where it diverges from the leader's. Records that the leader lacks were never
    /// committed.
    async fn truncate(&mut self, epoch: i32, end_offset: i64) -> Result<(), ObserveError> {
        let observer = self.observer.clone();
        let (high_watermark, is_in_use) = {
            let state = observer.state.borrow();
            (state.high_watermark, state.is_in_use)
        };
        let diverged = || ObserveError::Diverged(format!("the controllers' epoch {epoch} ends at offset {end_offset}"));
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
        let end_offset = self.end().0;
        observer.state.borrow_mut().pending.retain(|(at, _)| *at < end_offset);
        Ok(truncated?)
    }
}

/// Returns the active controller's address, if the response from `responder` reveals it.
fn leader_address(found: &PartitionData, nodes: &[NodeEndpoint], asked: &Address) -> Option<Address> {
    let node = nodes.iter().find(|it| it.node_id == found.current_leader.leader_id);
    let named =
        node.and_then(|it| Some(Address { host: it.host.clone(), port: u16::try_from(it.port).ok()? }));
    // Kafka: controllers before 3.9 send no endpoints, but only the leader responds without an error.
    named.or_else(|| (found.error_code == 0).then(|| asked.clone()))
}

#[cfg(test)]
mod tests {
    use protocol::messages::fetch_response::LeaderIdAndEpoch;

    use super::*;

    #[test]
    fn a_controller_that_names_no_endpoints_leads_if_it_responds_without_an_error() {
        let asked = Address { host: "asked".to_owned(), port: 9093 };
        let current_leader = LeaderIdAndEpoch { leader_id: 7, leader_epoch: 1 };
        let leader = PartitionData { current_leader, ..PartitionData::default() };
        let follower = PartitionData { error_code: ErrorCode::NOT_LEADER_OR_FOLLOWER.0, ..leader.clone() };
        assert_eq!(leader_address(&leader, &[], &asked).as_ref(), Some(&asked));
        assert_eq!(leader_address(&follower, &[], &asked), None);
        let named = NodeEndpoint { node_id: 7, host: "named".to_owned(), port: 9094, rack: None };
        assert_eq!(leader_address(&follower, &[named], &asked).unwrap().to_string(), "named:9094");
    }
}

//! Finding the leader, and copying its log and snapshots.

use protocol::error_code::ErrorCode;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use protocol::messages::fetch_response::PartitionData;
use protocol::messages::fetch_snapshot_response::PartitionSnapshot;
use protocol::messages::{FetchRequest, FetchSnapshotRequest, fetch_snapshot_request};

use super::links::Purpose;
use super::message::{TOPIC, TOPIC_ID};
use super::settings::STAGGER_MS;
use super::{
    Address, Channel, Completeness, Effect, Lane, LogIndex, OTHER_HISTORY_ADVICE, Origin, Quorum, Request,
    Response, SendError, SnapshotId, State, Write, voters,
};
use crate::metadata::control;

#[derive(Debug)]
pub(super) struct Follower {
    /// When to give up on the leader.
    pub(super) deadline_ms: u64,
    contact: Contact,
    /// Whether the leader is known to have this node's history (rule 7).
    pub(super) is_verified: bool,
    /// `None` while a fetch is in flight. Its response is about the log as it was sent, so no second one may
    /// overtake it, not even to a new address of the leader.
    next_fetch_ms: Option<u64>,
    /// The snapshot being fetched, and how many of its bytes are written.
    download: Option<(SnapshotId, u64)>,
    /// The last high watermark that the leader sent, or -1.
    leader_high_watermark: i64,
    /// When to check next whether the voters list this node as they should.
    pub(super) next_membership_ms: u64,
    /// Whether the leader of a static quorum has received this node's directory id.
    pub(super) has_reported: bool,
    /// How many membership requests have failed in a row.
    pub(super) refusals: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Contact {
    NotYet,
    Established,
    /// The leader has resigned, or its process is gone.
    Lost,
}

impl Follower {
    pub(super) fn new(deadline_ms: u64, is_verified: bool) -> Self {
        Self {
            deadline_ms,
            contact: Contact::NotYet,
            is_verified,
            next_fetch_ms: Some(0),
            download: None,
            leader_high_watermark: -1,
            next_membership_ms: 0,
            has_reported: false,
            refusals: 0,
        }
    }

    pub(super) fn has_contact(&self) -> bool {
        self.contact == Contact::Established
    }

    pub(super) fn has_lost_leader(&self) -> bool {
        self.contact == Contact::Lost
    }
}

impl Quorum {
    /// Queries the bootstrap servers and the voters in turn. Any response names the leader, if it is known.
    pub(super) fn discover_leader(&mut self) {
        if self.is_sole_voter() || !self.is_due(self.links.discovery_ms) {
            return;
        }
        let listener = &self.settings.listener;
        let others = self.voters().iter().filter(|voter| voter.voter_id != self.local.voter_id);
        let listed = others.filter_map(|voter| voters::endpoint(&voter.endpoints, listener));
        let own = voters::endpoint(&self.local.endpoints, listener).map(voters::address);
        let mut addresses: Vec<Address> = listed.map(voters::address).collect();
        addresses.extend(self.settings.bootstrap.iter().filter(|it| Some(*it) != own.as_ref()).cloned());
        addresses.sort_unstable();
        addresses.dedup();
        if addresses.is_empty() {
            return;
        }
        self.links.discoveries += 1;
        self.links.discovery_ms = self.after(DISCOVERY_INTERVAL_MS);
        self.is_due(self.links.discovery_ms);
        let address = addresses.swap_remove(self.links.discoveries % addresses.len());
        let channel = Channel { address, lane: Lane::Fetch };
        if self.is_ready(&channel) {
            self.send(channel, Purpose::Discovery, self.fetch_request(0, -1));
        }
    }

    pub(super) fn poll_follower(&mut self) {
        let State::Follower(follower) = &self.state else { return };
        let Follower { deadline_ms, next_fetch_ms, download, leader_high_watermark, is_verified, .. } =
            *follower;
        let is_caught_up =
            follower.has_contact() && (0..=self.high_watermark).contains(&leader_high_watermark);
        let Some(address) = self.leader_address().filter(|_| !self.is_due(deadline_ms)) else {
            return if self.may_stand() { self.become_prospective() } else { self.detach() };
        };
        if is_caught_up {
            self.poll_membership(&address);
        }
        let channel = Channel { address, lane: Lane::Fetch };
        if next_fetch_ms.is_some_and(|at_ms| self.is_due(at_ms))
            && self.is_ready(&channel)
            && let State::Follower(follower) = &mut self.state
        {
            follower.next_fetch_ms = None;
            let wait_ms = FETCH_WAIT_MS.min(self.settings.timeouts.fetch_ms / 4).max(1);
            let sample = self.log.recent.sample(self.election.epoch).filter(|_| !is_verified);
            let request = match (sample, download) {
                (Some(sample), _) => {
                    Request::Fetch(FetchRequest { max_bytes: 1, ..self.anonymous_fetch(sample) })
                }
                (None, Some((id, position))) => self.fetch_snapshot_request(id, position),
                (None, None) => self.fetch_request(wait_ms as i32, leader_high_watermark),
            };
            self.send(channel, Purpose::Fetch, request);
        }
    }

    /// Rule 3. The fetch offset acknowledges all records before it. The index only holds what the driver has
    /// reported as durable, so no crash can take the acknowledgement back.
    fn fetch_request(&self, max_wait_ms: i32, high_watermark: i64) -> Request {
        let partition = FetchPartition {
            partition: 0,
            current_leader_epoch: self.election.epoch,
            fetch_offset: self.log.end_offset(),
            last_fetched_epoch: self.log.last_epoch(),
            replica_directory_id: self.settings.local.directory_id,
            high_watermark,
            ..FetchPartition::default()
        };
        Request::Fetch(FetchRequest {
            replica_state: ReplicaState { replica_id: self.settings.local.id, replica_epoch: -1 },
            max_wait_ms,
            max_bytes: self.settings.fetch_bytes_max,
            ..self.anonymous_fetch(partition)
        })
    }

    fn anonymous_fetch(&self, partition: FetchPartition) -> FetchRequest {
        FetchRequest {
            cluster_id: Some(self.settings.cluster_id.clone()),
            topics: vec![FetchTopic {
                topic_id: TOPIC_ID,
                partitions: vec![partition],
                ..Default::default()
            }],
            ..FetchRequest::default()
        }
    }

    fn fetch_snapshot_request(&self, id: SnapshotId, position: u64) -> Request {
        let partition = fetch_snapshot_request::PartitionSnapshot {
            partition: 0,
            current_leader_epoch: self.election.epoch,
            snapshot_id: fetch_snapshot_request::SnapshotId { end_offset: id.end_offset, epoch: id.epoch },
            position: position as i64,
            replica_directory_id: self.settings.local.directory_id,
        };
        let topic =
            fetch_snapshot_request::TopicSnapshot { name: TOPIC.to_owned(), partitions: vec![partition] };
        Request::FetchSnapshot(FetchSnapshotRequest {
            cluster_id: Some(self.settings.cluster_id.clone()),
            replica_id: self.settings.local.id,
            max_bytes: self.settings.fetch_bytes_max,
            topics: vec![topic],
        })
    }

    pub(super) fn handle_fetched(
        &mut self,
        channel: &Channel,
        sent_ms: u64,
        is_current: bool,
        result: Result<Response, SendError>,
    ) {
        let State::Follower(follower) = &mut self.state else { return };
        follower.next_fetch_ms = Some(0);
        // After any error, the next Fetch names the snapshot again. A lost response only repeats one part.
        let download = if result.is_ok() { follower.download.take() } else { None };
        let (contact, is_verified) = (follower.contact, follower.is_verified);
        let handled = match (result.map(|response| (response.error(), response)), download) {
            (Ok((ErrorCode::NONE, Response::Fetch(mut response))), None) if is_current => {
                let response = response.responses.swap_remove(0).partitions.swap_remove(0);
                if is_verified { self.handle_records(response, sent_ms) } else { self.verify(&response) }
            }
            (Ok((ErrorCode::NONE, Response::FetchSnapshot(mut response))), Some((id, position)))
                if is_current =>
            {
                self.handle_snapshot_part(
                    response.topics.swap_remove(0).partitions.swap_remove(0),
                    id,
                    position,
                )
            }
            // Unlike a closed connection or a timeout, these prove that the leader is gone. If the proof is
            // wrong, the other voters reject the pre-vote.
            (Err(SendError::Refused) | Ok((ErrorCode::NOT_LEADER_OR_FOLLOWER, _)), _) => {
                if contact != Contact::Lost {
                    self.lose_leader((self.rank() + u64::from(contact == Contact::NotYet)) * STAGGER_MS);
                }
                Ok(())
            }
            _ => return self.back_off(channel, self.settings.timeouts.retry_backoff_ms),
        };
        if let Err(why) = handled {
            self.warn(format!("rejected a fetch response from the controller at {}: {why}", channel.address));
            self.back_off(channel, PAUSE_MS);
        }
    }

    fn verify(&mut self, response: &PartitionData) -> Result<(), String> {
        let leader = (self.election.epoch, self.election.leader_id);
        self.log.recent.verify(leader, response).map_err(|why| format!("{why}. {OTHER_HISTORY_ADVICE}"))?;
        self.record_contact();
        if let State::Follower(follower) = &mut self.state {
            follower.is_verified = true;
        }
        Ok(())
    }

    /// A leader that has trimmed its log cannot be compared. Before its snapshot replaces committed records,
    /// the driver checks here that it does not come from a node that was formatted again as a founder.
    pub fn check_snapshot(&self, quorum: &control::Quorum) -> Result<(), String> {
        let (Some(own), Some(Ok(theirs))) = (self.log.voter_set(), quorum.voters_record()) else {
            return Ok(());
        };
        let has_committed = self.log.recent.committed_offset().max(self.high_watermark) > 0;
        let is_leader_known = self.election.leader_id.is_some_and(|id| own.get(id).is_some());
        let is_related = theirs.voters.iter().any(|voter| own.contains(voters::key(voter)));
        match self.is_voter() && has_committed && is_leader_known && !is_related {
            true => {
                Err(format!("the leader's snapshot has none of this node's voters. {OTHER_HISTORY_ADVICE}"))
            }
            false => Ok(()),
        }
    }

    fn handle_records(&mut self, response: PartitionData, sent_ms: u64) -> Result<(), String> {
        let PartitionData { diverging_epoch, snapshot_id, high_watermark, records, .. } = response;
        if diverging_epoch.epoch >= 0 {
            self.truncate(diverging_epoch.epoch, diverging_epoch.end_offset)?;
        } else if snapshot_id.end_offset >= 0 || snapshot_id.epoch >= 0 {
            self.start_download(SnapshotId { end_offset: snapshot_id.end_offset, epoch: snapshot_id.epoch })?;
        } else if let Some(records) = records.filter(|records| !records.is_empty()) {
            let (length, extension) = self.log.verify(&records, self.election.epoch)?;
            if length == 0 {
                return Err("it has no complete batch of this epoch or an earlier one".to_owned());
            }
            let origin = Origin::Fetch { high_watermark, sent_ms };
            self.write = Some(Write::Append { batches: records.slice(..length), extension, origin });
        } else {
            self.finish_fetch(high_watermark, sent_ms);
        }
        Ok(())
    }

    /// The leader has found no divergence, so the local log is a prefix of its own. Only then does its high
    /// watermark apply to local records.
    pub(super) fn finish_fetch(&mut self, high_watermark: i64, sent_ms: u64) {
        self.record_contact();
        self.commit(high_watermark.min(self.log.end_offset()));
        if let State::Follower(follower) = &mut self.state {
            follower.leader_high_watermark = high_watermark;
        }
        if (0..=self.high_watermark).contains(&high_watermark) {
            self.current_as_of_ms = Some(sent_ms);
        }
        // Order: durable before the next fetch, after which the leader may count on this node's vote.
        let has_caught_up =
            high_watermark <= self.high_watermark && self.log.last_epoch() == self.election.epoch;
        if has_caught_up && self.is_incomplete() {
            self.log.completeness = Completeness::Complete;
            self.emit(Effect::PersistElection {
                election: self.election,
                kraft_version: self.kraft_version(),
            });
        }
    }

    /// Removes records that the leader lacks. It has every committed record, so these are not.
    fn truncate(&mut self, epoch: i32, leader_end_offset: i64) -> Result<(), String> {
        let end_offset = match self.log.end_of_epoch(epoch) {
            Some((found, own)) if found == epoch => own.min(leader_end_offset),
            Some((_, own)) => own,
            None => -1,
        };
        let committed_offset = self.high_watermark.max(self.log.recent.committed_offset());
        if !(committed_offset..self.log.end_offset()).contains(&end_offset) {
            return Err(format!(
                "its epoch {epoch} ends at offset {leader_end_offset}, but the local log is committed up \
                 to {committed_offset} and ends at {}. {OTHER_HISTORY_ADVICE}",
                self.log.end_offset()
            ));
        }
        self.log.truncate(end_offset);
        self.emit(Effect::Truncate { end_offset });
        self.record_contact();
        Ok(())
    }

    /// A snapshot replaces the whole log, so it must be more recent, or acknowledged records would be lost.
    fn start_download(&mut self, id: SnapshotId) -> Result<(), String> {
        let committed_offset = self.high_watermark.max(self.log.recent.committed_offset());
        let is_newer = (id.epoch, id.end_offset) > self.log.recency() && id.end_offset > committed_offset;
        if !is_newer || id.epoch > self.election.epoch {
            return Err(format!(
                "its snapshot at offset {} in epoch {} does not fit the log",
                id.end_offset, id.epoch
            ));
        }
        self.record_contact();
        if let State::Follower(follower) = &mut self.state {
            (follower.download, follower.leader_high_watermark) = (Some((id, 0)), -1);
        }
        Ok(())
    }

    fn handle_snapshot_part(
        &mut self,
        part: PartitionSnapshot,
        id: SnapshotId,
        position: u64,
    ) -> Result<(), String> {
        let bytes = part.unaligned_records;
        let end = position + bytes.len() as u64;
        let sent_id = SnapshotId { end_offset: part.snapshot_id.end_offset, epoch: part.snapshot_id.epoch };
        if (sent_id, part.position) != (id, position as i64) || bytes.is_empty() || part.size < end as i64 {
            return Err(format!("it lacks byte {position} of the snapshot at offset {}", id.end_offset));
        }
        let is_last = part.size == end as i64;
        if let State::Follower(follower) = &mut self.state {
            follower.download = (!is_last).then_some((id, end));
        }
        self.write = Some(Write::Snapshot { id, position, bytes, is_last });
        Ok(())
    }

    pub(super) fn install_snapshot(&mut self, id: SnapshotId, quorum: &control::Quorum) {
        let completeness = self.log.completeness;
        self.log = LogIndex::new(Some(id), quorum).unwrap_or_else(|why| {
            self.warn(format!("ignoring the voters in the snapshot at offset {}: {why}", id.end_offset));
            LogIndex::after(Some(id))
        });
        self.log.completeness = completeness;
        if let State::Follower(follower) = &mut self.state {
            follower.leader_high_watermark = -1;
        }
        self.record_contact();
        self.commit(id.end_offset);
    }

    /// After a failed write. The leader is fine, so this node does not stand against it.
    pub(super) fn pause_fetching(&mut self) {
        self.record_contact();
        let next_fetch_ms = self.after(PAUSE_MS.min(self.settings.timeouts.fetch_ms / 4));
        if let State::Follower(follower) = &mut self.state {
            (follower.download, follower.next_fetch_ms) = (None, Some(next_fetch_ms));
        }
    }

    pub(super) fn record_contact(&mut self) {
        let deadline_ms = self.after(self.settings.timeouts.fetch_ms);
        if let State::Follower(follower) = &mut self.state {
            (follower.contact, follower.deadline_ms) = (Contact::Established, deadline_ms);
        }
    }

    /// Grants pre-votes from now on, and stands after a delay instead of the fetch timeout.
    pub(super) fn lose_leader(&mut self, delay_ms: u64) {
        let deadline_ms = self.after(delay_ms);
        if let State::Follower(follower) = &mut self.state {
            (follower.contact, follower.deadline_ms) = (Contact::Lost, follower.deadline_ms.min(deadline_ms));
        }
    }
}

const FETCH_WAIT_MS: u64 = 500;
const DISCOVERY_INTERVAL_MS: u64 = 100;
/// The pause after a response that could not be used or written.
const PAUSE_MS: u64 = 200;

//! Drives a member and its share sessions on a blocking client. There is no background thread: the caller
//! calls [`ShareConsumer::heartbeat`] and [`ShareConsumer::renew`] several times per second.
//!
//! It holds the records of one response at a time. Fetching from all leaders at once could acquire more
//! records than the caller takes, and each of those would come one delivery closer to being archived.
#![allow(clippy::disallowed_methods, reason = "runs without a reactor, so it may block and read the clock")]

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::Range;
use std::time::{Duration, Instant};

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::share_acknowledge_request::AcknowledgeTopic;
use protocol::messages::{
    ShareAcknowledgeResponse, ShareFetchResponse, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};

use super::acquired::Acquired;
use super::locks::{AcknowledgeType, Locks, PartitionId};
use super::member::Member;
use super::session::{Session, acknowledge_topics};
use crate::Client;
use crate::admin::{Target, Topic};
use crate::blocking::random_bytes;
use crate::error::ClientError;

pub struct ShareConsumer {
    member: Member,
    coordinator: Option<i32>,
    /// The zero of the member's clock.
    started: Instant,
    /// The time of the first of consecutive failed heartbeats.
    failing_since: Option<Instant>,
    topics: BTreeMap<Uuid, Topic>,
    sessions: BTreeMap<i32, Session>,
    /// The broker of the last fetch, which granted `locks`.
    leader: i32,
    locks: BTreeMap<PartitionId, Locks>,
    lock_duration: Duration,
    /// `None` after a failed renewal.
    locked_at: Option<Instant>,
}

/// The outcome of a fetch. Each leader and each partition succeeds or fails independently.
#[derive(Default)]
pub struct ShareRound {
    pub acquired: Vec<Acquired>,
    pub errors: Vec<ClientError>,
}

/// How long the leaders together wait for records.
const WAIT_MS: usize = 500;

impl ShareConsumer {
    pub fn new(group: String) -> Self {
        Self {
            member: Member::new(group, Uuid::from_random(random_bytes()).to_string()),
            coordinator: None,
            started: Instant::now(),
            failing_since: None,
            topics: BTreeMap::new(),
            sessions: BTreeMap::new(),
            leader: -1,
            locks: BTreeMap::new(),
            lock_duration: Duration::ZERO,
            locked_at: None,
        }
    }

    pub fn group(&self) -> &str {
        &self.member.group
    }

    /// Sets the topics, or updates their partitions and leaders.
    pub fn subscribe(&mut self, topics: Vec<Topic>) {
        self.member.subscribe(topics.iter().map(|it| it.name.clone()).collect());
        self.topics = topics.into_iter().map(|it| (it.id, it)).collect();
    }

    pub fn topics(&self) -> impl ExactSizeIterator<Item = &Topic> {
        self.topics.values()
    }

    pub fn has_partitions(&self) -> bool {
        self.member.assignment().iter().any(|(topic, _)| self.topics.contains_key(topic))
    }

    /// Joins the group or sends a heartbeat, when that is due. Retriable errors are returned only after they
    /// have lasted for the client's timeout.
    pub fn heartbeat(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let now_ms = self.started.elapsed().as_millis() as u64;
        let Some(request) = self.member.next_request(now_ms) else { return Ok(()) };
        let result = self.send_heartbeat(client, &request).and_then(|it| self.member.on_response(it, now_ms));
        let Err(error) = result else {
            self.failing_since = None;
            return Ok(());
        };
        self.coordinator = None;
        let has_time = self.failing_since.get_or_insert_with(Instant::now).elapsed() < client.timeout();
        if error.is_retriable() && has_time { Ok(()) } else { Err(error) }
    }

    /// Tries the leaders in turn until one has records. Acknowledge those and [`Self::commit`] before the
    /// next fetch; any others stay locked until their locks expire.
    pub fn fetch(&mut self, client: &mut Client, records_max: i32) -> ShareRound {
        let mut round = ShareRound::default();
        let mut leaders = self.partitions_by_leader(&mut round.errors);
        self.close_sessions(client, |leader| !leaders.contains_key(&leader));
        // While records are flowing, a leader that has none must not delay the others.
        let was_idle = mem::take(&mut self.locks).is_empty();
        let wait_ms = if was_idle { WAIT_MS.div_ceil(leaders.len().max(1)) as i32 } else { 0 };
        let later = leaders.split_off(&self.leader.saturating_add(1));
        for (leader, partitions) in later.into_iter().chain(leaders) {
            self.leader = leader;
            let session = self.sessions.entry(leader).or_default();
            let request = session.fetch_request(&self.member, partitions, records_max, wait_ms);
            let response = client.request(Target::Node(leader), &request, i16::MAX);
            if let Err(error) = response.and_then(|it| self.on_fetch(it, &mut round)) {
                self.sessions.remove(&leader);
                round.errors.push(error);
            }
            if !round.acquired.is_empty() {
                break;
            }
        }
        round
    }

    /// Acknowledges those of the offsets that this member holds, with the next [`Self::commit`].
    pub fn acknowledge(&mut self, partition: PartitionId, offsets: Range<i64>, kind: AcknowledgeType) {
        if let Some(locks) = self.locks.get_mut(&partition) {
            locks.acknowledge(offsets, kind);
        }
    }

    /// Sends the acknowledgements, and waits until they are stored. After a failure their records may be
    /// delivered again. There is no retry, because locks do not survive their session or their leader.
    pub fn commit(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let topics = acknowledge_topics(&mut self.locks, Locks::take_acknowledgements);
        self.send_acknowledgements(client, topics, false)
    }

    /// Extends the locks of the unacknowledged records, once a third of their time has passed.
    pub fn renew(&mut self, client: &mut Client) -> Result<(), ClientError> {
        if self.locked_at.is_none_or(|at| at.elapsed() < self.lock_duration / 3) {
            return Ok(());
        }
        self.locked_at = Some(Instant::now());
        let topics = acknowledge_topics(&mut self.locks, |locks| locks.renewals());
        self.send_acknowledgements(client, topics, true).inspect_err(|_| self.locked_at = None)
    }

    /// Releases all records whose acknowledgements were not committed, and leaves the group.
    pub fn close(mut self, client: &mut Client) -> Result<(), ClientError> {
        self.close_sessions(client, |_| true);
        let Some(request) = self.member.leave_request() else { return Ok(()) };
        let response = self.send_heartbeat(client, &request)?;
        if ErrorCode(response.error_code) == ErrorCode::UNKNOWN_MEMBER_ID {
            return Ok(());
        }
        let what = || format!("cannot leave share group {}", self.group());
        ClientError::check(response.error_code, response.error_message.as_deref(), what)
    }

    fn send_heartbeat(
        &mut self,
        client: &mut Client,
        request: &ShareGroupHeartbeatRequest,
    ) -> Result<ShareGroupHeartbeatResponse, ClientError> {
        let coordinator = match self.coordinator {
            Some(node) => node,
            None => *self.coordinator.insert(client.coordinator(&self.member.group)?),
        };
        client.request(Target::Node(coordinator), request, i16::MAX)
    }

    /// Adds the assigned partitions that have no leader to `errors`.
    fn partitions_by_leader(&self, errors: &mut Vec<ClientError>) -> BTreeMap<i32, BTreeSet<PartitionId>> {
        let mut leaders: BTreeMap<i32, BTreeSet<PartitionId>> = BTreeMap::new();
        for &(id, index) in self.member.assignment() {
            let Some(topic) = self.topics.get(&id) else { continue };
            let Ok(leader) = topic.leader(index).map_err(|error| errors.push(error)) else { continue };
            leaders.entry(leader).or_default().insert((id, index));
        }
        leaders
    }

    fn on_fetch(&mut self, response: ShareFetchResponse, round: &mut ShareRound) -> Result<(), ClientError> {
        let what = || format!("cannot consume from node {}", self.leader);
        ClientError::check(response.error_code, response.error_message.as_deref(), what)?;
        self.lock_duration =
            Duration::from_millis(response.acquisition_lock_timeout_ms.unsigned_abs().into());
        self.locked_at = Some(Instant::now());
        for of_topic in response.responses {
            let Some(topic) = self.topics.get(&of_topic.topic_id) else { continue };
            for it in of_topic.partitions {
                let what = || format!("cannot consume {} [{}]", topic.name, it.partition_index);
                round
                    .errors
                    .extend(ClientError::check(it.error_code, it.error_message.as_deref(), what).err());
                let Some(acquired) = Acquired::new(topic, self.leader, it) else { continue };
                let locks = self.locks.entry(acquired.partition).or_default();
                acquired.ranges().for_each(|offsets| locks.hold(offsets));
                round.acquired.push(acquired);
            }
        }
        Ok(())
    }

    fn send_acknowledgements(
        &mut self,
        client: &mut Client,
        topics: Vec<AcknowledgeTopic>,
        is_renewal: bool,
    ) -> Result<(), ClientError> {
        if topics.is_empty() {
            return Ok(());
        }
        let (leader, action) = (self.leader, if is_renewal { "renew the locks of" } else { "acknowledge" });
        let what = || format!("cannot {action} records on node {leader}");
        // The session is put back only if the request succeeds. Otherwise its epoch is unknown.
        let Some(mut session) = self.sessions.remove(&leader) else {
            return ClientError::check(ErrorCode::SHARE_SESSION_NOT_FOUND.0, None, what);
        };
        let request = session.acknowledge_request(&self.member, topics, is_renewal);
        let response: ShareAcknowledgeResponse = client.request(Target::Node(leader), &request, i16::MAX)?;
        ClientError::check(response.error_code, response.error_message.as_deref(), what)?;
        self.sessions.insert(leader, session);
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        partitions.try_for_each(|it| ClientError::check(it.error_code, it.error_message.as_deref(), what))
    }

    fn close_sessions(&mut self, client: &mut Client, is_unused: impl Fn(i32) -> bool) {
        let (unused, used) = mem::take(&mut self.sessions).into_iter().partition(|(it, _)| is_unused(*it));
        self.sessions = used;
        for (leader, session) in unused {
            let request = session.close_request(&self.member);
            // A failure does no harm: the broker also closes a session together with its connection.
            let _ = client.request::<_, ShareAcknowledgeResponse>(Target::Node(leader), &request, i16::MAX);
        }
    }
}

//! Drives a [`Member`] on a blocking client. There is no background thread: the consumer calls
//! [`GroupSession::keep_alive`] several times per second.
#![allow(clippy::disallowed_methods, reason = "runs without a reactor, so it may block and read the clock")]

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use protocol::messages::{HeartbeatRequest, LeaveGroupResponse, Message, OffsetCommitRequest};

use super::member::{Member, MemberSettings, Request, is_fenced};
use crate::Client;
use crate::admin::groups::CommittedOffsets;
use crate::admin::{Retries, Target};
use crate::error::ClientError;

/// A member's partitions by topic, each with the group's committed offset if there is one.
pub type Assignment = BTreeMap<String, BTreeMap<i32, Option<i64>>>;

pub struct GroupSession {
    member: Member,
    coordinator: Option<i32>,
    /// The zero of the member's clock.
    started: Instant,
    /// The offsets last committed in this generation.
    committed: CommittedOffsets,
    commit_at: Instant,
}

const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// The coordinator holds JoinGroup until the slowest member has rejoined. Kafka's clients may take 5 minutes.
const REBALANCE_WAIT_MAX: Duration = Duration::from_secs(310);
/// The highest API versions that identify topics by name, and a single member.
const COMMIT_BY_NAME_MAX: i16 = 9;
const LEAVE_ONE_MAX: i16 = 2;

impl GroupSession {
    pub fn new(settings: MemberSettings) -> Self {
        let (started, committed) = (Instant::now(), CommittedOffsets::new());
        Self { member: Member::new(settings), coordinator: None, started, committed, commit_at: started }
    }

    pub fn member_id(&self) -> &str {
        self.member.id()
    }

    pub fn group(&self) -> &str {
        self.member.group()
    }

    /// Sets the topics. A change starts a rebalance.
    pub fn subscribe(&mut self, topics: Vec<String>) {
        self.member.subscribe(topics);
    }

    /// Sends a heartbeat and commits `processed` when these are due. Returns false if the member has no valid
    /// assignment: the caller must then stop consuming, [`Self::commit`] and [`Self::join`].
    pub fn keep_alive(
        &mut self,
        client: &mut Client,
        processed: &CommittedOffsets,
    ) -> Result<bool, ClientError> {
        if self.member.assignment().is_some() {
            let result = self.advance(client, &|| false);
            self.tolerate(result)?;
        }
        if self.member.assignment().is_some() && Instant::now() >= self.commit_at {
            self.commit_at = Instant::now() + COMMIT_INTERVAL;
            let result = self.try_commit(client, processed);
            self.tolerate(result)?;
        }
        Ok(self.member.assignment().is_some())
    }

    /// For a caller that postpones [`Self::join`]: sends a heartbeat when one is due.
    pub fn wait_to_join(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let Some(request) = self.member.next_waiting_heartbeat(self.now_ms()) else { return Ok(()) };
        let result = self.heartbeat(client, &request);
        self.tolerate(result)
    }

    /// Commits the offsets at which the group continues, and retries until the client's timeout.
    pub fn commit(&mut self, client: &mut Client, processed: &CommittedOffsets) -> Result<(), ClientError> {
        client.retry(|client| self.try_commit(client, processed).inspect_err(|_| self.coordinator = None))
    }

    /// Returns a request that names this member and no offsets, for a caller that commits by itself.
    pub fn commit_request(&self) -> Result<OffsetCommitRequest, ClientError> {
        self.member.commit_request(&CommittedOffsets::new())
    }

    /// Gives up all partitions and waits for a new assignment. Returns `None` if cancelled.
    pub fn join(
        &mut self,
        client: &mut Client,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<Option<Assignment>, ClientError> {
        self.committed.clear();
        let mut retries = None;
        while !is_cancelled() {
            if let Some(partitions) = self.member.assignment() {
                let committed = client.retry(|client| client.committed(self.member.group()))?;
                let offset = |topic: &str, index: &i32| {
                    committed.get(topic)?.get(index).copied().filter(|it| *it >= 0)
                };
                let with_offsets = |(topic, indexes): (&String, &Vec<i32>)| {
                    (topic.clone(), indexes.iter().map(|index| (*index, offset(topic, index))).collect())
                };
                return Ok(Some(partitions.iter().map(with_offsets).collect()));
            }
            let Err(error) = self.advance(client, is_cancelled) else {
                retries = None;
                continue;
            };
            if !error.is_retriable() || !retries.get_or_insert_with(|| Retries::new(client.timeout())).wait()
            {
                return Err(error);
            }
            self.tolerate(Err(error))?;
        }
        Ok(None)
    }

    /// Leaves the group, so that the others need not wait for the session to expire.
    pub fn leave(mut self, client: &mut Client) -> Result<(), ClientError> {
        let Some(request) = self.member.leave_request() else { return Ok(()) };
        let coordinator = Target::Node(self.coordinator(client)?);
        let response: LeaveGroupResponse = client.request(coordinator, &request, LEAVE_ONE_MAX)?;
        let what = || format!("cannot leave group {}", request.group_id);
        let result = ClientError::check(response.error_code, None, what);
        result.or_else(|error| if error.code().is_some_and(is_fenced) { Ok(()) } else { Err(error) })
    }

    /// Sends the member's next request, if one is due.
    fn advance(&mut self, client: &mut Client, is_cancelled: &dyn Fn() -> bool) -> Result<(), ClientError> {
        match self.member.next_request(self.now_ms()) {
            None => Ok(()),
            Some(Request::Join(request)) => {
                let response = self.request_rebalance(client, &request, is_cancelled)?;
                self.member.on_join(response)
            }
            Some(Request::Metadata(topics)) => {
                self.member.on_metadata(client.partition_counts(topics)?);
                Ok(())
            }
            Some(Request::Sync(request)) => {
                let response = self.request_rebalance(client, &request, is_cancelled)?;
                self.member.on_sync(&response, self.now_ms())
            }
            Some(Request::Heartbeat(request)) => self.heartbeat(client, &request),
        }
    }

    fn heartbeat(&mut self, client: &mut Client, request: &HeartbeatRequest) -> Result<(), ClientError> {
        let coordinator = Target::Node(self.coordinator(client)?);
        self.member.on_heartbeat(&client.request(coordinator, request, i16::MAX)?, self.now_ms())
    }

    /// Sends a request whose response waits for other members.
    fn request_rebalance<Q: Message, A: Message>(
        &mut self,
        client: &mut Client,
        request: &Q,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<A, ClientError> {
        let coordinator = self.coordinator(client)?;
        let pending = client.send(coordinator, request, i16::MAX)?;
        let deadline = Instant::now() + REBALANCE_WAIT_MAX;
        client.receive_unless(coordinator, &pending, &|| is_cancelled() || Instant::now() >= deadline)
    }

    fn try_commit(&mut self, client: &mut Client, processed: &CommittedOffsets) -> Result<(), ClientError> {
        if *processed == self.committed {
            return Ok(());
        }
        let request = self.member.commit_request(processed)?;
        let coordinator = Target::Node(self.coordinator(client)?);
        self.member.on_commit(&client.request(coordinator, &request, COMMIT_BY_NAME_MAX)?)?;
        self.committed.clone_from(processed);
        Ok(())
    }

    /// Absorbs the errors from which a later request or a rebalance recovers.
    fn tolerate(&mut self, result: Result<(), ClientError>) -> Result<(), ClientError> {
        match result {
            Err(error) if error.is_retriable() || error.code().is_some_and(is_fenced) => {
                self.coordinator = None;
                self.member.on_failure(self.now_ms());
                Ok(())
            }
            result => result,
        }
    }

    fn coordinator(&mut self, client: &mut Client) -> Result<i32, ClientError> {
        match self.coordinator {
            Some(node) => Ok(node),
            None => {
                // A broker that is cut off from the cluster knows no coordinator.
                let found =
                    client.coordinator(self.member.group()).inspect_err(|_| client.roster.prefer_next());
                Ok(*self.coordinator.insert(found?))
            }
        }
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }
}

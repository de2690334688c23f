//! A consumer instance. It executes one command at a time, and between commands it sends heartbeats.
//!
//! Once its client has polled, it gives up partitions only within a poll. Until then the client may be
//! processing records, and commit them.
//!
//! Auto commit is at least once: it covers a poll's records only after the client has polled again or deleted
//! the instance.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use client::Client;
use client::admin::cluster::TopicPartition;
use client::consumer::{self, RETRY_BACKOFF};
use client::error::ClientError;
use client::group::is_fenced;
use cluster::access::UserGroups;
use cluster::groups::subscription::TopicPattern;
use protocol::messages::{OffsetCommitRequest, RestConsumerResponse};
use serde_json::{Value, json};
use tokio::sync::oneshot;

use super::command::{
    Command, Destination, ILLEGAL_STATE, Poll, empty_response, error_response, json_response, mixed_modes,
    response,
};
use super::membership::{Membership, Subscription};
use super::offsets::{self, Offset};
use super::options::Settings;
use super::page::Page;
use super::reader::Reader;
use crate::brokers::find_topic;
use crate::caller::Caller;
use crate::rest::call::Call;
use crate::rest::error::{NOT_FOUND, RestError, UNAUTHORIZED};
use crate::rest::metadata::find_partition;

const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Job {
    pub(super) command: Command,
    pub(super) origin: Origin,
    pub(super) reply: Reply,
}

pub(super) enum Origin {
    Direct(Call),
    /// From another node, without the caller's credentials.
    Forwarded(UserGroups),
}

type Reply = oneshot::Sender<RestConsumerResponse>;

pub(super) struct Consumer {
    pub(super) settings: Settings,
    /// Interrupts a poll or a rebalance.
    pub(super) is_deleted: Arc<AtomicBool>,
    /// The request whose credentials `client` has.
    call: Call,
    client: Client,
    group: String,
    /// Absent without a subscription. The source then has the partitions that the client assigned.
    membership: Option<Membership>,
    source: consumer::Consumer,
    reader: Reader,
    committed_at: Instant,
    has_polled: bool,
    /// The topics of which the group has ever assigned it a partition.
    assigned_topics: BTreeSet<String>,
}

impl Consumer {
    pub(super) fn new(call: Call, caller: &Caller<'_>, group: String, settings: Settings) -> Self {
        Self {
            settings,
            is_deleted: Arc::default(),
            source: consumer::Consumer::new(settings.isolation, settings.reset),
            reader: Reader::new(&call, settings.format),
            call,
            client: own_client(caller),
            group,
            membership: None,
            assigned_topics: BTreeSet::new(),
            committed_at: Instant::now(),
            has_polled: false,
        }
    }

    /// Executes jobs until the instance is deleted or expires.
    pub(super) fn run(mut self, jobs: &Receiver<Job>) {
        let mut used_at = Instant::now();
        loop {
            match jobs.recv_timeout(MAINTENANCE_INTERVAL.min(self.settings.idle_timeout)) {
                Ok(job) => {
                    self.serve(job);
                    used_at = Instant::now();
                }
                Err(RecvTimeoutError::Timeout) if used_at.elapsed() < self.settings.idle_timeout => {}
                Err(_) => break,
            }
            // A lasting failure recurs in the next poll, which reports it.
            let may_rejoin = !self.has_polled || self.source.positions.is_empty();
            let _ = if may_rejoin { self.maintain() } else { self.hold_partitions() };
        }
        // Nobody is left to report to. The group receives the records again.
        let _ = self.unsubscribe();
    }

    fn serve(&mut self, Job { command, origin, reply }: Job) {
        // Order: a retry counts even if it timed out in the queue, since its client got an empty page.
        if matches!(command, Command::Poll(poll) if poll.is_retry) {
            self.source.positions.rewind();
        }
        if reply.is_closed() && !matches!(command, Command::Delete) {
            return;
        }
        let is_poll = matches!(command, Command::Poll(_));
        if let Err(error) = self.admit(origin, &command) {
            let _ = reply.send(error_response(error));
            return;
        }
        let response = self.execute(command, &reply).unwrap_or_else(error_response);
        if reply.send(response).is_err() && is_poll {
            self.source.positions.rewind();
        }
    }

    /// A forwarded request runs with the instance's credentials, which must not grant more than its own.
    fn admit(&mut self, origin: Origin, command: &Command) -> Result<(), RestError> {
        match origin {
            Origin::Direct(call) => self.renew_credentials(call),
            Origin::Forwarded(groups)
                if groups == *self.call.user_groups() || matches!(command, Command::Delete) =>
            {
                Ok(())
            }
            Origin::Forwarded(_) => Err(RestError::new(
                UNAUTHORIZED,
                "the user's groups have changed; delete the instance, and create it again",
            )),
        }
    }

    /// An instance can outlive the token or the password that created it.
    fn renew_credentials(&mut self, call: Call) -> Result<(), RestError> {
        if !call.has_session_of(&self.call) {
            let mut client = call.run_here(|caller| Ok(own_client(caller)))?;
            client.refresh_brokers()?;
            (self.client, self.call) = (client, call);
        }
        Ok(())
    }

    fn execute(&mut self, command: Command, reply: &Reply) -> Result<RestConsumerResponse, RestError> {
        match command {
            Command::Subscribe(topics) => self.subscribe(Subscription::Topics(topics))?,
            Command::SubscribeToPattern(text) => {
                let invalid = |why| RestError::new(422, format!("invalid `topic_pattern`: {why}"));
                self.subscribe(Subscription::Pattern(TopicPattern::parse(&text).map_err(invalid)?))?;
            }
            Command::Unsubscribe => self.unsubscribe()?,
            Command::Assign(partitions) => self.assign(&partitions)?,
            Command::Seek(destinations) => self.seek(destinations)?,
            Command::SeekAll(_) if self.source.positions.is_empty() => {
                return Err(RestError::new(ILLEGAL_STATE, "no partition is assigned to this instance"));
            }
            Command::SeekAll(time) => {
                self.seek(
                    self.source
                        .positions
                        .partitions()
                        .map(|it| (it.clone(), Destination::Time(time)))
                        .collect(),
                )?;
            }
            Command::Delete => {
                self.source.positions.acknowledge();
                self.unsubscribe()?;
            }
            Command::Poll(poll) => {
                return Ok(response(
                    StatusCode::OK,
                    poll.media_type,
                    self.poll(poll, reply)?.into_json("", ""),
                ));
            }
            Command::Commit(offsets) => {
                return self.commit_requested(offsets).map(|()| json_response(&json!([])));
            }
            Command::GetSubscription => {
                let topics = self.membership.as_ref().map(Membership::topics).unwrap_or_default();
                return Ok(json_response(&json!({ "topics": topics })));
            }
            Command::GetAssignment => {
                let describe =
                    |(topic, index): &TopicPartition| json!({ "topic": topic, "partition": index });
                let partitions: Value = self.source.positions.partitions().map(describe).collect();
                return Ok(json_response(&json!({ "partitions": partitions })));
            }
            Command::GetCommitted(partitions) => {
                let offsets = offsets::fetch(&mut self.client, &self.group, &partitions)?;
                return Ok(json_response(&json!({ "offsets": offsets })));
            }
        }
        Ok(empty_response(StatusCode::NO_CONTENT))
    }

    fn subscribe(&mut self, subscription: Subscription) -> Result<(), RestError> {
        match &mut self.membership {
            Some(membership) => membership.subscribe(subscription)?,
            None if !self.source.positions.is_empty() => return Err(mixed_modes()),
            None => {
                self.membership =
                    Some(Membership::new(self.group.clone(), self.settings.session_timeout_ms, subscription))
            }
        }
        Ok(())
    }

    /// Gives up all partitions, even if their offsets cannot be committed.
    fn unsubscribe(&mut self) -> Result<(), ClientError> {
        let committed = self.auto_commit();
        self.source.assign(BTreeMap::new());
        self.has_polled = false;
        if let Some(membership) = self.membership.take() {
            // If this fails, the group removes the member when its session expires.
            let _ = membership.session.leave(&mut self.client);
        }
        committed
    }

    fn assign(&mut self, partitions: &BTreeSet<TopicPartition>) -> Result<(), RestError> {
        if self.membership.is_some() {
            return Err(mixed_modes());
        }
        for of_topic in Vec::from_iter(partitions).chunk_by(|a, b| a.0 == b.0) {
            let (topic, _) = find_topic(&mut self.client, &of_topic[0].0)?;
            of_topic.iter().try_for_each(|(_, index)| find_partition(&topic, *index).map(drop))?;
        }
        self.auto_commit()?;
        let mut starts: BTreeMap<_, _> = partitions.iter().map(|it| (it.clone(), None)).collect();
        let committed = offsets::fetch(&mut self.client, &self.group, partitions)?;
        starts.extend(committed.into_iter().map(|it| ((it.topic, it.partition), Some(it.offset))));
        self.start_reading(starts);
        Ok(())
    }

    fn start_reading(&mut self, committed: BTreeMap<TopicPartition, Option<i64>>) {
        self.source.assign(committed);
        // `latest` is the end now, not at the first poll. That poll repeats what fails here.
        self.source.prepare(&mut self.client);
    }

    fn seek(&mut self, destinations: Vec<(TopicPartition, Destination)>) -> Result<(), RestError> {
        if let Some(((topic, index), _)) = destinations.iter().find(|(it, _)| !self.source.positions.has(it))
        {
            return Err(not_assigned(topic, *index));
        }
        for (partition, destination) in destinations {
            match destination {
                Destination::Offset(offset) => self.source.positions.seek(partition, offset),
                Destination::Time(time) => {
                    self.client.retry(|client| self.source.seek_to_time(client, &partition, time))?
                }
            }
        }
        Ok(())
    }

    fn poll(&mut self, poll: Poll, reply: &Reply) -> Result<Page, RestError> {
        if self.membership.is_none() && self.source.positions.is_empty() {
            return Err(RestError::new(ILLEGAL_STATE, "subscribe to topics or assign partitions first"));
        }
        self.has_polled = true;
        self.source.positions.acknowledge();
        self.maintain()?;
        let (mut page, mut wait, deadline) = (
            Page::new(self.call.page_reservation(), None, poll.bytes_max),
            Duration::ZERO,
            Instant::now() + poll.wait,
        );
        // A deletion acknowledges all records, so a poll that it interrupts must not return any.
        while !self.is_deleted.load(Ordering::Relaxed) && !reply.is_closed() {
            match (
                self.reader.read(&self.call, &mut self.client, &mut self.source, &mut page, wait),
                &mut self.membership,
            ) {
                (Ok(()), _) if self.source.is_failing() || page.awaits_memory() => {
                    thread::sleep(RETRY_BACKOFF)
                }
                (Ok(()), _) => {}
                (Err(_), _) if !page.is_empty() => return Ok(page),
                (Err(error), Some(membership)) if error.error_code == NOT_FOUND => {
                    membership.invalidate_topics()
                }
                (Err(error), _) => return Err(error),
            }
            wait = deadline.saturating_duration_since(Instant::now());
            if self.is_deleted.load(Ordering::Relaxed) {
                break;
            } else if wait.is_zero() || page.is_ready(self.settings.bytes_min) {
                return Ok(page);
            } else if page.is_empty() {
                self.maintain()?;
            } else if !matches!(self.keep_alive(), Ok(true)) {
                return Ok(page);
            }
        }
        self.source.positions.rewind();
        Ok(Page::new(self.call.page_reservation(), None, None))
    }

    /// Sends heartbeats, commits and rejoins the group, when these are due.
    fn maintain(&mut self) -> Result<(), ClientError> {
        let is_stable = self.keep_alive()?;
        // Order: the next owners of the partitions read the offsets as soon as this member has rejoined.
        let is_commit_due = !is_stable || self.committed_at.elapsed() >= COMMIT_INTERVAL;
        let committed = if is_commit_due { self.auto_commit() } else { Ok(()) };
        if !is_stable
            && let Some(membership) = &mut self.membership
            && let Some(assignment) =
                membership.join(&mut self.client, &|| self.is_deleted.load(Ordering::Relaxed))?
        {
            self.assigned_topics.extend(assignment.keys().cloned());
            let partitions = assignment.into_iter().flat_map(|(topic, offsets)| {
                offsets.into_iter().map(move |(index, offset)| ((topic.clone(), index), offset))
            });
            let partitions: BTreeMap<_, _> = partitions.collect();
            // Others may have read and committed these partitions meanwhile.
            if membership.was_evicted() {
                self.source.positions.retain(|it| !matches!(partitions.get(it), Some(Some(_))));
            }
            self.start_reading(partitions);
        }
        committed
    }

    /// Like [`Self::maintain`], but leaves a rebalance waiting.
    fn hold_partitions(&mut self) -> Result<(), ClientError> {
        if !self.keep_alive()?
            && let Some(membership) = &mut self.membership
        {
            membership.session.wait_to_join(&mut self.client)?;
        }
        if self.committed_at.elapsed() >= COMMIT_INTERVAL { self.auto_commit() } else { Ok(()) }
    }

    fn keep_alive(&mut self) -> Result<bool, ClientError> {
        self.membership.as_mut().map_or(Ok(true), |it| it.keep_alive(&mut self.client))
    }

    fn auto_commit(&mut self) -> Result<(), ClientError> {
        if !self.settings.auto_commits {
            return Ok(());
        }
        self.committed_at = Instant::now();
        match self.commit(self.source.positions.uncommitted().map(Offset::of).collect()) {
            Err(ClientError::NoSuchTopic(_)) => Ok(()),
            Err(error) if error.code().is_some_and(is_fenced) => Ok(()),
            outcome => outcome,
        }
    }

    fn commit_requested(&mut self, offsets: Option<Vec<Offset>>) -> Result<(), RestError> {
        let offsets = offsets.unwrap_or_else(|| self.source.positions.wanted().map(Offset::of).collect());
        // The coordinator checks a member's generation, but not which partitions it has.
        let is_lost = |it: &&Offset| {
            let has_lost = |group: &Membership| {
                (self.assigned_topics.contains(&it.topic) || group.topics().contains(&&it.topic))
                    && !(group.has_joined() && self.source.positions.has(&(it.topic.clone(), it.partition)))
            };
            self.membership.as_ref().is_some_and(has_lost)
        };
        if let Some(Offset { topic, partition, .. }) = offsets.iter().find(is_lost) {
            return Err(not_assigned(topic, *partition));
        }
        self.commit(offsets).map_err(|error| match error.code().is_some_and(is_fenced) {
            true => RestError::new(
                ILLEGAL_STATE,
                format!("{error}; the instance is not a current member of its group"),
            ),
            false => error.into(),
        })
    }

    fn commit(&mut self, offsets: Vec<Offset>) -> Result<(), ClientError> {
        if offsets.is_empty() {
            return Ok(());
        }
        let request = match &self.membership {
            Some(membership) => membership.session.commit_request()?,
            None => OffsetCommitRequest { group_id: self.group.clone(), ..Default::default() },
        };
        offsets::commit(&mut self.client, request, &offsets)?;
        offsets.into_iter().for_each(|it| self.source.positions.mark_committed((it.topic, it.partition)));
        Ok(())
    }
}

fn not_assigned(topic: &str, partition: i32) -> RestError {
    RestError::new(ILLEGAL_STATE, format!("{topic} [{partition}] is not assigned to this instance"))
}

/// A client with the caller's credentials and connections of its own.
fn own_client(caller: &Caller<'_>) -> Client {
    caller.client.fork(&[], caller.client.timeout())
}

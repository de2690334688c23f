//! The requests below a consumer instance's URI, and their responses.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::extract::Query;
use axum::http::{StatusCode, Uri};
use bytes::Bytes;
use client::admin::cluster::TopicPartition;
use client::admin::{EARLIEST, LATEST};
use cluster::controller::invalid_topic_name;
use protocol::messages::{RestConsumerRequest, RestConsumerResponse};
use serde::{Deserialize, Serialize};

use super::offsets::Offset;
use super::options::Settings;
use crate::accept_header;
use crate::rest::error::RestError;
use crate::rest::media::{self, lenient, required};

pub(super) const BODY_BYTES_MAX: usize = 1 << 20;
pub(super) const ILLEGAL_STATE: u32 = 40903;
const WRONG_FORMAT: u32 = 40601;

pub(super) enum Command {
    Subscribe(BTreeSet<String>),
    SubscribeToPattern(String),
    Unsubscribe,
    GetSubscription,
    Assign(BTreeSet<TopicPartition>),
    GetAssignment,
    Poll(Poll),
    /// `None` commits the positions.
    Commit(Option<Vec<Offset>>),
    GetCommitted(BTreeSet<TopicPartition>),
    Seek(Vec<(TopicPartition, Destination)>),
    /// Moves all partitions to a ListOffsets timestamp.
    SeekAll(i64),
    Delete,
}

#[derive(Clone, Copy)]
pub(super) struct Poll {
    pub(super) wait: Duration,
    pub(super) bytes_max: Option<usize>,
    /// The client did not receive the response to its previous poll.
    pub(super) is_retry: bool,
    pub(super) media_type: &'static str,
}

#[derive(Clone, Copy)]
pub(super) enum Destination {
    Offset(i64),
    /// A ListOffsets timestamp.
    Time(i64),
}

#[derive(Deserialize)]
struct PollQuery {
    timeout: Option<i64>,
    max_bytes: Option<i64>,
    #[serde(default, deserialize_with = "lenient")]
    retry: Option<bool>,
}

#[derive(Deserialize)]
struct Topics {
    topics: Option<BTreeSet<String>>,
    #[serde(alias = "topicPattern")]
    topic_pattern: Option<String>,
}

#[derive(Deserialize)]
struct Partitions {
    partitions: Vec<Partition>,
}

#[derive(Deserialize)]
struct Partition {
    topic: String,
    #[serde(deserialize_with = "required")]
    partition: i32,
}

/// With a misspelled field, a commit would cover all that was fetched.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Commit {
    offsets: Option<Vec<Offset>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Positions {
    offsets: Option<Vec<Offset>>,
    timestamps: Option<Vec<Time>>,
}

#[derive(Deserialize)]
struct Time {
    topic: String,
    #[serde(deserialize_with = "required")]
    partition: i32,
    #[serde(deserialize_with = "required")]
    timestamp: String,
}

impl Command {
    pub(super) fn parse(request: &RestConsumerRequest, settings: &Settings) -> Result<Self, RestError> {
        let uri: Uri = request.target.parse().map_err(|_| RestError::of_status(StatusCode::NOT_FOUND))?;
        let body = &request.body;
        if body.len() > BODY_BYTES_MAX {
            return Err(RestError::of_status(StatusCode::PAYLOAD_TOO_LARGE));
        }
        let seek = |time| {
            let named: Vec<_> =
                partitions(body)?.into_iter().map(|it| (it, Destination::Time(time))).collect();
            Ok(if named.is_empty() { Self::SeekAll(time) } else { Self::Seek(named) })
        };
        match (request.method.as_str(), uri.path()) {
            ("DELETE", "/") => Ok(Self::Delete),
            ("POST", "/subscription") => subscription(media::parse(body)?),
            ("GET", "/subscription") => Ok(Self::GetSubscription),
            ("DELETE", "/subscription") => Ok(Self::Unsubscribe),
            ("POST", "/assignments") => partitions(body).map(Self::Assign),
            ("GET", "/assignments") => Ok(Self::GetAssignment),
            ("GET", "/records") => poll(&uri, &request.accept, settings).map(Self::Poll),
            ("POST", "/offsets") => commit(media::parse(body)?),
            ("GET", "/offsets") => partitions(body).map(Self::GetCommitted),
            ("POST", "/positions") => positions(media::parse(body)?),
            ("POST", "/positions/beginning") => seek(EARLIEST),
            ("POST", "/positions/end") => seek(LATEST),
            (_, "/" | "/subscription" | "/assignments" | "/records" | "/offsets")
            | (_, "/positions" | "/positions/beginning" | "/positions/end") => {
                Err(RestError::of_status(StatusCode::METHOD_NOT_ALLOWED))
            }
            _ => Err(RestError::of_status(StatusCode::NOT_FOUND)),
        }
    }
}

pub(super) fn response(status: StatusCode, media_type: &str, body: Bytes) -> RestConsumerResponse {
    RestConsumerResponse {
        status: status.as_u16() as i16,
        content_type: media_type.to_owned(),
        body,
        ..Default::default()
    }
}

pub(super) fn json_response(body: &impl Serialize) -> RestConsumerResponse {
    response(StatusCode::OK, media::V2, media::to_json(body).into())
}

pub(super) fn empty_response(status: StatusCode) -> RestConsumerResponse {
    response(status, media::V2, Bytes::new())
}

pub(super) fn error_response(error: RestError) -> RestConsumerResponse {
    response(error.status(), media::V2, media::to_json(&error).into())
}

pub(super) fn mixed_modes() -> RestError {
    let message =
        "topics, a pattern and assigned partitions are mutually exclusive; delete the subscription first";
    RestError::new(ILLEGAL_STATE, message)
}

fn subscription(Topics { topics, topic_pattern }: Topics) -> Result<Command, RestError> {
    if let Some(why) = topics.iter().flatten().find_map(|name| invalid_topic_name(name)) {
        return Err(RestError::new(422, why));
    }
    match (topics, topic_pattern) {
        (Some(topics), Some(_)) if !topics.is_empty() => Err(mixed_modes()),
        (_, Some(pattern)) => Ok(Command::SubscribeToPattern(pattern)),
        (Some(topics), None) if topics.is_empty() => Ok(Command::Unsubscribe),
        (Some(topics), None) => Ok(Command::Subscribe(topics)),
        (None, None) => Err(RestError::new(422, "missing field `topics` or `topic_pattern`")),
    }
}

fn partitions(body: &[u8]) -> Result<BTreeSet<TopicPartition>, RestError> {
    Ok(media::parse::<Partitions>(body)?.partitions.into_iter().map(|it| (it.topic, it.partition)).collect())
}

fn poll(uri: &Uri, accept: &str, settings: &Settings) -> Result<Poll, RestError> {
    let query = Query::<PollQuery>::try_from_uri(uri).map_err(|it| RestError::bad_request(it.body_text()))?;
    let (own, accept) = (settings.format.value.media_type(), if accept.is_empty() { "*/*" } else { accept });
    let wrong =
        || RestError::new(WRONG_FORMAT, format!("this instance has another format; send `Accept: {own}`"));
    Ok(Poll {
        wait: settings.wait(query.timeout),
        bytes_max: query.max_bytes.and_then(|it| it.try_into().ok()).filter(|it| *it > 0),
        is_retry: query.retry == Some(true),
        media_type: accept_header::choose(accept, &[own, media::V2, media::JSON]).ok_or_else(wrong)?,
    })
}

/// The body has the offset of the last processed record, and Kafka stores that of the next.
fn commit(body: Option<Commit>) -> Result<Command, RestError> {
    let mut offsets = body.and_then(|it| it.offsets);
    for it in offsets.iter_mut().flatten() {
        it.offset = check_offset(it.offset.saturating_add(1))?;
    }
    Ok(Command::Commit(offsets))
}

fn positions(Positions { offsets, timestamps }: Positions) -> Result<Command, RestError> {
    let mut destinations = Vec::new();
    for it in offsets.into_iter().flatten() {
        destinations.push(((it.topic, it.partition), Destination::Offset(check_offset(it.offset)?)));
    }
    for it in timestamps.into_iter().flatten() {
        destinations.push(((it.topic, it.partition), Destination::Time(parse_time(&it.timestamp)?)));
    }
    Ok(Command::Seek(destinations))
}

fn check_offset(offset: i64) -> Result<i64, RestError> {
    if offset < 0 { Err(RestError::new(422, "`offset` must not be negative")) } else { Ok(offset) }
}

/// Negative timestamps have special meanings in ListOffsets, so earlier times become zero.
pub(super) fn parse_time(text: &str) -> Result<i64, RestError> {
    let time_ms = text.parse().ok().or_else(|| client::time::parse_time_with_offset(text));
    time_ms.map(|it| it.max(0)).ok_or_else(|| {
        RestError::new(422, "`timestamp` must be in RFC 3339 format, or milliseconds since 1970")
    })
}

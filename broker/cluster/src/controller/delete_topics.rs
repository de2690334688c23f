//! DeleteTopics: by name, or (from version 6) by id.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::delete_topics_request::DeleteTopicState;
use protocol::messages::delete_topics_response::DeletableTopicResult;
use protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, RemoveTopicRecord};

use super::{ApiError, Controller};
use crate::machine::Decision;
use crate::metadata::{MetadataRecord, Topic};
use crate::quota::Mutations;

/// The topics to delete. Each succeeds or fails on its own.
#[derive(Clone, Debug)]
pub struct DeleteTopics {
    pub request: DeleteTopicsRequest,
    /// The request version. Versions below 3 lack TOPIC_DELETION_DISABLED.
    pub version: i16,
}

impl Controller {
    pub fn delete_topics(
        &self,
        command: &DeleteTopics,
        mutations: &mut Mutations,
    ) -> Decision<MetadataRecord, DeleteTopicsResponse> {
        let requested_topics = requested_topics(&command.request);
        let all = |code: ErrorCode| {
            let responses =
                requested_topics.iter().map(|it| rejection(it, ApiError::from_code(code))).collect();
            Decision::reply_only(DeleteTopicsResponse { responses, ..DeleteTopicsResponse::default() })
        };
        if !self.settings.delete_topic_enable {
            return all(if command.version < 3 {
                ErrorCode::INVALID_REQUEST
            } else {
                ErrorCode::TOPIC_DELETION_DISABLED
            });
        }
        if command.request.timeout_ms <= 0 {
            return all(ErrorCode::REQUEST_TIMED_OUT);
        }
        let mut records = Vec::new();
        let mut responses = Vec::with_capacity(requested_topics.len());
        let mut reported = BTreeSet::new();
        let duplicates =
            Duplicates::of(&requested_topics, |name| self.image.topics.by_name(name).map(|topic| topic.id));
        for state in &requested_topics {
            let verdict = match self.delete(state, &duplicates) {
                Verdict::Delete(topic) => match mutations.take(topic.partitions().len()) {
                    Ok(()) => Verdict::Delete(topic),
                    Err(code) => Verdict::Reject(named(topic), ApiError::from_code(code)),
                },
                rejected => rejected,
            };
            match verdict {
                Verdict::Delete(topic) => {
                    records.push(MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id: topic.id }));
                    let name = Some(topic.name.to_string());
                    responses.push(DeletableTopicResult {
                        name,
                        topic_id: topic.id,
                        ..DeletableTopicResult::default()
                    });
                }
                Verdict::Reject(state, rejected) => {
                    // Kafka: a duplicate name or id gets only one result.
                    if !is_set(&state) || reported.insert((state.name.clone(), state.topic_id)) {
                        responses.push(rejection(&state, rejected));
                    }
                }
            }
        }
        let throttle_time_ms = mutations.throttle_time_ms();
        Decision { records, reply: DeleteTopicsResponse { throttle_time_ms, responses } }
    }

    fn delete(&self, state: &DeleteTopicState, duplicates: &Duplicates) -> Verdict<'_> {
        let reject = |code, message: &str| Verdict::Reject(state.clone(), ApiError::new(code, message));
        let invalid = |message: &str| reject(ErrorCode::INVALID_REQUEST, message);
        let topics = &self.image.topics;
        match &state.name {
            Some(_) if !state.topic_id.is_zero() => {
                invalid("You may not specify both topic name and topic id.")
            }
            None if state.topic_id.is_zero() => invalid("Neither topic name nor id were specified."),
            Some(name) if duplicates.names_twice.contains(name) => invalid("Duplicate topic name."),
            None if duplicates.ids_twice.contains(&state.topic_id) => invalid("Duplicate topic id."),
            Some(name) => match topics.by_name(name) {
                Some(topic) if duplicates.by_both.contains(&topic.id) => by_both(topic),
                Some(topic) => Verdict::Delete(topic),
                None => reject(
                    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                    "This server does not host this topic-partition.",
                ),
            },
            None => match topics.by_id(state.topic_id) {
                Some(topic) if duplicates.by_both.contains(&topic.id) => by_both(topic),
                Some(topic) => Verdict::Delete(topic),
                None => reject(ErrorCode::UNKNOWN_TOPIC_ID, "This server does not host this topic ID."),
            },
        }
    }
}

enum Verdict<'a> {
    Delete(&'a Topic),
    Reject(DeleteTopicState, ApiError),
}

/// Names and ids that appear more than once, and topics given by both name and id.
struct Duplicates {
    names_twice: BTreeSet<String>,
    ids_twice: BTreeSet<Uuid>,
    by_both: BTreeSet<Uuid>,
}

impl Duplicates {
    fn of(requested_topics: &[DeleteTopicState], id_of: impl Fn(&str) -> Option<Uuid>) -> Self {
        let mut duplicates =
            Self { names_twice: BTreeSet::new(), ids_twice: BTreeSet::new(), by_both: BTreeSet::new() };
        let mut names = BTreeSet::new();
        let mut ids = BTreeSet::new();
        for state in requested_topics {
            match &state.name {
                Some(name) if state.topic_id.is_zero() && !names.insert(name) => {
                    duplicates.names_twice.insert(name.clone());
                }
                None if !ids.insert(state.topic_id) => {
                    duplicates.ids_twice.insert(state.topic_id);
                }
                _ => (),
            }
        }
        duplicates.by_both =
            names.iter().filter_map(|name| id_of(name)).filter(|id| ids.contains(id)).collect();
        duplicates
    }
}

/// The topics to delete, in the same form for all request versions.
fn requested_topics(request: &DeleteTopicsRequest) -> Vec<DeleteTopicState> {
    let by_name = |name: &String| DeleteTopicState { name: Some(name.clone()), topic_id: Uuid::ZERO };
    request.topic_names.iter().map(by_name).chain(request.topics.iter().cloned()).collect()
}

fn is_set(state: &DeleteTopicState) -> bool {
    state.name.is_some() || !state.topic_id.is_zero()
}

fn named(topic: &Topic) -> DeleteTopicState {
    DeleteTopicState { name: Some(topic.name.to_string()), topic_id: topic.id }
}

fn by_both(topic: &Topic) -> Verdict<'_> {
    let state = named(topic);
    let message = "The provided topic name maps to an ID that was already supplied.";
    Verdict::Reject(state, ApiError::new(ErrorCode::INVALID_REQUEST, message))
}

fn rejection(state: &DeleteTopicState, rejected: ApiError) -> DeletableTopicResult {
    DeletableTopicResult {
        name: state.name.clone(),
        topic_id: state.topic_id,
        error_code: rejected.code.0,
        error_message: rejected.message,
    }
}

//! Forwarding on a cluster member. A request that only the controller can serve is sent there unchanged, in
//! an Envelope, and authorized there.
//!
//! Kafka: if no controller responds in time, the client gets the API's own response with REQUEST_TIMED_OUT.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::frame::decode_response_head;
use protocol::messages as m;
use protocol::messages::Message;
use protocol::primitives::{DecodeError, Reader};

use crate::connections::Caller;
use crate::metadata::client::forward::FORWARD_TIMEOUT_MAX;
use crate::request::response::Response;
use crate::request::{CloseReason, Header, Reply, Request};
use crate::shard::Shard;

/// The first version of DeleteTopics that has TOPIC_DELETION_DISABLED.
const DELETION_DISABLED_FROM: i16 = 3;

/// Forwards `request` to the controller. `frame` holds its raw bytes, including the header.
pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<Bytes>, frame: Bytes) -> Reply {
    let (key, version) = (request.header.key, request.header.version);
    let forwarded =
        Forwarded { budget: shard.context.config.request_weight_max(request.body.len()), request };
    // Check `delete.topic.enable` here, because the controllers know only their own value.
    if key == ApiKey::DeleteTopics && !shard.context.config.delete_topic_enable {
        let error = match version {
            DELETION_DISABLED_FROM.. => ErrorCode::TOPIC_DELETION_DISABLED,
            _ => ErrorCode::INVALID_REQUEST,
        };
        return forwarded.fail(error);
    }
    let (frame, refusal) = match forwarded.remove_protected_topics(shard, caller) {
        Some((body, refusal)) => {
            let head = &frame[..frame.len() - forwarded.request.body.len()];
            ([head, &body].concat().into(), Some(refusal))
        }
        None => (frame, None),
    };
    let response = shard.controller.forward(
        key,
        frame,
        &caller.forwarded_client(),
        caller.disconnect_check(),
        forwarded.timeout().unwrap_or(FORWARD_TIMEOUT_MAX),
    );
    Reply::Later(Box::pin(async move {
        match response.await {
            Ok(response) => {
                if let Some(refusal) = refusal {
                    let reply = refusal.add_to(&forwarded.request.header, &response);
                    return reply.unwrap_or_else(|_| forwarded.fail(ErrorCode::UNKNOWN_SERVER_ERROR));
                }
                count_errors(&forwarded.request.header, &response);
                let length = i32::try_from(response.len()).expect("a response under 2 GiB");
                let parts = vec![Bytes::copy_from_slice(&length.to_be_bytes()), response];
                Reply::Now(Response::from_parts(parts))
            }
            // Kafka: close the connection, so that the client reconnects and renegotiates versions.
            Err(ErrorCode::UNSUPPORTED_VERSION) => Reply::Close(CloseReason::UnsupportedVersion),
            Err(error) => forwarded.fail(error),
        }
    }))
}

/// Counts the errors in the controller's response, which starts with its header.
fn count_errors(header: &Header, response: &[u8]) {
    let mut reader = Reader::new(response);
    if let Some(count) = error_counter(header.key)
        && decode_response_head(&mut reader, header.key, header.version).is_ok()
    {
        count(header, &mut reader);
    }
}

/// Returns the function that decodes the response of a forwarded API and counts its errors.
fn error_counter(key: ApiKey) -> Option<fn(&Header, &mut Reader<'_>)> {
    fn count<A: Message>(header: &Header, body: &mut Reader<'_>) {
        if let Ok(response) = A::decode(body, header.version) {
            response.for_each_error_code(header.version, |code| header.count_error(ErrorCode(code)));
        }
    }
    Some(match key {
        ApiKey::CreateTopics => count::<m::CreateTopicsResponse>,
        ApiKey::DeleteTopics => count::<m::DeleteTopicsResponse>,
        ApiKey::CreatePartitions => count::<m::CreatePartitionsResponse>,
        ApiKey::ElectLeaders => count::<m::ElectLeadersResponse>,
        ApiKey::AlterPartitionReassignments => count::<m::AlterPartitionReassignmentsResponse>,
        ApiKey::ListPartitionReassignments => count::<m::ListPartitionReassignmentsResponse>,
        ApiKey::AlterClientQuotas => count::<m::AlterClientQuotasResponse>,
        ApiKey::AlterUserScramCredentials => count::<m::AlterUserScramCredentialsResponse>,
        ApiKey::CreateAcls => count::<m::CreateAclsResponse>,
        ApiKey::DeleteAcls => count::<m::DeleteAclsResponse>,
        ApiKey::CreateDelegationToken => count::<m::CreateDelegationTokenResponse>,
        ApiKey::RenewDelegationToken => count::<m::RenewDelegationTokenResponse>,
        ApiKey::ExpireDelegationToken => count::<m::ExpireDelegationTokenResponse>,
        ApiKey::UpdateFeatures => count::<m::UpdateFeaturesResponse>,
        ApiKey::UnregisterBroker => count::<m::UnregisterBrokerResponse>,
        ApiKey::UnregisterController => count::<m::UnregisterControllerResponse>,
        ApiKey::DescribeQuorum => count::<m::DescribeQuorumResponse>,
        ApiKey::AddRaftVoter => count::<m::AddRaftVoterResponse>,
        ApiKey::RemoveRaftVoter => count::<m::RemoveRaftVoterResponse>,
        _ => return None,
    })
}

/// The results of the topics that were removed from the request before it was forwarded.
enum Refusal {
    Deletion(Vec<m::delete_topics_response::DeletableTopicResult>),
    Partitions(Vec<m::create_partitions_response::CreatePartitionsTopicResult>),
}

impl Refusal {
    fn add_to(self, header: &Header, response: &[u8]) -> Result<Reply, DecodeError> {
        let mut reader = Reader::new(response);
        decode_response_head(&mut reader, header.key, header.version)?;
        Ok(match self {
            Self::Deletion(results) => {
                let mut response = m::DeleteTopicsResponse::decode(&mut reader, header.version)?;
                response.responses.extend(results);
                header.reply(&response)
            }
            Self::Partitions(results) => {
                let mut response = m::CreatePartitionsResponse::decode(&mut reader, header.version)?;
                response.results.extend(results);
                header.reply(&response)
            }
        })
    }
}

struct Forwarded {
    request: Request<Bytes>,
    /// The memory budget for decoding the request.
    budget: usize,
}

impl Forwarded {
    fn decode<Q: Message>(&self) -> Result<Q, DecodeError> {
        Q::decode(&mut Reader::with_budget(&self.request.body, self.budget), self.request.header.version)
    }

    /// Returns the body without the protected topics, if it has any. Controllers may not know that the
    /// schema registry or tiered storage is enabled.
    fn remove_protected_topics(&self, shard: &Shard, caller: &Caller) -> Option<(Bytes, Refusal)> {
        let Header { key, version, .. } = self.request.header;
        let protection = shard.auth.permissions(caller, key).topic_protection();
        match key {
            ApiKey::DeleteTopics => {
                let mut request = self.decode().ok()?;
                let results = Some(protection.refuse_deletion(&mut request)).filter(|it| !it.is_empty())?;
                Some((request.to_bytes(version).ok()?, Refusal::Deletion(results)))
            }
            ApiKey::CreatePartitions => {
                let mut request = self.decode().ok()?;
                let results = Some(protection.refuse_partitions(&mut request)).filter(|it| !it.is_empty())?;
                Some((request.to_bytes(version).ok()?, Refusal::Partitions(results)))
            }
            _ => None,
        }
    }

    /// The request's own timeout, if its API has one.
    fn timeout(&self) -> Option<Duration> {
        let timeout_ms = match self.request.header.key {
            ApiKey::CreateTopics => self.decode::<m::CreateTopicsRequest>().ok()?.timeout_ms,
            ApiKey::DeleteTopics => self.decode::<m::DeleteTopicsRequest>().ok()?.timeout_ms,
            ApiKey::CreatePartitions => self.decode::<m::CreatePartitionsRequest>().ok()?.timeout_ms,
            ApiKey::ElectLeaders => self.decode::<m::ElectLeadersRequest>().ok()?.timeout_ms,
            ApiKey::AlterPartitionReassignments => {
                self.decode::<m::AlterPartitionReassignmentsRequest>().ok()?.timeout_ms
            }
            ApiKey::ListPartitionReassignments => {
                self.decode::<m::ListPartitionReassignmentsRequest>().ok()?.timeout_ms
            }
            ApiKey::UpdateFeatures => self.decode::<m::UpdateFeaturesRequest>().ok()?.timeout_ms,
            ApiKey::AddRaftVoter => self.decode::<m::AddRaftVoterRequest>().ok()?.timeout_ms,
            _ => return None,
        };
        Some(Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0)))
    }

    /// Builds a response in which every requested item fails with `error`.
    fn fail(&self, error: ErrorCode) -> Reply {
        let (header, error_code) = (&self.request.header, error.0);
        macro_rules! top_level_error {
            ($response:ident) => {
                header.reply(&m::$response { error_code, ..Default::default() })
            };
        }
        match header.key {
            ApiKey::CreateTopics => self.fail_each(error, create_topics),
            ApiKey::DeleteTopics => self.fail_each(error, delete_topics),
            ApiKey::CreatePartitions => self.fail_each(error, create_partitions),
            ApiKey::ElectLeaders if header.version == 0 => self.fail_each(error, elect_leaders),
            ApiKey::ElectLeaders => self.fail_each(error, |request, error_code| m::ElectLeadersResponse {
                error_code,
                ..elect_leaders(request, error_code)
            }),
            ApiKey::AlterClientQuotas => self.fail_each(error, alter_client_quotas),
            ApiKey::AlterUserScramCredentials => self.fail_each(error, alter_user_scram_credentials),
            ApiKey::CreateAcls => self.fail_each(error, create_acls),
            ApiKey::DeleteAcls => self.fail_each(error, delete_acls),
            ApiKey::AlterPartitionReassignments => top_level_error!(AlterPartitionReassignmentsResponse),
            ApiKey::ListPartitionReassignments => top_level_error!(ListPartitionReassignmentsResponse),
            ApiKey::CreateDelegationToken => top_level_error!(CreateDelegationTokenResponse),
            ApiKey::RenewDelegationToken => top_level_error!(RenewDelegationTokenResponse),
            ApiKey::ExpireDelegationToken => top_level_error!(ExpireDelegationTokenResponse),
            ApiKey::UpdateFeatures => top_level_error!(UpdateFeaturesResponse),
            ApiKey::UnregisterBroker => top_level_error!(UnregisterBrokerResponse),
            ApiKey::UnregisterController => top_level_error!(UnregisterControllerResponse),
            ApiKey::DescribeQuorum => top_level_error!(DescribeQuorumResponse),
            ApiKey::AddRaftVoter => top_level_error!(AddRaftVoterResponse),
            ApiKey::RemoveRaftVoter => top_level_error!(RemoveRaftVoterResponse),
            _ => Reply::Close(CloseReason::UnknownApi),
        }
    }

    fn fail_each<Q: Message, A: Message>(&self, error: ErrorCode, response: fn(Q, i16) -> A) -> Reply {
        match self.decode() {
            Ok(request) => self.request.header.reply(&response(request, error.0)),
            Err(error) => Reply::Close(CloseReason::Undecodable(error)),
        }
    }
}

fn create_topics(request: m::CreateTopicsRequest, error_code: i16) -> m::CreateTopicsResponse {
    let result = |name| m::create_topics_response::CreatableTopicResult {
        name,
        error_code,
        error_message: None,
        ..Default::default()
    };
    let topics = request.topics.into_iter().map(|topic| result(topic.name)).collect();
    m::CreateTopicsResponse { topics, ..Default::default() }
}

fn delete_topics(request: m::DeleteTopicsRequest, error_code: i16) -> m::DeleteTopicsResponse {
    let by_name = request.topic_names.into_iter().map(|name| (Some(name), Default::default()));
    let by_name_or_id = request.topics.into_iter().map(|topic| (topic.name, topic.topic_id));
    let result = |(name, topic_id)| m::delete_topics_response::DeletableTopicResult {
        name,
        topic_id,
        error_code,
        error_message: None,
    };
    m::DeleteTopicsResponse {
        responses: by_name.chain(by_name_or_id).map(result).collect(),
        ..Default::default()
    }
}

fn create_partitions(request: m::CreatePartitionsRequest, error_code: i16) -> m::CreatePartitionsResponse {
    let result = |name| m::create_partitions_response::CreatePartitionsTopicResult {
        name,
        error_code,
        error_message: None,
    };
    let results = request.topics.into_iter().map(|topic| result(topic.name)).collect();
    m::CreatePartitionsResponse { results, ..Default::default() }
}

fn elect_leaders(request: m::ElectLeadersRequest, error_code: i16) -> m::ElectLeadersResponse {
    use m::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
    let partition = |partition_id| PartitionResult { partition_id, error_code, error_message: None };
    let topics = request.topic_partitions.into_iter().flatten().map(|it| ReplicaElectionResult {
        topic: it.topic,
        partition_result: it.partitions.into_iter().map(partition).collect(),
    });
    m::ElectLeadersResponse { replica_election_results: topics.collect(), ..Default::default() }
}

fn alter_client_quotas(
    request: m::AlterClientQuotasRequest,
    error_code: i16,
) -> m::AlterClientQuotasResponse {
    use m::alter_client_quotas_response::{EntityData, EntryData};
    let entries = request.entries.into_iter().map(|entry| {
        let entity = entry.entity.into_iter();
        let entity = entity.map(|it| EntityData { entity_type: it.entity_type, entity_name: it.entity_name });
        EntryData { error_code, error_message: None, entity: entity.collect() }
    });
    m::AlterClientQuotasResponse { entries: entries.collect(), ..Default::default() }
}

fn alter_user_scram_credentials(
    request: m::AlterUserScramCredentialsRequest,
    error_code: i16,
) -> m::AlterUserScramCredentialsResponse {
    use m::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
    let deleted = request.deletions.into_iter().map(|it| it.name);
    let users: BTreeSet<_> = deleted.chain(request.upsertions.into_iter().map(|it| it.name)).collect();
    let result = |user| AlterUserScramCredentialsResult { user, error_code, error_message: None };
    m::AlterUserScramCredentialsResponse {
        results: users.into_iter().map(result).collect(),
        ..Default::default()
    }
}

fn create_acls(request: m::CreateAclsRequest, error_code: i16) -> m::CreateAclsResponse {
    let result = m::create_acls_response::AclCreationResult { error_code, error_message: None };
    m::CreateAclsResponse { results: vec![result; request.creations.len()], ..Default::default() }
}

fn delete_acls(request: m::DeleteAclsRequest, error_code: i16) -> m::DeleteAclsResponse {
    let result = m::delete_acls_response::DeleteAclsFilterResult {
        error_code,
        error_message: None,
        matching_acls: Vec::new(),
    };
    m::DeleteAclsResponse { filter_results: vec![result; request.filters.len()], ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::client::forward::is_forwarded;

    /// An empty request, for the APIs whose error response depends on the request.
    fn empty_body(key: ApiKey, version: i16) -> Bytes {
        let body = match key {
            ApiKey::CreateTopics => m::CreateTopicsRequest::default().to_bytes(version),
            ApiKey::DeleteTopics => m::DeleteTopicsRequest::default().to_bytes(version),
            ApiKey::CreatePartitions => m::CreatePartitionsRequest::default().to_bytes(version),
            ApiKey::ElectLeaders => m::ElectLeadersRequest::default().to_bytes(version),
            ApiKey::AlterClientQuotas => m::AlterClientQuotasRequest::default().to_bytes(version),
            ApiKey::AlterUserScramCredentials => {
                m::AlterUserScramCredentialsRequest::default().to_bytes(version)
            }
            ApiKey::CreateAcls => m::CreateAclsRequest::default().to_bytes(version),
            ApiKey::DeleteAcls => m::DeleteAclsRequest::default().to_bytes(version),
            _ => Ok(Bytes::new()),
        };
        body.unwrap()
    }

    #[test]
    fn every_forwarded_api_has_an_error_response_in_every_version() {
        for key in ApiKey::all().filter(|key| is_forwarded(*key)) {
            assert!(error_counter(key).is_some(), "{}", key.name());
            for version in key.versions().0..=key.versions().1 {
                let header = Header { key, version, correlation_id: 1, metrics: Rc::default() };
                let request = Request { header, client_id: Bytes::new(), body: empty_body(key, version) };
                let reply = Forwarded { request, budget: 1 << 20 }.fail(ErrorCode::REQUEST_TIMED_OUT);
                assert!(matches!(reply, Reply::Now(_)), "{} {version}", key.name());
            }
        }
    }
}
